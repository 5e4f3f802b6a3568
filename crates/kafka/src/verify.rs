//! The topic's side of `peer verify` (docs/algorithms/reconciliation.md#verify). `actors::verify::topics` supplies the source's side.
//!
//! Nothing here writes to Kafka or disturbs the job's owner.

use std::sync::atomic::{AtomicBool, Ordering};

use peer_flow::disk::SpillFolder;
use peer_replication::apply::RowDisplay;
use peer_replication::job::kafka::KafkaSink;
use peer_replication::job::{JobSpec, Risk};
use peer_replication::stream::Progress;
use peer_replication::verify::DifferenceKind;
use peer_schema::row::Row;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};
use serde_json::Value;
use tokio::sync::mpsc;

use crate::client::cluster::KafkaClient;
use crate::client::error::ClientError;
use crate::connection::KafkaConnector;
use crate::error::KafkaError;
pub use crate::fold::FoundRows;
use crate::fold::{FoldState, FoldedKeys, FoundRow, KeyId, RecordHasher, RowMatch, TopicFold};
use crate::format::bare_row::BareRow;
use crate::format::encoder::Encoder;
use crate::format::row_owner::RowOwner;
use crate::format::stored;
use crate::meta_topic;
use crate::state::ledger::{Ledger, SurplusKeys};
use crate::state::writers::TopicWriters;

/// A job's topics, and what its meta topic said about them at one moment.
#[derive(Debug)]
pub struct JobTopics {
    client: KafkaClient,
    /// The job's sink, with the encoding in which the topics are written.
    sink: KafkaSink,
    progress: Progress,
    ledger: Ledger,
}

impl JobTopics {
    pub async fn read(connector: &KafkaConnector) -> Result<Self, KafkaError> {
        let client = connector.connect().await?;
        let mut sink = connector.sink().clone();
        let content = meta_topic::read(&client, &sink).await?;
        let ((progress, _), ledger) = (content.progress()?, content.ledger()?);
        sink.records = ledger.resolve(&sink.records, progress.is_fresh());
        Ok(Self {
            client,
            sink,
            progress,
            ledger,
        })
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    pub fn sink(&self) -> &KafkaSink {
        &self.sink
    }

    /// Returns the dropped and renamed tables whose keys have yet to be deleted, each with whether the job has given that up.
    pub fn removed_tables(&self) -> impl Iterator<Item = (&TableName, bool)> {
        self.ledger.removed.iter().map(|table| (&table.owner.table, table.is_stale))
    }

    /// Folds the topic of one table; `None` if the table's records have no key that identifies a row.
    pub async fn load(
        &self,
        table: &SourceTable,
        is_written_by_other_job: impl Fn(&TableName) -> bool,
        spill: SpillFolder,
    ) -> Result<Option<TopicRows>, KafkaError> {
        let records = &self.sink.records;
        let form = Encoder::form_of(records, table).map_err(|error| error.diagnostic(&self.sink))?;
        if form.key.is_none() {
            return Ok(None);
        }
        let owner = RowOwner::new(records, table);
        let surplus = TopicWriters::new(&self.progress.tables, is_written_by_other_job).surplus_keys(&self.ledger, &owner, table);
        let topic = std::slice::from_ref(&owner.topic);
        if self
            .client
            .describe_topics(topic)
            .await?
            .values()
            .any(|facts| !facts.is_readable)
        {
            let problem = format!("the user lacks the Read permission on topic `{}`", owner.topic);
            return Err(ClientError::Denied(problem.into()).into());
        }
        let extents = self.client.extents(topic).await?;
        let mut keys = FoldedKeys::new(records.format, vec![(owner.clone(), u64::MAX)], spill)?;
        if extents.values().any(|partitions| partitions.len() > 1) {
            keys = keys.tracking_partitions();
        }
        let fold = TopicFold::new(Some(self.client.clone()), keys, extents);
        fold.load().await?;
        let extents = self.client.extents(topic).await?;
        let has_expired_records = extents.values().flatten().any(|offsets| offsets.start > 0);
        Ok(Some(TopicRows {
            fold,
            owner,
            key_fields: form.key_fields,
            owns_all_keys: matches!(surplus, SurplusKeys::Deleted | SurplusKeys::Unconfirmed),
            is_shared: matches!(surplus, SurplusKeys::Shared | SurplusKeys::Unattributed),
            has_shortened_rows: AtomicBool::new(false),
            has_expired_records,
        }))
    }
}

/// The key and the digest of the record that a row of the source would get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordDigest {
    id: KeyId,
    digest: u64,
}

