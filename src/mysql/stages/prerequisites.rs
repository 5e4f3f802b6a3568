//! Checks the source of a job and lists its tables, on a peer that may run the source task.
//!
//! The sink's peer requests the check before it takes the target over (`flow::sink::prerequisites`), and the source task repeats it when
//! it starts. The checks are in `mysql::preflight`; this module only acts on their results.

use crate::core::check::finding::Severity;
use crate::core::check::overlap::Own;
use crate::core::check::table_plan::{TablePlan, TablesPlan};
use crate::core::fault::Faults;
use crate::core::job::spec::{JobSpec, Task};
use crate::core::scope::selection::EmptyRules;
use crate::core::table::schema::TableName;
use crate::flow::error::FlowError;
use crate::flow::sink::prerequisites::refuse;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::preflight;
use crate::mysql::session::Session;
use crate::mysql::source::replica_set::ReplicaSet;
use crate::mysql::source::schema::{inspect, tables};
use crate::mysql::source::session;

/// Looks at the source of a job without progress, from a peer that may run it.
///
/// # Errors
/// As `source`, and when the database cannot be reached from here.
pub(crate) async fn examine_source(spec: &JobSpec) -> Result<(), FlowError> {
    credentials::permit(spec, Task::Source)?;
    let mut session = session::connect(&ReplicaSet::of(&spec.source).choose().await?).await?;
    let examined = source(&mut session, spec).await;
    session.close().await;
    examined
}

/// The tables of a job as its source has them, from a peer that may run it. Changes nothing.
pub(crate) async fn plan_tables(spec: &JobSpec) -> TablesPlan {
    let inspection = async {
        credentials::permit(spec, Task::Source)?;
        let mut session = session::connect(&ReplicaSet::of(&spec.source).choose().await?).await?;
        let found = match tables::mapped(&mut session, spec, EmptyRules::Refused).await? {
            Ok(tables) => {
                let names: Vec<TableName> = tables.iter().map(|table| table.name.clone()).collect();
                let estimates = inspect::row_estimates(&mut session, &names).await?;
                Ok((tables, estimates))
            }
            Err(faults) => Err(faults),
        };
        session.close().await;
        Ok::<_, Error>(found)
    };
    match inspection.await {
        Ok(Ok((tables, estimates))) => TablesPlan {
            tables: Some(
                tables
                    .iter()
                    .zip(estimates)
                    .map(|(table, rows)| TablePlan {
                        topic: spec.sink.topic_of(table),
                        ..TablePlan::of(table, rows)
                    })
                    .collect(),
            ),
            faults: Vec::new(),
            own: tables.iter().map(Own::of_table).collect(),
        },
        Ok(Err(Faults(faults))) => TablesPlan::unknown(faults),
        Err(error) => TablesPlan::unknown(vec![error.fault()]),
    }
}

/// Refuses a source from which a copy or a stream would be wrong or impossible.
///
/// # Errors
/// `Refused` with all faults.
pub(crate) async fn source(session: &mut Session, spec: &JobSpec) -> Result<(), FlowError> {
    refuse(&preflight::examine_source(session, spec).await?, Severity::Fail)
}
