//! The names of stored programs and accounts.

use std::fmt;

use peer_schema::definition::ServerVersion;
use peer_schema::printable::one_line;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

/// The kinds of objects, in the order in which they are created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum ObjectKind {
    User,
    Function,
    Procedure,
    View,
    Event,
    Trigger,
}

/// A stored program, a view or an account.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServerObject {
    pub kind: ObjectKind,
    /// Its schema, or the host of an account.
    pub scope: String,
    pub name: String,
    /// The table of a trigger; `None` for other kinds.
    pub table: Option<TableName>,
}

impl ServerObject {
    /// `` `schema`.`name` ``.
    pub fn quoted(&self) -> String {
        quote::qualified(&self.scope, &self.name)
    }
}

impl fmt::Display for ServerObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = one_line(&self.scope);
        let name = one_line(&self.name);
        match self.kind {
            ObjectKind::User => write!(f, "account {name}@{scope}"),
            kind => write!(f, "{kind} {scope}.{name}"),
        }
    }
}

/// An account or a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccountName {
    pub user: String,
    /// Empty for a role of MariaDB.
    pub host: String,
}

impl AccountName {
    pub fn new(user: impl Into<String>, host: impl Into<String>) -> Self {
        Self {
            user: user.into(),
            host: host.into(),
        }
    }

    /// Reads `user@host`, as `CURRENT_USER()` and `information_schema` print it.
    pub fn parse(text: &str) -> Self {
        let (user, host) = text.rsplit_once('@').unwrap_or((text, ""));
        Self::new(user, host)
    }

    /// Host names are not case-sensitive.
    pub fn is_same(&self, other: &Self) -> bool {
        self.user == other.user && self.host.eq_ignore_ascii_case(&other.host)
    }

    pub fn quoted(&self, server: ServerVersion) -> String {
        if server.is_mariadb() && self.host.is_empty() {
            quote::identifier(&self.user)
        } else {
            format!("{}@{}", quote::identifier(&self.user), quote::identifier(&self.host))
        }
    }

    /// Returns the name on another server. In MySQL, a role has a host like any account.
    pub(super) fn translated(&self, from: ServerVersion, to: ServerVersion) -> Self {
        if self.host.is_empty() && from.is_mariadb() && !to.is_mariadb() {
            Self::new(&self.user, "%")
        } else {
            self.clone()
        }
    }
}

impl From<&AccountName> for ServerObject {
    fn from(account: &AccountName) -> Self {
        Self {
            kind: ObjectKind::User,
            scope: account.host.clone(),
            name: account.user.clone(),
            table: None,
        }
    }
}

/// `user@host`.
impl fmt::Display for AccountName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", one_line(&self.user), one_line(&self.host))
    }
}
