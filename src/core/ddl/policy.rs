//! `on_ddl`: what a job does with schema changes, by their kind.
//!
//! Made by `config::job_ddl`, asked by the applier. A change whose kind says pause is carried out only after an operator asked for it with
//! a restart; one that says skip leaves the target as it is: rows then travel with the columns that both sides have.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::stream::schema_change::DdlKind;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DdlAction {
    #[default]
    Apply,
    /// Wait until an operator asks for it.
    Pause,
    /// Leave the target as it is.
    Skip,
}

/// `on_ddl` of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DdlPolicy {
    pub default: DdlAction,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kinds: BTreeMap<DdlKind, DdlAction>,
}

impl DdlPolicy {
    /// Everything is carried out.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// What to do with a change of this kind. Dropping a column is altering a table unless it is named itself.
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
    use super::*;

    #[test]
    fn the_narrowest_name_decides() {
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
    fn every_word_is_its_kind_in_text_and_json() {
        for (word, kind) in DdlKind::ALL {
            assert_eq!((DdlKind::parse(word), kind.as_str()), (Some(kind), word));
            assert_eq!(serde_json::to_string(&kind).unwrap(), format!("\"{word}\""));
        }
    }
}
