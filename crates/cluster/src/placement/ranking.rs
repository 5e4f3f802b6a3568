//! Which peers are eligible to run a task, in which order, and why the others are not.
//!
//! A pure function of one roster, so peers with the same roster compute the same ranking. If rosters differ, the worst outcome is
//! that a peer loses a race for the fence. Used by `actors::placement::placement_actor` for sinks, by the sink's owner for the
//! source, and by `status` for the table of reasons. Recent failures are passed in as a list, so no clock is needed. Constraints,
//! missing secrets and cut links exclude peers, preferences order them (affinity, then spread, then a binlog dump that can be
//! shared), and a rendezvous hash breaks ties.

use std::cmp::Reverse;

use itertools::Itertools;
use peer_replication::ids::NodeId;
use peer_replication::job::database::address;
use peer_replication::job::{Constraint, JobSpec, Task};
use peer_replication::text::matches_glob;
use peer_schema::stable_hash::hash64;
use serde::{Deserialize, Serialize};

use crate::membership::member::{Attributes, Member, MemberState};
use crate::placement::constraint::{CONSTRAINTS_MAX, Rule, compile};
use crate::placement::preference::Scorer;

/// Maximum weight of a peer, which is the number of hashes (tickets) computed for it in rendezvous hashing. A higher limit gives
/// finer shares but costs more hashing (a guess).
const WEIGHT_MAX: u32 = 64;
/// Maximum number of peers named in the message that no peer is eligible. The rest are only counted, but appear in the placement
/// table. A guess at what stays readable.
const NAMED_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Outcome {
    Eligible,
    /// The peer is eligible but ranks last, because the task failed there recently.
    Avoided,
    /// The peer is dead or has left the cluster.
    Dead,
    Draining,
    /// The job's datacenters or a constraint exclude the peer, or it lacks the task's secret.
    Excluded,
    Full,
    /// The peer has no working connection with the peer of the other task.
    Unreachable,
}

impl Outcome {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// One peer and the first rule it failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerVerdict {
    pub peer: NodeId,
    pub name: String,
    pub verdict: Outcome,
    /// The first rule that failed; empty when eligible.
    pub rule: String,
    /// Rendezvous score; larger is better. Decides between peers of equal affinity and spread.
    pub score: u64,
    /// Affinity score in thousandths, from -1000 to 1000; `None` if the task has no affinities.
    pub affinity: Option<i32>,
    /// Spread score in thousandths, from -1000 to 1000; `None` if the task has no spreads.
    pub spread: Option<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranking {
    /// The eligible peers, best first.
    pub eligible: Vec<(NodeId, u64)>,
    /// The verdict for every peer, in roster order.
    pub verdicts: Vec<PeerVerdict>,
    /// If no peer is eligible, the names of the peers that meet the task's requirements but do not respond.
    pub unresponsive: Vec<String>,
}

impl Ranking {
    /// Returns a peer's rank, where 0 is best; `None` if the peer is not eligible.
    pub fn rank_of(&self, id: &NodeId) -> Option<u32> {
        let at = self.eligible.iter().position(|(peer, _)| peer == id)?;
        Some(u32::try_from(at).unwrap_or(u32::MAX))
    }

    /// Returns whether the peer is known to meet the task's rules, even if it cannot start the task now.
    pub fn meets_rules(&self, id: &NodeId) -> bool {
        let is_suitable = |outcome| {
            matches!(
                outcome,
                Outcome::Eligible | Outcome::Avoided | Outcome::Full | Outcome::Unreachable
            )
        };
        self.verdicts.iter().any(|one| one.peer == *id && is_suitable(one.verdict))
    }

    /// Returns whether no peer is eligible, and a peer that meets the task's requirements cannot be reached.
    pub fn is_cut_off(&self) -> bool {
        let has_unreachable = self.verdicts.iter().any(|verdict| verdict.verdict == Outcome::Unreachable);
        self.eligible.is_empty() && (has_unreachable || !self.unresponsive.is_empty())
    }

