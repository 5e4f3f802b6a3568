//! The sink's side of a resynchronization in place (docs/algorithms/resync.md): the table's definition, and the comparison of its
//! rows. `conflicts` writes the rows.

pub(crate) mod comparer;
pub(crate) mod preparation;
