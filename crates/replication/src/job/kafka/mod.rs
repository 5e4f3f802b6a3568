//! The settings of a Kafka sink: brokers, topics and record formats.

pub mod commands;
pub(crate) mod sink;
pub(crate) mod spec;
pub mod topic;

pub use sink::{KafkaSink, LargeTransactionPolicy, MESSAGE_BYTES_DEFAULT, SaslMechanism};
pub use spec::{
    BinaryMode, CanalSpec, ColumnLists, ContextHeaders, DebeziumSpec, DebeziumVersion, DecimalMode, EnumMode, MaxwellSpec,
    NameAdjustment, Oversized, Partitioning, RecordFormat, RecordSpec, TimeMode, UnsignedMode, ValueModes, ZeroDates,
};
