//! Converts Nomad's part of a job: groups and tasks, constraints, affinities, spreads, and the policies for failures.

use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::job_file::{JobFile, format_ms};
use peer_replication::job::{Affinity, Constraint, Task};
use serde_json::{Map, Value, json};

use crate::dtle::conversion::Conversion;
use crate::dtle::document::{AtLine, DocumentNode, Fields};

/// Bookkeeping fields that the Nomad server or the `nomad` command fills in. They do not affect the job.
const BOOKKEEPING: [&str; 12] = [
    "Region",
    "Namespace",
    "Status",
    "StatusDescription",
    "Stable",
    "Version",
    "SubmitTime",
    "CreateIndex",
    "ModifyIndex",
    "JobModifyIndex",
    "ConsulToken",
    "VaultToken",
];
/// The fields of a job, a group or a task that are converted.
const STORED: [&str; 11] = [
    "Name",
    "Datacenters",
    "Constraints",
    "Affinities",
    "Spreads",
    "Reschedule",
    "ReschedulePolicy",
    "RestartPolicy",
    "Driver",
    "Config",
    "Count",
];
const NOMAD_PRIORITY: i64 = 50;
/// DTLE's web page places tasks by this attribute. No peer has the ID of a Nomad node.
const NODE_ID: &str = "${node.unique.id}";

/// The two tasks of a job.
pub(super) struct DtleTasks<'a> {
    pub source: DtleTask<'a>,
    pub sink: DtleTask<'a>,
}

pub(super) struct DtleTask<'a> {
    pub config: Fields<'a>,
    /// The placement rules of the task and of its group.
    pub rules: PlacementRules,
}

#[derive(Clone, Default)]
pub(super) struct PlacementRules {
    constraints: Vec<AtLine<Constraint>>,
    affinities: Vec<AtLine<Affinity>>,
    spreads: Vec<AtLine<Value>>,
}

impl PlacementRules {
    fn read(&mut self, fields: &mut Fields<'_>, conversion: &mut Conversion) {
        for mut block in fields.blocks("Constraints", conversion) {
            match condition(&mut block, conversion) {
                Some(test) if test.attribute == NODE_ID => conversion.refuse(
                    block.line,
                    NODE_ID,
                    "a Nomad node ID, but peers do not have Nomad node IDs",
                    "use ${node.unique.name} with the name of a peer",
                ),
                test => self.constraints.extend(test.map(|value| AtLine { value, line: block.line })),
            }
            block.refuse_rest(conversion);
        }
        for mut block in fields.blocks("Affinities", conversion) {
            let weight = block
                .number("Weight", conversion)
                .map_or(50, |weight| i32::try_from(weight.value).unwrap_or(i32::MAX));
            match condition(&mut block, conversion) {
                Some(test) if test.attribute == NODE_ID => conversion.ignore(
                    block.line,
                    NODE_ID,
                    "has no effect, because peers do not have Nomad node IDs; to prefer a peer, use ${node.unique.name} with its \
                     name",
                ),
                test => self.affinities.extend(test.map(|test| AtLine {
                    value: Affinity { test, weight },
                    line: block.line,
                })),
            }
            block.refuse_rest(conversion);
        }
        for mut block in fields.blocks("Spreads", conversion) {
            let mut targets = Vec::new();
            for mut target in block.blocks("SpreadTarget", conversion) {
                let value = target.text("Value", conversion);
                let percent = target.number("Percent", conversion);
                targets.push(json!({ "value": value.map(|value| value.value), "percent": percent.map(|percent| percent.value) }));
                target.refuse_rest(conversion);
            }
            let attribute = block.text("Attribute", conversion).map(|attribute| attribute.value);
            let weight = block.number("Weight", conversion).map(|weight| weight.value);
            let value = json!({ "attribute": attribute, "weight": weight, "target": Some(targets).filter(|targets| !targets.is_empty()) });
            self.spreads.push(AtLine { value, line: block.line });
            block.refuse_rest(conversion);
        }
    }

    /// Writes the rules to the job file. `prefix` is empty, `source.` or `sink.`.
    pub(super) fn write(&self, prefix: &str, file: &mut JobFile) {
        for constraint in &self.constraints {
            file.at(constraint.line).item(&format!("{prefix}constraint"));
            file.condition(&constraint.value);
        }
        for affinity in &self.affinities {
            file.at(affinity.line).item(&format!("{prefix}affinity"));
            file.condition(&affinity.value.test);
            file.key("weight", affinity.value.weight);
        }
        for spread in &self.spreads {
            file.at(spread.line).item(&format!("{prefix}spread"));
            write_keys(&spread.value, file);
        }
    }
}

