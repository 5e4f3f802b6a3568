//! Compares the tables of a Kafka job with their topics (docs/algorithms/reconciliation.md#verify).
//!
//! The source's peer turns rows into the digests of their records, and `peer_kafka::verify` folds the topic on this peer.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use itertools::Itertools;
use peer_flow::disk::{SpillFolder, SpillMap};
use peer_flow::error::FlowError;
use peer_flow::sink::OtherWriters;
use peer_kafka::connection::KafkaConnector;
use peer_kafka::verify::{FoundRows, JobTopics, RecordDigest, TopicRow, TopicRows, digest_rows, display_rows};
use peer_mysql::verify::comparison::{VerifyArgs, await_applied, key_text};
use peer_mysql::verify::export::{ExportedRow, ExportedValues};
use peer_replication::apply::RowDisplay;
use peer_replication::diagnostic::Disposition;
use peer_replication::job::kafka::KafkaSink;
use peer_replication::job::{JobSpec, SinkSpec};
use peer_replication::stream::Progress;
use peer_replication::verify::{
    ColumnDifference, DifferenceKind, ExtraRows, KEYS_MAX, ListedDifference, Repair, RowsRequest, RowsResponse, TableResult,
};
use peer_schema::definition::TableDefinition;
use peer_schema::printable::shortened;
use peer_schema::row::{Key, Row};
use peer_schema::table::SourceTable;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use crate::actors::handle::PeerHandle;
use crate::actors::targets::other_writers;

/// How much of a row a report shows.
const COLUMNS_MAX: usize = 10;
const VALUE_CHARS_MAX: usize = 120;

const MALFORMED: FlowError =
    FlowError::Ended("both sides were being compared, because the source's peer sent a malformed answer");

/// On the source's peer: replaces the rows in the answer to `RowsRequest::RecordDigests` with the digests of their records.
///
/// # Errors
/// The job could not publish one of the rows.
pub(crate) fn digest_answer(
    spec: &JobSpec,
    table: &SourceTable,
    request: &RowsRequest,
    answer: &mut RowsResponse,
) -> Result<(), FlowError> {
    let RowsRequest::RecordDigests { records, salt, .. } = request else {
        return Ok(());
    };
    let rows = rows_of(&std::mem::take(&mut answer.contents))?;
    let SinkSpec::Kafka(sink) = &spec.sink.kind else {
        return Err(MALFORMED);
    };
    let sink = KafkaSink {
        records: serde_json::from_value(records.clone()).map_err(|_| MALFORMED)?,
        ..(**sink).clone()
    };
    for (row, digest) in answer.rows.iter_mut().zip(digest_rows(spec, &sink, table, &rows, *salt)?) {
        row.digest = digest;
    }
    Ok(())
}

pub(super) struct TopicComparison {
    connector: KafkaConnector,
    spec: JobSpec,
    spill: SpillFolder,
    other_writers: OtherWriters,
}

impl TopicComparison {
    pub(super) fn new(peer: &PeerHandle, spec: &JobSpec, sink: &KafkaSink) -> Self {
        Self {
            connector: KafkaConnector::new(peer.me().connector().secrets(), sink),
            spec: spec.clone(),
            spill: peer.me().spill().clone(),
            other_writers: other_writers(peer.jobs()),
        }
    }

    pub(super) async fn progress(&self) -> Result<Progress, FlowError> {
        Ok(JobTopics::read(&self.connector).await?.progress().clone())
    }

    pub(super) async fn run(&self, args: &VerifyArgs) -> Result<(), FlowError> {
        let topics = JobTopics::read(&self.connector).await?;
        let order = args.report.borrow().order.clone();
        for (index, table) in args.tables.iter().enumerate() {
            let result = args.report.borrow().tables[index].clone();
            if result.is_done {
                continue;
            }
            // A fold cannot be saved, so an interrupted table begins again.
            let blank = TableResult {
                source: result.source,
                target: result.target,
                left_out: result.left_out,
                ..TableResult::default()
            };
            args.report.send_modify(|report| report.tables[index].clone_from(&blank));
            if blank.left_out.is_none() && !order.definitions_only {
                let mut failure = match self.compare_table(args, &topics, index).await {
                    Err(error) if error.disposition() != Disposition::Fatal => return Err(error),
                    compared => compared.err().map(|error| error.message()),
                };
                let found = args.report.borrow().tables[index].clone();
                let is_suspect = failure.is_some() || found.differences > 0 || !found.definition_differences.is_empty();
                if is_suspect && self.has_changed(&topics, table).await? {
                    args.report.send_modify(|report| report.tables[index] = blank);
                    failure = Some("the table was altered or reconciled during the comparison; repeat it".into());
                }
                args.report.send_modify(|report| report.tables[index].failure = failure);
            }
            args.report.send_modify(|report| report.tables[index].is_done = true);
        }
        if order.tables.is_empty() && !order.definitions_only {
            args.report
                .send_modify(|report| report.tables.extend(removed_tables(&topics)));
        }
        Ok(())
    }

