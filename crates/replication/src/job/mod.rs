//! A job: the spec that an operator submits, what a change to it means, and the status that its tasks report.

pub mod advice;
pub mod backlog;
pub mod database;
pub mod document;
pub mod encryption;
mod error_report;
pub mod job_file;
pub mod kafka;
mod key;
pub mod pair;
mod policy;
mod resolve_request;
mod risk;
mod schema;
pub mod secret_advice;
mod setting;
pub mod settings;
pub mod skip;
pub(crate) mod spec;
pub mod spec_diff;
pub(crate) mod status;
pub mod update_plan;
pub mod widening;

pub use error_report::{ErrorRepetition, ErrorReport};
pub use key::{JobKey, KeyTable, KeyType};
pub use policy::{Policy, RESCHEDULE_ATTEMPTS_MAX, ReschedulePolicy, RestartPolicy};
pub use resolve_request::ResolveRequest;
pub use risk::{Risk, RiskList};
pub use schema::json_schema;
pub use setting::Setting;
pub use spec::{
    AFFINITY_OPERATORS, Affinity, ApplySpec, ChosenPeer, Compression, ConnectionLimit, Constraint, CopySpec, ExistingTable,
    JobSpec, LinkSpec, MysqlSink, OPERATORS, Preferences, SERVERS_MAX, SinkSpec, SourceSpec, Spread, SpreadTarget, StartPoint,
    Task, ThreadLimit, source_endpoint, target_servers,
};
pub use status::{
    Activity, CopySuspension, DefinitionProgress, DurablePosition, KindGroup, LargeTransaction, LockHolder, LockWait,
    PreparedStatus, PreparedWait, SenderWaitTimes, SentTotals, SinkDetails, SinkPhase, SinkStatus, SinkWork, SourcePhase,
    SourceStatus, TableCopyState, TableProgress, TaskTotals,
};
