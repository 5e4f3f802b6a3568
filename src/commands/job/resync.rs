//! `resync`: makes a job's target tables equal to the source in place, and lets a failed job continue.
//!
//! The request is stored as a new version of the job's text, so that it reaches whichever peer runs the sink. The target records
//! which requests it has completed (`peer_replication::scope::job_scope`).

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use peer_cluster::access::Role;
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::JobSpec;
use peer_replication::scope::selection::choose_one;
use peer_replication::verify::Repair;
use peer_schema::sql::name::TableName;
use serde::de::{Error, IntoDeserializer};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::commands::arguments::{duration, job_name, parse_field, table_name};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::inspect::verify::Verify;
use crate::commands::job::submit::{SubmitView, next_version};
use crate::commands::job_change::live_job;
use crate::commands::mask_changes::masked_job_refusal;
use crate::commands::target::parse_stored_spec;
use crate::commands::{PeerCommand, ResponseText};

const HELP: &str = "\
Example: peer resync orders --table shop.items --yes --wait
Only rows that differ are sent and written. The tables stay readable and keep
receiving changes; `peer status` shows the progress. Rows and columns that the
job does not own are left as they are. Without --table, a job that cannot
continue, for example because its binary log was purged, starts again from the
source's current position. Rows that only the target has are then deleted, so
run it with --dry-run first. For Kafka, the job publishes the rows that differ,
and a delete for each key that the source lacks.";

/// Make the target equal to the source, also after a failure
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(deny_unknown_fields)]
pub struct Resync {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// A table, by its name on the source; may be repeated [default: all tables]
    #[arg(long = "table", value_name = "SCHEMA.TABLE", value_parser = table_name)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(serialize_with = "write_tables", deserialize_with = "read_tables")]
    pub tables: Vec<TableName>,
    /// In two-way replication, confirms that this job's source wins
    #[arg(long, value_name = "source", value_parser = winning_side)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wins: Option<WinningSide>,
    /// Only report what would change
    #[arg(long)]
    #[serde(skip)]
    pub dry_run: bool,
    /// With --dry-run, write every row that would change to this new file, as JSON lines
    #[arg(long, value_name = "FILE", requires = "dry_run", conflicts_with = "wait")]
    #[serde(skip)]
    pub output: Option<PathBuf>,
    /// Show the progress until the end, and then a summary
    #[arg(long, conflicts_with = "dry_run")]
    #[serde(skip)]
    pub wait: bool,
    /// Maximum time to wait; the resynchronization continues after a timeout
    #[arg(long, default_value = "10m", value_parser = duration, requires = "wait", value_name = "TIME")]
    #[serde(skip)]
    pub timeout: Duration,
    /// Do not ask for confirmation; required in the shell
    #[arg(long)]
    #[serde(skip)]
    pub yes: bool,
}

/// The side whose rows replace those of the other. To let the target win, an operator resynchronizes the reverse job.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WinningSide {
    Source,
}

fn winning_side(text: &str) -> Result<WinningSide, CommandError> {
    if text == "source" {
        return Ok(WinningSide::Source);
    }
    let fix = "to let the other site win, resynchronize the job that reads from that site";
    Err(CommandError::usage("--wins", &format!("`{text}`"), "source", fix))
}

impl Resync {
    /// Returns the comparison that shows what this command would change.
    pub fn preview(&self) -> Verify {
        Verify {
            job: self.job.clone(),
            tables: self.tables.clone(),
            sample: 1,
            repair: Repair::Dry,
            ..Verify::default()
        }
    }
}

fn write_tables<S: Serializer>(tables: &[TableName], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(tables.iter().map(ToString::to_string))
}

fn read_tables<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<TableName>, D::Error> {
    let names = Vec::<String>::deserialize(deserializer)?;
    if names.is_empty() {
        return Err(D::Error::custom("no table; omit the list to resynchronize all tables"));
    }
    names
        .into_iter()
        .map(|name| parse_field(name.into_deserializer(), table_name))
        .collect()
}

impl PeerCommand for Resync {
    type Answer = ResyncView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/resync").json()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        if self.dry_run {
            let fix = "type `verify JOB --repair dry`";
            return Err(CommandError::usage(
                "`resync`",
                "`--dry-run` in the shell",
                "the command line",
                fix,
            ));
        }
        if self.wait {
            return Err(CommandError::usage(
                "`resync`",
                "`--wait` in the shell",
                "the command line",
                "omit `--wait`",
            ));
        }
        if self.yes {
            return Ok(());
        }
        Err(CommandError::usage(
            "`resync`",
            "`--yes` is required to confirm that rows on the target will be replaced",
            "`resync JOB --yes`",
            "type `help resync` to see what happens to the rows",
        ))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ResyncView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let spec = parse_stored_spec(&record)?;
        if let Some(refusal) = masked_job_refusal(&spec, "resync", peer.caller()) {
            return Err(CommandError::new(CommandErrorKind::Forbidden, refusal));
        }
        let mut faults = unknown(&spec, &self.tables);
        faults.extend(self.wins.is_none().then(|| winner_required(&spec)).flatten());
        faults.extend(reverse_job_fault(peer, &spec).await);
        Diagnostics(faults).or(()).map_err(CommandError::invalid)?;
        Ok(ResyncView {
            tables: self.tables.iter().map(ToString::to_string).collect(),
            needs_resume: record
                .holds
                .values()
                .any(|hold| hold.kind.is_manual() && hold.cause.is_none()),
            job: next_version(peer, &self.job, JobTableChange::Resync(self.tables)).await?,
        })
    }
}

