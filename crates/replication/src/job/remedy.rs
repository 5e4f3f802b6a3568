//! The `peer` commands that make a stopped job continue without any manual step.
//!
//! An error names a [`Remedy`]. `peer status` turns it into commands and into the sentence that quotes them, so the two always agree.

use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Remedy {
    /// Let the job apply the schema change at which it stopped.
    Approve,
    /// Resynchronize every table. A failed job starts from the source's current position.
    Resync,
    /// Resynchronize the tables that write to `target`, and keep the job's position.
    ResyncTable { target: Box<TableName> },
    /// A remedy from a newer version.
    #[serde(other)]
    Unknown,
}
