//! Reduces changes to the row images that the sink requested, per table.
//!
//! Part of `stages::interleave_stage`. It runs after the projector, as the last step before a change is sent.
//! `peer_schema::row::minimal_image` defines what a reduced change contains. The sink may change its request at any time, so full and
//! reduced changes of a table may alternate.

use std::collections::HashMap;

use peer_flow::source::MinimalTables;
use peer_replication::stream::Item;
use peer_schema::row::{Change, MinimalImages};
use peer_schema::table::{SchemaId, SourceTable};
use tokio::sync::watch;

use crate::error::Error;
use crate::stages::source_start::schema_id;

/// The tables whose changes can be reduced, and the sink's request.
#[derive(Debug)]
pub struct ImageMinimizer {
    tables: HashMap<SchemaId, (MinimalImages, String)>,
    wanted: watch::Receiver<MinimalTables>,
}

impl ImageMinimizer {
    /// `SchemaId` n is element n of `tables`.
    pub fn new(tables: &[SourceTable], wanted: watch::Receiver<MinimalTables>) -> Self {
        let cut = |(at, table): (usize, &SourceTable)| {
            let images =
                MinimalImages::new(&table.on_target()).filter(|_| table.map.is_none() || table.transforms().changes_columns())?;
            Some((schema_id(at), (images, table.name.to_string())))
        };
        Self {
            tables: tables.iter().enumerate().filter_map(cut).collect(),
            wanted,
        }
    }

    /// Returns the item with its changes reduced to the row images that the sink requested.
    ///
    /// # Errors
    /// A row does not match its table's definition.
    pub(crate) fn minimize(&self, item: Item) -> Result<Item, Error> {
        let Item::Txn(mut part) = item else { return Ok(item) };
        let wanted = self.wanted.borrow();
        if !wanted.is_empty() {
            let cut = |change: Change| match self.tables.get(&change.table()) {
                Some((images, name)) if wanted.contains(&change.table()) => {
                    images.minimize(change).map_err(|error| Error::bad_row(name, error))
                }
                _ => Ok(change),
            };
            part.changes = part.changes.into_iter().map(cut).collect::<Result<_, _>>()?;
        }
        Ok(Item::Txn(part))
    }
}
