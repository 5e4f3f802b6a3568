//! What a cut-over does on a server: carries out the orders of `core::cutover::server_order`, each on a connection of its own.

mod decision;
mod objects;

use crate::core::cutover::server_order::{ServerAnswer, ServerOrder};
use crate::core::job::spec::DatabaseSpec;
use crate::mysql::cutover::decision::DecisionRow;
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::store;
use crate::mysql::source::binlog::heartbeat::parse_set;

/// Applications queue behind a statement that waits for a lock, so none waits long. The session of a frozen peer ends by itself, with its locks.
const SETTINGS: &str = "SET NAMES utf8mb4; SET SESSION autocommit = 1, lock_wait_timeout = 1, wait_timeout = 5";

/// Carries out one order on the server `database`, which names no group.
///
/// # Errors
/// The server is not reached, or refuses. The order may be carried out in part then, and is to be given again.
pub(crate) async fn carry_out(database: &DatabaseSpec, order: &ServerOrder) -> Result<ServerAnswer, Error> {
    let mut session = Session::connect(database).await?;
    session.execute(SETTINGS).await?;
    let mut answer = ServerAnswer {
        server_uuid: session.server_uuid().to_owned(),
        address: (database.host.clone(), database.port),
        ..ServerAnswer::default()
    };
    let mut marked = None;
    match order {
        ServerOrder::Inspect => {}
        ServerOrder::Survey(schemas) => answer.survey = objects::survey(&mut session, schemas).await?,
        ServerOrder::Show(object) => answer.definition = Some(objects::show(&mut session, object).await?),
        ServerOrder::Create(definition) => objects::create(&mut session, definition).await?,
        ServerOrder::TryTrigger(definition) => objects::try_trigger(&mut session, definition).await?,
        ServerOrder::Prepare(terms) => DecisionRow::lock(&mut session, terms).await.map(|_| ())?,
        ServerOrder::Hold(terms) => answer.is_committed = DecisionRow::lock(&mut session, terms).await?.hold().await?,
        ServerOrder::Commit(terms, drained) => {
            answer.is_committed = Some(DecisionRow::lock(&mut session, terms).await?.decide(Some(drained)).await?)
        }
        ServerOrder::Abort(terms) => {
            answer.is_committed = Some(DecisionRow::lock(&mut session, terms).await?.decide(None).await?)
        }
        ServerOrder::Retire(terms, job, instance) => store::retire(&mut session, &terms.meta_schema, job, instance).await?,
        ServerOrder::MarkStart(terms) => marked = DecisionRow::lock(&mut session, terms).await?.mark_start().await?,
        ServerOrder::Open(terms) => DecisionRow::lock(&mut session, terms).await?.open().await?,
    }
    let (is_writable, executed): (bool, String) = session
        .first("SELECT NOT @@GLOBAL.read_only, @@GLOBAL.gtid_executed")
        .await?
        .unwrap_or_default();
    (answer.is_writable, answer.executed) = (is_writable, parse_set(&session, &marked.unwrap_or(executed))?);
    session.close().await;
    Ok(answer)
}