/// Answer of `resync`: the request is stored, but not yet carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResyncView {
    /// The version of the job that carries the request.
    #[serde(flatten)]
    pub job: SubmitView,
    /// By `schema.table` on the source; empty for all tables.
    #[serde(default)]
    pub tables: Vec<String>,
    /// An operator has paused or stopped the job, so nothing happens until `peer resume`.
    #[serde(default)]
    pub needs_resume: bool,
}

impl ResyncView {
    pub(crate) fn headline(&self) -> String {
        let tables = if self.tables.is_empty() {
            "all tables".to_owned()
        } else {
            self.tables.join(", ")
        };
        format!("{} will resynchronize {tables}.", self.job.name)
    }
}

impl ResponseText for ResyncView {
    fn text(&self, _: u16) -> String {
        let name = &self.job.name;
        let next_step = if self.job.needs_consent {
            self.job.consent_advice()
        } else if self.needs_resume {
            format!("The job is not running. To begin, run `peer resume {name}`.")
        } else {
            format!("To follow the progress, run `peer status {name} --watch`.")
        };
        format!("{}\n{next_step}\n", self.headline())
    }
}

/// Returns a fault if the job's target is also written at its own site.
fn winner_required(spec: &JobSpec) -> Option<Diagnostic> {
    let has_reverse_job = spec.sink.as_mysql().is_some_and(|sink| sink.reverse_job.is_some());
    let in_transit = if has_reverse_job {
        "Changes that are on their way from the target's site are kept"
    } else {
        "First stop the writes at the other sites and let them arrive, because the job has no `reverse_job`"
    };
    spec.has_loop_guard().then(|| {
        Diagnostic::new(
            ErrorCode::SharedTableResync,
            format!("job {}", spec.name),
            "the target's own site also writes to the tables (loop = \"guard\")",
            "the side whose rows replace those of the other",
            format!("run `peer resync {} --wins source`. {in_transit}", spec.name),
        )
    })
}

/// Returns a fault if the job's source lacks rows of the other site that the sink could not recognize as being on their way. The
/// resynchronization would delete them there.
async fn reverse_job_fault(peer: &PeerHandle, spec: &JobSpec) -> Option<Diagnostic> {
    let name = spec.sink.as_mysql()?.reverse_job.as_ref()?;
    let record = peer.record(name)?;
    let reverse = record.job_spec()?;
    let claim = record.claim.as_ref()?;
    let sink = peer.reports().ask(name, &claim.owner).await.and_then(|report| report.sink);
    let has_failed = record.has_failed();
    let is_resyncing = if record
        .holds
        .values()
        .any(|hold| hold.kind.is_manual() && hold.cause.is_none())
    {
        false
    } else if record.holds.is_empty() {
        !sink.as_ref().is_some_and(|sink| sink.has_copied(&reverse.scope()))
    } else {
        claim.last.as_ref().is_some_and(|last| last.is_copying)
    };
    let (found, expected, fix) = if is_resyncing && !reverse.resyncs.is_empty() {
        (
            "is not known to have finished its own resynchronization",
            "one resynchronization at a time, because each would undo the other",
            format!("let {name} finish first. To let this job's source win instead, run `peer stop {name}` first"),
        )
    } else if reverse.source.relay_bytes.is_some() && !has_failed && !sink.is_some_and(|sink| sink.caught_up) {
        (
            "is not up to date, and may hold changes in its relay log that the target's binary log has lost",
            "a reverse job that is up to date",
            format!("wait until {name} is up to date"),
        )
    } else {
        return None;
    };
    let found = format!("its reverse job {name} {found}");
    Some(Diagnostic::new(
        ErrorCode::SharedTableResync,
        format!("job {}", spec.name),
        found,
        expected,
        fix,
    ))
}

/// Returns a fault for each table that the job does not replicate.
fn unknown(spec: &JobSpec, tables: &[TableName]) -> Vec<Diagnostic> {
    let is_unknown = |table: &&TableName| choose_one(&spec.tables, &spec.selection, table).is_none();
    let diagnostic = |table: &TableName| unknown_table(&spec.name.0, &table.to_string());
    tables.iter().filter(is_unknown).map(diagnostic).collect()
}

pub(crate) fn unknown_table(job: &str, table: &str) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::UnknownTable,
        format!("table {table}"),
        format!("job {job} does not replicate this table"),
        "the source name of a table that the job replicates",
        format!("`peer status {job}` lists the tables; spell the names as on the source"),
    )
}
