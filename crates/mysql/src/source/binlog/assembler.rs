//! Assembles binlog events into transactions, and refuses what cannot be replicated.
//!
//! The reader feeds it one entry at a time. Each entry yields at most one `ReaderEvent`; further ones come from `next_ready`. It
//! does no IO. A GTID event inside an open transaction means that events were lost: nothing is committed, and the stream is read
//! again.
//!
//! A prepared XA transaction is emitted as `Begin`, `Prepared`. Its later XA COMMIT is emitted as `Begin`, the changes,
//! `Resolved`. An XA ROLLBACK is emitted as `Begin`, `Resolved`. XA COMMIT … ONE PHASE is an ordinary transaction
//! (docs/algorithms/xa.md).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mysql_common::binlog::events::BinlogEventHeader;
use peer_replication::ddl::TableImpact;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Remedy};
use peer_replication::ids::JobName;
use peer_replication::objects::may_change_objects;
use peer_replication::redactable;
use peer_replication::scope::META_SCHEMA_DEFAULT;
use peer_replication::stream::{BinlogPosition, DdlStep, Origin, ReaderEvent, TransactionId, TransactionSet};
use peer_schema::row::{Change, memory_bytes};

use crate::error::Error;
use crate::error::error_fix::log_full_rows;
use crate::source::binlog::details::DetailReader;
use crate::source::binlog::event::{self, CorruptEvent, Event, FLAG_IGNORABLE, Query, Verb, kind};
use crate::source::binlog::framer::{EmptyRange, LogEntry};
use crate::source::binlog::ghost_rows::GHOST;
use crate::source::binlog::hidden_writes::{self, OtherTables, WriteRisk};
use crate::source::binlog::marks::TransactionHead;
use crate::source::binlog::prepared::PreparedTransactions;
use crate::source::binlog::rows_event::{self, TABLE_ID_NONE};
use crate::source::binlog::rows_head::RowsError;
use crate::source::binlog::scope::Scope;
use crate::source::binlog::statement::{Effect, Statement};
use crate::source::binlog::table_map::{self, MapError, TableMaps, table_id};
use crate::source::binlog::xid::{self, XaStatement, Xid};
use crate::source::binlog::{mariadb, origin_mark, unlogged_columns};
use crate::source::working_tables::NamedTables;
use crate::unix_us;

const REPLICABLE: &str = "row changes, or schema changes that peer can apply";

#[derive(Debug)]
struct OpenTransaction {
    gtid: TransactionId,
    commit_us: u64,
    /// Whether an operator asked to skip this transaction. If so, its rows are not decoded, and it is emitted without changes.
    is_skipped: bool,
    /// Whether BEGIN or its equivalent was read. Without it, the transaction consists of a single statement and ends with it.
    is_in_body: bool,
    /// Whether the transaction's statement must be ignored, because it only starts or rolls back a two-phase ALTER on MariaDB.
    is_void: bool,
    has_changes: bool,
    /// The transaction's XID, if it began with XA START.
    xid: Option<Xid>,
    /// The servers that the transaction has passed through, as recorded in its changes to the progress table. The origin is local
    /// until such a change is read.
    origin: Origin,
}

