//! Parses job.toml into a valid `JobSpec`.
//!
//! Every key is read and validated: endpoints by `config::job_endpoint`, tables by `config::job_tables`, placement by
//! `config::job_placement`, failure policies by `config::job_policy`, and continuous verification by `config::job_verify`. The
//! command layer calls this for `submit`. It opens no files or databases.

use std::collections::BTreeMap;

use peer_cluster::placement::reach;
use peer_replication::apply::{OnConflict, RowCheck};
use peer_replication::diagnostic::Faults;
use peer_replication::ids::JobName;
use peer_replication::job::database::{DatabaseSpec, address as address_text};
use peer_replication::job::{
    ApplySpec, Compression, ConnectionLimit, CopySpec, ExistingTable, JobSpec, LinkSpec, MysqlSink, SinkSpec, SinkTaskSpec,
    SourceSpec, StartPoint, ThreadLimit, pair,
};
use peer_replication::scope::META_SCHEMA_DEFAULT;
use peer_replication::scope::selection::SYSTEM_SCHEMAS;
use peer_replication::text::{RATE_FORM, TIME_FORM, parse_rate, parse_time_ms};
use tokio_util::sync::CancellationToken;

use crate::config::document::{Section, parse};
use crate::config::fault_list::{FaultList, JOB};
use crate::config::identifier::check_identifier;
use crate::config::job_endpoint::{ENDPOINT_KEYS, address, addresses, database, start};
use crate::config::job_placement::{constraints, preferences};
use crate::config::{job_ddl, job_kafka, job_policy, job_tables, job_verify};

/// Maximum size of a job.toml, which bounds memory use. A guess: no handwritten job is larger.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// Bounds of `link.batch_bytes`: a batch must fit a data frame (16 MiB) with room for its headers.
pub(crate) const BATCH_BYTES: (u64, u64) = (1 << 10, 8 << 20);
/// Maximum `link.batch_delay`; a longer delay would only add lag. A guess.
pub(crate) const BATCH_DELAY_MS_MAX: u64 = 10_000;
/// Bounds of `apply.group_transactions` and `apply.group_bytes`, which limit the size of one target transaction. The values are
/// guesses.
pub(crate) const GROUP_TRANSACTIONS: (u64, u64) = (1, 100_000);
pub(crate) const GROUP_BYTES: (u64, u64) = (64 << 10, 256 << 20);
pub(crate) const CONNECTIONS: (u64, u64) = (1, 64);
const THREADS_RUNNING: (u64, u64) = (0, 100_000);
/// Bounds of `source.snapshot.parallel`. The upper bound is an estimate, based on the source task buffering up to 12 MiB for each
/// table that it reads.
const COPY_PARALLEL: (u64, u64) = (1, 16);
/// Bounds of `source.snapshot.chunk_rows`. A chunk also has a size limit in bytes, regardless of this setting.
const CHUNK_ROWS: (u64, u64) = (0, 1_000_000);
/// Bounds of `source.relay`. At the maximum, the relay log has about 16,000 files.
const RELAY_BYTES: (u64, u64) = (1 << 20, 1 << 40);

const ROOT_KEYS: [&str; 15] = [
    "name",
    "datacenters",
    "constraint",
    "affinity",
    "spread",
    "source",
    "tables",
    "exclude",
    "filter",
    "sink",
    "link",
    "apply",
    "restart",
    "reschedule",
    "verify",
];

/// Parses a job file. The error lists all faults.
pub fn parse_job(text: &str) -> Result<JobSpec, Faults> {
    parse_converted_job(text, Vec::new(), &CancellationToken::new())
}

/// Parses a job file that was generated from another file. `origins` maps each line of `text` to its line in the original file,
/// so that faults refer to the original. Once `cancel` is cancelled, no more patterns are compiled, and the file is refused.
pub(crate) fn parse_converted_job(text: &str, origins: Vec<usize>, cancel: &CancellationToken) -> Result<JobSpec, Faults> {
    if text.len() > TEXT_BYTES_MAX {
        let mut faults = FaultList::new("", JOB);
        let expected = format!("at most {TEXT_BYTES_MAX} bytes");
        faults.value_at("job.toml", 0, &format!("{} bytes", text.len()), &expected, "split the job");
        return faults.finish(None);
    }
    let (table, mut faults) = parse(text, JOB);
    faults.set_origins(origins);
    faults.set_cancellation(cancel.clone());
    let root = Section::root(&table, &ROOT_KEYS, &mut faults);
    let spec = job(&root, &mut faults);
    faults.finish(spec)
}

