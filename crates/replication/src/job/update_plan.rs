//! What an update would do to a job: each difference and what it costs.
//!
//! Pure. Used by `peer plan` before anything is changed, by `submit --update` and `revert` to decide whether a change is
//! accepted, and by placement to decide whether a running sink must restart. The reported costs reflect the current
//! implementation, not the theoretical minimum.

use std::collections::BTreeSet;

use peer_schema::printable::shortened;
use serde_json::{Map, Value};

use self::KeyEffect::{
    Encoding, Immediate, NextGroup, Partitions, Placement, Progress, RecordKeys, RecordSchemas, Restart, Scope, SourceAddress,
    TargetAddress, TopicScope,
};
use crate::job::spec_diff::{FieldDifference, field_differences, field_path, is_below};

/// What a change of each key of a job does. An entry covers the keys below its path, unless they have their own.
const PLAN: &[PlanEntry] = &[
    // Placement and failures
    entry("datacenters", Placement),
    entry("constraint", Placement),
    entry("affinity", Placement),
    entry("spread", Placement),
    entry("restart", Placement),
    entry("reschedule", Placement),
    entry("source.constraint", Placement),
    entry("source.affinity", Placement),
    entry("source.spread", Placement),
    entry("source.chosen", Placement),
    entry("sink.constraint", Placement),
    entry("sink.affinity", Placement),
    entry("sink.spread", Placement),
    entry("sink.chosen", Placement),
    // What is replicated
    entry("tables", Scope).checked(),
    entry("exclude", Scope).checked(),
    entry("filter", Scope).checked(),
    entry("former_selections", Scope).checked(),
    entry("resyncs", Scope),
    entry("accept", Restart).checked(),
    // The source
    entry("source.kind", Progress).checked(),
    entry("source.host", SourceAddress).checked(),
    entry("source.port", SourceAddress).checked(),
    entry("source.hosts", SourceAddress).checked(),
    entry("source.user", Restart).checked(),
    entry("source.password", Restart).checked(),
    entry("source.tls", Restart).checked(),
    entry("source.ca", Restart).checked(),
    entry("source.certificate", Restart).checked(),
    entry("source.start", Progress).checked(),
    entry("source.binlog", Progress).checked(),
    entry("source.relay", Restart),
    entry("source.snapshot", Restart),
    // Any target
    entry("sink.kind", Progress).checked(),
    entry("sink.user", Restart).checked(),
    entry("sink.password", Restart).checked(),
    entry("sink.tls", Restart).checked(),
    entry("sink.ca", Restart).checked(),
    entry("sink.on_ddl", Restart),
    // A MySQL target
    entry("sink.host", TargetAddress).checked(),
    entry("sink.port", TargetAddress).checked(),
    entry("sink.hosts", TargetAddress).checked(),
    entry("sink.certificate", Restart).checked(),
    entry("sink.meta_schema", Progress).checked(),
    entry("sink.on_conflict", NextGroup).settable().mysql_only(),
    entry("sink.existing_table", Restart),
    entry("sink.drop_triggers", Restart).checked(),
    entry("sink.objects", Restart).checked(),
    entry("sink.accounts", Restart).checked(),
    entry("sink.loop", Restart).checked(),
    entry("sink.reverse_job", Restart).checked(),
    entry("sink.newest_column", Restart).checked(),
    // A Kafka target. The brokers may change, because a broker of another cluster is refused later: it lacks the meta topic.
    entry("sink.brokers", Restart).checked(),
    entry("sink.client_certificate", Restart).checked(),
    entry("sink.sasl", Restart).checked(),
    entry("sink.transaction_timeout", Restart).checked(),
    entry("sink.topics", Restart).checked(),
    entry("sink.meta_topic", Progress).checked(),
    entry("sink.transactional_id_prefix", Progress).checked(),
    entry("sink.large_transactions", Restart),
    entry("sink.compression", Restart),
    entry("sink.auto_resync_rows", Restart),
    entry("sink.missing_deletes", Restart),
    // Kafka records
    entry("sink.format", RecordKeys).checked(),
    entry("sink.topic_prefix", RecordKeys).checked(),
    entry("sink.topic", RecordKeys).checked(),
    entry("sink.partition", RecordKeys).checked(),
    entry("sink.partition_columns", Partitions).checked(),
    entry("sink.key_columns", Encoding).checked(),
    entry("sink.oversized", Restart).checked(),
    entry("sink.debezium.tombstones", Restart).checked(),
    entry("sink.debezium.truncates", Restart).checked(),
    entry("sink.debezium.schema_changes", Restart).checked(),
    entry("sink.debezium.transactions", Restart).checked(),
    entry("sink.debezium.heartbeat", Restart).checked(),
    entry("sink.debezium.query", Restart).checked(),
    entry("sink.debezium.source_types", Restart).checked(),
    entry("sink.debezium.headers", Restart).checked(),
    entry("sink.debezium.lossy_times", Restart).checked(),
    entry("sink.debezium.compat", RecordSchemas).checked(),
    entry("sink.debezium.comments", RecordSchemas).checked(),
    entry("sink.debezium.schemas", RecordKeys).checked(),
    entry("sink.debezium.names", RecordKeys).checked(),
    entry("sink.debezium.decimal", Encoding).checked(),
    entry("sink.debezium.unsigned", Encoding).checked(),
    entry("sink.debezium.binary", Encoding).checked(),
    entry("sink.debezium.time", Encoding).checked(),
    entry("sink.debezium.tinyint1_as_bool", Encoding).checked(),
    entry("sink.debezium.null_as_default", Encoding).checked(),
    entry("sink.canal.schema_changes", Restart).checked(),
    entry("sink.canal.enum_as", Encoding).checked(),
    entry("sink.canal.zero_dates", Encoding).checked(),
    entry("sink.maxwell.schema_changes", Restart).checked(),
    entry("sink.maxwell.bootstrap", Restart).checked(),
    entry("sink.maxwell.query", Restart).checked(),
    entry("sink.maxwell.position", Restart).checked(),
    entry("sink.maxwell.primary_key", Restart).checked(),
    entry("sink.maxwell.zero_dates", Encoding).checked(),
    // Tuning
    entry("link.compression", Restart),
    entry("link.rate", Immediate).settable(),
    entry("link.batch_bytes", Restart).settable(),
    entry("link.batch_delay", Restart).settable(),
    entry("apply.group_transactions", NextGroup).settable(),
    entry("apply.group_bytes", NextGroup).settable(),
    entry("apply.check", NextGroup).settable().mysql_only(),
    entry("apply.connections", NextGroup).settable(),
    entry("apply.max_threads_running", NextGroup),
    entry("verify", Immediate),
    entry("imported", Immediate),
];

