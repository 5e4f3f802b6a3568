//! Events to transactions: what begins one, what is in it, what ends it, and what cannot be replicated.
//!
//! Fed by the reader with one event after the other; gives at most one `ReaderEvent` for each, and those that follow it through `next_ready`.
//! Does no IO. A GTID event while a transaction is open means that events were lost: nothing is committed then, the stream is read again.
//!
//! A prepared XA transaction comes as `Begin`, `Prepared`. The transaction of its XA COMMIT is `Begin`, the changes, `Resolved`; that of its XA
//! ROLLBACK is `Begin`, `Resolved`. XA COMMIT … ONE PHASE is an ordinary transaction (docs/algorithms/xa.md).

use std::collections::VecDeque;

use mysql_common::binlog::events::Event;

use crate::core::ddl::scope::Touch;
use crate::core::ids::JobName;
use crate::core::redactable::{Redactable, redactable};
use crate::core::row::change::{Change, memory_bytes};
use crate::core::scope::protected_schemas::META_SCHEMA_DEFAULT;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::origin::Origin;
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::reader_event::ReaderEvent;
use crate::core::stream::schema_change::DdlStep;
use crate::mysql::error::Error;
use crate::mysql::error_fix::COPY_AGAIN;
use crate::mysql::source::binlog::details::DetailReader;
use crate::mysql::source::binlog::event::{self, Damaged, FLAG_IGNORABLE, Query, Verb, kind};
use crate::mysql::source::binlog::ghost_rows::GHOST;
use crate::mysql::source::binlog::hidden_writes::{self, Doubt, OtherTables};
use crate::mysql::source::binlog::origin_mark;
use crate::mysql::source::binlog::prepared::PreparedTransactions;
use crate::mysql::source::binlog::rows_event::{self, RowsError, TABLE_ID_NONE};
use crate::mysql::source::binlog::scope::Scope;
use crate::mysql::source::binlog::statement::{Effect, Statement};
use crate::mysql::source::binlog::table_map::{MapError, TableMaps, table_id};
use crate::mysql::source::binlog::xid::{self, XaStatement, Xid};

#[derive(Debug)]
struct OpenTransaction {
    gtid: Gtid,
    commit_us: u64,
    /// An operator ordered to leave it out: its rows are not read, and it comes without changes.
    is_skipped: bool,
    /// BEGIN was read, or what stands in its place: a statement does not end the transaction.
    is_in_body: bool,
    has_changes: bool,
    /// Its name if it began with XA START.
    xid: Option<Xid>,
    /// Where it was before, as its last row says; local until then.
    origin: Origin,
}

#[derive(Debug)]
pub(crate) struct Assembler {
    /// `host:port` of the source, for errors.
    address: String,
    scope: Scope,
    maps: TableMaps,
    file: String,
    open: Option<OpenTransaction>,
    prepared: PreparedTransactions,
    /// What must be given before the next event is taken.
    ready: VecDeque<ReaderEvent>,
    /// Transactions that an operator ordered to leave out.
    skips: GtidSet,
    /// A statement that must be converted to UTF-8 before the next event is taken.
    unconverted: Option<Statement<'static>>,
    /// A change in statement format that must be checked on the source before the next event is taken.
    unchecked: Option<(Statement<'static>, OtherTables)>,
    /// The only schema whose progress rows count as marks.
    meta_schema: String,
    /// The job whose progress is reported.
    reverse_job: Option<JobName>,
    /// See `only_observe`.
    is_observing: bool,
    /// `None` unless the sink publishes where rows stand in the binlog.
    details: Option<DetailReader>,
}

/// What one event gives. `None` if it gives nothing yet.
pub(crate) type Assembled = Result<Option<ReaderEvent>, Error>;

impl Assembler {
    pub(crate) fn new(address: String, scope: Scope) -> Self {
        Self {
            address,
            scope,
            maps: TableMaps::default(),
            file: String::new(),
            open: None,
            prepared: PreparedTransactions::default(),
            ready: VecDeque::new(),
            skips: GtidSet::default(),
            unconverted: None,
            unchecked: None,
            meta_schema: META_SCHEMA_DEFAULT.to_owned(),
            reverse_job: None,
            is_observing: false,
            details: None,
        }
    }

    /// Tells from now on who wrote each transaction and where its rows stand, and gives schema changes in their original text.
    pub(crate) fn tell_details(&mut self, with_queries: bool) {
        self.details = Some(DetailReader::new(with_queries));
    }

