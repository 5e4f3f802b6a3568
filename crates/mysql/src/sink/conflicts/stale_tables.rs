//! The target tables that are being resynchronized, and which of their rows may be deleted to resolve a unique key collision
//! (docs/algorithms/resync.md#unique).

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use peer_replication::contract::{SurplusRows, surplus_rows};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::planner::RowComparison;
use peer_replication::resync::definition::has_same_order;
use peer_schema::definition::Index;
use peer_schema::quote;
use peer_schema::row::Key;
use peer_schema::sql::name::is_same_name;
use peer_schema::table::compatibility::overflow_condition;
use peer_schema::table::{Column, OwnedPart, SchemaId, TableSchema};

use crate::error::Error;
use crate::sink::committed_progress::CommittedProgress;
use crate::sink::committer::Committer;
use crate::sink::tables::facts::{self, has_rows_where};
use crate::source::chunks::chunk_reader::filter_sql;
use crate::source::chunks::key_range;

const ALL_ROWS: &str = "TRUE";

#[derive(Clone, Debug)]
pub(crate) struct StaleTable {
    pub table: Arc<OwnedPart>,
    /// What happens to a row that the source lacks.
    pub on_surplus: SurplusRows,
    /// See the fields of the same names in `RepairLimits`.
    pub has_foreign_columns: bool,
    deletion_stop: Option<Diagnostic>,
    relaxable_keys: Vec<Index>,
    /// Whether a key range selects the same rows as on the source.
    pub is_ordered: bool,
    /// The condition for rows with a value that the source's type cannot hold; `None` if the target has no wider column. Such rows
    /// cannot be encoded, so a comparison treats them as missing.
    pub overflow: Option<String>,
    /// The condition for the rows that the job may delete, or would have to compare if it may delete none.
    pub owned_rows: String,
    /// The condition for the rows that must not be overwritten, even if the source has their keys.
    pub protected_rows: Option<String>,
    /// The condition for rows that come after the chunks written so far.
    unwritten: String,
    /// The condition for rows that come after the chunks summarized so far.
    unsummarized: String,
}

/// Which rows a written row may displace, as SQL conditions.
#[derive(Clone, Debug)]
pub(crate) struct Displacement {
    /// Whether an insert may overwrite a row with the same key.
    pub may_overwrite: bool,
    /// The exceptions to `may_overwrite`.
    pub protected: Option<String>,
    /// Whether two keys that the target regards as equal are known to be equal on the source.
    pub has_same_keys: bool,
    /// The rows that may be deleted because they have one of its unique values.
    pub deletable: String,
    /// The rows whose deletion does not affect a comparison in progress.
    pub unsummarized: String,
}

impl StaleTable {
    /// Reads what the target has now.
    pub(crate) async fn load(committer: &mut Committer, id: SchemaId) -> Result<Self, Error> {
        let (owner, progress) = committer.owner_and_progress();
        let event = RowComparison {
            tables: &progress.get().tables,
            table: progress.table(id)?,
        };
        let limits = facts::consult(&mut *owner.control().await?, owner.meta(), &owner.default_settings(), &event).await?;
        let table = event.table.owned_part(None);
        let unwritten = match &progress.get().copy[progress.copy_at(id)?].cursor {
            None => ALL_ROWS.to_owned(),
            cursor => rows_after(&table, cursor.as_ref())?,
        };
        let found = Column::all(&limits.current);
        let overflow = table.columns.iter().filter_map(|column| {
            let own = found.iter().find(|own| is_same_name(&own.name, &column.name))?;
            overflow_condition(&quote::identifier(&own.name), &column.kind).filter(|_| own.kind != column.kind)
        });
        let owned = limits.owned_rows.sql();
        let live = filter_sql(&table)?;
        Ok(Self {
            owned_rows: format!("{live} AND {owned}"),
            protected_rows: limits.protects_other_rows.then(|| format!("{live} AND {owned} IS NOT TRUE")),
            overflow: overflow.reduce(|one, other| format!("{one} OR {other}")),
            relaxable_keys: limits.relaxable_keys,
            on_surplus: limits.surplus_rows,
            deletion_stop: limits.deletion_stop,
            has_foreign_columns: limits.has_foreign_columns,
            is_ordered: has_same_order(&table.table, &limits.current),
            table: Arc::new(table),
            unsummarized: unwritten.clone(),
            unwritten,
        })
    }

    /// Fails if the rows that the source lacks have values that an operator must give up first.
    pub(crate) fn require_replaceable_rows(&self) -> Result<(), Error> {
        self.deletion_stop.clone().map_or(Ok(()), |stop| Err(Error::refused(stop)))
    }

