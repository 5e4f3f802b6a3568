//! Shadow tables: empty tables on the target, used to find out how a statement changes a table's definition
//! (docs/algorithms/ddl.md).
//!
//! They are created one at a time in their own schema, `peer_meta_shadow`, and dropped after use. (The source's definitions are
//! stored permanently in `peer_meta.table_definition`.) A user lock prevents other jobs from using the schema at the same time. A
//! shadow table has the real table's name, so that the server generates the same constraint names as the source did. Its foreign
//! keys refer to aliases that do not exist, so it neither locks nor depends on any real table.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::ddl::rewrite::{self, NameRole};
use crate::core::redactable::redactable;
use crate::core::scope::protected_schemas::shadow_schema;
use crate::core::stable_hash::hex256;
use crate::core::stream::schema_change::{Ddl, DdlSession};
use crate::core::table::foreign_index::implicit_indexes;
use crate::core::table::schema::{TableName, TableSchema};
use crate::core::table::{difference, foreign_key, reshape};
use crate::mysql::error::Error;
use crate::mysql::meta_schema::{FENCE_COMMENT, MARK};
use crate::mysql::quote;
use crate::mysql::schema::inspect;
use crate::mysql::session::Session;
use crate::mysql::sink::ddl::foreign_indexes;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::create::{create_statement, ensure_schema};
use crate::mysql::sink::tables::ddl_session;

/// Longest wait for other jobs to finish with their shadow tables, which normally takes milliseconds.
const LOCK_WAIT: Duration = Duration::from_secs(60);

/// Name of the shadow table for the model in `CREATE TABLE … LIKE model`.
const MODEL: &str = "peer_model";
const ALIAS: &str = "peer_parent_";

/// Exclusive access to the schema that holds the shadow tables.
pub(crate) struct Shadows<'a> {
    session: &'a mut Session,
    schema: String,
    /// The parent tables of foreign keys. Each one's alias is derived from its position in this list.
    parents: Vec<TableName>,
}

impl<'a> Shadows<'a> {
    /// Creates and locks the schema. The session must have the settings for peer's own statements (`ddl_session::prepare`).
    pub(crate) async fn acquire(session: &'a mut Session, meta: &Meta) -> Result<Self, Error> {
        let schema = shadow_schema(meta.schema());
        lock_schema(session, &schema, LOCK_WAIT).await?;
        Ok(Self {
            session,
            schema,
            parents: Vec::new(),
        })
    }

    pub(crate) async fn release(self) -> Result<(), Error> {
        release_schema(self.session, &self.schema).await
    }

    /// Restores the session's settings for peer's own statements and drops the shadow table. Also works after a failure.
    pub(super) async fn abort(mut self, name: &TableName) -> Result<(), Error> {
        ddl_session::prepare(self.session).await?;
        if let Ok(shadow) = self.name(name) {
            self.drop_shadow(&shadow).await?;
        }
        self.release().await
    }

    /// Returns the source table's definition after the statement, without its mapping.
    pub(crate) async fn after(&mut self, before: &TableSchema, ddl: &Ddl) -> Result<TableSchema, Error> {
        let text = self
            .relocated(&ddl.statement, &ddl.session, &before.name)
            .ok_or_else(|| parse_error(ddl))?;
        let shadow = self.create_shadow(&before.with_plain_columns()).await?;
        let implicit = implicit_indexes(before);
        foreign_indexes::alter_as(self.session, &shadow, &implicit, &text, &ddl.session).await?;
        if ddl.indexed_table().is_some() {
            foreign_indexes::sync_indexes(self.session, &shadow, &implicit, ddl.indexes.as_deref()).await?;
        }
        self.read(&shadow, &before.name).await
    }

    /// Returns the table that a `CREATE TABLE` makes, without its mapping. `model` is the table named in the `LIKE` clause.
    pub(crate) async fn created(
        &mut self,
        name: &TableName,
        model: Option<&TableSchema>,
        ddl: &Ddl,
    ) -> Result<TableSchema, Error> {
        let shadow = self.name(name)?;
        let model = match model {
            Some(model) => Some(
                self.create_shadow(&reshape::renamed(
                    &model.with_plain_columns(),
                    &TableName::new(&model.name.schema, MODEL),
                ))
                .await?,
            ),
            None => None,
        };
        let text = self.relocated(&ddl.statement, &ddl.session, name);
        self.drop_shadow(&shadow).await?;
        let created = ddl_session::run_as(self.session, &text.ok_or_else(|| parse_error(ddl))?, &ddl.session).await;
        if let Some(model) = model {
            self.drop_shadow(&model).await?;
        }
        created?;
        self.read(&shadow, name).await
    }

    /// Returns whether an `ALTER TABLE` turns the target table `before` into `after`. `source` holds the session settings for the
    /// statement.
    pub(super) async fn produces(
        &mut self,
        before: &TableSchema,
        sql: &str,
        after: &TableSchema,
        source: &DdlSession,
    ) -> Result<bool, Error> {
        let Some(text) = self.relocated(sql.as_bytes(), source, &before.name) else {
            return Ok(false);
        };
        let shadow = self.create_shadow(before).await?;
        ddl_session::run_as(self.session, &text, source).await?;
        let found = self.read(&shadow, &after.name).await?;
        let wanted = self.create_shadow(after).await?;
        let wanted = self.read(&wanted, &after.name).await?;
        Ok(difference::is_same(&found.create_sql, &wanted.create_sql))
    }

    /// Returns the table's definition as `SHOW CREATE TABLE` formats it on the target.
    pub(crate) async fn printed(&mut self, table: &TableSchema) -> Result<String, Error> {
        let shadow = self.create_shadow(table).await?;
        Ok(self.read(&shadow, &table.name).await?.create_sql)
    }