    /// Explains why no peer is eligible, by listing each peer with its reason. If a suitable peer cannot be reached, the peers
    /// that could never run the task are left out, because they would suggest the wrong cause.
    pub fn unplaced_reason(&self, task: Task) -> String {
        let words: &[Outcome] = if self.is_cut_off() {
            &[Outcome::Unreachable, Outcome::Full, Outcome::Draining]
        } else {
            &[Outcome::Excluded, Outcome::Full, Outcome::Draining, Outcome::Dead]
        };
        let of_word = |word| self.verdicts.iter().filter(move |verdict| verdict.verdict == word);
        let out = words.iter().copied().flat_map(of_word);
        let mut listed: Vec<String> = out
            .map(|verdict| format!("{} {} ({})", verdict.name, verdict.verdict.as_str(), verdict.rule))
            .collect();
        let more = listed.len().saturating_sub(NAMED_MAX);
        listed.truncate(NAMED_MAX);
        if more > 0 {
            listed.push(format!("and {more} more"));
        }
        if !self.unresponsive.is_empty() {
            let names = self.unresponsive.iter().take(NAMED_MAX).join(" or ");
            let down = if self.unresponsive.len() == 1 {
                "that peer is"
            } else {
                "those peers are"
            };
            let cut = format!(
                "cannot reach {names} to run the {} task: the link is cut, or {down} down",
                task.as_str()
            );
            return [cut].iter().chain(&listed).join("; ");
        }
        let listed = if listed.is_empty() {
            "no peers are known".to_owned()
        } else {
            listed.join(", ")
        };
        format!("no peer is eligible to run the {} task: {listed}", task.as_str())
    }
}

/// Inputs to a ranking other than the spec and the roster.
#[derive(Clone, Copy, Debug, Default)]
pub struct RankContext<'a> {
    /// Peers on which this task failed recently. They rank after all others.
    pub avoid: &'a [NodeId],
    /// The peer that currently runs the task. It stays eligible even if it is at capacity.
    pub running: Option<&'a NodeId>,
    /// When ranking for the source, the peer that runs the sink. `None` when ranking for the sink, which is placed first.
    pub other: Option<&'a Member>,
    /// When ranking for the source, the peers that already read it with the same login for other jobs.
    pub readers: &'a [NodeId],
}

pub fn rank(spec: &JobSpec, task: Task, roster: &[Member]) -> Ranking {
    rank_with(spec, task, roster, RankContext::default())
}

/// Ranks the roster for a task, taking `context` into account.
pub fn rank_with(spec: &JobSpec, task: Task, roster: &[Member], context: RankContext<'_>) -> Ranking {
    let rules = Rules::new(spec, task, roster);
    let scorer = Scorer::new(spec, task, roster, context.running);
    let facts: Vec<Attributes> = roster.iter().map(Member::attributes).collect();
    let mut judged: Vec<(Outcome, String)> = roster
        .iter()
        .zip(&facts)
        .map(|(member, facts)| evaluate_peer(spec, &rules, member, facts, context))
        .collect();
    if task == Task::Sink && (!rules.both.is_empty() || roster.iter().any(|member| !member.unreachable.is_empty())) {
        exclude_unpairable(spec, &rules, roster, context, &mut judged);
    }
    let chosen = pinned_peer(spec, task, roster, &mut judged);
    // Jobs with the same source rank the peers alike, so that they share a binlog dump even if they all start at once.
    let hash_key = match task {
        Task::Source => format!("{}@{}", spec.source.endpoint.user, address(&spec.source.endpoint)),
        Task::Sink => spec.name.0.clone(),
    };
    let mut ranking = Ranking::default();
    let mut order = Vec::new();
    for ((member, facts), (verdict, rule)) in roster.iter().zip(&facts).zip(judged) {
        let score = score(&hash_key, task, member);
        let preference = scorer.score(facts);
        if may_run(verdict) {
            let is_avoided = context.avoid.contains(&member.id);
            order.push((
                (is_avoided, chosen != Some(&member.id)),
                Reverse((preference, context.readers.contains(&member.id), score)),
                member.id.clone(),
            ));
        }
        ranking.verdicts.push(PeerVerdict {
            peer: member.id.clone(),
            name: member.name.clone(),
            verdict,
            rule,
            score,
            affinity: preference.affinity,
            spread: preference.spread,
        });
    }
    order.sort();
    ranking.eligible = order.into_iter().map(|(_, Reverse((_, _, score)), id)| (id, score)).collect();
    if ranking.eligible.is_empty() {
        let dead = roster
            .iter()
            .zip(&facts)
            .filter(|(member, _)| member.state == MemberState::Dead);
        let suitable = dead.filter(|(member, facts)| exclusion(spec, &rules, member, facts, context).is_none());
        ranking.unresponsive = suitable.map(|(member, _)| member.name.clone()).collect();
    }
    ranking
}

