//! Debezium's row change records: the key, the envelope with `before` and `after`, headers and tombstones.

use bytes::Bytes;
use peer_replication::job::kafka::{ContextHeaders, DebeziumSpec, DebeziumVersion, RecordSpec};
use peer_schema::row::ValueError;

use crate::format::column::RecordColumn;
use crate::format::debezium::control_topic::{HeartbeatTopic, TransactionTopic};
use crate::format::debezium::field::DebeziumField;
use crate::format::debezium::schema_change::SchemaChangeTopic;
use crate::format::debezium::source_block::{EventSubject, SourceBlock, write_precise_times};
use crate::format::debezium::table::DebeziumTable;
use crate::format::envelope::{ControlEvent, DataEvent, DataOperation, Envelope};
use crate::format::error::FormatError;
use crate::format::form::ColumnForm;
use crate::format::json_writer::{JsonWriter, ToJson};
use crate::format::loss::Loss;
use crate::format::notation::Notation;
use crate::format::record::{ChunkPosition, FormatWarning, Record, RecordHeaders, RecordSource};
use crate::format::table::{RawValues, RecordTable};
use crate::format::topic_list::TopicList;
use crate::format::transaction::EventOrder;

#[derive(Debug)]
pub(crate) struct DebeziumEnvelope {
    spec: DebeziumSpec,
    tables: Vec<DebeziumTable>,
    source_block: SourceBlock,
    context_headers: RecordHeaders,
    schema_changes: Option<SchemaChangeTopic>,
    transactions: Option<TransactionTopic>,
    heartbeats: Option<HeartbeatTopic>,
}

impl DebeziumEnvelope {
    pub(crate) fn new(spec: &RecordSpec, tables: &[RecordTable], topics: &mut TopicList) -> Result<Self, FormatError> {
        let options = &spec.debezium;
        Ok(Self {
            spec: options.clone(),
            tables: tables
                .iter()
                .map(|table| DebeziumTable::new(table, spec))
                .collect::<Result<_, _>>()?,
            source_block: SourceBlock::new(spec),
            context_headers: context_headers(spec),
            schema_changes: options
                .schema_changes
                .then(|| SchemaChangeTopic::new(spec, topics))
                .transpose()?,
            transactions: options
                .transactions
                .then(|| TransactionTopic::new(spec, topics))
                .transpose()?,
            heartbeats: options.heartbeat_ms.map(|_| HeartbeatTopic::new(spec, topics)).transpose()?,
        })
    }

    fn write_payload(&self, event: &DataEvent<'_>, json: &mut JsonWriter) -> Result<(), ValueError> {
        let (op, before, after, place) = match event.operation {
            DataOperation::Read(place) => ("r", None, Some(event.row), Some(place)),
            DataOperation::Insert { .. } => ("c", None, Some(event.row), None),
            DataOperation::Update { before } => ("u", Some(before), Some(event.row), None),
            DataOperation::Delete { .. } => ("d", Some(event.row), None, None),
        };
        json.raw("{");
        for (name, row) in [("before", before), ("after", after)] {
            if let Some(row) = row {
                self.write_object(event.table, row, 0..row.len(), json.name(name))?;
            } else {
                json.null_member(name);
            }
        }
        self.source_block
            .write(subject(event.table, place), event.source, event.gtid(), json);
        self.write_trailer(op, event.order, event.source.now_us, json);
        json.raw("}");
        Ok(())
    }

    /// Writes the envelope's fields that come after `source`.
    fn write_trailer(&self, op: &str, order: Option<EventOrder<'_>>, now_us: u64, json: &mut JsonWriter) {
        let block = order.filter(|_| self.spec.transactions).map(TransactionBlock);
        if self.spec.compat == DebeziumVersion::V2_5 {
            json.member("op", op)
                .member("ts_ms", now_us / 1000)
                .member("transaction", block);
        } else {
            json.member("transaction", block)
                .member("op", op)
                .member("ts_ms", now_us / 1000);
            write_precise_times(now_us, json);
        }
    }

    fn truncate(&self, table: &RecordTable, source: &RecordSource<'_>) -> Record {
        let value = self.tables[table.index()].value.object(|json| {
            let gtid = source.gtid.map(ToString::to_string);
            json.null_member("before").null_member("after");
            self.source_block.write(subject(table, None), source, gtid, json);
            self.write_trailer("t", None, source.now_us, json);
        });
        table.control_record(None, value)
    }

    fn with_context(&self, records: impl IntoIterator<Item = Record>) -> impl Iterator<Item = Record> {
        records.into_iter().map(|record| Record {
            headers: self.context_headers.clone(),
            ..record
        })
    }
}

impl Envelope for DebeziumEnvelope {
    fn write_column(&self, table: &RecordTable, row: &RawValues<'_>, at: usize, json: &mut JsonWriter) -> Result<(), ValueError> {
        let column = &table.columns()[at];
        let is_written = match row[at] {
            Some(raw) => DebeziumField::new(column, &self.spec).write(column.decode(raw)?, json)?,
            None => false,
        };
        if !is_written {
            json.value(&self.tables[table.index()].nulls[at]);
        }
        Ok(())
    }

    fn write_key(&self, table: &RecordTable, row: &RawValues<'_>, json: &mut JsonWriter) -> Result<(), ValueError> {
        let wrapper = &self.tables[table.index()].key;
        wrapper.write(json, |json| self.write_object(table, row, table.key().iter().copied(), json))
    }

