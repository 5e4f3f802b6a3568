//! `on_ddl`: what a job does with schema changes, by their kind.
//!
//! Built by `config::job_ddl` and used by the applier. With `pause`, a schema change is applied only after an operator requests
//! it with a restart. With `skip`, the target is left unchanged, and rows are then replicated with the columns that both sides
//! have.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::stream::schema_change::DdlKind;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DdlAction {
    #[default]
    Apply,
    /// Pause the job until an operator requests the change.
    Pause,
    /// Leave the target as it is.
    Skip,
}

/// A job's `on_ddl` setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DdlPolicy {
    pub default: DdlAction,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kinds: BTreeMap<DdlKind, DdlAction>,
}

impl DdlPolicy {
    /// Returns the action for a kind of change. `DropColumn` falls back to the action for `AlterTable` unless it has its own.
    pub fn action(&self, kind: DdlKind) -> DdlAction {
        let wider = if kind == DdlKind::DropColumn {
            DdlKind::AlterTable
        } else {
            kind
        };
        let named = self.kinds.get(&kind).or_else(|| self.kinds.get(&wider));
        named.copied().unwrap_or(self.default)
    }
}

#[cfg(test)]
mod tests {
    use strum::VariantArray;

    use super::*;

    #[test]
    fn most_specific_kind_wins() {
        let mut policy = DdlPolicy {
            default: DdlAction::Pause,
            ..DdlPolicy::default()
        };
        assert_eq!(policy.action(DdlKind::DropColumn), DdlAction::Pause);
        policy.kinds.insert(DdlKind::AlterTable, DdlAction::Apply);
        assert_eq!(policy.action(DdlKind::DropColumn), DdlAction::Apply);
        policy.kinds.insert(DdlKind::DropColumn, DdlAction::Pause);
        assert_eq!(policy.action(DdlKind::DropColumn), DdlAction::Pause);
        assert_eq!(policy.action(DdlKind::AlterTable), DdlAction::Apply);
        assert_eq!(policy.action(DdlKind::Truncate), DdlAction::Pause);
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
