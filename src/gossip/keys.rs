//! The keys that peers publish by gossip, with their encodings and limits.
//!
//! `membership` publishes the facts built here, and `view` reads those of other peers. Values are short text. Gossip sends each
//! value in one packet and stalls permanently on a value that does not fit, so long values are rejected here. When you add a key,
//! define what its absence means, because older peers do not publish it during a rolling upgrade.

use std::collections::{BTreeMap, BTreeSet};

use peer_cluster::job_table::TaskBrief;
use peer_cluster::membership::member::TaskCounts;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{Generation, JobName, NodeId};
use peer_replication::job::Task;
use peer_replication::secret::SecretInventory;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum size of one value. In tests, a 64 KiB value blocked gossip permanently. This limit is an eighth of that size, which
/// leaves room in the packet for the gossip digest.
pub const VALUE_BYTES_MAX: usize = 8 * 1024;
/// Maximum total size of one peer's keys and values, so that they fit in one 64 KiB packet after compression.
pub const TOTAL_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of one task's published state. It leaves room for 60 tasks in addition to the other facts. A usual
/// task needs 200 bytes, or 400 with an error, so that the default capacity fits.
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
const UNREACHABLE: &str = "unreachable";
const SECRETS: &str = "secrets";
const CLUSTER_KEY: &str = "cluster_key";
const PEER_KEY: &str = "peer_key";
const TABLE: &str = "table";
const ACCESS: &str = "access";
const TASKS: &str = "tasks";
const FORGOTTEN: &str = "forgotten";
const TASK: &str = "task.";

/// Peers removed with `peer node forget`, each with its latest forget request. When merging, the greater request wins.
pub type ForgottenPeers = BTreeMap<NodeId, ForgetRequest>;

/// An operator's request to remove a peer from the member list (`peer node forget`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForgetRequest(
    /// The last generation that the request covers. A later generation counts as a new peer.
    pub Generation,
    /// When the request was made, in milliseconds since 1970. If the peer is seen alive afterwards, a new request is needed to
    /// remove it.
    pub u64,
);

/// Maximum number of forgotten peers that one peer publishes. At about 60 bytes per peer, the list stays below `VALUE_BYTES_MAX`.
pub const FORGOTTEN_MAX: usize = 64;

/// Maximum number of unreachable peers that one peer publishes. At 35 bytes per peer, the list stays below `VALUE_BYTES_MAX`.
const UNREACHABLE_MAX: usize = 230;

/// Facts that do not change while a peer runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub name: String,
    pub datacenter: String,
    /// An operator-defined class, for placement constraints.
    pub class: String,
    /// Operator-defined tags.
    pub meta: BTreeMap<String, String>,
    /// Automatically detected attributes of the machine.
    pub attributes: BTreeMap<String, String>,
    pub version: String,
    pub admin: String,
    pub http: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Departure {
    /// The peer is leaving permanently.
    #[strum(serialize = "left")]
    Permanent,
    /// The peer is stopping because of a signal or an error, without an operator having taken it out of service.
    Unplanned,
    /// The peer will restart immediately, for example for an upgrade.
    Restart,
}

/// One running task as its peer publishes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFact {
    pub job: JobName,
    pub kind: Task,
    /// The task's state, transmitted as JSON. `None` if it was published by another program version in a format that this version
    /// cannot parse.
    pub brief: Option<TaskBrief>,
}

/// A published fact that can change while a peer runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// Maximum number of tasks that the peer accepts.
    Capacity(u32),
    Draining(bool),
    Leaving(Departure),
    /// Addresses of the databases that the peer reached recently. `peer_cluster::placement::reach` limits their number.
    Reach(BTreeSet<String>),
    /// The live peers with which the peer has no working connection.
    Unreachable(BTreeSet<NodeId>),
    /// The secrets that the peer holds; `None` if it cannot list them.
    Secrets(Option<SecretInventory>),
    /// Fingerprint of the peer's cluster key. It shows which peers have loaded a rotated key.
    ClusterKey(String),
    /// Whether the peer's key file contains a peer key instead of the cluster key.
    HasPeerKey(bool),
    /// Hash of the peer's whole job table.
    TableRoot(String),
    /// Peers that an operator removed by running `peer node forget` on this peer, each with its forget request.
    Forgotten(ForgottenPeers),
    /// Hash of the peer's tokens and audit log state.
    AccessRoot(String),
    Tasks(TaskCounts),
    Task(TaskFact),
}

