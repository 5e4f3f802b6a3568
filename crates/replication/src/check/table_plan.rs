//! The tables of a job as `peer plan` shows them: each with its name and columns on the target.
//!
//! Built by a peer that can reach the source (`peer_mysql::stages::prerequisites`), and sent as JSON to the peer that runs the
//! command.

use peer_schema::table::{ColumnRole, Mask, SourceTable, TableAttributes, TableKind, TargetColumn, TargetRole};
use serde::{Deserialize, Serialize};

use crate::check::overlap::JobTableInfo;
use crate::diagnostic::Diagnostic;
use crate::job::spec::JobSpec;
use crate::scope::job_scope::{JobScope, ScopeEffect};

/// The source tables that a job selects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablesPlan {
    /// The selected tables; `None` if they could not be determined.
    pub tables: Option<Vec<TablePlan>>,
    /// Why the tables could not be determined, or why the job would be rejected.
    pub faults: Vec<Diagnostic>,
    /// The same tables in the same order, in the form needed to check whether they overlap with the tables of other jobs.
    pub own: Vec<JobTableInfo>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePlan {
    /// `schema.table` on the source.
    pub source: String,
    /// `schema.table` on the target.
    pub target: String,
    /// The kind that the rule gives the table. Rows that the job finds on the target can make it a shared table.
    pub kind: TableKind,
    /// Its topic; `None` unless the job writes to Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The target's columns, in order; empty if all columns are replicated unchanged.
    pub columns: Vec<ColumnPlan>,
    /// The row filter as SQL; `None` if all rows are replicated.
    #[serde(rename = "where")]
    pub filter: Option<String>,
    /// The source's estimate of its rows; `None` if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows_estimate: Option<u64>,
    /// How updating the job would affect this table; `None` if the plan is not for an update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<ScopeEffect>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnPlan {
    /// The column's name on the source, or a description of a masked or added value, such as `hash(email)`.
    pub source: String,
    pub target: String,
}

impl TablesPlan {
    pub fn unknown(faults: Vec<Diagnostic>) -> Self {
        Self {
            faults,
            ..Self::default()
        }
    }

    /// Records how updating the job to `next` affects each table, and appends the tables that the update removes. `scope` and
    /// `planned` describe the job before the update.
    pub fn compare(&mut self, scope: &JobScope, next: &JobSpec, planned: Self) {
        let Some(tables) = &mut self.tables else { return };
        // Keep the current resync requests: job files do not contain them, and an update does not cancel them.
        let next = JobScope::new(next.tables.clone(), next.selection.clone(), scope.resyncs().clone());
        for (table, own) in tables.iter_mut().zip(&self.own) {
            table.effect = scope.effect(&next, &own.source);
        }
        let before = planned.tables.unwrap_or_default().into_iter().zip(planned.own);
        let is_leaving = |(_, own): &(TablePlan, JobTableInfo)| scope.effect(&next, &own.source) == Some(ScopeEffect::Leaves);
        tables.extend(before.filter(is_leaving).map(|(table, _)| TablePlan {
            effect: Some(ScopeEffect::Leaves),
            ..table
        }));
    }
}

impl TablePlan {
    pub fn new(table: &SourceTable, target: TargetRole, rows_estimate: Option<u64>) -> Self {
        let map = table.map.as_ref();
        let columns = map
            .into_iter()
            .flat_map(|map| map.target_columns())
            .map(|column| match column {
                TargetColumn::Replicated(mapped) => {
                    let name = &table.columns[mapped.at].name;
                    ColumnPlan {
                        source: match table.transforms().mask_of(name) {
                            None => name.clone(),
                            Some(Mask::Null) => "NULL".into(),
                            Some(Mask::Value(value)) => value.literal(),
                            Some(Mask::KeepLast(count)) => format!("keep_last({name}, {count})"),
                            Some(Mask::Hash { .. }) => format!("hash({name})"),
                        },
                        target: mapped.name.clone(),
                    }
                }
                TargetColumn::Added { name, role, constant } => ColumnPlan {
                    source: match (role, constant) {
                        (ColumnRole::Origin, Some(value)) => format!("origin {}", value.literal()),
                        (_, Some(value)) => value.literal(),
                        (ColumnRole::DeletedAt, None) => "delete time".into(),
                        (_, None) => "commit time".into(),
                    },
                    target: name.to_owned(),
                },
            });
        Self {
            source: table.name.to_string(),
            kind: TableAttributes::from_rule(table, target).kind(),
            topic: None,
            target: map.map_or(&table.name, |map| &map.to).to_string(),
            columns: columns.collect(),
            filter: map.and_then(|map| map.filter.clone()),
            rows_estimate,
            effect: None,
        }
    }
}