fn job(root: &Section<'_, '_>, faults: &mut FaultList) -> Option<JobSpec> {
    let name = name(root, faults);
    let datacenters = root.texts("datacenters", "shanghai", faults).unwrap_or_default();
    for glob in datacenters.iter().filter(|glob| glob.value.trim().is_empty()) {
        faults.value(
            glob,
            "an empty string",
            "a datacenter or a glob such as `shang*`",
            "datacenters = [\"shanghai\"]",
        );
    }
    let constraints = constraints(root, faults);
    let preferences = preferences(root, faults);
    let source = source(root, faults);
    let mut sink = if job_kafka::is_kafka(root) {
        job_kafka::sink(root, name.as_ref().map_or("job", |name| &name.0), faults)
    } else {
        mysql_sink(root, faults)
    };
    let (skip, skipped_ddl) = job_tables::skipped(root, faults);
    let skips_ddl = !skipped_ddl.is_empty();
    if let Some(sink) = sink.as_mut().and_then(|sink| sink.as_mysql_mut()) {
        job_ddl::skip(&mut sink.on_ddl, skipped_ddl, faults);
    }
    let mysql = sink.as_ref().and_then(|sink| sink.as_mysql());
    let meta_schema = sink.as_ref().map_or(META_SCHEMA_DEFAULT, |sink| sink.meta_schema());
    let (tables, selection) = job_tables::table_selection(root, meta_schema, skip, faults);
    let link = link(root, faults);
    let has_loop_guard = mysql.is_some_and(|sink| sink.has_loop_guard);
    // In two-way replication, compare whole row images by default: the key alone does not reveal a concurrent change to the row.
    let apply = apply(root, if has_loop_guard { RowCheck::Image } else { RowCheck::Key }, faults);
    let restart = job_policy::restart(root, faults);
    let reschedule = job_policy::reschedule(root, faults);
    let verify = job_verify::verify(root, faults);
    if let (Some(source), Some(sink)) = (&source, mysql) {
        reject_same_server(root, source, sink, faults);
    }
    let spec = JobSpec {
        name: name?,
        datacenters: datacenters.into_iter().map(|found| found.value).collect(),
        constraints,
        source: source?,
        sink: sink?,
        tables,
        link,
        apply,
        preferences,
        restart,
        reschedule,
        selection,
        resyncs: BTreeMap::new(),
        verify,
        imported: None,
    };
    check_reach_rules(root, &spec, faults);
    check_sink_support(root, &spec, skips_ddl, faults);
    if let Some(fault) = pair::validate(&spec) {
        faults.add_external(root.key_at("sink").unwrap_or_default(), "sink", fault);
    }
    Some(spec)
}

/// Refuses settings outside of `[sink]` that require a MySQL target, if the job has a different kind of target.
fn check_sink_support(root: &Section<'_, '_>, spec: &JobSpec, skips_ddl: bool, faults: &mut FaultList) {
    let rules = &spec.selection.rules;
    let settings = [
        ("verify", "[verify]", spec.verify.is_some()),
        ("apply", "check = \"image\"", spec.apply.check == RowCheck::Image),
        ("filter", "a schema change in `skip`", skips_ddl),
        (
            "tables",
            "a soft delete (`on_delete`)",
            rules.iter().any(|rule| rule.transforms.deleted_at().is_some()),
        ),
    ];
    if matches!(&spec.sink.kind, SinkSpec::Kafka(sink) if sink.records.wants_query())
        && rules.iter().any(|rule| !rule.transforms.mask.is_empty())
    {
        faults.value_at(
            "tables",
            root.key_at("tables").unwrap_or_default(),
            "`mask` together with query = true, which publishes statements with their real values",
            "one of the two",
            "query = false",
        );
    }
    for (key, what, is_used) in settings {
        if is_used && let Err(fault) = spec.require_mysql(what) {
            faults.add_external(root.key_at(key).unwrap_or_default(), key, fault);
        }
    }
}

