//! Which other jobs write to a job's target tables, and whether that is allowed (PEER1826).
//!
//! Other jobs' tables come from two places: their specs in the job table (`overlaps_with_job`), and the meta tables on the target
//! (`peer_mysql::preflight::other_jobs`). `findings` treats both alike for `peer plan`, `peer check` and `peer submit`. It uses the
//! same rule as the check at job start (`scope::fan_in::may_collide`). Pure.

use std::collections::HashSet;

use itertools::Itertools;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use serde::{Deserialize, Serialize};

use crate::check::finding::Check;
use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Diagnostic, Severity};
use crate::job::database::have_common_server;
use crate::job::spec::{JobSpec, SinkSpec};
use crate::scope::fan_in::{RowSubset, may_collide, separate_origins};
use crate::scope::matcher::{Matcher, may_map_to};
use crate::scope::pattern::TablePattern;
use crate::scope::rule::SelectedTable;
use crate::scope::selection::{choose_one, rules_of};
use crate::text::job_pattern::JobPattern;

const OTHER_JOBS: Check<'static> = Check::new(ErrorCode::OverlappingJobs, "other jobs on the target");
/// Maximum number of jobs named in one finding; the rest are only counted.
const SHOWN_MAX: usize = 8;

/// A table of the job that is being checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTableInfo {
    pub source: TableName,
    pub target: TableName,
    pub rows: RowSubset,
    /// The table's key columns on the target, in lowercase; `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Vec<String>>,
    /// Whether an operator has declared that this table shares no keys with the other tables that are merged into the same target
    /// table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_merged: bool,
}

impl JobTableInfo {
    pub(crate) fn new(chosen: &SelectedTable, key: Option<Vec<String>>) -> Self {
        Self {
            source: chosen.name.clone(),
            target: chosen.to.clone(),
            rows: RowSubset::from_selected(chosen),
            key,
            is_merged: chosen.rule.as_ref().is_some_and(|rule| rule.merge),
        }
    }

    pub fn from_table(table: &SourceTable) -> Self {
        let target = table.on_target();
        Self {
            source: table.name.clone(),
            target: target.name.clone(),
            rows: RowSubset::from_table(table),
            key: Some(target.key_names()),
            is_merged: table.map.as_ref().is_some_and(|map| map.merge),
        }
    }

    /// Returns the tables that the spec names explicitly, for use when the source cannot be queried.
    pub fn named(spec: &JobSpec) -> Vec<Self> {
        let rules = rules_of(&spec.tables, &spec.selection);
        let names = rules.iter().filter_map(|rule| exact(&rule.which));
        let chosen = names.filter_map(|name| choose_one(&spec.tables, &spec.selection, &name));
        chosen.map(|chosen| Self::new(&chosen, None)).collect()
    }
}

/// Another job's table or pattern that is replicated into one of this job's target tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlappingTable {
    pub job: String,
    /// The other job's source table, as `schema.table` or a pattern.
    pub source: String,
    /// The table of the target, `schema.table`.
    pub target: String,
    pub rows: RowSubset,
    pub certainty: Certainty,
    /// Whether the other job declares that the merged tables have disjoint keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_merged: bool,
    /// Whether the two jobs have different meta schemas, so that their sinks do not see each other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hidden: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Certainty {
    Writes,
    /// A pattern of the other job maps to this target table, but its source may have no matching table.
    May,
    /// The other job has written to this table, but uses a different meta schema and may belong to another cluster. Whether it
    /// still exists is unknown.
    Elsewhere,
}

/// Returns the tables and patterns in another job's spec that map to the same target tables as `own`, the tables of `spec`.
pub fn overlaps_with_job(spec: &JobSpec, other: &JobSpec, own: &[JobTableInfo]) -> Vec<OverlappingTable> {
    let mut writers: Vec<OverlappingTable> = own.iter().flat_map(|table| writers_into(other, &table.target)).collect();
    let [meta, other_meta] = [spec, other].map(|job| job.sink.as_mysql().map(|sink| sink.meta_schema.as_str()));
    for writer in &mut writers {
        writer.is_hidden = meta != other_meta;
    }
    writers.sort_by(|a, b| (&a.source, &a.target).cmp(&(&b.source, &b.target)));
    writers.dedup();
    writers
}