/// Reads a constraint or affinity. Returns `None` if every peer satisfies it.
fn condition(block: &mut Fields<'_>, conversion: &mut Conversion) -> Option<Constraint> {
    let [attribute, operator, value] =
        ["LTarget", "Operand", "RTarget"].map(|key| block.text(key, conversion).map(|text| text.value));
    let attribute = attribute.unwrap_or_default();
    if attribute.starts_with("${attr.driver.dtle") {
        conversion.ignore(block.line, &attribute, "has no effect, because every peer can run a job");
        return None;
    }
    Some(Constraint {
        attribute,
        operator: operator.unwrap_or_else(|| "=".to_owned()),
        value: value.unwrap_or_default(),
    })
}

/// Writes the job-level settings, and returns the job's two tasks. Returns `None` if either task is missing.
pub(super) fn convert_job<'a>(job: &mut Fields<'a>, conversion: &mut Conversion) -> Option<DtleTasks<'a>> {
    let datacenters = job.texts("Datacenters", conversion);
    if let Some(first) = datacenters.first() {
        conversion
            .file
            .at(first.line)
            .key("datacenters", datacenters.iter().map(|name| &name.value).collect::<Vec<_>>());
    }
    let mut rules = PlacementRules::default();
    rules.read(job, conversion);
    rules.write("", &mut conversion.file);
    let mut policies = Policies {
        reschedule: job.block("Reschedule", conversion).into_iter().collect(),
        restart: Vec::new(),
    };
    let mut source = None;
    let mut sink = None;
    for mut group in job.blocks("TaskGroups", conversion) {
        group.discard(&["Name"]);
        if let Some(count) = group.number("Count", conversion).filter(|count| count.value != 1) {
            conversion.refuse(
                count.line,
                "count",
                &count.value.to_string(),
                "remove this option: each task runs as a single instance",
            );
        }
        policies.reschedule.extend(group.block("ReschedulePolicy", conversion));
        policies.restart.extend(group.block("RestartPolicy", conversion));
        let mut of_group = PlacementRules::default();
        of_group.read(&mut group, conversion);
        for mut fields in group.blocks("Tasks", conversion) {
            policies.restart.extend(fields.block("RestartPolicy", conversion));
            let name = fields.text("Name", conversion).map(|name| name.value).unwrap_or_default();
            match side_of(&name).map(|side| if side == Task::Source { &mut source } else { &mut sink }) {
                Some(place @ None) => *place = Some(read_task(fields, of_group.clone(), conversion)),
                _ => conversion.refuse(
                    fields.line,
                    &format!("task {name}"),
                    "an unknown or repeated task",
                    "name one task `src` and one `dest`",
                ),
            }
        }
        group.ignore_rest(conversion);
    }
    policies.write(conversion);
    check_rest(job, conversion);
    if source.is_none() || sink.is_none() {
        conversion.fault(
            ErrorCode::JobFileMissingKey,
            job.line,
            "task",
            "the job is missing one or both of its tasks",
            "add the tasks `src` and `dest`",
        );
    }
    Some(DtleTasks {
        source: source?,
        sink: sink?,
    })
}

/// Returns whether a DTLE task is the source or the sink, based on its name.
pub(crate) fn side_of(task: &str) -> Option<Task> {
    match task.to_lowercase().as_str() {
        "src" | "source" => Some(Task::Source),
        "dest" | "dst" | "destination" => Some(Task::Sink),
        _ => None,
    }
}

fn read_task<'a>(mut fields: Fields<'a>, mut rules: PlacementRules, conversion: &mut Conversion) -> DtleTask<'a> {
    if let Some(driver) = fields.text("Driver", conversion).filter(|driver| driver.value != "dtle") {
        conversion.refuse(
            driver.line,
            "driver",
            &format!("`{}`", driver.value),
            "only DTLE jobs are accepted; to change any other job, use `peer submit --update`",
        );
    }
    rules.read(&mut fields, conversion);
    let config = fields
        .block("Config", conversion)
        .unwrap_or_else(|| Fields::empty(fields.line));
    fields.ignore_rest(conversion);
    DtleTask { config, rules }
}

