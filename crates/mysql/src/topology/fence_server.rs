//! Reads the meta schema's tables `fence_server`, which says on which server each job last took its fence, and `filtered_server`.

use std::collections::BTreeMap;

use peer_replication::ids::{Epoch, Incarnation, JobName};
use peer_replication::topology::FenceServer;
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;

pub(crate) const TABLE: &str = "fence_server";
pub(crate) const FILTERED_TABLE: &str = "filtered_server";

pub(crate) fn is_missing(error: &Error) -> bool {
    matches!(error.server_code(), Some(1049 | 1146))
}

/// Returns the row of each job's latest incarnation. There are none if the account may not read them, which other checks report.
pub(super) async fn read(session: &mut Session, meta_schema: &str) -> Result<BTreeMap<JobName, FenceServer>, Error> {
    let table = quote::qualified(meta_schema, TABLE);
    let sql =
        format!("SELECT job, server_uuid, incarnation, epoch, is_standby, allows_channels FROM {table} ORDER BY incarnation");
    let rows: Vec<(String, String, u64, u64, bool, Option<bool>)> = readable(session.rows(sql).await)?;
    // No job takes its fence on a server that has filtered, so a primary is spared this query.
    let mut filtered: Vec<(String, u64)> = Vec::new();
    if rows.iter().any(|(_, server_uuid, ..)| server_uuid != session.server_uuid()) {
        let table = quote::qualified(meta_schema, FILTERED_TABLE);
        let own = quote::text(session.server_uuid());
        filtered = readable(
            session
                .rows(format!("SELECT job, incarnation FROM {table} WHERE server_uuid = {own}"))
                .await,
        )?;
    }
    let entry = |(job, server_uuid, incarnation, epoch, is_standby, allows_channels): (String, _, _, _, _, _)| {
        let fence = FenceServer {
            server_uuid,
            incarnation: Incarnation(incarnation),
            epoch: Epoch(epoch),
            is_standby,
            allows_channels,
            has_filtered: filtered.contains(&(job.clone(), incarnation)),
        };
        (JobName(job), fence)
    };
    Ok(rows.into_iter().map(entry).collect())
}

fn readable<T>(rows: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match rows {
        Err(error) if is_missing(&error) || error.is_missing_privilege() => Ok(Vec::new()),
        rows => rows,
    }
}