/// Applies to a key without an entry, which a newer version wrote.
const UNKNOWN_KEY: PlanEntry = entry("", Restart);

#[derive(Clone, Copy)]
struct PlanEntry {
    path: &'static str,
    effect: KeyEffect,
    /// Whether the preflight checks depend on the key, so that an update must run them again.
    is_checked: bool,
    /// Whether `peer set` accepts the key.
    is_settable: bool,
    /// Whether `peer set` refuses the key for a job that does not write to MySQL.
    is_mysql_only: bool,
}

const fn entry(path: &'static str, effect: KeyEffect) -> PlanEntry {
    PlanEntry {
        path,
        effect,
        is_checked: false,
        is_settable: false,
        is_mysql_only: false,
    }
}

impl PlanEntry {
    const fn checked(self) -> Self {
        Self {
            is_checked: true,
            ..self
        }
    }

    const fn mysql_only(self) -> Self {
        Self {
            is_mysql_only: true,
            ..self
        }
    }

    const fn settable(self) -> Self {
        Self {
            is_settable: true,
            ..self
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyEffect {
    /// A running task uses the new value at once.
    Immediate,
    /// The sink reads the value before each group of transactions.
    NextGroup,
    /// Placement reads the value on each evaluation.
    Placement,
    /// The tasks read the value only when they start.
    Restart,
    SourceAddress,
    TargetAddress,
    /// The key defines what the job replicates. A running sink ends the stream between two transactions, and the next stream
    /// copies the affected tables.
    Scope,
    /// `Scope` for a job that writes to Kafka.
    TopicScope,
    /// The progress on the target depends on the value.
    Progress,
    /// The value can change the bytes, partition or topic of the key of any Kafka record.
    RecordKeys,
    /// Like `RecordKeys` if the records carry their schemas, and otherwise like `Restart`.
    RecordSchemas,
    /// The sink reconciles the tables whose records the new value changes.
    Encoding,
    /// Like `Encoding`, but rows may keep their keys in other partitions.
    Partitions,
}

impl KeyEffect {
    fn is_live(self) -> bool {
        matches!(self, Immediate | NextGroup | Placement)
    }
}

fn find_entry(path: &str) -> Option<&'static PlanEntry> {
    let covering = PLAN.iter().filter(|entry| is_below(path, entry.path));
    covering.max_by_key(|entry| entry.path.len())
}

fn entry_for(path: &str) -> &'static PlanEntry {
    find_entry(path).unwrap_or(&UNKNOWN_KEY)
}

/// Returns the keys that `peer set` accepts, such as `link.rate`.
pub fn settable_keys() -> impl Iterator<Item = &'static str> {
    PLAN.iter().filter(|entry| entry.is_settable).map(|entry| entry.path)
}

