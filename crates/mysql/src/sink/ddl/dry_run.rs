//! Creates empty trial copies of a job's tables on the target before the job exists, to find out early which ones the server
//! refuses.
//!
//! Called by `sink::preflight`. The tables are created as in `create`, but under unique names in a scratch schema,
//! `peer_meta_shadow`. Foreign keys refer to these scratch tables, or to an empty stand-in for a parent outside the job, so that no table
//! in use is locked. Afterwards the tables are dropped, and so is the schema if it is empty. The table names contain the
//! session's ID, so the next trial can identify and drop tables left behind by a crashed peer.
//!
//! The statements are kept out of the target's binlog if the account has `SESSION_VARIABLES_ADMIN`. Otherwise they are logged,
//! and replicas create and drop the same empty tables. The creation of the schema is always logged, because the logged statements
//! of another trial may need the schema on replicas too.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use peer_replication::diagnostic::Disposition;
use peer_replication::planner::require_features;
use peer_replication::scope::shadow_schema;
use peer_schema::definition::{TableDefinition, unportable_columns};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::{hash64, hex256};
use peer_schema::table::{TableSchema, TargetTable};
use peer_upgrade::meta_schema::FENCE_COMMENT;
use tokio::time::Instant;

use crate::connector::Database;
use crate::error::Error;
use crate::meta::meta_schema::MARK;
use crate::schema::inspect;
use crate::session::{LockTimeout, Session};
use crate::sink::ownership::meta::Meta;
use crate::sink::rows::apply_session::ApplySession;
use crate::sink::tables::{create, ddl_session};

/// Longest wait for another job to release the schema, which it normally holds for milliseconds.
const SCHEMA_WAIT: Duration = Duration::from_secs(2);
const DROPS_PER_BATCH: usize = 100;
/// The name prefix of all test tables. The session id follows it.
const PREFIX: &str = "peer_try_";

#[derive(Debug, Default)]
pub(crate) struct DryRunResult {
    /// Number of tables that the server accepts.
    pub taken: usize,
    pub refused: Vec<RejectedTable>,
    /// Number of tables not tried because time ran out.
    pub untried: usize,
}

#[derive(Debug)]
pub(crate) struct RejectedTable {
    /// The table's index in the list of tables to try.
    pub at: usize,
    /// The server's error, with scratch names replaced by the job's names.
    pub error: Error,
    /// How many other tables have the same definition.
    pub others: usize,
}

/// Test-creates the tables that the target lacks, with their intended definitions, until `limit` expires.
///
/// # Errors
/// Nothing could be tested, because the account lacks the privilege to create the schema or the connection was lost.
pub(crate) async fn dry_run(
    endpoint: &Database,
    meta: &Meta,
    tables: &[TargetTable],
    limit: Duration,
) -> Result<DryRunResult, Error> {
    let deadline = Instant::now() + limit;
    let mut apply = ApplySession::connect(endpoint).await?;
    let mut scratch = Scratch::open(apply.session(), meta).await?;
    let tried = scratch.create_all(tables, deadline).await;
    let closed = scratch.close(meta).await;
    apply.close().await;
    let answers = tried?;
    closed.map(|()| answers)
}

struct Scratch<'a> {
    session: &'a mut Session,
    schema: String,
    /// Prefix for the names of this trial's tables and constraints.
    prefix: String,
    made: Vec<String>,
    /// The definitions of the job's tables that were created, under their scratch names.
    tables: Vec<TargetTable>,
    /// The real name that each scratch name represents.
    names: BTreeMap<String, String>,
}

