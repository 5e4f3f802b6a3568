//! Collects the information that a switch needs about a server: its schema objects, and everything that can write to the server
//! despite `read_only`.

use peer_replication::cutover::ServerSurvey;
use peer_replication::cutover::definers::{StoredProgram, unfenced};
use peer_replication::objects::{AccountName, ItemKind, ObjectKind, ObjectNeed, ServerObject};
use peer_replication::topology::{ServerProbe, ServerRole};
use peer_schema::quote::text_list;

use crate::error::Error;
use crate::objects::programs::{self, ListedProgram};
use crate::objects::{accounts, listing};
use crate::schema::base_table;
use crate::server::activity::{self, Process};
use crate::server::grants::Grants;
use crate::session::Session;

/// Surveys a server for the given schemas. Triggers are listed in firing order.
pub(super) async fn read(session: &mut Session, schemas: &[String], probe: &ServerProbe) -> Result<ServerSurvey, Error> {
    let grants = Grants::read(session).await?;
    let is_listed = |schema: &String| listing::unlisted(&grants, schema).is_empty();
    let sees_programs = schemas.iter().all(is_listed)
        && grants
            .lacking(ObjectNeed::to_read(ItemKind::Function).iter().copied(), "")
            .is_none();
    let sees_server = ["mysql", "performance_schema"]
        .iter()
        .all(|schema| grants.has("SELECT", schema))
        && ["EVENT", "PROCESS"].iter().all(|privilege| grants.has_global(privilege));
    let flavor = session.flavor();
    let mut survey = ServerSurvey {
        forgets_settings: !flavor.can_persist(),
        has_safe_offline_mode: flavor.has_safe_offline_mode(),
        limited_flavor: (!flavor.has_variable("super_read_only")).then(|| flavor.to_string()),
        sees_all: sees_programs && sees_server && probe.missing_grant.is_none(),
        may_hold: (grants.has_or_super("SYSTEM_VARIABLES_ADMIN") || !flavor.has_variable("super_read_only"))
            && grants.has_or_super("CONNECTION_ADMIN"),
        // With a binary log, MariaDB requires SUPER even to drop a trigger.
        may_define: grants.lacking([ObjectNeed::NameDefiners], "").is_none()
            && (!flavor.server().is_mariadb() || grants.has_global("SUPER")),
        account: grants.account().to_owned(),
        is_replica: !probe.channels.is_empty() || probe.role() == ServerRole::Secondary,
        is_group_member: probe.is_in_group(),
        ..ServerSurvey::default()
    };
    for schema in schemas {
        survey.tables.extend(base_table::names_in(session, schema).await?);
    }
    survey.schemas = listing::user_schemas(session).await?;
    survey.schemas.retain(|schema| session.allowed_schemas().allows(schema));
    let programs = programs::list(session, "NOT IN ('mysql', 'sys')").await?;
    for program in programs.iter().filter(|program| schemas.contains(&program.object.scope)) {
        survey.objects.push(program.object.clone());
        survey
            .active
            .extend((program.object.kind == ObjectKind::Event && program.runs_as_definer).then(|| program.object.clone()));
    }
    if survey.sees_all {
        survey_accounts(session, schemas, &programs, &mut survey).await?;
    }
    if flavor.can_persist() {
        survey.ignores_persisted = session.first("SELECT NOT @@GLOBAL.persisted_globals_load").await? == Some(true);
    }
    Ok(survey)
}

async fn survey_accounts(
    session: &mut Session,
    schemas: &[String],
    programs: &[ListedProgram],
    survey: &mut ServerSurvey,
) -> Result<(), Error> {
    let own = accounts::current(session).await?;
    let all = accounts::all(session).await?;
    let privileged = accounts::privileged(session).await?;
    survey.unrestricted_users = privileged.iter().map(|account| account.user.clone()).collect();
    let stored = programs
        .iter()
        .filter(|program| program.object.kind != ObjectKind::Trigger)
        .map(|program| StoredProgram {
            object: program.object.clone(),
            is_privileged: program.runs_as_definer && may_run_as(&AccountName::parse(&program.definer), &privileged, &all),
            body: program.body.clone(),
        });
    survey.unfenced = unfenced(&stored.collect::<Vec<_>>(), schemas);
    let mut writers = accounts::with_privileges(session, schemas, accounts::WRITE_COLUMNS).await?;
    writers.retain(|account| *account != own && all.contains(account) && privileged.contains(account));
    let mut clients = activity::all_processes(session).await?;
    // The user name and the client's host determine the account, so sessions that share both with this one are the job's.
    let own_id = u64::from(session.connection_id());
    let login = |process: &Process| (process.user.clone(), client_host(process).to_owned());
    let own_login = clients.iter().find(|process| process.id == own_id).map(login);
    clients.retain(|process| !process.command.starts_with("Binlog Dump") && Some(login(process)) != own_login);
    survey.privileged = writers.iter().map(ToString::to_string).collect();
    let is_connected = |account: &&AccountName| clients.iter().any(|client| may_use(client, account));
    survey.connected = writers.iter().filter(is_connected).map(ToString::to_string).collect();
    let own_programs = programs.iter().filter(|program| schemas.contains(&program.object.scope));
    let definers: Vec<&str> = own_programs.map(|program| program.definer.as_str()).collect();
    let used = accounts::of_applications(session, schemas, &definers).await?;
    survey.active.extend(used.iter().map(ServerObject::from));
    survey.objects.extend(all.iter().map(ServerObject::from));
    Ok(())
}

/// Whether a definer is one of `accounts`, or may run as one because the server has no account of exactly its name.
fn may_run_as(definer: &AccountName, accounts: &[AccountName], all: &[AccountName]) -> bool {
    let exists = all.iter().any(|account| account.is_same(definer));
    accounts
        .iter()
        .any(|account| account.is_same(definer) || !exists && account.user == definer.user)
}

fn client_host(process: &Process) -> &str {
    process.host.rsplit_once(':').map_or(&process.host, |(host, _)| host)
}

/// Whether a session may be logged in as this account. Only a local client can use an account for the local host.
fn may_use(client: &Process, account: &AccountName) -> bool {
    let is_local = |host: &str| ["localhost", "127.0.0.1", "::1"].contains(&host);
    client.user == account.user && (!is_local(&account.host) || is_local(client_host(client)))
}

/// Returns whether a transaction is writing to these schemas. If metadata lock instrumentation is unavailable, any
/// transaction that has written to any schema counts, and so does a list of transactions that cannot be read.
pub(super) async fn has_writers(session: &mut Session, schemas: &[String]) -> Result<bool, Error> {
    let sql = "SELECT ENABLED = 'YES' FROM performance_schema.setup_instruments WHERE NAME = 'wait/lock/metadata/sql/mdl'";
    let is_instrumented = session.flavor().has_lock_tables() && session.first(sql).await? == Some(true);
    if !is_instrumented {
        let transactions = activity::transactions(session).await?;
        return Ok(transactions.is_none_or(|open| open.iter().any(|transaction| transaction.has_written)));
    }
    let sql = format!(
        "SELECT EXISTS (SELECT 1 FROM performance_schema.metadata_locks WHERE OBJECT_TYPE = 'TABLE' AND OBJECT_SCHEMA IN ({}) \
         AND LOCK_TYPE NOT IN ('SHARED', 'SHARED_HIGH_PRIO', 'SHARED_READ', 'SHARED_READ_ONLY'))",
        text_list(schemas)
    );
    Ok(session.first(sql).await? != Some(false))
}
