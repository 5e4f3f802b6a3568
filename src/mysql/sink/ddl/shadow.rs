//! Empty tables on the target that tell what a statement makes of a definition: the server is the interpreter (docs/algorithms/ddl.md).
//!
//! Used by `ddl_mapped`. They live in a schema of their own beside peer's tables, `peer_meta_shadow`, one at a time and only while they are
//! needed: the source's definitions are kept in `peer_meta.table_definition`. A user lock holds other jobs off. A shadow has the table's own
//! name, so that the server makes the same names of constraints for it as the source did.

use std::time::Duration;

use crate::core::ddl::rewrite;
use crate::core::redactable::redactable;
use crate::core::scope::protected_schemas::shadow_schema;
use crate::core::stable_hash::hex256;
use crate::core::stream::schema_change::{Ddl, DdlSession};
use crate::core::table::definition::without_counter;
use crate::core::table::difference;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::meta_schema::{FENCE_COMMENT, MARK};
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::create::{create_statement, ensure_schema};
use crate::mysql::sink::tables::ddl_session;
use crate::mysql::source::schema::inspect;

/// How long other jobs may work with theirs; an empty table takes milliseconds.
const LOCK_WAIT: Duration = Duration::from_secs(60);

/// The schema of shadow tables, while this job holds it.
pub(crate) struct Shadows<'a> {
    session: &'a mut Session,
    schema: String,
}

impl<'a> Shadows<'a> {
    /// Makes the schema and holds it. The session is set up for peer's own statements.
    pub(crate) async fn hold(session: &'a mut Session, meta: &Meta) -> Result<Self, Error> {
        let schema = shadow_schema(meta.schema());
        hold_schema(session, &schema, LOCK_WAIT).await?;
        Ok(Self { session, schema })
    }

    pub(crate) async fn release(self) -> Result<(), Error> {
        release_schema(self.session, &self.schema).await
    }

    /// The same after a failure too: the session is set up for peer's own statements again, and no table is left.
    pub(super) async fn give_up(mut self, name: &TableName) -> Result<(), Error> {
        ddl_session::prepare(self.session).await?;
        if let Ok(shadow) = self.name(name) {
            self.take_away(&shadow).await?;
        }
        self.release().await
    }

    /// Returns the table of the source after the statement, without its mapping.
    pub(crate) async fn after(&mut self, before: &TableSchema, ddl: &Ddl) -> Result<TableSchema, Error> {
        let text = rewrite::in_schema(&ddl.statement, ddl.session.reading(), &self.schema);
        let text = text.ok_or_else(|| not_read(ddl))?;
        let shadow = self.lay_out(&before.with_plain_columns()).await?;
        ddl_session::become_source(self.session, &ddl.session).await?;
        ddl_session::statement(self.session, &text).await?;
        ddl_session::prepare(self.session).await?;
        self.read(&shadow, &before.name).await
    }

    /// Returns the table of the source under another name.
    pub(crate) async fn renamed(&mut self, before: &TableSchema, to: &TableName) -> Result<TableSchema, Error> {
        let shadow = self.lay_out(&before.with_plain_columns()).await?;
        let other = self.name(to)?;
        if other != shadow {
            self.take_away(&other).await?;
            let sql = format!("RENAME TABLE {} TO {}", quote::table(&shadow), quote::table(&other));
            self.session.execute(sql).await?;
        }
        self.read(&other, to).await
    }

    /// Returns whether the clauses make `after` of `before`, tables as the target has them. `source` is the session to run them in.
    pub(super) async fn make_of(
        &mut self,
        before: &TableSchema,
        clauses: &str,
        after: &TableSchema,
        source: &DdlSession,
    ) -> Result<bool, Error> {
        let shadow = self.lay_out(before).await?;
        ddl_session::become_source(self.session, source).await?;
        let sql = format!("ALTER TABLE {} {clauses}", quote::table(&shadow));
        ddl_session::statement(self.session, sql.as_bytes()).await?;
        ddl_session::prepare(self.session).await?;
        let found = self.read(&shadow, &after.name).await?;
        let wanted = self.lay_out(after).await?;
        let wanted = self.read(&wanted, &after.name).await?;
        Ok(difference::is_same(&found.create_sql, &wanted.create_sql))
    }

    /// Returns the definition as this server prints it.
    pub(crate) async fn printed(&mut self, table: &TableSchema) -> Result<String, Error> {
        Ok(self.inspected(table).await?.create_sql)
    }

    /// Returns columns, keys and all else that follows from the name and the CREATE TABLE of `table`.
    pub(crate) async fn inspected(&mut self, table: &TableSchema) -> Result<TableSchema, Error> {
        let shadow = self.lay_out(table).await?;
        self.read(&shadow, &table.name).await
    }