#[derive(Debug, Default)]
pub(crate) struct Assembler {
    /// `host:port` of the source, for errors.
    address: String,
    scope: Scope,
    maps: TableMaps,
    /// The binlog file that is being read.
    file: String,
    open: Option<OpenTransaction>,
    prepared: PreparedTransactions,
    /// Events that must be emitted before the next binlog event is accepted.
    ready: VecDeque<ReaderEvent>,
    /// Transactions that an operator asked to skip.
    skips: TransactionSet,
    /// A statement that must be converted to UTF-8 before the next event is taken.
    unconverted: Option<Statement<'static>>,
    /// A change in statement format that must be checked on the source before the next event is taken.
    unchecked: Option<(Statement<'static>, OtherTables)>,
    /// A schema change whose tables must be looked up on the source before the next event is taken.
    undecided: Option<(Statement<'static>, NamedTables)>,
    /// The meta schema. Only progress rows in this schema count as origin marks.
    meta_schema: String,
    /// The job in the opposite direction, which writes to this server. Its progress updates are emitted as `Acknowledged`.
    reverse_job: Option<JobName>,
    /// See `set_observe_only`.
    is_observing: bool,
    /// `None` unless the sink publishes the binlog location of each row.
    details: Option<DetailReader>,
    /// See `SourceStatus::statement_read_us`.
    statement_read_us: Arc<AtomicU64>,
}

/// The result of one binlog event; `None` if there is nothing to emit yet.
pub(crate) type Assembled = Result<Option<ReaderEvent>, Error>;

impl Assembler {
    pub(crate) fn new(address: String, scope: Scope) -> Self {
        Self {
            address,
            scope,
            meta_schema: META_SCHEMA_DEFAULT.to_owned(),
            ..Self::default()
        }
    }

    /// From now on, reports who wrote each transaction and where its rows are in the binlog, and emits schema changes with their
    /// original text.
    pub(crate) fn enable_details(&mut self, with_queries: bool) {
        self.details = Some(DetailReader::new(with_queries));
    }

    /// From now on, stores the time whenever a statement may have changed views, stored programs or accounts. The first reader of a
    /// task also stores the current time, because an earlier task may have passed such a statement.
    pub(crate) fn signal_statements(&mut self, read_us: Arc<AtomicU64>) {
        if read_us.load(Ordering::Relaxed) == 0 {
            read_us.store(unix_us(), Ordering::Relaxed);
        }
        self.statement_read_us = read_us;
    }

    /// Reads the origin marks in this meta schema, and reports the progress of `reverse_job`, which writes to this server.
    pub(crate) fn read_marks(&mut self, meta_schema: String, reverse_job: Option<JobName>) {
        (self.meta_schema, self.reverse_job) = (meta_schema, reverse_job);
    }

    /// Configures the assembler for changes that are only observed, never applied. In this mode it only reports statements, and skips any
    /// rows that do not match the known table definition. These would otherwise end the stream or be refused.
    pub(crate) fn set_observe_only(&mut self) {
        self.is_observing = true;
    }

    /// From now on, emits these transactions without their changes. Their schema changes are still emitted, because only the sink
    /// knows how skipping one affects later rows.
    pub(crate) fn skip(&mut self, skips: TransactionSet) {
        self.skips = skips;
    }

    /// Sets the position up to which the copy includes the rows of all committed XA transactions.
    pub(crate) fn set_copied_until(&mut self, position: Option<BinlogPosition>) {
        self.prepared.set_copied_until(position);
    }

    /// Returns the next queued event; `None` if the assembler is ready for the next binlog event.
    pub(crate) fn next_ready(&mut self) -> Option<ReaderEvent> {
        self.ready.pop_front()
    }

    /// Returns the statement that is waiting for conversion to UTF-8, if any. `resume_converted` continues with it.
    pub(crate) fn unconverted(&self) -> Option<&Statement<'static>> {
        self.unconverted.as_ref()
    }

    /// Continues with the waiting statement; `in_utf8` is `None` if the source cannot convert it.
    pub(crate) fn resume_converted(&mut self, in_utf8: Option<String>) -> Assembled {
        match self.unconverted.take() {
            Some(statement) => self.read_statement(&statement.converted(in_utf8)),
            None => Ok(None),
        }
    }

    /// Returns the tables and end position of the statement that is waiting for `resume_checked`; `None` if no statement is
    /// waiting.
    pub(crate) fn unchecked(&self) -> Option<(&OtherTables, BinlogPosition)> {
        let (statement, tables) = self.unchecked.as_ref()?;
        Some((tables, self.position(statement.end())))
    }

    /// Completes the check of the pending statement: skips the statement if `doubt` is `None`, and fails otherwise.
    pub(crate) fn resume_checked(&mut self, doubt: Option<WriteRisk>) -> Assembled {
        match (self.unchecked.take(), doubt) {
            // The text is not quoted, because the secret may forbid the schema to which it writes (P13).
            (Some(_), Some(doubt)) => Err(self.refused(
                "a change in statement format to a table outside the job",
                REPLICABLE,
                doubt.fix(),
            )),
            _ => Ok(None),
        }
    }

    /// Returns the tables of the statement that is waiting for `resume_decided`.
    pub(crate) fn undecided(&self) -> Option<&NamedTables> {
        self.undecided.as_ref().map(|(_, tables)| tables)
    }

    /// Continues with the waiting statement, whose tables the job may skip.
    pub(crate) fn resume_decided(&mut self) -> Assembled {
        match self.undecided.take() {
            Some((statement, _)) => self.take_statement(&statement),
            None => Ok(None),
        }
    }

    pub(crate) fn push(&mut self, entry: LogEntry) -> Assembled {
        match entry {
            LogEntry::Begin(head) => self.begin(&head),
            LogEntry::Event(event, end) => self.read(&event, end),
            LogEntry::Reused(gtid, event) => self.ignore_reused(&gtid, &event),
            LogEntry::Empty(range) => {
                self.require_boundary()?;
                let EmptyRange { last, commit_us, end } = *range;
                self.set_file(&end.file);
                self.ready.push_back(ReaderEvent::Commit { position: end });
                Ok(Some(ReaderEvent::Begin { gtid: last, commit_us }))
            }
            LogEntry::Position(position) => {
                self.set_file(&position.file);
                Ok(self.is_at_boundary().then_some(ReaderEvent::Position { position }))
            }
        }
    }

    fn set_file(&mut self, file: &str) {
        if self.file != file {
            file.clone_into(&mut self.file);
            if self.is_at_boundary() {
                self.maps.clear();
            }
        }
    }

    /// Handles a transaction that reuses an earlier GTID. The job's position cannot distinguish the two, so the later transaction
    /// cannot be replicated. It is ignored if it does not affect the job's tables, and refused otherwise.
    fn ignore_reused(&self, gtid: &TransactionId, event: &Event) -> Assembled {
        let is_relevant = match event.kind() {
            kind::TABLE_MAP => table_map::is_in_scope(&self.scope, event.data()),
            kind::QUERY => !Query::read(event.data()).is_ok_and(|query| {
                let statement = Statement::new(&query, self.scope.session_of(&query, 0), 0);
                matches!(statement.effect(&self.scope, gtid, 0, self.position(0)), Effect::None { .. })
            }),
            other => other == kind::QUERY_COMPRESSED,
        };
        if !is_relevant {
            return Ok(None);
        }
        Err(Error::not_replicable(
            gtid.to_string(),
            "a sequence number that the originating server has already used, which can happen after a binary log is \
                replayed",
            "increasing GTIDs",
            Action::sql("SET GLOBAL gtid_strict_mode = ON")
                .then(Action::sql("FLUSH BINARY LOGS"))
                .then(Remedy::Resync),
        ))
    }

    fn read(&mut self, event: &Event, end: u64) -> Assembled {
        let Some(details) = &mut self.details else {
            return self.assemble(event, end);
        };
        details.record(event);
        let Some(assembled) = self.assemble(event, end)? else {
            return Ok(None);
        };
        let before = self
            .details
            .as_ref()
            .and_then(|details| details.before(&assembled, event, end));
        self.ready.push_front(assembled);
        Ok(before.or_else(|| self.ready.pop_front()))
    }

    fn assemble(&mut self, event: &Event, end: u64) -> Assembled {
        let header = event.header();
        let body = event.data();
        match header.event_type_raw() {
            compressed @ kind::QUERY_COMPRESSED..=kind::DELETE_ROWS_COMPRESSED => {
                let (plain_kind, plain) = mariadb::inflated(compressed, body).map_err(|error| self.corrupt(error))?;
                self.assemble_plain(plain_kind, header, &plain, end)
            }
            plain_kind => self.assemble_plain(plain_kind, header, body, end),
        }
    }

    fn assemble_plain(&mut self, event_kind: u8, header: BinlogEventHeader, body: &[u8], end: u64) -> Assembled {
        match event_kind {
            kind::TABLE_MAP
            | kind::WRITE_ROWS_V1..=kind::DELETE_ROWS_V1
            | kind::WRITE_ROWS..=kind::DELETE_ROWS
            | kind::PARTIAL_UPDATE_ROWS
            | kind::EXECUTE_LOAD_QUERY
                if self.is_skipping() =>
            {
                Ok(None)
            }
            kind::TABLE_MAP => self.table_map(body),
            kind::WRITE_ROWS_V1..=kind::DELETE_ROWS_V1 | kind::WRITE_ROWS..=kind::DELETE_ROWS | kind::PARTIAL_UPDATE_ROWS => {
                let assembled = self.rows(event_kind, body);
                if rows_event::ends_statement(body) {
                    self.maps.end_statement();
                }
                assembled
            }
            kind::XID => self.commit(end),
            kind::QUERY => self.query(Query::read(body), header.timestamp(), end),
            kind::EXECUTE_LOAD_QUERY => self.query(Query::read_load(body), header.timestamp(), end),
            kind::XA_PREPARE => self.xa_prepare(body, end),
            other => self.other(other, header.flags_raw()),
        }
    }

    fn is_skipping(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.is_skipped)
    }

