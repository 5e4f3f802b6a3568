//! Decides whether a record from another writer has the format, the key and the partition that the job would give its row.
//!
//! Like `stored`, it compares JSON text and decodes no value, so it tells the encodings of a key apart only by their notation.

use itertools::Itertools;
use peer_replication::job::kafka::{RecordFormat, RecordSpec};
use peer_schema::sql::name::TableName;

use crate::format::envelope::Envelope;
use crate::format::error::FormatError;
use crate::format::json_writer::JsonWriter;
use crate::format::notation::Notation;
use crate::format::partition::partition_hash;
use crate::format::stored::{self, RecordContent};
use crate::format::table::{PartitionRule, RecordTable};

/// Where the job puts the rows of a table.
#[derive(Debug)]
pub(crate) struct RowPlacement {
    table: TableName,
    /// The record key with `null` for each value; empty if the records have no keys.
    blank_key: String,
    /// The fields of the key whose notation depends on a mode.
    notations: Vec<(String, Notation)>,
    hashed: Hashed,
    /// Whether the topic is named after the table, so that all of its records count as the table's.
    owns_topic: bool,
}

/// What selects a row's partition.
#[derive(Debug)]
enum Hashed {
    Table(u32),
    Key,
    Fields(Vec<String>),
}

impl RowPlacement {
    /// `envelope` must write NULL as `null`.
    pub(super) fn new(spec: &RecordSpec, envelope: &dyn Envelope, table: &RecordTable) -> Result<Self, FormatError> {
        let mut key = JsonWriter::default();
        if !table.key().is_empty() {
            envelope
                .write_key(table, &vec![None; table.columns().len()], &mut key)
                .map_err(|error| table.corrupt_row(error))?;
        }
        let field = |at: &usize| envelope.field(table, *at);
        let topic = |schema: &str, name: &str| spec.topic.render("", &TableName::new(schema, name));
        let notation = |at: &usize| Some((field(at), envelope.notation(&table.columns()[*at])?));
        Ok(Self {
            notations: table.key().iter().filter_map(notation).collect(),
            owns_topic: topic("a", "a") != topic("a", "b") && topic("a", "a") != topic("b", "a"),
            table: table.name().clone(),
            blank_key: String::from_utf8_lossy(key.as_bytes()).into_owned(),
            hashed: match table.partition_rule() {
                PartitionRule::Table => Hashed::Table(table.partition_hash()),
                PartitionRule::Key if key.as_bytes().is_empty() => Hashed::Fields(table.key().iter().map(field).collect()),
                PartitionRule::Key => Hashed::Key,
                PartitionRule::Columns(columns) => Hashed::Fields(columns.iter().map(field).collect()),
            },
        })
    }

    fn require_key(&self, key: &[u8]) -> Result<(), FormatError> {
        let table = self.table.clone();
        fills(&self.blank_key, &String::from_utf8_lossy(key)).ok_or(FormatError::InheritedKeys { table })
    }

    fn require_notation(&self, row: &str) -> Result<(), FormatError> {
        let fields = stored::fields(row);
        for (field, notation) in &self.notations {
            if fields
                .iter()
                .any(|(name, json)| name == field && !notation.admits(json.get()))
            {
                let (table, field) = (self.table.clone(), field.clone());
                return Err(FormatError::InheritedNotation { table, field });
            }
        }
        Ok(())
    }

    fn hash(&self, key: &[u8], row: &str) -> u32 {
        match &self.hashed {
            Hashed::Table(hash) => *hash,
            Hashed::Key => partition_hash(key),
            Hashed::Fields(names) => {
                let fields = stored::fields(row);
                let value = |name| {
                    fields
                        .iter()
                        .find(|(field, _)| field == name)
                        .map_or("null", |(_, value)| value.get())
                };
                partition_hash(names.iter().map(value).join(",").as_bytes())
            }
        }
    }
}

/// Checks a record of a topic that holds the tables of `placements`. `is_here` says whether a hash selects the record's partition.
///
/// # Errors
/// The job's changes to the record's row would get another format, key or partition.
pub(crate) fn check_record(
    format: RecordFormat,
    placements: &[RowPlacement],
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    is_here: impl Fn(u32) -> bool,
) -> Result<(), FormatError> {
    if let [first, ..] = placements
        && value.is_some_and(|value| !stored::has_format(format, value))
    {
        let table = first.table.clone();
        return Err(FormatError::InheritedFormat { table });
    }
    for change in stored::read(format, key, value) {
        let key = key.unwrap_or_default();
        match (change.content, format, placements) {
            (RecordContent::Row { table, row }, ..) => {
                let is_of_row = |placement: &&RowPlacement| placement.owns_topic || placement.table == table;
                let Some(placement) = placements.iter().find(is_of_row) else {
                    continue;
                };
                // Consumers of Canal's format take the key from the value.
                if format != RecordFormat::CanalJson {
                    placement.require_key(key)?;
                    placement.require_notation(row.get())?;
                }
                is_here(placement.hash(key, row.get())).ok_or(FormatError::InheritedPartitions { table })?;
            }
            // In Debezium's format, only rows and their deletes have keys, but a tombstone does not name its table.
            (RecordContent::Delete, RecordFormat::DebeziumJson, [first, ..]) if first.owns_topic => first.require_key(key)?,
            (RecordContent::Other, RecordFormat::DebeziumJson, [first, ..]) => {
                let table = first.table.clone();
                return Err(FormatError::InheritedFormat { table });
            }
            (RecordContent::Delete | RecordContent::Other, ..) => {}
        }
    }
    Ok(())
}

/// Whether `json` is `blank` with a value in place of each `null`.
fn fills(blank: &str, json: &str) -> bool {
    if blank == "null" || blank == json {
        return true;
    }
    let (blanks, fields) = (stored::fields(blank), stored::fields(json));
    let mut pairs = blanks.iter().zip(&fields);
    !blanks.is_empty()
        && blanks.len() == fields.len()
        && pairs.all(|((wanted, blank), (name, value))| wanted == name && fills(blank.get(), value.get()))
}
