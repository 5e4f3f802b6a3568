//! The format-independent view of a table: its columns, key, topic and partitioning.

use std::fmt::Display;

use peer_replication::job::kafka::{ColumnLists, Partitioning, RecordSpec};
use peer_schema::row::{Row, RowLayout};
use peer_schema::sql::name::TableName;
use peer_schema::table::{ColumnRole, TargetTable};

use crate::format::column::RecordColumn;
use crate::format::declaration::declared_columns;
use crate::format::error::FormatError;
use crate::format::json_writer::JsonWriter;
use crate::format::partition::partition_hash;
use crate::format::record::{FormatWarning, Record};
use crate::format::topic_list::TopicList;

/// The raw bytes of each column of a row; `None` for NULL.
pub(crate) type RawValues<'a> = [Option<&'a [u8]>];

#[derive(Debug)]
pub(crate) enum PartitionRule {
    Table,
    Key,
    Columns(Vec<usize>),
}

#[derive(Debug)]
pub(crate) struct RecordTable {
    index: usize,
    schema: TargetTable,
    full_name: String,
    layout: RowLayout,
    columns: Vec<RecordColumn>,
    key: Vec<usize>,
    partition_rule: PartitionRule,
    topic: usize,
}

impl RecordTable {
    /// Builds the table that has position `index` among the encoder's tables, and registers its topic.
    pub(crate) fn new(
        index: usize,
        schema: &TargetTable,
        spec: &RecordSpec,
        topics: &mut TopicList,
    ) -> Result<Self, FormatError> {
        let name = &schema.name;
        let columns = declared_columns(schema).map(|(column, declaration)| RecordColumn::new(name, column, declaration));
        let mut key = selected_columns(schema, &spec.key_columns, "key_columns")?.unwrap_or_else(|| own_key(schema));
        let origin = (0..schema.columns.len()).filter(|at| schema.role(*at) == Some(ColumnRole::Origin));
        if schema.key.is_none() && origin.clone().next().is_some() {
            return Err(FormatError::KeylessShard { table: name.clone() });
        }
        let missing: Vec<usize> = origin.filter(|at| !key.is_empty() && !key.contains(at)).collect();
        key.splice(..0, missing);
        let partition_rule = match selected_columns(schema, &spec.partition_columns, "partition_columns")? {
            Some(columns) => PartitionRule::Columns(columns),
            None if key.is_empty() || spec.partition == Partitioning::Table => PartitionRule::Table,
            None => PartitionRule::Key,
        };
        Ok(Self {
            index,
            schema: schema.clone(),
            full_name: full_name(name),
            layout: RowLayout::new(schema),
            columns: columns.collect::<Result<_, _>>()?,
            key,
            partition_rule,
            topic: topics.add(
                spec.topic.render(&spec.topic_prefix, name),
                &spec.topic.tables_like(name),
                false,
            )?,
        })
    }

    /// Returns the table's index in the encoder. Formats use it to look up their per-table state.
    pub(crate) fn index(&self) -> usize {
        self.index
    }

    pub(crate) fn schema(&self) -> &TargetTable {
        &self.schema
    }

    pub(crate) fn name(&self) -> &TableName {
        &self.schema.name
    }

    /// Returns `schema.table`.
    pub(crate) fn full_name(&self) -> &str {
        &self.full_name
    }

    pub(crate) fn columns(&self) -> &[RecordColumn] {
        &self.columns
    }

    /// Returns the ordinals of the columns in a record's key. There are none if the table has no key.
    pub(crate) fn key(&self) -> &[usize] {
        &self.key
    }

    /// Whether no two rows have the same values in the columns of the record key.
    pub(crate) fn has_unique_key(&self) -> bool {
        let own = self.schema.key.iter().map(|key| key.columns.clone());
        own.chain(unique_keys(&self.schema))
            .any(|unique| unique.iter().all(|at| self.key.contains(at)))
    }

    pub(crate) fn has_origin(&self) -> bool {
        self.schema.column_with(ColumnRole::Origin).is_some()
    }

    pub(crate) fn key_names(&self) -> impl Iterator<Item = &str> {
        self.key.iter().map(|at| self.columns[*at].name())
    }

    pub(crate) fn partition_rule(&self) -> &PartitionRule {
        &self.partition_rule
    }

    pub(crate) fn partition_hash(&self) -> u32 {
        partition_hash(self.full_name.as_bytes())
    }