/// Whether `other` may write to the table `target` on the same target as `spec`. `is_same_server` says whether both are known to
/// reach the same server or cluster, whatever their addresses.
pub fn shares_table(spec: &JobSpec, other: &JobSpec, is_same_server: bool, target: &TableName) -> bool {
    let is_same_target = has_same_target(spec, other) || is_same_server && topic_prefix(spec) == topic_prefix(other);
    spec.name != other.name && is_same_target && !writers_into(other, target).is_empty()
}

/// Whether both jobs write to the same server address and, for Kafka, use the same topic prefix.
pub fn has_same_target(spec: &JobSpec, other: &JobSpec) -> bool {
    topic_prefix(spec) == topic_prefix(other) && have_common_server(&spec.sink.servers(), &other.sink.servers())
}

fn topic_prefix(job: &JobSpec) -> Option<&str> {
    match &job.sink.kind {
        SinkSpec::Mysql(_) => None,
        SinkSpec::Kafka(sink) => Some(&sink.records.topic_prefix),
    }
}

fn writers_into(other: &JobSpec, target: &TableName) -> Vec<OverlappingTable> {
    let mut writers = Vec::new();
    for rule in rules_of(&other.tables, &other.selection).iter() {
        let choose = |name: &TableName| choose_one(&other.tables, &other.selection, name);
        let exists = |chosen: &SelectedTable| fold_case(&chosen.to) == fold_case(target) && chosen.rule.as_ref() == Some(rule);
        let found = match exact(&rule.which) {
            Some(name) => choose(&name).filter(exists).map(|chosen| (chosen, Certainty::Writes)),
            None if rule.to.schema.is_none() && rule.to.table.is_none() => {
                choose(target).filter(exists).map(|chosen| (chosen, Certainty::May))
            }
            None => may_map_to(&rule.which, &rule.to, target).then(|| {
                let chosen = SelectedTable {
                    name: target.clone(),
                    to: target.clone(),
                    rule: Some(rule.clone()),
                    apart: Vec::new(),
                };
                (chosen, Certainty::May)
            }),
        };
        writers.extend(found.map(|(chosen, certainty)| OverlappingTable {
            job: other.name.0.clone(),
            source: rule.which.to_string(),
            target: target.to_string(),
            rows: RowSubset::from_selected(&chosen),
            certainty,
            is_merged: rule.merge,
            is_hidden: false,
        }));
    }
    writers
}

/// Returns the table name if the pattern can match only one table.
fn exact(which: &TablePattern) -> Option<TableName> {
    Matcher::new(which).ok()?.exact()
}

fn fold_case(name: &TableName) -> String {
    name.to_string().to_lowercase()
}

/// Returns the findings about other jobs that write to this job's target tables. Only the jobs in `visible` are named.
pub fn findings(own: &[JobTableInfo], writers: &[OverlappingTable], visible: &JobPattern) -> Vec<Diagnostic> {
    let (clashes, doubts) = collisions(own, writers);
    let mut findings = Vec::new();
    findings.extend(collision_finding(Severity::Fail, &clashes, visible));
    findings.extend(collision_finding(Severity::Warn, &doubts, visible));
    if findings.is_empty() {
        let found = if writers.is_empty() {
            "no other job writes to the same tables"
        } else {
            "other jobs write to the same tables, but either the keys cannot collide or merge = true is set"
        };
        findings.push(OTHER_JOBS.ok(found));
    }
    findings
}

/// Returns the finding that the target could not be queried, so that only the job table was checked.
pub fn target_unavailable(reason: &str) -> Diagnostic {
    OTHER_JOBS.warn(
        format!("peer's meta tables on the target could not be checked: {reason}"),
        "access to the meta tables, which are the only record of other clusters' jobs",
        "run the check again when a peer can reach the target",
    )
}

/// Returns the jobs in `writers` whose keys could collide with this table's keys.
pub fn colliding_jobs<'a>(table: &JobTableInfo, writers: &'a [OverlappingTable]) -> impl Iterator<Item = &'a str> + use<'a> {
    let (certain, doubtful) = collisions(std::slice::from_ref(table), writers);
    certain.into_iter().chain(doubtful).map(|writer| writer.job.as_str())
}