    fn write_value(&self, event: &DataEvent<'_>, json: &mut JsonWriter) -> Result<(), ValueError> {
        let wrapper = &self.tables[event.table.index()].value;
        wrapper.write(json, |json| self.write_payload(event, json))
    }

    fn push_control(&mut self, event: &ControlEvent<'_>, source: &RecordSource<'_>, out: &mut Vec<Record>) {
        let transactions = self.transactions.iter();
        let schema_changes = self.schema_changes.iter();
        match *event {
            ControlEvent::Begin(transaction) => out.extend(transactions.map(|topic| topic.begin(transaction, source))),
            ControlEvent::Commit(transaction) => out.extend(transactions.map(|topic| topic.end(transaction, source))),
            ControlEvent::Heartbeat => out.extend(self.heartbeats.iter().map(|topic| topic.record(source.now_us))),
            ControlEvent::CopyBegins { copied, all } => {
                out.extend(self.with_context(schema_changes.flat_map(|topic| topic.copy_begins(copied, all, source))));
            }
            ControlEvent::SchemaChange(event, _) => {
                out.extend(self.with_context(schema_changes.flat_map(|topic| topic.schema_change(event, source))));
            }
            ControlEvent::Truncate(_) if !self.spec.truncates => {}
            ControlEvent::Truncate(table) | ControlEvent::Revoke(table) => {
                out.extend(self.with_context([self.truncate(table, source)]))
            }
            ControlEvent::FirstChunk(_) | ControlEvent::LastChunk(_) => {}
        }
    }

    fn has_keyless_records(&self, table: &RecordTable) -> bool {
        table.key().is_empty() || self.spec.truncates
    }

    fn push_row(&mut self, event: &DataEvent<'_>, record: Record, out: &mut Vec<Record>) {
        let is_delete = matches!(event.operation, DataOperation::Delete { .. });
        let tombstone = (is_delete && self.spec.tombstones && record.key.is_some()).then(|| Record {
            value: None,
            ..record.clone()
        });
        out.push(record);
        out.extend(tombstone);
    }

    fn headers(&self, event: &DataEvent<'_>) -> Result<RecordHeaders, ValueError> {
        let mut headers = self.context_headers.clone();
        let (name, other) = match event.operation {
            DataOperation::Delete { moved_to: Some(row) } => ("__debezium.newkey", row),
            DataOperation::Insert { moved_from: Some(row) } => ("__debezium.oldkey", row),
            _ => return Ok(headers),
        };
        let mut key = JsonWriter::default();
        self.write_object(event.table, other, event.table.key().iter().copied(), &mut key)?;
        headers.insert(0, (name, key.into_bytes()));
        Ok(headers)
    }

    fn loss(&self, column: &RecordColumn, raw: &[u8], is_in_key: bool) -> Option<Loss> {
        DebeziumField::new(column, &self.spec).loss(raw, is_in_key)
    }

    fn column_form(&self, column: &RecordColumn) -> ColumnForm {
        DebeziumField::new(column, &self.spec).form()
    }

    fn notation(&self, column: &RecordColumn) -> Option<Notation> {
        DebeziumField::new(column, &self.spec).notation()
    }

    fn has_table_in_key(&self) -> bool {
        self.spec.schemas
    }

    fn key_schema(&self, table: &RecordTable) -> JsonWriter {
        self.tables[table.index()].key.object(|_| {})
    }

    fn warnings(&self, tables: &[RecordTable]) -> Vec<FormatWarning> {
        let mut warnings = Vec::new();
        for table in tables {
            for column in table.columns() {
                if let Some(loss) = DebeziumField::new(column, &self.spec).time_loss() {
                    let what = format!("column `{}` loses {loss}", column.name());
                    warnings.push((
                        table.name().clone(),
                        what,
                        "set `time = \"string\"` in [sink.debezium]".to_owned(),
                    ));
                }
            }
        }
        warnings
    }

    fn field_name<'a>(&'a self, table: &'a RecordTable, at: usize) -> &'a JsonWriter {
        &self.tables[table.index()].names[at]
    }
}

/// The `transaction` field of a row's record.
struct TransactionBlock<'a>(EventOrder<'a>);

impl ToJson for TransactionBlock<'_> {
    fn write(&self, json: &mut JsonWriter) {
        json.raw("{")
            .member("id", self.0.transaction_id)
            .member("total_order", self.0.in_transaction)
            .member("data_collection_order", self.0.in_table)
            .raw("}");
    }
}

fn subject(table: &RecordTable, place: Option<ChunkPosition>) -> EventSubject<'_> {
    EventSubject {
        database: &table.name().schema,
        table: Some(&table.name().table),
        place,
    }
}

pub(crate) fn context_headers(spec: &RecordSpec) -> RecordHeaders {
    let all = [
        ("__debezium.context.connectorLogicalName", spec.topic_prefix.as_str()),
        ("__debezium.context.taskId", "0"),
        ("__debezium.context.connectorName", "mysql"),
        // Debezium generates a new run id at each start. This sink's restarts are invisible to consumers, so its id is constant.
        ("__debezium.context.runId", "00000000-0000-0000-0000-000000000000"),
    ];
    let count = match (spec.debezium.headers, spec.debezium.compat) {
        (ContextHeaders::None, _) | (_, DebeziumVersion::V2_5) => 0,
        (_, DebeziumVersion::V3_3) => 3,
        (_, DebeziumVersion::V3_7) => 4,
    };
    let header = |(name, value): (_, &str)| (name, Bytes::from(value.to_owned()));
    all.into_iter().take(count).map(header).collect()
}
