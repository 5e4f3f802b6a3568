//! Decides whether a change in statement format that accessed a schema of the job has only read the job's tables.
//!
//! The assembler calls `judge`, which looks at the text. A view or a trigger can hide a write, so `reader` then has `HiddenWrites` check the
//! source's catalogue. The catalogue shows the present, so the binary log since the statement must not have removed a view or a trigger.

use std::collections::BTreeSet;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::core::copy::copy_state::is_at_or_after;
use crate::core::ddl::row_statement::analyse;
use crate::core::job::spec::DatabaseSpec;
use crate::core::sql::token::{Escapes, SqlToken, characters, tokens};
use crate::core::stream::position::BinlogPosition;
use crate::core::table::definition::{cascading_keys, parents};
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::grants::Grants;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::scope::Scope;
use crate::mysql::source::binlog::start_position::EVENTS_NOT_SHOWN;
use crate::mysql::source::binlog::statement::Statement;
use crate::mysql::source::chunks::chunk_reader::{binlog_end, check_server};
use crate::mysql::source::session;

/// Longest scan of one binary log file, which normally has at most 1 GiB (guess).
const SCAN_LIMIT: Duration = Duration::from_secs(600);
/// Names that are remembered from DROP and RENAME statements ahead of the reader (P7).
const NAMES_MAX: usize = 100_000;

/// Why a statement may have written to a table of the job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The statement writes to such a table, may call a stored function, or is not understood.
    Text,
    /// A foreign key of this table of the job cascades from a table outside the job.
    Cascade(TableName),
    /// The source account cannot see this table, or its triggers.
    Invisible(TableName),
    ViewOrTrigger(TableName),
    /// This table or a trigger in its schema may have been dropped or renamed since the statement.
    Changed(TableName),
}

impl Doubt {
    /// How the operator can go on.
    pub(crate) fn fix(&self) -> String {
        let reason = match self {
            Self::Text => String::new(),
            Self::Cascade(table) => format!("a foreign key may have cascaded to {table}; "),
            Self::Invisible(table) => format!(
                "to let the job rule out views and triggers, GRANT SELECT, TRIGGER ON {} to the source account and run `peer restart`; or, ",
                quote::table(table)
            ),
            Self::ViewOrTrigger(table) => format!("{table} is a view or has a trigger; "),
            Self::Changed(table) => format!("{table} or its triggers may have changed since; "),
        };
        format!(
            "{reason}if the statement changed no table of the job, `peer skip` it; otherwise skip it and `peer resync` those tables. Then run `peer restart`. \
             Set binlog_format = ROW for all sessions of the source"
        )
    }
}

/// Tables outside the job that a statement accessed. Each must be a base table, and the written ones must have no triggers.
#[derive(Clone, Debug, Default)]
pub(crate) struct OtherTables {
    written: BTreeSet<TableName>,
    read: BTreeSet<TableName>,
}

/// Returns the tables that remain to be checked on the source; `None` if the statement can be skipped without a check.
pub(crate) fn judge(statement: &Statement<'_>, scope: &Scope) -> Result<Option<OtherTables>, Doubt> {
    let reading = statement.reading();
    let text = scope.executed(statement.text(), reading);
    let exact = characters(&text, reading.client_collation);
    // The chunk boundaries of pt-table-checksum are raw bytes if the key is binary.
    let text = exact.clone().unwrap_or_else(|| String::from_utf8_lossy(&text).into_owned());
    let found = analyse(&tokens(&text, reading.escapes()), statement.shown().1);
    let found = found
        .filter(|found| exact.is_some() || found.is_checksum)
        .ok_or(Doubt::Text)?;
    let spelled = |names: BTreeSet<TableName>| names.into_iter().map(|name| scope.spelled(name)).collect::<BTreeSet<_>>();
    let (written, mut read) = (spelled(found.written), spelled(found.read));
    if written
        .iter()
        .any(|name| is_known(scope, name) || scope.choice(name).is_some())
    {
        return Err(Doubt::Text);
    }
    if found.is_checksum {
        return Ok(None);
    }
    if found.may_cascade
        && let Some(child) = child_of_other_table(scope)
    {
        return Err(Doubt::Cascade(child));
    }
    read.retain(|name| !is_known(scope, name));
    Ok(Some(OtherTables { written, read }))
}

