//! Finds what a gap in a table's changes could destroy on the target (docs/algorithms/contracts.md#gaps).

use peer_replication::contract::{ForeignParts, Reaction, affected_by_gap, holds_only_current_rows, surplus_reaction};
use peer_replication::ddl::DdlPolicy;
use peer_schema::sql::name::TableName;
use peer_schema::table::TableSchema;

use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::tables::create;

/// The tables that miss changes because of one gap.
#[derive(Debug)]
pub(super) struct Gap {
    affected: Vec<TableSchema>,
    /// The definition after the gap; `None` if the table is gone.
    successor: Option<TableSchema>,
}

impl Gap {
    /// `tables` are all tables of the job. A gap in any other table affects none of them.
    pub(super) fn new(tables: &[TableSchema], name: &TableName, successor: Option<&TableSchema>) -> Self {
        Self {
            affected: affected_by_gap(tables, name).into_iter().cloned().collect(),
            successor: successor.cloned(),
        }
    }

    /// Describes what could be lost; `None` if a resynchronization is certain to have the same result as the skipped changes.
    pub(super) async fn at_risk(&self, session: &mut Session, policy: &DdlPolicy) -> Result<Option<String>, Error> {
        let server = session.flavor().server();
        for table in &self.affected {
            let name = table.target_name();
            let successor = self
                .successor
                .as_ref()
                .filter(|next| next.name == table.name)
                .unwrap_or(table);
            if !holds_only_current_rows(table) || !holds_only_current_rows(successor) {
                return Ok(Some(format!(
                    "inserts and deletes that {name} can get only from the binary log"
                )));
            }
            if !policy.applies_all() {
                return Ok(Some(format!("what `on_ddl` protects in {name}")));
            }
            // The live table has been given up already.
            if table.state.is_staged {
                continue;
            }
            let current = inspect::definition(session, name).await?.unwrap_or_default();
            let given = [table, successor].map(|table| create::translated(&table.live_target_definition(), server));
            let foreign = ForeignParts::new(table, &current, &given.each_ref());
            let column = foreign
                .stored_columns(&current)
                .next()
                .map(|column| format!("the values in column `{column}`"));
            let index = foreign.indexes.first().map(|index| format!("index `{index}`"));
            let is_dropped = self.successor.is_none() && table.name == self.affected[0].name;
            if let Some(part) = column.or(index).or(foreign.lost_by_staging.filter(|_| is_dropped)) {
                return Ok(Some(format!("{part} of {name}, which only the target has")));
            }
            if is_dropped && surplus_reaction(table) == Reaction::Stop {
                return Ok(Some(format!("any rows of {name} that the job has not written")));
            }
        }
        Ok(None)
    }
}
