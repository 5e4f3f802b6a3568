//! Canal's flat message, with one row in each record (docs/reference/kafka-formats.md#canal).
//!
//! JSON fields are in alphabetical order, matching Canal's output. Every column value other than NULL is a string, and records
//! have no key.

use encoding_rs::mem::decode_latin1;
use peer_replication::job::kafka::{CanalSpec, EnumMode};
use peer_replication::stream::DdlKind;
use peer_schema::row::ValueError;
use peer_schema::sql::name::TableName;
use peer_schema::table::ColumnKind;

use crate::format::column::{Datum, RecordColumn};
use crate::format::envelope::{ControlEvent, DataEvent, DataOperation, Envelope};
use crate::format::form::ColumnForm;
use crate::format::geometry::Geometry;
use crate::format::jdbc_type::JdbcType;
use crate::format::json_writer::{JsonWriter, ToJson, java_float};
use crate::format::record::{Record, RecordSource};
use crate::format::table::{RawValues, RecordTable};

#[derive(Debug)]
pub(crate) struct CanalEnvelope {
    spec: CanalSpec,
    mysql_types: Vec<JsonWriter>,
}

impl CanalEnvelope {
    pub(crate) fn new(spec: &CanalSpec, tables: &[RecordTable]) -> Self {
        let mysql_types = |table: &RecordTable| {
            JsonWriter::object(|json| {
                for column in table.columns() {
                    json.escaped_name(column.name()).value(&column.declaration().full_type);
                }
            })
        };
        Self {
            spec: spec.clone(),
            mysql_types: tables.iter().map(mysql_types).collect(),
        }
    }

    fn write_datum<'j>(&self, datum: Datum<'_>, json: &'j mut JsonWriter) -> &'j mut JsonWriter {
        let has_labels = self.spec.enum_as == EnumMode::Label;
        match datum {
            Datum::Enum(_, label) if has_labels => json.value(label.unwrap_or_default()),
            Datum::Set(_, labels) if has_labels => json.value(labels.join(",")),
            Datum::Enum(index, _) => write_quoted(index, json),
            Datum::Int(number) => write_quoted(number, json),
            Datum::UInt(number) | Datum::Bits(number, _) | Datum::Set(number, _) => write_quoted(number, json),
            Datum::Decimal(text) | Datum::Json(text) => json.value(text),
            Datum::Float(number) => json.value(java_float(number)),
            Datum::Double(number) => json.value(java_float(number)),
            Datum::Year(year) => json.raw("\"").padded(year, 4).raw("\""),
            Datum::Temporal(value, digits) => value.write_sql(digits, self.spec.zero_dates, json),
            Datum::Text(text) => json.value(&*text),
            Datum::Bytes(bytes) => json.value(&*decode_latin1(&bytes)),
            Datum::Geometry(Geometry(bytes)) | Datum::Vector(bytes) => json.value(&*decode_latin1(bytes)),
        }
    }
}

impl Envelope for CanalEnvelope {
    fn write_column(&self, table: &RecordTable, row: &RawValues<'_>, at: usize, json: &mut JsonWriter) -> Result<(), ValueError> {
        match row[at] {
            Some(raw) => self.write_datum(table.columns()[at].decode(raw)?, json),
            None => json.raw("null"),
        };
        Ok(())
    }

    fn write_key(&self, _: &RecordTable, _: &RawValues<'_>, _: &mut JsonWriter) -> Result<(), ValueError> {
        Ok(())
    }

    fn write_value(&self, event: &DataEvent<'_>, json: &mut JsonWriter) -> Result<(), ValueError> {
        let DataEvent { table, row, source, .. } = *event;
        self.write_object(table, row, 0..row.len(), json.raw("{").name("data").raw("["))?;
        write_origin(table.name(), source, event.gtid(), json.raw("]"));
        json.member("isDdl", false)
            .member("mysqlType", &self.mysql_types[table.index()]);
        if let Some(before) = event.updated_from() {
            self.write_object(table, before, event.changed_columns(), json.name("old").raw("["))?;
            json.raw("]");
        } else {
            json.null_member("old");
        }
        match table.key() {
            [] => json.null_member("pkNames"),
            _ => json.name("pkNames").array(table.key_names()),
        };
        json.member("sql", "").name("sqlType").raw("{");
        for (column, raw) in table.columns().iter().zip(row) {
            json.escaped_name(column.json_name())
                .value(sql_type(column.kind(), *raw) as i32);
        }
        let kind = match event.operation {
            DataOperation::Read(_) | DataOperation::Insert { .. } => "INSERT",
            DataOperation::Update { .. } => "UPDATE",
            DataOperation::Delete { .. } => "DELETE",
        };
        write_trailer(table.name(), source, kind, json.raw("}"));
        Ok(())
    }