    /// Whether a resynchronization would leave one of the committed rows that match `condition`, even if the source lacked it.
    pub(crate) async fn keeps_any(committer: &mut Committer, id: SchemaId, condition: &str) -> Result<bool, Error> {
        let (owner, progress) = committer.owner_and_progress();
        let table = progress.table(id)?;
        if surplus_rows(table) == SurplusRows::Kept {
            return Ok(true);
        }
        let Some(boundary) = table.contract().widest_boundary() else {
            return Ok(false);
        };
        let part = table.owned_part(Some(&boundary));
        let outside = format!("{condition} AND ({}) IS NOT TRUE", filter_sql(&part)?);
        has_rows_where(&mut *owner.control().await?, &part.name, &outside).await
    }

    /// Records that the chunk that ends at `high` has been summarized.
    pub(crate) fn set_summarized(&mut self, high: Option<&Key>) -> Result<(), Error> {
        self.unsummarized = rows_after(&self.table, high)?;
        Ok(())
    }

    /// Records that the chunk that ends at `high` is being written.
    pub(crate) fn set_written(&mut self, high: Option<&Key>) -> Result<(), Error> {
        self.unwritten = rows_after(&self.table, high)?;
        Ok(())
    }

    /// The condition for the rows that can be read.
    pub(crate) fn encodable_rows(&self) -> String {
        format!("({}) IS NOT TRUE", self.overflow.as_deref().unwrap_or("FALSE"))
    }

    /// `is_compared` says whether the written row comes from a comparison, and not from the stream.
    pub(crate) fn displacement(&self, is_compared: bool) -> Displacement {
        let may_delete = matches!(self.on_surplus, SurplusRows::Deleted | SurplusRows::Marked);
        let is_restorable = self.is_ordered && !self.has_foreign_columns;
        Displacement {
            may_overwrite: may_delete || is_compared,
            protected: self.protected_rows.clone(),
            has_same_keys: self.is_ordered,
            deletable: if may_delete && is_restorable {
                format!("({}) AND ({})", self.unwritten, self.owned_rows)
            } else {
                "FALSE".to_owned()
            },
            unsummarized: self.unsummarized.clone(),
        }
    }
}

/// Returns the condition for the rows after a chunk. `high` is `None` for the last chunk.
fn rows_after(table: &TableSchema, high: Option<&Key>) -> Result<String, Error> {
    match (&table.key, high) {
        (Some(key), Some(_)) => key_range::condition(table, key, high, None),
        _ => Ok("FALSE".to_owned()),
    }
}

/// Valid for one stream, and until the tables' definitions change.
#[derive(Debug, Default)]
pub(crate) struct StaleTables {
    tables: HashMap<SchemaId, StaleTable>,
    is_invalidated: bool,
}

impl StaleTables {
    pub(crate) async fn get(&mut self, committer: &mut Committer, id: SchemaId) -> Result<&mut StaleTable, Error> {
        if let Entry::Vacant(entry) = self.tables.entry(id) {
            entry.insert(StaleTable::load(committer, id).await?);
        }
        Ok(self.tables.get_mut(&id).expect("it was just inserted"))
    }

    /// Whether the table is being resynchronized, and none of its rows has been compared yet.
    pub(crate) fn awaits_comparison(&self, progress: &CommittedProgress, id: SchemaId) -> Result<bool, Error> {
        let Some(id) = progress.resyncing(id) else {
            return Ok(false);
        };
        Ok(match self.tables.get(&id) {
            Some(table) => table.unsummarized == ALL_ROWS,
            None => progress.get().copy[progress.copy_at(id)?].cursor.is_none(),
        })
    }

    /// Forgets a table whose resynchronization has ended or begins again.
    pub(crate) fn forget(&mut self, id: SchemaId) {
        self.tables.remove(&id);
    }

    /// Returns the unique keys that may be relaxed when a row of this table cannot be written; `None` if there are none.
    pub(crate) fn relaxable_keys(&self, id: SchemaId) -> Option<Vec<Index>> {
        Some(self.tables.get(&id)?.relaxable_keys.clone()).filter(|keys| !keys.is_empty())
    }

    /// Records that a row was deleted from a range that has been summarized.
    pub(crate) fn invalidate(&mut self) {
        self.is_invalidated = true;
    }

    /// Whether the comparisons in progress may be wrong, so that the sink must subscribe again.
    pub(crate) fn is_invalidated(&self) -> bool {
        self.is_invalidated
    }
}
