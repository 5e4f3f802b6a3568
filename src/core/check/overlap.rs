//! Which other jobs go into the tables that a job would write on its target, and whether that may be (PEER1826).
//!
//! What other jobs carry is told by the job table (`of_job`, from their texts) and by the target (`mysql::preflight::other_jobs`, from
//! peer's own tables there); `findings` judges both alike for `peer plan`, `peer check` and a submit, by the rule that also holds
//! when a job starts (`core::scope::merge::may_clash`). Pure.

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};

use crate::core::check::finding::{Finding, Severity};
use crate::core::error_code::ErrorCode;
use crate::core::job::spec::{JobSpec, SinkSpec};
use crate::core::scope::matcher::{Matcher, leads_to};
use crate::core::scope::merge::{Rows, may_clash};
use crate::core::scope::selection::{Chosen, TablePattern, choose_one, rules_of};
use crate::core::table::schema::{TableName, TableSchema};

const OBJECT: &str = "other jobs on the target";
/// Jobs told of in one finding; of the rest the number.
const SHOWN_MAX: usize = 8;

/// A table of the job that is looked at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Own {
    pub source: TableName,
    pub target: TableName,
    pub rows: Rows,
    /// Columns of its key on the target, in lower case; None: not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Vec<String>>,
    /// An operator says that no key is in another.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_merged: bool,
}

impl Own {
    pub fn of(chosen: &Chosen, key: Option<Vec<String>>) -> Self {
        Self {
            source: chosen.name.clone(),
            target: chosen.to.clone(),
            rows: Rows::of_chosen(chosen),
            key,
            is_merged: chosen.rule.as_ref().is_some_and(|rule| rule.merge),
        }
    }

    pub fn of_table(table: &TableSchema) -> Self {
        let target = table.on_target();
        Self {
            source: table.name.clone(),
            target: target.name.clone(),
            rows: Rows::of_table(table),
            key: Some(target.key_names()),
            is_merged: table.map.as_ref().is_some_and(|map| map.merge),
        }
    }

    /// The tables that the job's text names, for want of a look at the source.
    pub fn named(spec: &JobSpec) -> Vec<Self> {
        let rules = rules_of(&spec.tables, &spec.selection);
        let names = rules.iter().filter_map(|rule| exact(&rule.which));
        let chosen = names.filter_map(|name| choose_one(&spec.tables, &spec.selection, &name));
        chosen.map(|chosen| Self::of(&chosen, None)).collect()
    }
}

/// A table of another job, or a pattern of it, that goes into a table of the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlappingTable {
    pub job: String,
    /// What it carries there, `schema.table` or a pattern.
    pub source: String,
    /// The table of the target, `schema.table`.
    pub target: String,
    pub rows: Rows,
    pub certainty: Certainty,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Certainty {
    Writes,
    /// A pattern of it leads there, if its source has such a table.
    May,
    /// It did, and keeps its tables in another schema of peer's, of another cluster perhaps: nobody knows whether it still is.
    Elsewhere,
}

/// Where another job of the cluster goes among these tables, as its text says.
pub(crate) fn of_job(other: &JobSpec, own: &[Own]) -> Vec<OverlappingTable> {
    let mut writers: Vec<OverlappingTable> = Vec::new();
    for table in own {
        writers.extend(into(other, &table.target));
    }
    writers.sort_by(|a, b| (&a.source, &a.target).cmp(&(&b.source, &b.target)));
    writers.dedup();
    writers
}

/// Both jobs write on one server, by its address, and in Kafka under one topic prefix.
pub(crate) fn is_one_target(spec: &JobSpec, other: &JobSpec) -> bool {
    let [prefix, other_prefix] = [spec, other].map(|job| match &job.sink.kind {
        SinkSpec::Mysql(_) => None,
        SinkSpec::Kafka(sink) => Some(&sink.records.topic_prefix),
    });
    let (one, other) = (spec.sink.endpoint(), other.sink.endpoint());
    prefix == other_prefix && one.host.eq_ignore_ascii_case(&other.host) && one.port == other.port
}