    async fn compare_table(&self, args: &VerifyArgs, topics: &JobTopics, index: usize) -> Result<(), FlowError> {
        let table = &args.tables[index];
        let outline = (args.query_source)(Arc::clone(table).into(), RowsRequest::Outline)
            .await?
            .outline;
        let difference = column_difference(table, outline.ok_or(MALFORMED)?.definition.as_ref());
        args.report
            .send_modify(|report| report.tables[index].definition_differences.extend(difference));
        let Some(rows) = topics
            .load(table, self.other_writers.of(&self.spec), self.spill.clone())
            .await?
        else {
            let reason = "the table's records have no key that identifies a row".to_owned();
            args.report.send_modify(|report| report.tables[index].left_out = Some(reason));
            return Ok(());
        };
        args.report.send_modify(|report| {
            let result = &mut report.tables[index];
            result.target = rows.topic().to_owned();
            result.extra_rows = if rows.owns_all_keys { ExtraRows::All } else { ExtraRows::None };
            let note = "records have expired, so their rows count as missing, and consumers may have keys that the topic lacks";
            result
                .definition_notes
                .extend(rows.has_expired_records.then(|| note.to_owned()));
        });
        let mut comparison = TableComparison {
            args,
            spec: &self.spec,
            sink: topics.sink(),
            index,
            table,
            rows: &rows,
            requested: SpillMap::new(self.spill.clone()),
            requested_count: 0,
        };
        comparison.compare_source().await?;
        comparison.report_topic().await?;
        args.report.send_modify(|report| {
            let result = &mut report.tables[index];
            result.left_out = rows
                .omission(&self.spec.accept)
                .filter(|_| result.differences == 0)
                .map(str::to_owned);
        });
        Ok(())
    }

    /// Whether an event has changed the table without records since `topics` was read.
    async fn has_changed(&self, topics: &JobTopics, table: &SourceTable) -> Result<bool, FlowError> {
        let state = |progress: &Progress| {
            let definition = progress.tables.iter().find(|known| known.name == table.name).cloned();
            (definition, progress.copy.iter().find(|row| row.table == table.name).cloned())
        };
        Ok(state(&self.progress().await?) != state(topics.progress()))
    }
}

/// Describes the columns that the source has gained or lost without the job's knowledge. The rows are compared without them.
fn column_difference(table: &SourceTable, current: Option<&TableDefinition>) -> Option<String> {
    let names = |definition: &TableDefinition| -> BTreeSet<String> {
        let names = definition.columns.iter().map(|column| &column.name);
        names.filter(|name| table.is_replicated(name)).cloned().collect()
    };
    let (known, current) = (names(&table.definition), names(current?));
    let changed = known.symmetric_difference(&current).join(", ");
    (!changed.is_empty()).then(|| format!("the source has gained or lost {changed}, so further rows may differ"))
}

fn removed_tables(topics: &JobTopics) -> impl Iterator<Item = TableResult> {
    topics.removed_tables().map(|(name, is_stale)| TableResult {
        source: name.to_string(),
        target: name.to_string(),
        definition_differences: Vec::from_iter(
            is_stale.then(|| "the table is gone, but its topic may still have its keys".to_owned()),
        ),
        left_out: (!is_stale).then(|| "the table is gone, and its keys are being deleted".to_owned()),
        is_done: true,
        ..TableResult::default()
    })
}

struct TableComparison<'a> {
    args: &'a VerifyArgs,
    spec: &'a JobSpec,
    sink: &'a KafkaSink,
    /// The table's index in the report.
    index: usize,
    table: &'a Arc<SourceTable>,
    rows: &'a TopicRows,
    /// The source's key of each differing row that is reported once the topic's row is found, by the id of its record key.
    requested: SpillMap,
    requested_count: usize,
}