pub(crate) fn is_mysql_only(path: &str) -> bool {
    entry_for(path).is_mysql_only
}

/// Returns the impact of changing a key of a running job, for the reference; `None` if the key has no entry in the plan.
pub fn usual_impact(path: &str) -> Option<Impact> {
    Some(impact(find_entry(path)?.effect, UpdateBase::Running).0)
}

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
    /// The key of the job file, such as `link.rate`.
    pub path: String,
    /// Description such as `link.rate: 0 -> 3 MB/s`. A password is only reported as changed.
    pub text: String,
    pub impact: Impact,
    /// Human-readable explanation of the impact.
    pub note: &'static str,
}

impl Difference {
    /// Whether the key decides the record key, the partition or the topic of a Kafka job's rows.
    pub fn moves_records(&self) -> bool {
        matches!(entry_for(&self.path).effect, RecordKeys | RecordSchemas)
    }
}

/// Maximum length of the text of one difference. A job may have thousands of tables, which would not fit on a screen.
const TEXT_CHARS_MAX: usize = 400;

/// Returns all differences, sorted by descending impact and then by path.
pub fn differences(old: &Value, new: &Value, standing: UpdateBase) -> Vec<Difference> {
    let has_schemas = [old, new].iter().all(|spec| spec["sink"]["debezium"]["schemas"] == true);
    let classify = |field: FieldDifference| {
        let effect = match entry_for(&field.path).effect {
            RecordSchemas if has_schemas => RecordKeys,
            Scope if new["sink"]["kind"] == "kafka" => TopicScope,
            effect => effect,
        };
        let (impact, note) = impact(effect, standing);
        let text = if field.path == "tables" {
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
    let mut all: Vec<Difference> = field_differences(old, new).into_iter().map(classify).collect();
    all.sort_by(|a, b| b.impact.cmp(&a.impact).then_with(|| a.path.cmp(&b.path)));
    all
}

/// Returns a document without its live keys. Two jobs with equal results differ only in settings that can change at run time.
pub fn static_fields(spec: &Value) -> Value {
    without("", spec, KeyEffect::is_live)
}

/// Returns the part of a document that tasks read only at startup. The tasks restart when it changes.
pub fn restart_fields(spec: &Value) -> Value {
    without("", spec, |effect| effect.is_live() || effect == Scope)
}

fn without(path: &str, value: &Value, is_omitted: fn(KeyEffect) -> bool) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let mut kept = Map::new();
    for (key, field) in fields {
        let path = field_path(path, key);
        if is_omitted(entry_for(&path).effect) {
            continue;
        }
        // A document has no `[link]` until one of its keys is set, so an empty table must equal an absent one.
        let field = without(&path, field, is_omitted);
        if !field.as_object().is_some_and(Map::is_empty) {
            kept.insert(key.clone(), field);
        }
    }
    kept.into()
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
    let entries: Vec<_> = differences.iter().map(|difference| entry_for(&difference.path)).collect();
    let has_effect = |effect| entries.iter().any(|entry| entry.effect == effect);
    if !entries.iter().any(|entry| entry.is_checked) {
        Recheck::None
    } else if standing == UpdateBase::Fresh || has_effect(TargetAddress) {
        Recheck::Everything
    } else if has_effect(Scope) {
        Recheck::Tables
    } else {
        Recheck::Databases
    }
}

/// Returns the impact of changing one key, and its explanation.
fn impact(effect: KeyEffect, standing: UpdateBase) -> (Impact, &'static str) {
    let is_running = standing == UpdateBase::Running;
    let restart = if is_running { Impact::Restart } else { Impact::Live };
    match effect {
        _ if standing == UpdateBase::Fresh => (Impact::Live, "the job has not written anything to the target yet"),
        SourceAddress => (
            restart,
            "the job resumes from its position if the server at the new address has the same history, and fails otherwise",
        ),
        TargetAddress if is_running => (
            Impact::Refused,
            "stop the job first; after the update, the job resumes from the progress stored at the new address",
        ),
        TargetAddress => (
            Impact::Live,
            "the job resumes from the progress stored at the new address. If the job has already committed transactions but \
             finds no progress there, the job fails. The old target is left unchanged",
        ),
        Progress => (
            Impact::NewCopy,
            "the job's progress on the target was recorded with the old value",
        ),
        RecordKeys => (
            Impact::NewCopy,
            "new records would have different keys, partitions or topics than earlier records of the same rows",
        ),
        Encoding => (
            Impact::CopyTables,
            "the rows whose records change are published again, so consumers must be able to read both forms",
        ),
        Partitions => (
            Impact::CopyTables,
            "the job stops if a table with records keeps its key, unless it accepts `moved-keys`; the rows are then deleted and \
             published again",
        ),
        Scope => (
            Impact::CopyTables,
            "new and changed tables are copied while the others keep streaming; tables removed from the job remain on the target",
        ),
        TopicScope => (
            Impact::CopyTables,
            "new and changed tables are published while the others keep streaming. The keys of rows that a changed table no longer \
             selects, or that get another topic, are deleted; tables removed from the job keep their keys",
        ),
        _ if !is_running => (
            Impact::Live,
            "the job is not running, so the change takes effect when the job starts",
        ),
        Immediate => (Impact::Live, "takes effect immediately"),
        NextGroup => (Impact::Live, "takes effect with the next group of transactions"),
        Placement => (
            Impact::Live,
            "placement is reevaluated immediately: a task moves if its peer is no longer eligible",
        ),
        Restart | RecordSchemas => (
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
    let only_in_new = missing_in(new, old);
    let only_in_old = missing_in(old, new);
    let parts: Vec<String> = [
        ("added", &only_in_new - &only_in_old),
        ("changed", &only_in_new & &only_in_old),
        ("removed", &only_in_old - &only_in_new),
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
    spec["tables"].as_array().map_or(&[], Vec::as_slice)
}

fn table_name(rule: &Value) -> String {
    ["schema", "table"].map(|part| rule[part].as_str().unwrap_or("*")).join(".")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::job::key::JobKey;

    fn job() -> Value {
        json!({
            "name": "orders", "datacenters": [], "constraint": [], "spread": [],
            "source": {"host": "a", "port": 3306, "user": "u", "password": "old", "tls": "preferred", "start": "now", "constraint": []},
            "sink": {"host": "b", "port": 3306, "user": "u", "password": "old", "meta_schema": "peer_meta", "constraint": []},
            "tables": [{"schema": "s", "table": "t"}],
            "link": {"rate": "0", "batch_bytes": "1 B"}, "apply": {"group_transactions": 1000},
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
            ("/source/host", json!("c"), Restart, Live),
            ("/source/port", json!(3307), Restart, Live),
            ("/source/user", json!("v"), Restart, Live),
            ("/source/password", json!({"secret": "p"}), Restart, Live),
            ("/source/tls", json!("required"), Restart, Live),
            ("/source/start", json!("snapshot"), NewCopy, NewCopy),
            ("/source/constraint", json!([1]), Live, Live),
            ("/sink/host", json!("c"), Refused, Live),
            ("/sink/port", json!(3307), Refused, Live),
            ("/sink/user", json!("v"), Restart, Live),
            ("/sink/meta_schema", json!("m"), NewCopy, NewCopy),
            ("/sink/constraint", json!([1]), Live, Live),
            ("/tables", json!([]), CopyTables, CopyTables),
            ("/datacenters", json!(["beijing"]), Live, Live),
            ("/constraint", json!([1]), Live, Live),
            ("/spread", json!([1]), Live, Live),
            ("/link/rate", json!("9 B/s"), Live, Live),
            ("/link/batch_bytes", json!("9 B"), Restart, Live),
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
    fn every_key_of_a_job_file_has_an_entry() {
        let mut keys = vec![(String::new(), JobKey::root())];
        while let Some((path, key)) = keys.pop() {
            let below = key.tables().flat_map(|table| &table.keys);
            let below: Vec<_> = below.map(|(name, key)| (field_path(&path, name), key)).collect();
            // A file with another name is another job.
            assert!(
                !below.is_empty() || path == "name" || find_entry(&path).is_some(),
                "add `{path}` to PLAN"
            );
            keys.extend(below);
        }
    }

    #[test]
    fn every_entry_names_a_key() {
        let set_by_commands = ["source.chosen", "sink.chosen", "former_selections", "resyncs", "imported"];
        for PlanEntry { path, .. } in PLAN {
            assert_ne!(JobKey::find(path).is_some(), set_by_commands.contains(path), "{path}");
        }
    }

    #[test]
    fn first_rate_limit_does_not_restart_the_tasks() {
        let unlimited = json!({"name": "orders"});
        let limited = json!({"name": "orders", "link": {"rate": "1 MB/s"}});
        assert_eq!(restart_fields(&unlimited), restart_fields(&limited));
    }

    #[test]
    fn schemaless_keys_are_independent_of_debezium_version() {
        let kafka = |options: Value| json!({"sink": {"kind": "kafka", "debezium": options}});
        let impacts = |old, new| -> Vec<Impact> {
            let all = differences(&kafka(old), &kafka(new), UpdateBase::Running);
            all.iter().map(|difference| difference.impact).collect()
        };
        assert_eq!(impacts(json!({}), json!({"compat": "3.3"})), [Impact::Restart]);
        assert_eq!(
            impacts(json!({"schemas": true}), json!({"schemas": true, "compat": "3.3"})),
            [Impact::NewCopy]
        );
        assert_eq!(impacts(json!({"schemas": true}), json!({})), [Impact::NewCopy]);
    }

    #[test]
    fn database_changes_trigger_recheck() {
        let of = |pointer: &str, value: Value, standing| recheck(&differences(&job(), &with(pointer, value), standing), standing);
        for standing in [UpdateBase::Running, UpdateBase::Idle, UpdateBase::Fresh] {
            assert_eq!(of("/link/rate", json!("9 B/s"), standing), Recheck::None);
            assert_eq!(of("/sink/constraint", json!([1]), standing), Recheck::None);
            assert_eq!(of("/sink/port", json!(9), standing), Recheck::Everything);
        }
        assert_eq!(of("/source/user", json!("v"), UpdateBase::Running), Recheck::Databases);
        assert_eq!(
            of("/sink/password", json!({"secret": "p"}), UpdateBase::Idle),
            Recheck::Databases
        );
        assert_eq!(of("/tables", json!([]), UpdateBase::Fresh), Recheck::Everything);
        assert_eq!(of("/tables", json!([]), UpdateBase::Running), Recheck::Tables);
        assert_eq!(of("/source/user", json!("v"), UpdateBase::Fresh), Recheck::Everything);
    }

    #[test]
    fn highest_impact_is_listed_first() {
        let mut new = with("/link/batch_bytes", json!("9 B"));
        new["link"]["rate"] = json!("9 B/s");
        new["sink"]["host"] = json!("c");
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
        new["sink"]["affinity"] = json!([1]);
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
        let new = with(
            "/tables",
            json!([{"schema": "s", "table": "t", "where": "id > 1"}, {"schema": "logs"}]),
        );
        let found = differences(&job(), &new, UpdateBase::Running);
        let texts: Vec<&str> = found.iter().map(|difference| difference.text.as_str()).collect();
        assert_eq!(texts, ["tables: added logs.*; changed s.t"]);
    }

    #[test]
    fn password_is_never_reported() {
        let found = differences(&job(), &with("/sink/password", json!("secret")), UpdateBase::Running);
        assert_eq!(found[0].text, "sink.password differs");
    }
}
