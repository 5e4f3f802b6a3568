//! What a `[[tables]]` rule does to a table's values: added columns, masks and soft deletes (docs/algorithms/transforms.md).
//!
//! The types are serialized as they are written in a job file. `peer_replication::scope::table_map` checks them against a table,
//! `table::mapping` derives the target's definition, and `peer_replication::scope::projection` computes the values.

use std::collections::BTreeMap;
use std::fmt;

use itertools::Itertools;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::sql::name::{TableName, is_same_name, quoted};

/// Maximum characters in an added text column. It holds any schema or table name.
pub const ADDED_TEXT_CHARS: u32 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Transforms {
    /// Columns to add on the target, by name. Each has either a constant `value`, or `from` with `schema`, `table` or
    /// `commit-time`. With `origin = true`, the column leads the primary and unique keys, and identifies the rows of one shard.
    #[schemars(extend("examples" = [{ "shard": { "from": "schema", "origin": true } }]))]
    #[schemars(extend("x-type" = "table of tables"))]
    #[schemars(extend("x-see" = "../guides/transforms.md"))]
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub add: BTreeMap<String, AddedColumn>,
    /// Masks, by the column's name on the source. Each is `"null"`, `{ value = … }`, `{ keep_last = N }` or `{ hash = { secret =
    /// "NAME" } }`.
    #[schemars(extend("examples" = [{ "phone": { "keep_last": 4 } }]))]
    #[schemars(extend("x-type" = "table of masks"))]
    #[schemars(extend("x-see" = "../guides/transforms.md"))]
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mask: BTreeMap<String, Mask>,
    /// What a delete does on the target. `"apply"` deletes the row, `"skip"` keeps it, and `{ set = "COLUMN" }` keeps it and sets
    /// an added column to the time of the delete.
    #[schemars(extend("examples" = [{ "set": "deleted_at" }]))]
    #[schemars(extend("default" = OnDelete::Apply))]
    #[schemars(extend("x-type" = "string or table"))]
    #[schemars(extend("x-see" = "../guides/transforms.md"))]
    #[serde(default, skip_serializing_if = "OnDelete::is_apply")]
    pub on_delete: OnDelete,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct AddedColumn {
    #[serde(flatten)]
    pub value: AddedValue,
    /// Whether the column leads the target's primary and unique keys, and identifies the rows of this source table.
    #[serde(rename = "origin", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_origin: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum AddedValue {
    Value(Constant),
    From(AddedFrom),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
pub enum AddedFrom {
    Schema,
    Table,
    CommitTime,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Constant {
    Integer(i64),
    Text(String),
}

impl fmt::Display for Constant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(number) => number.fmt(f),
            Self::Text(text) => text.fmt(f),
        }
    }
}