impl<'a> Scratch<'a> {
    async fn open(session: &'a mut Session, meta: &Meta) -> Result<Self, Error> {
        // End any open transaction and enable autocommit, because `sql_log_bin` cannot be changed inside a transaction.
        session.execute("ROLLBACK; SET SESSION autocommit = 1").await?;
        ddl_session::relax_checks(session).await?;
        // A backup may block DDL on the whole server for a long time, and the test has only seconds.
        session.set_lock_timeout(LockTimeout::Brief).await?;
        let prefix = format!("{PREFIX}{}_", session.connection_id());
        let schema = shadow_schema(meta.schema());
        lock_schema(session, &schema).await?;
        let laid_out = prepare_schema(session, &schema, &prefix).await;
        release_schema(session, &schema).await?;
        laid_out?;
        Ok(Self {
            made: vec![prefix.clone()],
            tables: Vec::new(),
            session,
            schema,
            prefix,
            names: BTreeMap::new(),
        })
    }

    async fn create_all(&mut self, tables: &[TargetTable], deadline: Instant) -> Result<DryRunResult, Error> {
        let mut answers = DryRunResult::default();
        let places = TableGroups::new(tables);
        for (at, table) in tables.iter().enumerate() {
            if places.first[at] != at {
                continue;
            }
            let alike = places.first.iter().filter(|first| **first == at).count();
            if Instant::now() >= deadline {
                answers.untried += alike;
                continue;
            }
            match self.create(table, &places).await {
                Ok(()) => answers.taken += alike,
                Err(error) if error.is_lock_conflict() => answers.untried += alike,
                Err(error)
                    if error.is_connection_gone()
                        || error.server_code().is_none() && error.disposition() != Disposition::Fatal =>
                {
                    return Err(error);
                }
                Err(error) => {
                    let error = self.translated(error, &table.name);
                    answers.refused.push(RejectedTable {
                        at,
                        error,
                        others: alike - 1,
                    });
                }
            }
        }
        Ok(answers)
    }

    async fn create(&mut self, table: &TargetTable, places: &TableGroups<'_>) -> Result<(), Error> {
        require_features(table, self.session.flavor().server()).map_err(Error::stopped)?;
        for parent in table.definition.parents() {
            if places.find(parent).is_none() {
                self.create_stub_parent(parent, places).await?;
            }
        }
        let moved = self.moved(table, places);
        if !places.is_parent(&table.name) && self.accepts_as_temporary(&moved).await {
            return Ok(());
        }
        create::create_table(self.session, &moved, &self.tables).await?;
        self.made.push(moved.name.table.clone());
        self.tables.push(moved);
        Ok(())
    }

    /// A temporary table is much faster to create and drop. A refusal proves nothing, because it needs another privilege and lacks some
    /// features.
    async fn accepts_as_temporary(&mut self, table: &TargetTable) -> bool {
        let definition = table.translated(self.session.flavor().server());
        let Some(sql) = definition.create_temporary_statement(&table.name) else {
            return false;
        };
        let tables: Vec<&TableName> = definition.references().chain([&table.name]).collect();
        ddl_session::statement(self.session, &sql, &tables).await.is_ok()
            && self
                .session
                .execute(format!("DROP TEMPORARY TABLE {}", quote::table(&table.name)))
                .await
                .is_ok()
    }

    /// Creates an empty copy of an existing parent table on the target, so that foreign keys can be tested without touching the
    /// real table. No copy is created for a missing parent, because the job will find it missing too.
    async fn create_stub_parent(&mut self, parent: &TableName, places: &TableGroups<'_>) -> Result<(), Error> {
        let name = self.scratch_table(parent, places);
        if self.made.contains(&name.table) || !self.session.allowed_schemas().allows(&parent.schema) {
            return Ok(());
        }
        let Ok(Some(mut definition)) = inspect::definition(self.session, parent).await else {
            return Ok(());
        };
        definition.foreign_keys.clear();
        definition.checks.clear();
        let stub = TargetTable::from(TableSchema::defined(name, definition));
        // A stand-in that cannot be created is treated as a missing table.
        if create::create_table(self.session, &stub, &[]).await.is_ok() {
            self.made.push(stub.name.table.clone());
        }
        Ok(())
    }

