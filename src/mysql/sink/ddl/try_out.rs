//! Creates a job's tables empty on the target before the job exists, to find out early which of them the server refuses.
//!
//! `mysql::sink::preflight` asks for this. The tables are created as `create` would, but under unique names in the scratch schema
//! of `shadow`. Foreign keys refer to these scratch tables, or to an empty stand-in for a parent outside the job, so that no
//! table in use is locked. Afterwards the tables are dropped, and the schema too if it is empty. The names contain the session's
//! id, so the next try can drop what a dead peer left.
//!
//! The statements stay out of the target's binlog where the account may say so (SESSION_VARIABLES_ADMIN): its replicas have no use for
//! them. Else they are logged, and replicas make and drop the same empty tables. The schema itself is always logged, because `shadow` uses it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::core::job::spec::DatabaseSpec;
use crate::core::scope::protected_schemas::shadow_schema;
use crate::core::table::definition;
use crate::core::table::definition::without_counter;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::meta_schema::MARK;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ddl::shadow::{hold_schema, release_schema};
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::rows::apply_session::ApplySession;
use crate::mysql::sink::tables::create;
use crate::mysql::sink::tables::ddl_session;

/// How long another job may hold the schema, seconds: it does so for milliseconds.
const SCHEMA_WAIT: Duration = Duration::from_secs(2);
const DROPPED_AT_ONCE: usize = 100;
/// What the names of all tries begin with; the number of the session follows.
const PREFIX: &str = "peer_try_";

#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// Tables that can be made.
    pub taken: usize,
    pub refused: Vec<Refused>,
    /// Tables for which the time was too short.
    pub untried: usize,
}

#[derive(Debug)]
pub(crate) struct Refused {
    /// Its place in the question.
    pub at: usize,
    /// What the server said, in the names of the job.
    pub error: Error,
    /// How many other tables have the same definition.
    pub others: usize,
}

/// Makes tables that the target does not have, as it shall have them, until `limit` is over.
///
/// # Errors
/// Nothing could be tried: the account may not make the schema, or the connection is gone.
pub(crate) async fn try_out(
    endpoint: &DatabaseSpec,
    meta: &Meta,
    tables: &[TableSchema],
    limit: Duration,
) -> Result<Answers, Error> {
    let deadline = Instant::now() + limit;
    let mut apply = ApplySession::connect(endpoint).await?;
    let mut scratch = Scratch::open(apply.session(), meta).await?;
    let tried = scratch.make_all(tables, deadline).await;
    let closed = scratch.close(meta).await;
    apply.close().await;
    let answers = tried?;
    closed.map(|()| answers)
}

struct Scratch<'a> {
    session: &'a mut Session,
    schema: String,
    /// Begins the names of its tables and constraints.
    prefix: String,
    made: Vec<String>,
    /// Those of the job among them, as they are here.
    tables: Vec<TableSchema>,
    /// Names in the scratch schema, and what they stand for.
    names: RefCell<Vec<(String, String)>>,
}

impl<'a> Scratch<'a> {
    async fn open(session: &'a mut Session, meta: &Meta) -> Result<Self, Error> {
        // Setting what is logged is not possible inside a transaction, and the session commits nothing by itself.
        session.execute("ROLLBACK; SET SESSION autocommit = 1").await?;
        ddl_session::take_all_definitions(session).await?;
        // A backup may hold all definitions of the server for long; a try has seconds.
        session.execute("SET SESSION lock_wait_timeout = 1").await?;
        let prefix = format!("{PREFIX}{}_", session.connection_id());
        let schema = shadow_schema(meta.schema());
        hold_schema(session, &schema, SCHEMA_WAIT).await?;
        let laid_out = lay_out(session, &schema, &prefix).await;
        release_schema(session, &schema).await?;
        laid_out?;
        Ok(Self {
            made: vec![prefix.clone()],
            tables: Vec::new(),
            session,
            schema,
            prefix,
            names: RefCell::default(),
        })
    }