    fn require_boundary(&self) -> Result<(), Error> {
        self.open.as_ref().map_or(Ok(()), |open| {
            Err(self.broken(format!(
                "transaction {} did not end before the next transaction began",
                open.gtid
            )))
        })
    }

    fn begin(&mut self, head: &TransactionHead) -> Assembled {
        self.require_boundary()?;
        self.details.iter_mut().for_each(|details| details.begin(head.server_id));
        self.open = Some(OpenTransaction {
            gtid: head.gtid.clone(),
            commit_us: head.commit_us,
            is_skipped: self.skips.contains(&head.gtid),
            is_in_body: head.is_in_body,
            is_void: head.is_void,
            has_changes: false,
            xid: head.xid.clone(),
            origin: Origin::default(),
        });
        Ok(Some(ReaderEvent::Begin {
            gtid: head.gtid.clone(),
            commit_us: head.commit_us,
        }))
    }

    fn table_map(&mut self, body: &[u8]) -> Assembled {
        let open = self.open.as_ref();
        let of = open.map(|open| (&open.gtid, open.xid.is_some()));
        match self.maps.register(&self.scope, of, body) {
            Ok(()) => Ok(None),
            Err(MapError::Damaged(error)) => Err(self.corrupt(error)),
            Err(error @ MapError::Unnamed(_)) => Err(self.refused(
                error.to_string(),
                "column names, because the table has masks, or the source's secret limits it",
                self.scope.flavor.advice("binlog_row_metadata", "'FULL'").then(Remedy::Resync),
            )),
            Err(MapError::Mismatch { .. }) if self.is_observing => {
                self.maps.ignore(table_id(body).map_err(|error| self.corrupt(error))?);
                Ok(None)
            }
            Err(MapError::Mismatch { object, found, expected }) => Err(self.refused(
                format!("{object}: {found}"),
                expected,
                Action::from(Remedy::Resync).note("The table was changed without a logged statement."),
            )),
        }
    }

    fn rows(&mut self, event_kind: u8, body: &[u8]) -> Assembled {
        let id = table_id(body).map_err(|error| self.corrupt(error))?;
        if id == TABLE_ID_NONE {
            return Ok(None);
        }
        let Some(table) = self.maps.table(id) else {
            return Err(self.broken(format!("a row event for table id {id} without a table map event")));
        };
        if let Some((child, key)) = self.maps.lost_cascade(id, event_kind)
            && rows_event::omits_cascades(body)
            && !self.is_observing
        {
            return Err(self.refused(
                format!(
                    "a change that may have cascaded from {} to {child} through foreign key `{}`, whose cascades \
                     the source has not logged",
                    key.parent, key.name
                ),
                "cascades that are logged, or that a MySQL target can repeat",
                Action::edit_job("replicate both tables to MySQL with all rows, columns and operations").then(Remedy::Resync),
            ));
        }
        let Some(table) = table else { return Ok(None) };
        if table.id == origin_mark::PROGRESS {
            return Ok(self.record_progress(id, event_kind, body));
        }
        let name = &table.schema.name;
        if table.id == GHOST {
            match rows_event::changes(event_kind, body, table) {
                Ok(changes) => self.scope.ghost_rows().add(name, &changes),
                Err(_) => self.scope.ghost_rows().forget(name),
            }
            return Ok(None);
        }
        let changes = rows_event::changes(event_kind, body, table);
        if !self.scope.is_for_database
            && !self.is_observing
            && self.scope.flavor.omits_generated_in_updates()
            && let Some(fix) = unlogged_columns::fix(table, &changes)
        {
            let found = format!("a change to {name} without its generated columns, which this server does not log");
            return Err(self.refused(found, "whole rows", fix));
        }
        let changes = match changes {
            Ok(changes) => changes,
            Err(RowsError::Incomplete(_)) if self.is_observing => return Ok(None),
            Err(RowsError::Incomplete(reason))
                if self.scope.flavor.omits_generated_in_updates() && !table.schema.plain_columns().is_empty() =>
            {
                let fix = Action::edit_job("omit the generated column from `columns` in the table's [[tables]] entry")
                    .then(Remedy::Resync);
                return Err(self.refused(
                    format!("{name}: {reason}"),
                    "generated values, which this server does not log",
                    fix,
                ));
            }
            Err(RowsError::Incomplete(reason)) => {
                let fix = log_full_rows();
                return Err(self.refused(format!("{name}: {reason}"), "binlog_row_image = FULL", fix));
            }
            Err(error) => return Err(self.broken(format!("{name}: {error}"))),
        };
        self.changes(changes)
    }

