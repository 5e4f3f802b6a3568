//! Checks whether another replica already uses the server ID or UUID with which the job would read the source's binlog.

use peer_replication::check::ReplicaIds;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};

use crate::error::Error;
use crate::session::Session;

pub(super) const REPLICAS: Check<'static> = Check::new(ErrorCode::ReplicaIdCollision, "replicas of the source");

struct Replica {
    server_id: u32,
    place: String,
    uuid: String,
}

/// Checks that no other replica uses the job's IDs. Two binlog readers with the same UUID disconnect each other, and two
/// with the same server ID cannot be told apart. `is_known` means that the job already exists, so a replica with its UUID is
/// assumed to be the job's own reader.
pub(super) async fn check(session: &mut Session, own: &ReplicaIds, is_known: bool) -> Result<Vec<Diagnostic>, Error> {
    let replicas = replicas(session).await?;
    let ReplicaIds { server_id, uuid } = own;
    if replicas.iter().any(|replica| replica.uuid.eq_ignore_ascii_case(uuid)) {
        if is_known {
            return Ok(vec![REPLICAS.ok("the job's own binlog reader is connected as a replica")]);
        }
        return Ok(vec![REPLICAS.fail(
            format!("a replica already uses the UUID {uuid}, which the job would use to read the binary log"),
            "no replica with that UUID, because the server disconnects the older of two replicas with the same UUID",
            "another cluster, whose data_dir was copied from this cluster, runs a job of the same name: stop that job, or rename \
             this job",
        )]);
    }
    let Some(other) = replicas.iter().find(|replica| replica.server_id == *server_id) else {
        return Ok(vec![REPLICAS.ok(format!("none uses the job's server_id {server_id}"))]);
    };
    Ok(vec![REPLICAS.warn(
        format!(
            "{} has server_id {server_id}, which the job would use to read the binary log",
            other.place
        ),
        "a different server_id: otherwise SHOW REPLICAS lists only one of the two, and semisynchronous replication counts them \
         as one replica",
        session.flavor().advice("server_id", server_id / 2).note("Run this on that replica."),
    )])
}

async fn replicas(session: &mut Session) -> Result<Vec<Replica>, Error> {
    let Some(sql) = session.flavor().replica_list() else {
        return Ok(Vec::new());
    };
    let rows = session.rows::<mysql_async::Row>(sql).await?;
    let replica = |row: &mysql_async::Row| {
        let (host, port): (String, u32) = (row.get(1)?, row.get(2)?);
        Some(Replica {
            server_id: row.get(0)?,
            place: if host.is_empty() {
                "one".to_owned()
            } else {
                format!("{host}:{port}")
            },
            uuid: row.get(4)?,
        })
    };
    Ok(rows.iter().filter_map(replica).collect())
}