fn into(other: &JobSpec, target: &TableName) -> Vec<OverlappingTable> {
    let mut writers = Vec::new();
    for rule in rules_of(&other.tables, &other.selection).iter() {
        let choose = |name: &TableName| choose_one(&other.tables, &other.selection, name);
        let is_there = |chosen: &Chosen| folded(&chosen.to) == folded(target) && chosen.rule.as_ref() == Some(rule);
        let found = match exact(&rule.which) {
            Some(name) => choose(&name).filter(is_there).map(|chosen| (chosen, Certainty::Writes)),
            None if rule.to.schema.is_none() && rule.to.table.is_none() => {
                choose(target).filter(is_there).map(|chosen| (chosen, Certainty::May))
            }
            None => leads_to(&rule.which, &rule.to, target).then(|| {
                let chosen = Chosen {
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
            rows: Rows::of_chosen(&chosen),
            certainty,
        }));
    }
    writers
}

/// The one table that a pattern can mean.
fn exact(which: &TablePattern) -> Option<TableName> {
    Matcher::of(which).ok()?.exact()
}

fn folded(name: &TableName) -> String {
    name.to_string().to_lowercase()
}

/// What is to be told of the jobs that go into the job's tables.
pub(crate) fn findings(own: &[Own], writers: &[OverlappingTable]) -> Vec<Finding> {
    let (clashes, doubts) = clashes(own, writers);
    let mut findings = Vec::new();
    findings.extend(bad(Severity::Fail, &clashes));
    findings.extend(bad(Severity::Warn, &doubts));
    if findings.is_empty() {
        let found = match writers.is_empty() {
            true => "none in the same tables",
            false => "in the same tables, with keys that cannot clash or merge = true",
        };
        findings.push(Finding::ok(ErrorCode::OverlappingJobs, OBJECT, found));
    }
    findings
}

/// The target could not be asked: only the job table was compared.
pub(crate) fn not_asked(reason: &str) -> Finding {
    Finding::bad(
        Severity::Warn,
        ErrorCode::OverlappingJobs,
        OBJECT,
        format!("peer's tables on the target were not looked at: {reason}"),
        "a look at them: jobs of other clusters are known there only",
        "ask again once a peer reaches the target",
    )
}

/// Writers whose keys could clash with those of the job: those that do write, and those that may.
fn clashes<'a>(own: &[Own], writers: &'a [OverlappingTable]) -> (Vec<&'a OverlappingTable>, Vec<&'a OverlappingTable>) {
    let mut by_target: HashMap<String, Vec<&OverlappingTable>> = HashMap::new();
    for writer in writers {
        by_target.entry(writer.target.to_lowercase()).or_default().push(writer);
    }
    let (mut certain, mut doubtful, mut reported) = (Vec::new(), Vec::new(), HashSet::new());
    for table in own {
        let Some(writers) = by_target.get(&folded(&table.target)) else {
            continue;
        };
        // The job table and the target may both know of a job. Where one of them is sure, the doubt of the other does not count.
        let sure = writers.iter().filter(|writer| writer.certainty == Certainty::Writes);
        let sure_jobs: HashSet<&str> = sure.map(|writer| writer.job.as_str()).collect();
        for writer in writers {
            let found = match writer.certainty {
                Certainty::Writes => &mut certain,
                _ if sure_jobs.contains(writer.job.as_str()) => continue,
                _ => &mut doubtful,
            };
            if may_clash(table.is_merged, &table.rows, table.key.as_deref(), &writer.rows) && reported.insert(words(writer)) {
                found.push(*writer);
            }
        }
    }
    (certain, doubtful)
}

fn bad(severity: Severity, clashes: &[&OverlappingTable]) -> Option<Finding> {
    let first = clashes.first()?;
    let mut found: Vec<String> = clashes.iter().take(SHOWN_MAX).map(|writer| words(writer)).collect();
    if clashes.len() > SHOWN_MAX {
        found.push(format!("{} more", clashes.len() - SHOWN_MAX));
    }
    Some(Finding::bad(
        severity,
        ErrorCode::OverlappingJobs,
        OBJECT,
        found.join(", "),
        "one job for each table of the target, or keys that cannot clash",
        format!(
            "give the tables another name with `to`, bound their key by `where` in both jobs, or write merge = true in their [[tables]] \
             when you know that no key is in both; or `peer purge {}` when it is no longer needed",
            first.job
        ),
    ))
}