    /// Extracts the origin from a change to the meta schema's progress table. Such a change shows that `peer` wrote the open
    /// transaction. The origin is emitted immediately if it comes from the mark at the start of the transaction, and at the
    /// commit if it comes from the progress update.
    fn record_progress(&mut self, table_id: u64, event_kind: u8, body: &[u8]) -> Option<ReaderEvent> {
        if !self.maps.is_in_schema(table_id, &self.meta_schema, self.scope.is_folding()) {
            return None;
        }
        let changes = origin_mark::ProgressChanges::decode(event_kind, body)?;
        if let Some(job) = &self.reverse_job {
            self.ready.extend(changes.progress_of(job).map(ReaderEvent::Acknowledged));
        }
        let open = self.open.as_mut()?;
        open.origin = changes.origin()?;
        let is_front_mark = changes.is_insert() && !open.origin.is_local();
        is_front_mark.then(|| ReaderEvent::Origin(open.origin.clone()))
    }

    /// Emits changes of the open transaction. Changes of an XA transaction are held until it ends.
    fn changes(&mut self, changes: Vec<Change>) -> Assembled {
        let Some(open) = &mut self.open else {
            return Err(self.broken("a row event outside of a transaction"));
        };
        if changes.is_empty() {
            return Ok(None);
        }
        open.has_changes = true;
        Ok(Some(match open.xid {
            Some(_) => ReaderEvent::Held {
                gtid: open.gtid.clone(),
                changes,
            },
            None => ReaderEvent::Changes {
                bytes: memory_bytes(&changes),
                changes,
            },
        }))
    }

    fn commit(&mut self, end: u64) -> Assembled {
        let Some(open) = self.open.take() else {
            return Err(self.broken("the end of a transaction without its beginning"));
        };
        let commit = ReaderEvent::Commit {
            position: self.position(end),
        };
        if open.has_changes && !open.origin.is_local() {
            self.ready.push_back(commit);
            return Ok(Some(ReaderEvent::Origin(open.origin)));
        }
        Ok(Some(commit))
    }

    fn query(&mut self, query: Result<Query<'_>, CorruptEvent>, seconds: u32, end: u64) -> Assembled {
        let query = &query.map_err(|error| self.corrupt(error))?;
        let Some(open) = &mut self.open else {
            return Err(self.broken(redactable!("a statement outside of a transaction: `{}`", query.digest())));
        };
        let has_changes = open.has_changes && !self.is_observing;
        match Verb::of(query.text) {
            Verb::Begin => {
                open.is_in_body = true;
                Ok(None)
            }
            Verb::Commit => self.commit(end),
            Verb::Rollback if !has_changes => self.commit(end),
            Verb::RollbackTo if !has_changes => Ok(None),
            Verb::Savepoint => Ok(None),
            Verb::Rollback | Verb::RollbackTo => Err(self.refused(
                redactable!(
                    "`{}` in a transaction that had already changed replicated tables",
                    query.digest()
                ),
                "a transaction that changes only transactional tables",
                Action::from(Remedy::Resync).note("Convert the tables that this transaction wrote to InnoDB."),
            )),
            Verb::Xa => self.xa_statement(query, end),
            Verb::Other if open.is_void => self.commit(end),
            Verb::Other if self.is_observing => self.observe_statement(query, seconds, end),
            Verb::Other if open.is_skipped && open.is_in_body => Ok(None),
            Verb::Other => {
                if may_change_objects(query.text) {
                    self.statement_read_us.store(unix_us(), Ordering::Relaxed);
                }
                let statement = Statement::new(query, self.scope.session_of(query, seconds), end);
                if statement.needs_conversion() {
                    self.unconverted = Some(statement.into_owned());
                    return Ok(None);
                }
                self.read_statement(&statement)
            }
        }
    }

    fn observe_statement(&mut self, query: &Query<'_>, seconds: u32, end: u64) -> Assembled {
        let statement = Statement::new(query, self.scope.session_of(query, seconds), end);
        let position = self.position(end);
        let Some(open) = &mut self.open else {
            return Err(self.broken("a statement outside of a transaction"));
        };
        let event = Some(ReaderEvent::Statement {
            affects_tables: match statement.effect(&self.scope, &open.gtid, open.commit_us, position) {
                Effect::None { .. } => false,
                Effect::SchemaChange(ddl) => ddl.origin.is_local(),
                Effect::Refused(_) => true,
            },
            text: String::from_utf8_lossy(query.text).into_owned(),
            default_schema: statement.default_schema().to_owned(),
        });
        // The rows of CREATE TABLE … SELECT follow in the same transaction.
        open.is_in_body |= event::is_followed_by_rows(query.text);
        if open.is_in_body {
            return Ok(event);
        }
        if let Some(commit) = self.commit(end)? {
            self.ready.push_front(commit);
        }
        Ok(event)
    }

    fn read_statement(&mut self, statement: &Statement<'_>) -> Assembled {
        let open = self.open.as_ref().filter(|open| !open.is_skipped);
        let Some(tables) = open.and_then(|open| statement.unselected_working_names(&self.scope, &open.gtid)) else {
            return self.take_statement(statement);
        };
        self.undecided = Some((statement.clone().into_owned(), tables));
        Ok(None)
    }

