//! The ways in which `peer` can make a stopped job continue without any manual step.
//!
//! An error names a [`Remedy`]. `peer_cluster::job_table::remedy_commands` turns it into the commands that `peer status` shows.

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