/// A row of the source, or the reason why it cannot be shown.
type SourceRow = Result<RowDisplay, String>;

impl TableComparison<'_> {
    /// Compares every row of the source with the topic.
    async fn compare_source(&mut self) -> Result<(), FlowError> {
        let (started_at, rate) = (Instant::now(), self.args.report.borrow().order.rows_per_s);
        let mut low = None;
        let mut compared = 0;
        loop {
            let question = RowsRequest::RecordDigests {
                low,
                records: serde_json::json!(self.sink.records),
                salt: self.rows.salt(),
            };
            let mut answer = (self.args.query_source)(Arc::clone(self.table).into(), question).await?;
            low = answer.ranges.pop().ok_or(MALFORMED)?.high;
            compared += answer.rows.len() as u64;
            let mut suspects = Vec::new();
            for row in answer.rows {
                let (key, digest) = row.key.zip(RecordDigest::parse(&row.digest)).ok_or(MALFORMED)?;
                suspects.extend(self.rows.compare(digest)?.map(|_| (key, digest)));
            }
            if !suspects.is_empty() || low.is_none() {
                await_applied(&self.args.applied, &answer.executed).await?;
                self.rows.catch_up().await?;
                self.report_suspects(suspects).await?;
            }
            self.args
                .report
                .send_modify(|report| report.tables[self.index].rows = compared);
            if low.is_none() {
                return Ok(());
            }
            if rate > 0 {
                sleep_until(started_at + Duration::from_secs_f64(compared as f64 / rate as f64)).await;
            }
        }
    }

    async fn report_suspects(&mut self, suspects: Vec<(Key, RecordDigest)>) -> Result<(), FlowError> {
        let mut missing = Vec::new();
        for (key, digest) in suspects {
            let Some(kind) = self.rows.compare(digest)? else { continue };
            if !self.needs_values(self.requested_count + missing.len()) {
                self.count(kind, 1);
            } else if kind == DifferenceKind::Missing {
                missing.push(key);
            } else {
                self.rows.request_row(digest)?;
                let key = serde_json::to_vec(&key).expect("a key is a list");
                self.requested.insert(digest.key_id().into(), key)?;
                self.requested_count += 1;
            }
        }
        let found = self.source_rows(&missing).await?;
        for (key, source) in missing.iter().zip(found) {
            self.list(key_text(self.table, key), Some(source), None).await?;
        }
        Ok(())
    }

    /// Reports the rows that the topic has with other values than the source, or that only it has.
    async fn report_topic(&self) -> Result<(), FlowError> {
        let is_wanted = || {
            let (extra, requested) = self.rows.remaining();
            requested > 0 || extra > 0 && self.needs_values(0)
        };
        if is_wanted() {
            let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
            let listing = async move {
                while is_wanted()
                    && let Some(found) = receiver.recv().await
                {
                    self.list_topic_rows(found).await?;
                }
                Ok(())
            };
            tokio::try_join!(async { Ok::<_, FlowError>(self.rows.find_differing(sender).await?) }, listing)?;
        }
        let (extra, requested) = self.rows.remaining();
        self.count(DifferenceKind::Extra, extra);
        self.count(DifferenceKind::Different, requested);
        Ok(())
    }

    async fn list_topic_rows(&self, found: FoundRows) -> Result<(), FlowError> {
        let (extra, different): (Vec<TopicRow>, _) = self.rows.take(found)?.into_iter().partition(|row| row.is_extra);
        let mut keys = Vec::new();
        for row in &different {
            let stored = self.requested.get(&row.key_id)?.unwrap_or_default();
            keys.push(serde_json::from_slice(&stored).map_err(|_| MALFORMED)?);
        }
        let sources = self.source_rows(&keys).await?;
        for ((key, source), row) in keys.iter().zip(sources).zip(different) {
            self.list(key_text(self.table, key), Some(source), Some(row.values)).await?;
        }
        for row in extra {
            let key = row.key.0.iter().map(|(name, value)| match value {
                Value::String(text) => format!("{name}='{text}'"),
                other => format!("{name}={other}"),
            });
            self.list(key.collect_vec().join(", "), None, Some(row.values)).await?;
        }
        Ok(())
    }

    /// Whether a further differing row would be shown or exported, after `pending` others.
    fn needs_values(&self, pending: usize) -> bool {
        self.args.export.is_some() || self.args.report.borrow().remaining_capacity(self.index) > pending
    }

    /// Counts differing rows without listing them.
    fn count(&self, kind: DifferenceKind, rows: u64) {
        self.args
            .report
            .send_modify(|report| report.tables[self.index].count(kind, rows));
    }

    async fn list(&self, key: String, source: Option<SourceRow>, target: Option<RowDisplay>) -> Result<(), FlowError> {
        let kind = match (&source, &target) {
            (Some(_), Some(_)) => DifferenceKind::Different,
            (Some(_), None) => DifferenceKind::Missing,
            (None, _) => DifferenceKind::Extra,
        };
        let error = source.clone().and_then(Result::err);
        let source = source.and_then(Result::ok);
        let columns = source.as_ref().zip(target.as_ref());
        let columns = columns.map(|(source, target)| differing_columns(source, target, self.rows.ignored_fields()));
        let shows_row = kind != DifferenceKind::Different && self.args.report.borrow().order.repair == Repair::Dry;
        let difference = ListedDifference {
            key: key.clone(),
            kind,
            rows: 1,
            statement: None,
            columns: columns.unwrap_or_default(),
            values: source.as_ref().or(target.as_ref()).filter(|_| shows_row).map(excerpt),
        };
        self.args.report.send_modify(|report| report.add(self.index, difference));
        let Some(export) = &self.args.export else { return Ok(()) };
        let row = ExportedRow {
            table: self.table.name.to_string(),
            key,
            kind,
            rows: 1,
            values: ExportedValues { source, target, error },
        };
        export.write(&[row]).await
    }

    /// Returns the source's row for each key, as its record would have it.
    async fn source_rows(&self, keys: &[Key]) -> Result<Vec<SourceRow>, FlowError> {
        let mut found: HashMap<Key, SourceRow> = HashMap::new();
        let mut open: Vec<&[Key]> = keys.chunks(KEYS_MAX).collect();
        while let Some(some) = open.pop() {
            match (self.args.query_source)(Arc::clone(self.table).into(), RowsRequest::RecordContents(some.to_vec())).await {
                Ok(answer) => {
                    let rows = display_rows(self.spec, self.sink, self.table, &rows_of(&answer.contents)?)?;
                    found.extend(
                        answer
                            .rows
                            .into_iter()
                            .filter_map(|row| row.key)
                            .zip(rows.into_iter().map(Ok)),
                    );
                }
                Err(error) if error.disposition() != Disposition::Fatal => return Err(error),
                // The rows do not fit in one answer.
                Err(_) if some.len() > 1 => open.extend(some.chunks(some.len().div_ceil(2))),
                Err(error) => found.extend([(some[0].clone(), Err(error.message().reveal().to_owned()))]),
            }
        }
        let take = |key| {
            found
                .remove(key)
                .unwrap_or_else(|| Err("the source has deleted the row since".to_owned()))
        };
        Ok(keys.iter().map(take).collect())
    }
}

