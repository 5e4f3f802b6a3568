//! Decides whether a record from another writer has the key and the partition that the job would give its row.
//!
//! Like `stored`, it compares JSON text and decodes no value, so it does not notice a key value in another encoding.

use itertools::Itertools;
use peer_replication::job::kafka::RecordFormat;
use peer_schema::sql::name::TableName;

use crate::format::envelope::Envelope;
use crate::format::error::FormatError;
use crate::format::json_writer::JsonWriter;
use crate::format::partition::partition_hash;
use crate::format::stored::{self, RecordContent};
use crate::format::table::{PartitionRule, RecordTable};

/// Where the job puts the rows of a table that has a key.
#[derive(Debug)]
pub(crate) struct Placement {
    format: RecordFormat,
    table: TableName,
    /// The record key with `null` for each value; empty if the format has no keys.
    blank_key: String,
    hashed: Hashed,
}

/// What selects a row's partition.
#[derive(Debug)]
enum Hashed {
    Table(u32),
    Key,
    Fields(Vec<String>),
}

impl Placement {
    /// `envelope` must write NULL as `null`.
    pub(super) fn new(format: RecordFormat, envelope: &dyn Envelope, table: &RecordTable) -> Result<Self, FormatError> {
        let mut key = JsonWriter::default();
        envelope
            .write_key(table, &vec![None; table.columns().len()], &mut key)
            .map_err(|error| table.corrupt_row(error))?;
        let field = |at: &usize| serde_json::from_slice(envelope.field_name(table, *at).as_bytes()).unwrap_or_default();
        Ok(Self {
            format,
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

    /// Checks a record in partition number `partition` of `partitions`. One without a row of the table passes.
    ///
    /// # Errors
    /// The job's changes to the row would get another key or another partition.
    pub(crate) fn check(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        partition: u32,
        partitions: u32,
    ) -> Result<(), FormatError> {
        for change in stored::read(self.format, key, value) {
            let row = match change.content {
                RecordContent::Row { table, row } if table == self.table => row,
                _ => continue,
            };
            let table = self.table.clone();
            let key = key.unwrap_or_default();
            if !self.blank_key.is_empty() && !fills(&self.blank_key, &String::from_utf8_lossy(key)) {
                return Err(FormatError::InheritedKeys { table });
            }
            if self.hash(key, row.get()) % partitions != partition {
                return Err(FormatError::InheritedPartitions { table });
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
