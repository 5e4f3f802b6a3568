//! An election that is kept in a schema of the user's, where programs can check their token inside their own transactions (docs/elect.md).
//!
//! `peer_election` has the queue. `peer_leader` has the leader's token, and is written only when that changes: programs lock it, and renewals must
//! not wait for them.

use crate::core::election::queue::{CandidateStep, ElectionQueue};
use crate::core::job::spec::DatabaseSpec;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;

const NAME: &str = "name VARCHAR(64) CHARACTER SET ascii NOT NULL PRIMARY KEY";
/// A candidate that freezes inside a step loses its session, and with it the lock on the queue.
const SETTINGS: &str = "SET NAMES utf8mb4; SET SESSION autocommit = 1, innodb_lock_wait_timeout = 2, wait_timeout = 2";
const NO_SUCH_TABLE: Option<u16> = Some(1146);

/// Applies a step on a connection of its own, and returns the queue that is committed. The first candidate makes the tables.
///
/// # Errors
/// The server is not reached or refuses, or a transaction of the last leader still holds its token.
pub(crate) async fn apply(
    database: &DatabaseSpec,
    schema: &str,
    election: &str,
    step: &CandidateStep,
) -> Result<ElectionQueue, Error> {
    let mut session = Session::connect(database).await?;
    session
        .execute(format!("{SETTINGS}; USE {}", quote::identifier(schema)))
        .await?;
    let name = quote::text(election);
    let queue = match (read(&mut session, &name, "").await?, step) {
        (queue, CandidateStep::Observe) => queue.unwrap_or_default(),
        (Some(_), _) => write(&mut session, &name, step).await?,
        (None, _) => {
            create(&mut session, &name).await?;
            write(&mut session, &name, step).await?
        }
    };
    session.close().await;
    Ok(queue)
}

async fn read(session: &mut Session, name: &str, lock: &str) -> Result<Option<ElectionQueue>, Error> {
    let json = match session
        .first::<String>(format!("SELECT queue FROM peer_election WHERE name = {name} {lock}"))
        .await
    {
        Err(error) if error.server_code() == NO_SUCH_TABLE => None,
        json => json?,
    };
    json.map(|json| serde_json::from_str(&json).map_err(|error| session.unexpected(error.to_string(), "an election as JSON")))
        .transpose()
}

async fn create(session: &mut Session, name: &str) -> Result<(), Error> {
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS peer_leader ({NAME}, token BIGINT UNSIGNED, value TEXT CHARACTER SET utf8mb4) ENGINE=InnoDB; \
         CREATE TABLE IF NOT EXISTS peer_election ({NAME}, queue MEDIUMTEXT CHARACTER SET utf8mb4 NOT NULL) ENGINE=InnoDB; \
         INSERT IGNORE INTO peer_leader (name) VALUES ({name}); INSERT IGNORE INTO peer_election VALUES ({name}, {})",
        json_of(&ElectionQueue::default())
    );
    session.execute(sql).await.map(drop)
}

async fn write(session: &mut Session, name: &str, step: &CandidateStep) -> Result<ElectionQueue, Error> {
    session.execute("BEGIN").await?;
    let mut queue = read(session, name, "FOR UPDATE")
        .await?
        .ok_or_else(|| session.unexpected("no row", "the row of the election"))?;
    let leader = |queue: &ElectionQueue| match queue.candidates().first() {
        Some(leader) => format!("token = {}, value = {}", leader.token, quote::text(&leader.value)),
        None => "token = NULL, value = NULL".to_owned(),
    };
    let before = leader(&queue);
    queue.apply(step);
    if leader(&queue) != before {
        session
            .execute(format!("UPDATE peer_leader SET {} WHERE name = {name}", leader(&queue)))
            .await?;
    }
    session
        .execute(format!(
            "UPDATE peer_election SET queue = {} WHERE name = {name}; COMMIT",
            json_of(&queue)
        ))
        .await?;
    Ok(queue)
}

fn json_of(queue: &ElectionQueue) -> String {
    quote::text(&serde_json::to_string(queue).expect("a queue has no maps"))
}
