//! The `peer` commands that make a stopped job continue without any manual step.
//!
//! An error names a [`Remedy`]. `peer status` turns it into commands and into the sentence that quotes them, so the two always agree.

use itertools::Itertools;
use serde::{Deserialize, Serialize};

use crate::core::job::record::JobRecord;
use crate::core::job::spec::JobSpec;
use crate::core::scope::selection::source_names;
use crate::core::table::schema::TableName;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Remedy {
    /// Let the job apply the schema change at which it stopped.
    Approve,
    /// Resynchronize every table. A failed job starts from the source's current position.
    Resync,
    /// Resynchronize the tables that write to `target`, and keep the job's position.
    ResyncTable { target: Box<TableName> },
    /// A remedy from a newer version.
    #[serde(other)]
    Unknown,
}

impl Remedy {
    /// Returns the arguments of each `peer` command, in the order in which they must run.
    pub(crate) fn commands(&self, record: &JobRecord) -> Vec<Vec<String>> {
        let Some(spec) = record.job_spec() else { return Vec::new() };
        let command = |verb: &str| vec![verb.to_owned(), record.name.to_string()];
        let resync = |tables: &[TableName]| [command("resync"), resync_options(&spec, tables)].concat();
        let has_failed = record.has_failed();
        let first = match self {
            Self::Approve => has_failed.then(|| command("restart")),
            Self::Resync => Some(resync(&[])),
            Self::ResyncTable { target } => Some(resync(&source_names(&spec.tables, &spec.selection, target))),
            Self::Unknown => return Vec::new(),
        };
        let is_held = record.holds.values().any(|hold| hold.kind.is_manual());
        first.into_iter().chain(is_held.then(|| command("resume"))).collect()
    }

    /// Returns the sentence that tells an operator to run the commands; `None` if there are none.
    pub(crate) fn sentence(&self, record: &JobRecord) -> Option<String> {
        let purpose = match self {
            Self::Approve | Self::Unknown => "To apply the schema change",
            Self::Resync => "To make the target equal to the source and continue",
            Self::ResyncTable { .. } => "To make the table equal to its source and continue",
        };
        let commands = self.commands(record);
        let quoted = commands.iter().map(|arguments| format!("`peer {}`", arguments.join(" ")));
        let spec = record.job_spec()?;
        let reverse_job = spec.sink.as_mysql().and_then(|sink| sink.reverse_job.as_ref());
        let choice = match reverse_job {
            _ if *self == Self::Approve || spec.sink.as_mysql().is_none() => String::new(),
            Some(job) => {
                format!(". This job's source then wins. To let the other site win, first run `peer resync {job} --wins source`")
            }
            None => ". To see first which rows would be deleted or changed, use `--dry-run` instead of `--yes`".to_owned(),
        };
        (!commands.is_empty()).then(|| format!("{purpose}, run {}{choice}", quoted.format(" and then ")))
    }
}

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