    async fn make_all(&mut self, tables: &[TableSchema], deadline: Instant) -> Result<Answers, Error> {
        let mut answers = Answers::default();
        let places = Places::of(tables);
        for (at, table) in tables.iter().enumerate() {
            if places.first[at] != at {
                continue;
            }
            let alike = places.first.iter().filter(|first| **first == at).count();
            if Instant::now() >= deadline {
                answers.untried += alike;
                continue;
            }
            match self.make(table, at, &places).await {
                Ok(()) => answers.taken += alike,
                Err(error) if error.server_code().is_none() || error.is_connection_gone() => return Err(error),
                Err(error) if error.is_lock_conflict() => answers.untried += alike,
                Err(error) => {
                    let error = self.translated(error, &table.name);
                    answers.refused.push(Refused {
                        at,
                        error,
                        others: alike - 1,
                    });
                }
            }
        }
        Ok(answers)
    }

    async fn make(&mut self, table: &TableSchema, at: usize, places: &Places<'_>) -> Result<(), Error> {
        for (schema, parent) in definition::parents(&table.create_sql) {
            let parent = TableName {
                schema: schema.unwrap_or_else(|| table.name.schema.clone()),
                table: parent,
            };
            if places.find(&parent).is_none() {
                self.stand_in(&parent).await?;
            }
        }
        let name = self.scratch_name("t", at, &table.name.table);
        let moved = self.moved(table, &name, |parent| match places.find(parent) {
            Some(at) => self.scratch_name("t", at, &parent.table),
            None => self.stand_in_name(parent),
        })?;
        create::make(self.session, &moved, &self.tables).await?;
        self.made.push(name);
        self.tables.push(moved);
        Ok(())
    }

    /// An empty table like one that the target has: foreign keys to it are tried without touching it. One that is not there stays away, as
    /// it will then.
    async fn stand_in(&mut self, parent: &TableName) -> Result<(), Error> {
        let name = self.stand_in_name(parent);
        if self.made.contains(&name) || !self.session.allowed_schemas().allows(&parent.schema) {
            return Ok(());
        }
        let found = self
            .session
            .first::<(String, String)>(format!("SHOW CREATE TABLE {}", quote::table(parent)))
            .await;
        let Ok(Some((_, definition))) = found else {
            return Ok(());
        };
        let definition = definition::without_foreign_keys(&definition);
        let Some(sql) = self.relocated(&definition, &name, |_, table| table.to_owned()) else {
            return Ok(());
        };
        let sql = sql.replacen(
            "CREATE TABLE ",
            &format!("CREATE TABLE {}.", quote::identifier(&self.schema)),
            1,
        );
        // A stand-in that cannot be made is one that is not there.
        if self
            .session
            .execute_one(sql.as_bytes(), self.session.call_limit())
            .await
            .is_ok()
        {
            self.made.push(name);
        }
        Ok(())
    }

    /// The table under a name of the try.
    fn moved(&self, table: &TableSchema, name: &str, parent: impl Fn(&TableName) -> String) -> Result<TableSchema, Error> {
        let parent = |schema: Option<&str>, parent_table: &str| {
            parent(&TableName {
                schema: schema.unwrap_or(&table.name.schema).to_owned(),
                table: parent_table.to_owned(),
            })
        };
        let create_sql = self.relocated(&table.create_sql, name, parent);
        Ok(TableSchema {
            name: TableName {
                schema: self.schema.clone(),
                table: name.to_owned(),
            },
            // What cannot be read is refused by `create`, with its text.
            create_sql: create_sql.unwrap_or_else(|| table.create_sql.clone()),
            ..table.clone()
        })
    }

    /// Constraints have names of the whole schema: each gets one that no other try has.
    fn relocated(&self, create_sql: &str, name: &str, parent: impl Fn(Option<&str>, &str) -> String) -> Option<String> {
        let constraint = |old: &str| {
            let number = self.names.borrow().len();
            self.scratch_name("c", number, old)
        };
        definition::relocated(create_sql, name, constraint, parent)
    }

    /// Returns a name like `peer_try_7_t3_`. The last character keeps it from being a prefix of another such name.
    fn scratch_name(&self, kind: &str, number: usize, stands_for: &str) -> String {
        let name = format!("{}{kind}{number}_", self.prefix);
        let mut names = self.names.borrow_mut();
        if !names.iter().any(|(known, _)| *known == name) {
            names.push((name.clone(), stands_for.to_owned()));
        }
        name
    }