    fn take_statement(&mut self, statement: &Statement<'_>) -> Assembled {
        let end = statement.end();
        let position = self.position(statement.end());
        let Some(open) = &mut self.open else {
            return Err(self.broken("a statement outside of a transaction"));
        };
        match statement.effect(&self.scope, &open.gtid, open.commit_us, position) {
            Effect::None { has_rows } if has_rows || open.is_in_body => {
                open.is_in_body = true;
                Ok(None)
            }
            Effect::None { .. } => self.commit(end),
            Effect::SchemaChange(_) if open.has_changes => Err(self.broken("a schema change after rows in its transaction")),
            Effect::SchemaChange(mut ddl) => {
                // Servers before 8.0.21 log CREATE TABLE … SELECT between BEGIN and COMMIT.
                if let Some(DdlStep::Create { has_rows, .. }) = ddl.steps.last_mut() {
                    *has_rows |= open.is_in_body;
                }
                if let Some(details) = &self.details {
                    ddl.author = Some(details.author());
                    ddl.executed_text = Some(std::mem::replace(&mut ddl.statement, statement.text().to_vec()));
                }
                self.open = None;
                ddl.gtid.end_at(&ddl.position);
                Ok(Some(ReaderEvent::Ddl(ddl)))
            }
            Effect::Refused(TableImpact::Definition) if open.is_skipped => Err(Error::NotSkippable {
                gtid: open.gtid.to_string(),
                statement: statement.digest(),
                reason: "it changes the definition of a replicated table in a way that peer cannot interpret".into(),
            }),
            Effect::Refused(_) if open.is_skipped => self.commit(end),
            Effect::Refused(TableImpact::Rows) if open.is_in_body => self.statement_rows(statement),
            Effect::Refused(touch) => Err(self.not_replicable(touch, WriteRisk::Text.fix(), statement)),
        }
    }

    /// Handles a statement-format change that accessed one of the job's schemas.
    fn statement_rows(&mut self, statement: &Statement<'_>) -> Assembled {
        match hidden_writes::classify(statement, &self.scope) {
            Ok(tables) => {
                self.unchecked = tables.map(|tables| (statement.clone().into_owned(), tables));
                Ok(None)
            }
            Err(doubt) => Err(self.not_replicable(TableImpact::Rows, doubt.fix(), statement)),
        }
    }

    /// Handles a statement that begins with `XA `. If it is a COMMIT or ROLLBACK, its transaction ends at `end`.
    fn xa_statement(&mut self, query: &Query<'_>, end: u64) -> Assembled {
        match XaStatement::read(query.text) {
            Some(XaStatement::Start(xid)) => {
                if let Some(open) = &mut self.open {
                    open.is_in_body = true;
                    open.xid = Some(xid);
                }
                Ok(None)
            }
            Some(XaStatement::End) => Ok(None),
            Some(XaStatement::Commit(xid)) => self.xa_commit(&xid, end),
            Some(XaStatement::Rollback(xid)) => match self.prepared.remove(&xid) {
                Some(prepared) => Ok(Some(self.resolved(prepared, end))),
                None => self.commit(end),
            },
            None => Err(self.refused(
                redactable!("`{}`", query.digest()),
                "XA START, END, COMMIT or ROLLBACK as the server writes them",
                "report this error, and include the source's version",
            )),
        }
    }

    /// Handles an XA_PREPARE event: the transaction is now prepared, or committed if it is ONE PHASE.
    fn xa_prepare(&mut self, body: &[u8], end: u64) -> Assembled {
        let Some((is_one_phase, xid)) = xid::prepare_event(body) else {
            return Err(self.broken("an XA_PREPARE event that cannot be read"));
        };
        let open = self.open.as_mut().map(|open| (open.gtid.clone(), open.xid.take()));
        let Some((gtid, Some(started))) = open else {
            return Err(self.broken(format!("the XA PREPARE of {xid} without its XA START")));
        };
        if started != xid {
            return Err(self.broken(format!("the XA PREPARE of {xid} after the XA START of {started}")));
        }
        if is_one_phase {
            let release = self.release(gtid.clone(), &gtid);
            let committed = self.commit(end)?;
            self.ready.extend(committed);
            return Ok(Some(release));
        }
        let name = xid.to_string();
        if !self.prepared.insert(xid, gtid) {
            return Err(self.broken(format!("the XA PREPARE of {name}, which is already prepared")));
        }
        self.open = None;
        let position = self.position(end);
        Ok(Some(ReaderEvent::Prepared { position, xid: name }))
    }

    fn xa_commit(&mut self, xid: &Xid, end: u64) -> Assembled {
        let is_skipped = self.is_skipping();
        let Some(prepared) = self.prepared.remove(xid) else {
            if is_skipped || self.is_observing || self.prepared.is_copied(&self.position(end)) {
                return self.commit(end);
            }
            return Err(self.refused(
                redactable!(
                    "XA COMMIT {} of a transaction that was prepared before the job started",
                    Redactable::sensitive(xid.to_string())
                ),
                "no XA transaction in the prepared state when the job starts",
                Action::from(Remedy::Resync).note("The transaction's rows cannot be read from the binary log."),
            ));
        };
        let own = self.open.as_ref().filter(|_| !is_skipped);
        let release = own.map(|own| self.release(prepared.clone(), &own.gtid));
        let resolved = self.resolved(prepared, end);
        Ok(Some(match release {
            Some(release) => {
                self.ready.push_back(resolved);
                release
            }
            None => resolved,
        }))
    }

    /// Ends the open transaction, along with the prepared XA transaction that it commits or rolls back.
    fn resolved(&mut self, prepared: TransactionId, end: u64) -> ReaderEvent {
        self.open = None;
        let position = self.position(end);
        ReaderEvent::Resolved { position, prepared }
    }

    /// Reassigns the changes that were held for `gtid` to transaction `own`.
    fn release(&self, gtid: TransactionId, own: &TransactionId) -> ReaderEvent {
        let covered = self.scope.covered(own);
        ReaderEvent::Release { gtid, covered }
    }

