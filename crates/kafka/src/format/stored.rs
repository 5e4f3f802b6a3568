//! Reads the records of a topic as a consumer that folds them by key does, and turns the record of a row into its delete.
//!
//! The records may be older than the table's definition, or come from the tool whose format they have. Values therefore stay JSON
//! text, and are never decoded.

use std::borrow::Cow;

use bytes::Bytes;
use peer_replication::job::kafka::{RecordFormat, RecordSpec};
use peer_replication::serialization::read_entries;
use peer_schema::sql::name::TableName;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::format::debezium::envelope::context_headers;
use crate::format::json_writer::{JsonWriter, ToJson};
use crate::format::record::{RecordHeaders, RecordSource};

/// The value that DTLE and early releases of Kafka Connect give a tombstone.
const WRAPPED_TOMBSTONE: &str = r#"{"schema":null,"payload":null}"#;

/// What one record does to one key.
#[derive(Debug)]
pub(crate) struct KeyRecord<'a> {
    /// The record key. For Canal, the table's name and the values of `pkNames`.
    pub key: Cow<'a, [u8]>,
    pub content: RecordContent<'a>,
}

#[derive(Debug)]
pub(crate) enum RecordContent<'a> {
    Row {
        table: TableName,
        row: &'a RawValue,
    },
    Delete,
    /// The value is not a row in the job's format.
    Other,
}

/// The fields of a JSON object, in their order.
pub(crate) type JsonFields<'a> = Vec<(Cow<'a, str>, &'a RawValue)>;

/// Unlike a bare `Cow`, it borrows a name that has no escapes.
#[derive(Deserialize)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

/// Returns the fields of an object; none for any other JSON.
pub(crate) fn fields(object: &str) -> JsonFields<'_> {
    let entries = read_entries(&mut serde_json::Deserializer::from_str(object), "an object").unwrap_or_default();
    entries.into_iter().map(|(FieldName(name), value)| (name, value)).collect()
}

/// Returns the changes of a record. There are none if it has no key, and several in a message of Canal with several rows.
pub(crate) fn read<'a>(format: RecordFormat, key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> Vec<KeyRecord<'a>> {
    // One check of the whole value is faster than the parser's check of each string.
    let value = value.map(|value| str::from_utf8(value).unwrap_or_default());
    let content = match (format, value) {
        (RecordFormat::CanalJson, _) => return value.and_then(canal_changes).unwrap_or_default(),
        (_, None) => Some(RecordContent::Delete),
        (RecordFormat::DebeziumJson, Some(value)) => debezium_content(value),
        (RecordFormat::MaxwellJson, Some(value)) => maxwell_content(value),
    };
    let change = |key| KeyRecord {
        key: Cow::Borrowed(key),
        content: content.unwrap_or(RecordContent::Other),
    };
    key.map(change).into_iter().collect()
}

/// Whether a record's value has the fields by which this format is known, whatever the record is about.
pub(crate) fn has_format(format: RecordFormat, value: &[u8]) -> bool {
    let fields = fields(str::from_utf8(value).unwrap_or_default());
    let has = |wanted: &str| fields.iter().any(|(name, _)| name == wanted);
    match format {
        RecordFormat::DebeziumJson => has("source") || has("payload"),
        RecordFormat::CanalJson => has("isDdl"),
        RecordFormat::MaxwellJson => has("database") && has("type") && !has("isDdl"),
    }
}

#[derive(Deserialize)]
struct DebeziumValue<'a> {
    #[serde(borrow)]
    payload: Option<Box<DebeziumValue<'a>>>,
    op: Option<char>,
    after: Option<&'a RawValue>,
    source: Option<DebeziumSource>,
}

#[derive(Deserialize)]
struct DebeziumSource {
    db: String,
    table: String,
}

fn debezium_content(value: &str) -> Option<RecordContent<'_>> {
    if value == WRAPPED_TOMBSTONE {
        return Some(RecordContent::Delete);
    }
    let mut value: DebeziumValue<'_> = serde_json::from_str(value).ok()?;
    let value = value.payload.take().map_or(value, |payload| *payload);
    match (value.op?, value.source?) {
        ('d', _) => Some(RecordContent::Delete),
        ('c' | 'r' | 'u', DebeziumSource { db, table }) => Some(RecordContent::Row {
            table: TableName::new(db, table),
            row: value.after?,
        }),
        _ => None,
    }
}