    /// Reads the marks in this meta schema, and reports how far `reverse_job`, which writes into the server, has come.
    pub(crate) fn read_marks(&mut self, meta_schema: String, reverse_job: Option<JobName>) {
        (self.meta_schema, self.reverse_job) = (meta_schema, reverse_job);
    }

    /// Makes it an assembler whose changes are applied nowhere. It leaves out what it would otherwise end with or refuse: statements, and rows
    /// that do not fit the known definition.
    pub(crate) fn only_observe(&mut self) {
        self.is_observing = true;
    }

    /// Reads no rows of these transactions from now on: they come without changes. Their schema changes still come, since the sink knows what
    /// leaving one out does to the rows behind it.
    pub(crate) fn skip(&mut self, skips: GtidSet) {
        self.skips = skips;
    }

    /// The copy shows the rows of every XA transaction that was committed up to this position.
    pub(crate) fn set_copied_until(&mut self, position: Option<BinlogPosition>) {
        self.prepared.set_copied_until(position);
    }

    pub(crate) fn scope(&self) -> &Scope {
        &self.scope
    }

    /// What follows the event that was given last. `None` if the next event of the stream can be taken.
    pub(crate) fn next_ready(&mut self) -> Option<ReaderEvent> {
        self.ready.pop_front()
    }

    /// The statement that waits for its text in UTF-8: `take_converted` goes on with it. `None` if none waits.
    pub(crate) fn unconverted(&self) -> Option<&Statement<'static>> {
        self.unconverted.as_ref()
    }

    /// Goes on with the statement that waited; `in_utf8` is `None` if the source cannot convert it.
    pub(crate) fn take_converted(&mut self, in_utf8: Option<String>) -> Assembled {
        match self.unconverted.take() {
            Some(statement) => self.read_statement(&statement.converted(in_utf8)),
            None => Ok(None),
        }
    }

    /// The tables and the end of the statement that waits for `take_checked`. `None` if none waits.
    pub(crate) fn unchecked(&self) -> Option<(&OtherTables, BinlogPosition)> {
        let (statement, tables) = self.unchecked.as_ref()?;
        Some((tables, self.position(statement.end())))
    }

    /// Skips the statement that waited, unless there is a doubt.
    pub(crate) fn take_checked(&mut self, doubt: Option<Doubt>) -> Assembled {
        match (self.unchecked.take(), doubt) {
            (Some((statement, _)), Some(doubt)) => Err(self.not_replicable(Touch::Rows, &doubt.fix(), &statement)),
            _ => Ok(None),
        }
    }

    pub(crate) fn take(&mut self, event: &Event) -> Assembled {
        let end = event.header().log_pos();
        if end != 0 {
            event::verify_checksum(event).map_err(|error| self.damaged(error))?;
        }
        self.read(event, u64::from(end))
    }

    /// Takes the next event of a compressed transaction, which ends at `end`: such events have no position and no checksum themselves.
    pub(crate) fn take_inner(&mut self, event: &Event, end: u64) -> Assembled {
        let is_outer = matches!(
            event.header().event_type_raw(),
            kind::GTID
                | kind::TAGGED_GTID
                | kind::ANONYMOUS_GTID
                | kind::ROTATE
                | kind::HEARTBEAT
                | kind::HEARTBEAT_V2
                | kind::FORMAT_DESCRIPTION
                | kind::STOP
                | kind::TRANSACTION_PAYLOAD
        );
        if is_outer {
            return Err(self.broken("an event that cannot be in a compressed transaction"));
        }
        self.read(event, end)
    }

