//! Cuts changes down to the images the sink asked for, table by table.
//!
//! Part of `mysql::stages::merge_stage`, behind the projector: the last thing that happens to a change before it is sent. What a cut change holds
//! is `core::row::minimal_image`. The sink's wish may change at any time: whole and cut changes of a table may follow each other.

use std::collections::HashMap;

use tokio::sync::watch;

use crate::core::row::change::Change;
use crate::core::row::minimal_image::MinimalImages;
use crate::core::stream::item::Item;
use crate::core::table::schema::{SchemaId, TableSchema};
use crate::flow::source::sender::MinimalTables;
use crate::mysql::error::Error;
use crate::mysql::stages::source_start::schema_id;

/// The tables that can be cut, and the sink's wish.
#[derive(Debug)]
pub struct MinimalCut {
    tables: HashMap<SchemaId, (MinimalImages, String)>,
    wanted: watch::Receiver<MinimalTables>,
}

impl MinimalCut {
    /// `SchemaId` n is element n of `tables`.
    pub fn new(tables: &[TableSchema], wanted: watch::Receiver<MinimalTables>) -> Self {
        let cut = |(at, table): (usize, &TableSchema)| {
            let images = MinimalImages::of(table)?;
            Some((schema_id(at), (images, table.name.to_string())))
        };
        Self {
            tables: tables.iter().enumerate().filter_map(cut).collect(),
            wanted,
        }
    }

    /// The item as the sink wants it.
    ///
    /// # Errors
    /// A row does not fit its table.
    pub fn cut(&self, item: Item) -> Result<Item, Error> {
        let Item::Txn(mut part) = item else { return Ok(item) };
        let wanted = self.wanted.borrow();
        if !wanted.is_empty() {
            let cut = |change: Change| match self.tables.get(&change.table()) {
                Some((images, name)) if wanted.contains(&change.table()) => {
                    images.cut(change).map_err(|error| Error::bad_row(name, error))
                }
                _ => Ok(change),
            };
            part.changes = part.changes.into_iter().map(cut).collect::<Result<_, _>>()?;
        }
        Ok(Item::Txn(part))
    }
}
