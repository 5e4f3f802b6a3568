//! Cut-over commands and their responses. A peer that cannot reach a server sends these commands to a peer that can.
//!
//! Sent by `actors::requests::remote_server` and executed by `peer_mysql::cutover`. Every command may be repeated, and may arrive
//! late.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use itertools::Itertools;
use peer_schema::printable::one_line;
use peer_schema::sql::name::TableName;
use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::cutover::privileges::AccountPrivileges;
use crate::ids::{JobId, JobInstanceId};
use crate::stream::transaction_set::TransactionSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerCommand {
    /// Returns the server's state without changing anything.
    Inspect,
    /// Returns a [`ServerSurvey`] of these schemas.
    Survey(Vec<String>),
    /// Returns the definition of a stored program.
    Show(ServerObject),
    /// Creates an account unless it exists.
    CreateAccount(Box<AccountDefinition>),
    /// Returns the next `AUTO_INCREMENT` value of each table in these schemas.
    ReadCounters(Vec<String>),
    /// Raises each table's `AUTO_INCREMENT` counter to the given value, if it is lower.
    RaiseCounters(Vec<(TableName, u64)>),
    /// Reports whether an open transaction may have written to these schemas.
    FindWriters(Vec<String>),
    /// Returns an account and its privileges on these schemas.
    ShowAccount(ServerObject, Vec<String>),
    /// Returns all privileges of a definer, given as `user@host`.
    ShowPrivileges(String),
    /// Creates a stored program unless it exists, and reports whether it has this definition. An event is created disabled.
    Create(ObjectDefinition),
    /// Reports whether an existing stored program has this definition.
    Compare(ObjectDefinition),
    /// Returns a digest of the stored programs in `schemas`, except those that match a pattern in `exclude`.
    DigestPrograms { schemas: Vec<String>, exclude: Vec<String> },
    /// Tests a trigger by creating it on an empty copy of its table, and then drops both.
    TryTrigger(ObjectDefinition),
    /// Creates the cut-over's decision row in advance, so that any problem with writing it is found before writes are blocked.
    Prepare(CutoverParams),
    /// On the source: blocks writes, unless the cut-over is already decided.
    Hold(CutoverParams),
    /// On the source: commits the cut-over. Does not commit if a decision already exists, or if the server has executed
    /// transactions outside this set.
    Commit(CutoverParams, TransactionSet),
    /// On the source: aborts the cut-over and allows writes again, unless it is already decided.
    Abort(CutoverParams),
    /// On the target: closes the job's fence permanently, so that a peer that missed the cut-over cannot run the job again.
    Retire(JobId, JobInstanceId),
    /// On the target: returns the job's stored position.
    ReadProgress(JobId),
    /// On the target: records the executed GTID set as the start position of the failback job, and returns it. Repeating the
    /// command returns the same set.
    MarkStart(CutoverParams),
    /// On the target: allows application writes and enables events. Takes effect only once.
    Open(CutoverParams),
}