/// Refuses an `attr.reach` placement rule for a database that the job does not use.
/// Peers never probe such a database, so the job would wait forever.
fn check_reach_rules(root: &Section<'_, '_>, spec: &JobSpec, faults: &mut FaultList) {
    if let Some(foreign) = reach::unknown_address(spec) {
        let own = reach::job_addresses(spec);
        let at = root.key_at("sink").unwrap_or_default();
        let expected = format!("the address of a database of this job: {}", own.join(" or "));
        let fix = format!("attribute = \"${{attr.reach.{}}}\"", address_text(spec.sink.endpoint()));
        faults.value_at("attr.reach", at, &format!("`${{attr.reach.{foreign}}}`"), &expected, &fix);
    }
}

fn name(root: &Section<'_, '_>, faults: &mut FaultList) -> Option<JobName> {
    let name = root.required_text("name", "orders", faults)?;
    if !JobName(name.value.clone()).is_valid() {
        let expected = "letters, digits, _ and -, beginning with a letter or digit, at most 64 characters";
        faults.invalid_text(&name, expected, "name = \"orders\"");
    }
    Some(JobName(name.value))
}

fn source(root: &Section<'_, '_>, faults: &mut FaultList) -> Option<SourceSpec> {
    let mut known: Vec<&str> = ENDPOINT_KEYS.into_iter().filter(|key| *key != "meta_schema").collect();
    known.extend(["hosts", "start", "snapshot", "relay", "binlog"]);
    let section = root.section("source", &known, faults);
    let addresses = addresses(&section, faults);
    let endpoint = database(&section, &["mysql"], addresses.first(), faults);
    let start = start(&section, faults);
    let snapshot = copy_spec(&section, faults);
    let constraints = constraints(&section, faults);
    let preferences = preferences(&section, faults);
    let relay_bytes = section.size("relay", RELAY_BYTES, "10 GiB", faults);
    let without_binlog = section.flag("binlog", faults).filter(|found| !found.value);
    if let Some(found) = &without_binlog
        && (start != StartPoint::SnapshotOnly || relay_bytes.is_some() || addresses.len() > 1)
    {
        let expected = "a snapshot-only job with one source server and no relay log, because all other jobs need the binary \
         log";
        faults.value(found, "`false`", expected, "start = \"snapshot-only\"");
    }
    Some(SourceSpec {
        relay_bytes,
        endpoint: DatabaseSpec {
            ignores_binlog: without_binlog.is_some(),
            ..endpoint?
        },
        standbys: addresses.into_iter().skip(1).collect(),
        start,
        constraints,
        preferences,
        snapshot,
    })
}

fn copy_spec(source: &Section<'_, '_>, faults: &mut FaultList) -> CopySpec {
    let section = source.section("snapshot", &["parallel", "chunk_rows", "max_threads_running"], faults);
    let default = CopySpec::default();
    let parallel = section.number("parallel", COPY_PARALLEL, default.parallel, faults);
    let chunk_rows = section.number("chunk_rows", CHUNK_ROWS, default.chunk_rows, faults);
    CopySpec {
        parallel: parallel.map_or(default.parallel, |found| found.value),
        chunk_rows: chunk_rows.map_or(default.chunk_rows, |found| found.value),
        max_threads_running: thread_limit(&section, faults),
    }
}

fn thread_limit(section: &Section<'_, '_>, faults: &mut FaultList) -> ThreadLimit {
    let default = ThreadLimit::default();
    let found = section.number("max_threads_running", THREADS_RUNNING, default.0, faults);
    found.map_or(default, |found| ThreadLimit(found.value))
}

