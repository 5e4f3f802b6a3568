//! Upgrades a meta schema that an earlier release has created (docs/algorithms/upgrade.md#meta-schema).
//!
//! `peer_upgrade` plans the steps and converts the documents; this module reads the facts and executes. A user lock lets one peer at
//! a time do so. `settle_contracts` is the last step, which each job's owner takes under its fence.

use std::collections::HashSet;
use std::time::Duration;

use peer_flow::crash_point;
use peer_replication::ddl::takeover::definition_hash;
use peer_replication::ids::{Epoch, Incarnation, JobId, JobName};
use peer_replication::job::MysqlSink;
use peer_schema::quote::{self, NOT_A_VIEW};
use peer_schema::stable_hash::{hash64, hex256};
use peer_schema::table::SourceTable;
use peer_upgrade::journal::former_hash;
use peer_upgrade::meta_schema::MetaStep;
use peer_upgrade::table::{self, PROVISIONAL_FIELD};
use serde_json::{Value, json};
use tracing::{debug, info, warn};

use crate::error::Error;
use crate::meta::meta_schema::{NO_SUCH_COLUMN, TARGET_KEY, TARGET_NAME, read_facts};
use crate::schema::inspect;
use crate::session::session_settings::SessionPurpose;
use crate::session::{LockTimeout, Session};
use crate::sink::ownership::meta::{Meta, job_condition};
use crate::sink::ownership::progress_store::{self, DEFINITIONS_BYTES_MAX};
use crate::sink::ownership::registered_session;

/// How long to wait for another peer's upgrade before the caller retries. Most upgrades take less than a second.
const LOCK_WAIT: Duration = Duration::from_secs(5);

/// Creates the schema if it is missing, and upgrades it if it is not current. The CREATE privilege is not needed for a schema that
/// peers of format 5 or later have created.
pub(crate) async fn ensure(session: &mut Session, meta: &Meta) -> Result<(), Error> {
    match read_facts(session, meta.schema()).await? {
        None => meta.create(session).await?,
        Some(facts) if facts.is_current() => {}
        Some(_) => run(session, meta).await?,
    }
    add_target_key(session, meta).await
}

/// Adds `TARGET_KEY` unless it exists. If the server refuses, for example because another peer has just added it, the job continues.
async fn add_target_key(session: &mut Session, meta: &Meta) -> Result<(), Error> {
    let table = meta.table("table_definition");
    let probe = session
        .execute(format!("DO (SELECT {TARGET_KEY} FROM {table} {NOT_A_VIEW} LIMIT 0)"))
        .await;
    if !probe.as_ref().is_err_and(|error| error.server_code() == Some(NO_SUCH_COLUMN)) {
        return probe.map(drop);
    }
    let sql = format!(
        "ALTER TABLE {table} ADD {TARGET_KEY} VARCHAR(129) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin \
         AS (LEFT(LOWER({TARGET_NAME}), 129)) STORED, ADD KEY ({TARGET_KEY})"
    );
    // The commits of other jobs would queue behind a waiting ALTER.
    session.set_lock_timeout(LockTimeout::Brief).await?;
    let outcome = session.execute(sql).await;
    session.set_lock_timeout(LockTimeout::Normal).await?;
    match outcome {
        Err(error) if !error.is_connection_gone() => {
            debug!(schema = meta.schema(), %error, "the definitions have no index by target table");
            Ok(())
        }
        outcome => outcome.map(drop),
    }
}

/// Returns whether the schema exists. It is upgraded only if it could not be read otherwise.
pub(crate) async fn open(session: &mut Session, meta: &Meta) -> Result<bool, Error> {
    let Some(facts) = read_facts(session, meta.schema()).await? else {
        return Ok(false);
    };
    if !facts.is_readable() {
        session.configure(SessionPurpose::Control).await?;
        run(session, meta).await?;
    }
    Ok(true)
}

async fn run(session: &mut Session, meta: &Meta) -> Result<(), Error> {
    let lock = format!("peer-upgrade.{}", &hex256(meta.schema().as_bytes())[..32]);
    if !session.get_lock(&lock, LOCK_WAIT).await? {
        return Err(waiting(meta, "another peer to upgrade it", "No action needed."));
    }
    let outcome = execute_plan(session, meta).await;
    // The session may return to a pool, where it must hold nothing.
    let released = session.execute(format!("ROLLBACK; DO RELEASE_LOCK('{lock}')")).await;
    outcome.and(released.map(drop))
}