/// Returns the peer chosen with `peer move`, if it is eligible. While the move to that peer is in progress, all other peers are
/// marked as excluded.
fn pinned_peer<'a>(spec: &JobSpec, task: Task, roster: &'a [Member], judged: &mut [(Outcome, String)]) -> Option<&'a NodeId> {
    let preferences = if task == Task::Source {
        &spec.source.preferences
    } else {
        &spec.sink.preferences
    };
    let chosen = preferences.chosen.as_ref()?;
    let at = (0..roster.len()).find(|at| roster[*at].name == chosen.name && judged[*at].0 == Outcome::Eligible)?;
    for (other, verdict) in judged.iter_mut().enumerate() {
        if chosen.is_moving && other != at && may_run(verdict.0) {
            *verdict = (
                Outcome::Excluded,
                format!("an operator is moving the task to {}", chosen.name),
            );
        }
    }
    Some(&roster[at].id)
}

fn may_run(verdict: Outcome) -> bool {
    matches!(verdict, Outcome::Eligible | Outcome::Avoided)
}

/// The compiled constraints of a task. An `Err` holds the text of a constraint that only a newer version can compile. No peer
/// satisfies such a constraint.
struct Rules {
    own: Vec<Result<Rule, String>>,
    /// The rules that relate both tasks. They apply to the pair, whichever level of the job file declares them.
    both: Vec<Rule>,
    secrets: Vec<RequiredSecret>,
}

/// The secret with which a task logs in, or the key of a mask.
struct RequiredSecret {
    name: String,
    /// The addresses of the task's servers to which some peer has bound the secret. They tell apart two sites that use the same
    /// name. If there are none, as for a database group, the name alone counts, and the login reports a wrong binding.
    addresses: Vec<String>,
}

impl RequiredSecret {
    fn all(spec: &JobSpec, task: Task, roster: &[Member]) -> Vec<Self> {
        spec.secret_names(task)
            .map(|name| Self::new(name, spec, task, roster))
            .collect()
    }

    fn new(name: &str, spec: &JobSpec, task: Task, roster: &[Member]) -> Self {
        let mut addresses: Vec<String> = match (task, spec.sink.as_mysql()) {
            (Task::Sink, None) => vec![address(spec.database(task))],
            _ => spec.servers(task).iter().map(address).collect(),
        };
        let inventories = roster.iter().filter_map(|member| member.secrets.as_ref());
        addresses.retain(|address| inventories.clone().any(|held| held.is_bound(name, address)));
        Self {
            name: name.to_owned(),
            addresses,
        }
    }

    /// Returns why a peer cannot log in; `None` if it holds the secret, or its secrets are unknown.
    fn violation(&self, member: &Member) -> Option<String> {
        let Self { name, addresses } = self;
        let held = member.secrets.as_ref()?;
        if !held.contains(name) {
            return Some(format!("missing secret {name}"));
        }
        let is_bound = addresses.is_empty() || addresses.iter().any(|address| held.is_bound(name, address));
        (!is_bound).then(|| format!("missing secret {name} for {}", addresses.join(" or ")))
    }
}