impl ServerCommand {
    /// Returns the command's name in the audit log.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Inspect
            | Self::ReadProgress(_)
            | Self::Survey(_)
            | Self::Show(_)
            | Self::Compare(_)
            | Self::DigestPrograms { .. }
            | Self::ShowAccount(..)
            | Self::ShowPrivileges(_)
            | Self::ReadCounters(_)
            | Self::FindWriters(_) => "switch-inspect",
            Self::Create(_) | Self::CreateAccount(_) | Self::TryTrigger(_) => "switch-create",
            Self::Prepare(_) | Self::RaiseCounters(_) | Self::MarkStart(_) => "switch-prepare",
            Self::Hold(_) => "switch-hold",
            Self::Commit(..) | Self::Abort(_) => "switch-decide",
            Self::Retire(..) => "switch-retire",
            Self::Open(_) => "switch-open",
        }
    }

    /// Returns the schemas that the command reads or changes.
    pub fn schemas(&self) -> Vec<&str> {
        match self {
            Self::Inspect | Self::ReadProgress(_) | Self::Retire(..) | Self::ShowPrivileges(_) => Vec::new(),
            Self::Survey(schemas)
            | Self::DigestPrograms { schemas, .. }
            | Self::ReadCounters(schemas)
            | Self::FindWriters(schemas)
            | Self::ShowAccount(_, schemas) => schemas.iter().map(String::as_str).collect(),
            Self::RaiseCounters(counters) => counters.iter().map(|(table, _)| table.schema.as_str()).collect(),
            Self::Show(object)
            | Self::Create(ObjectDefinition { object, .. })
            | Self::Compare(ObjectDefinition { object, .. })
            | Self::TryTrigger(ObjectDefinition { object, .. }) => vec![&object.scope],
            Self::CreateAccount(account) => account.grants.iter().map(|grant| grant.schema.as_str()).collect(),
            Self::Prepare(terms)
            | Self::Hold(terms)
            | Self::Commit(terms, _)
            | Self::Abort(terms)
            | Self::MarkStart(terms)
            | Self::Open(terms) => terms.events.iter().map(|event| event.scope.as_str()).collect(),
        }
    }

    /// Whether the command handles stored code or credentials, whose effects cannot be restricted to a list of schemas.
    pub fn is_unconfined(&self) -> bool {
        matches!(
            self,
            Self::Create(_) | Self::CreateAccount(_) | Self::TryTrigger(_) | Self::ShowAccount(..) | Self::ShowPrivileges(_)
        )
    }
}

/// The parameters of a cut-over that commands on both servers need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverParams {
    /// Uniquely identifies the cut-over across all jobs. Cut-overs of the same job instance share the part before the last `/`.
    pub id: String,
    /// Whether the cut-over blocks writes on the source. False with `--wait-for-quiet`.
    pub holds_writes: bool,
    /// Whether the source was writable at the start. If it was, but is found read-only before this cut-over blocks writes, then
    /// someone else made it read-only.
    pub was_source_writable: bool,
    /// Whether a failback job will write to the old source after the cut-over.
    pub has_failback: bool,
    /// The source is also put into `offline_mode`.
    pub uses_offline_mode: bool,
    /// The events that stop on the source and start on the target.
    pub events: Vec<ServerObject>,
}

/// The server's state after a command, and the command's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReply {
    pub server_uuid: String,
    pub address: (String, u16),
    /// `read_only` is off.
    pub is_writable: bool,
    pub is_offline: bool,
    /// The server's executed transactions, in the position form that a new job would use.
    pub executed: TransactionSet,
    /// The end of the binary log as a file position; empty if the account lacks the privilege to inspect the binary log.
    pub log_end: TransactionSet,
    /// Whether the cut-over is committed; `None` if it is undecided, or the command does not involve the decision.
    pub is_committed: Option<bool>,
    /// The result of a `Survey` command; otherwise empty.
    pub survey: ServerSurvey,
    /// The result of a `Show` command; otherwise `None`.
    pub definition: Option<ObjectDefinition>,
    /// The result of a `ShowAccount` command; otherwise `None`.
    pub account: Option<Box<AccountDefinition>>,
    /// The result of a `ShowPrivileges` command; otherwise empty.
    pub privileges: AccountPrivileges,
    pub counters: Vec<(TableName, u64)>,
    pub has_writers: bool,
    /// The result of a `Create` or `Compare` command.
    pub has_same_definition: bool,
    /// The result of a `DigestPrograms` command; otherwise empty.
    pub programs_digest: String,
}

