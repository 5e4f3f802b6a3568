//! Turns changes, chunks and DDL into Kafka records.
//!
//! Fed by the Kafka sink, which sends the records in the order in which they are appended. The same changes always give the same
//! sequence of records, so a sink can encode a half-written transaction again and drop the records that it has written before.

use std::collections::BTreeMap;

use peer_replication::job::Risk;
use peer_replication::job::kafka::{RecordFormat, RecordSpec};
use peer_schema::row::{Change, Row};
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::hash64;
use peer_schema::table::{SchemaId, SourceTable, TargetTable};

use crate::format::bare_row::BareRow;
use crate::format::canal::CanalEnvelope;
use crate::format::debezium::envelope::DebeziumEnvelope;
use crate::format::envelope::{ControlEvent, DataEvent, DataOperation, Envelope};
use crate::format::error::FormatError;
use crate::format::form::TableForm;
use crate::format::loss::Loss;
use crate::format::maxwell::MaxwellEnvelope;
use crate::format::placement::RowPlacement;
use crate::format::record::{ChunkPosition, FormatWarning, Record, RecordSource, SchemaEvent, TopicUse};
use crate::format::row_writer::RowRecordWriter;
use crate::format::table::{RawValues, RecordTable};
use crate::format::topic_list::TopicList;
use crate::format::transaction::TransactionEvents;

/// Encodes the rows of a fixed set of tables. A schema change requires a new encoder.
#[derive(Debug)]
pub struct Encoder {
    spec: RecordSpec,
    tables: Vec<RecordTable>,
    output: Output,
    /// `None` if no transaction is open.
    transaction: Option<TransactionEvents>,
    /// The first reason why different rows can have the same record key.
    shared_keys: Option<FormatError>,
}

impl Encoder {
    /// Creates an encoder for tables that are already renamed and projected. `SchemaId(n)` refers to `tables[n]`; several tables
    /// may have the same name.
    ///
    /// # Errors
    /// Two topic names collide, an option names an unknown column, or a column's values cannot be written without loss.
    pub fn new(spec: &RecordSpec, tables: &[TargetTable]) -> Result<Self, FormatError> {
        let mut topics = TopicList::default();
        let prepare = |(at, table)| RecordTable::new(at, table, spec, &mut topics);
        let tables: Vec<_> = tables.iter().enumerate().map(prepare).collect::<Result<_, _>>()?;
        let format: Box<dyn Envelope> = match spec.format {
            RecordFormat::DebeziumJson => Box::new(DebeziumEnvelope::new(spec, &tables, &mut topics)?),
            RecordFormat::CanalJson => Box::new(CanalEnvelope::new(&spec.canal, &tables)),
            RecordFormat::MaxwellJson => Box::new(MaxwellEnvelope::new(&spec.maxwell, &tables)),
        };
        for table in tables.iter().filter(|table| format.has_keyless_records(table)) {
            topics.mark_keyless(table.topic());
        }
        let shared_keys = find_shared_keys(&tables, &*format, &mut topics);
        let rows = RowRecordWriter::new(spec.oversized);
        Ok(Self {
            spec: spec.clone(),
            tables,
            output: Output {
                format,
                topics,
                rows,
                refused: Vec::new(),
            },
            transaction: None,
            shared_keys,
        })
    }

    /// Makes the encoder fail rather than write a value or a key inexactly, except for the `accepted` risks.
    ///
    /// # Errors
    /// Different rows can have the same record key, or the records of one key can be in different partitions.
    pub fn exact(mut self, accepted: &[Risk]) -> Result<Self, FormatError> {
        if !accepted.contains(&Risk::MovedKeys) {
            self.tables.iter().try_for_each(RecordTable::require_fixed_partitions)?;
        }
        let risks = [Risk::LossyValues, Risk::SharedKeys];
        self.output.refused = risks.into_iter().filter(|risk| !accepted.contains(risk)).collect();
        match self.shared_keys.take() {
            Some(error) if !accepted.contains(&Risk::SharedKeys) => Err(error),
            _ => Ok(self),
        }
    }

    /// Returns the form of the records of a source table with its mapping.
    ///
    /// # Errors
    /// The format refuses the table.
    pub(crate) fn form_of(spec: &RecordSpec, table: &SourceTable) -> Result<TableForm, FormatError> {
        Ok(Self::new(spec, &[table.on_target()])?.form())
    }

