//! Requests to skip a source transaction: who made them, and when a skip would be unsafe.
//!
//! The requests are stored in the job's record (`peer_cluster::job_table::record`), and are append-only within an incarnation.
//! The source task does not read the rows of a skipped transaction, and the current owner's sink drops any that arrive. A request
//! does not affect a transaction that is already applied.

use peer_schema::table::SourceTable;
use std::collections::BTreeMap;

use itertools::Itertools;
use serde::{Deserialize, Serialize};

use crate::serialization::default_value::is_default;
use crate::serialization::stored_json::{Extra, canonical_json};
use crate::stream::catalog::CatalogChange;
use crate::stream::schema_change::{Ddl, DdlKind, DdlStep};
use crate::stream::transaction_set::{TransactionId, TransactionSet};

/// Maximum number of skip requests per job; the newest are kept. An operator who needs more in one incarnation should use
/// `on_conflict` instead (a guess).
pub const SKIPS_MAX: usize = 64;
pub const REASON_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Skip {
    pub at: String,
    /// Name of the peer that received the request.
    pub author: String,
    pub reason: String,
    /// The version of the job's last `peer resync` of all tables at that time. The next one cancels this request, because a source that
    /// was reset gives the same GTID to another transaction.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resync: u64,
    #[serde(flatten)]
    pub extra: Extra,
}

/// Skip requests, keyed by the canonical text of their GTID.
pub type Skips = BTreeMap<String, Skip>;

/// Merges two sets of skip requests and keeps the newest.
pub fn merge(a: &Skips, b: &Skips) -> Skips {
    let mut all: Vec<(String, Skip)> = a.iter().chain(b).map(|(gtid, skip)| (gtid.clone(), skip.clone())).collect();
    all.sort_by(|(x_gtid, x), (y_gtid, y)| {
        (&y.at, y_gtid)
            .cmp(&(&x.at, x_gtid))
            .then_with(|| canonical_json(y).cmp(&canonical_json(x)))
    });
    all.into_iter().unique_by(|(gtid, _)| gtid.clone()).take(SKIPS_MAX).collect()
}

/// Returns the skipped transactions as a GTID set, ignoring keys that cannot be parsed.
pub fn set_of(skips: &Skips) -> TransactionSet {
    skips.keys().filter_map(|text| TransactionId::parse(text).ok()).collect()
}

/// Reduces a skipped schema change to the steps that the job must still record, such as dropped tables. Tables that the statement
/// creates are recorded as skipped. Returns the reason as an error if the change cannot be skipped, because later rows would be
/// undecodable or silently lost.
pub fn ddl_without_effect(ddl: &Ddl, known: &[SourceTable]) -> Result<Ddl, String> {
    let mut left = ddl.clone();
    left.steps.clear();
    for step in &ddl.steps {
        match step {
            DdlStep::Execute { .. } if matches!(ddl.kind, DdlKind::CreateIndex | DdlKind::DropIndex) => {}
            DdlStep::Execute { table, .. } | DdlStep::Swap { table, .. } => {
                return Err(format!(
                    "the statement changes the definition of {table}, and later rows use the new definition"
                ));
            }
            DdlStep::Rename { pairs, .. } => {
                let names = pairs.iter().map(|(from, _)| from.to_string()).join(", ");
                return Err(format!("the statement renames {names}, and later rows use the new names"));
            }
            DdlStep::Replace { table, .. } if known.iter().any(|known| known.name == *table) => {
                return Err(format!("the statement replaces {table} with a different table"));
            }
            DdlStep::Recopy { table } | DdlStep::Exchange { table, .. } => {
                return Err(format!("the statement changes the rows of {table}"));
            }
            DdlStep::Create { table, .. } | DdlStep::Replace { table, .. } => {
                left.steps
                    .push(DdlStep::Catalog(CatalogChange::Skipped { table: table.clone() }));
            }
            DdlStep::Drop { .. }
            | DdlStep::Truncate { .. }
            | DdlStep::Repoint { .. }
            | DdlStep::AlterSchema { .. }
            | DdlStep::Catalog(_) => left.steps.push(step.clone()),
        }
    }
    Ok(left)
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_with_key;
    use proptest::prelude::*;

    use super::*;
    use crate::stream::schema_change;

    fn ddl(kind: DdlKind, steps: Vec<DdlStep>) -> Ddl {
        Ddl {
            kind,
            ..schema_change::tests::ddl(steps)
        }
    }

    #[test]
    fn ddl_that_changes_row_layout_cannot_be_skipped() {
        let known = table_with_key();
        let name = table_with_key().name;
        let known = [known.into()];
        let execute = || vec![DdlStep::Execute { table: name.clone() }];
        assert!(ddl_without_effect(&ddl(DdlKind::AlterTable, execute()), &known).is_err());
        assert!(ddl_without_effect(&ddl(DdlKind::CreateIndex, execute()), &known).is_ok());
        let renamed = DdlStep::Rename {
            pairs: vec![(name.clone(), name.clone())],
            moved: Vec::new(),
        };
        assert!(ddl_without_effect(&ddl(DdlKind::RenameTable, vec![renamed]), &known).is_err());
        let replace = || {
            vec![DdlStep::Replace {
                table: name.clone(),
                by: None,
            }]
        };
        assert!(ddl_without_effect(&ddl(DdlKind::RenameTable, replace()), &known).is_err());
        let new = ddl_without_effect(&ddl(DdlKind::CreateTable, replace()), &[]).expect("nothing is lost");
        assert_eq!(new.steps, [DdlStep::Catalog(CatalogChange::Skipped { table: name.clone() })]);
        let dropped = vec![DdlStep::Drop { table: name.clone() }];
        let left = ddl_without_effect(&ddl(DdlKind::DropTable, dropped.clone()), &known);
        assert_eq!(left.expect("leaves the job").steps, dropped);
    }

    fn some_skips() -> impl Strategy<Value = Skips> {
        prop::collection::btree_map(0u32..200, (0u32..9, 0u32..3), 0..80).prop_map(|orders| {
            let skip = |(gtid, (at, reason)): (u32, (u32, u32))| {
                let skip = Skip {
                    at: at.to_string(),
                    reason: reason.to_string(),
                    ..Skip::default()
                };
                (format!("s:{gtid:03}"), skip)
            };
            merge(&orders.into_iter().map(skip).collect(), &Skips::new())
        })
    }

    proptest! {
        // Run fewer cases, because each merges a few hundred requests eight times.
        #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 8))]
        #[test]
        fn skip_merge_is_order_independent(a in some_skips(), b in some_skips(), c in some_skips()) {
            let left = merge(&merge(&a, &b), &c);
            prop_assert_eq!(&left, &merge(&a, &merge(&c, &b)));
            prop_assert_eq!(&left, &merge(&left, &b));
            prop_assert!(left.len() <= SKIPS_MAX);
        }
    }
}
