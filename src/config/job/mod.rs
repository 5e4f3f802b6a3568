//! Parses job.toml into a valid `JobSpec`. It opens no files or databases.
//!
//! The keys, their types and their bounds come from `JobSpec` itself. A file is checked in three steps, each of which reports its
//! faults and continues:
//!
//! 1. `reader` checks each value against its key, and `formats` the syntax of each string.
//! 2. The other submodules check the rules that involve several keys, on the values that are valid.
//! 3. The valid values are deserialized, and the job is checked as a whole.

mod ddl;
mod endpoint;
mod entry;
mod formats;
mod kafka;
mod placement;
mod policy;
mod reader;
mod set;
mod tables;

use std::collections::BTreeMap;

use peer_cluster::placement::reach;
use peer_replication::apply::RowCheck;
use peer_replication::cutover::failback::can_keep_objects;
use peer_replication::ddl::{DdlAction, DdlPolicy};
use peer_replication::diagnostic::Diagnostics;
use peer_replication::job::SinkSpec;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::job::database::address;
use peer_replication::job::document::add_implied_values;
use peer_replication::job::{JobSpec, Task, pair};
use peer_replication::stream::DdlKind;
use tokio_util::sync::CancellationToken;

use self::entry::Entry;
pub(crate) use self::formats::host_and_port;
pub use self::set::parse_settings;
use crate::config::document::parse;
use crate::config::fault_list::{FaultList, JOB};

/// Maximum size of a job.toml, which bounds memory use. A guess: no handwritten job is larger.
const TEXT_BYTES_MAX: usize = 256 << 10;

/// Parses a job file. The error lists all faults.
pub fn parse_job(text: &str) -> Result<JobSpec, Diagnostics> {
    parse_converted_job(text, Vec::new(), &CancellationToken::new())
}

/// Parses a job file that was generated from another file. `origins` maps each line of `text` to its line in the original file,
/// so that faults refer to the original. Once `cancel` is cancelled, no more patterns are compiled, and the file is refused.
pub(crate) fn parse_converted_job(text: &str, origins: Vec<usize>, cancel: &CancellationToken) -> Result<JobSpec, Diagnostics> {
    if text.len() > TEXT_BYTES_MAX {
        let mut faults = FaultList::new("", JOB);
        let expected = format!("at most {TEXT_BYTES_MAX} bytes");
        faults.value_at("job.toml", 0, &format!("{} bytes", text.len()), &expected, "split the job");
        return faults.finish(None);
    }
    let (table, mut faults) = parse(text, JOB);
    faults.set_origins(origins);
    faults.set_cancellation(cancel.clone());
    let file = reader::read_file(&table, &mut faults);
    check_related_keys(&file, &mut faults);
    let patterns = tables::check(&file, &mut faults);
    let skipped_ddl = ddl::skipped_kinds(&file, &mut faults);
    let mut spec = deserialize(&file, &skipped_ddl);
    match &mut spec {
        Some(spec) => {
            tables::reuse_compiled(&mut spec.selection, &patterns);
            check_job(&file, spec, !skipped_ddl.is_empty(), &mut faults);
        }
        None if faults.is_empty() => {
            let fix = "this is a bug in peer; please report it";
            faults.value_at(
                "job.toml",
                FaultList::OUTSIDE,
                "a valid job that cannot be read",
                "a job",
                fix,
            );
        }
        None => {}
    }
    faults.finish(spec)
}

/// Returns the tasks whose section of a job file has no `tls`.
pub(crate) fn tasks_without_tls(text: &str) -> Vec<Task> {
    let (table, _) = parse(text, JOB);
    let has_tls = |task: &Task| {
        table
            .get(task.as_str())
            .is_some_and(|section| section.get_ref().get("tls").is_some())
    };
    [Task::Source, Task::Sink].into_iter().filter(|task| !has_tls(task)).collect()
}

fn check_related_keys(file: &Entry, faults: &mut FaultList) {
    placement::check(file, faults);
    if let Some(source) = file.table("source") {
        endpoint::check_source(source, faults);
        placement::check(source, faults);
    }
    if let Some(sink) = file.table("sink") {
        if sink.is("kind", "kafka") {
            kafka::check(sink, faults);
        } else {
            endpoint::check_target(sink, faults);
        }
        placement::check(sink, faults);
    }
    policy::check(file, faults);
}