async fn execute_plan(session: &mut Session, meta: &Meta) -> Result<(), Error> {
    // The holder of the lock may have done some or all of the work.
    let Some(facts) = read_facts(session, meta.schema()).await? else {
        return meta.create(session).await;
    };
    let steps = facts.plan(meta.schema()).map_err(|error| meta.refusal(&error))?;
    for step in &steps {
        execute(session, meta, step).await?;
        crash_point::pass(&format!(
            "upgrade-meta-schema-{:x}",
            hash64(&[format!("{} {step:?}", session.address()).as_bytes()])
        ));
    }
    if !steps.is_empty() {
        info!(schema = meta.schema(), server = session.address(), "upgraded the meta schema");
    }
    Ok(())
}

async fn execute(session: &mut Session, meta: &Meta, step: &MetaStep) -> Result<(), Error> {
    match step {
        MetaStep::AwaitOlderPeers(query) => match session.first::<String>(query).await? {
            Some(peer) => Err(waiting(
                meta,
                &format!("peer {peer} to stop using it with an older version"),
                "stop or upgrade that peer; its version cannot share the schema with this one",
            )),
            None => Ok(()),
        },
        MetaStep::KillSessions(query) => {
            for id in session.rows::<u64>(query).await? {
                registered_session::kill(session, id).await?;
            }
            Ok(())
        }
        MetaStep::Execute(sql) => session.execute(sql).await.map(drop),
        MetaStep::CreateMissingTables => meta.create_tables(session).await,
        MetaStep::ConvertDocuments => {
            // A job without tables has only a catalog.
            let [definitions, catalogs] = ["table_definition", "catalog"].map(|table| meta.table(table));
            let jobs = format!("SELECT job, incarnation FROM {definitions} UNION SELECT job, incarnation FROM {catalogs}");
            for (name, incarnation) in session.rows::<(String, u64)>(jobs).await? {
                let job = JobId::new(JobName(name), Incarnation(incarnation));
                session.execute("BEGIN").await?;
                convert_documents(session, meta, &job).await?;
                session.execute("COMMIT").await?;
            }
            Ok(())
        }
    }
}

fn waiting(meta: &Meta, awaited: &str, fix: &str) -> Error {
    Error::blocked(
        format!("schema {}", meta.schema()),
        awaited,
        "a meta schema in the current format",
        fix,
    )
}

/// A document that cannot be converted is left as it is. It then stops its own job, and no other.
async fn convert_documents(session: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    let rows = definitions(session, meta, job, "TRUE").await?;
    for row in &rows {
        match table::upgrade_definition(&row.definition) {
            Ok(Some(converted)) => row.replace(session, meta, job, &converted).await?,
            Ok(None) => {}
            Err(error) => {
                warn!(%job, %error, "cannot upgrade a table definition");
                return Ok(());
            }
        }
    }
    let sql = format!("SELECT definition FROM {}", meta.job_rows("catalog", job));
    let stored = session.first::<String>(sql).await?;
    if let Some(mut catalog) = stored.and_then(|text| serde_json::from_str::<Value>(&text).ok()) {
        match table::upgrade_catalog(&mut catalog) {
            Ok(()) => drop(
                session
                    .execute(progress_store::json_statement(meta, job, "catalog", &catalog))
                    .await?,
            ),
            Err(error) => warn!(%job, %error, "cannot upgrade a catalog"),
        }
    }
    // A scope without tables would mean all of them.
    if !rows.is_empty()
        && !session
            .exists(format!("SELECT 1 FROM {}", meta.job_rows("scope", job)))
            .await?
    {
        let tables = progress_store::read_tables(session, meta, job).await?;
        let scope = table::derive_scope(&tables).map_err(|error| meta.refusal(&error))?;
        session
            .execute(progress_store::json_statement(meta, job, "scope", &scope))
            .await?;
    }
    Ok(())
}