/// The fields that the values of Maxwell and Canal share.
#[derive(Deserialize)]
struct FlatValue<'a, Data> {
    database: String,
    table: String,
    #[serde(rename = "type")]
    kind: &'a str,
    data: Data,
    #[serde(rename = "pkNames")]
    key_names: Option<Vec<String>>,
}

fn maxwell_content(value: &str) -> Option<RecordContent<'_>> {
    let value: FlatValue<'_, &RawValue> = serde_json::from_str(value).ok()?;
    match value.kind {
        "delete" => Some(RecordContent::Delete),
        "insert" | "update" | "bootstrap-insert" => Some(RecordContent::Row {
            table: TableName::new(value.database, value.table),
            row: value.data,
        }),
        _ => None,
    }
}

fn canal_changes(value: &str) -> Option<Vec<KeyRecord<'_>>> {
    let value: FlatValue<'_, Vec<&RawValue>> = serde_json::from_str(value).ok()?;
    let names = value.key_names.as_ref().filter(|names| !names.is_empty())?;
    let change = |row| {
        let columns = fields(RawValue::get(row));
        let field = |name| columns.iter().find(|(column, _)| column == name);
        let key_fields = names.iter().map(|name| Some((name.as_str(), field(name)?.1.get())));
        let key = canal_key(&value.database, &value.table, key_fields.collect::<Option<Vec<_>>>()?);
        let content = match value.kind {
            "DELETE" => RecordContent::Delete,
            "INSERT" | "UPDATE" => RecordContent::Row {
                table: TableName::new(&value.database, &value.table),
                row,
            },
            _ => return None,
        };
        Some(KeyRecord {
            key: Vec::from(key).into(),
            content,
        })
    };
    value.data.iter().copied().map(change).collect()
}

/// Returns what stands for the record key in Canal's format. `fields` are the names of the key's columns, with their JSON.
pub(super) fn canal_key<'a>(schema: &str, table: &str, fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Bytes {
    let mut key = JsonWriter::default();
    key.value(schema).separate().value(table);
    for (name, json) in fields {
        key.escaped_name(name).raw(json);
    }
    key.into_bytes()
}

/// The records that delete a key, apart from the key itself.
#[derive(Debug)]
pub(crate) struct Deletion {
    pub value: Bytes,
    pub headers: RecordHeaders,
    pub has_tombstone: bool,
}

/// Returns the delete for `row`, which [`read`] has found in the record's `value`. It keeps the record's schema and columns, because
/// those are what consumers know for this key.
pub(crate) fn deletion(spec: &RecordSpec, value: &[u8], row: &str, source: &RecordSource<'_>) -> Deletion {
    let value = String::from_utf8_lossy(value);
    let is_debezium = spec.format == RecordFormat::DebeziumJson;
    let deleted = match spec.format {
        RecordFormat::DebeziumJson => debezium_delete(&value, row, source),
        RecordFormat::MaxwellJson => edited(&value, |name, old| match name {
            "type" => json("delete"),
            "ts" => json(source.now_us / 1_000_000),
            "database" | "table" | "primary_key" | "primary_key_columns" | "data" => verbatim(old),
            _ => None,
        }),
        RecordFormat::CanalJson => edited(&value, |name, old| match name {
            "type" => json("DELETE"),
            "data" => verbatim(&format!("[{row}]")),
            "old" => verbatim("null"),
            "es" => json(source.now_us / 1_000_000 * 1000),
            "ts" => json(source.now_us / 1000),
            "gtid" | "sql" => json(""),
            _ => verbatim(old),
        }),
    };
    Deletion {
        value: deleted.into_bytes(),
        headers: if is_debezium { context_headers(spec) } else { Vec::new() },
        has_tombstone: is_debezium && spec.debezium.tombstones,
    }
}

fn debezium_delete(value: &str, row: &str, source: &RecordSource<'_>) -> JsonWriter {
    let with_current_time = |name: &str, old: &str| match name {
        "ts_ms" => json(source.now_us / 1000),
        "ts_us" => json(source.now_us),
        "ts_ns" => json(source.now_us.saturating_mul(1000)),
        _ => verbatim(old),
    };
    edited(value, |name, old| match name {
        "payload" => Some(debezium_delete(old, row, source)),
        "before" => verbatim(row),
        "after" | "transaction" => verbatim("null"),
        "op" => json("d"),
        "source" => Some(edited(old, |name, old| match name {
            "snapshot" => json("false"),
            "gtid" | "thread" | "query" => verbatim("null"),
            "file" => json(source.file),
            "pos" => json(source.position),
            "row" | "server_id" => json(0),
            _ => with_current_time(name, old),
        })),
        _ => with_current_time(name, old),
    })
}

