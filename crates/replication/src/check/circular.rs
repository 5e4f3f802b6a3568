//! Circular replication: jobs that replicate a table's rows from a server and back to the same server.
//!
//! Unless all jobs in such a ring have `loop = "guard"` (docs/guides/two-way.md), the ring multiplies the rows of keyless tables
//! and causes duplicate keys in other tables. Such a ring is therefore refused when a job is checked or submitted. The check is
//! repeated when the job's tasks start, because two concurrently submitted jobs do not see each other. This cluster's jobs are
//! read from the job table. Other clusters' jobs are read from the meta tables on the source (`peer_mysql::preflight::other_jobs`). A
//! chain of jobs that does not return to its first server is allowed. Pure.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

use crate::check::finding::Check;
use crate::check::overlap::{JobTableInfo, OverlappingTable};
use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic, Severity};
use crate::job::database::DatabaseSpec;
use crate::job::spec::{JobSpec, StartPoint};
use crate::scope::fan_in::{Overlap, RowSubset};
use crate::scope::pattern::NamePattern;
use crate::scope::selection::{choose_one, rules_of};
use crate::text::job_pattern::JobPattern;

const LOOPS: Check<'static> = Check::new(ErrorCode::ReplicationLoop, "circular replication");
/// Maximum number of rings named in one finding; the rest are only counted.
const SHOWN_MAX: usize = 4;
/// Maximum number of hops searched for one table. Without a limit, the search would never end if a cycle of jobs renamed the
/// table to a longer name on each pass. No real ring has this many jobs.
const HOPS_MAX: usize = 1_000;

#[derive(Clone, Debug)]
pub struct OtherJob {
    pub spec: JobSpec,
    /// Whether the job is running, or will run without operator action.
    pub is_wanted: bool,
}

/// A job that writes to a table on the source, according to the meta tables there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upstream {
    pub writer: OverlappingTable,
    /// `server_uuid` of that job's source.
    pub source_uuid: String,
    /// Whether that job has a live owner.
    pub is_running: bool,
}

/// A cycle of jobs that replicates a table's rows back to the source server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ring {
    /// The table of the source.
    table: String,
    /// The other jobs in the ring, in the order in which the rows pass through them.
    jobs: Vec<String>,
    /// Whether all jobs in the ring are running.
    is_closed: bool,
    /// Whether rows are certain to pass through all jobs. False if the jobs' `where` filters might be disjoint and their text is
    /// not enough to decide.
    is_certain: bool,
    /// The table to which the rows return; `None` if it is the original table.
    other_name: Option<String>,
    /// How many of the other jobs are known to have a loop guard.
    guards: usize,
}

impl Ring {
    /// Replaces the names of the jobs that `visible` does not cover.
    pub fn hide_jobs(&mut self, visible: &JobPattern) {
        for job in &mut self.jobs {
            *job = visible.reveal(job, job).to_owned();
        }
    }

    fn describe(&self, job: &str) -> String {
        let Self { table, jobs, .. } = self;
        let others = jobs.join(", then job ");
        let when = if self.is_closed { "" } else { " when it runs again" };
        let name = self.other_name.iter().map(|name| format!(" as {name}"));
        let name: String = name.collect();
        let unless = if self.is_certain {
            ""
        } else {
            ", if any row matches both jobs' `where` filters"
        };
        format!("job {job} replicates {table}, and job {others} replicates it back{name}{when}{unless}")
    }
}