impl RecordDigest {
    pub fn parse(text: &str) -> Option<Self> {
        let (id, digest) = text.split_once('.')?;
        Some(Self {
            id: KeyId::new(u128::from_str_radix(id, 16).ok()?)?,
            digest: u64::from_str_radix(digest, 16).ok()?,
        })
    }

    /// Identifies the record key, as [`TopicRow::key_id`] does.
    pub fn key_id(self) -> [u8; 16] {
        self.id.get().to_le_bytes()
    }
}

/// Returns the text of a [`RecordDigest`] for each row, which has the target's form.
///
/// # Errors
/// The job could not publish one of the rows.
pub fn digest_rows(
    spec: &JobSpec,
    sink: &KafkaSink,
    table: &SourceTable,
    rows: &[Row],
    salt: u64,
) -> Result<Vec<String>, KafkaError> {
    let hasher = RecordHasher {
        format: sink.records.format,
        salt,
    };
    let owner = RowOwner::new(&sink.records, table);
    let text = |row: &BareRow| {
        let (id, digest) = hasher.bare_row(&owner, row);
        format!("{id:x}.{digest:x}")
    };
    summarize(spec, sink, table, rows, text)
}

/// Returns the columns of each row as its record has them.
///
/// # Errors
/// Same as [`digest_rows`].
pub fn display_rows(spec: &JobSpec, sink: &KafkaSink, table: &SourceTable, rows: &[Row]) -> Result<Vec<RowDisplay>, KafkaError> {
    summarize(spec, sink, table, rows, |row| display(row.fields()))
}

fn summarize<T>(
    spec: &JobSpec,
    sink: &KafkaSink,
    table: &SourceTable,
    rows: &[Row],
    summary: impl Fn(&BareRow) -> T,
) -> Result<Vec<T>, KafkaError> {
    Encoder::new(&sink.records, &[table.on_target()])
        .and_then(|encoder| encoder.exact(&spec.accept)?.summarize(SchemaId(0), rows, summary))
        .map_err(|error| error.diagnostic(sink).into())
}

/// Any value that a JSON parser might round or reorder is shown as its text.
fn display<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> RowDisplay {
    let value = |text: &str| match serde_json::from_str(text) {
        Ok(string @ Value::String(_)) => string,
        Ok(scalar @ (Value::Null | Value::Bool(_))) => scalar,
        Ok(Value::Number(number)) if !number.is_f64() => number.into(),
        _ => text.into(),
    };
    RowDisplay(fields.map(|(name, json)| (name.to_owned(), value(json))).collect())
}

/// The rows of one table in its topic.
#[derive(Debug)]
pub struct TopicRows {
    fold: TopicFold,
    owner: RowOwner,
    key_fields: Vec<String>,
    /// Whether a key that the source lacks is a difference.
    pub owns_all_keys: bool,
    /// Whether such a key may be either the job's or another writer's.
    is_shared: bool,
    has_shortened_rows: AtomicBool,
    /// Whether consumers may have keys that the topic no longer has.
    pub has_expired_records: bool,
}

/// A row of the topic that differs from the source.
#[derive(Debug)]
pub struct TopicRow {
    pub key_id: [u8; 16],
    /// Whether the source lacks the key.
    pub is_extra: bool,
    pub key: RowDisplay,
    pub values: RowDisplay,
}

impl TopicRows {
    pub fn topic(&self) -> &str {
        &self.owner.topic
    }