    fn push_control(&mut self, event: &ControlEvent<'_>, source: &RecordSource<'_>, out: &mut Vec<Record>) {
        match *event {
            ControlEvent::SchemaChange(event, tables) if self.spec.schema_changes && event.kind != DdlKind::Truncate => {
                out.extend(tables.iter().map(|table| ddl_record(table, event.kind, event.sql, source)));
            }
            ControlEvent::Truncate(_) if !self.spec.schema_changes => {}
            ControlEvent::Truncate(table) | ControlEvent::Revoke(table) => {
                let sql = format!("TRUNCATE TABLE {}", table.name().quoted());
                out.push(ddl_record(table, DdlKind::Truncate, &sql, source));
            }
            _ => {}
        }
    }

    fn has_keyless_records(&self, _: &RecordTable) -> bool {
        true
    }

    fn column_form(&self, column: &RecordColumn) -> ColumnForm {
        match column.kind() {
            ColumnKind::Enum { .. } | ColumnKind::Set { .. } => column.form().written_as(self.spec.enum_as.as_str()),
            _ => column.form_with(self.spec.zero_dates),
        }
    }
}

fn ddl_record(table: &RecordTable, kind: DdlKind, sql: &str, source: &RecordSource<'_>) -> Record {
    let kind = match kind {
        DdlKind::CreateTable => "CREATE",
        DdlKind::AlterTable | DdlKind::DropColumn => "ALTER",
        DdlKind::DropTable => "ERASE",
        DdlKind::RenameTable => "RENAME",
        DdlKind::Truncate => "TRUNCATE",
        DdlKind::CreateIndex => "CINDEX",
        DdlKind::DropIndex => "DINDEX",
        DdlKind::DropDatabase => "QUERY",
    };
    let mut json = JsonWriter::default();
    let gtid = source.gtid.map(ToString::to_string);
    write_origin(table.name(), source, gtid, json.raw("{").null_member("data"));
    json.member("isDdl", true).null_member("mysqlType").null_member("old");
    json.null_member("pkNames").member("sql", sql).null_member("sqlType");
    write_trailer(table.name(), source, kind, &mut json);
    table.control_record(None, json)
}

fn write_origin(table: &TableName, source: &RecordSource<'_>, gtid: Option<impl ToJson>, json: &mut JsonWriter) {
    json.member("database", &table.schema);
    json.member("es", source.commit_us / 1_000_000 * 1000);
    match gtid {
        Some(gtid) => json.member("gtid", gtid),
        None => json.member("gtid", ""),
    };
    json.member("id", 0);
}

fn write_trailer(table: &TableName, source: &RecordSource<'_>, kind: &str, json: &mut JsonWriter) {
    json.member("table", &table.table).member("ts", source.now_us / 1000);
    json.member("type", kind).raw("}");
}

fn write_quoted(number: impl ToJson, json: &mut JsonWriter) -> &mut JsonWriter {
    json.raw("\"").value(number).raw("\"")
}

/// Returns a value's JDBC type. Canal uses the next wider type for an unsigned value that overflows the signed type.
fn sql_type(kind: &ColumnKind, raw: Option<&[u8]>) -> JdbcType {
    match kind {
        ColumnKind::Int { bytes, unsigned: true } if matches!(raw, Some([.., 0x80..=0xff])) => match bytes {
            1 => JdbcType::SmallInt,
            2 | 3 => JdbcType::Integer,
            4 => JdbcType::BigInt,
            _ => JdbcType::Decimal,
        },
        ColumnKind::Float => JdbcType::Real,
        ColumnKind::Year | ColumnKind::Json => JdbcType::VarChar,
        ColumnKind::Timestamp { .. } => JdbcType::Timestamp,
        ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } => JdbcType::Blob,
        ColumnKind::Text { .. } => JdbcType::Clob,
        ColumnKind::Geometry | ColumnKind::Vector => JdbcType::Binary,
        ColumnKind::Enum { .. } => JdbcType::Integer,
        ColumnKind::Set { .. } => JdbcType::Bit,
        other => JdbcType::of(other),
    }
}