    fn stand_in_name(&self, parent: &TableName) -> String {
        let hash = crate::core::stable_hash::hash64(&[parent.schema.as_bytes(), parent.table.as_bytes()]);
        let name = format!("{}p{hash:x}_", self.prefix);
        self.names.borrow_mut().push((name.clone(), parent.table.clone()));
        name
    }

    /// The server's answer, in the names of the job.
    fn translated(&self, error: Error, table: &TableName) -> Error {
        match error {
            Error::Server {
                address,
                operation,
                code,
                mut message,
                ..
            } => {
                for (name, stands_for) in self.names.borrow().iter() {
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
        hold_schema(session, &self.schema, SCHEMA_WAIT).await?;
        let sql = format!(
            "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME <> {}",
            quote::text(&self.schema),
            quote::text(MARK)
        );
        let others = session.first::<u64>(sql).await?;
        if others == Some(0) && !meta.exists(session).await.unwrap_or(true) {
            // Without a job nobody else uses it.
            session
                .execute(format!("DROP SCHEMA IF EXISTS {}", quote::identifier(&self.schema)))
                .await?;
        }
        release_schema(session, &self.schema).await
    }
}

/// Which tables are alike but for their names: one of them is tried for all.
struct Places<'a> {
    by_name: HashMap<&'a TableName, usize>,
    first: Vec<usize>,
}

impl<'a> Places<'a> {
    fn of(tables: &'a [TableSchema]) -> Self {
        let mut known: HashMap<String, usize> = HashMap::new();
        let body = |table: &TableSchema| {
            let (_, body) = table.create_sql.split_once(" (\n").unwrap_or_default();
            without_counter(body)
        };
        Self {
            first: tables
                .iter()
                .enumerate()
                .map(|(at, table)| *known.entry(body(table)).or_insert(at))
                .collect(),
            by_name: tables.iter().enumerate().map(|(at, table)| (&table.name, at)).collect(),
        }
    }

    /// The table that is tried for this one; `None`: the job does not make it.
    fn find(&self, name: &TableName) -> Option<usize> {
        self.by_name.get(name).map(|at| self.first[*at])
    }
}

/// Takes away what tries have left whose sessions are gone, and marks the schema as in use by this one.
async fn lay_out(session: &mut Session, schema: &str, prefix: &str) -> Result<(), Error> {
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
        let sql = format!("SELECT IS_FREE_LOCK({})", lock_name(&format!("{PREFIX}{number}_")));
        if session.first::<Option<i64>>(sql).await?.flatten() == Some(1) {
            left.push(name);
        }
    }
    drop_tables(session, schema, &left).await?;
    // Held until the session ends, whatever ends it.
    session
        .first::<Option<i64>>(format!("SELECT GET_LOCK({}, 0)", lock_name(prefix)))
        .await?;
    let sql = format!(
        "CREATE TABLE {} (one INT PRIMARY KEY) ENGINE=InnoDB",
        quote::qualified(schema, prefix)
    );
    session.execute(sql).await.map(drop)
}

fn lock_name(prefix: &str) -> String {
    quote::text(prefix)
}

async fn drop_tables(session: &mut Session, schema: &str, tables: &[String]) -> Result<(), Error> {
    for tables in tables.chunks(DROPPED_AT_ONCE) {
        let names: Vec<String> = tables.iter().map(|table| quote::qualified(schema, table)).collect();
        session.execute(format!("DROP TABLE IF EXISTS {}", names.join(", "))).await?;
    }
    Ok(())
}

/// Whether the session's statements go into the binlog; an account that may not say so logs them.
async fn log_statements(session: &mut Session, are_logged: bool) -> Result<(), Error> {
    match session
        .execute(format!("SET SESSION sql_log_bin = {}", u8::from(are_logged)))
        .await
    {
        Err(error) if error.server_code().is_none() || error.is_connection_gone() => Err(error),
        _ => Ok(()),
    }
}
