//! The tables of a job as `peer plan` shows them: each with its name and columns on the target.
//!
//! Made by a peer that reaches the source (`mysql::stages::prerequisites`), travels as JSON, printed by `admin`.

use serde::{Deserialize, Serialize};

use crate::core::check::overlap::Own;
use crate::core::fault::Fault;
use crate::core::job::spec::JobSpec;
use crate::core::scope::job_scope::{JobScope, ScopeEffect};
use crate::core::table::schema::TableSchema;

/// What the source has of the tables a job chooses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablesPlan {
    /// The tables; None: not known.
    pub tables: Option<Vec<TablePlan>>,
    /// Why not, or why the job would be refused.
    pub faults: Vec<Fault>,
    /// The same tables, as they are compared with those of other jobs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own: Vec<Own>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePlan {
    /// `schema.table` on the source.
    pub source: String,
    /// `schema.table` on the target.
    pub target: String,
    /// Its topic; `None` unless the job writes to Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The columns of the target, in order; empty: all, as they are.
    pub columns: Vec<ColumnPlan>,
    /// Rows that are replicated, as SQL; None: all.
    #[serde(rename = "where")]
    pub filter: Option<String>,
    /// The source's estimate of its rows; `None` if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows_estimate: Option<u64>,
    /// What an update of the job means for it. `None` if no job is updated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<ScopeEffect>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnPlan {
    pub source: String,
    pub target: String,
}

impl TablesPlan {
    pub fn unknown(faults: Vec<Fault>) -> Self {
        Self {
            tables: None,
            faults,
            own: Vec::new(),
        }
    }

    /// Notes what an update to `next` means for each table, and adds those that leave; `planned` are the tables as the job is, with this scope.
    pub fn compare(&mut self, scope: &JobScope, next: &JobSpec, planned: Self) {
        let Some(tables) = &mut self.tables else { return };
        // No job file has these orders, and none of them ends with another text.
        let next = JobScope::new(next.tables.clone(), next.selection.clone(), scope.resyncs().clone());
        for (table, own) in tables.iter_mut().zip(&self.own) {
            table.effect = scope.effect(&next, &own.source);
        }
        let before = planned.tables.unwrap_or_default().into_iter().zip(planned.own);
        let is_leaving = |(_, own): &(TablePlan, Own)| scope.effect(&next, &own.source) == Some(ScopeEffect::Leaves);
        tables.extend(before.filter(is_leaving).map(|(table, _)| TablePlan {
            effect: Some(ScopeEffect::Leaves),
            ..table
        }));
    }
}

impl TablePlan {
    pub fn of(table: &TableSchema, rows_estimate: Option<u64>) -> Self {
        let map = table.map.as_ref();
        let columns = map.map_or(&[][..], |map| &map.columns).iter().map(|mapped| ColumnPlan {
            source: table.columns[mapped.at].name.clone(),
            target: mapped.name.clone(),
        });
        Self {
            source: table.name.to_string(),
            topic: None,
            target: map.map_or(&table.name, |map| &map.to).to_string(),
            columns: columns.collect(),
            filter: map.and_then(|map| map.filter.clone()),
            rows_estimate,
            effect: None,
        }
    }
}