    fn other(&self, event_kind: u8, flags: u16) -> Assembled {
        match event_kind {
            kind::FORMAT_DESCRIPTION
            | kind::PREVIOUS_GTIDS
            | kind::ROWS_QUERY
            | kind::STOP
            | kind::IGNORABLE
            | kind::HEARTBEAT_V2 => Ok(None),
            kind::ANNOTATE_ROWS | kind::BINLOG_CHECKPOINT | kind::GTID_LIST | kind::START_ENCRYPTION => Ok(None),
            // These events carry context values for the next statement. Ignore them, because the statement itself is checked when
            // it arrives.
            kind::INTVAR | kind::RAND | kind::USER_VAR | kind::BEGIN_LOAD_QUERY => Ok(None),
            // Internal events of Group Replication.
            kind::TRANSACTION_CONTEXT | kind::VIEW_CHANGE => Ok(None),
            kind::ANONYMOUS_GTID => Err(self.refused(
                "a transaction without GTID",
                "gtid_mode = ON",
                Action::manual("set gtid_mode = ON on the source").then(Remedy::Resync),
            )),
            kind::INCIDENT => Err(self.refused(
                "an incident event, which means that the source's binary log lacks events",
                "a complete binlog",
                Action::from(Remedy::Resync).note("The source's error log says why the events were lost."),
            )),
            _ if flags & FLAG_IGNORABLE != 0 => Ok(None),
            unknown => Err(self.refused(
                format!("an event of unknown type {unknown}"),
                "events of MySQL 5.7 to 9.7, or of MariaDB 10.6 to 11.8",
                "report this error, and include the source's version",
            )),
        }
    }

    fn is_at_boundary(&self) -> bool {
        self.open.is_none()
    }

    fn position(&self, offset: u64) -> BinlogPosition {
        BinlogPosition::new(self.file.as_str(), offset)
    }

    fn transaction(&self) -> String {
        self.open.as_ref().map_or_else(|| "none".into(), |open| open.gtid.to_string())
    }

    fn corrupt(&self, error: CorruptEvent) -> Error {
        self.broken(error.to_string())
    }

    /// Returns the error for a corrupt stream.
    pub(crate) fn broken(&self, reason: impl Into<Redactable>) -> Error {
        Error::BrokenStream {
            address: self.address.clone(),
            gtid: self.transaction(),
            reason: reason.into(),
        }
    }

    fn refused(&self, found: impl Into<Redactable>, expected: impl Into<String>, fix: impl Into<Action>) -> Error {
        Error::not_replicable(self.transaction(), found, expected, fix)
    }

    /// Returns the error for a statement that cannot be replicated. `rows_fix` is the advice for a change in statement format.
    fn not_replicable(&self, touch: TableImpact, rows_fix: Action, statement: &Statement<'_>) -> Error {
        let unreadable = Action::from(Remedy::Resync);
        let (what, fix) = match touch {
            TableImpact::Rows => ("a change in statement format", rows_fix),
            TableImpact::Definition => ("a definition change of a replicated table", unreadable),
            TableImpact::Unclear | TableImpact::No => ("a statement that is not understood", unreadable),
        };
        let schema = statement.default_schema();
        let found = redactable!("{what}, `{}` in schema `{schema}`", statement.digest());
        self.refused(found, REPLICABLE, fix)
    }
}

#[cfg(test)]
mod tests {

    use peer_replication::diagnostic::Disposition;
    use peer_replication::stream::DdlStep;
    use peer_schema::fixtures::table_of;
    use peer_schema::row::{Change, Row};
    use peer_schema::table::{ColumnKind, SchemaId, SourceTable};

    use super::*;
    use crate::source::binlog::dump_feed::FeedItem;
    use crate::source::binlog::offline::Decoder;

    impl Decoder {
        fn push(&mut self, event: &Event) -> Assembled {
            self.push_item(FeedItem::Event(event.clone()))
        }
    }

    const UUID: [u8; 16] = [0x11; 16];

    fn event(event_kind: u8, flags: u16, log_pos: u32, body: &[u8]) -> Event {
        let size = u32::try_from(19 + body.len()).unwrap();
        let mut bytes = vec![0, 0, 0, 0, event_kind, 1, 0, 0, 0];
        bytes.extend_from_slice(&size.to_le_bytes());
        bytes.extend_from_slice(&log_pos.to_le_bytes());
        bytes.extend_from_slice(&flags.to_le_bytes());
        bytes.extend_from_slice(body);
        Event::read(&bytes, false).unwrap()
    }

    fn gtid(number: u64) -> Event {
        let mut body = vec![0];
        body.extend_from_slice(&UUID);
        body.extend_from_slice(&number.to_le_bytes());
        body.push(2);
        body.extend_from_slice(&4u64.to_le_bytes());
        body.extend_from_slice(&5u64.to_le_bytes());
        event(kind::GTID, 0, 100, &body)
    }

    fn query(schema: &str, text: &str) -> Event {
        let mut body = vec![0; 8];
        body.push(u8::try_from(schema.len()).unwrap());
        body.extend_from_slice(&[0; 4]);
        body.extend_from_slice(schema.as_bytes());
        body.push(0);
        body.extend_from_slice(text.as_bytes());
        event(kind::QUERY, 0, 200, &body)
    }

    /// Builds a statement-format event that wrote to these schemas.
    fn statement(text: &str, schemas: &[&str]) -> Event {
        let mut status = vec![12, u8::try_from(schemas.len()).unwrap()];
        schemas
            .iter()
            .for_each(|schema| status.extend([schema.as_bytes(), b"\0"].concat()));
        let status_bytes = u8::try_from(status.len()).unwrap();
        let head = [0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, status_bytes, 0];
        event(kind::QUERY, 0, 200, &[&head, &status[..], b"x\0", text.as_bytes()].concat())
    }

    fn decoder() -> Decoder {
        let table = SourceTable::from(table_of(
            vec![ColumnKind::Int {
                bytes: 1,
                unsigned: false,
            }],
            1,
        ));
        Decoder::new(Scope::new(vec![(SchemaId(0), table)]))
    }

    fn refusal(events: &[Event]) -> Error {
        let mut decoder = decoder();
        events
            .iter()
            .find_map(|event| decoder.push(event).err())
            .expect("one of the events is refused")
    }

    #[test]
    fn unrelated_transaction_is_empty() {
        let mut decoder = decoder();
        assert!(matches!(decoder.push(&gtid(1)), Ok(Some(ReaderEvent::Begin { .. }))));
        assert!(matches!(decoder.push(&query("", "BEGIN")), Ok(None)));
        assert!(matches!(
            decoder.push(&statement("INSERT INTO y VALUES (1)", &["x"])),
            Ok(None)
        ));
        assert!(
            matches!(decoder.push(&event(kind::XID, 0, 300, &[0; 8])), Ok(Some(ReaderEvent::Commit { position })) if position.offset == 300)
        );
        assert!(decoder.push(&gtid(2)).unwrap().is_some());
        assert!(matches!(
            decoder.push(&query("x", "CREATE TABLE y (a INT)")),
            Ok(Some(ReaderEvent::Commit { .. }))
        ));
    }

