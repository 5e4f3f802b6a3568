//! Decides whether a change logged in statement format is safe to skip. It is safe if the statement did not write to any of the
//! job's tables.
//!
//! The assembler calls `classify`, which inspects the text. A view or a trigger can hide a write, so `reader` then uses
//! `HiddenWrites` to check the source's catalog. The catalog shows only the current state, so the rest of the binary log is also
//! searched for views and triggers that were dropped or renamed after the statement ran.

use std::collections::BTreeSet;

use peer_replication::ddl::row_statement::analyse;
use peer_replication::diagnostic::{Action, Remedy};
use peer_replication::stream::{BinlogPosition, is_at_or_after};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::sql::token::{Escapes, SqlToken, characters, tokens};

use crate::connector::Database;
use crate::error::Error;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::listing::EventListing;
use crate::source::binlog::positions::binlog_end;
use crate::source::binlog::scope::Scope;
use crate::source::binlog::statement::Statement;
use crate::source::session::{self, check_server};

/// Maximum number of names remembered from DROP and RENAME statements ahead of the reader (P7).
const NAMES_MAX: usize = 100_000;

/// Why a statement may have written to a table of the job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteRisk {
    /// The statement writes to a replicated table, may call a stored function, or cannot be parsed.
    Text,
    /// This replicated table has a cascading foreign key whose parent table is outside the job.
    Cascade(TableName),
    /// The source account cannot see this table, or its triggers.
    Invisible(TableName),
    ViewOrTrigger(TableName),
    /// This table, or a trigger in its schema, may have been dropped or renamed since the statement ran.
    Changed(TableName),
}

impl WriteRisk {
    pub(crate) fn fix(&self) -> Action {
        let reason = match self {
            Self::Text => String::new(),
            Self::Cascade(table) => format!("A foreign key may have cascaded to {table}. "),
            Self::Invisible(table) => {
                let grant = format!("GRANT SELECT, TRIGGER ON {} to the source account", quote::table(table));
                return Action::manual(grant).note("The job can then check that no view or trigger was involved.");
            }
            Self::ViewOrTrigger(table) => format!("{table} is a view or has a trigger. "),
            Self::Changed(table) => format!("{table} or its triggers may have changed since. "),
        };
        Action::from(Remedy::Resync).note(format!(
            "{reason}It recurs unless all source sessions use binlog_format = ROW."
        ))
    }
}

/// Tables outside the job that a statement accessed. Each must be a base table, and the written ones must have no triggers.
#[derive(Clone, Debug, Default)]
pub(crate) struct OtherTables {
    written: BTreeSet<TableName>,
    read: BTreeSet<TableName>,
}

/// Returns the tables that remain to be checked on the source; `None` if the statement can be skipped without a check.
pub(crate) fn classify(statement: &Statement<'_>, scope: &Scope) -> Result<Option<OtherTables>, WriteRisk> {
    let reading = statement.parse_mode();
    let text = scope.executed(statement.text(), reading);
    let exact = characters(&text, reading.client_collation);
    // Text that cannot be decoded is accepted only from pt-table-checksum, whose chunk boundaries are raw bytes if the key is
    // binary.
    let text = exact.clone().unwrap_or_else(|| String::from_utf8_lossy(&text).into_owned());
    let found = analyse(&tokens(&text, reading.escapes()), statement.default_schema());
    let found = found
        .filter(|found| exact.is_some() || found.is_checksum)
        .ok_or(WriteRisk::Text)?;
    let spelled = |names: BTreeSet<TableName>| {
        names
            .into_iter()
            .map(|name| scope.canonical_name(name))
            .collect::<BTreeSet<_>>()
    };
    let written = spelled(found.written);
    let mut read = spelled(found.read);
    if written.iter().any(|name| is_known(scope, name) || scope.selects(name)) {
        return Err(WriteRisk::Text);
    }
    // Managed database services log their heartbeats as statements on tables in the `mysql` schema. These need no check, because
    // tables in that schema cannot have triggers.
    let is_heartbeat = !written.is_empty() && written.iter().chain(&read).all(|name| name.schema == "mysql");
    if found.is_checksum || is_heartbeat {
        return Ok(None);
    }
    if found.may_cascade
        && let Some(child) = child_of_other_table(scope)
    {
        return Err(WriteRisk::Cascade(child));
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
        let definition = &child.definition;
        definition.cascading_keys().next().is_some() && definition.foreign_keys.iter().any(|key| !is_known(scope, &key.parent))
    });
    child.map(|child| child.name.clone())
}