impl Rules {
    fn new(spec: &JobSpec, task: Task, roster: &[Member]) -> Self {
        let (own, others) = match task {
            Task::Source => (&spec.source.constraints, &spec.sink.constraints),
            Task::Sink => (&spec.sink.constraints, &spec.source.constraints),
        };
        // `config` rejects a job with too many constraints, but such a job may still arrive from another peer or a snapshot.
        // Exclude all peers instead of evaluating its constraints, which would use too much CPU.
        if [&spec.constraints, own, others]
            .iter()
            .any(|level| level.len() > CONSTRAINTS_MAX)
        {
            let reason = format!("more than {CONSTRAINTS_MAX} constraints at one level: edit the job");
            return Self {
                own: vec![Err(reason)],
                both: Vec::new(),
                secrets: Vec::new(),
            };
        }
        let own: Vec<_> = spec.constraints.iter().chain(own).map(compile_or_text).collect();
        let all = spec
            .constraints
            .iter()
            .chain(&spec.source.constraints)
            .chain(&spec.sink.constraints);
        let mut both: Vec<Rule> = all
            .filter_map(|constraint| compile(constraint).ok())
            .filter(Rule::is_pairwise)
            .collect();
        // Only the first `distinct_hosts` constraint applies.
        let mut is_first = true;
        both.retain(|rule| !rule.is_distinct_hosts() || std::mem::take(&mut is_first));
        let of_other = others
            .iter()
            .filter_map(|constraint| compile(constraint).ok())
            .filter(Rule::is_pairwise);
        let own = own.into_iter().chain(of_other.map(Ok)).collect();
        let secrets = RequiredSecret::all(spec, task, roster);
        Self { own, both, secrets }
    }

    /// Returns the first rule that this pair of peers violates.
    fn violated_by_pair(&self, own: &Attributes, other: &Attributes) -> Option<&Rule> {
        self.both.iter().find(|rule| !rule.matches_pair(own, other))
    }
}

/// Excludes the sink candidates that would leave no eligible peer for the source task. The peer that currently runs the sink is
/// excluded only if another candidate does leave one. Otherwise, stopping the sink would gain nothing.
fn exclude_unpairable(
    spec: &JobSpec,
    rules: &Rules,
    roster: &[Member],
    context: RankContext<'_>,
    judged: &mut [(Outcome, String)],
) {
    let of_source = Rules::new(spec, Task::Source, roster);
    // Full and draining peers count as candidates: the source task itself may be what fills a peer, and a draining peer has not
    // left yet.
    let is_candidate = |member: &&Member| {
        let member = Member {
            is_draining: false,
            ..(*member).clone()
        };
        let verdict = evaluate_peer(spec, &of_source, &member, &member.attributes(), RankContext::default()).0;
        !matches!(verdict, Outcome::Dead | Outcome::Excluded)
    };
    let sources: Vec<(&Member, Attributes)> = roster
        .iter()
        .filter(is_candidate)
        .map(|one| (one, one.attributes()))
        .collect();
    let obstacle = |sink: &Member| {
        let own = sink.attributes();
        let allowed = sources
            .iter()
            .filter(|(_, other)| rules.violated_by_pair(&own, other).is_none());
        let mut allowed: Vec<&Member> = allowed.map(|(source, _)| *source).collect();
        // The source task leaves a draining peer if there is another, so the sink needs a link to that one.
        if allowed.iter().any(|source| !source.is_draining) {
            allowed.retain(|source| !source.is_draining);
        }
        if allowed.is_empty() {
            let text = rules.both.iter().map(Rule::text).join(", ");
            let rule = format!("{text}: no peer would remain for the source task");
            return (!rules.both.is_empty()).then_some((Outcome::Excluded, rule));
        }
        allowed.iter().all(|source| sink.is_cut_off_from(source)).then(|| {
            let names = allowed.iter().take(NAMED_MAX).map(|source| &source.name).join(" or ");
            (
                Outcome::Unreachable,
                format!("no direct link to {names}, which can run the source task"),
            )
        })
    };
    let sinks = (0..roster.len()).filter(|at| may_run(judged[*at].0));
    let obstacles: Vec<_> = sinks.map(|at| (at, obstacle(&roster[at]))).collect();
    let is_any_better = obstacles.iter().any(|(_, obstacle)| obstacle.is_none());
    for (at, obstacle) in obstacles {
        let keeps = context.running == Some(&roster[at].id) && !is_any_better;
        if let Some(verdict) = obstacle.filter(|_| !keeps) {
            judged[at] = verdict;
        }
    }
}

