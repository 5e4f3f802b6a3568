//! What a peer asks another one to do on a server that only the other reaches, and the answer.
//!
//! Sent by `actors::requests::remote_server`, carried out by `mysql::cutover`. Every order may be repeated, and may arrive late.

use std::collections::BTreeMap;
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
    Show(ServerObject),
    /// Make an object unless it is there. An event is made disabled.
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
    Retire(CutoverTerms, JobId, JobInstanceId),
    /// On the target: answer with what it had executed when this was first asked. The way back begins there.
    MarkStart(CutoverTerms),
    /// On the target: let applications write and events run, once.
    Open(CutoverTerms),
}

/// What both servers must know of a cut-over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverTerms {
    /// Names it among all cut-overs of all jobs.
    pub id: String,
    /// The schema in which its row is kept.
    pub meta_schema: String,
    /// False with `--wait-for-quiet`.
    pub holds_writes: bool,
    /// A job will write to the old source afterwards.
    pub has_way_back: bool,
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
    /// `gtid_executed`.
    pub executed: GtidSet,
    /// Whether the cut-over is committed; `None` if it is not decided, or the order was not about that.
    pub is_committed: Option<bool>,
    /// Empty unless it was asked for.
    pub survey: Survey,
    /// `None` unless it was asked for.
    pub definition: Option<ObjectDefinition>,
}

/// What a server has beside tables, and what the job's account may do there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The objects in the schemas, and all accounts.
    pub objects: Vec<ServerObject>,
    /// The enabled events, and the accounts that use the schemas.
    pub active: Vec<ServerObject>,
    /// The connected accounts that `read_only` does not stop.
    pub privileged: Vec<String>,
    /// The active authentication plugins, each with the accounts that use it.
    pub plugins: BTreeMap<String, Vec<ServerObject>>,
    /// The account sees all of these.
    pub sees_all: bool,
    /// It may set `read_only`, and write in spite of it.
    pub may_hold: bool,
    /// It may make objects in the name of others.
    pub may_define: bool,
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

/// How an object is made. Debug leaves the statements out, since those of an account have the hash of its password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectDefinition {
    pub object: ServerObject,
    /// The session variables under which it was made, with their values.
    pub settings: Vec<(String, String)>,
    /// The CREATE statement with its definer, and behind that of an account its grants.
    pub statements: Vec<String>,
}

impl fmt::Debug for ObjectDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "definition of {}", self.object)
    }
}