/// Returns the writers whose keys could collide with this job's keys: first the certain writers, then the possible ones.
fn collisions<'a>(
    own: &[JobTableInfo],
    writers: &'a [OverlappingTable],
) -> (Vec<&'a OverlappingTable>, Vec<&'a OverlappingTable>) {
    let by_target = writers.iter().into_group_map_by(|writer| writer.target.to_lowercase());
    let mut certain = Vec::new();
    let mut doubtful = Vec::new();
    let mut reported = HashSet::new();
    for table in own {
        let Some(writers) = by_target.get(&fold_case(&table.target)) else {
            continue;
        };
        // The same job may be reported by both the job table and the target. If a job certainly writes to this table, ignore its
        // uncertain entries.
        let sure = writers.iter().filter(|writer| writer.certainty == Certainty::Writes);
        let sure_jobs: HashSet<&str> = sure.map(|writer| writer.job.as_str()).collect();
        for writer in writers {
            let found = match writer.certainty {
                Certainty::Writes => &mut certain,
                _ if sure_jobs.contains(writer.job.as_str()) => continue,
                _ => &mut doubtful,
            };
            let is_clash = if writer.is_hidden {
                // A sink that does not know of the other would take its rows for its own.
                !(table.is_merged && writer.is_merged)
            } else {
                may_collide(
                    table.is_merged || writer.is_merged,
                    &table.rows,
                    table.key.as_deref(),
                    &writer.rows,
                )
            };
            if is_clash && reported.insert(describe_writer(writer, &JobPattern::default())) {
                found.push(*writer);
            }
        }
    }
    (certain, doubtful)
}

fn collision_finding(severity: Severity, clashes: &[&OverlappingTable], visible: &JobPattern) -> Option<Diagnostic> {
    if clashes.is_empty() {
        return None;
    }
    let mut found: Vec<String> = clashes
        .iter()
        .take(SHOWN_MAX)
        .map(|writer| describe_writer(writer, visible))
        .collect();
    if clashes.len() > SHOWN_MAX {
        found.push(format!("{} more", clashes.len() - SHOWN_MAX));
    }
    Some(OTHER_JOBS.finding(
        severity,
        found.join(", "),
        "only one job per target table, unless the keys that the jobs write cannot collide",
        separate_origins(),
    ))
}

