//! What a cut-over does on a server: carries out the orders of `core::cutover::server_order`, each on a connection of its own.

mod accounts;
pub(crate) mod closed_source;
mod decision;
mod objects;
mod survey;

use crate::core::cutover::server_order::{ServerAnswer, ServerOrder};
use crate::core::job::spec::DatabaseSpec;
use crate::core::scope::protected_schemas::trial_schema;
use crate::mysql::credentials;
use crate::mysql::cutover::decision::LockedDecision;
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::ownership::store;
use crate::mysql::sink::tables::counters;
use crate::mysql::source::binlog::heartbeat::parse_set;

/// Applications queue behind a statement that waits for a lock, so none waits long. The session of a frozen peer ends by itself, with its locks.
const SETTINGS: &str =
    "SET NAMES utf8mb4; SET SESSION autocommit = 1, lock_wait_timeout = 1, wait_timeout = 5, information_schema_stats_expiry = 0";

/// Carries out one order on the server `database`, which names no group.
///
/// # Errors
/// The server is not reached, or refuses. The order may be carried out in part then, and is to be given again.
pub(crate) async fn carry_out(database: &DatabaseSpec, meta_schema: &str, order: &ServerOrder) -> Result<ServerAnswer, Error> {
    let mut session = Session::connect(database).await?;
    credentials::permit_schemas(database, order.schemas())?;
    if order.is_unconfined() && !session.allowed_schemas().is_unlimited() {
        return Err(credentials::forbidden_schema(database, "*"));
    }
    session.execute(SETTINGS).await?;
    let mut answer = ServerAnswer {
        server_uuid: session.server_uuid().to_owned(),
        address: (database.host.clone(), database.port),
        ..ServerAnswer::default()
    };
    let marked = execute(&mut session, &Meta::new(meta_schema), order, &mut answer).await?;
    let sql = "SELECT NOT @@GLOBAL.read_only, @@GLOBAL.offline_mode, @@GLOBAL.gtid_executed";
    let executed: String;
    (answer.is_writable, answer.is_offline, executed) = session.first(sql).await?.unwrap_or_default();
    answer.executed = parse_set(&session, &marked.unwrap_or(executed))?;
    session.close().await;
    Ok(answer)
}

/// Returns the GTID set to answer with, if that is not the present one.
async fn execute(
    session: &mut Session,
    meta: &Meta,
    order: &ServerOrder,
    answer: &mut ServerAnswer,
) -> Result<Option<String>, Error> {
    match order {
        ServerOrder::Inspect => {}
        ServerOrder::Survey(schemas) => answer.survey = survey::survey(session, schemas).await?,
        ServerOrder::ReadCounters(schemas) => answer.counters = survey::counters(session, schemas).await?,
        ServerOrder::FindWriters(schemas) => answer.has_writers = survey::has_writers(session, schemas).await?,
        ServerOrder::RaiseCounters(wanted) => {
            for (table, next) in wanted {
                counters::raise_once(session, table, *next).await?;
            }
        }
        ServerOrder::Show(object) => answer.definition = Some(objects::show(session, object).await?),
        ServerOrder::ShowAccount(account, schemas) => {
            answer.account = Some(Box::new(accounts::show(session, account, schemas).await?))
        }
        ServerOrder::Create(definition) => objects::create(session, definition).await?,
        ServerOrder::CreateAccount(account) => accounts::create(session, account).await?,
        ServerOrder::TryTrigger(definition) => objects::try_trigger(session, &trial_schema(meta.schema()), definition).await?,
        ServerOrder::Prepare(terms) => drop(LockedDecision::lock(session, meta, terms).await?),
        ServerOrder::Hold(terms) => answer.is_committed = LockedDecision::lock(session, meta, terms).await?.hold().await?,
        ServerOrder::Commit(terms, drained) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms)
                .await?
                .decide(Some(drained))
                .await?
        }
        ServerOrder::Abort(terms) => answer.is_committed = LockedDecision::lock(session, meta, terms).await?.decide(None).await?,
        ServerOrder::Retire(job, instance) => store::retire(session, meta.schema(), job, instance).await?,
        ServerOrder::MarkStart(terms) => return LockedDecision::lock(session, meta, terms).await?.mark_start().await,
        ServerOrder::Open(terms) => LockedDecision::lock(session, meta, terms).await?.open().await?,
    }
    Ok(None)
}
