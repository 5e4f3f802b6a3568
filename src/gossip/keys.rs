//! What peers publish by gossip: every key, its encoding and its limits, in one place.
//!
//! `membership` publishes the facts made here, `view` reads them back from others. Values are short text: gossip sends a
//! whole value in one packet and stops for ever at one that does not fit, so a long one is refused here. Additive:
//! a new key must have a meaning when it is absent, because a rolling upgrade mixes versions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::core::ids::{Generation, JobName, NodeId};
use crate::core::job::spec::Task;
use crate::core::job::task_report::TaskBrief;
use crate::core::member::TaskCounts;
use crate::gossip::error::GossipError;

/// Maximum bytes of one value. A value of 64 KiB blocks gossip for ever (measured); an eighth of that leaves room for the digest.
pub const VALUE_BYTES_MAX: usize = 8 * 1024;
/// Most bytes of all keys and values of one peer: they fit one packet of 64 KiB after compression.
pub const TOTAL_BYTES_MAX: usize = 64 * 1024;
/// Most bytes of the state of one task: 60 tasks fit beside everything else.
pub const TASK_BYTES_MAX: usize = 1024;

const _: () = assert!(TASK_BYTES_MAX <= VALUE_BYTES_MAX && VALUE_BYTES_MAX < TOTAL_BYTES_MAX);

const NAME: &str = "name";
const DATACENTER: &str = "datacenter";
const CLASS: &str = "class";
const META: &str = "meta";
const ATTRIBUTES: &str = "attributes";
const VERSION: &str = "version";
const ADMIN: &str = "admin";
const HTTP: &str = "http";
const CAPACITY: &str = "capacity";
const DRAINING: &str = "draining";
const LEAVING: &str = "leaving";
const REACH: &str = "reach";
const CLUSTER_KEY: &str = "cluster_key";
const PEER_KEY: &str = "peer_key";
const TABLE: &str = "table";
const ACCESS: &str = "access";
const TASKS: &str = "tasks";
const FORGOTTEN: &str = "forgotten";
const TASK: &str = "task.";

/// Peers that are gone for good, each with the last order about it. Of two the greater one counts.
pub type ForgottenPeers = BTreeMap<NodeId, ForgetOrder>;

/// An operator's order to take a peer off the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForgetOrder(
    /// The last generation that the order covers. A later one counts as a new peer.
    pub Generation,
    /// When the order was given, in milliseconds since 1970. If the peer turns out to be alive after that, it takes a new order.
    pub u64,
);

/// Maximum number of forgotten peers that one peer publishes. At about 60 bytes each they stay below the limit of a value.
pub const FORGOTTEN_MAX: usize = 64;

/// Facts that stay as they are while a peer runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub name: String,
    pub datacenter: String,
    /// A class that the operator chooses freely.
    pub class: String,
    /// Free tags.
    pub meta: BTreeMap<String, String>,
    /// Fingerprinted facts.
    pub attributes: BTreeMap<String, String>,
    pub version: String,
    pub admin: String,
    pub http: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaving {
    /// It does not come back by itself.
    ForGood,
    /// A signal or an error ends it, and no operator took it out of service.
    Unplanned,
    /// It starts again at once, for an upgrade.
    Restart,
}

/// One running task as its peer publishes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFact {
    pub job: JobName,
    pub kind: Task,
    /// The state of the task, which travels as JSON. `None` if another version wrote it in a form that this one cannot read.
    pub brief: Option<TaskBrief>,
}

/// What a peer changes about itself while it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// Most tasks it takes.
    Capacity(u32),
    Draining(bool),
    Leaving(Leaving),
    /// Addresses of the databases it reached lately; `core::placement::reach` bounds them.
    Reach(BTreeSet<String>),
    /// Fingerprint of the cluster key that it uses: shows which peers have taken up a rotation.
    ClusterKey(String),
    /// Whether its key file is a peer key instead of the cluster key.
    HasPeerKey(bool),
    /// Hash of its whole job table.
    TableRoot(String),
    /// Peers that an operator took off the list here, each with the start that is meant.
    Forgotten(ForgottenPeers),
    /// Hash of its tokens and of what it knows of the audit.
    AccessRoot(String),
    Tasks(TaskCounts),
    Task(TaskFact),
}

