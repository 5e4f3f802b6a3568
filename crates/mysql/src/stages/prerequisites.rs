//! Checks the source of a job and lists its tables, on a peer that may run the source task.
//!
//! The sink's peer requests the check before it takes the target over (`actors::sink::prerequisites`), and the source task repeats
//! the checks of the server when it starts. The checks are in `preflight`; this module only acts on their results.

use futures_util::future::BoxFuture;
use peer_flow::error::{FlowError, refuse};
use peer_replication::check::overlap::JobTableInfo;
use peer_replication::check::{TablePlan, TablesPlan};
use peer_replication::diagnostic::{Diagnostics, Disposition, Severity};
use peer_replication::job::{JobSpec, Task};
use peer_schema::sql::name::TableName;

use crate::connector::Connector;
use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::source::{session, tables};
use crate::topology::ServerSet;
use crate::{connector::credentials, preflight};

/// Connects to the source of a job that has no progress yet, and checks it. Runs on a peer that may run the source task.
///
/// # Errors
/// Same as `require_source`, or the database is unreachable from this peer.
pub fn precheck_source<'a>(connector: &'a Connector, spec: &'a JobSpec) -> BoxFuture<'a, Result<(), FlowError>> {
    Box::pin(async move {
        credentials::permit(connector, spec, Task::Source)?;
        let mut session = session::connect(&ServerSet::source(connector, &spec.source).choose().await?).await?;
        let examined = require_source(&mut session, spec).await;
        session.close().await;
        examined
    })
}

/// Lists the job's tables on the source, without changing anything. Runs on a peer that may run the source task.
pub fn plan_tables<'a>(connector: &'a Connector, spec: &'a JobSpec) -> BoxFuture<'a, TablesPlan> {
    Box::pin(async move {
        let inspection = async {
            credentials::permit(connector, spec, Task::Source)?;
            let mut session = session::connect(&ServerSet::source(connector, &spec.source).choose().await?).await?;
            let found = match tables::mapped(&mut session, spec).await? {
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
                            ..TablePlan::new(table, spec.target_role(), rows)
                        })
                        .collect(),
                ),
                faults: Vec::new(),
                own: tables.iter().map(JobTableInfo::from_table).collect(),
            },
            Ok(Err(Diagnostics(faults))) => TablesPlan::unknown(faults),
            Err(error) => TablesPlan::unknown(vec![error.diagnostic()]),
        }
    })
}

/// Fails if copying or streaming from this source would be incorrect or impossible.
///
/// # Errors
/// `Refused` with all faults.
async fn require_source(session: &mut Session, spec: &JobSpec) -> Result<(), FlowError> {
    refuse(&preflight::precheck_source(session, spec).await?, Severity::Fail)
}

/// Like `require_source`, for a task that goes on to read the definitions of the tables, which shows whether they are suitable.
pub(crate) async fn require_source_server(session: &mut Session, spec: &JobSpec) -> Result<(), FlowError> {
    match refuse(&preflight::precheck_source_server(session, spec).await?, Severity::Fail) {
        Ok(()) => Ok(()),
        Err(error) => Err(with_all_faults(error, session, spec).await),
    }
}

/// Replaces the first error of a new job with all faults of its source, if the checks find any.
pub(crate) async fn with_all_faults(error: FlowError, session: &mut Session, spec: &JobSpec) -> FlowError {
    if error.disposition() != Disposition::Fatal && !error.code().is_fixable_on_server() {
        return error;
    }
    match require_source(session, spec).await {
        Err(refused @ FlowError::Refused(_)) => refused,
        _ => error,
    }
}

/// Replaces a denied statement with the findings that have its `GRANT`, unless they would make a retrying job fail.
pub(crate) async fn with_missing_privileges(error: FlowError, session: &mut Session, spec: &JobSpec) -> FlowError {
    if !error.is_fixable_on_server() {
        return error;
    }
    match require_source_server(session, spec).await {
        Err(refused @ FlowError::Refused(_)) if refused.is_fixable_on_server() => refused,
        _ => error,
    }
}