    /// Returns the table under a scratch name. Constraint names must be unique in a schema, so each constraint gets a name that no
    /// other test uses.
    fn moved(&mut self, table: &TargetTable, places: &TableGroups<'_>) -> TargetTable {
        let name = self.scratch_table(&table.name, places);
        let mut definition = TableDefinition::clone(&table.definition);
        definition.make_plain(&unportable_columns(&table.definition, self.session.flavor().server()));
        definition.omit_sequence_defaults();
        definition.map_parents(|parent| Some(self.scratch_table(parent, places)));
        let keys = definition.foreign_keys.iter_mut().map(|key| &mut key.name);
        for name in keys.chain(definition.checks.iter_mut().map(|check| &mut check.name)) {
            *name = self.scratch_name(&format!("c{}", self.names.len()), name);
        }
        TargetTable::from(TableSchema::defined(name, definition))
    }

    /// Returns the scratch table that represents one of the job's tables, or a parent outside the job.
    fn scratch_table(&mut self, table: &TableName, places: &TableGroups<'_>) -> TableName {
        let label = match places.find(table) {
            Some(at) => format!("t{at}"),
            None => format!("p{:x}", hash64(&[table.schema.as_bytes(), table.table.as_bytes()])),
        };
        let name = self.scratch_name(&label, &table.table);
        TableName::new(&self.schema, name)
    }

    /// Returns a name like `peer_try_7_t3_`. The trailing underscore ensures that no such name is a prefix of another.
    fn scratch_name(&mut self, label: &str, stands_for: &str) -> String {
        let name = format!("{}{label}_", self.prefix);
        self.names.entry(name.clone()).or_insert_with(|| stands_for.to_owned());
        name
    }

    /// Replaces the scratch names in a server error with the job's names.
    fn translated(&self, error: Error, table: &TableName) -> Error {
        match error {
            Error::Server {
                address,
                operation,
                code,
                mut message,
                ..
            } => {
                for (name, stands_for) in &self.names {
                    message = message.map(|text| text.replace(name, stands_for));
                }
                Error::Server {
                    address,
                    table: Some(Box::new(table.clone())),
                    operation,
                    code,
                    message,
                }
            }
            other => other,
        }
    }

    async fn close(self, meta: &Meta) -> Result<(), Error> {
        drop_tables(self.session, &self.schema, &self.made).await?;
        log_statements(self.session, true).await?;
        let session = self.session;
        lock_schema(session, &self.schema).await?;
        let sql = format!(
            "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME <> {}",
            quote::text(&self.schema),
            quote::text(MARK)
        );
        let others = session.first::<u64>(sql).await?;
        if others == Some(0) && !meta.exists(session).await.unwrap_or(true) {
            // No job exists yet, so nothing else uses the scratch schema.
            session
                .execute(format!("DROP SCHEMA IF EXISTS {}", quote::identifier(&self.schema)))
                .await?;
        }
        release_schema(session, &self.schema).await
    }
}

/// Groups tables that differ only in name, so that one of each group is tested.
struct TableGroups<'a> {
    by_name: HashMap<&'a TableName, usize>,
    first: Vec<usize>,
    /// The tables that are tried on behalf of a foreign key's parent.
    parents: HashSet<usize>,
}

impl<'a> TableGroups<'a> {
    fn new(tables: &'a [TargetTable]) -> Self {
        let mut known: HashMap<String, usize> = HashMap::new();
        let body = |table: &TargetTable| String::from(TableDefinition::clone(&table.definition));
        let mut groups = Self {
            parents: HashSet::new(),
            first: tables
                .iter()
                .enumerate()
                .map(|(at, table)| *known.entry(body(table)).or_insert(at))
                .collect(),
            by_name: tables.iter().enumerate().map(|(at, table)| (&table.name, at)).collect(),
        };
        let parents = tables.iter().flat_map(|table| table.definition.parents());
        groups.parents = parents.filter_map(|parent| groups.find(parent)).collect();
        groups
    }

