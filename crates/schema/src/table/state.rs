//! What the sink knows about the target table of a source table.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::table::contract::Contract;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableState {
    /// Whether the table is being copied again into a staging table. The staging table receives all rows until it replaces
    /// the live table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_staged: bool,
    /// While the table is staged: the live table's rows that the staging table replaces, as a row filter. `None` for all rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_rows: Option<String>,
    /// While the table is staged: the hash of the definition that the live table had when the staging table was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_definition: Option<String>,
    /// `None` until a MySQL sink has taken on the table. Read it with `SourceTable::contract`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contract: Option<Box<Contract>>,
    /// The command that caused the table's last resynchronization; `None` if a schema change did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resync_command: Option<ResyncCommand>,
    /// While the table is resynchronized: whether the source may have moved the rows that it lacks, rather than deleted them. Deleting
    /// their values in the target's own columns then needs an operator's consent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guards_foreign_values: bool,
    /// The indexes that only the target has, and that its staging table must therefore get too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub foreign_indexes: Vec<String>,
    /// The generated columns that the target stores as ordinary columns, because it is not known to compute the same values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plain_columns: Vec<String>,
    /// How often the target table was missing, and has been created again. The operator may have kept a backup each time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recreations: Option<NonZeroU32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResyncCommand {
    JobUpdate,
    /// `peer resync` or `existing_table = "sync"`, which declare every row with a key of the source to be the job's.
    Explicit,
}