    /// Returns the definition that a text makes of this one, of a table of the target; `None` if its name in the text cannot be read. `source` is
    /// the session to run it in. Leaves the empty table to `give_up`.
    pub(crate) async fn outcome(
        &mut self,
        before: &TableSchema,
        text: &[u8],
        source: &DdlSession,
    ) -> Result<Option<String>, Error> {
        let Some(text) = rewrite::in_schema(text, source.reading(), &self.schema) else {
            return Ok(None);
        };
        let shadow = self.lay_out(before).await?;
        ddl_session::become_source(self.session, source).await?;
        ddl_session::statement(self.session, &text).await?;
        ddl_session::prepare(self.session).await?;
        let sql = format!("SHOW CREATE TABLE {}", quote::table(&shadow));
        let found = self.session.first::<(String, String)>(sql).await?;
        Ok(found.map(|(_, definition)| near_parents(&definition, &before.name.schema)))
    }

    /// Returns whether a table of the target has the definition already.
    pub(crate) async fn is_there(&mut self, wanted: &TableSchema) -> Result<bool, Error> {
        let found = self
            .session
            .first::<(String, String)>(format!("SHOW CREATE TABLE {}", quote::table(&wanted.name)))
            .await?;
        let laid_out = self.lay_out(wanted).await?;
        let laid_out = self.read(&laid_out, &wanted.name).await?;
        Ok(found.is_some_and(|(_, found)| difference::is_same(&without_counter(&found), &laid_out.create_sql)))
    }

    async fn lay_out(&mut self, table: &TableSchema) -> Result<TableName, Error> {
        let shadow = self.name(&table.name)?;
        self.take_away(&shadow).await?;
        let sql = create_statement(table, &shadow)?;
        let limit = self.session.call_limit();
        self.session.execute_one(sql.as_bytes(), limit).await?;
        Ok(shadow)
    }

    /// Reads it as a table of this name, and drops it.
    async fn read(&mut self, shadow: &TableName, name: &TableName) -> Result<TableSchema, Error> {
        let found = inspect::tables(self.session, std::slice::from_ref(shadow)).await;
        ddl_session::prepare(self.session).await?;
        self.take_away(shadow).await?;
        let mut table = found?.pop().expect("one name, one table");
        table.create_sql = near_parents(&table.create_sql, &name.schema);
        // A parent without a schema in the text was looked for beside the shadow.
        for cascade in table
            .cascades
            .iter_mut()
            .filter(|cascade| cascade.parent.schema == self.schema)
        {
            cascade.parent.schema.clone_from(&name.schema);
        }
        table.name = name.clone();
        Ok(table)
    }

    async fn take_away(&mut self, shadow: &TableName) -> Result<(), Error> {
        let sql = format!("DROP TABLE IF EXISTS {}", quote::table(shadow));
        self.session.execute(sql).await.map(drop)
    }

    fn name(&self, of: &TableName) -> Result<TableName, Error> {
        if of.table.eq_ignore_ascii_case(MARK) {
            return Err(Error::Unsuitable {
                object: format!("table {of}"),
                found: format!("the name `{MARK}`, by which schemas of peer are known").into(),
                expected: "another name for a table whose definition changes and that is not on the target as on the source"
                    .into(),
                fix: "make the change on the target by hand, or give the table no other name, columns or filter".into(),
            });
        }
        Ok(TableName {
            schema: self.schema.clone(),
            table: of.table.clone(),
        })
    }
}

/// Makes the schema of empty tables, and holds it while other jobs wait.
pub(super) async fn hold_schema(session: &mut Session, schema: &str, wait: Duration) -> Result<(), Error> {
    let taken: Option<Option<i64>> = session
        .first(format!("SELECT GET_LOCK({}, {})", lock_name(schema), wait.as_secs()))
        .await?;
    if taken.flatten() != Some(1) {
        return Err(Error::TimedOut {
            address: session.address().into(),
            operation: "have the schema of empty tables, which other jobs use for milliseconds",
            limit: wait,
        });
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

/// Foreign keys to the table's own schema without its name, as the source prints them.
fn near_parents(create_sql: &str, schema: &str) -> String {
    let far = format!(") REFERENCES {}.", quote::identifier(schema));
    let lines: Vec<String> = create_sql
        .lines()
        .map(|line| {
            if line.contains(" FOREIGN KEY (") {
                line.replacen(&far, ") REFERENCES ", 1)
            } else {
                line.to_owned()
            }
        })
        .collect();
    lines.join("\n")
}

fn not_read(ddl: &Ddl) -> Error {
    Error::NotReplicable {
        gtid: ddl.gtid.to_string(),
        found: redactable!("`{}`, whose names cannot be written for another table", ddl.excerpt()),
        expected: "names that this peer can read, about a table with other names, columns or rows on the target".into(),
        fix: "do on the target by hand what the statement asks, or copy the table again".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_in_the_tables_own_schema_is_named_without_it() {
        let text = |parent: &str| {
            format!(
                "CREATE TABLE `t` (\n  `a` text COMMENT ') REFERENCES `s`.',\n  CONSTRAINT `f` FOREIGN KEY (`a`) REFERENCES {parent} (`id`)\n) ENGINE=InnoDB"
            )
        };
        assert_eq!(near_parents(&text("`s`.`p`"), "s"), text("`p`"));
        assert_eq!(near_parents(&text("`x`.`p`"), "s"), text("`x`.`p`"));
        assert_eq!(near_parents(&text("`p`"), "s"), text("`p`"));
    }
}
