//! Reads the contracts that a job's tables have now, for a reader that does not hold the fence.

use peer_replication::ids::JobId;
use peer_replication::job::{JobSpec, Task};
use peer_replication::planner::{ContractReview, TargetSettings};
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::connector::Connector;
use crate::error::Error;
use crate::schema::inspect;
use crate::sink::ownership::meta::Meta;
use crate::sink::tables::facts;
use crate::topology::ServerSet;

/// Brings the contracts of all of a job's tables up to date.
///
/// # Errors
/// The target cannot be queried.
pub async fn refresh_contracts(
    connector: &Connector,
    spec: &JobSpec,
    job: &JobId,
    tables: &mut [SourceTable],
) -> Result<(), Error> {
    let mut session = ServerSet::of_task(connector, spec, Task::Sink).connect().await?;
    let meta = Meta::new(spec.sink.meta_schema());
    if inspect::table_exists(&mut session, &TableName::new(meta.schema(), "table_definition")).await? {
        let settings = TargetSettings::new(job.clone(), session.flavor().server(), spec.target_role());
        let current = facts::consult(&mut session, &meta, &settings, &ContractReview(tables)).await?;
        tables.clone_from_slice(&current);
    }
    session.close().await;
    Ok(())
}