/// Cached results of checks on the source, so that a backlog of such statements needs only one check and one scan.
#[derive(Debug, Default)]
pub(crate) struct HiddenWrites {
    /// Tables known to have no view or trigger that hides a write, for all statements up to `cleared_until`.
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
        database: &Database,
        server_uuid: &str,
        tables: &OtherTables,
        position: &BinlogPosition,
    ) -> Result<Option<WriteRisk>, Error> {
        if !is_at_or_after(&self.cleared_until, position) {
            self.cleared = OtherTables::default();
        } else if tables.written.is_subset(&self.cleared.written) && tables.read.is_subset(&self.cleared.read) {
            return Ok(None);
        }
        // Yield before connecting. The pump first polls the reader once and drops the future if it is pending. Without the yield,
        // that would abort a connection attempt that has already started.
        tokio::task::yield_now().await;
        let mut session = session::connect(database).await?;
        check_server(session.address(), session.server_uuid(), server_uuid)?;
        let end = binlog_end(&mut session).await?;
        let doubt = match check_catalog(&mut session, tables).await? {
            None => self.check_binlog(&mut session, tables, position).await?,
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
    async fn check_binlog(
        &mut self,
        session: &mut Session,
        tables: &OtherTables,
        position: &BinlogPosition,
    ) -> Result<Option<WriteRisk>, Error> {
        let is_ahead = |(file, offset): &BinlogKey| {
            let file = file.clone();
            let offset = *offset;
            is_at_or_after(&BinlogPosition { file, offset }, position)
        };
        self.removals.retain(|(_, at)| is_ahead(at));
        if !is_at_or_after(&self.scanned_until, position) {
            self.scanned_until = position.clone();
        }
        let is_unknown = !self.collect_removals(session).await?;
        let is_named = |name: &str| {
            let name = name.to_lowercase();
            self.removals.iter().any(|(removed, _)| *removed == name)
        };
        let mut all = tables.written.iter().chain(&tables.read);
        let changed = all.find(|name| is_unknown || is_named(&name.table) || is_named(&whole_schema(&name.schema)));
        Ok(changed.cloned().map(WriteRisk::Changed))
    }

    /// Reads the log from `scanned_until` to its end. Returns false if some removals may be missing.
    async fn collect_removals(&mut self, session: &mut Session) -> Result<bool, Error> {
        let end = binlog_end(session).await?;
        let mut listing = EventListing::from(self.scanned_until.clone());
        while !listing.has_reached(&end) && self.removals.len() < NAMES_MAX {
            let Some(events) = listing.next_page_towards(session, &end).await? else {
                return Ok(false);
            };
            let file = listing.file();
            for event in events {
                if event.begins_transaction() {
                    self.scanned_until = BinlogPosition::new(file, event.offset);
                } else if event.statement().is_some() {
                    let names = removed_names(&event.info()).into_iter();
                    self.removals
                        .extend(names.map(|name| (name, (file.to_owned(), event.offset))));
                }
            }
        }
        Ok(listing.file() == end.file && self.removals.len() < NAMES_MAX)
    }
}

async fn check_catalog(session: &mut Session, tables: &OtherTables) -> Result<Option<WriteRisk>, Error> {
    let grants = Grants::read(session).await?;
    for name in tables.written.union(&tables.read) {
        let sql = format!(
            "SELECT TABLE_TYPE = 'VIEW', EXISTS (SELECT 1 FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = {0} \
             AND EVENT_OBJECT_TABLE = {1}) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {0} AND TABLE_NAME = {1}",
            quote::text(&name.schema),
            quote::text(&name.table)
        );
        let is_written = tables.written.contains(name);
        let sees_triggers = grants.has_on_table("TRIGGER", name);
        let doubt = match session.first::<(bool, bool)>(sql).await? {
            Some((is_view, has_trigger)) if is_view || (is_written && has_trigger) => WriteRisk::ViewOrTrigger,
            Some(_) if sees_triggers || !is_written => continue,
            None if sees_triggers => WriteRisk::Changed,
            Some(_) | None => WriteRisk::Invisible,
        };
        return Ok(Some(doubt(name.clone())));
    }
    Ok(None)
}

/// Returns the lower-case names in a DROP or RENAME statement, given its text from SHOW BINLOG EVENTS. DROP TRIGGER and DROP
/// SCHEMA do not name the affected tables, so each name in them yields a `whole_schema` entry.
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