fn is_known(scope: &Scope, name: &TableName) -> bool {
    scope.find(name.schema.as_bytes(), name.table.as_bytes()).is_some()
}

/// A table of the job with a cascading foreign key and a parent outside the job.
fn child_of_other_table(scope: &Scope) -> Option<TableName> {
    let mut tables = scope.tables().map(|table| &table.schema);
    let child = tables.find(|child| {
        let is_outside = |(schema, table): (Option<String>, String)| {
            !is_known(
                scope,
                &TableName::new(schema.unwrap_or_else(|| child.name.schema.clone()), table),
            )
        };
        !cascading_keys(&child.create_sql).is_empty() && parents(&child.create_sql).into_iter().any(is_outside)
    });
    child.map(|child| child.name.clone())
}

/// What a reader has learned from the source, so that a backlog of such statements costs one check and one scan.
#[derive(Debug, Default)]
pub(crate) struct HiddenWrites {
    /// Tables that hide no write in any statement up to `cleared_until`.
    cleared: OtherTables,
    cleared_until: BinlogPosition,
    scanned_until: BinlogPosition,
    /// The lower-case names in DROP and RENAME statements between the reader and `scanned_until`.
    removals: BTreeSet<(String, BinlogKey)>,
}

/// File name and offset of an event.
type BinlogKey = (String, u64);

impl HiddenWrites {
    /// Checks the tables of the statement that ends at `position` on the server `server_uuid`. Cancel-safe.
    pub(crate) async fn check(
        &mut self,
        database: &DatabaseSpec,
        server_uuid: &str,
        tables: &OtherTables,
        position: &BinlogPosition,
    ) -> Result<Option<Doubt>, Error> {
        if !is_at_or_after(&self.cleared_until, position) {
            self.cleared = OtherTables::default();
        } else if tables.written.is_subset(&self.cleared.written) && tables.read.is_subset(&self.cleared.read) {
            return Ok(None);
        }
        // The pump polls the reader once and drops the call if it is pending; that must not abort a connection.
        tokio::task::yield_now().await;
        let mut session = session::connect(database).await?;
        check_server(session.address(), session.server_uuid(), server_uuid)?;
        let end = binlog_end(&mut session).await?;
        let doubt = match catalogue_doubt(&mut session, tables).await? {
            None => self.log_doubt(&mut session, tables, position).await?,
            doubt => doubt,
        };
        session.close().await;
        if doubt.is_none() {
            if self.cleared.written.is_empty() {
                self.cleared_until = end;
            }
            self.cleared.written.extend(tables.written.iter().cloned());
            self.cleared.read.extend(tables.read.iter().cloned());
        }
        Ok(doubt)
    }

    /// Scans the log from `position` to its end for statements that may have removed a view or a trigger of these tables.
    async fn log_doubt(
        &mut self,
        session: &mut Session,
        tables: &OtherTables,
        position: &BinlogPosition,
    ) -> Result<Option<Doubt>, Error> {
        let is_ahead = |(file, offset): &BinlogKey| {
            let (file, offset) = (file.clone(), *offset);
            is_at_or_after(&BinlogPosition { file, offset }, position)
        };
        self.removals.retain(|(_, at)| is_ahead(at));
        if !is_at_or_after(&self.scanned_until, position) {
            self.scanned_until = position.clone();
        }
        let logs = session.rows::<mysql_async::Row>("SHOW BINARY LOGS").await?;
        let files = logs.iter().filter_map(|row| row.get_opt::<String, _>(0)?.ok());
        let files: Vec<String> = files.skip_while(|file| *file != self.scanned_until.file).collect();
        let mut is_unknown = files.is_empty();
        for file in &files {
            let scanning = async |conn: &mut Conn| self.scan(conn, file.clone()).await;
            match session.scan(SCAN_LIMIT, "a scan of the binary log", scanning).await {
                Err(error) if error.server_code() == Some(EVENTS_NOT_SHOWN) => is_unknown = true,
                scanned => scanned?,
            }
        }
        is_unknown |= self.removals.len() >= NAMES_MAX;
        let is_named = |name: &str| {
            let name = name.to_lowercase();
            self.removals.iter().any(|(removed, _)| *removed == name)
        };
        let mut all = tables.written.iter().chain(&tables.read);
        let changed = all.find(|name| is_unknown || is_named(&name.table) || is_named(&whole_schema(&name.schema)));
        Ok(changed.cloned().map(Doubt::Changed))
    }

