//! `resync`: copies tables of a job again, while the other tables keep replicating.
//!
//! The request is stored as a new version of the job's text, so that it reaches whichever peer runs the sink. The target records
//! which requests it has completed (`core::scope::job_scope`).

use clap::Args;
use serde::de::{Error, IntoDeserializer};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::job_overlap::writers_of_cluster;
use crate::actors::requests::table_plan::job_tables;
use crate::commands::PeerCommand;
use crate::commands::arguments::{job_name, parse_field, table_name};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job::submit::{SubmitView, next_version};
use crate::commands::job_change::live_job;
use crate::commands::target::parse_stored_spec;
use crate::core::access::role::Role;
use crate::core::check::overlap::{Certainty, JobTableInfo, OverlappingTable};
use crate::core::error_code::ErrorCode;
use crate::core::fault::{Fault, Faults};
use crate::core::ids::JobName;
use crate::core::job::spec::JobSpec;
use crate::core::scope::job_scope::{JobScope, ScopeEffect};
use crate::core::scope::selection::choose_one;
use crate::core::table::schema::TableName;

const HELP: &str = "\
Example: peer resync orders --table shop.items --yes

The table is copied into a staging table, which then replaces it, so readers
never see it empty. `peer status` shows the progress of the copy. All other
tables continue to replicate.";

/// Copy a table of a running job again
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(deny_unknown_fields)]
pub struct Resync {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// A table, by its name on the source; may be repeated
    #[arg(long = "table", value_name = "SCHEMA.TABLE", value_parser = table_name, required = true)]
    #[serde(serialize_with = "write_tables", deserialize_with = "read_tables")]
    pub tables: Vec<TableName>,
    /// Do not ask for confirmation; required in the shell
    #[arg(long)]
    #[serde(skip)]
    pub yes: bool,
}

fn write_tables<S: Serializer>(tables: &[TableName], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(tables.iter().map(ToString::to_string))
}

fn read_tables<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<TableName>, D::Error> {
    let names = Vec::<String>::deserialize(deserializer)?;
    if names.is_empty() {
        return Err(D::Error::custom("no table, expected at least one SCHEMA.TABLE"));
    }
    names
        .into_iter()
        .map(|name| parse_field(name.into_deserializer(), table_name))
        .collect()
}

impl PeerCommand for Resync {
    type Answer = SubmitView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/resync").json().lenient()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        if self.yes {
            return Ok(());
        }
        Err(CommandError::usage(
            "`resync`",
            "`--yes` is required to confirm that rows on the target will be replaced",
            "`resync JOB --table SCHEMA.TABLE --yes`",
            "type `help resync` to see what happens to the rows",
        ))
    }

    async fn run(self, peer: &PeerHandle) -> Result<SubmitView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let spec = parse_stored_spec(&record)?;
        let mut faults = unknown(&spec, &self.tables);
        let own = job_tables(peer.me(), &spec).await;
        let asked = self
            .tables
            .iter()
            .filter_map(|table| choose_one(&spec.tables, &spec.selection, table));
        let asked: Vec<JobTableInfo> = asked.map(|chosen| JobTableInfo::new(&chosen, None)).collect();
        let writers = writers_of_cluster(peer.jobs(), &spec, &asked).await;
        faults.extend(shared_tables(&spec, &asked, &own, &writers));
        Faults(faults).or(()).map_err(CommandError::invalid)?;
        next_version(peer, &self.job, JobTableChange::Resync(self.tables)).await
    }
}

/// Checks the tables that an update from `before` to `next` would copy again. Returns a fault for each one whose target table has
/// other writers. `tables` are the tables of `next`.
pub(super) async fn check_shared_resyncs(
    peer: &PeerHandle,
    before: &JobScope,
    next: &JobSpec,
    tables: &[JobTableInfo],
) -> Vec<Fault> {
    let again = resynced_tables(before, next, tables);
    shared_tables(next, &again, tables, &writers_of_cluster(peer.jobs(), next, &again).await)
}