/// Returns the rings that a job would form with other jobs in the job table, at most one for each table in `own`. Compiles the
/// other jobs' patterns, which may take seconds.
pub fn rings(spec: &JobSpec, own: &[JobTableInfo], others: &[OtherJob]) -> Vec<Ring> {
    if !is_streaming(spec) {
        return Vec::new();
    }
    let mut by_source: HashMap<Address, Vec<&OtherJob>> = HashMap::new();
    for other in others {
        if other.spec.name != spec.name && is_streaming(&other.spec) {
            for source in sources(&other.spec) {
                by_source.entry(source).or_default().push(other);
            }
        }
    }
    // A target is known by its first address, and is read by every job that reads one of its servers.
    let targets = others
        .iter()
        .map(|other| &other.spec)
        .chain([spec])
        .filter_map(|job| job.sink.as_mysql());
    for sink in targets {
        for standby in sink.servers().iter().skip(1) {
            for reader in by_source.get(&address(standby)).cloned().unwrap_or_default() {
                let readers = by_source.entry(address(&sink.endpoint)).or_default();
                if !readers.iter().any(|known| std::ptr::eq(*known, reader)) {
                    readers.push(reader);
                }
            }
        }
    }
    let search = Search {
        home: sources(spec),
        start: address(spec.sink.endpoint()),
        meta_schema: spec.sink.meta_schema(),
        by_source,
    };
    if !search.reaches_source() {
        return Vec::new();
    }
    own.iter().filter_map(|table| search.worst_ring(table)).collect()
}

/// Whether the job streams changes. A snapshot-only job cannot be part of a ring.
fn is_streaming(spec: &JobSpec) -> bool {
    spec.source.start != StartPoint::SnapshotOnly
}

/// Whether another job could replicate this job's changes back to its source.
pub fn can_form_ring(spec: &JobSpec) -> bool {
    is_streaming(spec) && spec.sink.as_mysql().is_some()
}

/// Whether a job sorts before all running jobs in the opposite direction. Jobs of different clusters may have the same name, so
/// the `server_uuid` of the source breaks a tie.
pub fn takes_precedence(job: &str, source_uuid: &str, upstream: &[Upstream]) -> bool {
    let mut running = upstream.iter().filter(|other| other.is_running);
    running.all(|other| (job, source_uuid) < (other.writer.job.as_str(), other.source_uuid.as_str()))
}

type Address = (String, u16);

fn address(endpoint: &DatabaseSpec) -> Address {
    (endpoint.host.to_lowercase(), endpoint.port)
}

pub fn sources(spec: &JobSpec) -> Vec<Address> {
    spec.source.servers().iter().map(address).collect()
}

/// Searches for paths through other jobs from a job's target back to its source.
struct Search<'a> {
    home: Vec<Address>,
    start: Address,
    /// The job's meta schema. A loop guard reads only the marks in its own meta schema.
    meta_schema: &'a str,
    by_source: HashMap<Address, Vec<&'a OtherJob>>,
}

/// A search state: rows that other jobs have replicated from this job's target to `place`.
struct SearchState<'a> {
    place: Address,
    table: TableName,
    rows: RowSubset,
    passed: Vec<&'a OtherJob>,
    is_certain: bool,
}

impl<'a> Search<'a> {
    fn from(&self, place: &Address) -> &[&'a OtherJob] {
        self.by_source.get(place).map_or(&[], Vec::as_slice)
    }

    fn is_home(&self, job: &JobSpec) -> bool {
        job.sink.servers().iter().any(|server| self.home.contains(&address(server)))
    }

    /// Whether any path of jobs leads back to the source, ignoring tables. This cheap check rules out a ring in nearly all cases.
    fn reaches_source(&self) -> bool {
        let mut seen = HashSet::from([self.start.clone()]);
        let mut next = vec![self.start.clone()];
        while let Some(place) = next.pop() {
            for other in self.from(&place) {
                let to = address(other.spec.sink.endpoint());
                if self.is_home(&other.spec) {
                    return true;
                }
                if seen.insert(to.clone()) {
                    next.push(to);
                }
            }
        }
        false
    }

