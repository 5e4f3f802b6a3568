//! Counts the rows written to ghost tables in the binary log, so that the sink can detect that an online schema change tool has
//! omitted rows (docs/algorithms/ddl.md#online-tools).
//!
//! The counts live as long as one subscription. A ghost table that was created before the subscription began has no count.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use peer_replication::stream::{Catalog, CatalogChange, Ddl, DdlStep};
use peer_schema::row::Change;
use peer_schema::sql::name::TableName;
use peer_schema::table::SchemaId;

/// The placeholder ID shared by all ghost tables. It is never assigned to a replicated table.
pub(crate) const GHOST: SchemaId = SchemaId(u32::MAX - 1);

/// Row counts of ghost tables. Clones share the counts, because each schema change starts a new reader.
#[derive(Clone, Debug, Default)]
pub(crate) struct GhostRows(Arc<Mutex<HashMap<TableName, i64>>>);

impl GhostRows {
    /// Starts counting rows if `ddl` creates a ghost table. If `ddl` swaps a ghost table in, returns that table's row count.
    pub(crate) fn follow(&self, ddl: &Ddl, catalog: &Catalog) -> Option<u64> {
        let mut counts = self.0.lock();
        counts.retain(|ghost, _| catalog.ghost(ghost).is_some());
        match ddl.steps.last()? {
            DdlStep::Catalog(CatalogChange::GhostCreated { ghost, .. }) => {
                counts.insert(ghost.clone(), 0);
                None
            }
            DdlStep::Swap { ghost, .. } => counts.get(ghost).copied()?.try_into().ok(),
            _ => None,
        }
    }

    pub(crate) fn add(&self, ghost: &TableName, changes: &[Change]) {
        if let Some(count) = self.0.lock().get_mut(ghost) {
            *count += changes.iter().map(Change::growth).sum::<i64>();
        }
    }

    /// Stops counting for a ghost table whose rows cannot be decoded.
    pub(crate) fn forget(&self, ghost: &TableName) {
        self.0.lock().remove(ghost);
    }
}