/// Builds the job from the valid keys of a file; `None` if a required key is missing or invalid.
fn deserialize(file: &Entry, skipped_ddl: &[DdlKind]) -> Option<JobSpec> {
    let mut document = file.to_json()?;
    add_implied_values(&mut document);
    ddl::remove_skipped_kinds(&mut document);
    let mut spec: JobSpec = serde_json::from_value(document).ok()?;
    let on_ddl = spec.sink.on_ddl_mut();
    if *on_ddl == DdlPolicy::ByKind(BTreeMap::new()) {
        *on_ddl = DdlPolicy::default();
    }
    for kind in skipped_ddl {
        on_ddl.skip(*kind);
    }
    Some(spec)
}

fn check_job(file: &Entry, spec: &JobSpec, skips_ddl: bool, faults: &mut FaultList) {
    check_distinct_servers(file, spec, faults);
    check_reach_rules(file, spec, faults);
    check_sink_support(file, spec, skips_ddl, faults);
    check_objects(file, spec, faults);
    if let Some(fault) = pair::validate(spec) {
        faults.add_external(file.key_at("sink"), "sink", fault);
    }
}

/// Refuses a job whose source and target are the same server, even with renamed tables: the job's rows and progress would
/// reappear in the binlog that it reads.
fn check_distinct_servers(file: &Entry, spec: &JobSpec, faults: &mut FaultList) {
    let Some(sink) = spec.sink.as_mysql() else { return };
    let sources = spec.source.servers();
    let is_source = |target: &DatabaseSpec| {
        sources
            .iter()
            .any(|server| server.host == target.host && server.port == target.port)
    };
    if let Some(target) = sink.servers().into_iter().find(is_source) {
        let found = format!("`{}:{}`, which is the source", target.host, target.port);
        let expected = "a server other than the source";
        faults.value_at("sink.host", file.key_at("sink"), &found, expected, "host = \"10.0.0.9\"");
    }
}

/// Refuses `objects` for a job on whose target the source's views and stored programs might not work.
fn check_objects(file: &Entry, spec: &JobSpec, faults: &mut FaultList) {
    let at = file.key_at("sink");
    if spec.keeps_objects() && !can_keep_objects(spec) {
        let found = "`objects = true` in a job that selects, filters, renames or transforms tables, is two-way or only copies";
        let expected = "a one-way job that replicates whole schemas unchanged";
        faults.value_at("sink.objects", at, found, expected, "objects = false");
    } else if spec.keeps_accounts() && !spec.keeps_objects() {
        faults.value_at(
            "sink.accounts",
            at,
            "`accounts = true` without `objects = true`",
            "both",
            "objects = true",
        );
    }
}

/// Refuses an `attr.reach` placement rule for a database that the job does not use.
/// Peers never probe such a database, so the job would wait forever.
fn check_reach_rules(file: &Entry, spec: &JobSpec, faults: &mut FaultList) {
    if let Some(foreign) = reach::unknown_address(spec) {
        let own = reach::job_addresses(spec);
        let expected = format!("the address of a database of this job: {}", own.join(" or "));
        let fix = format!("attribute = \"${{attr.reach.{}}}\"", address(spec.sink.endpoint()));
        faults.value_at(
            "attr.reach",
            file.key_at("sink"),
            &format!("`${{attr.reach.{foreign}}}`"),
            &expected,
            &fix,
        );
    }
}

/// Refuses settings outside of `[sink]` that the job's kind of target does not support.
fn check_sink_support(file: &Entry, spec: &JobSpec, skips_ddl: bool, faults: &mut FaultList) {
    let rules = &spec.selection.rules;
    // A record must have the columns that its row has.
    let is_skipped = |kind| matches!(&spec.sink.kind, SinkSpec::Kafka(sink) if sink.on_ddl.action(kind) == DdlAction::Skip);
    let skips_alterations = is_skipped(DdlKind::AlterTable) || is_skipped(DdlKind::DropColumn);
    let settings = [
        ("verify", "[verify]", spec.verify.is_some()),
        ("apply", "check = \"image\"", spec.apply.check == RowCheck::Image),
        (
            if skips_ddl { "filter" } else { "sink" },
            "skipping `ALTER TABLE`",
            skips_alterations,
        ),
        (
            "tables",
            "a soft delete (`on_delete`)",
            rules.iter().any(|rule| rule.transforms.deleted_at().is_some()),
        ),
    ];
    if spec.publishes_statements() && rules.iter().any(|rule| !rule.transforms.mask.is_empty()) {
        faults.value_at(
            "tables",
            file.key_at("tables"),
            "`mask` together with query = true, which publishes statements with their real values",
            "one of the two",
            "query = false",
        );
    }
    for (key, what, is_used) in settings {
        if is_used && let Err(fault) = spec.require_mysql(what) {
            faults.add_external(file.key_at(key), key, fault);
        }
    }
}

#[cfg(test)]
mod file_tests;