fn resynced_tables(before: &JobScope, next: &JobSpec, tables: &[JobTableInfo]) -> Vec<JobTableInfo> {
    // Carry over the existing resync requests. A job file never contains them, so `next` lacks them, but an update keeps them.
    let after = JobScope::new(next.tables.clone(), next.selection.clone(), before.resyncs().clone());
    let is_again = |own: &&JobTableInfo| before.effect(&after, &own.source) == Some(ScopeEffect::CopiedAgain);
    tables.iter().filter(is_again).cloned().collect()
}

/// Returns a fault for each table in `copied` that shares its table on the target with another writer. `all` lists this job's
/// tables, and `writers` lists the tables that other jobs write.
fn shared_tables(spec: &JobSpec, copied: &[JobTableInfo], all: &[JobTableInfo], writers: &[OverlappingTable]) -> Vec<Fault> {
    let fault = |table: &JobTableInfo| {
        let sibling = all
            .iter()
            .find(|other| other.source != table.source && other.target == table.target);
        let other = match sibling {
            Some(sibling) => format!("table {}", sibling.source),
            None if spec.has_loop_guard() => "the target's own site (loop = \"guard\")".to_owned(),
            None if table.is_merged => "another writer (merge = true)".to_owned(),
            None if writers.iter().any(|writer| {
                writer.certainty == Certainty::Writes && writer.target.eq_ignore_ascii_case(&table.target.to_string())
            }) =>
            {
                "another job".to_owned()
            }
            None => return None,
        };
        Some(resync_refused(spec, table, &other))
    };
    copied.iter().filter_map(fault).collect()
}

fn resync_refused(spec: &JobSpec, table: &JobTableInfo, other: &str) -> Fault {
    Fault::new(
        ErrorCode::SharedTableResync,
        format!("table {}", table.source),
        format!(
            "{other} also writes to {}, and a new copy would delete that writer's rows",
            table.target
        ),
        "a table that only this job writes to",
        if spec.has_loop_guard() {
            // With the loop guard, do not advise deleting rows on the target: the deletes would replicate to the source.
            format!(
                "leave the table's rule unchanged, and repair differences with `peer verify {} --repair apply` \
                 (docs/guides/two-way.md)",
                spec.name
            )
        } else {
            format!(
                "remove the table from job {}, delete its rows on the target manually, and add the table again",
                spec.name
            )
        },
    )
}

/// Returns a fault for each table that the job does not replicate.
fn unknown(spec: &JobSpec, tables: &[TableName]) -> Vec<Fault> {
    let is_unknown = |table: &&TableName| choose_one(&spec.tables, &spec.selection, table).is_none();
    let fault = |table: &TableName| {
        Fault::new(
            ErrorCode::UnknownTable,
            format!("table {table}"),
            format!("job {} does not replicate this table", spec.name),
            "the source name of a table that the job replicates",
            format!(
                "`peer status {}` lists the tables; spell the names as on the source",
                spec.name
            ),
        )
    };
    tables.iter().filter(is_unknown).map(fault).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::core::placement::ranking::tests::spec;
    use crate::core::scope::fan_in::RowSubset;
    use crate::core::scope::selection::{Selection, TablePattern, TableRule};

    #[test]
    fn update_does_not_resync_shared_table() {
        let scope = |filter: &str| {
            let rule = TableRule {
                filter: Some(filter.to_owned()),
                merge: true,
                ..TableRule::plain(TablePattern {
                    schema: "s".to_owned().into(),
                    table: Some("t".to_owned().into()),
                })
            };
            let selection = Selection {
                rules: vec![rule],
                ..Selection::default()
            };
            JobScope::new(Vec::new(), selection, BTreeMap::new())
        };
        let own = |is_merged| JobTableInfo {
            source: TableName::new("s", "t"),
            target: TableName::new("s", "t"),
            rows: RowSubset::default(),
            key: None,
            is_merged,
        };
        let faults = |before: &str, next: &str, is_merged| {
            let next = spec("orders").with_scope(&scope(next));
            shared_tables(&next, &resynced_tables(&scope(before), &next, &[own(is_merged)]), &[], &[]).len()
        };
        assert_eq!(faults("id < 10", "id < 20", true), 1);
        assert_eq!(faults("id < 10", "id < 20", false), 0);
        assert_eq!(faults("id < 10", "id < 10", true), 0, "it streams on");
    }
}