/// A server's objects and accounts, and the privileges of the job's account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerSurvey {
    /// All schemas of applications that the job's account can see.
    pub schemas: Vec<String>,
    /// The objects in the schemas, and all accounts.
    pub objects: Vec<ServerObject>,
    /// The stored programs in the schemas, by definer.
    pub definers: BTreeMap<String, Vec<ServerObject>>,
    /// The enabled events, and the accounts that use the schemas.
    pub active: Vec<ServerObject>,
    /// The base tables in the schemas.
    pub tables: Vec<TableName>,
    /// The accounts, other than the job's own, that can write to the schemas despite `read_only`.
    pub privileged: Vec<String>,
    /// The accounts in `privileged` that are currently connected.
    pub connected: Vec<String>,
    /// The stored programs through which any account can write to the schemas in spite of `read_only`.
    pub unfenced: Vec<ServerObject>,
    /// The stored programs in the schemas whose definer has `SYSTEM_USER`, if the job's account lacks that privilege.
    pub protected: Vec<ServerObject>,
    /// Whether the server is a Group Replication member. If so, a primary election can change `super_read_only` and undo the
    /// write block.
    pub is_group_member: bool,
    /// Whether the server ignores `SET PERSIST` values at startup.
    pub ignores_persisted: bool,
    /// The active authentication plugins, each with the accounts that use it.
    pub plugins: BTreeMap<String, Vec<ServerObject>>,
    /// Whether the job's account can see all accounts, routines, triggers and events.
    pub sees_all: bool,
    /// Whether the job's account may set `read_only`, and write while it is set.
    pub may_hold: bool,
    /// Whether the job's account may create stored programs with another account as definer.
    pub may_define: bool,
    pub may_create_accounts: bool,
    /// Whether MySQL's native replication writes to the server.
    pub is_replica: bool,
    /// Whether the server lacks `SET PERSIST`, so that a restart resets `read_only`.
    pub forgets_settings: bool,
    /// The server's product name and release series, if cut-overs are only partly supported on it. On such a server, writes can
    /// be blocked only by stopping the applications, and objects cannot be migrated.
    pub limited_flavor: Option<String>,
}

/// The kinds of objects, in the order in which they are created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum ObjectKind {
    Function,
    Procedure,
    View,
    User,
    Event,
    Trigger,
}

/// A database object or account that jobs do not replicate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServerObject {
    pub kind: ObjectKind,
    /// Its schema, or the host of an account.
    pub scope: String,
    pub name: String,
    /// The table of a trigger; `None` for other kinds.
    pub table: Option<TableName>,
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

/// The definition of a stored program. This is the only SQL text that a command can carry. To keep a peer from running arbitrary
/// SQL, it must be a single `CREATE` statement for exactly this object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectDefinition {
    pub object: ServerObject,
    /// The session variables under which it was created, with their values.
    pub settings: Vec<(String, String)>,
    pub statement: String,
}

/// A regular expression for a name as SHOW CREATE quotes it.
pub const QUOTED_NAME: &str = r#"(?:`(?:[^`]|``)*`|"(?:[^"]|"")*")"#;

impl ObjectDefinition {
    /// Returns the definer that the statement names, as `user@host`; empty if it names none. The definer in an earlier listing
    /// may be outdated, because the object can be replaced at any time.
    pub fn definer(&self) -> String {
        static HEAD: LazyLock<Regex> = LazyLock::new(|| {
            let pattern = format!(r"\ACREATE (?:ALGORITHM=[A-Z]+ )?DEFINER=({QUOTED_NAME})@({QUOTED_NAME}) ");
            Regex::new(&pattern).expect("a valid pattern")
        });
        let unquoted = |name: &str| {
            let quote = &name[..1];
            name[1..name.len() - 1].replace(&quote.repeat(2), quote)
        };
        let names = HEAD.captures(&self.statement).map(|head| head.extract::<2>().1);
        names.map(|names| names.map(unquoted).join("@")).unwrap_or_default()
    }
}

/// An account with its privileges on the job's schemas, including those granted through roles. Global and administrative
/// privileges are excluded.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountDefinition {
    pub account: ServerObject,
    pub plugin: String,
    /// The hash of the password.
    pub authentication: Vec<u8>,
    /// `ssl_type` of `mysql.user`.
    pub tls: String,
    /// The required cipher, issuer and subject; empty if there is no such requirement.
    pub tls_details: [String; 3],
    pub is_locked: bool,
    pub is_expired: bool,
    pub connections_max: u32,
    pub grants: Vec<SchemaGrant>,
    /// The roles that are granted to the account, each with whether it is active at login.
    pub roles: BTreeMap<String, bool>,
}

