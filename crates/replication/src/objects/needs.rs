//! The privileges for reading and creating each kind of object. `peer grants` prints them, and `peer copy`, `peer check`,
//! `peer switch` and `peer promote` test an account against them.

use peer_schema::definition::ServerVersion;
use serde::{Deserialize, Serialize};

use crate::objects::inventory::ItemKind;

/// The groups of servers that have the same names for these privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::VariantArray)]
pub enum ServerClass {
    #[serde(rename = "mysql-5.7")]
    #[strum(to_string = "MySQL 5.7")]
    MySql57,
    #[serde(rename = "mysql-8.0")]
    #[strum(to_string = "MySQL 8.0")]
    MySql80,
    #[serde(rename = "mysql-8.2")]
    #[strum(to_string = "MySQL 8.2 or later")]
    MySql82,
    #[serde(rename = "mariadb")]
    #[strum(to_string = "MariaDB")]
    MariaDb,
}

impl From<ServerVersion> for ServerClass {
    fn from(server: ServerVersion) -> Self {
        match server.number {
            _ if server.is_mariadb() => Self::MariaDb,
            ..80_000 => Self::MySql57,
            80_000..80_200 => Self::MySql80,
            _ => Self::MySql82,
        }
    }
}

/// What a privilege must be granted on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrivilegeLevel {
    /// The object's schema.
    Schema,
    Global,
    /// `mysql.*`.
    GrantTables,
    /// `mysql.proc`.
    RoutineTable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ObjectNeed {
    OnSchema(&'static str),
    /// Reading the definitions of other accounts' routines.
    ReadRoutines,
    /// Reading accounts, and the privileges of definers.
    ReadAccounts,
    CreateAccounts,
    /// Naming any account as a definer, even one that is missing or an administrator.
    NameDefiners,
}

impl ObjectNeed {
    /// The kinds of views and stored programs.
    pub const PROGRAM_KINDS: [ItemKind; 5] = [
        ItemKind::View,
        ItemKind::Function,
        ItemKind::Procedure,
        ItemKind::Trigger,
        ItemKind::Event,
    ];

    /// Returns what an account with `SELECT` on the schema needs to list and read the objects of a kind.
    pub fn to_read(kind: ItemKind) -> &'static [Self] {
        match kind {
            ItemKind::View => &[Self::OnSchema("SHOW VIEW")],
            ItemKind::Function | ItemKind::Procedure | ItemKind::Package => &[Self::ReadRoutines],
            ItemKind::Trigger => &[Self::OnSchema("TRIGGER")],
            ItemKind::Event => &[Self::OnSchema("EVENT")],
            ItemKind::Account => &[Self::ReadAccounts],
            ItemKind::Schema | ItemKind::Table | ItemKind::Counter | ItemKind::Sequence => &[],
        }
    }

    /// Returns what an account with a job's privileges on tables needs to create, compare and replace the objects of a kind.
    /// Another definer also takes `NameDefiners`, and `ReadAccounts` to compare its privileges.
    pub fn to_create(kind: ItemKind) -> impl Iterator<Item = Self> {
        let own: &[Self] = match kind {
            ItemKind::View => &[Self::OnSchema("CREATE VIEW")],
            ItemKind::Function | ItemKind::Procedure => &[
                Self::OnSchema("CREATE ROUTINE"),
                Self::OnSchema("ALTER ROUTINE"),
                Self::OnSchema("EXECUTE"),
            ],
            ItemKind::Account => &[Self::CreateAccounts],
            _ => &[],
        };
        own.iter().chain(Self::to_read(kind)).copied()
    }

    /// Returns the privileges that meet this need on a server, the essential one first.
    pub fn privileges(self, class: ServerClass) -> (Vec<&'static str>, PrivilegeLevel) {
        use ServerClass::{MariaDb, MySql57, MySql80, MySql82};
        match (self, class) {
            (Self::OnSchema(privilege), _) => (vec![privilege], PrivilegeLevel::Schema),
            (Self::ReadRoutines, MySql80 | MySql82) => (vec!["SHOW_ROUTINE"], PrivilegeLevel::Global),
            (Self::ReadRoutines, MySql57 | MariaDb) => (vec!["SELECT"], PrivilegeLevel::RoutineTable),
            (Self::ReadAccounts, _) => (vec!["SELECT"], PrivilegeLevel::GrantTables),
            (Self::CreateAccounts, _) => (vec!["CREATE USER"], PrivilegeLevel::Global),
            (Self::NameDefiners, MySql57) => (vec!["SUPER"], PrivilegeLevel::Global),
            (Self::NameDefiners, MySql80) => (vec!["SET_USER_ID", "SYSTEM_USER"], PrivilegeLevel::Global),
            (Self::NameDefiners, MySql82) => (
                vec!["SET_ANY_DEFINER", "ALLOW_NONEXISTENT_DEFINER", "SYSTEM_USER"],
                PrivilegeLevel::Global,
            ),
            (Self::NameDefiners, MariaDb) => (vec!["SET USER"], PrivilegeLevel::Global),
        }
    }
}