/// The decoded facts of one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishedFacts {
    /// The facts that do not change while the peer runs.
    pub profile: Profile,
    /// Maximum number of tasks that the peer accepts.
    pub capacity: u32,
    pub is_draining: bool,
    pub leaving: Option<Departure>,
    /// Addresses of the databases that the peer reached recently.
    pub reach: BTreeSet<String>,
    /// The live peers with which the peer has no working connection.
    pub unreachable: BTreeSet<NodeId>,
    /// The secrets that the peer holds. `None` if they are unknown.
    pub secrets: Option<SecretInventory>,
    /// Fingerprint of the peer's cluster key. Empty if none was published.
    pub cluster_key: String,
    /// Whether the peer's key file contains a peer key instead of the cluster key.
    pub has_peer_key: bool,
    /// Hash of the peer's job table. `None` if not yet published.
    pub table_root: Option<String>,
    /// Peers that an operator removed by running `peer node forget` on the publishing peer.
    pub forgotten: ForgottenPeers,
    /// Hash of the peer's tokens and audit log state. `None` if not yet published.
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
            Self::Leaving(leaving) => (LEAVING.to_owned(), leaving.to_string()),
            Self::HasPeerKey(has) => (PEER_KEY.to_owned(), has.to_string()),
            Self::ClusterKey(fingerprint) => (CLUSTER_KEY.to_owned(), fingerprint.clone()),
            Self::Reach(reach) => {
                let json = serde_json::to_string(reach).expect("a list of strings serializes");
                (REACH.to_owned(), json)
            }
            Self::Unreachable(peers) => {
                let listed: Vec<&NodeId> = peers.iter().take(UNREACHABLE_MAX).collect();
                let json = serde_json::to_string(&listed).expect("a list of strings serializes");
                (UNREACHABLE.to_owned(), json)
            }
            Self::Secrets(secrets) => {
                let digits = secrets.as_ref().map(SecretInventory::encode);
                let digits = digits.filter(|digits| digits.len() <= VALUE_BYTES_MAX);
                (SECRETS.to_owned(), digits.unwrap_or_else(|| "unknown".to_owned()))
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

impl Departure {
    /// Returns whether the peer is leaving without an announced restart.
    pub fn is_final(self) -> bool {
        self != Self::Restart
    }

    /// Returns `Restart` if `is_restart` is true, and `Permanent` otherwise.
    pub fn of(is_restart: bool) -> Self {
        if is_restart { Self::Restart } else { Self::Permanent }
    }

    /// Parses a published value. An unknown value still means that the peer is leaving.
    fn parse(text: &str) -> Self {
        text.parse().unwrap_or(Self::Permanent)
    }
}

/// Returns the gossip key of a task, `task.<job>.<kind>`. This is unambiguous because job names contain no dots.
pub fn task_key(job: &JobName, kind: Task) -> String {
    format!("{TASK}{job}.{}", kind.as_str())
}

fn task_of(key: &str) -> Option<(JobName, Task)> {
    let (job, kind) = key.strip_prefix(TASK)?.rsplit_once('.')?;
    let kind = [Task::Source, Task::Sink].into_iter().find(|known| known.as_str() == kind)?;
    Some((JobName(job.to_owned()), kind))
}

/// Rejects a key with invalid characters, or a value that is too long for gossip.
pub fn check(key: &str, value: &str) -> Result<(), Diagnostic> {
    if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Diagnostic::new(
            ErrorCode::GossipStateRejected,
            format!("gossip key `{key}`"),
            "characters other than printable ASCII",
            "printable ASCII",
            "rename the key",
        ));
    }
    let expected = if key.starts_with(TASK) {
        TASK_BYTES_MAX
    } else {
        VALUE_BYTES_MAX
    };
    if value.len() > expected {
        return Err(too_long(
            &format!("`{key}` of this peer"),
            value.len(),
            expected,
            "shorten the value in cluster.toml",
        ));
    }
    Ok(())
}

/// Rejects a set of facts whose total size exceeds `TOTAL_BYTES_MAX`.
pub fn check_total(own: &BTreeMap<String, String>) -> Result<(), Diagnostic> {
    let found: usize = own.iter().map(|(key, value)| key.len() + value.len()).sum();
    if found > TOTAL_BYTES_MAX {
        return Err(too_long(
            "the state that this peer publishes",
            found,
            TOTAL_BYTES_MAX,
            "reduce `meta` and `capacity` in cluster.toml",
        ));
    }
    Ok(())
}