/// Everything read from one peer's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishedFacts {
    /// What does not change.
    pub profile: Profile,
    /// Most tasks it takes.
    pub capacity: u32,
    pub is_draining: bool,
    pub leaving: Option<Leaving>,
    /// Addresses of the databases it reached lately.
    pub reach: BTreeSet<String>,
    /// Fingerprint of its cluster key; empty if it has not published one.
    pub cluster_key: String,
    /// Whether its key file is a peer key instead of the cluster key.
    pub has_peer_key: bool,
    /// Hash of its job table; `None` if it has not published one yet.
    pub table_root: Option<String>,
    /// Peers that an operator took off the list there.
    pub forgotten: ForgottenPeers,
    /// Hash of its tokens and audit; `None` if it has not published one yet.
    pub access_root: Option<String>,
    pub counts: TaskCounts,
    pub tasks: Vec<TaskFact>,
}

impl Profile {
    pub fn encode(&self) -> BTreeMap<String, String> {
        let json = |map: &BTreeMap<String, String>| serde_json::to_string(map).expect("a map of strings serializes");
        BTreeMap::from([
            (NAME.to_owned(), self.name.clone()),
            (DATACENTER.to_owned(), self.datacenter.clone()),
            (CLASS.to_owned(), self.class.clone()),
            (META.to_owned(), json(&self.meta)),
            (ATTRIBUTES.to_owned(), json(&self.attributes)),
            (VERSION.to_owned(), self.version.clone()),
            (ADMIN.to_owned(), self.admin.clone()),
            (HTTP.to_owned(), self.http.clone()),
        ])
    }
}

impl Fact {
    pub fn encode(&self) -> (String, String) {
        match self {
            Self::Capacity(capacity) => (CAPACITY.to_owned(), capacity.to_string()),
            Self::Draining(is_draining) => (DRAINING.to_owned(), is_draining.to_string()),
            Self::Leaving(leaving) => (LEAVING.to_owned(), leaving.as_str().to_owned()),
            Self::HasPeerKey(has) => (PEER_KEY.to_owned(), has.to_string()),
            Self::ClusterKey(fingerprint) => (CLUSTER_KEY.to_owned(), fingerprint.clone()),
            Self::Reach(reach) => {
                let json = serde_json::to_string(reach).expect("a list of strings serializes");
                (REACH.to_owned(), json)
            }
            Self::TableRoot(hash) => (TABLE.to_owned(), hash.clone()),
            Self::Forgotten(peers) => {
                let json = serde_json::to_string(peers).expect("a map of texts and numbers serializes");
                (FORGOTTEN.to_owned(), json)
            }
            Self::AccessRoot(hash) => (ACCESS.to_owned(), hash.clone()),
            Self::Tasks(counts) => (TASKS.to_owned(), format!("{} {}", counts.source, counts.sink)),
            Self::Task(task) => {
                let json = serde_json::to_string(&task.brief).expect("a brief has only text keys");
                (task_key(&task.job, task.kind), json)
            }
        }
    }
}

impl Leaving {
    /// Whether no restart is announced.
    pub fn is_final(self) -> bool {
        self != Self::Restart
    }

    /// A restart, or for good.
    pub fn of(is_restart: bool) -> Self {
        if is_restart { Self::Restart } else { Self::ForGood }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::ForGood => "left",
            Self::Unplanned => "unplanned",
            Self::Restart => "restart",
        }
    }

    /// A value that is not known here still means that the peer leaves.
    fn parse(text: &str) -> Self {
        [Self::Restart, Self::Unplanned]
            .into_iter()
            .find(|known| known.as_str() == text)
            .unwrap_or(Self::ForGood)
    }
}

/// Returns the key of one task, `task.<job>.<kind>`; names of jobs hold no dot.
pub fn task_key(job: &JobName, kind: Task) -> String {
    format!("{TASK}{job}.{}", kind.as_str())
}