    /// Returns the ring that is most certain to duplicate this table's rows, preferring the shortest.
    fn worst_ring(&self, table: &JobTableInfo) -> Option<Ring> {
        let ways = [(true, Overlap::Yes), (true, Overlap::Unknown), (false, Overlap::Unknown)];
        let ring = |is_same_table| {
            let mut ways = ways.into_iter();
            ways.find_map(|(only_wanted, least)| self.ring(table, only_wanted, least, is_same_table))
        };
        ring(true).or_else(|| ring(false))
    }

    /// Returns the shortest ring in which each job forwards the rows with a certainty of at least `least`. `only_wanted`
    /// restricts the search to jobs that run. If `is_same_table` is true, the rows must return to the original table; otherwise
    /// they must return to another table on the same server.
    fn ring(&self, table: &JobTableInfo, only_wanted: bool, least: Overlap, is_same_table: bool) -> Option<Ring> {
        let mut seen = HashSet::new();
        let mut next = VecDeque::from([SearchState {
            place: self.start.clone(),
            table: table.target.clone(),
            rows: table.rows.clone(),
            passed: Vec::new(),
            is_certain: true,
        }]);
        while let Some(arrived) = next.pop_front() {
            for other in self
                .from(&arrived.place)
                .iter()
                .filter(|other| other.is_wanted || !only_wanted)
            {
                let Some(chosen) = choose_one(&other.spec.tables, &other.spec.selection, &arrived.table) else {
                    continue;
                };
                let rows = RowSubset::from_selected(&chosen);
                let travels = arrived.rows.overlaps(&rows);
                let place = address(other.spec.sink.endpoint());
                let is_home = self.is_home(&other.spec) && (fold_case(&chosen.to) == fold_case(&table.source)) == is_same_table;
                let returns = if is_home && is_same_table {
                    rows.overlaps(&table.rows)
                } else {
                    Overlap::Yes
                };
                if travels.min(returns) < least {
                    continue;
                }
                let is_certain = arrived.is_certain && travels.min(returns) == Overlap::Yes;
                let passed = [arrived.passed.as_slice(), &[*other]].concat();
                if is_home {
                    return Some(Ring {
                        table: table.source.to_string(),
                        jobs: passed.iter().map(|one| one.spec.name.0.clone()).collect(),
                        is_closed: passed.iter().all(|one| one.is_wanted),
                        is_certain,
                        other_name: (!is_same_table).then(|| chosen.to.to_string()),
                        guards: passed
                            .iter()
                            .filter(|one| one.spec.has_loop_guard() && one.spec.sink.meta_schema() == self.meta_schema)
                            .count(),
                    });
                }
                if seen.len() < HOPS_MAX && seen.insert((&other.spec.name, fold_case(&chosen.to))) {
                    next.push_back(SearchState {
                        place,
                        table: chosen.to,
                        rows,
                        passed,
                        is_certain,
                    });
                }
            }
        }
        None
    }
}

/// Returns the two-job rings that a job would form with jobs in the opposite direction, which may belong to any cluster.
/// `guarded` names the jobs that are known to have a loop guard.
pub fn rings_with(
    spec: &JobSpec,
    own: &[JobTableInfo],
    upstream: &[Upstream],
    target_uuid: &str,
    guarded: &[String],
) -> Vec<Ring> {
    let mut rings = Vec::new();
    for back in upstream
        .iter()
        .filter(|back| is_streaming(spec) && back.source_uuid == target_uuid)
    {
        let writer = &back.writer;
        for own in own
            .iter()
            .filter(|own| writer.target.to_lowercase() == fold_case(&own.source))
        {
            let is_same_table = writer.source.to_lowercase() == fold_case(&own.target);
            let returns = if is_same_table {
                own.rows.overlaps(&writer.rows)
            } else {
                Overlap::Yes
            };
            let certainty = returns.min(writer.rows.overlaps(&own.rows));
            if certainty > Overlap::No {
                rings.push(Ring {
                    table: own.source.to_string(),
                    jobs: vec![writer.job.clone()],
                    is_closed: back.is_running,
                    is_certain: certainty == Overlap::Yes,
                    other_name: (!is_same_table).then(|| own.target.to_string()),
                    guards: usize::from(guarded.contains(&writer.job)),
                });
            }
        }
    }
    rings
}

