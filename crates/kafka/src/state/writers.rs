//! Which tables have records with the same name as other tables, of this job or another.

use std::collections::HashMap;

use itertools::Itertools;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::format::row_owner::RowOwner;
use crate::state::ledger::{Ledger, RuleFacts, SurplusKeys};

#[derive(Debug)]
pub(crate) struct TopicWriters<F> {
    /// The number of the job's tables with each name on the target.
    own: HashMap<TableName, usize>,
    is_written_by_other_job: F,
}

impl<F: Fn(&TableName) -> bool> TopicWriters<F> {
    pub(crate) fn new(tables: &[SourceTable], is_written_by_other_job: F) -> Self {
        Self {
            own: tables.iter().map(|table| table.target_name().clone()).counts(),
            is_written_by_other_job,
        }
    }

    /// Whether more than `expected` tables have records with this name.
    pub(crate) fn has_other_writer(&self, target: &TableName, expected: usize) -> bool {
        self.own.get(target).is_some_and(|count| *count > expected) || (self.is_written_by_other_job)(target)
    }

    /// `table` is one of the job's tables.
    pub(crate) fn surplus_keys(&self, ledger: &Ledger, owner: &RowOwner, table: &SourceTable) -> SurplusKeys {
        ledger.surplus_keys(owner, RuleFacts::of(table), self.has_other_writer(&owner.table, 1))
    }
}
