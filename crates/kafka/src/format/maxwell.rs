//! Maxwell's JSON (docs/reference/kafka-formats.md#maxwell).
//!
//! The last row of a transaction carries `"commit":true`, so each row is held back until the next row or the commit arrives.

use bytes::Bytes;
use data_encoding::BASE64;
use peer_replication::job::kafka::MaxwellSpec;
use peer_replication::stream::DdlKind;
use peer_schema::row::ValueError;
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind, TargetTable};

use crate::format::column::{Datum, RecordColumn, vector_elements};
use crate::format::declaration::{ColumnDeclaration, declared_columns, default_charset};
use crate::format::envelope::{ControlEvent, DataEvent, DataOperation, Envelope};
use crate::format::form::ColumnForm;
use crate::format::json_writer::{JsonWriter, ToJson, compact};
use crate::format::record::{Record, RecordSource, SchemaEvent};
use crate::format::table::{RawValues, RecordTable, own_key_names};

#[derive(Debug)]
pub(crate) struct MaxwellEnvelope {
    spec: MaxwellSpec,
    /// For each table, the `pk.…` field names used in its record key.
    key_names: Vec<Vec<JsonWriter>>,
    /// The held-back record of the open transaction's latest row, and whether it already contains `xid`. `None` if no
    /// transaction is open.
    held: Option<(Record, bool)>,
}

impl MaxwellEnvelope {
    pub(crate) fn new(spec: &MaxwellSpec, tables: &[RecordTable]) -> Self {
        let key_name = |name: &str| JsonWriter::new(format!("pk.{}", name.to_lowercase()));
        Self {
            spec: spec.clone(),
            key_names: tables.iter().map(|table| table.key_names().map(key_name).collect()).collect(),
            held: None,
        }
    }

    fn row_type(&self, operation: DataOperation<'_>) -> &'static str {
        match operation {
            DataOperation::Read(_) if self.spec.bootstrap => "bootstrap-insert",
            DataOperation::Read(_) | DataOperation::Insert { .. } => "insert",
            DataOperation::Update { .. } => "update",
            DataOperation::Delete { .. } => "delete",
        }
    }

    fn write_position(&self, source: &RecordSource<'_>, gtid: Option<impl ToJson>, json: &mut JsonWriter) {
        if self.spec.position {
            json.member("position", format!("{}:{}", source.file, source.position));
            json.member("gtid", gtid).member("server_id", source.server_id);
            json.member_if_some("thread_id", source.thread);
        }
    }

    fn push_schema_change(
        &self,
        event: &SchemaEvent<'_>,
        tables: &[&RecordTable],
        source: &RecordSource<'_>,
        out: &mut Vec<Record>,
    ) {
        for ((name, before, after), table) in event.named_tables().zip(tables) {
            let kind = match (before, after) {
                (None, _) => "table-create",
                (_, None) => "table-drop",
                _ => "table-alter",
            };
            let value = JsonWriter::object(|json| {
                write_table(before.map_or(name, |before| &before.name), json.member("type", kind));
                json.member_if_some("old", after.and(before).map(definition));
                json.member_if_some("def", after.map(definition));
                json.member("ts", source.commit_us / 1000).member("sql", event.sql);
                self.write_position(source, source.gtid.map(ToString::to_string), json);
            });
            out.push(table_record(table, value));
        }
    }
}

impl Envelope for MaxwellEnvelope {
    fn write_column(&self, table: &RecordTable, row: &RawValues<'_>, at: usize, json: &mut JsonWriter) -> Result<(), ValueError> {
        let Some(raw) = row[at] else {
            json.raw("null");
            return Ok(());
        };
        match table.columns()[at].decode(raw)? {
            Datum::Int(number) => json.value(number),
            Datum::UInt(number) | Datum::Bits(number, _) => json.value(number),
            Datum::Decimal(text) => json.raw(&text),
            Datum::Float(number) => json.value(number),
            Datum::Double(number) => json.value(number),
            Datum::Year(year) => json.value(year),
            Datum::Temporal(value, digits) => value.write_sql(digits, self.spec.zero_dates, json),
            Datum::Text(text) => json.value(&*text),
            Datum::Bytes(bytes) => json.encoded(&BASE64, &bytes),
            Datum::Geometry(geometry) => json.value(geometry.to_wkt()?),
            Datum::Vector(bytes) => json.array(vector_elements(bytes)),
            Datum::Json(document) => json.raw(&compact(document)),
            Datum::Enum(_, label) => json.value(label),
            Datum::Set(_, labels) => json.array(labels),
        };
        Ok(())
    }

    fn write_key(&self, table: &RecordTable, row: &RawValues<'_>, json: &mut JsonWriter) -> Result<(), ValueError> {
        write_table(table.name(), json.raw("{"));
        for (name, at) in self.key_names[table.index()].iter().zip(table.key()) {
            self.write_column(table, row, *at, json.escaped_name(name))?;
        }
        json.raw("}");
        Ok(())
    }