    async fn scan(&mut self, conn: &mut Conn, file: String) -> mysql_async::Result<()> {
        let from = if file == self.scanned_until.file {
            self.scanned_until.offset
        } else {
            0
        };
        let sql = format!("SHOW BINLOG EVENTS IN {} FROM {from}", quote::text(&file));
        let mut events = conn.query_iter(sql).await?;
        while let Some(mut event) = events.next().await? {
            let offset = event.take_opt::<u64, _>(1).and_then(Result::ok).unwrap_or(u64::MAX);
            let mut bytes = |at: usize| event.take_opt::<Vec<u8>, _>(at).and_then(Result::ok).unwrap_or_default();
            if self.removals.len() >= NAMES_MAX {
                continue;
            }
            match bytes(2).as_slice() {
                b"Gtid" => (self.scanned_until.file, self.scanned_until.offset) = (file.clone(), offset),
                b"Query" => {
                    let names = removed_names(&String::from_utf8_lossy(&bytes(5)));
                    self.removals
                        .extend(names.into_iter().map(|name| (name, (file.clone(), offset))));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

async fn catalogue_doubt(session: &mut Session, tables: &OtherTables) -> Result<Option<Doubt>, Error> {
    let grants = Grants::read(session).await?;
    for name in tables.written.union(&tables.read) {
        let sql = format!(
            "SELECT TABLE_TYPE = 'VIEW', EXISTS (SELECT 1 FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = {0} \
             AND EVENT_OBJECT_TABLE = {1}) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {0} AND TABLE_NAME = {1}",
            quote::text(&name.schema),
            quote::text(&name.table)
        );
        let (is_written, sees_triggers) = (tables.written.contains(name), grants.has_on_table("TRIGGER", name));
        let doubt = match session.first::<(bool, bool)>(sql).await? {
            Some((is_view, has_trigger)) if is_view || (is_written && has_trigger) => Doubt::ViewOrTrigger,
            Some(_) if sees_triggers || !is_written => continue,
            None if sees_triggers => Doubt::Changed,
            Some(_) | None => Doubt::Invisible,
        };
        return Ok(Some(doubt(name.clone())));
    }
    Ok(None)
}

/// The lower-case names in a statement that drops or renames something, as SHOW BINLOG EVENTS prints it. DROP TRIGGER and DROP SCHEMA do not
/// name their tables, so they yield a `whole_schema` for each name.
fn removed_names(info: &str) -> Vec<String> {
    let tokens = tokens(info, Escapes::Strings);
    let statement = match tokens.as_slice() {
        [first, _, SqlToken::Other(';'), rest @ ..] if first.is_word("use") => rest,
        all => all,
    };
    let names = tokens.iter().filter_map(SqlToken::any_name).map(str::to_lowercase);
    match statement {
        [verb, object, ..]
            if verb.is_word("drop") && ["trigger", "database", "schema"].iter().any(|word| object.is_word(word)) =>
        {
            names.map(|name| whole_schema(&name)).collect()
        }
        [verb, ..] if verb.is_word("drop") || verb.is_word("rename") => names.collect(),
        [verb, rest @ ..] if verb.is_word("alter") && rest.iter().any(|token| token.is_word("rename")) => names.collect(),
        _ => Vec::new(),
    }
}

fn whole_schema(schema: &str) -> String {
    format!("{schema}.*")
}