impl Constant {
    /// Returns the constant in the syntax of a row filter.
    pub fn literal(&self) -> String {
        match self {
            Self::Integer(number) => number.to_string(),
            Self::Text(text) => format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''")),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Mask {
    Null,
    Value(Constant),
    /// Replaces all but this many trailing characters with `*`.
    KeepLast(#[schemars(range(min = 1, max = 255), example = 4)] u16),
    /// HMAC-SHA256, whose key is a secret of the source's site.
    Hash {
        #[schemars(example = &"pii", extend("x-format" = "secret-name"))]
        secret: String,
    },
}

impl Mask {
    /// Whether the result is independent of the real value.
    pub fn is_constant(&self) -> bool {
        matches!(self, Self::Null | Self::Value(_))
    }

    /// A constant hides the most, then a hash, and then `keep_last` with the fewest characters. Hashes with different keys are incomparable.
    pub fn hides_as_much_as(&self, other: &Self) -> bool {
        let revealed = |mask: &Self| match mask {
            Self::Null | Self::Value(_) => 0,
            Self::Hash { .. } => 1,
            Self::KeepLast(count) => 2 + u32::from(*count),
        };
        self == other || self.is_constant() || revealed(self) < revealed(other)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum OnDelete {
    #[default]
    Apply,
    Skip,
    /// A soft delete, which sets this added column to the commit time.
    Set(#[schemars(example = &"deleted_at", extend("x-format" = "identifier"))] String),
}

impl OnDelete {
    fn is_apply(&self) -> bool {
        *self == Self::Apply
    }
}

/// Why a column of a target table does not simply hold the source's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnRole {
    Masked,
    Origin,
    Constant,
    /// Its value cannot be derived from the source's row, so it is never compared.
    CommitTime,
    /// NULL while the source has the row.
    DeletedAt,
}

impl Transforms {
    pub fn is_empty(&self) -> bool {
        !self.changes_columns() && self.on_delete.is_apply()
    }

    /// Whether the target's columns differ from the selected ones.
    pub fn changes_columns(&self) -> bool {
        !self.add.is_empty() || !self.mask.is_empty() || self.deleted_at().is_some()
    }

    /// Returns the transforms of one table, in which its schema and its name have become constants.
    #[must_use]
    pub fn for_table(&self, table: &TableName) -> Self {
        let mut resolved = self.clone();
        for column in resolved.add.values_mut() {
            let text = match column.value {
                AddedValue::From(AddedFrom::Schema) => &table.schema,
                AddedValue::From(AddedFrom::Table) => &table.table,
                AddedValue::From(AddedFrom::CommitTime) | AddedValue::Value(_) => continue,
            };
            column.value = AddedValue::Value(Constant::Text(text.clone()));
        }
        resolved
    }

    pub fn mask_of(&self, column: &str) -> Option<&Mask> {
        let found = self.mask.iter().find(|(name, _)| is_same_name(name, column));
        found.map(|(_, mask)| mask)
    }

    /// Returns the names of the secrets that the masks use, without duplicates.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let names = self.mask.values().filter_map(|mask| match mask {
            Mask::Hash { secret } => Some(secret.as_str()),
            _ => None,
        });
        names.unique()
    }

    /// Returns the name of the column that a soft delete sets.
    pub fn deleted_at(&self) -> Option<&str> {
        match &self.on_delete {
            OnDelete::Set(column) => Some(column),
            OnDelete::Apply | OnDelete::Skip => None,
        }
    }

    /// Returns the added columns in the target's order, each with its constant. Call it on the result of `for_table`.
    pub fn added_columns(&self) -> impl Iterator<Item = (&str, ColumnRole, Option<&Constant>)> {
        let added = self.add.iter().map(|(name, column)| match &column.value {
            AddedValue::Value(value) if column.is_origin => (name.as_str(), ColumnRole::Origin, Some(value)),
            AddedValue::Value(value) => (name.as_str(), ColumnRole::Constant, Some(value)),
            AddedValue::From(_) => (name.as_str(), ColumnRole::CommitTime, None),
        });
        let (origin, others): (Vec<_>, Vec<_>) = added.partition(|(_, role, _)| *role == ColumnRole::Origin);
        let deleted_at = self.deleted_at().map(|name| (name, ColumnRole::DeletedAt, None));
        origin.into_iter().chain(others).chain(deleted_at)
    }

    /// Returns the origin columns in key order, with their values. Call it on the result of `for_table`.
    pub fn origin(&self) -> impl Iterator<Item = (&str, &Constant)> {
        self.add.iter().filter_map(|(name, column)| match &column.value {
            AddedValue::Value(value) if column.is_origin => Some((name.as_str(), value)),
            _ => None,
        })
    }

    /// Returns the row filter that selects the rows with this origin on the target; `None` without an origin.
    pub fn origin_filter(&self) -> Option<String> {
        let equalities = self
            .origin()
            .map(|(name, value)| format!("{} = {}", quoted(name), value.literal()));
        equalities.reduce(|one, other| format!("{one} AND {other}"))
    }

    /// Returns the row filter that selects the source table's current rows on the target; `None` if these are all rows.
    pub fn part_filter(&self) -> Option<String> {
        let live = self.deleted_at().map(|name| format!("{} IS NULL", quoted(name)));
        (self.origin_filter().into_iter().chain(live)).reduce(|one, other| format!("{one} AND {other}"))
    }
}

/// Returns the masks of both. For a column in both, `preferred` applies, if it hides as much, and the other is no constant.
pub fn combined_masks(mut preferred: BTreeMap<String, Mask>, others: BTreeMap<String, Mask>) -> BTreeMap<String, Mask> {
    for (name, mask) in others {
        match preferred.iter_mut().find(|(own, _)| is_same_name(own, &name)) {
            Some((_, own)) if mask.is_constant() || !own.hides_as_much_as(&mask) => *own = mask,
            Some(_) => {}
            None => drop(preferred.insert(name, mask)),
        }
    }
    preferred
}

/// Returns the canonical bytes of a TIMESTAMP(6) for microseconds since the Unix epoch. It is never the zero date.
pub fn timestamp_bytes(unix_us: u64) -> [u8; 7] {
    let seconds = u32::try_from(unix_us / 1_000_000).unwrap_or(u32::MAX).max(1);
    let mut bytes = [0; 7];
    bytes[..4].copy_from_slice(&seconds.to_be_bytes());
    bytes[4..].copy_from_slice(&(unix_us % 1_000_000).to_be_bytes()[5..]);
    bytes
}
