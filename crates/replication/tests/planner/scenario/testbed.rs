//! What a sequence needs from the servers and the jobs, whether they are real or modelled.

use std::collections::BTreeMap;

use peer_replication::diagnostic::Remedy;

use super::setup::Setup;

/// The values other than NULL, by column.
pub type Row = BTreeMap<String, i64>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    pub columns: Vec<String>,
    /// Sorted by `id`.
    pub rows: Vec<Row>,
}

/// All names are unqualified.
#[derive(Clone, Debug)]
pub enum Statement {
    Ddl(String),
    Insert(String, Row),
    Update {
        table: String,
        id: i64,
        column: String,
        value: i64,
    },
    Delete {
        table: String,
        id: i64,
    },
    /// Copies all rows. `columns` has the names in both tables.
    Fill {
        from: String,
        to: String,
        columns: Vec<(String, String)>,
    },
}

#[derive(Clone, Debug)]
pub struct Stop {
    pub job: usize,
    /// The finding and the fix.
    pub text: String,
    pub sql: Vec<String>,
    pub remedy: Option<Remedy>,
}

/// Returns the name of a table in the jobs' schema `own`, or a name such as `_before_peer.t` for a backup.
pub fn short_name(own: &str, schema: &str, table: &str) -> String {
    format!("{}.{table}", &schema[own.len()..]).trim_start_matches('.').to_owned()
}

pub trait Testbed {
    /// Returns false if the server refuses the statement.
    fn on_source(&mut self, statement: &Statement) -> bool;
    fn on_target(&mut self, statement: &Statement) -> bool;
    /// Starts the jobs, or updates their rules.
    fn submit(&mut self, setup: &Setup);
    fn request_resync(&mut self);
    /// Keeps the jobs from applying anything until `settle`.
    fn hold(&mut self);
    fn purge_log(&mut self);
    /// Lets the jobs catch up, and returns the first stop. Unless `completes_copies`, a copy may be left unfinished.
    fn settle(&mut self, completes_copies: bool) -> Option<Stop>;
    /// Runs the statements of a fix on the target, and then its commands.
    fn follow(&mut self, stop: &Stop);
    fn source_table(&mut self, name: &str) -> Option<Snapshot>;
    /// Returns the tables by their `short_name`.
    fn target_tables(&mut self) -> BTreeMap<String, Snapshot>;
}