/// Returns an object with the values that `edit` gives its fields, and without those for which it returns `None`.
fn edited(object: &str, edit: impl Fn(&str, &str) -> Option<JsonWriter>) -> JsonWriter {
    JsonWriter::object(|json| {
        for (name, old) in fields(object) {
            if let Some(new) = edit(&name, old.get()) {
                json.escaped_name(&*name).value(&new);
            }
        }
    })
}

#[expect(clippy::unnecessary_wraps, reason = "it is the result of an `edit`")]
fn json(value: impl ToJson) -> Option<JsonWriter> {
    Some(JsonWriter::new(value))
}

#[expect(clippy::unnecessary_wraps, reason = "it is the result of an `edit`")]
fn verbatim(text: &str) -> Option<JsonWriter> {
    let mut json = JsonWriter::default();
    json.raw(text);
    Some(json)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the delete of a record's last row, after checking that a consumer reads it as the delete of the same key.
    fn deleted(format: RecordFormat, key: Option<&[u8]>, value: &Value) -> Value {
        let spec = RecordSpec {
            format,
            ..RecordSpec::new("p")
        };
        let value = value.to_string();
        let change = read(format, key, Some(value.as_bytes())).pop().unwrap();
        let RecordContent::Row { table, row } = change.content else {
            panic!("{change:?}")
        };
        assert_eq!(table, TableName::new("s", "t"));
        let source = RecordSource {
            now_us: 5_000_000,
            ..RecordSource::default()
        };
        let delete = deletion(&spec, value.as_bytes(), row.get(), &source).value;
        let [again] = &read(format, key, Some(&delete))[..] else {
            panic!("{delete:?}")
        };
        assert!(
            matches!(again.content, RecordContent::Delete) && again.key == change.key,
            "{again:?}"
        );
        serde_json::from_slice(&delete).unwrap()
    }

    #[test]
    fn debezium_delete_keeps_the_schema_and_the_row_of_its_record() {
        let source = json!({"db": "s", "table": "t", "ts_ms": 1, "gtid": "x", "snapshot": "true"});
        let payload = json!({"before": null, "after": {"id": 1, "op": "c"}, "source": source, "op": "r", "ts_ms": 2});
        let found = deleted(
            RecordFormat::DebeziumJson,
            Some(b"1"),
            &json!({"schema": {"op": 1}, "payload": payload}),
        );
        let source = json!({"db": "s", "table": "t", "ts_ms": 5000, "gtid": null, "snapshot": "false"});
        let payload = json!({"before": {"id": 1, "op": "c"}, "after": null, "source": source, "op": "d", "ts_ms": 5000});
        assert_eq!(found, json!({"schema": {"op": 1}, "payload": payload}));
    }

    #[test]
    fn maxwell_delete_belongs_to_no_transaction() {
        let update = json!({"database": "s", "table": "t", "type": "update", "ts": 1, "xid": 7, "data": {"id": 1}, "old": {}});
        let delete = json!({"database": "s", "table": "t", "type": "delete", "ts": 5, "data": {"id": 1}});
        assert_eq!(deleted(RecordFormat::MaxwellJson, Some(b"1"), &update), delete);
    }

    #[test]
    fn canal_delete_has_one_row_of_the_message() {
        let rows = json!([{"id": "1"}, {"id": "2"}]);
        let insert = json!({"database": "s", "table": "t", "type": "INSERT", "data": rows, "pkNames": ["id"]});
        assert_eq!(deleted(RecordFormat::CanalJson, None, &insert)["data"], json!([{"id": "2"}]));
    }

    #[test]
    fn value_in_another_format_is_nobodys_row() {
        for value in [
            &b"\0\x01avro"[..],
            br#"{"id":1}"#,
            br#"{"op":"t","source":{"db":"s","table":"t"}}"#,
        ] {
            let changes = read(RecordFormat::DebeziumJson, Some(b"1"), Some(value));
            assert!(
                matches!(
                    changes[..],
                    [KeyRecord {
                        content: RecordContent::Other,
                        ..
                    }]
                ),
                "{changes:?}"
            );
        }
    }
}