fn check_rest(job: &mut Fields<'_>, conversion: &mut Conversion) {
    for key in ["Periodic", "ParameterizedJob", "Parameterized"] {
        if let Some(node) = job.node(key, conversion) {
            conversion.refuse(
                node.line,
                key,
                "a periodic or parameterized Nomad job",
                "remove this option: `peer` jobs run continuously",
            );
        }
    }
    if let Some(line) = job.enabled("Stop", conversion) {
        conversion.refuse(
            line,
            "Stop",
            "a job that is marked as stopped",
            "remove this option to run the job",
        );
    }
    let kind = job
        .text("Type", conversion)
        .filter(|kind| kind.value != "service")
        .map(|kind| (kind.line, "type"));
    let priority = job
        .number("Priority", conversion)
        .filter(|priority| priority.value != NOMAD_PRIORITY)
        .map(|priority| (priority.line, "priority"));
    for (line, key) in kind.into_iter().chain(priority) {
        conversion.ignore(line, key, "has no effect, because all jobs are scheduled in the same way");
    }
    job.ignore(
        &["ReschedulePolicy"],
        "has no effect at the job level, as in Nomad; the job-level field is named `Reschedule`",
        conversion,
    );
    job.discard(&BOOKKEEPING);
    job.ignore_rest(conversion);
}

/// The `restart` and `reschedule` blocks of all levels. A `peer` job has only one of each.
struct Policies<'a> {
    restart: Vec<Fields<'a>>,
    reschedule: Vec<Fields<'a>>,
}

impl Policies<'_> {
    fn write(self, conversion: &mut Conversion) {
        for (table, blocks) in [("restart", self.restart), ("reschedule", self.reschedule)] {
            let mut written: Option<AtLine<Value>> = None;
            for mut block in blocks {
                let value = if table == "restart" {
                    restart(&mut block, conversion)
                } else {
                    reschedule(&mut block, conversion)
                };
                match &written {
                    Some(first) if first.value != value => conversion.ignore(
                        block.line,
                        table,
                        &format!(
                            "has no effect, because the policy at line {} applies to both tasks",
                            first.line
                        ),
                    ),
                    Some(_) => {}
                    None => written = Some(AtLine { value, line: block.line }),
                }
                block.ignore_rest(conversion);
            }
            if let Some(policy) = written {
                conversion.file.at(policy.line).table(table);
                write_keys(&policy.value, &mut conversion.file);
            }
        }
    }
}

fn restart(block: &mut Fields<'_>, conversion: &mut Conversion) -> Value {
    if let Some(mode) = block.text("Mode", conversion).filter(|mode| mode.value != "fail") {
        conversion.ignore(
            mode.line,
            "mode",
            "has no effect: when a task has used up its restart attempts, it moves to another peer if one is available",
        );
    }
    let attempts = block.number("Attempts", conversion);
    let delay = duration(block, "Delay", conversion);
    json!({ "attempts": attempts.map(|attempts| attempts.value), "interval": duration(block, "Interval", conversion), "delay": delay, "max_delay": delay })
}

fn reschedule(block: &mut Fields<'_>, conversion: &mut Conversion) -> Value {
    let unlimited = block.flag("Unlimited", conversion).map(|flag| flag.value);
    let attempts = block.number("Attempts", conversion).map(|attempts| attempts.value);
    let interval = duration(block, "Interval", conversion);
    match (unlimited, attempts) {
        (Some(true), _) | (None, None) => json!({}),
        (_, attempts) => json!({ "attempts": attempts.unwrap_or(0), "interval": interval }),
    }
}

/// Reads a duration in nanoseconds, and formats it for job.toml. Zero counts as absent.
fn duration(block: &mut Fields<'_>, key: &'static str, conversion: &mut Conversion) -> Option<String> {
    let nanoseconds = block.number(key, conversion).filter(|number| number.value > 0)?;
    Some(format_ms(nanoseconds.value.unsigned_abs() / 1_000_000))
}

/// Returns the job as `nomad job inspect` shows it: the fields that were converted, without passwords.
pub(super) fn stored_form(job: &DocumentNode, id: &str) -> Value {
    let mut stored = stored_level(job, &["TaskGroups", "Tasks"]);
    stored.insert("ID".into(), id.into());
    stored.entry("Name").or_insert(id.into());
    stored.remove("ReschedulePolicy");
    stored.into()
}

fn stored_level(node: &DocumentNode, below: &[&str]) -> Map<String, Value> {
    let mut fields: Map<String, Value> = STORED
        .iter()
        .filter_map(|key| Some(((*key).to_owned(), node.get(key)?.to_redacted_json())))
        .collect();
    if let Some((key, deeper)) = below.split_first() {
        let children = node.get(key).into_iter().flat_map(DocumentNode::items);
        fields.insert(
            (*key).to_owned(),
            children.map(|child| Value::from(stored_level(child, deeper))).collect(),
        );
    }
    fields
}

fn write_keys(object: &Value, file: &mut JobFile) {
    for (key, value) in object.as_object().into_iter().flatten() {
        file.key(key, value);
    }
}