fn too_long(object: &str, bytes: usize, bytes_max: usize, fix: &str) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::GossipStateRejected,
        object,
        format!("{bytes} bytes"),
        format!("at most {bytes_max} bytes"),
        fix,
    )
}

/// Decodes a peer's keys. Returns `None` until its profile has fully arrived. Unknown keys are skipped, and an unparsable value
/// is replaced by its default.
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
        leaving: pairs.get(LEAVING).map(|text| Departure::parse(text)),
        reach: json_or_default(pairs, REACH),
        unreachable: json_or_default(pairs, UNREACHABLE),
        secrets: pairs.get(SECRETS).and_then(|digits| SecretInventory::decode(digits)),
        has_peer_key: text(PEER_KEY).is_some_and(|text| text == "true"),
        cluster_key: text(CLUSTER_KEY).unwrap_or_default(),
        table_root: text(TABLE),
        forgotten: json_or_default(pairs, FORGOTTEN),
        access_root: text(ACCESS),
        counts: pairs.get(TASKS).map(|value| counts_of(value)).unwrap_or_default(),
        tasks: pairs.iter().filter_map(task).collect(),
    })
}

fn json_or_default<T: DeserializeOwned + Default>(pairs: &BTreeMap<String, String>, key: &str) -> T {
    pairs
        .get(key)
        .and_then(|json| serde_json::from_str(json).ok())
        .unwrap_or_default()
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
    use peer_replication::ids::Epoch;

    use super::*;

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
    fn published_facts_round_trip() {
        let facts = [
            Fact::Capacity(32),
            Fact::Draining(true),
            Fact::Leaving(Departure::Restart),
            Fact::Reach(["10.0.0.9:3306".to_owned()].into()),
            Fact::Unreachable([NodeId("far".into())].into()),
            Fact::Secrets(Some(SecretInventory::default())),
            Fact::ClusterKey("12ab".into()),
            Fact::HasPeerKey(true),
            Fact::TableRoot("ab".into()),
            Fact::Forgotten([(NodeId("gone".into()), ForgetRequest(Generation(3), 7))].into()),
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
                leaving: Some(Departure::Restart),
                reach: ["10.0.0.9:3306".to_owned()].into(),
                unreachable: [NodeId("far".into())].into(),
                secrets: Some(SecretInventory::default()),
                cluster_key: "12ab".into(),
                has_peer_key: true,
                table_root: Some("ab".into()),
                forgotten: [(NodeId("gone".into()), ForgetRequest(Generation(3), 7))].into(),
                access_root: None,
                counts: TaskCounts { source: 1, sink: 2 },
                tasks: vec![task("a-b_c", Task::Sink), task("a-b_c", Task::Source)],
            })
        );
    }

    #[test]
    fn inventory_that_does_not_fit_is_published_as_unknown() {
        let mut secrets = SecretInventory::default();
        (0..2000).for_each(|n| secrets.insert(&format!("s{n}"), []));
        let mut pairs = profile().encode();
        pairs.extend([Fact::Capacity(1).encode(), Fact::Secrets(Some(secrets)).encode()]);
        assert!(pairs.iter().all(|(key, value)| check(key, value).is_ok()));
        assert_eq!(decode(&pairs).expect("the profile is whole").secrets, None);
    }

    #[test]
    fn incomplete_profile_is_ignored() {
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
    fn unknown_keys_and_values_are_ignored() {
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
        assert_eq!(facts.leaving, Some(Departure::Permanent));
    }

    #[test]
    fn brief_is_encoded_as_json() {
        let (key, value) = Fact::Task(task("orders", Task::Sink)).encode();
        assert_eq!(key, "task.orders.sink");
        assert_eq!(
            value,
            r#"{"incarnation":0,"epoch":4,"phase":"starting","lag_ms":null,"rows_per_s":0,"error":null}"#
        );
    }

    #[test]
    fn task_whose_brief_is_unreadable_is_still_listed() {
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
    fn invalid_keys_and_values_are_rejected() {
        assert!(check("meta", &"x".repeat(VALUE_BYTES_MAX)).is_ok());
        assert!(check("meta", &"x".repeat(VALUE_BYTES_MAX + 1)).is_err());
        assert!(check("task.a.sink", &"x".repeat(TASK_BYTES_MAX + 1)).is_err());
        assert!(check("größe", "1").is_err());
        assert!(check("", "1").is_err());
        let many: BTreeMap<String, String> = (0..9).map(|n| (format!("k{n}"), "x".repeat(VALUE_BYTES_MAX))).collect();
        assert!(check_total(&many).is_err());
    }
}
