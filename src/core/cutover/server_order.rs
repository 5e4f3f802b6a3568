//! What a peer asks another one to do on a server that only the other reaches, and the answer.
//!
//! Sent by `actors::requests::remote_server`, carried out by `mysql::cutover`. Every order may be repeated, and may arrive late.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::ids::{JobId, JobInstanceId};
use crate::core::printable::one_line;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::table::schema::TableName;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerOrder {
    /// Do nothing but answer.
    Inspect,
    /// Answer with a [`Survey`] of these schemas.
    Survey(Vec<String>),
    /// Answer with the definition of a stored program.
    Show(ServerObject),
    /// Create an account unless it is there.
    CreateAccount(Box<AccountDefinition>),
    /// Answer with the next AUTO_INCREMENT values in these schemas.
    ReadCounters(Vec<String>),
    /// Raise those that are lower.
    RaiseCounters(Vec<(TableName, u64)>),
    /// Answer whether an open transaction may have written to these schemas.
    FindWriters(Vec<String>),
    /// Answer with an account and its rights on these schemas.
    ShowAccount(ServerObject, Vec<String>),
    /// Create a stored program unless it is there. An event is created disabled.
    Create(ObjectDefinition),
    /// Make a trigger on an empty copy of its table, and drop both again.
    TryTrigger(ObjectDefinition),
    /// Make the cut-over's row, which shows that it can be written.
    Prepare(CutoverTerms),
    /// On the source: hold the writes, unless the cut-over is decided.
    Hold(CutoverTerms),
    /// On the source: decide for the cut-over, unless it is decided or the server has executed more than this.
    Commit(CutoverTerms, GtidSet),
    /// On the source: decide against the cut-over and take writes again, unless it is decided.
    Abort(CutoverTerms),
    /// On the target: shut the fence of this job for good, so that a peer which has missed the cut-over cannot run it again.
    Retire(JobId, JobInstanceId),
    /// On the target: answer with what it had executed when this was first asked. The failback job begins there.
    MarkStart(CutoverTerms),
    /// On the target: let applications write and events run, once.
    Open(CutoverTerms),
}

impl ServerOrder {
    /// The name in the audit.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Inspect
            | Self::Survey(_)
            | Self::Show(_)
            | Self::ShowAccount(..)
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

    /// The schemas that the order reads or changes.
    pub fn schemas(&self) -> Vec<&str> {
        match self {
            Self::Inspect | Self::Retire(..) => Vec::new(),
            Self::Survey(schemas) | Self::ReadCounters(schemas) | Self::FindWriters(schemas) | Self::ShowAccount(_, schemas) => {
                schemas.iter().map(String::as_str).collect()
            }
            Self::RaiseCounters(counters) => counters.iter().map(|(table, _)| table.schema.as_str()).collect(),
            Self::Show(object)
            | Self::Create(ObjectDefinition { object, .. })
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

    /// Whether the order handles code or credentials, whose effects no list of schemas can confine.
    pub fn is_unconfined(&self) -> bool {
        matches!(
            self,
            Self::Create(_) | Self::CreateAccount(_) | Self::TryTrigger(_) | Self::ShowAccount(..)
        )
    }
}

/// What both servers must know of a cut-over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverTerms {
    /// Names it among all cut-overs of all jobs. Those of one instance of a job differ only after the last `/`.
    pub id: String,
    /// False with `--wait-for-quiet`.
    pub holds_writes: bool,
    /// If so, a source that is read-only before the hold was closed by somebody else.
    pub was_source_writable: bool,
    /// A job will write to the old source afterwards.
    pub has_failback: bool,
    /// The source is also put into `offline_mode`.
    pub uses_offline_mode: bool,
    /// The events that stop on the source and start on the target.
    pub events: Vec<ServerObject>,
}

/// The server after the order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAnswer {
    pub server_uuid: String,
    pub address: (String, u16),
    /// `read_only` is off.
    pub is_writable: bool,
    pub is_offline: bool,
    /// `gtid_executed`.
    pub executed: GtidSet,
    /// Whether the cut-over is committed; `None` if it is not decided, or the order was not about that.
    pub is_committed: Option<bool>,
    /// Empty unless it was asked for.
    pub survey: Survey,
    /// `None` unless it was asked for.
    pub definition: Option<ObjectDefinition>,
    /// `None` unless it was asked for.
    pub account: Option<Box<AccountDefinition>>,
    pub counters: Vec<(TableName, u64)>,
    pub has_writers: bool,
}

/// What a server has beside tables, and what the job's account may do there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The objects in the schemas, and all accounts.
    pub objects: Vec<ServerObject>,
    /// The enabled events, and the accounts that use the schemas.
    pub active: Vec<ServerObject>,
    /// The base tables in the schemas.
    pub tables: Vec<TableName>,
    /// The accounts that may write to the schemas and that `read_only` does not stop, other than the job's own.
    pub privileged: Vec<String>,
    /// Those of them that are connected.
    pub connected: Vec<String>,
    /// The stored programs through which any account can write to the schemas in spite of `read_only`.
    pub unfenced: Vec<ServerObject>,
    /// The programs in the schemas whose definer has SYSTEM_USER, which the job's account lacks.
    pub protected: Vec<ServerObject>,
    /// It is a member of a replication group, whose elections change `super_read_only`.
    pub is_group_member: bool,
    /// It ignores SET PERSIST when it starts.
    pub ignores_persisted: bool,
    /// The active authentication plugins, each with the accounts that use it.
    pub plugins: BTreeMap<String, Vec<ServerObject>>,
    /// The account sees all of these.
    pub sees_all: bool,
    /// It may set `read_only`, and write in spite of it.
    pub may_hold: bool,
    /// It may create programs in the name of others.
    pub may_define: bool,
    pub may_create_accounts: bool,
    /// MySQL's own replication writes to the server.
    pub is_replica: bool,
}

/// The kinds of objects, in the order in which they are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectKind {
    Function,
    Procedure,
    View,
    User,
    Event,
    Trigger,
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// Something on a server that a job does not replicate.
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
        let (scope, name) = (one_line(&self.scope), one_line(&self.name));
        match self.kind {
            ObjectKind::User => write!(f, "account {name}@{scope}"),
            kind => write!(f, "{kind} {scope}.{name}"),
        }
    }
}

/// A stored program. This is the only SQL text in an order, and the target accepts nothing but one CREATE of that very object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectDefinition {
    pub object: ServerObject,
    /// The session variables under which it was created, with their values.
    pub settings: Vec<(String, String)>,
    pub statement: String,
}

/// An account with its rights on the job's schemas, including those through roles. Global and administrative rights are not part of it.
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
}

/// Leaves the hash of the password out.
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

impl AccountDefinition {
    /// Returns its rights, for a sentence.
    pub fn rights(&self) -> String {
        let mut by_object = BTreeMap::<String, BTreeSet<&str>>::new();
        for grant in &self.grants {
            let object = grant.object.as_ref().map_or("*", |(_, name)| name);
            by_object
                .entry(format!("{}.{object}", grant.schema))
                .or_default()
                .insert(&grant.privilege);
        }
        let rights = by_object
            .into_iter()
            .map(|(object, privileges)| format!("{} on {}", Vec::from_iter(privileges).join(", "), one_line(&object)));
        Some(Vec::from_iter(rights).join("; "))
            .filter(|rights| !rights.is_empty())
            .unwrap_or_else(|| "no rights".to_owned())
    }
}