    /// Returns what the comparison, once finished, has had to leave out.
    pub fn omission(&self, accepted: &[Risk]) -> Option<&'static str> {
        if self.has_expired_records {
            return Some("records have expired, so consumers may have keys that the topic no longer shows");
        }
        if self.fold.keys().has_other_format(0) {
            return Some("the topic also has rows of the table in another format");
        }
        if self.fold.keys().has_scattered_keys() && !accepted.contains(&Risk::MovedKeys) {
            return Some(
                "a key has records in several partitions, and consumers may keep any of them; to compare the newest, accept \
                 `moved-keys`",
            );
        }
        if self.is_shared && self.fold.keys().count(0, FoldState::Unmatched) > 0 {
            return Some("the topic has further keys, and the job cannot tell its own from other writers'");
        }
        let reason = "only the keys of oversized rows were compared, because their records lack values";
        self.has_shortened_rows.load(Ordering::Relaxed).then_some(reason)
    }

    /// Returns the seed with which the source must hash its rows.
    pub fn salt(&self) -> u64 {
        self.fold.keys().hasher().salt
    }

    /// Returns the fields that are never compared.
    pub fn ignored_fields(&self) -> &[String] {
        &self.owner.commit_times
    }

    /// Reads the records that the job has published since the last call.
    pub async fn catch_up(&self) -> Result<(), KafkaError> {
        self.fold.catch_up(self.topic()).await
    }

    /// Compares a row of the source. Returns `None` if it is equal, or if the job has published its key since the topic was loaded,
    /// because that record comes from the source's log.
    pub fn compare(&self, row: RecordDigest) -> Result<Option<DifferenceKind>, KafkaError> {
        let mut keys = self.fold.keys();
        let kind = match keys.compare(row.id, row.digest)? {
            RowMatch::Equal => return Ok(None),
            RowMatch::Shortened => {
                self.has_shortened_rows.store(true, Ordering::Relaxed);
                return Ok(None);
            }
            RowMatch::Missing => DifferenceKind::Missing,
            RowMatch::Different => DifferenceKind::Different,
        };
        Ok((!matches!(keys.state(row.id)?, Some(FoldState::Fresh | FoldState::Deleted))).then_some(kind))
    }

    /// Has [`Self::find_differing`] find the topic's row with this key.
    pub fn request_row(&self, row: RecordDigest) -> Result<(), KafkaError> {
        self.fold.keys().set_state(row.id, FoldState::Different)
    }

    /// Returns how many keys no row of the source has matched, and how many requested rows have not been found.
    pub fn remaining(&self) -> (u64, u64) {
        let keys = self.fold.keys();
        let extra = if self.owns_all_keys {
            keys.count(0, FoldState::Unmatched)
        } else {
            0
        };
        (extra, keys.count(0, FoldState::Different))
    }

    /// Reads the topic again, and sends the requested and the extra rows in batches, until the receiver is dropped.
    pub async fn find_differing(&self, found: mpsc::Sender<FoundRows>) -> Result<(), KafkaError> {
        self.fold.find_rows(&[0], self.wanted_states(), found).await
    }

    fn wanted_states(&self) -> &'static [FoldState] {
        if self.owns_all_keys {
            &[FoldState::Unmatched, FoldState::Different]
        } else {
            &[FoldState::Different]
        }
    }

    /// Returns the rows of a batch that have not been returned before.
    pub fn take(&self, found: FoundRows) -> Result<Vec<TopicRow>, KafkaError> {
        let states = self.wanted_states();
        let mut keys = self.fold.keys();
        let mut rows = Vec::new();
        for FoundRow { id, row, .. } in found.0 {
            let Some(state) = keys.state(id)?.filter(|state| states.contains(state)) else {
                continue;
            };
            keys.set_state(id, FoldState::Matched)?;
            let values = display(stored::fields(&row).iter().map(|(name, json)| (&**name, json.get())));
            let key = self
                .key_fields
                .iter()
                .filter_map(|field| values.0.iter().find(|(name, _)| name == field));
            rows.push(TopicRow {
                key_id: id.get().to_le_bytes(),
                is_extra: state == FoldState::Unmatched,
                key: RowDisplay(key.cloned().collect()),
                values,
            });
        }
        Ok(rows)
    }
}