    #[test]
    fn statement_format_change_is_skipped_only_if_unrelated() {
        let refused = [
            statement("INSERT INTO x.a_view VALUES (1)", &["s"]),
            statement("INSERT INTO x.has_a_trigger VALUES (1)", &["x", "s"]),
            query("x", "DELETE FROM x.is_referred_to"),
        ];
        for event in refused {
            let mut decoder = decoder();
            last_of(&mut decoder, &[gtid(1), query("", "BEGIN"), event]);
            assert!(decoder.assembler.unchecked().is_some(), "only the source can tell");
            let error = decoder.assembler.resume_checked(Some(WriteRisk::Text)).unwrap_err();
            assert!(error.to_string().contains("statement format"), "{error}");
            assert_eq!(error.disposition(), Disposition::Fatal);
        }
        let load = |schema: &str| {
            let status = [&[12, 1], schema.as_bytes(), b"\0"].concat();
            let mut head = [0; 26];
            (head[8], head[11]) = (1, u8::try_from(status.len()).unwrap());
            let body = [&head[..], &status, b"x\0", b"LOAD DATA INFILE 'f' INTO TABLE y"].concat();
            event(kind::EXECUTE_LOAD_QUERY, 0, 200, &body)
        };
        let mut decoder = decoder();
        last_of(&mut decoder, &[gtid(1), query("", "BEGIN"), load("x")]);
        let error = decoder.push(&load("s")).unwrap_err();
        assert!(error.message().reveal().contains("LOAD DATA INFILE ? INTO"), "{error}");
    }

    #[test]
    fn detects_unterminated_transaction() {
        let error = refusal(&[gtid(1), query("", "BEGIN"), gtid(2)]);
        assert!(
            error.to_string().contains("11111111-1111-1111-1111-111111111111:1"),
            "{error}"
        );
        assert_eq!(error.disposition(), Disposition::Retry);
    }

    #[test]
    fn unsupported_statement_error_has_gtid_and_text() {
        for (statement, word) in [
            ("ALTER TABLE s.t DISCARD TABLESPACE", "definition"),
            ("UPDATE s.t SET c0 = c1", "statement format"),
            ("XA COMMIT X'01',X'',1", "prepared before the job started"),
            ("XA FORGET X?", "XA"),
            ("FROBNICATE", "not understood"),
            ("SET STATEMENT a = b FOR UPDATE x.pay, s.t SET iban = ?", "definition"),
        ] {
            let error = refusal(&[gtid(7), query("", &statement.replace('?', "'private'"))]);
            let text = error.message().reveal().to_owned();
            assert!(
                text.contains(word) && text.contains(":7") && text.contains(statement),
                "{text}"
            );
            assert_eq!(error.disposition(), Disposition::Fatal);
        }
        for event_kind in [kind::INCIDENT, 77] {
            assert_eq!(
                refusal(&[gtid(1), event(event_kind, 0, 0, &[])]).disposition(),
                Disposition::Fatal,
                "{event_kind}"
            );
        }
    }

    #[test]
    fn ddl_is_one_event_with_gtid_and_session() {
        let mut decoder = decoder();
        decoder.push(&gtid(7)).unwrap();
        let Ok(Some(ReaderEvent::Ddl(ddl))) = decoder.push(&query("s", "ALTER TABLE t ADD c INT")) else {
            panic!("no schema change")
        };
        assert_eq!(ddl.gtid.to_string(), "11111111-1111-1111-1111-111111111111:7");
        assert_eq!((ddl.position.offset, ddl.session.default_schema.as_str()), (200, "s"));
        assert_eq!(ddl.statement, b"ALTER TABLE t ADD c INT");
        assert!(matches!(&ddl.steps[..], [DdlStep::Execute { table, .. }] if table.table == "t"));
    }

    fn xa_prepare(is_one_phase: bool, name: &[u8]) -> Event {
        let length = u8::try_from(name.len()).unwrap();
        let head = [u8::from(is_one_phase), 1, 0, 0, 0, length, 0, 0, 0, 0, 0, 0, 0];
        event(kind::XA_PREPARE, 0, 250, &[&head, name].concat())
    }

    /// Feeds all events to the assembler, and returns the last event that it emits.
    fn last_of(decoder: &mut Decoder, events: &[Event]) -> Option<ReaderEvent> {
        events.iter().map(|event| decoder.push(event).unwrap()).last().unwrap()
    }

    fn prepare(decoder: &mut Decoder, number: u64, digits: &str, name: &[u8]) -> Option<ReaderEvent> {
        let start = query("", &format!("XA START X'{digits}',X'',1"));
        let end = query("", &format!("XA END X'{digits}',X'',1"));
        last_of(decoder, &[gtid(number), start, end, xa_prepare(false, name)])
    }

    #[test]
    fn prepared_transactions_resolve_in_any_order() {
        let mut decoder = decoder();
        for (number, digits, name) in [(1, "61", b"a"), (2, "62", b"b")] {
            let prepared = prepare(&mut decoder, number, digits, name);
            assert!(
                matches!(&prepared, Some(ReaderEvent::Prepared { position, xid }) if position.offset == 250 && xid.to_string().contains(digits)),
                "{prepared:?}"
            );
            assert!(decoder.assembler.is_at_boundary());
        }
        for (number, end, prepared_by) in [(3, "XA ROLLBACK X'61',X'',1", 1), (4, "XA COMMIT X'62',X'',1", 2)] {
            let first = last_of(&mut decoder, &[gtid(number), query("", end)]);
            let resolved = decoder.assembler.next_ready().or(first);
            assert!(
                matches!(&resolved, Some(ReaderEvent::Resolved { prepared, .. }) if prepared.number == prepared_by),
                "{resolved:?}"
            );
        }
        // The XID can now be reused.
        assert!(matches!(
            prepare(&mut decoder, 5, "61", b"a"),
            Some(ReaderEvent::Prepared { .. })
        ));
    }

