//! What an update would do to a job: each difference and what it costs.
//!
//! Pure. Used by `peer plan` before anything is changed, by `submit --update` and `revert` to decide whether a change is
//! accepted, and by placement to decide whether a running sink must restart. The reported costs reflect the current
//! implementation, not the theoretical minimum.

use std::collections::BTreeSet;

use peer_schema::printable::shortened;
use serde::Deserialize;
use serde_json::Value;

use crate::job::kafka::spec::RecordSpec;
use crate::job::spec_diff::{FieldDifference, field_differences, field_path, is_below};

/// Spec paths, including their subfields, that the target's progress depends on. Changing one requires a new copy.
const NEW_COPY: [&str; 6] = [
    "sink.kind",
    "sink.meta_schema",
    "sink.meta_topic",
    "sink.transactional_id_prefix",
    "source.endpoint.ignores_binlog",
    "source.start",
];

/// Spec paths, including their subfields, that define what the job replicates. A running sink applies such a change itself: it
/// ends the stream between two transactions, and the next stream copies the affected tables.
const SCOPE: [&str; 3] = ["resyncs", "selection", "tables"];

/// The two fields that store `[[tables]]`: `tables` if all entries are plain names, otherwise `selection.rules`.
const TABLE_RULES: [&str; 2] = ["tables", "selection.rules"];

/// Spec paths, including their subfields, that can change without restarting the tasks. Placement rereads preferences and
/// policies on each evaluation, the sink forwards the rate, and the applier rereads its limits before each group.
const LIVE: [&str; 14] = [
    "apply",
    "constraints",
    "datacenters",
    "imported",
    "link.rate_bytes",
    "preferences",
    "reschedule",
    "restart",
    "sink.constraints",
    "sink.on_conflict",
    "sink.preferences",
    "source.constraints",
    "source.preferences",
    "verify",
];

/// Spec paths, including their subfields, that affect the preflight checks. If one of them changes, the source and target must be
/// checked again.
const DATABASE_FIELDS: [&str; 18] = [
    "selection",
    "sink.drop_triggers",
    "sink.endpoint",
    "sink.loop_guard",
    "sink.meta_schema",
    "sink.meta_topic",
    "sink.newest_column",
    "sink.other_brokers",
    "sink.records",
    "sink.reverse_job",
    "sink.sasl",
    "sink.topics",
    "sink.transaction_timeout_ms",
    "sink.transactional_id_prefix",
    "source.endpoint",
    "source.standbys",
    "source.start",
    "tables",
];

/// The state of the job that is being updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateBase {
    /// The job has never had an owner, so the target has no state for it.
    Fresh,
    /// The target has progress for the job, but the job is not running.
    Idle,
    Running,
}

/// The impact of a change, from least to most disruptive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Impact {
    /// The change takes effect without stopping anything.
    Live,
    /// Both tasks restart and resume from their position.
    Restart,
    /// New and changed tables are copied, while all other tables keep streaming.
    CopyTables,
    /// The change invalidates the data on the target. It is rejected, because it describes a different job.
    NewCopy,
    Refused,
}