fn rows_of(contents: &[String]) -> Result<Vec<Row>, FlowError> {
    let decode = |hex: &String| HEXLOWER.decode(hex.as_bytes()).map(|bytes| Row(bytes.into()));
    contents.iter().map(decode).collect::<Result<_, _>>().map_err(|_| MALFORMED)
}

/// A column that a record lacks counts as NULL.
fn differing_columns(source: &RowDisplay, target: &RowDisplay, ignored: &[String]) -> Vec<ColumnDifference> {
    let value = |row: &RowDisplay, column: &str| {
        let found = row.0.iter().find(|(name, _)| name == column);
        found.map(|(_, value)| value.clone()).unwrap_or_default()
    };
    let names = source.0.iter().chain(&target.0).map(|(name, _)| name).unique();
    let different = names.filter(|name| !ignored.contains(name) && value(source, name) != value(target, name));
    let describe = |name: &String| ColumnDifference {
        column: name.clone(),
        source: short(&value(source, name)),
        target: short(&value(target, name)),
    };
    different.take(COLUMNS_MAX).map(describe).collect()
}

fn excerpt(row: &RowDisplay) -> RowDisplay {
    RowDisplay(
        row.0
            .iter()
            .take(COLUMNS_MAX)
            .map(|(name, value)| (name.clone(), short(value)))
            .collect(),
    )
}

fn short(value: &Value) -> Value {
    value
        .as_str()
        .map_or_else(|| value.clone(), |text| shortened(text, VALUE_CHARS_MAX).into())
}