    #[test]
    fn handles_one_phase_commit_and_unknown_rollback() {
        let mut decoder = decoder();
        let start = query("", "XA START X'61',X'',1");
        last_of(&mut decoder, &[gtid(1), start, xa_prepare(true, b"a")]);
        let committed = decoder.assembler.next_ready();
        assert!(matches!(committed, Some(ReaderEvent::Commit { .. })), "{committed:?}");
        let passed = last_of(&mut decoder, &[gtid(2), query("", "XA ROLLBACK X'61',X'',1")]);
        assert!(matches!(passed, Some(ReaderEvent::Commit { .. })), "{passed:?}");
    }

    #[test]
    fn skipped_xa_transaction_stays_prepared() {
        let mut decoder = decoder();
        decoder
            .assembler
            .skip(TransactionSet::parse("11111111-1111-1111-1111-111111111111:1:5").unwrap());
        let prepared = prepare(&mut decoder, 1, "61", b"a");
        assert!(matches!(prepared, Some(ReaderEvent::Prepared { .. })), "{prepared:?}");
        let first = last_of(&mut decoder, &[gtid(2), query("", "XA COMMIT X'61',X'',1")]);
        let resolved = decoder.assembler.next_ready().or(first);
        assert!(matches!(resolved, Some(ReaderEvent::Resolved { .. })), "{resolved:?}");
        let unknown = last_of(&mut decoder, &[gtid(5), query("", "XA COMMIT X'62',X'',1")]);
        assert!(matches!(unknown, Some(ReaderEvent::Commit { .. })), "{unknown:?}");
    }

    #[test]
    fn xa_rows_are_buffered_until_commit() {
        let mut decoder = decoder();
        let rows = || {
            let table = SchemaId(0);
            let after = Row(vec![0; 9].into());
            vec![Change::Insert { table, after }]
        };
        last_of(&mut decoder, &[gtid(1), query("", "XA START X'61',X'',1")]);
        let held = decoder.assembler.changes(rows()).unwrap().unwrap();
        assert!(
            matches!(&held, ReaderEvent::Held { gtid, .. } if gtid.number == 1),
            "{held:?}"
        );
        last_of(&mut decoder, &[xa_prepare(false, b"a")]);
        let release = last_of(&mut decoder, &[gtid(2), query("", "XA COMMIT X'61',X'',1")]);
        assert!(
            matches!(&release, Some(ReaderEvent::Release { gtid, .. }) if gtid.number == 1),
            "{release:?}"
        );
        let end = decoder.assembler.next_ready();
        assert!(
            matches!(&end, Some(ReaderEvent::Resolved { prepared, .. }) if prepared.number == 1),
            "{end:?}"
        );
        last_of(&mut decoder, &[gtid(3), query("", "XA START X'62',X'',1")]);
        let release = last_of(&mut decoder, &[xa_prepare(true, b"b")]);
        assert!(
            matches!(&release, Some(ReaderEvent::Release { gtid, .. }) if gtid.number == 3),
            "{release:?}"
        );
        assert!(matches!(decoder.assembler.next_ready(), Some(ReaderEvent::Commit { .. })));
        decoder.push(&gtid(4)).unwrap();
        assert!(matches!(
            decoder.assembler.changes(rows()),
            Ok(Some(ReaderEvent::Changes { .. }))
        ));
    }

    #[test]
    fn unknown_xa_commit_is_accepted_only_before_copy_mark() {
        let mut decoder = decoder();
        decoder.assembler.set_copied_until(Some(decoder.assembler.position(200)));
        let unknown = query("", "XA COMMIT X'61',X'',1");
        let passed = last_of(&mut decoder, &[gtid(1), unknown.clone()]);
        assert!(matches!(passed, Some(ReaderEvent::Commit { .. })), "{passed:?}");
        decoder.assembler.set_copied_until(Some(decoder.assembler.position(199)));
        decoder.push(&gtid(2)).unwrap();
        let error = decoder.push(&unknown).unwrap_err();
        assert!(error.message().reveal().contains("XA COMMIT X'61',X'',1"), "{error}");
    }

    #[test]
    fn unrelated_create_select_is_skipped() {
        let mut decoder = decoder();
        decoder.push(&gtid(1)).unwrap();
        let made = query("x", "CREATE TABLE `y` (a INT) START TRANSACTION");
        assert!(matches!(decoder.push(&made), Ok(None)));
        let end = event(kind::XID, 0, 300, &[0; 8]);
        assert!(matches!(decoder.push(&end), Ok(Some(ReaderEvent::Commit { .. }))));
    }

    #[test]
    fn unknown_event_with_the_ignorable_flag_is_skipped() {
        assert!(matches!(decoder().push(&event(77, FLAG_IGNORABLE, 0, &[])), Ok(None)));
    }

    #[test]
    fn nested_begin_in_compressed_transaction_is_rejected() {
        let mut decoder = decoder();
        decoder.push(&gtid(1)).unwrap();
        let error = decoder.push_item(FeedItem::Inner(gtid(2), 500)).unwrap_err();
        assert_eq!(error.disposition(), Disposition::Retry, "{error}");
    }

    #[test]
    fn position_is_reported_only_between_transactions() {
        let mut decoder = decoder();
        let heartbeat_event = event(kind::HEARTBEAT, 0, 0, b"binlog.000007");
        let Ok(Some(ReaderEvent::Position { position })) = decoder.push(&heartbeat_event) else {
            panic!("no position")
        };
        assert_eq!(position.file, "binlog.000007");
        decoder.push(&gtid(1)).unwrap();
        assert!(matches!(decoder.push(&heartbeat_event), Ok(None)));
    }
}
