//! `[[tables]]`, `[[exclude]]` and `[filter]` of a job file.
//!
//! Two fields of the spec come from these keys. If every block of `[[tables]]` names one table and replicates it unchanged, the
//! blocks are `JobSpec::tables`. Otherwise they are the rules of `JobSpec::selection`.

use itertools::Itertools;
use peer_schema::sql::name::TableName;
use peer_schema::table::RowKind;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::scope::pattern::{NamePattern, TablePattern};
use crate::scope::rule::TableRule;
use crate::scope::selection::{FormerSelection, Selection};
use crate::serialization::choice::choice;
use crate::serialization::default_value::is_default;
use crate::serialization::text_format::TextFormat;
use crate::stream::schema_change::DdlKind;

/// Both fields write the key `tables`. At most one of them has blocks, and empty keys are skipped, so the key appears once.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct ScopeKeys {
    /// The tables to replicate. Without this key, the job replicates all tables.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tables: Vec<TableRule>,
    /// Tables that are never replicated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exclude: Vec<TablePattern>,
    /// Kinds of changes that are not replicated.
    #[serde(skip_serializing_if = "is_default")]
    filter: FilterTable,
    /// `Selection::former`, which only a spec that was given the scope of a target has.
    #[schemars(skip)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    former_selections: Vec<FormerSelection>,
    /// With a flattened field, serde reads the keys without consuming them, so that both fields of the spec see them.
    #[schemars(skip)]
    #[serde(flatten, skip_serializing)]
    _other_keys: IgnoredAny,
}

/// Kinds of changes that are not replicated.
#[derive(Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "filter", title = "`[filter]`", extend("x-see" = "../guides/tables.md"))]
#[serde(default)]
struct FilterTable {
    /// The kinds to skip. A `ddl` kind is equivalent to `skip` in `on_ddl`. Changing the `dml` kinds
    /// resynchronizes every table; changing the `ddl` kinds only restarts the tasks.
    #[schemars(schema_with = "skipped_kinds_schema")]
    #[schemars(extend("examples" = [["dml.delete", "ddl.drop-table"]], "x-format" = TextFormat::SkippedKind))]
    skip: Vec<SkippedRows>,
}

choice! {
    enum SkippedRows {
        #[default]
        Insert = "dml.insert",
        Update = "dml.update",
        Delete = "dml.delete",
    }
}

/// A job file may also list kinds of schema changes. The parser moves those to `on_ddl`.
fn skipped_kinds_schema(_: &mut SchemaGenerator) -> Schema {
    let rows = [SkippedRows::Insert, SkippedRows::Update, SkippedRows::Delete].map(|kind| kind.as_str().to_owned());
    let skippable = DdlKind::VARIANTS.iter().filter(|kind| kind.can_be_skipped());
    let kinds: Vec<String> = rows
        .into_iter()
        .chain(skippable.map(|kind| format!("ddl.{}", kind.as_str())))
        .collect();
    json_schema!({ "type": "array", "items": { "type": "string", "enum": kinds } })
}

impl ScopeKeys {
    /// Returns the tables of `[[tables]]`; `None` if a block does more than name one table.
    fn exact_tables(&self) -> Option<Vec<TableName>> {
        let exact_table = |rule: &TableRule| match (&rule.which.schema, rule.which.table.as_ref()?) {
            (NamePattern::Exact(schema), NamePattern::Exact(table)) if rule.is_plain() => Some(TableName::new(schema, table)),
            _ => None,
        };
        self.tables.iter().map(exact_table).collect()
    }
}

impl From<Vec<TableName>> for ScopeKeys {
    fn from(tables: Vec<TableName>) -> Self {
        Self {
            tables: tables.iter().map(TableRule::exact).collect(),
            ..Self::default()
        }
    }
}

impl From<ScopeKeys> for Vec<TableName> {
    fn from(keys: ScopeKeys) -> Self {
        keys.exact_tables().unwrap_or_default()
    }
}

impl From<Selection> for ScopeKeys {
    fn from(selection: Selection) -> Self {
        let skip = selection.skip.iter().map(|kind| match kind {
            RowKind::Insert => SkippedRows::Insert,
            RowKind::Update => SkippedRows::Update,
            RowKind::Delete => SkippedRows::Delete,
        });
        Self {
            filter: FilterTable { skip: skip.collect() },
            tables: selection.rules,
            exclude: selection.excludes,
            former_selections: selection.former,
            _other_keys: IgnoredAny,
        }
    }
}

impl From<ScopeKeys> for Selection {
    fn from(keys: ScopeKeys) -> Self {
        let skip = keys
            .filter
            .skip
            .iter()
            .unique_by(|kind| kind.as_str())
            .map(|kind| match kind {
                SkippedRows::Insert => RowKind::Insert,
                SkippedRows::Update => RowKind::Update,
                SkippedRows::Delete => RowKind::Delete,
            });
        Self {
            skip: skip.collect(),
            rules: if keys.exact_tables().is_some() {
                Vec::new()
            } else {
                keys.tables
            },
            excludes: keys.exclude,
            former: keys.former_selections,
        }
    }
}
