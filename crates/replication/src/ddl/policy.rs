//! `on_ddl`: what a job does with schema changes, by their kind.
//!
//! Used by the applier. With `pause`, a schema change is applied only after an operator requests
//! it with a restart. With `skip`, the target is left unchanged, and rows are then replicated with the columns that both sides
//! have.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use strum::VariantArray;

use crate::serialization::choice::choice;
use crate::serialization::text_format::TextFormat;
use crate::stream::schema_change::DdlKind;

choice! {
    pub enum DdlAction {
        #[default]
        Apply = "apply",
        /// Pause the job until an operator requests the change.
        Pause = "pause",
        /// Leave the target as it is.
        Skip = "skip",
    }
}

/// The actions that are valid for every kind of schema change.
const COMMON_ACTIONS: [DdlAction; 2] = [DdlAction::Apply, DdlAction::Pause];

/// A job's `on_ddl` setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum DdlPolicy {
    All(#[schemars(extend("enum" = COMMON_ACTIONS))] DdlAction),
    /// A kind that is not listed is applied.
    ByKind(#[schemars(with = "ActionsSchema")] BTreeMap<DdlKind, DdlAction>),
}

impl Default for DdlPolicy {
    fn default() -> Self {
        Self::All(DdlAction::Apply)
    }
}

impl DdlPolicy {
    /// Whether `apply` is the operator's choice for this kind, and not only the default.
    pub(crate) fn applies_explicitly(&self, kind: DdlKind) -> bool {
        matches!(self, Self::ByKind(actions) if actions.get(&kind) == Some(&DdlAction::Apply))
    }

    /// Whether no kind of change is skipped or paused.
    pub(crate) fn applies_all(&self) -> bool {
        DdlKind::VARIANTS.iter().all(|kind| self.action(*kind) == DdlAction::Apply)
    }

    /// Whether a change that can remove rows or columns is skipped or paused.
    pub fn protects_data(&self) -> bool {
        let kinds = [DdlKind::Truncate, DdlKind::DropColumn, DdlKind::AlterTable];
        self.protects_tables() || kinds.iter().any(|kind| self.action(*kind) != DdlAction::Apply)
    }

    /// Whether a change that removes a table is skipped or paused.
    pub(crate) fn protects_tables(&self) -> bool {
        let kinds = [DdlKind::DropTable, DdlKind::DropDatabase];
        kinds.iter().any(|kind| self.action(*kind) != DdlAction::Apply)
    }

    pub fn keeps_dropped_tables(&self) -> bool {
        [DdlKind::DropTable, DdlKind::DropDatabase]
            .iter()
            .any(|kind| self.action(*kind) == DdlAction::Skip)
    }

    pub fn skips_any(&self) -> bool {
        DdlKind::VARIANTS.iter().any(|kind| self.action(*kind) == DdlAction::Skip)
    }

    /// Returns the action for a kind of change. `DropColumn` falls back to the action for `AlterTable` unless it has its own.
    pub fn action(&self, kind: DdlKind) -> DdlAction {
        match self {
            Self::All(action) => *action,
            Self::ByKind(actions) => match actions.get(&kind) {
                Some(action) => *action,
                None if kind == DdlKind::DropColumn => self.action(DdlKind::AlterTable),
                None => DdlAction::Apply,
            },
        }
    }

    /// Skips one kind of change. The other kinds keep their actions, except that `DropColumn` still follows `AlterTable`.
    pub fn skip(&mut self, kind: DdlKind) {
        let mut actions = match std::mem::take(self) {
            Self::ByKind(actions) => actions,
            Self::All(DdlAction::Apply) => BTreeMap::new(),
            Self::All(action) => {
                let kinds = DdlKind::VARIANTS.iter().filter(|kind| **kind != DdlKind::DropColumn);
                kinds.map(|kind| (*kind, action)).collect()
            }
        };
        actions.insert(kind, DdlAction::Skip);
        *self = Self::ByKind(actions);
    }
}

/// The schema of `on_ddl` as a table, which has one key for each kind of schema change.
struct ActionsSchema;

impl JsonSchema for ActionsSchema {
    fn schema_name() -> Cow<'static, str> {
        "on-ddl".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let keys = DdlKind::VARIANTS
            .iter()
            .map(|kind| (kind.as_str().to_owned(), action_schema(*kind, generator)));
        json_schema!({
            "title": "`on_ddl = { … }`",
            "description": "The action for each kind of schema change. `apply` runs the statement on the target, `pause` pauses the \
                            job until `peer resume`, and `skip` leaves the target unchanged.",
            "x-see": "../guides/schema-changes.md",
            "type": "object",
            "properties": keys.collect::<Map<_, _>>(),
        })
    }
}

fn action_schema(kind: DdlKind, generator: &mut SchemaGenerator) -> Value {
    let mut schema = DdlAction::json_schema(generator).to_value();
    schema["description"] = json!(match kind {
        DdlKind::CreateTable => "`CREATE TABLE`.",
        DdlKind::AlterTable => "`ALTER TABLE` and `ALTER DATABASE`.",
        DdlKind::DropColumn => "An `ALTER TABLE` that drops a column.",
        DdlKind::DropTable => "`DROP TABLE`.",
        DdlKind::RenameTable => "Renaming a table, which cannot be skipped.",
        DdlKind::Truncate => "`TRUNCATE TABLE`.",
        DdlKind::CreateIndex => "`CREATE INDEX`.",
        DdlKind::DropIndex => "`DROP INDEX`.",
        DdlKind::DropDatabase => "`DROP DATABASE`.",
    });
    // These keys have no `default`, so that a stored job keeps `drop-column = "apply"`.
    schema["x-default"] = json!(match kind {
        DdlKind::DropColumn => "as `alter-table`",
        _ => "`\"apply\"`",
    });
    if !kind.can_be_skipped() {
        schema["enum"] = json!(COMMON_ACTIONS);
        schema["x-format"] = json!(TextFormat::RenameAction);
    }
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_kind_wins() {
        assert_eq!(DdlPolicy::All(DdlAction::Pause).action(DdlKind::DropColumn), DdlAction::Pause);
        let policy = DdlPolicy::ByKind([(DdlKind::AlterTable, DdlAction::Pause)].into());
        assert_eq!(policy.action(DdlKind::DropColumn), DdlAction::Pause);
        let policy = DdlPolicy::ByKind(
            [
                (DdlKind::AlterTable, DdlAction::Pause),
                (DdlKind::DropColumn, DdlAction::Apply),
            ]
            .into(),
        );
        assert_eq!(policy.action(DdlKind::DropColumn), DdlAction::Apply);
        assert_eq!(policy.action(DdlKind::AlterTable), DdlAction::Pause);
        assert_eq!(policy.action(DdlKind::Truncate), DdlAction::Apply);
    }

    #[test]
    fn skipping_one_kind_keeps_the_action_of_the_others() {
        let mut policy = DdlPolicy::All(DdlAction::Pause);
        policy.skip(DdlKind::AlterTable);
        for &kind in DdlKind::VARIANTS {
            let is_alter = matches!(kind, DdlKind::AlterTable | DdlKind::DropColumn);
            assert_eq!(policy.action(kind), if is_alter { DdlAction::Skip } else { DdlAction::Pause });
        }
    }

    #[test]
    fn kind_names_match_in_text_and_json() {
        for &kind in DdlKind::VARIANTS {
            let word = kind.as_str();
            assert_eq!(word.parse(), Ok(kind));
            assert_eq!(serde_json::to_string(&kind).unwrap(), format!("\"{word}\""));
        }
    }
}