    fn form(&self) -> TableForm {
        let (table, format) = (&self.tables[0], &self.output.format);
        let columns: Vec<_> = table.columns().iter().map(|column| format.column_form(column)).collect();
        let field = |at: &usize| format.field(table, *at);
        let key = || {
            let fields = table
                .key()
                .iter()
                .map(|at| format!("{} {}", columns[*at].name, columns[*at].shape));
            let schema = format.key_schema(table);
            format!(
                "{:016x}",
                hash64(&[fields.collect::<Vec<_>>().join(",").as_bytes(), schema.as_bytes()])
            )
        };
        TableForm {
            key: table.has_unique_key().then(key),
            key_columns: table.key_names().map(str::to_owned).collect(),
            key_fields: table.key().iter().map(field).collect(),
            partition_columns: table
                .routing_columns()
                .skip(table.key().len())
                .map(|at| columns[at].name.clone())
                .collect(),
            columns,
        }
    }

    /// Returns where the rows of these tables go, by topic.
    ///
    /// # Errors
    /// The format refuses a table.
    pub(crate) fn placements(
        spec: &RecordSpec,
        tables: &[TargetTable],
    ) -> Result<BTreeMap<String, Vec<RowPlacement>>, FormatError> {
        let mut spec = spec.clone();
        spec.debezium.null_as_default = false;
        let encoder = Self::new(&spec, tables)?;
        let mut placements = BTreeMap::<_, Vec<_>>::new();
        // Maxwell gives the rows of a keyless table random keys, whereas Debezium's come from `message.key.columns`.
        let has_place = |table: &&RecordTable| !table.key().is_empty() || spec.format == RecordFormat::DebeziumJson;
        for table in encoder.tables.iter().filter(has_place) {
            let topic = encoder.topics()[table.topic()].name.clone();
            let placement = RowPlacement::new(&spec, &*encoder.output.format, table)?;
            placements.entry(topic).or_default().push(placement);
        }
        Ok(placements)
    }

    /// Returns every topic that a record can go to.
    pub fn topics(&self) -> &[TopicUse] {
        self.output.topics.as_slice()
    }

    /// Sets a topic's limit for `Record::bytes`. The `oversized` setting determines how larger rows are handled.
    pub(crate) fn limit_record_bytes(&mut self, topic: usize, bytes_max: usize) {
        self.output.topics.limit(topic, bytes_max);
    }

