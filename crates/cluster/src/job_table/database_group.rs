//! A database group: a name for a primary and its replicas, which jobs use in place of a host (docs/guides/database-groups.md).
//!
//! It is a register in the job table, under a name that no job can have. `commands::job::group` writes it,
//! `peer_mysql::connector::group_primaries` resolves it.

use std::collections::BTreeMap;

use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::database::GROUP_PREFIX;
use serde::{Deserialize, Serialize};

use crate::job_table::register::Register;

/// A database group. A removed group has no members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseGroup {
    pub name: String,
    /// Host and port of each member, keyed by member name.
    pub members: BTreeMap<String, (String, u16)>,
    /// The member that jobs connect to.
    pub primary: String,
    /// Time of the write, in milliseconds since 1970. Always greater than the previous version.
    pub version: u64,
}

impl DatabaseGroup {
    pub fn record_name(name: &str) -> JobName {
        JobName(format!("{GROUP_PREFIX}{name}"))
    }

    /// Returns host and port of the primary; `None` if the group was removed.
    pub fn primary_address(&self) -> Option<&(String, u16)> {
        self.members.get(&self.primary)
    }
}

impl Register for DatabaseGroup {
    const FIELD: &'static str = "group";

    fn version(&self) -> u64 {
        self.version
    }
}

pub fn unknown_group(name: &str) -> Diagnostic {
    let fix = format!("peer group set {name} --members m1=HOST:PORT,m2=HOST:PORT --primary m1");
    Diagnostic::new(
        ErrorCode::UnknownDatabaseGroup,
        format!("group {name}"),
        "no such group",
        "a group listed by `peer group list`",
        fix,
    )
}