/// Compiles a constraint. If this version cannot, returns the error text, which becomes the reason for excluding every peer.
fn compile_or_text(constraint: &Constraint) -> Result<Rule, String> {
    compile(constraint).map_err(|fault| format!("{}: {}", fault.object, fault.found))
}

/// Returns a peer's outcome and its reason. The order of the checks is part of the contract, because only the first failure is
/// reported.
fn evaluate_peer(
    spec: &JobSpec,
    rules: &Rules,
    member: &Member,
    attributes: &Attributes,
    context: RankContext<'_>,
) -> (Outcome, String) {
    match member.state {
        MemberState::Dead => return (Outcome::Dead, "no heartbeat".into()),
        MemberState::Left => return (Outcome::Dead, "peer has left".into()),
        MemberState::Alive | MemberState::Suspect => {}
    }
    if member.is_draining {
        return (Outcome::Draining, "accepts no new tasks".into());
    }
    if let Some(rule) = exclusion(spec, rules, member, attributes, context) {
        return (Outcome::Excluded, rule);
    }
    if let Some(sink) = context.other.filter(|sink| member.is_cut_off_from(sink)) {
        let rule = format!("no direct link to {}, the peer of the sink task", sink.name);
        return (Outcome::Unreachable, rule);
    }
    if member.tasks.total() >= member.capacity && context.running != Some(&member.id) {
        return (
            Outcome::Full,
            format!(
                "peer is running {} of at most {} tasks",
                member.tasks.total(),
                member.capacity
            ),
        );
    }
    if context.avoid.contains(&member.id) {
        return (Outcome::Avoided, "task failed here recently".into());
    }
    (Outcome::Eligible, String::new())
}

/// Returns the first of the task's requirements that a peer does not meet.
fn exclusion(
    spec: &JobSpec,
    rules: &Rules,
    member: &Member,
    attributes: &Attributes,
    context: RankContext<'_>,
) -> Option<String> {
    let is_in = spec.datacenters.is_empty() || spec.datacenters.iter().any(|glob| matches_glob(glob, &member.datacenter));
    if !is_in {
        let datacenters = spec.datacenters.join(", ");
        return Some(format!("datacenter `{}` is not among {datacenters}", member.datacenter));
    }
    if let Some(rule) = first_violation(&rules.own, attributes) {
        return Some(rule);
    }
    if let Some(other) = context.other.filter(|_| !rules.both.is_empty())
        && let Some(rule) = rules.violated_by_pair(attributes, &other.attributes())
    {
        return Some(format!("{}: the other task is on {}", rule.text(), other.name));
    }
    // A running task has already logged in, so it is not interrupted while its secret is being replaced.
    let mut secrets = rules.secrets.iter().filter(|_| context.running != Some(&member.id));
    secrets.find_map(|secret| secret.violation(member))
}

fn first_violation(rules: &[Result<Rule, String>], attributes: &Attributes) -> Option<String> {
    rules.iter().find_map(|rule| match rule {
        Ok(rule) if rule.matches(attributes) => None,
        Ok(rule) => Some(rule.text().to_owned()),
        Err(text) => Some(text.clone()),
    })
}

/// Returns a peer's weighted rendezvous hash: the peer draws one ticket per unit of weight, and its best ticket is its score. The
/// integer arithmetic gives the same result in every build, and a peer that joins or leaves moves only its own tasks. One SHA-256
/// digest seeds splitmix64, which draws the tickets. Computing a digest for each ticket would dominate the cost of ranking a
/// thousand jobs after a roster change.
fn score(key: &str, task: Task, member: &Member) -> u64 {
    let weight = member.capacity.clamp(1, WEIGHT_MAX);
    let seed = hash64(&[key.as_bytes(), task.as_str().as_bytes(), member.id.0.as_bytes()]);
    (1..=u64::from(weight)).map(|n| ticket(seed, n)).max().unwrap_or_default()
}

/// The nth number of splitmix64 (Steele, Lea, Flood 2014) from this seed.
fn ticket(seed: u64, n: u64) -> u64 {
    let z = seed.wrapping_add(n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
#[path = "ranking_tests.rs"]
mod tests;