    fn read(&mut self, event: &Event, end: u64) -> Assembled {
        let Some(details) = &mut self.details else {
            return self.assemble(event, end);
        };
        details.note(event);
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
        let (header, body) = (event.header(), event.data());
        let event_kind = header.event_type_raw();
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
            kind::GTID | kind::TAGGED_GTID => self.begin(event),
            kind::TABLE_MAP => self.table_map(body),
            kind::WRITE_ROWS_V1..=kind::DELETE_ROWS_V1 | kind::WRITE_ROWS..=kind::DELETE_ROWS | kind::PARTIAL_UPDATE_ROWS => {
                self.rows(event_kind, body)
            }
            kind::XID => self.commit(end),
            kind::QUERY => self.query(Query::read(body), header.timestamp(), end),
            kind::EXECUTE_LOAD_QUERY => self.query(Query::read_load(body), header.timestamp(), end),
            kind::ROTATE => self.rotate(body, header.log_pos() != 0),
            kind::HEARTBEAT => Ok(self.heartbeat(body, end)),
            kind::XA_PREPARE => self.xa_prepare(body, end),
            other => self.other(other, header.flags_raw()),
        }
    }

    fn is_skipping(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.is_skipped)
    }

    fn begin(&mut self, event: &Event) -> Assembled {
        if let Some(open) = &self.open {
            let reason = format!("transaction {} was not closed before the next began", open.gtid);
            return Err(self.broken(reason));
        }
        let head = event::transaction_head(event).map_err(|error| self.damaged(error))?;
        self.open = Some(OpenTransaction {
            gtid: head.gtid.clone(),
            commit_us: head.commit_us,
            is_skipped: self.skips.contains(&head.gtid),
            is_in_body: false,
            has_changes: false,
            xid: None,
            origin: Origin::default(),
        });
        Ok(Some(ReaderEvent::Begin {
            gtid: head.gtid,
            last_committed: head.last_committed,
            sequence_number: head.sequence_number,
            commit_us: head.commit_us,
        }))
    }

    fn table_map(&mut self, body: &[u8]) -> Assembled {
        let open = self.open.as_ref();
        let of = open.map(|open| (&open.gtid, open.xid.is_some()));
        match self.maps.learn(&self.scope, of, body) {
            Ok(()) => Ok(None),
            Err(MapError::Damaged(error)) => Err(self.damaged(error)),
            Err(MapError::Mismatch { .. }) if self.is_observing => {
                self.maps.ignore(table_id(body).map_err(|error| self.damaged(error))?);
                Ok(None)
            }
            Err(MapError::Mismatch { object, found, expected }) => Err(self.refused(
                format!("{object}: {found}"),
                expected,
                &format!("the table was changed without a logged statement, so {COPY_AGAIN}"),
            )),
        }
    }

    fn rows(&mut self, event_kind: u8, body: &[u8]) -> Assembled {
        let id = table_id(body).map_err(|error| self.damaged(error))?;
        if id == TABLE_ID_NONE {
            return Ok(None);
        }
        let Some(table) = self.maps.table(id) else {
            return Err(self.broken(format!("rows of table id {id}, which no table map named")));
        };
        let Some(table) = table else { return Ok(None) };
        if table.id == origin_mark::PROGRESS {
            return Ok(self.note_progress(id, event_kind, body));
        }
        let name = &table.schema.name;
        if table.id == GHOST {
            match rows_event::changes(event_kind, body, table) {
                Ok(changes) => self.scope.ghost_rows().add(name, &changes),
                Err(_) => self.scope.ghost_rows().forget(name),
            }
            return Ok(None);
        }
        let changes = match rows_event::changes(event_kind, body, table) {
            Ok(changes) => changes,
            Err(RowsError::Incomplete(_)) if self.is_observing => return Ok(None),
            Err(RowsError::Incomplete(reason)) => {
                let fix = &format!("set binlog_row_image = FULL on the source for all sessions, then {COPY_AGAIN}");
                return Err(self.refused(format!("{name}: {reason}"), "binlog_row_image = FULL", fix));
            }
            Err(error) => return Err(self.broken(format!("{name}: {error}"))),
        };
        self.changes(changes)
    }

    /// Peer wrote the open transaction, and this row has its origin. A front mark is passed on at once, a progress row with the commit.
    fn note_progress(&mut self, table_id: u64, event_kind: u8, body: &[u8]) -> Option<ReaderEvent> {
        if !self.maps.is_in_schema(table_id, &self.meta_schema, self.scope.is_folding()) {
            return None;
        }
        let changes = rows_event::changes(event_kind, body, &origin_mark::PROGRESS_TABLE).ok()?;
        if let Some(job) = &self.reverse_job {
            self.ready
                .extend(origin_mark::progress_of(job, &changes).map(ReaderEvent::Acknowledged));
        }
        let open = self.open.as_mut()?;
        open.origin = origin_mark::origin_of(&changes)?;
        let is_front_mark = matches!(changes[..], [Change::Insert { .. }]) && !open.origin.is_local();
        is_front_mark.then(|| ReaderEvent::Origin(open.origin.clone()))
    }

    /// Changes of the open transaction. Those of an XA transaction wait for its end.
    fn changes(&mut self, changes: Vec<Change>) -> Assembled {
        let Some(open) = &mut self.open else {
            return Err(self.broken("rows outside of a transaction"));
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
            return Err(self.broken("the end of a transaction that did not begin"));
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

    fn query(&mut self, query: Result<Query<'_>, Damaged>, seconds: u32, end: u64) -> Assembled {
        let query = &query.map_err(|error| self.damaged(error))?;
        let Some(open) = &mut self.open else {
            return Err(self.broken(redactable!("a statement outside of a transaction: `{}`", query.excerpt())));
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
                redactable!("`{}` after changes of replicated tables", query.excerpt()),
                "a transaction of transactional tables only",
                "convert the tables this transaction wrote to InnoDB, then copy the replicated tables again",
            )),
            Verb::Xa => self.xa_statement(query, end),
            Verb::Other if self.is_observing => {
                // The rows of CREATE TABLE … SELECT follow in the same transaction.
                open.is_in_body |= query.text.ends_with(b" START TRANSACTION");
                if open.is_in_body { Ok(None) } else { self.commit(end) }
            }
            Verb::Other if open.is_skipped && open.is_in_body => Ok(None),
            Verb::Other => {
                let statement = Statement::new(query, seconds, end);
                if statement.needs_conversion() {
                    self.unconverted = Some(statement.into_owned());
                    return Ok(None);
                }
                self.read_statement(&statement)
            }
        }
    }

    fn read_statement(&mut self, statement: &Statement<'_>) -> Assembled {
        let (end, position) = (statement.end(), self.position(statement.end()));
        let Some(open) = &mut self.open else {
            return Err(self.broken("a statement outside of a transaction"));
        };
        match statement.effect(&self.scope, &open.gtid, open.commit_us, position) {
            Effect::None { has_rows } if has_rows || open.is_in_body => {
                open.is_in_body = true;
                Ok(None)
            }
            Effect::None { .. } => self.commit(end),
            Effect::SchemaChange(_) if open.has_changes => Err(self.broken("a schema change behind rows of its transaction")),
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
                Ok(Some(ReaderEvent::Ddl(ddl)))
            }
            Effect::Refused(Touch::Definition) if open.is_skipped => Err(Error::NotSkippable {
                gtid: open.gtid.to_string(),
                statement: statement.shown().0,
                reason: "it gives a replicated table another definition, in a way that is not understood".into(),
            }),
            Effect::Refused(_) if open.is_skipped => self.commit(end),
            Effect::Refused(Touch::Rows) if open.is_in_body => self.statement_rows(statement),
            Effect::Refused(touch) => Err(self.not_replicable(touch, &Doubt::Text.fix(), statement)),
        }
    }

    /// A change in statement format that accessed a schema of the job.
    fn statement_rows(&mut self, statement: &Statement<'_>) -> Assembled {
        match hidden_writes::judge(statement, &self.scope) {
            Ok(tables) => {
                self.unchecked = tables.map(|tables| (statement.clone().into_owned(), tables));
                Ok(None)
            }
            Err(doubt) => Err(self.not_replicable(Touch::Rows, &doubt.fix(), statement)),
        }
    }

    /// A statement that begins with `XA `. Its transaction ends at `end` if it is a COMMIT or ROLLBACK.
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
                redactable!("`{}`", query.excerpt()),
                "XA START, END, COMMIT or ROLLBACK as the server writes them",
                "report the version of the source",
            )),
        }
    }

    /// An XA_PREPARE event: the transaction waits from now on, or ends if it is ONE PHASE.
    fn xa_prepare(&mut self, body: &[u8], end: u64) -> Assembled {
        let Some((is_one_phase, xid)) = xid::prepare_event(body) else {
            return Err(self.broken("an XA_PREPARE event that cannot be read"));
        };
        let open = self.open.as_mut().map(|open| (open.gtid.clone(), open.xid.take()));
        let Some((gtid, Some(started))) = open else {
            return Err(self.broken(format!("the XA PREPARE of {xid} without its XA START")));
        };
        if started != xid {
            return Err(self.broken(format!("the XA PREPARE of {xid} behind the XA START of {started}")));
        }
        if is_one_phase {
            let release = self.release(gtid.clone(), &gtid);
            let committed = self.commit(end)?;
            self.ready.extend(committed);
            return Ok(Some(release));
        }
        let name = xid.to_string();
        if !self.prepared.insert(xid, gtid) {
            return Err(self.broken(format!("the XA PREPARE of {name}, which is prepared")));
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
                    "XA COMMIT {} of a transaction whose XA PREPARE was before the start of the job",
                    Redactable::sensitive(xid.to_string())
                ),
                "no prepared transaction at the start",
                &format!("its rows cannot be known, so {COPY_AGAIN}"),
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

    /// The open transaction ends, and with it the one that was prepared.
    fn resolved(&mut self, prepared: Gtid, end: u64) -> ReaderEvent {
        self.open = None;
        let position = self.position(end);
        ReaderEvent::Resolved { position, prepared }
    }

    /// The changes that were held of `gtid` belong to transaction `own` now.
    fn release(&self, gtid: Gtid, own: &Gtid) -> ReaderEvent {
        let covered = self.scope.covered(own);
        ReaderEvent::Release { gtid, covered }
    }

    fn rotate(&mut self, body: &[u8], is_real: bool) -> Assembled {
        let (offset, file) = event::rotation(body).map_err(|error| self.damaged(error))?;
        self.file = file;
        if is_real {
            self.maps.clear();
        }
        Ok(self.is_between().then(|| ReaderEvent::Position {
            position: self.position(offset),
        }))
    }

    fn heartbeat(&mut self, body: &[u8], end: u64) -> Option<ReaderEvent> {
        if !body.is_empty() && self.file.as_bytes() != body {
            self.file = String::from_utf8_lossy(body).into_owned();
        }
        self.is_between().then(|| ReaderEvent::Position {
            position: self.position(end),
        })
    }

    fn other(&self, event_kind: u8, flags: u16) -> Assembled {
        match event_kind {
            kind::FORMAT_DESCRIPTION
            | kind::PREVIOUS_GTIDS
            | kind::ROWS_QUERY
            | kind::STOP
            | kind::IGNORABLE
            | kind::HEARTBEAT_V2 => Ok(None),
            // Values for a statement, which is judged when it comes.
            kind::INTVAR | kind::RAND | kind::USER_VAR | kind::BEGIN_LOAD_QUERY => Ok(None),
            // Group replication writes these for itself.
            kind::TRANSACTION_CONTEXT | kind::VIEW_CHANGE => Ok(None),
            kind::ANONYMOUS_GTID => Err(self.refused(
                "a transaction without GTID",
                "gtid_mode = ON",
                &format!("set gtid_mode = ON on the source, then {COPY_AGAIN}"),
            )),
            kind::INCIDENT => Err(self.refused(
                "an incident: the source says that its binlog lacks events",
                "a complete binlog",
                COPY_AGAIN,
            )),
            _ if flags & FLAG_IGNORABLE != 0 => Ok(None),
            unknown => Err(self.refused(
                format!("an event of unknown type {unknown}"),
                "events of MySQL 5.7 to 9.7",
                "report the version of the source",
            )),
        }
    }

    fn is_between(&self) -> bool {
        self.open.is_none()
    }

    fn position(&self, offset: u64) -> BinlogPosition {
        BinlogPosition {
            file: self.file.clone(),
            offset,
        }
    }

    fn transaction(&self) -> String {
        self.open.as_ref().map_or_else(|| "none".into(), |open| open.gtid.to_string())
    }

    fn damaged(&self, error: Damaged) -> Error {
        self.broken(error.to_string())
    }

    /// The stream cannot be what the server wrote.
    pub(crate) fn broken(&self, reason: impl Into<Redactable>) -> Error {
        Error::BrokenStream {
            address: self.address.clone(),
            gtid: self.transaction(),
            reason: reason.into(),
        }
    }

    fn refused(&self, found: impl Into<Redactable>, expected: impl Into<String>, fix: &str) -> Error {
        Error::NotReplicable {
            gtid: self.transaction(),
            found: found.into(),
            expected: expected.into(),
            fix: fix.into(),
        }
    }

    /// `rows_fix` is the advice for a change in statement format.
    fn not_replicable(&self, touch: Touch, rows_fix: &str, statement: &Statement<'_>) -> Error {
        let (what, fix) = match touch {
            Touch::Rows => ("a change in statement format", rows_fix),
            Touch::Definition => ("a definition change of a replicated table", COPY_AGAIN),
            Touch::Unclear | Touch::No => ("a statement that is not understood", COPY_AGAIN),
        };
        let (text, schema) = statement.shown();
        let found = redactable!("{what}, `{}` in schema `{schema}`", text);
        self.refused(found, "row changes, and definition changes that can be carried out", fix)
    }
}