fn task_of(key: &str) -> Option<(JobName, Task)> {
    let (job, kind) = key.strip_prefix(TASK)?.rsplit_once('.')?;
    let kind = [Task::Source, Task::Sink].into_iter().find(|known| known.as_str() == kind)?;
    Some((JobName(job.to_owned()), kind))
}

/// Refuses a key or value that gossip could not carry.
pub fn check(key: &str, value: &str) -> Result<(), GossipError> {
    if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(GossipError::BadKey { key: key.to_owned() });
    }
    let expected = if key.starts_with(TASK) {
        TASK_BYTES_MAX
    } else {
        VALUE_BYTES_MAX
    };
    if value.len() > expected {
        return Err(GossipError::ValueTooLong {
            key: key.to_owned(),
            found: value.len(),
            expected,
        });
    }
    Ok(())
}

/// Refuses a set of facts that gossip could not carry.
pub fn check_total(own: &BTreeMap<String, String>) -> Result<(), GossipError> {
    let found: usize = own.iter().map(|(key, value)| key.len() + value.len()).sum();
    if found > TOTAL_BYTES_MAX {
        return Err(GossipError::TotalTooLong {
            found,
            expected: TOTAL_BYTES_MAX,
        });
    }
    Ok(())
}

/// Reads a peer's keys. `None` if its profile has not arrived whole; unknown keys are skipped, an unreadable value
/// counts as its default.
pub fn decode(pairs: &BTreeMap<String, String>) -> Option<PublishedFacts> {
    let text = |key: &str| pairs.get(key).cloned();
    let map = |key: &str| pairs.get(key).map(|json| serde_json::from_str(json).unwrap_or_default());
    let profile = Profile {
        name: text(NAME)?,
        datacenter: text(DATACENTER)?,
        class: text(CLASS)?,
        meta: map(META)?,
        attributes: map(ATTRIBUTES)?,
        version: text(VERSION)?,
        admin: text(ADMIN)?,
        http: text(HTTP)?,
    };
    let task = |(key, json): (&String, &String)| {
        let (job, kind) = task_of(key)?;
        let brief = serde_json::from_str(json).ok();
        Some(TaskFact { job, kind, brief })
    };
    Some(PublishedFacts {
        profile,
        capacity: pairs.get(CAPACITY)?.parse().unwrap_or_default(),
        is_draining: pairs.get(DRAINING).is_some_and(|value| value == "true"),
        leaving: pairs.get(LEAVING).map(|text| Leaving::parse(text)),
        reach: pairs
            .get(REACH)
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default(),
        has_peer_key: text(PEER_KEY).is_some_and(|text| text == "true"),
        cluster_key: text(CLUSTER_KEY).unwrap_or_default(),
        table_root: text(TABLE),
        forgotten: pairs
            .get(FORGOTTEN)
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default(),
        access_root: text(ACCESS),
        counts: pairs.get(TASKS).map(|value| counts_of(value)).unwrap_or_default(),
        tasks: pairs.iter().filter_map(task).collect(),
    })
}

