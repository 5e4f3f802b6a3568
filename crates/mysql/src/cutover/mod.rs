//! The server side of a switch: executes the commands of `peer_replication::cutover::server_command`, each on its own connection.

pub mod closed_source;
mod decision;
mod survey;

use futures_util::future::BoxFuture;
use peer_replication::cutover::{ItemFilter, ServerCommand, ServerReply};
use peer_replication::scope::trial_schema;
use peer_replication::stream::PositionForm;
use peer_schema::quote;

use crate::connector::Database;
use crate::cutover::decision::LockedDecision;
use crate::error::Error;
use crate::objects::{accounts, listing, programs};
use crate::session::Session;
use crate::session_settings::SessionPurpose;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::store;
use crate::sink::tables::{counters, create};
use crate::source::binlog::positions::{self, parse_set};
use crate::{credentials, grants};

/// Executes one command on the server `database`, which must not be a database group.
///
/// # Errors
/// The server is unreachable or rejects a statement. The command may then be partly executed, and must be repeated.
pub fn run_command<'a>(
    database: &'a Database,
    meta_schema: &'a str,
    order: &'a ServerCommand,
) -> BoxFuture<'a, Result<ServerReply, Error>> {
    Box::pin(async move {
        let mut session = Session::connect(database).await?;
        credentials::permit_schemas(database, order.schemas())?;
        if order.is_unconfined() && !session.allowed_schemas().is_unlimited() {
            return Err(credentials::forbidden_schema(database, "*"));
        }
        let flavor = session.flavor();
        session.configure(SessionPurpose::Cutover).await?;
        let mut answer = ServerReply {
            server_uuid: session.server_uuid().to_owned(),
            address: (database.host.clone(), database.port),
            ..ServerReply::default()
        };
        let marked = execute(&mut session, &Meta::new(meta_schema), order, &mut answer).await?;
        let sql = format!("SELECT NOT @@GLOBAL.read_only, {}", flavor.global_or_off("offline_mode"));
        (answer.is_writable, answer.is_offline) = session.first(sql).await?.unwrap_or_default();
        let all = positions::executed_in_every_form(&mut session).await?;
        answer.log_end = all.filter_form(PositionForm::File);
        answer.executed = match marked {
            Some(marked) => parse_set(&session, &marked)?,
            None => all.filter_form(positions::preferred_form(&mut session).await?),
        };
        session.close().await;
        Ok(answer)
    })
}

/// Executes the command. If it returns a GTID set, the response reports that set instead of the server's current executed set.
async fn execute(
    session: &mut Session,
    meta: &Meta,
    order: &ServerCommand,
    answer: &mut ServerReply,
) -> Result<Option<String>, Error> {
    match order {
        ServerCommand::Inspect => {}
        ServerCommand::Survey(schemas) => answer.survey = survey::read(session, schemas).await?,
        ServerCommand::ReadCounters(schemas) => answer.counters = listing::counters(session, schemas).await?,
        ServerCommand::FindWriters(schemas) => answer.has_writers = survey::has_writers(session, schemas).await?,
        ServerCommand::RaiseCounters(wanted) => {
            for (table, next) in wanted {
                counters::raise_once(session, table, *next).await?;
            }
        }
        ServerCommand::Show(object) => answer.definition = Some(programs::show(session, object).await?),
        ServerCommand::ShowAccount(account, schemas) => {
            answer.account = Some(Box::new(accounts::show(session, account, schemas).await?))
        }
        ServerCommand::ShowPrivileges(definer) => answer.privileges = grants::of_definer(session, definer).await?,
        ServerCommand::Create(definition) => {
            // A job creates only the schemas that have tables.
            create::ensure_schema(session, &definition.object.scope, None).await?;
            if programs::find(session, &definition.object).await?.is_some() {
                answer.has_same_definition = programs::is_same(session, meta.schema(), definition).await?;
            } else {
                programs::create(session, meta.schema(), definition).await?;
                answer.has_same_definition = true;
            }
        }
        ServerCommand::Compare(definition) => {
            answer.has_same_definition = programs::is_same(session, meta.schema(), definition).await?
        }
        ServerCommand::DigestPrograms { schemas, exclude } => {
            let listed = programs::list(session, &format!("IN ({})", quote::text_list(schemas))).await?;
            let filter = ItemFilter::excluding(exclude);
            answer.programs_digest = programs::digest(listed.iter().filter(|program| filter.selects(&program.item(), None)));
        }
        ServerCommand::CreateAccount(account) => accounts::create(session, account).await?,
        ServerCommand::TryTrigger(definition) => programs::try_trigger(session, &trial_schema(meta.schema()), definition).await?,
        ServerCommand::Prepare(terms) => drop(LockedDecision::lock(session, meta, terms).await?),
        ServerCommand::Hold(terms) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms).await?.block_writes().await?
        }
        ServerCommand::Commit(terms, drained) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms)
                .await?
                .decide(Some(drained))
                .await?
        }
        ServerCommand::Abort(terms) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms).await?.decide(None).await?
        }
        ServerCommand::Retire(job, instance) => store::retire(session, meta.schema(), job, instance).await?,
        ServerCommand::ReadProgress(job) => {
            let sql = format!("SELECT gtid_set FROM {}", meta.job_rows("progress", job));
            return Ok(Some(session.first(sql).await?.unwrap_or_default()));
        }
        ServerCommand::MarkStart(terms) => return LockedDecision::lock(session, meta, terms).await?.mark_start().await,
        ServerCommand::Open(terms) => LockedDecision::lock(session, meta, terms).await?.open().await?,
    }
    Ok(None)
}