/// Omits the password hash.
impl fmt::Debug for AccountDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "definition of {}", self.account)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaGrant {
    pub schema: String,
    /// `TABLE`, `FUNCTION` or `PROCEDURE`, and its name; `None` for the whole schema.
    pub object: Option<(String, String)>,
    pub column: Option<String>,
    pub privilege: String,
}

impl SchemaGrant {
    fn includes(&self, other: &Self) -> bool {
        let has_object = self.object == other.object && (self.column.is_none() || self.column == other.column);
        (&self.schema, &self.privilege) == (&other.schema, &other.privilege) && (self.object.is_none() || has_object)
    }
}

impl AccountDefinition {
    /// Describes the account's privileges, for use in a message.
    pub fn describe_privileges(&self) -> String {
        describe_grants(&self.grants).unwrap_or_else(|| "no rights".to_owned())
    }

    /// Checks that the target's account of this name can do everything that this one can. Returns a remark, which may be empty, or
    /// what the target's account lacks.
    pub fn verify(&self, target: &Self) -> Result<String, String> {
        let lacking = self
            .grants
            .iter()
            .filter(|grant| !target.grants.iter().any(|own| own.includes(grant)));
        if let Some(lacking) = describe_grants(lacking) {
            return Err(format!("on the target, it lacks {lacking}"));
        }
        let inactive = target
            .roles
            .iter()
            .filter(|(_, is_active)| !**is_active)
            .map(|(role, _)| role);
        if let Some(role) = inactive.clone().find(|role| self.roles.get(*role) == Some(&true)) {
            return Err(format!("on the target, {} is not one of its default roles", one_line(role)));
        }
        if target.is_locked && !self.is_locked || target.is_expired && !self.is_expired {
            return Err("on the target, it is locked or its password has expired".to_owned());
        }
        let mut remarks: Vec<String> = inactive
            .filter(|role| !self.roles.contains_key(*role))
            .map(|role| {
                format!(
                    "on the target, it gets the privileges of {} only with SET ROLE",
                    one_line(role)
                )
            })
            .collect();
        if (&self.plugin, &self.authentication) != (&target.plugin, &target.authentication) {
            remarks.push("the password hashes differ, possibly only in their salt, so test the login on the target".to_owned());
        }
        Ok(remarks.join("; "))
    }
}

/// `None` if there is no grant.
fn describe_grants<'a>(grants: impl IntoIterator<Item = &'a SchemaGrant>) -> Option<String> {
    let mut by_object = BTreeMap::<String, BTreeSet<&str>>::new();
    for grant in grants {
        let object = grant.object.as_ref().map_or("*", |(_, name)| name);
        by_object
            .entry(format!("{}.{object}", grant.schema))
            .or_default()
            .insert(&grant.privilege);
    }
    let mut rights = by_object
        .into_iter()
        .map(|(object, privileges)| format!("{} on {}", privileges.into_iter().join(", "), one_line(&object)));
    Some(rights.join("; ")).filter(|rights| !rights.is_empty())
}

/// Evidence that the old source of a switched job still accepts writes, although the cut-over closed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceViolation {
    /// True if a write was detected; false if the server was only found to be writable.
    pub is_write: bool,
    pub text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definer_is_read_from_the_header_only() {
        for (statement, definer) in [
            ("CREATE ALGORITHM=MERGE DEFINER=`a``b`@`%` VIEW `v`", "a`b@%"),
            ("CREATE DEFINER=\"a\"@\"h\" PROCEDURE \"p\"() DO 1", "a@h"),
            ("CREATE PROCEDURE `p`() DO 'CREATE DEFINER=`a`@`%` '", ""),
        ] {
            let definition = ObjectDefinition {
                object: ServerObject {
                    kind: ObjectKind::Procedure,
                    scope: "shop".into(),
                    name: "p".into(),
                    table: None,
                },
                settings: Vec::new(),
                statement: statement.into(),
            };
            assert_eq!(definition.definer(), definer);
        }
    }
}
