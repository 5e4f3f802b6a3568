//! A leader election stored in a user's schema, so that a program can verify its leadership token inside its own transactions
//! (docs/guides/leader-election.md).
//!
//! `peer_election` holds the queue of candidates. `peer_leader` holds the leader's token. Programs lock that row, so it is
//! written only when the token changes; otherwise renewals would have to wait for those programs.

use peer_cluster::election::{CandidateStep, ElectionQueue};
use peer_mysql::connector::Database;
use peer_mysql::error::Error;
use peer_mysql::session::Session;
use peer_mysql::session::session_settings::SessionPurpose;
use peer_schema::quote;

const NAME: &str = "name VARCHAR(64) CHARACTER SET ascii NOT NULL PRIMARY KEY";
const NO_SUCH_TABLE: Option<u16> = Some(1146);

/// Applies a step on a new connection, and returns the committed queue. The first candidate creates the tables.
///
/// # Errors
/// The server is unreachable or rejects a statement, or a transaction of the previous leader still locks its token.
pub(crate) async fn apply(
    database: &Database,
    schema: &str,
    election: &str,
    step: &CandidateStep,
) -> Result<ElectionQueue, Error> {
    let mut session = Session::connect(database).await?;
    session.configure(SessionPurpose::Election).await?;
    let sql = format!("USE {}", quote::identifier(schema));
    session.execute(sql).await?;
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
        let sql = format!("UPDATE peer_leader SET {} WHERE name = {name}", leader(&queue));
        session.execute(sql).await?;
    }
    let sql = format!(
        "UPDATE peer_election SET queue = {} WHERE name = {name}; COMMIT",
        json_of(&queue)
    );
    session.execute(sql).await?;
    Ok(queue)
}

fn json_of(queue: &ElectionQueue) -> String {
    quote::text(&serde_json::to_string(queue).expect("a queue has no maps"))
}
