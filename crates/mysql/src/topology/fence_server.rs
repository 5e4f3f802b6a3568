//! Reads the meta schema's table `fence_server`, which says on which server each job last took its fence.

use std::collections::BTreeMap;

use peer_replication::ids::{Epoch, Incarnation, JobName};
use peer_replication::topology::FenceServer;
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;

pub(crate) const TABLE: &str = "fence_server";

pub(crate) fn is_missing(error: &Error) -> bool {
    matches!(error.server_code(), Some(1049 | 1146))
}

/// Returns the row of each job's latest incarnation. There are none if the account may not read them, which other checks report.
pub(super) async fn read(session: &mut Session, meta_schema: &str) -> Result<BTreeMap<JobName, FenceServer>, Error> {
    let table = quote::qualified(meta_schema, TABLE);
    let sql =
        format!("SELECT job, server_uuid, incarnation, epoch, is_standby, allows_channels FROM {table} ORDER BY incarnation");
    let rows: Vec<(String, String, u64, u64, bool, Option<bool>)> = match session.rows(sql).await {
        Err(error) if is_missing(&error) || error.is_missing_privilege() => Vec::new(),
        rows => rows?,
    };
    let entry = |(job, server_uuid, incarnation, epoch, is_standby, allows_channels)| {
        let fence = FenceServer {
            server_uuid,
            incarnation: Incarnation(incarnation),
            epoch: Epoch(epoch),
            is_standby,
            allows_channels,
        };
        (JobName(job), fence)
    };
    Ok(rows.into_iter().map(entry).collect())
}