fn mysql_sink(root: &Section<'_, '_>, faults: &mut FaultList) -> Option<SinkTaskSpec> {
    let mut known = ENDPOINT_KEYS.to_vec();
    known.extend([
        "on_conflict",
        "existing_table",
        "on_ddl",
        "drop_triggers",
        "loop",
        "reverse_job",
        "newest_column",
    ]);
    let section = root.section("sink", &known, faults);
    let endpoint = database(&section, &["mysql", "kafka"], address(&section, faults).as_ref(), faults);
    let existing_table = section.choice_or_default("existing_table", ExistingTable::ALL, faults);
    let on_ddl = job_ddl::on_ddl(&section, faults);
    let on_conflict = section.choice_or_default("on_conflict", OnConflict::ALL, faults);
    let reverse_job = section
        .non_empty_text("reverse_job", "to-shanghai", faults)
        .map(|found| JobName(found.value));
    let newest_column = section
        .non_empty_text("newest_column", "updated_at", faults)
        .map(|found| found.value);
    let meta_schema = match section.text("meta_schema", "peer_meta", faults) {
        None => META_SCHEMA_DEFAULT.to_owned(),
        Some(found) => {
            check_identifier(&found, "meta_schema = \"peer_meta\"", faults);
            if SYSTEM_SCHEMAS.contains(&found.value.to_ascii_lowercase().as_str()) {
                faults.invalid_text(&found, "a dedicated schema", "meta_schema = \"peer_meta\"");
            }
            found.value
        }
    };
    let constraints = constraints(&section, faults);
    let preferences = preferences(&section, faults);
    let drop_triggers = section.flag_or("drop_triggers", false, faults);
    let has_loop_guard = section
        .word("loop", &["refuse", "guard"], faults)
        .is_some_and(|found| found.value == "guard");
    Some(SinkTaskSpec {
        constraints,
        preferences,
        kind: SinkSpec::Mysql(MysqlSink {
            endpoint: endpoint?,
            meta_schema,
            on_ddl,
            on_conflict,
            drop_triggers,
            existing_table,
            has_loop_guard,
            reverse_job,
            newest_column,
        }),
    })
}

fn link(root: &Section<'_, '_>, faults: &mut FaultList) -> LinkSpec {
    let section = root.section("link", &["compression", "rate", "batch_bytes", "batch_delay"], faults);
    let compression = section.choice_or_default("compression", Compression::ALL, faults);
    let rate = section.unit("rate", parse_rate, RATE_FORM, "20 MB/s", faults);
    let batch = section.size("batch_bytes", BATCH_BYTES, "256 KiB", faults);
    let delay = section.unit(
        "batch_delay",
        |text| parse_time_ms(text).filter(|ms| *ms <= BATCH_DELAY_MS_MAX),
        &format!("{TIME_FORM}, at most 10 s"),
        "0 ms",
        faults,
    );
    LinkSpec {
        compression,
        rate_bytes: rate.map_or(0, |found| found.value),
        batch_bytes: batch.unwrap_or(LinkSpec::BATCH_BYTES),
        batch_delay_ms: delay.map_or(0, |found| found.value),
    }
}

fn apply(root: &Section<'_, '_>, usual_check: RowCheck, faults: &mut FaultList) -> ApplySpec {
    let keys = [
        "group_transactions",
        "group_bytes",
        "check",
        "connections",
        "max_threads_running",
    ];
    let section = root.section("apply", &keys, faults);
    let (usual, usual_bytes) = ApplySpec::default_group(job_kafka::is_kafka(root));
    let transactions = section.number("group_transactions", GROUP_TRANSACTIONS, usual, faults);
    let bytes = section.size("group_bytes", GROUP_BYTES, "8 MiB", faults);
    let check = section.choice("check", RowCheck::ALL, faults).unwrap_or(usual_check);
    let connections = section.number("connections", CONNECTIONS, ConnectionLimit::default().0, faults);
    ApplySpec {
        group_transactions: transactions.map_or(usual, |found| found.value),
        group_bytes: bytes.unwrap_or(usual_bytes),
        check,
        connections: connections.map_or_else(ConnectionLimit::default, |found| ConnectionLimit(found.value)),
        max_threads_running: thread_limit(&section, faults),
    }
}

/// Refuses a job whose source and target are the same server, even with renamed tables: the job's rows and progress would
/// reappear in the binlog that it reads.
fn reject_same_server(root: &Section<'_, '_>, source: &SourceSpec, sink: &MysqlSink, faults: &mut FaultList) {
    let is_same = source
        .servers()
        .iter()
        .any(|server| server.host == sink.endpoint.host && server.port == sink.endpoint.port);
    if let Some(at) = root.key_at("sink").filter(|_| is_same) {
        let found = format!("`{}:{}`, which is the source", sink.endpoint.host, sink.endpoint.port);
        faults.value_at(
            "sink.host",
            at,
            &found,
            "a server other than the source",
            "host = \"10.0.0.9\"",
        );
    }
}

#[cfg(test)]
#[path = "job_tests.rs"]
mod tests;