/// Completes the contracts that an upgrade has left provisional, and converts the journal. Nothing is written unless the job still
/// has `epoch`.
pub(crate) async fn settle_contracts(
    session: &mut Session,
    meta: &Meta,
    (job, epoch): (&JobId, Epoch),
    sink: &MysqlSink,
) -> Result<(), Error> {
    let rows = definitions(
        session,
        meta,
        job,
        &format!("INSTR(definition, '\"{PROVISIONAL_FIELD}\":true')"),
    )
    .await?;
    if rows.is_empty() {
        return Ok(());
    }
    let mut tables = Vec::new();
    for row in &rows {
        tables.push(progress_store::parse_definition(session, &row.definition)?);
    }
    let rehash = rehash_statement(session, meta, job, &tables).await?;
    session.execute("BEGIN").await?;
    let settling = async {
        let fence = format!(
            "SELECT 1 FROM {} AND epoch = {epoch} LOCK IN SHARE MODE",
            meta.job_rows("fence", job)
        );
        if !session.exists(fence).await? {
            return Err(Error::FenceLost {
                held: epoch,
                found: None,
            });
        }
        let copied = format!("SELECT schema_name, table_name FROM {}", meta.job_rows("copy", job));
        let copied: HashSet<(String, String)> = session.rows(copied).await?.into_iter().collect();
        if let Some(sql) = rehash {
            session.execute(sql).await?;
        }
        for (row, mut table) in rows.iter().zip(tables) {
            let has_copied = copied.contains(&(row.schema.clone(), row.table.clone()));
            table::settle_contract(&mut table, sink, has_copied);
            row.replace(session, meta, job, &json!(table).to_string()).await?;
        }
        Ok(())
    };
    let outcome = settling.await;
    let ended = session.execute(if outcome.is_ok() { "COMMIT" } else { "ROLLBACK" }).await;
    crash_point::pass("upgrade-contracts");
    outcome.and(ended.map(drop))
}

/// Returns the statement that gives an unfinished schema change today's hash of its table; `None` if that table has changed since.
async fn rehash_statement(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    tables: &[SourceTable],
) -> Result<Option<String>, Error> {
    let sql = format!(
        "SELECT before_hash FROM {} AND state = 'intent'",
        meta.job_rows("ddl_journal", job)
    );
    let Some(recorded) = session.first::<String>(sql).await? else {
        return Ok(None);
    };
    for name in tables.iter().map(SourceTable::target_name) {
        // Read in this order, because the former owner's statement may complete in between.
        let Some(definition) = inspect::definition(session, name).await? else {
            continue;
        };
        let printed: Option<(String, Vec<u8>)> = session.first(format!("SHOW CREATE TABLE {}", quote::table(name))).await?;
        if printed.is_some_and(|(_, text)| former_hash(&String::from_utf8_lossy(&text)) == recorded) {
            return Ok(Some(format!(
                "UPDATE {} SET before_hash = '{}' WHERE {} AND state = 'intent'",
                meta.table("ddl_journal"),
                definition_hash(&definition),
                job_condition(job)
            )));
        }
    }
    Ok(None)
}

/// A row of `table_definition`.
struct DefinitionRow {
    schema: String,
    table: String,
    commit_seq: u64,
    definition: String,
}

impl DefinitionRow {
    async fn replace(&self, session: &mut Session, meta: &Meta, job: &JobId, definition: &str) -> Result<(), Error> {
        let sql = format!(
            "UPDATE {} SET definition = {} WHERE {} AND schema_name = {} AND table_name = {} AND commit_seq = {}",
            meta.table("table_definition"),
            quote::text(definition),
            job_condition(job),
            quote::text(&self.schema),
            quote::text(&self.table),
            self.commit_seq
        );
        session.execute(sql).await.map(drop)
    }
}

async fn definitions(session: &mut Session, meta: &Meta, job: &JobId, condition: &str) -> Result<Vec<DefinitionRow>, Error> {
    let job_rows = meta.job_rows("table_definition", job);
    let sql = format!("SELECT schema_name, table_name, commit_seq, definition FROM {job_rows} AND {condition}");
    let rows = session.rows_up_to(DEFINITIONS_BYTES_MAX, sql).await?;
    let row = |(schema, table, commit_seq, definition)| DefinitionRow {
        schema,
        table,
        commit_seq,
        definition,
    };
    Ok(rows.into_iter().map(row).collect())
}