impl Impact {
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub fn is_refused(self) -> bool {
        self >= Self::NewCopy
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Restart => "restarts the tasks",
            Self::CopyTables => "copies what changed",
            Self::NewCopy => "needs a new copy",
            Self::Refused => "refused while running",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// Path of the field in the stored spec, such as `link.rate_bytes`.
    pub path: String,
    /// Description such as `link.rate: 0 -> 3 MB/s`. A password is only reported as changed.
    pub text: String,
    pub impact: Impact,
    /// Human-readable explanation of the impact.
    pub note: &'static str,
}

/// Maximum length of the text of one difference. A job may have thousands of tables, which would not fit on a screen.
const TEXT_CHARS_MAX: usize = 400;

/// Returns all differences, sorted by descending impact and then by path.
pub fn differences(old: &Value, new: &Value, standing: UpdateBase) -> Vec<Difference> {
    let classed = |field: FieldDifference| {
        let (impact, note) = kafka_impact(&field.path, old, new, standing).unwrap_or_else(|| impact(&field.path, standing));
        let text = if TABLE_RULES.contains(&field.path.as_str()) {
            tables_text(old, new)
        } else {
            field.text
        };
        Difference {
            text: shortened(&text, TEXT_CHARS_MAX),
            path: field.path,
            impact,
            note,
        }
    };
    let mut all: Vec<Difference> = field_differences(old, new).into_iter().map(classed).collect();
    let mut seen_texts = BTreeSet::new();
    all.retain(|difference| seen_texts.insert(difference.text.clone()));
    all.sort_by(|a, b| b.impact.cmp(&a.impact).then_with(|| a.path.cmp(&b.path)));
    all
}

/// Returns the impact of a field that has Kafka-specific rules; `None` for other fields, and for jobs that do not write to Kafka.
fn kafka_impact(path: &str, old: &Value, new: &Value, standing: UpdateBase) -> Option<(Impact, &'static str)> {
    let records = |spec: &Value| RecordSpec::deserialize(&spec["sink"]["records"]).ok();
    let moves_keys = records(old)?.changes_keys(&records(new)?);
    if is_below(path, "sink.endpoint") {
        // All brokers lead to the same cluster, so the list may change. A broker of a different cluster is rejected later,
        // because that cluster lacks the meta topic.
        return Some(impact("sink.other_brokers", standing));
    }
    if is_below(path, "sink.records.key_columns") || is_below(path, "sink.records.partition_columns") {
        return Some((
            impact(path, standing).0,
            "if this table already has records, later records get different keys or partitions",
        ));
    }
    (is_below(path, "sink.records") && moves_keys && standing != UpdateBase::Fresh).then_some((
        Impact::NewCopy,
        "new records would have different keys, partitions or topics than earlier records of the same rows",
    ))
}

/// Returns the spec without its live fields. Two specs with equal results differ only in settings that can change at run time.
pub fn static_fields(spec: &Value) -> Value {
    without("", spec, &is_live)
}

/// Returns the part of the spec that tasks read only at startup. The tasks restart when it changes.
pub fn restart_fields(spec: &Value) -> Value {
    without("", spec, &|path| is_live(path) || affects_scope(path))
}

fn without(path: &str, value: &Value, is_omitted: &impl Fn(&str) -> bool) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let below = |key: &String| field_path(path, key);
    let kept = fields.iter().filter(|(key, _)| !is_omitted(&below(key)));
    Value::Object(
        kept.map(|(key, value)| (key.clone(), without(&below(key), value, is_omitted)))
            .collect(),
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recheck {
    /// No checks are needed, because the changes do not depend on the databases.
    None,
    /// Check the databases. The job resumes from its stored progress.
    Databases,
    /// Check the databases and the tables that are added to the existing job.
    Tables,
    /// Check the databases and all tables, as for a new job, because the job may start from scratch.
    Everything,
}

/// Returns what has to be checked again for an update with these differences.
pub fn recheck(differences: &[Difference], standing: UpdateBase) -> Recheck {
    let mut paths = differences.iter().map(|difference| difference.path.as_str());
    if !paths.clone().any(affects_databases) {
        return Recheck::None;
    }
    let has_other_tables = paths.clone().any(affects_scope);
    let is_other_target = paths.any(|path| ["sink.endpoint.host", "sink.endpoint.port"].contains(&path));
    if standing == UpdateBase::Fresh || is_other_target {
        Recheck::Everything
    } else if has_other_tables {
        Recheck::Tables
    } else {
        Recheck::Databases
    }
}

/// Whether a change to `path` requires checking the databases again.
fn affects_databases(path: &str) -> bool {
    DATABASE_FIELDS.into_iter().any(|above| is_below(path, above))
}

fn is_live(path: &str) -> bool {
    LIVE.into_iter().any(|above| is_below(path, above))
}

fn affects_scope(path: &str) -> bool {
    SCOPE.into_iter().any(|above| is_below(path, above))
}

/// Returns the impact of changing one field. Fields that define what is replicated affect the target's progress; all others
/// affect only the tasks.
fn impact(path: &str, standing: UpdateBase) -> (Impact, &'static str) {
    if standing == UpdateBase::Fresh {
        return (Impact::Live, "the job has not written anything to the target yet");
    }
    match path {
        "source.endpoint.host" | "source.endpoint.port" => (
            if standing == UpdateBase::Running {
                Impact::Restart
            } else {
                Impact::Live
            },
            "the job resumes from its position if the server at the new address has the same history, and fails otherwise",
        ),
        "sink.endpoint.host" | "sink.endpoint.port" if standing == UpdateBase::Running => (
            Impact::Refused,
            "stop the job first; after the update, the job resumes from the progress stored at the new address",
        ),
        "sink.endpoint.host" | "sink.endpoint.port" => (
            Impact::Live,
            "the job resumes from the progress stored at the new address. If the job has already committed transactions but \
             finds no progress there, the job fails. The old target is left unchanged",
        ),
        _ if NEW_COPY.iter().any(|fixed| path.starts_with(fixed)) => (
            Impact::NewCopy,
            "the job's progress on the target was recorded with the old value",
        ),
        _ if affects_scope(path) => (
            Impact::CopyTables,
            "new and changed tables are copied while the others keep streaming; tables removed from the job remain on the target",
        ),
        _ if standing == UpdateBase::Idle => (
            Impact::Live,
            "the job is not running, so the change takes effect when the job starts",
        ),
        "link.rate_bytes" => (Impact::Live, "takes effect immediately"),
        _ if is_below(path, "verify") => (Impact::Live, "takes effect immediately"),
        "sink.on_conflict" => (Impact::Live, "takes effect with the next group of transactions"),
        _ if path.starts_with("apply") && is_live(path) => (Impact::Live, "takes effect with the next group of transactions"),
        _ if is_live(path) => (
            Impact::Live,
            "placement is reevaluated immediately: a task moves if its peer is no longer eligible",
        ),
        _ => (
            Impact::Restart,
            "both tasks restart, and resume where they left off after about a second",
        ),
    }
}

/// Describes which `[[tables]]` entries were added, changed and removed between two specs.
fn tables_text(old: &Value, new: &Value) -> String {
    let missing_in = |these: &Value, others: &Value| -> BTreeSet<String> {
        let missing = table_rules(these).iter().filter(|rule| !table_rules(others).contains(rule));
        missing.map(table_name).collect()
    };
    let came = missing_in(new, old);
    let went = missing_in(old, new);
    let parts: Vec<String> = [
        ("added", &came - &went),
        ("changed", &came & &went),
        ("removed", &went - &came),
    ]
    .into_iter()
    .filter(|(_, names)| !names.is_empty())
    .map(|(word, names)| format!("{word} {}", names.into_iter().collect::<Vec<_>>().join(", ")))
    .collect();
    if parts.is_empty() {
        return "tables: reordered".to_owned();
    }
    format!("tables: {}", parts.join("; "))
}

fn table_rules(spec: &Value) -> &[Value] {
    let rules = spec["selection"]["rules"].as_array().or(spec["tables"].as_array());
    rules.map_or(&[], Vec::as_slice)
}

fn table_name(rule: &Value) -> String {
    ["schema", "table"].map(|part| rule[part].as_str().unwrap_or("*")).join(".")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job() -> Value {
        let endpoint =
            |host: &str| json!({"host": host, "port": 3306, "user": "u", "password": {"text": "old"}, "tls": "preferred"});
        json!({
            "name": "orders", "datacenters": [], "constraints": [],
            "source": {"endpoint": endpoint("a"), "start": "now", "constraints": []},
            "sink": {"endpoint": endpoint("b"), "meta_schema": "peer_meta", "constraints": []},
            "tables": [{"schema": "s", "table": "t"}],
            "link": {"rate_bytes": 0, "batch_bytes": 1}, "apply": {"group_transactions": 1000}, "preferences": {"spreads": []},
        })
    }

    fn with(pointer: &str, value: Value) -> Value {
        let mut job = job();
        *job.pointer_mut(pointer).expect("a field of the job") = value;
        job
    }

    fn impact_of(pointer: &str, value: Value, standing: UpdateBase) -> (String, Impact) {
        let found = differences(&job(), &with(pointer, value), standing);
        assert_eq!(found.len(), 1, "{found:?}");
        (found[0].path.clone(), found[0].impact)
    }

    #[test]
    fn impact_depends_on_field_and_job_state() {
        use Impact::{CopyTables, Live, NewCopy, Refused, Restart};
        let cases = [
            ("/source/endpoint/host", json!("c"), Restart, Live),
            ("/source/endpoint/port", json!(3307), Restart, Live),
            ("/source/endpoint/user", json!("v"), Restart, Live),
            ("/source/endpoint/password", json!({"env": "P"}), Restart, Live),
            ("/source/endpoint/tls", json!("required"), Restart, Live),
            ("/source/start", json!("snapshot"), NewCopy, NewCopy),
            ("/source/constraints", json!([1]), Live, Live),
            ("/sink/endpoint/host", json!("c"), Refused, Live),
            ("/sink/endpoint/port", json!(3307), Refused, Live),
            ("/sink/endpoint/user", json!("v"), Restart, Live),
            ("/sink/meta_schema", json!("m"), NewCopy, NewCopy),
            ("/sink/constraints", json!([1]), Live, Live),
            ("/tables", json!([]), CopyTables, CopyTables),
            ("/datacenters", json!(["beijing"]), Live, Live),
            ("/constraints", json!([1]), Live, Live),
            ("/preferences/spreads", json!([1]), Live, Live),
            ("/link/rate_bytes", json!(9), Live, Live),
            ("/link/batch_bytes", json!(9), Restart, Live),
            ("/apply/group_transactions", json!(9), Live, Live),
        ];
        for (pointer, value, running, idle) in cases {
            let path = pointer[1..].replace('/', ".");
            let differs_in = |part: fn(&Value) -> Value| part(&job()) != part(&with(pointer, value.clone()));
            assert_eq!(
                differs_in(static_fields),
                running != Live,
                "{path}: another task, unless it is live"
            );
            assert_eq!(
                differs_in(restart_fields),
                ![Live, CopyTables].contains(&running),
                "{path}: tasks restart for what they cannot take up"
            );
            assert_eq!(
                impact_of(pointer, value.clone(), UpdateBase::Running),
                (path.clone(), running)
            );
            assert_eq!(impact_of(pointer, value.clone(), UpdateBase::Idle), (path.clone(), idle));
            assert_eq!(impact_of(pointer, value, UpdateBase::Fresh), (path, Live));
        }
    }

    #[test]
    fn database_changes_trigger_recheck() {
        let of = |pointer: &str, value: Value, standing| recheck(&differences(&job(), &with(pointer, value), standing), standing);
        for standing in [UpdateBase::Running, UpdateBase::Idle, UpdateBase::Fresh] {
            assert_eq!(of("/link/rate_bytes", json!(9), standing), Recheck::None);
            assert_eq!(of("/sink/constraints", json!([1]), standing), Recheck::None);
            assert_eq!(of("/sink/endpoint/port", json!(9), standing), Recheck::Everything);
        }
        assert_eq!(
            of("/source/endpoint/user", json!("v"), UpdateBase::Running),
            Recheck::Databases
        );
        assert_eq!(
            of("/sink/endpoint/password", json!({"env": "P"}), UpdateBase::Idle),
            Recheck::Databases
        );
        assert_eq!(of("/tables", json!([]), UpdateBase::Fresh), Recheck::Everything);
        assert_eq!(of("/tables", json!([]), UpdateBase::Running), Recheck::Tables);
        assert_eq!(
            of("/source/endpoint/user", json!("v"), UpdateBase::Fresh),
            Recheck::Everything
        );
    }

    #[test]
    fn highest_impact_is_listed_first() {
        let mut new = with("/link/batch_bytes", json!(9));
        new["link"]["rate_bytes"] = json!(9);
        new["sink"]["endpoint"]["host"] = json!("c");
        new["tables"] = json!([]);
        let found = differences(&job(), &new, UpdateBase::Running);
        let impacts: Vec<Impact> = found.iter().map(|found| found.impact).collect();
        assert_eq!(impacts, [Impact::Refused, Impact::CopyTables, Impact::Restart, Impact::Live]);
        assert!(differences(&job(), &job(), UpdateBase::Running).is_empty());
    }

    #[test]
    fn adding_tuning_section_is_live_change() {
        let mut new = job();
        new["restart"] = json!({"attempts": 3});
        new["sink"]["preferences"] = json!({"affinities": [1]});
        let found = differences(&job(), &new, UpdateBase::Running);
        assert!(found.iter().all(|found| found.impact == Impact::Live), "{found:?}");
        assert_eq!(static_fields(&job()), static_fields(&new));
        new["restarts"] = json!(1);
        assert_ne!(
            static_fields(&job()),
            static_fields(&new),
            "a name that only begins alike is another field"
        );
    }

    #[test]
    fn long_table_list_is_truncated() {
        let text = |tables: Value| {
            differences(&job(), &with("/tables", tables), UpdateBase::Running)[0]
                .text
                .clone()
        };
        assert_eq!(text(json!([{"schema": "s", "table": "u"}])), "tables: added s.u; removed s.t");
        let many: Vec<Value> = (0..900).map(|n| json!({"schema": "s", "table": format!("t{n}")})).collect();
        assert_eq!(text(json!(many)).chars().count(), TEXT_CHARS_MAX);
        let two = json!([{"table": 1}, {"table": 2}]);
        let turned = json!([{"table": 2}, {"table": 1}]);
        assert_eq!(
            tables_text(&with("/tables", two), &with("/tables", turned)),
            "tables: reordered"
        );
    }

    #[test]
    fn adding_filter_counts_as_table_change() {
        let mut new = with("/tables", json!([]));
        new["selection"] = json!({"rules": [{"schema": "s", "table": "t", "where": "id > 1"}, {"schema": "logs"}]});
        let found = differences(&job(), &new, UpdateBase::Running);
        let texts: Vec<&str> = found.iter().map(|difference| difference.text.as_str()).collect();
        assert_eq!(texts, ["tables: added logs.*; changed s.t"]);
    }

    #[test]
    fn password_is_never_reported() {
        let found = differences(
            &job(),
            &with("/sink/endpoint/password", json!({"text": "secret"})),
            UpdateBase::Running,
        );
        assert_eq!(found[0].text, "sink.password differs");
    }
}
