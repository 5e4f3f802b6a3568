//! The parts that all Debezium records of one table share: the key and value schemas, and the field names.

use std::collections::BTreeSet;

use peer_replication::job::kafka::topic::TopicTemplate;
use peer_replication::job::kafka::{DebeziumSpec, DebeziumVersion, NameAdjustment, RecordSpec};

use crate::format::column::RecordColumn;
use crate::format::debezium::connect_schema::{ConnectSchema, PayloadWrapper};
use crate::format::debezium::field::DebeziumField;
use crate::format::debezium::source_block::SourceBlock;
use crate::format::error::FormatError;
use crate::format::json_writer::JsonWriter;
use crate::format::table::RecordTable;

#[derive(Debug)]
pub(super) struct DebeziumTable {
    pub key: PayloadWrapper,
    pub value: PayloadWrapper,
    pub names: Vec<JsonWriter>,
    /// The value written in place of NULL for each column; `None` writes JSON `null`.
    pub nulls: Vec<Option<JsonWriter>>,
}

impl DebeziumTable {
    pub(crate) fn new(table: &RecordTable, spec: &RecordSpec) -> Result<Self, FormatError> {
        let options = &spec.debezium;
        let columns = table.columns();
        check_columns(table, options)?;
        let name = |column: &RecordColumn| JsonWriter::new(adjusted(column.name(), options));
        let null = |column| {
            DebeziumField::new(column, options)
                .default()
                .filter(|_| options.null_as_default)
        };
        let key = || {
            row_schema(table.key().iter().map(|at| &columns[*at]), options, false).named(schema_name(table, spec, "Key"), None)
        };
        Ok(Self {
            key: PayloadWrapper::new(options.schemas, key),
            value: PayloadWrapper::new(options.schemas, || value_schema(table, spec)),
            names: columns.iter().map(name).collect(),
            nulls: columns.iter().map(null).collect(),
        })
    }
}

fn check_columns(table: &RecordTable, options: &DebeziumSpec) -> Result<(), FormatError> {
    let mut fields = BTreeSet::new();
    for column in table.columns() {
        if let Some(field) = fields.replace(adjusted(column.name(), options)) {
            return Err(FormatError::FieldCollision {
                table: table.name().clone(),
                field,
            });
        }
        if !options.lossy_times
            && let Some(loss) = DebeziumField::new(column, options).time_loss()
        {
            return Err(FormatError::LossyMode {
                table: table.name().clone(),
                column: column.name().to_owned(),
                loss,
            });
        }
    }
    Ok(())
}

fn row_schema<'a>(
    columns: impl Iterator<Item = &'a RecordColumn>,
    options: &DebeziumSpec,
    has_source_types: bool,
) -> ConnectSchema {
    columns.fold(ConnectSchema::new("struct"), |row, column| {
        row.field(
            &adjusted(column.name(), options),
            DebeziumField::new(column, options).schema(has_source_types),
        )
    })
}

fn value_schema(table: &RecordTable, spec: &RecordSpec) -> ConnectSchema {
    let row = row_schema(table.columns().iter(), &spec.debezium, spec.debezium.source_types)
        .named(schema_name(table, spec, "Value"), None)
        .optional();
    let transaction = ConnectSchema::logical("struct", "event.block")
        .optional()
        .required_fields("string", &["id"])
        .required_fields("int64", &["total_order", "data_collection_order"]);
    let envelope = ConnectSchema::new("struct")
        .field("before", row.clone())
        .field("after", row)
        .field("source", SourceBlock::new(spec).schema());
    let name = schema_name(table, spec, "Envelope");
    match spec.debezium.compat {
        DebeziumVersion::V2_5 => envelope
            .named(name, Some(1))
            .required_fields("string", &["op"])
            .optional_fields("int64", &["ts_ms"])
            .field("transaction", transaction),
        _ => envelope
            .named(name, Some(2))
            .field("transaction", transaction)
            .required_fields("string", &["op"])
            .optional_fields("int64", &["ts_ms", "ts_us", "ts_ns"]),
    }
}

/// Returns a schema name based on the table's default topic rather than its actual topic, so that tables that share a topic
/// still have distinct schemas.
fn schema_name(table: &RecordTable, spec: &RecordSpec, suffix: &str) -> String {
    let topic = TopicTemplate::default().render(&spec.topic_prefix, table.name());
    let parts = topic.split('.').chain([suffix]);
    parts.map(|part| adjusted(part, &spec.debezium)).collect::<Vec<_>>().join(".")
}

pub(crate) fn adjusted(name: &str, options: &DebeziumSpec) -> String {
    if options.names == NameAdjustment::None {
        return name.to_owned();
    }
    let guard = if name.starts_with(|c: char| c.is_ascii_digit()) {
        "_"
    } else {
        ""
    };
    format!("{guard}{}", name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
}