    /// Returns warnings about output that may surprise consumers, sorted by table name.
    pub(crate) fn warnings(&self) -> Vec<FormatWarning> {
        let listed = self.spec.key_columns.keys().chain(self.spec.partition_columns.keys());
        let unknown = listed.filter(|name| self.tables.iter().all(|table| table.full_name() != *name));
        let mut warnings = self.output.format.warnings(&self.tables);
        warnings.extend(self.tables.iter().flat_map(RecordTable::warnings));
        warnings.extend(unknown.filter_map(|name| name.split_once('.')).map(|(schema, table)| {
            let what = "`key_columns` or `partition_columns` names this table, but the job does not replicate it";
            let fix = "use the table name as it appears in the records; ignore this warning if the table will be created later";
            (TableName::new(schema, table), what.into(), fix.into())
        }));
        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// Appends the records of a change. The first change begins a transaction.
    ///
    /// # Errors
    /// The row is partial, damaged or too large.
    pub fn change(&mut self, change: &Change, source: &RecordSource<'_>, out: &mut Vec<Record>) -> Result<(), FormatError> {
        let table = table_of(&self.tables, change.table())?;
        let transaction = self.transaction.get_or_insert_with(|| TransactionEvents::new(source));
        let (before, after) = match change.plain() {
            Change::Partial { .. } => {
                return Err(FormatError::PartialImage {
                    table: table.name().clone(),
                });
            }
            whole => whole.images(),
        };
        let before = before.map(|row| table.split(row)).transpose()?;
        let after = after.map(|row| table.split(row)).transpose()?;
        if transaction.events() == 0 {
            self.output.control(ControlEvent::Begin(transaction), source, out)?;
        }
        let operations = self.output.operations(table, before.as_deref(), after.as_deref())?;
        for (operation, row) in operations.into_iter().flatten() {
            let order = Some(transaction.count(table.full_name()));
            self.output.row(
                &DataEvent {
                    table,
                    operation,
                    row,
                    source,
                    order,
                },
                out,
            )?;
        }
        Ok(())
    }

    /// Appends the final record of the open transaction. Depending on the format, this is an END record or the last row,
    /// which was held back until the commit. Appends nothing if the transaction had no changes.
    ///
    /// # Errors
    /// A record is too large.
    pub fn end_transaction(&mut self, source: &RecordSource<'_>, out: &mut Vec<Record>) -> Result<(), FormatError> {
        match self.transaction.take() {
            Some(transaction) => self.output.control(ControlEvent::Commit(&transaction), source, out),
            None => Ok(()),
        }
    }

    /// Appends the schema change records that precede the copied rows of these tables.
    ///
    /// # Errors
    /// A table is unknown, or a record is too large.
    pub fn copy_begins(
        &mut self,
        tables: &[SchemaId],
        source: &RecordSource<'_>,
        out: &mut Vec<Record>,
    ) -> Result<(), FormatError> {
        let all = &self.tables;
        let copied = &tables.iter().map(|id| table_of(all, *id)).collect::<Result<Vec<_>, _>>()?;
        self.output
            .control(ControlEvent::CopyBegins { copied, all }, &source.for_copy(), out)
    }

    /// Appends the records of copied rows.
    ///
    /// # Errors
    /// A row is damaged or too large.
    pub fn chunk(
        &mut self,
        table: SchemaId,
        rows: &[Row],
        place: ChunkPosition,
        source: &RecordSource<'_>,
        out: &mut Vec<Record>,
    ) -> Result<(), FormatError> {
        let table = table_of(&self.tables, table)?;
        let source = &source.for_copy();
        if place.is_first_of_table {
            self.output.control(ControlEvent::FirstChunk(table), source, out)?;
        }
        for (at, row) in rows.iter().enumerate() {
            let event = DataEvent {
                table,
                operation: DataOperation::Read(place.for_row(at, rows.len())),
                row: &table.split(row)?,
                source,
                order: None,
            };
            self.output.row(&event, out)?;
        }
        if place.is_last_of_table {
            self.output.control(ControlEvent::LastChunk(table), source, out)?;
        }
        Ok(())
    }

    /// Returns the result of `summarize` for each of these rows of a table with a key.
    ///
    /// # Errors
    /// A row is damaged, or its record would not hold one of its values.
    pub(crate) fn summarize<T>(
        &mut self,
        table: SchemaId,
        rows: &[Row],
        summarize: impl Fn(&BareRow) -> T,
    ) -> Result<Vec<T>, FormatError> {
        let (table, output) = (table_of(&self.tables, table)?, &mut self.output);
        let mut bare = BareRow::new(&*output.format, table);
        let summary = |row| {
            let row = table.split(row)?;
            output.check_values(table, &row, false)?;
            let written = bare.write(&mut output.rows, &*output.format, table, &row);
            written.map_err(|error| table.corrupt_row(error))?;
            Ok(summarize(&bare))
        };
        rows.iter().map(summary).collect()
    }

    /// Appends the records of a DDL statement. For a TRUNCATE, the caller must also call `truncate`.
    ///
    /// # Errors
    /// A table is unknown, or a record is too large.
    pub fn schema_change(
        &mut self,
        event: &SchemaEvent<'_>,
        source: &RecordSource<'_>,
        out: &mut Vec<Record>,
    ) -> Result<(), FormatError> {
        let tables = event.named_tables().map(|(name, ..)| {
            let table = self.tables.iter().find(|table| table.name() == name);
            table.ok_or_else(|| unknown_table(name))
        });
        let tables: Vec<_> = tables.collect::<Result<_, _>>()?;
        self.output
            .control(ControlEvent::SchemaChange(event, &tables), &source.for_ddl(), out)
    }

    /// Appends a truncate record for the table, if the job is configured to write such records.
    ///
    /// # Errors
    /// The table is unknown, or the record is too large.
    pub fn truncate(&mut self, table: SchemaId, source: &RecordSource<'_>, out: &mut Vec<Record>) -> Result<(), FormatError> {
        let table = table_of(&self.tables, table)?;
        self.output.control(ControlEvent::Truncate(table), &source.for_ddl(), out)
    }

    /// Like `truncate`, before a table is published again. For a keyless table, no setting suppresses the record.
    pub(crate) fn revoke(
        &mut self,
        table: SchemaId,
        source: &RecordSource<'_>,
        out: &mut Vec<Record>,
    ) -> Result<(), FormatError> {
        let table = table_of(&self.tables, table)?;
        let event = if table.schema().key.is_none() {
            ControlEvent::Revoke(table)
        } else {
            ControlEvent::Truncate(table)
        };
        self.output.control(event, &source.for_ddl(), out)
    }

    /// Appends a heartbeat record, if heartbeats are enabled.
    ///
    /// # Errors
    /// The record is too large.
    pub fn heartbeat(&mut self, now_us: u64, out: &mut Vec<Record>) -> Result<(), FormatError> {
        let source = RecordSource {
            now_us,
            ..RecordSource::default()
        };
        self.output.control(ControlEvent::Heartbeat, &source, out)
    }
}

/// The one or two operations that represent a change, each with its row.
type Operations<'a> = [Option<(DataOperation<'a>, &'a RawValues<'a>)>; 2];