/// Returns the finding for a job's rings: a failure if rows will loop or be lost in a ring, and a warning if they might.
pub fn finding(spec: &JobSpec, rings: &[Ring]) -> Diagnostic {
    let job = &spec.name.0;
    let has_guard = spec.has_loop_guard();
    let (renamed, same): (Vec<&Ring>, Vec<&Ring>) = rings.iter().partition(|ring| ring.other_name.is_some());
    let (guarded, open): (Vec<&Ring>, Vec<&Ring>) =
        same.into_iter().partition(|ring| has_guard && ring.guards == ring.jobs.len());
    let lost: Vec<&Ring> = renamed.into_iter().filter(|ring| has_guard || ring.guards > 0).collect();
    if !lost.is_empty() {
        let expected = "tables that are replicated back under their original name, because a loop guard never applies a change \
         to the server where the change originated, even under a different table name";
        let fix = "exclude the table with [[exclude]], and replicate it with a job that has no loop guard";
        return LOOPS.fail(describe_rings(job, &lost), expected, fix);
    }
    if !open.is_empty() {
        return unguarded(spec, open);
    }
    if guarded.is_empty() {
        return LOOPS.ok("no other job replicates the rows back");
    }
    let found = describe_rings(job, &guarded);
    LOOPS.ok(format!("{found}; all of them have a loop guard"))
}

fn unguarded(spec: &JobSpec, rings: Vec<&Ring>) -> Diagnostic {
    let closed: Vec<&Ring> = rings
        .iter()
        .copied()
        .filter(|ring| ring.is_closed && ring.is_certain)
        .collect();
    let (severity, named) = if closed.is_empty() {
        (Severity::Warn, rings)
    } else {
        (Severity::Fail, closed)
    };
    let other = &named[0].jobs[0];
    // DTLE's manual sets up two-way replication with two files, which need no special option there.
    let fix = match spec.imported {
        Some(_) => "use one DTLE file with TwoWaySync = true for both directions (docs/guides/dtle.md#two-way-jobs)".into(),
        None => Action::manual("set loop = \"guard\" under [sink] in all of these jobs, and update them")
            .note(format!("If the direction has changed, run `peer purge {other}` instead.")),
    };
    LOOPS.finding(
        severity,
        describe_rings(&spec.name.0, &named),
        "a loop guard in every job of the loop, because each change would otherwise circulate forever",
        fix,
    )
}

/// Rejects a job with a loop guard if a change could reach a server by two paths, as in a full mesh, and so be applied twice.
/// Renames are not followed, so only jobs that replicate the table under the same name are considered. Returns `None` if there is
/// at most one path.
pub fn duplicate_path(spec: &JobSpec, own: &[JobTableInfo], others: &[OtherJob]) -> Option<Diagnostic> {
    let others = others
        .iter()
        .map(|other| &other.spec)
        .filter(|other| other.name != spec.name && is_streaming(other));
    let jobs: Vec<&JobSpec> = others
        .chain([spec])
        .filter(|job| job.has_loop_guard() && spec.has_loop_guard())
        .collect();
    own.iter().find_map(|table| {
        let carries = |job: &&&JobSpec| choose_one(&job.tables, &job.selection, &table.source).is_some();
        // A job's source may list several `hosts`. Identify that source by the host that another job writes to, so that the two
        // jobs' hops connect.
        let is_written = |server: &Address| jobs.iter().any(|job| address(job.sink.endpoint()) == *server);
        let site = |job: &JobSpec| {
            sources(job)
                .into_iter()
                .find(is_written)
                .unwrap_or_else(|| address(&job.source.endpoint))
        };
        let hop = |job: &&JobSpec| (site(job), address(job.sink.endpoint()));
        let hops: BTreeSet<(Address, Address)> = jobs.iter().filter(carries).map(hop).collect();
        let (from, to) = hops
            .iter()
            .find_map(|(from, _)| Some((from, first_revisited_server(&hops, &[from], &mut HashSet::new())?)))?;
        let found = format!(
            "changes to {} would be replicated from {}:{} to {}:{} by two paths",
            table.source, from.0, from.1, to.0, to.1
        );
        let fix = "connect the servers in a one-way ring or in a star";
        Some(LOOPS.fail(found, "a single path; otherwise each change would be applied twice", fix))
    })
}

