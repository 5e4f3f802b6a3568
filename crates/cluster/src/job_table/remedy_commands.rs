//! Turns a [`Remedy`] into `peer` commands and into the sentence that quotes them, so the two always agree.

use itertools::Itertools;
use peer_replication::job::{JobSpec, Remedy};
use peer_replication::scope::selection::source_names;
use peer_schema::sql::name::TableName;

use crate::job_table::record::JobRecord;

fn resync_options(spec: &JobSpec, tables: &[TableName]) -> Vec<String> {
    let mut options = Vec::new();
    for table in tables {
        options.extend(["--table".to_owned(), table.to_string()]);
    }
    if spec.has_loop_guard() {
        options.extend(["--wins".to_owned(), "source".to_owned()]);
    }
    options.push("--yes".to_owned());
    options
}

/// Returns the arguments of each `peer` command, in the order in which they must run.
pub fn commands(remedy: &Remedy, record: &JobRecord) -> Vec<Vec<String>> {
    let Some(spec) = record.job_spec() else { return Vec::new() };
    let command = |verb: &str| vec![verb.to_owned(), record.name.to_string()];
    let resync = |tables: &[TableName]| [command("resync"), resync_options(&spec, tables)].concat();
    let has_failed = record.has_failed();
    let first = match remedy {
        Remedy::Approve => has_failed.then(|| command("restart")),
        Remedy::Resync => Some(resync(&[])),
        Remedy::ResyncTable { target } => Some(resync(&source_names(&spec.tables, &spec.selection, target))),
        Remedy::Unknown => return Vec::new(),
    };
    let is_held = record.holds.values().any(|hold| hold.kind.is_manual());
    first.into_iter().chain(is_held.then(|| command("resume"))).collect()
}

/// Returns the sentence that tells an operator to run the commands; `None` if there are none.
pub fn sentence(remedy: &Remedy, record: &JobRecord) -> Option<String> {
    let purpose = match remedy {
        Remedy::Approve | Remedy::Unknown => "To apply the schema change",
        Remedy::Resync => "To make the target equal to the source and continue",
        Remedy::ResyncTable { .. } => "To make the table equal to its source and continue",
    };
    let commands = commands(remedy, record);
    let quoted = commands.iter().map(|arguments| format!("`peer {}`", arguments.join(" ")));
    let spec = record.job_spec()?;
    let reverse_job = spec.sink.as_mysql().and_then(|sink| sink.reverse_job.as_ref());
    let choice = match reverse_job {
        _ if *remedy == Remedy::Approve || spec.sink.as_mysql().is_none() => String::new(),
        Some(job) => {
            format!(". This job's source then wins. To let the other site win, first run `peer resync {job} --wins source`")
        }
        None => ". To see first which rows would be deleted or changed, use `--dry-run` instead of `--yes`".to_owned(),
    };
    (!commands.is_empty()).then(|| format!("{purpose}, run {}{choice}", quoted.format(" and then ")))
}