    fn is_parent(&self, name: &TableName) -> bool {
        self.find(name).is_some_and(|at| self.parents.contains(&at))
    }

    /// Returns the index of the table that is tried on behalf of `name`; `None` if the job does not create that table.
    fn find(&self, name: &TableName) -> Option<usize> {
        self.by_name.get(name).map(|at| self.first[*at])
    }
}

/// Drops the tables left behind by trials whose sessions have ended, and marks the schema as in use by this trial.
async fn prepare_schema(session: &mut Session, schema: &str, prefix: &str) -> Result<(), Error> {
    log_statements(session, false).await?;
    let sql = format!(
        "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND LEFT(TABLE_NAME, {}) = {}",
        quote::text(schema),
        PREFIX.len(),
        quote::text(PREFIX)
    );
    let found: Vec<String> = session.rows(sql).await?;
    let mut left = Vec::new();
    for name in found {
        let number = name
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('_').next())
            .unwrap_or_default();
        if session.lock_holder(&format!("{PREFIX}{number}_")).await?.is_none() {
            left.push(name);
        }
    }
    drop_tables(session, schema, &left).await?;
    // The server holds this lock until the session ends, for whatever reason.
    session.get_lock(prefix, Duration::ZERO).await?;
    let sql = format!(
        "CREATE TABLE {} (one INT PRIMARY KEY) ENGINE=InnoDB",
        quote::qualified(schema, prefix)
    );
    session.execute(sql).await.map(drop)
}

/// Creates the shadow schema and locks it against other jobs.
async fn lock_schema(session: &mut Session, schema: &str) -> Result<(), Error> {
    if !session.get_lock(&schema_lock_name(schema), SCHEMA_WAIT).await? {
        return Err(Error::timed_out(
            session.address(),
            "the request to lock the shadow schema, which other jobs normally hold for only milliseconds",
            SCHEMA_WAIT,
        ));
    }
    create_schema(session, schema).await
}

/// Creates the shadow schema, unless it exists.
pub(crate) async fn create_schema(session: &mut Session, schema: &str) -> Result<(), Error> {
    create::ensure_schema(session, schema, None).await?;
    let mark = format!(
        "CREATE TABLE IF NOT EXISTS {} (id INT PRIMARY KEY) ENGINE=InnoDB COMMENT={}",
        quote::qualified(schema, MARK),
        quote::text(&format!("{FENCE_COMMENT}, shadow tables"))
    );
    session.execute(mark).await.map(drop)
}

async fn release_schema(session: &mut Session, schema: &str) -> Result<(), Error> {
    let sql = format!("SELECT RELEASE_LOCK({})", quote::text(&schema_lock_name(schema)));
    session.first::<Option<i64>>(sql).await.map(drop)
}

fn schema_lock_name(schema: &str) -> String {
    hex256(format!("shadow\n{schema}").as_bytes())[..60].to_owned()
}

async fn drop_tables(session: &mut Session, schema: &str, tables: &[String]) -> Result<(), Error> {
    for tables in tables.chunks(DROPS_PER_BATCH) {
        let names: Vec<String> = tables.iter().map(|table| quote::qualified(schema, table)).collect();
        session.execute(format!("DROP TABLE IF EXISTS {}", names.join(", "))).await?;
    }
    Ok(())
}

/// Sets whether the session's statements are written to the binlog. If the account lacks the privilege to change this setting,
/// the statements are always logged.
async fn log_statements(session: &mut Session, are_logged: bool) -> Result<(), Error> {
    let sql = format!("SET SESSION sql_log_bin = {}", u8::from(are_logged));
    match session.execute(sql).await {
        Err(error) if error.server_code().is_none() || error.is_connection_gone() => Err(error),
        _ => Ok(()),
    }
}