/// Traces a change that has passed through the servers in `path`, and returns the first server that it reaches twice.
fn first_revisited_server<'a>(
    hops: &'a BTreeSet<(Address, Address)>,
    path: &[&'a Address],
    reached: &mut HashSet<&'a Address>,
) -> Option<&'a Address> {
    let mut onward = hops
        .iter()
        .filter(|(from, to)| path.last() == Some(&from) && !path.contains(&to));
    onward.find_map(|(_, to)| {
        if reached.insert(to) {
            first_revisited_server(hops, &[path, &[to]].concat(), reached)
        } else {
            Some(to)
        }
    })
}

fn describe_rings(job: &str, rings: &[&Ring]) -> String {
    // Deduplicate, because the job table and the source may both report the same ring.
    let all: BTreeSet<String> = rings.iter().map(|ring| ring.describe(job)).collect();
    let mut words: Vec<String> = all.iter().take(SHOWN_MAX).cloned().collect();
    if all.len() > SHOWN_MAX {
        words.push(format!("and {} more tables", all.len() - SHOWN_MAX));
    }
    words.join("; ")
}

fn fold_case(name: &TableName) -> String {
    name.to_string().to_lowercase()
}

/// Guesses a job's tables without querying the source. The result has the tables named in the job's spec, the tables on its
/// source that other jobs name as their targets, and one placeholder table per schema.
pub fn likely_tables(spec: &JobSpec, others: &[OtherJob]) -> Vec<JobTableInfo> {
    let any = |schema: &str, table: &str| TableName::new(schema, table);
    let name = |pattern: Option<&NamePattern>, otherwise: &str| match pattern {
        Some(NamePattern::Exact(name)) => name.clone(),
        _ => otherwise.to_owned(),
    };
    let names_of = |job: &JobSpec| {
        let rules = rules_of(&job.tables, &job.selection);
        let names = rules.iter().map(|rule| {
            any(
                &name(Some(&rule.which.schema), "any"),
                &name(rule.which.table.as_ref(), "any"),
            )
        });
        names.collect::<Vec<_>>()
    };
    let mut names = names_of(spec);
    for other in others {
        let carried = names_of(&other.spec).into_iter();
        names.extend(carried.filter_map(|name| Some(choose_one(&other.spec.tables, &other.spec.selection, &name)?.to)));
    }
    names.sort();
    names.dedup();
    let chosen = names
        .iter()
        .filter_map(|name| choose_one(&spec.tables, &spec.selection, name));
    chosen.map(|chosen| JobTableInfo::new(&chosen, None)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::overlap;
    use crate::fixtures::spec;
    use crate::scope::rule::TableRule;

    #[test]
    fn exactly_one_of_two_opposite_jobs_takes_precedence() {
        let precedes = |(job, uuid): (&str, &str), (other, other_uuid): (&str, &str)| {
            let upstream = Upstream {
                writer: OverlappingTable {
                    job: other.into(),
                    source: "shop.t".into(),
                    target: "shop.t".into(),
                    is_merged: false,
                    is_hidden: false,
                    rows: RowSubset::default(),
                    certainty: overlap::Certainty::Writes,
                },
                source_uuid: other_uuid.into(),
                is_running: true,
            };
            takes_precedence(job, uuid, &[upstream])
        };
        for (first, second) in [(("a", "2"), ("b", "1")), (("a", "1"), ("a", "2"))] {
            assert!(precedes(first, second) && !precedes(second, first));
        }
    }

    /// Returns a job between two hosts. Each rule is (pattern, target table, `where` filter).
    fn job(name: &str, from: &str, to: &str, rules: &[(&str, &str, &str)]) -> JobSpec {
        let mut job = spec(name);
        job.tables.clear();
        (job.source.endpoint.host, job.sink.endpoint_mut().host) = (from.into(), to.into());
        (job.source.endpoint.port, job.sink.endpoint_mut().port) = (3306, 3306);
        job.selection.rules = rules.iter().map(|(which, to, filter)| rule(which, to, filter)).collect();
        job
    }

    fn rule(which: &str, to: &str, filter: &str) -> TableRule {
        let (schema, table) = which.split_once('.').unwrap_or((which, ""));
        overlap::tests::rule(schema, table, to, filter)
    }

    fn reported(new: &JobSpec, others: &[JobSpec]) -> Option<String> {
        let others: Vec<OtherJob> = others
            .iter()
            .map(|spec| OtherJob {
                spec: spec.clone(),
                is_wanted: true,
            })
            .collect();
        let finding = finding(new, &rings(new, &likely_tables(new, &others), &others));
        (finding.severity == Severity::Fail).then(|| finding.found.to_string())
    }

    #[test]
    fn two_job_cycle_error_names_both_jobs() {
        let there = job("there", "a", "b", &[("shop.orders", "", "")]);
        let back = job("back", "B", "A", &[("shop.orders", "", "")]);
        assert_eq!(
            reported(&back, std::slice::from_ref(&there)).as_deref(),
            Some("job back replicates shop.orders, and job there replicates it back")
        );
        let other_table = job("back", "b", "a", &[("shop.people", "", "")]);
        assert_eq!(reported(&other_table, &[there]), None);
    }

    #[test]
    fn detects_cycle_through_renames_and_patterns() {
        let there = job("there", "a", "b", &[("shop./(.*)/", "dr.o_$1", "")]);
        assert!(
            reported(
                &job("back", "b", "a", &[("dr.o_orders", "shop.orders", "")]),
                std::slice::from_ref(&there)
            )
            .is_some()
        );
        assert_eq!(
            reported(
                &job("back", "b", "a", &[("shop.orders", "", "")]),
                std::slice::from_ref(&there)
            ),
            None
        );
        assert_eq!(
            reported(&job("back", "b", "a", &[("dr.o_orders", "other.orders", "")]), &[there]),
            None
        );
        let all = |name, from, to| job(name, from, to, &[("shop", "", "")]);
        assert!(reported(&all("back", "b", "a"), &[all("there", "a", "b")]).is_some());
    }

    #[test]
    fn ring_of_three_is_refused_and_a_chain_is_not() {
        let hop = |name, from, to| job(name, from, to, &[("shop.orders", "", "")]);
        let chain = [hop("one", "a", "b"), hop("two", "b", "c")];
        assert_eq!(reported(&hop("three", "c", "d"), &chain), None);
        let found = reported(&hop("three", "c", "a"), &chain).expect("a ring");
        assert!(found.ends_with("and job one, then job two replicates it back"), "{found}");
    }

    #[test]
    fn disjoint_numeric_filters_allow_both_directions() {
        let way = |name, from, to, filter| job(name, from, to, &[("shop.orders", "", filter)]);
        let there = way("there", "a", "b", "site = 1");
        assert_eq!(
            reported(&way("back", "b", "a", "site = 2"), std::slice::from_ref(&there)),
            None
        );
        assert!(reported(&way("back", "b", "a", "site >= 1"), &[there]).is_some());
    }

    #[test]
    fn text_filters_give_only_warning() {
        let way = |name, from, to, filter| job(name, from, to, &[("shop.orders", "", filter)]);
        let there = OtherJob {
            spec: way("there", "a", "b", "region = 'cn'"),
            is_wanted: true,
        };
        let back = way("back", "b", "a", "region = 'us'");
        let others = [there];
        let finding = finding(&back, &rings(&back, &likely_tables(&back, &others), &others));
        assert_eq!(finding.severity, Severity::Warn);
        assert!(
            finding.found.ends_with("if any row matches both jobs' `where` filters"),
            "{}",
            finding.found
        );
    }

    #[test]
    fn large_topology_is_searched_quickly() {
        let hosts: Vec<String> = (0..25).map(|at| format!("h{at}")).collect();
        let hops = hosts.windows(2).flat_map(|pair| {
            (0..2).map(move |copy| OtherJob {
                spec: job(&format!("{}-{copy}", pair[0]), &pair[0], &pair[1], &[("shop", "", "")]),
                is_wanted: true,
            })
        });
        let hops: Vec<OtherJob> = hops.collect();
        let closing = job("closing", "h24", "h0", &[("shop", "", "")]);
        let found = rings(&closing, &likely_tables(&closing, &hops), &hops);
        assert_eq!((found.len(), found[0].jobs.len()), (1, 24));
    }

    #[test]
    fn one_time_copy_forms_no_ring() {
        let there = job("there", "a", "b", &[("shop.orders", "", "")]);
        let mut back = job("back", "b", "a", &[("shop.orders", "", "")]);
        back.source.start = StartPoint::SnapshotOnly;
        assert_eq!(reported(&back, &[there]), None);
    }

    #[test]
    fn detects_ring_through_standby() {
        let mut there = job("there", "a", "b", &[("shop.orders", "", "")]);
        there.source.standbys.push(("a2".into(), 3306));
        let back = job("back", "b", "a2", &[("shop.orders", "", "")]);
        assert!(reported(&back, std::slice::from_ref(&there)).is_some() && reported(&there, &[back]).is_some());
    }

    fn guarded(name: &str, from: &str, to: &str, target: &str) -> JobSpec {
        let mut job = job(name, from, to, &[("shop.orders", target, "")]);
        job.sink.as_mysql_mut().unwrap().has_loop_guard = true;
        job
    }

    #[test]
    fn ring_requires_loop_guard_on_every_job() {
        let there = guarded("there", "a", "b", "");
        let back = guarded("back", "b", "a", "");
        let unguarded = job("there", "a", "b", &[("shop.orders", "", "")]);
        assert_eq!(reported(&back, &[there]), None);
        assert!(reported(&back, std::slice::from_ref(&unguarded)).is_some());
        assert!(reported(&unguarded, &[back]).is_some());
    }

    #[test]
    fn guarded_ring_into_different_table_is_rejected() {
        let back = guarded("back", "b", "a", "archive.orders");
        let found = reported(&guarded("there", "a", "b", ""), &[back]).expect("it is refused");
        assert!(found.contains("job back replicates it back as archive.orders"), "{found}");
    }

    #[test]
    fn only_mesh_has_duplicate_paths() {
        let has_two_paths = |hops: &[&str]| {
            let job = |hop: &&str| OtherJob {
                spec: guarded(hop, &hop[..1], &hop[1..], ""),
                is_wanted: true,
            };
            let jobs: Vec<OtherJob> = hops.iter().map(job).collect();
            duplicate_path(&jobs[0].spec, &JobTableInfo::named(&jobs[0].spec), &jobs).is_some()
        };
        assert!(!has_two_paths(&["ab", "bc", "ca"]));
        assert!(!has_two_paths(&["ha", "ah", "hb", "bh"]));
        assert!(has_two_paths(&["ac", "ab", "bc"]));
        assert!(has_two_paths(&["bc", "ab", "ac"]));
        assert!(has_two_paths(&["ba", "ab", "bc", "ca"]));
    }
}