    pub(crate) fn topic(&self) -> usize {
        self.topic
    }

    /// Returns the ordinals of the columns that determine a record's key and partition.
    pub(crate) fn routing_columns(&self) -> impl Iterator<Item = usize> {
        let chosen = match &self.partition_rule {
            PartitionRule::Columns(columns) => columns.as_slice(),
            PartitionRule::Table | PartitionRule::Key => &[],
        };
        self.key.iter().chain(chosen).copied()
    }

    pub(crate) fn split<'a>(&self, row: &'a Row) -> Result<Vec<Option<&'a [u8]>>, FormatError> {
        self.layout.values(row).map_err(|error| self.corrupt_row(error))
    }

    /// Returns a record that concerns the whole table. If the table's rows all go to one partition, the record goes there too,
    /// and so stays in order with them. Otherwise it goes to partition 0.
    pub(crate) fn control_record(&self, key: Option<JsonWriter>, value: JsonWriter) -> Record {
        Record {
            topic: self.topic,
            partition_hash: match self.partition_rule {
                PartitionRule::Table => self.partition_hash(),
                PartitionRule::Key | PartitionRule::Columns(_) => 0,
            },
            key: key.map(JsonWriter::into_bytes),
            value: Some(value.into_bytes()),
            headers: Vec::new(),
        }
    }

    pub(crate) fn corrupt_row(&self, reason: impl Display) -> FormatError {
        FormatError::DamagedRow {
            table: self.name().clone(),
            reason: reason.to_string(),
        }
    }

    /// Returns the table's warnings that apply to every format.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = FormatWarning> {
        let fix = "convert the column to utf8mb4 if it contains any of the characters listed in docs/reference/kafka-formats.md";
        let of_charsets = self.columns.iter().filter_map(RecordColumn::charset_warning);
        of_charsets.map(move |what| (self.name().clone(), what, fix.into()))
    }

    /// Fails if records with the same key can end up in different partitions.
    pub(crate) fn require_fixed_partitions(&self) -> Result<(), FormatError> {
        match self
            .routing_columns()
            .find(|at| !self.key.is_empty() && !self.key.contains(at))
        {
            Some(outside) => Err(FormatError::PartitionOutsideKey {
                table: self.name().clone(),
                column: self.columns[outside].name().to_owned(),
                key: self.key_names().map(str::to_owned).collect(),
            }),
            None => Ok(()),
        }
    }
}

/// Returns the column names of the table's MySQL key.
pub(crate) fn own_key_names(table: &TargetTable) -> impl Iterator<Item = &str> {
    own_key(table).into_iter().map(|at| table.columns[at].name.as_str())
}

/// Returns the ordinals of the table's MySQL key. Without a primary key, this is the first suitable unique key in the definition,
/// as in Debezium. It may differ from the key that `peer` uses for the copy.
fn own_key(table: &TargetTable) -> Vec<usize> {
    match &table.key {
        None => Vec::new(),
        Some(key) if key.index == "PRIMARY" => key.columns.clone(),
        Some(key) => unique_keys(table).next().unwrap_or_else(|| key.columns.clone()),
    }
}

/// Returns the ordinals of each unique key on whole NOT NULL columns.
fn unique_keys(table: &TargetTable) -> impl Iterator<Item = Vec<usize>> {
    let ordinal = |name: &str| {
        table
            .columns
            .iter()
            .position(|column| column.name == name && !column.is_nullable)
    };
    let unique = table.definition.indexes.iter().filter(|index| index.is_unique());
    unique.filter_map(move |index| index.whole_columns()?.into_iter().map(ordinal).collect())
}

fn full_name(name: &TableName) -> String {
    format!("{}.{}", name.schema, name.table)
}

/// Returns the ordinals of the columns that an option lists; `None` if the option has no entry for the table.
fn selected_columns(table: &TargetTable, lists: &ColumnLists, option: &'static str) -> Result<Option<Vec<usize>>, FormatError> {
    let ordinal = |name: &String| {
        let mut columns = table.columns.iter();
        let found = columns.position(|column| column.name.to_lowercase() == name.to_lowercase());
        // A before image has no commit time.
        found
            .filter(|at| table.is_compared(*at))
            .ok_or_else(|| FormatError::UnknownColumn {
                table: table.name.clone(),
                column: name.clone(),
                option,
            })
    };
    let names = lists.get(&full_name(&table.name));
    names.map(|names| names.iter().map(ordinal).collect()).transpose()
}