fn describe_writer(writer: &OverlappingTable, visible: &JobPattern) -> String {
    let [job, source] = [&writer.job, &writer.source].map(|text| visible.reveal(&writer.job, text));
    let target = &writer.target;
    match writer.certainty {
        Certainty::Writes => format!("job {job} writes to {target} from {source}"),
        Certainty::May => format!("job {job} may write to {target} from its tables {source}"),
        Certainty::Elsewhere => format!("job {job}, which uses a different meta schema, wrote to {target} from {source}"),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::fixtures::spec;
    use crate::scope::pattern::{NamePattern, Renaming};
    use crate::scope::rule::TableRule;

    fn pattern(schema: &str, table: &str) -> TablePattern {
        TablePattern {
            schema: NamePattern::from(schema.to_owned()),
            table: (!table.is_empty()).then(|| NamePattern::from(table.to_owned())),
        }
    }

    /// Builds a table rule. `to` is `schema.table`, and either part may be empty.
    pub(crate) fn rule(schema: &str, table: &str, to: &str, filter: &str) -> TableRule {
        let (to_schema, to_table) = to.split_once('.').unwrap_or_default();
        let said = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        TableRule {
            filter: said(filter),
            to: Renaming {
                schema: said(to_schema),
                table: said(to_table),
                ..Renaming::default()
            },
            ..TableRule::plain(pattern(schema, table))
        }
    }

    fn job(name: &str, rules: Vec<TableRule>, excludes: Vec<TablePattern>) -> JobSpec {
        let mut job = spec(name);
        job.tables.clear();
        (job.selection.rules, job.selection.excludes) = (rules, excludes);
        job
    }

    /// Returns the finding for a job that replicates `shop.orders` with `filter` while `other` also exists.
    fn reported(filter: &str, other: &JobSpec) -> (Severity, String) {
        let own = vec![rule("shop", "orders", "", filter)];
        overlap_finding(own, other)
    }

    fn overlap_finding(own: Vec<TableRule>, other: &JobSpec) -> (Severity, String) {
        let mut own = JobTableInfo::named(&job("new", own, vec![]));
        own[0].key = Some(vec!["id".into()]);
        let found = findings(&own, &overlaps_with_job(other, other, &own), &JobPattern::default());
        assert_eq!(found.len(), 1, "{found:?}");
        (found[0].severity, found[0].found.to_string())
    }

    fn old(rule: TableRule) -> JobSpec {
        job("old", vec![rule], vec![])
    }

    /// Comparing each writer with every other would take an hour here.
    #[test]
    fn large_writer_list_is_deduplicated() {
        let other = old(rule("shop", "orders", "", ""));
        let own = JobTableInfo::named(&other);
        let writer = overlaps_with_job(&other, &other, &own).remove(0);
        let named = |number: u32| OverlappingTable {
            job: (number % 50_000).to_string(),
            ..writer.clone()
        };
        let found = findings(&own, &(0..60_000).map(named).collect::<Vec<_>>(), &JobPattern::default());
        assert!(found[0].found.ends_with(", 49992 more"), "{found:?}");
    }

    #[test]
    fn shared_table_error_names_both_jobs() {
        for (other, found) in [
            (
                rule("shop", "orders", "", ""),
                "job old writes to shop.orders from shop.orders",
            ),
            (
                rule("crm", "o", "SHOP.Orders", ""),
                "job old writes to shop.orders from crm.o",
            ),
        ] {
            assert_eq!(reported("", &old(other)), (Severity::Fail, found.to_owned()));
        }
        assert_eq!(reported("", &old(rule("shop", "people", "", ""))).0, Severity::Ok);
        assert_eq!(reported("", &old(rule("shop", "orders", ".o", ""))).0, Severity::Ok);
        let mut exact = spec("old");
        exact.tables = vec![TableName::new("shop", "orders")];
        assert_eq!(reported("", &exact).0, Severity::Fail);
    }

    #[test]
    fn disjoint_keys_or_merge_allow_shared_table() {
        let high = old(rule("shop", "orders", "", "id >= 10"));
        assert_eq!(reported("id < 10", &high).0, Severity::Ok);
        assert_eq!(reported("id <= 10", &high).0, Severity::Fail);
        let merged = TableRule {
            merge: true,
            ..rule("shop", "orders", "", "")
        };
        assert_eq!(overlap_finding(vec![merged], &high).0, Severity::Ok);
        let by_another = old(rule("shop", "orders", "", "n >= 10"));
        assert_eq!(reported("n < 10", &by_another).0, Severity::Fail, "n is no part of the key");
    }

    #[test]
    fn jobs_with_different_meta_schemas_must_both_declare_merge() {
        let shard = |name, filter, merge| {
            let plain = rule("shop", "orders", "", filter);
            job(name, vec![TableRule { merge, ..plain }], vec![])
        };
        for (own, other) in [(false, false), (true, false), (false, true), (true, true)] {
            let new = shard("new", "id < 10", own);
            let mut old = shard("old", "id >= 10", other);
            if let SinkSpec::Mysql(sink) = &mut old.sink.kind {
                sink.meta_schema = "other".into();
            }
            let tables = JobTableInfo::named(&new);
            let found = findings(&tables, &overlaps_with_job(&new, &old, &tables), &JobPattern::default());
            assert_eq!(found[0].severity == Severity::Ok, own && other, "{found:?}");
        }
    }

    #[test]
    fn possibly_overlapping_pattern_warns() {
        for other in [
            old(rule("shop", "/o.*/", "", "")),
            old(rule("/s(.*)/", "/.*_(.*)/", "s$1.$1rs", "")),
            old(rule("shop", "/.*/", ".ORDERS", "")),
            old(rule("shop", "", "", "")),
            job("old", vec![], vec![]),
        ] {
            let (severity, found) = reported("", &other);
            assert_eq!(severity, Severity::Warn, "{other:?}: {found}");
            assert!(
                found.starts_with("job old may write to shop.orders from its tables "),
                "{found}"
            );
        }
        for other in [
            old(rule("shop", "/p.*/", "", "")),
            old(rule("shop", "/o.*/", ".all_$0", "")),
            job("old", vec![rule("shop", "", "", "")], vec![pattern("shop", "orders")]),
        ] {
            assert_eq!(reported("", &other).0, Severity::Ok, "{other:?}");
        }
    }

    #[test]
    fn target_metadata_overrides_pattern() {
        let own = JobTableInfo::named(&job("new", vec![rule("shop", "orders", "", "")], vec![]));
        let other = old(rule("shop", "/o.*/", "", ""));
        let mut writers = overlaps_with_job(&other, &other, &own);
        let known = OverlappingTable {
            source: "shop.orders".into(),
            certainty: Certainty::Writes,
            ..writers[0].clone()
        };
        writers.extend([known.clone(), known]);
        let found = findings(&own, &writers, &JobPattern::default());
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].found, "job old writes to shop.orders from shop.orders");
    }

    #[test]
    fn targets_are_compared_by_address() {
        let one = spec("new");
        let mut other = spec("old");
        assert!(has_same_target(&one, &other));
        other.sink.endpoint_mut().port += 1;
        assert!(!has_same_target(&one, &other));
    }
}