    /// Returns the definition of a target table after a statement; `None` if the table's name in the statement cannot be parsed.
    /// `source` holds the session settings for the statement. `abort` drops the shadow table.
    pub(crate) async fn outcome(
        &mut self,
        before: &TableSchema,
        text: &[u8],
        source: &DdlSession,
    ) -> Result<Option<String>, Error> {
        let Some(text) = self.relocated(text, source, &before.name) else {
            return Ok(None);
        };
        let shadow = self.create_shadow(before).await?;
        ddl_session::run_as(self.session, &text, source).await?;
        let found = inspect::create_sql(self.session, &shadow).await?;
        let real = |parent: &TableName| Some(self.real_parent(parent, &before.name));
        Ok(found.map(|definition| foreign_key::with_parents(&definition, &self.schema, &before.name.schema, real)))
    }

    async fn create_shadow(&mut self, table: &TableSchema) -> Result<TableName, Error> {
        let shadow = self.name(&table.name)?;
        self.drop_shadow(&shadow).await?;
        let aliases: BTreeMap<TableName, TableName> = foreign_key::parents(table)
            .into_iter()
            .map(|parent| (parent.clone(), self.alias(parent, &table.name)))
            .collect();
        let sql = create_statement(
            &reshape::moved(table, &shadow, |parent| aliases.get(parent).unwrap_or(parent).clone()),
            &shadow,
        )?;
        ddl_session::statement(self.session, sql.as_bytes()).await?;
        Ok(shadow)
    }

    /// Reads the definition of `shadow`, renames the result to `name`, and drops the shadow table.
    async fn read(&mut self, shadow: &TableName, name: &TableName) -> Result<TableSchema, Error> {
        let found = inspect::tables(self.session, std::slice::from_ref(shadow)).await;
        ddl_session::prepare(self.session).await?;
        self.drop_shadow(shadow).await?;
        Ok(reshape::moved(&found?.remove(0), name, |parent| {
            self.real_parent(parent, name)
        }))
    }

    /// Rewrites a statement about `table` to refer to its shadow table; `None` if its names cannot be parsed.
    fn relocated(&mut self, text: &[u8], session: &DdlSession, table: &TableName) -> Option<Vec<u8>> {
        rewrite::relocated(text, session, &mut |name, role| match role {
            NameRole::Subject => self.name(table).ok(),
            NameRole::Parent => Some(self.alias(name, table)),
            NameRole::Other => Some(TableName::new(&self.schema, MODEL)),
        })
    }

    fn alias(&mut self, parent: TableName, child: &TableName) -> TableName {
        if parent == *child {
            return TableName::new(&self.schema, parent.table);
        }
        let at = self.parents.iter().position(|known| *known == parent).unwrap_or_else(|| {
            self.parents.push(parent);
            self.parents.len() - 1
        });
        TableName::new(&self.schema, format!("{ALIAS}{at}"))
    }

    fn real_parent(&self, alias: &TableName, child: &TableName) -> TableName {
        let at = alias.table.strip_prefix(ALIAS).and_then(|at| at.parse::<usize>().ok());
        at.and_then(|at| self.parents.get(at)).unwrap_or(child).clone()
    }

    async fn drop_shadow(&mut self, shadow: &TableName) -> Result<(), Error> {
        let sql = format!("DROP TABLE IF EXISTS {}", quote::table(shadow));
        self.session.execute(sql).await.map(drop)
    }

    fn name(&self, of: &TableName) -> Result<TableName, Error> {
        if of.table.eq_ignore_ascii_case(MARK) {
            return Err(Error::Unsuitable {
                object: format!("table {of}"),
                found: format!("the name `{MARK}`, which peer reserves to mark its own schemas").into(),
                expected:
                    "a different name, because the job cannot alter a renamed or filtered table that uses the reserved name"
                        .into(),
                fix: "make the change on the target manually, or replicate the table without renaming it or filtering its \
                      columns or rows"
                    .into(),
            });
        }
        Ok(TableName::new(&self.schema, &of.table))
    }
}

/// Creates the shadow schema and locks it against other jobs.
pub(super) async fn lock_schema(session: &mut Session, schema: &str, wait: Duration) -> Result<(), Error> {
    let taken: Option<Option<i64>> = session
        .first(format!("SELECT GET_LOCK({}, {})", lock_name(schema), wait.as_secs()))
        .await?;
    if taken.flatten() != Some(1) {
        return Err(Error::timed_out(
            session.address(),
            "the request to lock the shadow schema, which other jobs normally hold for only milliseconds",
            wait,
        ));
    }
    ensure_schema(session, schema, None).await?;
    let mark = format!(
        "CREATE TABLE IF NOT EXISTS {} (id INT PRIMARY KEY) ENGINE=InnoDB COMMENT={}",
        quote::qualified(schema, MARK),
        quote::text(&format!("{FENCE_COMMENT}, shadow tables"))
    );
    session.execute(mark).await.map(drop)
}

pub(super) async fn release_schema(session: &mut Session, schema: &str) -> Result<(), Error> {
    let sql = format!("SELECT RELEASE_LOCK({})", lock_name(schema));
    session.first::<Option<i64>>(sql).await.map(drop)
}

fn lock_name(schema: &str) -> String {
    quote::text(&hex256(format!("shadow\n{schema}").as_bytes())[..60])
}

fn parse_error(ddl: &Ddl) -> Error {
    Error::NotReplicable {
        gtid: ddl.gtid.to_string(),
        found: redactable!("`{}`, which cannot be rewritten for a different table", ddl.excerpt()),
        expected: "names that this peer can parse; the statement must be rewritten because the table has different names, \
            columns or rows on the target"
            .into(),
        fix: "make the change on the target manually, or copy the table again".into(),
    }
}
