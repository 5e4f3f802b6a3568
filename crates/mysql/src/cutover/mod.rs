//! The server side of switches, promotions and a job's objects: executes the commands of
//! `peer_replication::cutover::server_command`, each on its own connection.

pub mod closed_source;
mod decision;
mod objects;
pub mod rejoin;
mod restoration;
mod standby;
mod survey;
pub mod takeover;

use futures_util::future::BoxFuture;
use peer_replication::cutover::{ServerCommand, ServerReply};
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::{DefinerLimit, InstallStage, ItemFilter};
use peer_replication::secret::SecretUse;
use peer_replication::stream::PositionForm;
use peer_replication::topology::{Purpose, ServerProbe, ServerRole, choose};
use peer_schema::quote;

use crate::connector::Database;
use crate::cutover::decision::LockedDecision;
use crate::error::Error;
use crate::objects::install::InstallPlan;
use crate::objects::{listing, programs};
use crate::session::Session;
use crate::session::session_settings::SessionPurpose;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::store;
use crate::sink::tables::counters;
use crate::source::binlog::positions::{self, parse_set};
use crate::{connector::credentials, meta::object_store, topology};

/// Executes one command on the server `database` of a job's `task`. It must not be a database group. `may_switch` is false if the
/// login may be used only for the commands that are part of a job.
///
/// # Errors
/// The server is unreachable or rejects a statement. The command may then be partly executed, and must be repeated.
pub fn run_command<'a>(
    database: &'a Database,
    spec: &'a JobSpec,
    task: Task,
    order: &'a ServerCommand,
    may_switch: bool,
) -> BoxFuture<'a, Result<ServerReply, Error>> {
    Box::pin(async move {
        let mut session = Session::connect(database).await?;
        credentials::permit_schemas(database, order.schemas())?;
        if let Some(wanted) = unconfined_use(order)
            && !credentials::allows_unconfined(database, wanted)?
        {
            return Err(credentials::forbidden_use(database, wanted));
        }
        let may_create = may_switch && credentials::allows_unconfined(database, SecretUse::Objects)?;
        if order.job().is_some_and(|job| job.name != spec.name) {
            return Err(session.unexpected("a command for another job", format!("a command for job {}", spec.name)));
        }
        let flavor = session.flavor();
        session.configure(SessionPurpose::Cutover).await?;
        let purpose = match task {
            Task::Source => Purpose::write(&spec.name, spec.sink.meta_schema()),
            Task::Sink => session.connector().last_fences().purpose(&spec.name, spec.sink.meta_schema()),
        };
        let probe = topology::probe(&mut session, &purpose).await?;
        let refusal = choose(&probe.clone().into(), &purpose).err();
        let mut answer = ServerReply {
            server_uuid: session.server_uuid().to_owned(),
            address: (database.host.clone(), database.port),
            ..ServerReply::default()
        };
        let marked = match (order, refusal) {
            (ServerCommand::Commit(terms, _) | ServerCommand::Abort(terms), Some(refusal)) => {
                let meta = Meta::new(spec.sink.meta_schema());
                let is_committed = decision::was_committed(&mut session, &meta, terms).await?;
                // It may become the primary again in a moment, and a delayed request would then commit there.
                if !is_committed && probe.role() == ServerRole::Offline {
                    return Err(topology::refused(refusal));
                }
                answer.is_committed = Some(is_committed);
                None
            }
            // A row would be an errant transaction, which keeps the member from rejoining its group.
            (ServerCommand::Demote(_), Some(_)) if probe.is_in_group() => {
                session.execute("SET GLOBAL super_read_only = ON").await?;
                None
            }
            (ServerCommand::Demote(_), None) if probe.role() == ServerRole::Replica && !spec.source.standbys.is_empty() => {
                session.execute("SET GLOBAL read_only = ON").await?;
                None
            }
            (_, Some(refusal)) if order.needs_primary(task) => return Err(topology::refused(refusal)),
            _ => execute(&mut session, spec, order, &probe, may_create, &mut answer).await?,
        };
        answer.probe = Some(probe);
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

/// Returns the use that a command needs if it handles stored code or credentials, whose effects cannot be restricted to a list of schemas.
fn unconfined_use(order: &ServerCommand) -> Option<SecretUse> {
    match order {
        ServerCommand::ReadObjects { has_accounts: true } => Some(SecretUse::Accounts),
        ServerCommand::InstallObjects { stage, .. } if *stage != InstallStage::Standby => Some(SecretUse::Objects),
        _ => None,
    }
}

/// Executes the command. If it returns a GTID set, the response reports that set instead of the server's current executed set.
async fn execute(
    session: &mut Session,
    spec: &JobSpec,
    order: &ServerCommand,
    probe: &ServerProbe,
    may_create: bool,
    answer: &mut ServerReply,
) -> Result<Option<String>, Error> {
    let meta = &Meta::new(spec.sink.meta_schema());
    match order {
        ServerCommand::Inspect => {}
        ServerCommand::Survey(schemas) => answer.survey = survey::read(session, schemas, probe).await?,
        ServerCommand::ReadCounters(schemas) => answer.counters = listing::counters(session, schemas).await?,
        ServerCommand::FindWriters(schemas) => answer.has_writers = survey::has_writers(session, schemas).await?,
        ServerCommand::RaiseCounters(wanted) => {
            for (table, next) in wanted {
                counters::raise_once(session, table, *next).await?;
            }
        }
        ServerCommand::ReadObjects { has_accounts } => answer.objects = objects::read(session, spec, *has_accounts).await?,
        ServerCommand::InstallObjects {
            job,
            objects,
            stage,
            definer_limit,
        } => {
            let plan = InstallPlan {
                stage: *stage,
                job: Some(&spec.name),
                job_user: Some(&spec.sink.endpoint().user),
                meta_schema: meta.schema(),
                definer_limit: match stage {
                    InstallStage::Standby => DefinerLimit::AsOnSource,
                    _ => *definer_limit,
                },
                is_permitted: may_create,
                renamed: None,
            };
            answer.installed = Box::pin(objects::install(session, spec, job, objects, plan)).await?;
        }
        ServerCommand::StoreObjects {
            job,
            version,
            sealed,
            kept,
        } => object_store::store(session, meta.schema(), job, (version, sealed), kept).await?,
        ServerCommand::LoadObjects { job, version } => {
            answer.sealed = object_store::load(session, meta.schema(), job, version).await?
        }
        ServerCommand::DigestPrograms { schemas, exclude } => {
            let listed = programs::list(session, &format!("IN ({})", quote::text_list(schemas))).await?;
            let filter = ItemFilter::excluding(exclude);
            answer.programs_digest = programs::digest(listed.iter().filter(|program| filter.selects(&program.item(), None)));
        }
        ServerCommand::Prepare(terms) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms, probe).await?.decision()
        }
        ServerCommand::Hold(terms) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms, probe)
                .await?
                .block_writes()
                .await?
        }
        ServerCommand::Commit(terms, drained) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms, probe)
                .await?
                .decide(Some(drained))
                .await?
        }
        ServerCommand::Abort(terms) => {
            answer.is_committed = LockedDecision::lock(session, meta, terms, probe).await?.decide(None).await?
        }
        ServerCommand::Retire(job, instance) => store::retire(session, meta.schema(), job, instance).await?,
        ServerCommand::ReadProgress(job) => {
            let (position, state) = standby::read(session, meta, job).await?.unzip();
            answer.standby = state;
            return Ok(Some(position.unwrap_or_default()));
        }
        ServerCommand::RestoreTables { job, stage, exclude } => {
            answer.restoration = Box::pin(restoration::run(session, spec, job, *stage, exclude)).await?;
        }
        ServerCommand::MarkStart(terms) => return LockedDecision::lock(session, meta, terms, probe).await?.mark_start().await,
        ServerCommand::Open(terms) => LockedDecision::lock(session, meta, terms, probe).await?.open().await?,
        ServerCommand::Demote(terms) => LockedDecision::lock(session, meta, terms, probe).await?.demote().await?,
        ServerCommand::Rejoin(terms) => LockedDecision::lock(session, meta, terms, probe).await?.rejoin().await?,
    }
    Ok(None)
}