    fn write_value(&self, event: &DataEvent<'_>, json: &mut JsonWriter) -> Result<(), ValueError> {
        let DataEvent { table, row, source, .. } = *event;
        write_table(table.name(), json.raw("{"));
        json.member_if_some("query", source.query.filter(|_| self.spec.query));
        json.member("type", self.row_type(event.operation));
        json.member("ts", source.commit_us / 1_000_000);
        if let Some(order) = event.order {
            json.member_if_some("xid", source.xid)
                .member("xoffset", order.in_transaction - 1);
            self.write_position(source, event.gtid(), json);
        }
        if self.spec.primary_key {
            self.write_list(table, row, table.key(), json.name("primary_key").raw("["))?;
            json.raw("]").name("primary_key_columns").array(table.key_names());
        }
        self.write_object(table, row, 0..row.len(), json.name("data"))?;
        if let Some(before) = event.updated_from() {
            self.write_object(table, before, event.changed_columns(), json.name("old"))?;
        }
        json.raw("}");
        Ok(())
    }

    fn push_control(&mut self, event: &ControlEvent<'_>, source: &RecordSource<'_>, out: &mut Vec<Record>) {
        match *event {
            ControlEvent::Commit(_) => out.extend(self.held.take().map(|(record, has_xid)| Record {
                value: record.value.map(|value| with_commit(&value, source.xid.filter(|_| !has_xid))),
                ..record
            })),
            ControlEvent::FirstChunk(table) if self.spec.bootstrap => out.push(marker(table, "bootstrap-start", source)),
            ControlEvent::LastChunk(table) if self.spec.bootstrap => out.push(marker(table, "bootstrap-complete", source)),
            ControlEvent::SchemaChange(event, tables) if self.spec.schema_changes && event.kind != DdlKind::Truncate => {
                self.push_schema_change(event, tables, source, out)
            }
            _ => {}
        }
    }

    fn has_keyless_records(&self, table: &RecordTable) -> bool {
        table.key().is_empty()
    }

    fn column_form(&self, column: &RecordColumn) -> ColumnForm {
        column.form_with(self.spec.zero_dates)
    }

    fn push_row(&mut self, event: &DataEvent<'_>, record: Record, out: &mut Vec<Record>) {
        if event.order.is_none() {
            out.push(record);
        } else if let Some((previous, _)) = self.held.replace((record, event.source.xid.is_some())) {
            out.push(previous);
        }
    }

    fn reserved_bytes(&self) -> usize {
        r#""xid":18446744073709551615,"commit":true"#.len()
    }
}

/// Turns a row's record into the last record of its transaction, by replacing its `xoffset` field with the commit fields.
fn with_commit(value: &[u8], xid: Option<u64>) -> Bytes {
    // The first match is always the `xoffset` field itself. A column of the same name would come later, and a string value
    // cannot match because its quotes are escaped.
    const MEMBER: &[u8] = br#","xoffset":"#;
    let comma = value.windows(MEMBER.len()).position(|bytes| bytes == MEMBER);
    let comma = comma.expect("every row of a transaction is written with its offset");
    let rest = &value[comma + MEMBER.len()..];
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut commit = JsonWriter::default();
    commit.member_if_some("xid", xid).member("commit", true);
    [&value[..=comma], commit.as_bytes(), &rest[digits..]].concat().into()
}

fn write_table(name: &TableName, json: &mut JsonWriter) {
    json.member("database", &name.schema).member("table", &name.table);
}

/// Returns a record about a whole table. The record has a key, so that a compacted topic accepts it.
fn table_record(table: &RecordTable, value: JsonWriter) -> Record {
    let key = JsonWriter::object(|json| write_table(table.name(), json));
    table.control_record(Some(key), value)
}

fn marker(table: &RecordTable, kind: &str, source: &RecordSource<'_>) -> Record {
    let value = JsonWriter::object(|json| {
        write_table(table.name(), json);
        json.member("type", kind).member("ts", source.commit_us / 1_000_000);
        json.name("data").raw("{}");
    });
    table_record(table, value)
}

fn definition(table: &TargetTable) -> JsonWriter {
    JsonWriter::object(|json| {
        write_table(&table.name, json);
        json.member("charset", default_charset(table));
        json.name("columns").array(declared_columns(table).map(column_definition));
        json.name("primary-key").array(own_key_names(table));
    })
}

fn column_definition((column, declared): (&Column, ColumnDeclaration)) -> JsonWriter {
    JsonWriter::object(|json| {
        json.member("type", &declared.base_type).member("name", &column.name);
        match &column.kind {
            ColumnKind::Int { unsigned, .. } => json.member("signed", !unsigned),
            ColumnKind::Enum { members } | ColumnKind::Set { members } => json.name("enum-values").array(members),
            ColumnKind::Time { fsp } | ColumnKind::DateTime { fsp } | ColumnKind::Timestamp { fsp } => {
                json.member("column-length", fsp)
            }
            ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } | ColumnKind::Blob { .. } => {
                json.member("charset", "binary")
            }
            _ => json.member_if_some("charset", column.charset.as_ref()),
        };
    })
}