#[cfg(test)]
mod tests {
    use mysql_common::binlog::consts::BinlogVersion;
    use mysql_common::binlog::events::FormatDescriptionEvent;

    use super::*;
    use crate::core::disposition::Disposition;
    use crate::core::row::change::{Change, Row};
    use crate::core::row::layout::tests::table_of;
    use crate::core::stream::schema_change::DdlStep;
    use crate::core::table::schema::{ColumnKind, SchemaId};

    const UUID: [u8; 16] = [0x11; 16];

    fn event(event_kind: u8, flags: u16, log_pos: u32, body: &[u8]) -> Event {
        let size = u32::try_from(19 + body.len()).unwrap();
        let mut bytes = vec![0, 0, 0, 0, event_kind, 1, 0, 0, 0];
        bytes.extend_from_slice(&size.to_le_bytes());
        bytes.extend_from_slice(&log_pos.to_le_bytes());
        bytes.extend_from_slice(&flags.to_le_bytes());
        bytes.extend_from_slice(body);
        Event::read(&FormatDescriptionEvent::new(BinlogVersion::Version4), &bytes[..]).unwrap()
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

    /// A change of rows in statement format that wrote to these schemas.
    fn statement(text: &str, schemas: &[&str]) -> Event {
        let mut status = vec![12, u8::try_from(schemas.len()).unwrap()];
        schemas
            .iter()
            .for_each(|schema| status.extend([schema.as_bytes(), b"\0"].concat()));
        let status_bytes = u8::try_from(status.len()).unwrap();
        let head = [0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, status_bytes, 0];
        event(kind::QUERY, 0, 200, &[&head, &status[..], b"x\0", text.as_bytes()].concat())
    }

    fn assembler() -> Assembler {
        let table = table_of(
            vec![ColumnKind::Int {
                bytes: 1,
                unsigned: false,
            }],
            1,
        );
        Assembler::new("h:1".into(), Scope::new(vec![(SchemaId(0), table)]))
    }

    fn refusal(events: &[Event]) -> Error {
        let mut assembler = assembler();
        events
            .iter()
            .find_map(|event| assembler.take(event).err())
            .expect("one of the events is refused")
    }

    #[test]
    fn a_transaction_elsewhere_begins_and_commits_and_nothing_more() {
        let mut assembler = assembler();
        assert!(matches!(
            assembler.take(&gtid(1)),
            Ok(Some(ReaderEvent::Begin {
                last_committed: 4,
                sequence_number: 5,
                ..
            }))
        ));
        assert!(matches!(assembler.take(&query("", "BEGIN")), Ok(None)));
        assert!(matches!(
            assembler.take(&statement("INSERT INTO y VALUES (1)", &["x"])),
            Ok(None)
        ));
        assert!(
            matches!(assembler.take(&event(kind::XID, 0, 300, &[0; 8])), Ok(Some(ReaderEvent::Commit { position })) if position.offset == 300)
        );
        assert!(assembler.take(&gtid(2)).unwrap().is_some());
        assert!(matches!(
            assembler.take(&query("x", "CREATE TABLE y (a INT)")),
            Ok(Some(ReaderEvent::Commit { .. }))
        ));
    }

    #[test]
    fn a_change_in_statement_format_is_skipped_only_when_it_wrote_nowhere_near() {
        let refused = [
            statement("INSERT INTO x.a_view VALUES (1)", &["s"]),
            statement("INSERT INTO x.has_a_trigger VALUES (1)", &["x", "s"]),
            query("x", "DELETE FROM x.is_referred_to"),
        ];
        for event in refused {
            let mut assembler = assembler();
            last_of(&mut assembler, &[gtid(1), query("", "BEGIN"), event]);
            assert!(assembler.unchecked().is_some(), "only the source can tell");
            let error = assembler.take_checked(Some(Doubt::Text)).unwrap_err();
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
        let mut assembler = assembler();
        last_of(&mut assembler, &[gtid(1), query("", "BEGIN"), load("x")]);
        let error = assembler.take(&load("s")).unwrap_err();
        assert!(error.message().reveal().contains("LOAD DATA INFILE 'f'"), "{error}");
    }

    #[test]
    fn a_transaction_that_is_not_closed_is_noticed_at_the_next() {
        let error = refusal(&[gtid(1), query("", "BEGIN"), gtid(2)]);
        assert!(
            error.to_string().contains("11111111-1111-1111-1111-111111111111:1"),
            "{error}"
        );
        assert_eq!(error.disposition(), Disposition::Retry);
    }

    #[test]
    fn what_cannot_be_replicated_is_refused_with_its_gtid_and_text() {
        for (statement, word) in [
            ("ALTER TABLE s.t DISCARD TABLESPACE", "definition"),
            ("UPDATE s.t SET c0 = 1", "statement format"),
            ("XA COMMIT X'01',X'',1", "before the start of the job"),
            ("XA FORGET X'01',X'',1", "XA"),
            ("FROBNICATE", "not understood"),
        ] {
            let error = refusal(&[gtid(7), query("", statement)]);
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
    fn a_definition_change_of_a_replicated_table_is_one_event_with_its_gtid_and_session() {
        let mut assembler = assembler();
        assembler.take(&gtid(7)).unwrap();
        let Ok(Some(ReaderEvent::Ddl(ddl))) = assembler.take(&query("s", "ALTER TABLE t ADD c INT")) else {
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

    /// The last event that comes of these; every one of them is taken.
    fn last_of(assembler: &mut Assembler, events: &[Event]) -> Option<ReaderEvent> {
        events.iter().map(|event| assembler.take(event).unwrap()).last().unwrap()
    }

    fn prepare(assembler: &mut Assembler, number: u64, digits: &str, name: &[u8]) -> Option<ReaderEvent> {
        let start = query("", &format!("XA START X'{digits}',X'',1"));
        let end = query("", &format!("XA END X'{digits}',X'',1"));
        last_of(assembler, &[gtid(number), start, end, xa_prepare(false, name)])
    }

    #[test]
    fn prepared_transactions_wait_for_their_own_end_in_any_order() {
        let mut assembler = assembler();
        for (number, digits, name) in [(1, "61", b"a"), (2, "62", b"b")] {
            let prepared = prepare(&mut assembler, number, digits, name);
            assert!(
                matches!(&prepared, Some(ReaderEvent::Prepared { position, xid }) if position.offset == 250 && xid.to_string().contains(digits)),
                "{prepared:?}"
            );
            assert!(assembler.is_between());
        }
        for (number, end, prepared_by) in [(3, "XA ROLLBACK X'61',X'',1", 1), (4, "XA COMMIT X'62',X'',1", 2)] {
            let first = last_of(&mut assembler, &[gtid(number), query("", end)]);
            let resolved = assembler.next_ready().or(first);
            assert!(
                matches!(&resolved, Some(ReaderEvent::Resolved { prepared, .. }) if prepared.number == prepared_by),
                "{resolved:?}"
            );
        }
        // Its name is free again.
        assert!(matches!(
            prepare(&mut assembler, 5, "61", b"a"),
            Some(ReaderEvent::Prepared { .. })
        ));
    }

    #[test]
    fn one_phase_is_an_ordinary_transaction_and_a_rollback_of_an_unknown_one_nothing() {
        let mut assembler = assembler();
        let start = query("", "XA START X'61',X'',1");
        last_of(&mut assembler, &[gtid(1), start, xa_prepare(true, b"a")]);
        let committed = assembler.next_ready();
        assert!(matches!(committed, Some(ReaderEvent::Commit { .. })), "{committed:?}");
        let passed = last_of(&mut assembler, &[gtid(2), query("", "XA ROLLBACK X'61',X'',1")]);
        assert!(matches!(passed, Some(ReaderEvent::Commit { .. })), "{passed:?}");
    }

    #[test]
    fn a_prepared_transaction_that_is_skipped_still_waits_for_its_end() {
        let mut assembler = assembler();
        assembler.skip(GtidSet::parse("11111111-1111-1111-1111-111111111111:1:5").unwrap());
        let prepared = prepare(&mut assembler, 1, "61", b"a");
        assert!(matches!(prepared, Some(ReaderEvent::Prepared { .. })), "{prepared:?}");
        let first = last_of(&mut assembler, &[gtid(2), query("", "XA COMMIT X'61',X'',1")]);
        let resolved = assembler.next_ready().or(first);
        assert!(matches!(resolved, Some(ReaderEvent::Resolved { .. })), "{resolved:?}");
        let unknown = last_of(&mut assembler, &[gtid(5), query("", "XA COMMIT X'62',X'',1")]);
        assert!(matches!(unknown, Some(ReaderEvent::Commit { .. })), "{unknown:?}");
    }

    #[test]
    fn rows_inside_an_xa_transaction_are_held_and_released_by_its_end() {
        let mut assembler = assembler();
        let rows = || {
            let (table, after) = (SchemaId(0), Row(vec![0; 9].into()));
            vec![Change::Insert { table, after }]
        };
        last_of(&mut assembler, &[gtid(1), query("", "XA START X'61',X'',1")]);
        let held = assembler.changes(rows()).unwrap().unwrap();
        assert!(
            matches!(&held, ReaderEvent::Held { gtid, .. } if gtid.number == 1),
            "{held:?}"
        );
        last_of(&mut assembler, &[xa_prepare(false, b"a")]);
        let release = last_of(&mut assembler, &[gtid(2), query("", "XA COMMIT X'61',X'',1")]);
        assert!(
            matches!(&release, Some(ReaderEvent::Release { gtid, .. }) if gtid.number == 1),
            "{release:?}"
        );
        let end = assembler.next_ready();
        assert!(
            matches!(&end, Some(ReaderEvent::Resolved { prepared, .. }) if prepared.number == 1),
            "{end:?}"
        );
        last_of(&mut assembler, &[gtid(3), query("", "XA START X'62',X'',1")]);
        let release = last_of(&mut assembler, &[xa_prepare(true, b"b")]);
        assert!(
            matches!(&release, Some(ReaderEvent::Release { gtid, .. }) if gtid.number == 3),
            "{release:?}"
        );
        assert!(matches!(assembler.next_ready(), Some(ReaderEvent::Commit { .. })));
        assembler.take(&gtid(4)).unwrap();
        assert!(matches!(assembler.changes(rows()), Ok(Some(ReaderEvent::Changes { .. }))));
    }

    #[test]
    fn the_commit_of_an_unknown_one_passes_up_to_the_mark_of_the_start_only() {
        let mut assembler = assembler();
        assembler.set_copied_until(Some(assembler.position(200)));
        let unknown = query("", "XA COMMIT X'61',X'',1");
        let passed = last_of(&mut assembler, &[gtid(1), unknown.clone()]);
        assert!(matches!(passed, Some(ReaderEvent::Commit { .. })), "{passed:?}");
        assembler.set_copied_until(Some(assembler.position(199)));
        assembler.take(&gtid(2)).unwrap();
        let error = assembler.take(&unknown).unwrap_err();
        assert!(error.message().reveal().contains("XA COMMIT X'61',X'',1"), "{error}");
    }

    #[test]
    fn a_table_made_elsewhere_with_its_rows_is_skipped_as_one_transaction() {
        let mut assembler = assembler();
        assembler.take(&gtid(1)).unwrap();
        let made = query("x", "CREATE TABLE `y` (a INT) START TRANSACTION");
        assert!(matches!(assembler.take(&made), Ok(None)));
        let end = event(kind::XID, 0, 300, &[0; 8]);
        assert!(matches!(assembler.take(&end), Ok(Some(ReaderEvent::Commit { .. }))));
    }

    #[test]
    fn an_unknown_event_with_the_ignorable_flag_is_skipped() {
        assert!(matches!(assembler().take(&event(77, FLAG_IGNORABLE, 0, &[])), Ok(None)));
    }

    #[test]
    fn a_compressed_transaction_holds_no_beginning_of_another() {
        let mut assembler = assembler();
        assembler.take(&gtid(1)).unwrap();
        let error = assembler.take_inner(&gtid(2), 500).unwrap_err();
        assert_eq!(error.disposition(), Disposition::Retry, "{error}");
    }

    #[test]
    fn an_idle_source_reports_its_position_between_transactions_only() {
        let mut assembler = assembler();
        let heartbeat_event = event(kind::HEARTBEAT, 0, 0, b"binlog.000007");
        let Ok(Some(ReaderEvent::Position { position })) = assembler.take(&heartbeat_event) else {
            panic!("no position")
        };
        assert_eq!(position.file, "binlog.000007");
        assembler.take(&gtid(1)).unwrap();
        assert!(matches!(assembler.take(&heartbeat_event), Ok(None)));
    }
}