fn counts_of(value: &str) -> TaskCounts {
    let mut numbers = value.split(' ').map(|number| number.parse().unwrap_or_default());
    TaskCounts {
        source: numbers.next().unwrap_or_default(),
        sink: numbers.next().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ids::Epoch;

    fn profile() -> Profile {
        Profile {
            name: "sh-1".into(),
            datacenter: "shanghai".into(),
            class: String::new(),
            meta: [("rack".to_owned(), "r \"1\"".to_owned())].into(),
            attributes: [("kernel.name".to_owned(), "linux".to_owned())].into(),
            version: "0.1.0".into(),
            admin: "10.0.0.1:7701".into(),
            http: "10.0.0.1:7702".into(),
        }
    }

    fn task(job: &str, kind: Task) -> TaskFact {
        TaskFact {
            job: JobName(job.into()),
            kind,
            brief: Some(TaskBrief {
                epoch: Epoch(4),
                ..TaskBrief::default()
            }),
        }
    }

    #[test]
    fn what_a_peer_publishes_is_read_back() {
        let facts = [
            Fact::Capacity(32),
            Fact::Draining(true),
            Fact::Leaving(Leaving::Restart),
            Fact::Reach(["10.0.0.9:3306".to_owned()].into()),
            Fact::ClusterKey("12ab".into()),
            Fact::HasPeerKey(true),
            Fact::TableRoot("ab".into()),
            Fact::Forgotten([(NodeId("gone".into()), ForgetOrder(Generation(3), 7))].into()),
            Fact::Tasks(TaskCounts { source: 1, sink: 2 }),
            Fact::Task(task("a-b_c", Task::Sink)),
            Fact::Task(task("a-b_c", Task::Source)),
        ];
        let mut pairs = profile().encode();
        pairs.extend(facts.iter().map(Fact::encode));
        assert_eq!(
            decode(&pairs),
            Some(PublishedFacts {
                profile: profile(),
                capacity: 32,
                is_draining: true,
                leaving: Some(Leaving::Restart),
                reach: ["10.0.0.9:3306".to_owned()].into(),
                cluster_key: "12ab".into(),
                has_peer_key: true,
                table_root: Some("ab".into()),
                forgotten: [(NodeId("gone".into()), ForgetOrder(Generation(3), 7))].into(),
                access_root: None,
                counts: TaskCounts { source: 1, sink: 2 },
                tasks: vec![task("a-b_c", Task::Sink), task("a-b_c", Task::Source)],
            })
        );
    }

    #[test]
    fn a_profile_in_parts_is_not_a_peer_yet() {
        let mut whole = profile().encode();
        whole.extend([Fact::Capacity(1).encode()]);
        assert!(decode(&whole).is_some());
        for key in whole.keys() {
            let mut part = whole.clone();
            part.remove(key);
            assert_eq!(decode(&part), None, "without {key}");
        }
    }

    #[test]
    fn keys_and_values_of_a_newer_version_do_no_harm() {
        let mut pairs = profile().encode();
        for (key, value) in [
            ("capacity", "many"),
            ("tasks", "x"),
            ("task.orders.mirror", "{}"),
            ("leaving", "sideways"),
            ("reach", "{}"),
            ("future", "1"),
        ] {
            pairs.insert(key.into(), value.into());
        }
        let facts = decode(&pairs).expect("the profile is whole");
        assert_eq!(
            (facts.capacity, facts.counts, facts.tasks.len()),
            (0, TaskCounts::default(), 0)
        );
        assert_eq!(facts.leaving, Some(Leaving::ForGood));
    }

    #[test]
    fn a_brief_travels_as_plain_json() {
        let (key, value) = Fact::Task(task("orders", Task::Sink)).encode();
        assert_eq!(key, "task.orders.sink");
        assert_eq!(
            value,
            r#"{"incarnation":0,"epoch":4,"phase":"starting","lag_ms":null,"rows_per_s":0,"error":null}"#
        );
    }

    #[test]
    fn a_task_whose_brief_is_unreadable_is_still_listed() {
        let mut pairs = profile().encode();
        pairs.extend([Fact::Capacity(1).encode()]);
        pairs.insert("task.orders.sink".into(), r#"{"phase":"future"}"#.into());
        let listed = TaskFact {
            brief: None,
            ..task("orders", Task::Sink)
        };
        assert_eq!(decode(&pairs).expect("the profile is whole").tasks, [listed]);
    }

    #[test]
    fn what_gossip_cannot_carry_is_refused() {
        assert!(check("meta", &"x".repeat(VALUE_BYTES_MAX)).is_ok());
        assert!(check("meta", &"x".repeat(VALUE_BYTES_MAX + 1)).is_err());
        assert!(check("task.a.sink", &"x".repeat(TASK_BYTES_MAX + 1)).is_err());
        assert!(check("größe", "1").is_err());
        assert!(check("", "1").is_err());
        let many: BTreeMap<String, String> = (0..9).map(|n| (format!("k{n}"), "x".repeat(VALUE_BYTES_MAX))).collect();
        assert!(check_total(&many).is_err());
    }
}