fn words(writer: &OverlappingTable) -> String {
    let OverlappingTable { job, source, target, .. } = writer;
    match writer.certainty {
        Certainty::Writes => format!("job {job} writes {target}, from {source}"),
        Certainty::May => format!("job {job} may write {target}, with its tables {source}"),
        Certainty::Elsewhere => format!("job {job} of another schema of peer's wrote {target}, from {source}"),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::core::placement::ranking::tests::spec;
    use crate::core::scope::selection::{NamePattern, Renaming, TableRule};

    fn pattern(schema: &str, table: &str) -> TablePattern {
        TablePattern {
            schema: NamePattern::from(schema.to_owned()),
            table: (!table.is_empty()).then(|| NamePattern::from(table.to_owned())),
        }
    }

    /// `to` is `schema.table`, either may be empty.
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

    /// What a job of `shop.orders` with this filter is told beside another one.
    fn reported(filter: &str, other: &JobSpec) -> (Severity, String) {
        let own = vec![rule("shop", "orders", "", filter)];
        reported_of(own, other)
    }

    fn reported_of(own: Vec<TableRule>, other: &JobSpec) -> (Severity, String) {
        let mut own = Own::named(&job("new", own, vec![]));
        own[0].key = Some(vec!["id".into()]);
        let found = findings(&own, &of_job(other, &own));
        assert_eq!(found.len(), 1, "{found:?}");
        (found[0].severity, found[0].found.to_string())
    }

    fn old(rule: TableRule) -> JobSpec {
        job("old", vec![rule], vec![])
    }

    /// Comparing each writer with every other would take an hour here.
    #[test]
    fn fifty_thousand_writers_of_one_table_are_each_counted_once() {
        let other = old(rule("shop", "orders", "", ""));
        let own = Own::named(&other);
        let writer = of_job(&other, &own).remove(0);
        let named = |number: u32| OverlappingTable {
            job: (number % 50_000).to_string(),
            ..writer.clone()
        };
        let found = findings(&own, &Vec::from_iter((0..60_000).map(named)));
        assert!(found[0].found.ends_with(", 49992 more"), "{found:?}");
    }

    #[test]
    fn a_table_that_another_job_writes_is_refused_by_the_name_of_both() {
        for (other, found) in [
            (rule("shop", "orders", "", ""), "job old writes shop.orders, from shop.orders"),
            (rule("crm", "o", "SHOP.Orders", ""), "job old writes shop.orders, from crm.o"),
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
    fn keys_that_cannot_clash_and_an_operators_word_let_two_jobs_into_one_table() {
        let high = old(rule("shop", "orders", "", "id >= 10"));
        assert_eq!(reported("id < 10", &high).0, Severity::Ok);
        assert_eq!(reported("id <= 10", &high).0, Severity::Fail);
        let merged = TableRule {
            merge: true,
            ..rule("shop", "orders", "", "")
        };
        assert_eq!(reported_of(vec![merged], &high).0, Severity::Ok);
        let by_another = old(rule("shop", "orders", "", "n >= 10"));
        assert_eq!(reported("n < 10", &by_another).0, Severity::Fail, "n is no part of the key");
    }

    #[test]
    fn a_pattern_that_may_lead_there_is_a_warning() {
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
                found.starts_with("job old may write shop.orders, with its tables "),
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
    fn what_the_target_knows_of_a_job_counts_more_than_its_pattern() {
        let own = Own::named(&job("new", vec![rule("shop", "orders", "", "")], vec![]));
        let mut writers = of_job(&old(rule("shop", "/o.*/", "", "")), &own);
        let known = OverlappingTable {
            source: "shop.orders".into(),
            certainty: Certainty::Writes,
            ..writers[0].clone()
        };
        writers.extend([known.clone(), known]);
        let found = findings(&own, &writers);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].found, "job old writes shop.orders, from shop.orders");
    }

    #[test]
    fn two_jobs_have_one_target_by_its_address() {
        let (one, mut other) = (spec("new"), spec("old"));
        assert!(is_one_target(&one, &other));
        other.sink.endpoint_mut().port += 1;
        assert!(!is_one_target(&one, &other));
    }
}