/// Passes events to the format, and rejects records that are too large for their topic.
#[derive(Debug)]
struct Output {
    format: Box<dyn Envelope>,
    topics: TopicList,
    rows: RowRecordWriter,
    /// The risks for which a row is refused.
    refused: Vec<Risk>,
}

impl Output {
    fn operations<'a>(
        &mut self,
        table: &RecordTable,
        before: Option<&'a RawValues<'a>>,
        after: Option<&'a RawValues<'a>>,
    ) -> Result<Operations<'a>, FormatError> {
        if let (Some(before), Some(after)) = (before, after) {
            let moves = self.rows.moves_row(&*self.format, table, before, after);
            if !moves.map_err(|error| table.corrupt_row(error))? {
                return Ok([Some((DataOperation::Update { before }, after)), None]);
            }
        }
        Ok([
            before.map(|row| (DataOperation::Delete { moved_to: after }, row)),
            after.map(|row| (DataOperation::Insert { moved_from: before }, row)),
        ])
    }

    /// Fails if the record would not hold one of the row's values. A delete needs only its key.
    fn check_values(&self, table: &RecordTable, row: &RawValues<'_>, is_delete: bool) -> Result<(), FormatError> {
        for (at, (column, raw)) in table.columns().iter().zip(row).enumerate() {
            let is_in_key = table.key().contains(&at);
            let Some(raw) = raw.filter(|_| is_in_key || !is_delete) else {
                continue;
            };
            let loss = if column.is_invalid_text(raw) {
                Some(Loss::InvalidText)
            } else {
                self.format.loss(column, raw, is_in_key)
            };
            if let Some(loss) = loss.filter(|loss| self.refused.contains(&loss.risk(is_in_key))) {
                return Err(FormatError::InexactValue {
                    table: table.name().clone(),
                    column: column.name().to_owned(),
                    loss,
                    is_in_key,
                });
            }
        }
        Ok(())
    }

    fn row(&mut self, event: &DataEvent<'_>, out: &mut Vec<Record>) -> Result<(), FormatError> {
        self.check_values(
            event.table,
            event.row,
            matches!(event.operation, DataOperation::Delete { .. }),
        )?;
        let bytes_max = self.topics.bytes_max(event.table.topic());
        let record = self.rows.record(&*self.format, event, bytes_max);
        let record = record.map_err(|error| event.table.corrupt_row(error))?;
        self.topics.check_sizes(std::slice::from_ref(&record))?;
        self.format.push_row(event, record, out);
        Ok(())
    }

    fn control(&mut self, event: ControlEvent<'_>, source: &RecordSource<'_>, out: &mut Vec<Record>) -> Result<(), FormatError> {
        let first = out.len();
        self.format.push_control(&event, source, out);
        self.topics.check_sizes(&out[first..])
    }
}

/// Marks the topics in which different rows can have the same record key, and returns the first reason.
fn find_shared_keys(tables: &[RecordTable], format: &dyn Envelope, topics: &mut TopicList) -> Option<FormatError> {
    let mut first_in_topic = BTreeMap::new();
    let mut found = None;
    for table in tables.iter().filter(|table| !table.key().is_empty()) {
        let first: &RecordTable = first_in_topic.entry(table.topic()).or_insert(table);
        let are_told_apart =
            first.name() == table.name() || format.has_table_in_key() || first.has_origin() && table.has_origin();
        let error = if !table.has_unique_key() {
            FormatError::AmbiguousKey {
                table: table.name().clone(),
            }
        } else if !are_told_apart {
            FormatError::KeyWithoutTable {
                table: table.name().clone(),
                other: first.name().clone(),
            }
        } else {
            continue;
        };
        topics.mark_shared_keys(table.topic());
        found.get_or_insert(error);
    }
    found
}

fn table_of(tables: &[RecordTable], id: SchemaId) -> Result<&RecordTable, FormatError> {
    tables.get(id.0 as usize).ok_or_else(|| unknown_table(id.0))
}

fn unknown_table(table: impl ToString) -> FormatError {
    FormatError::UnknownTable {
        table: table.to_string(),
    }
}

#[cfg(test)]
#[path = "encoder_tests.rs"]
mod tests;
