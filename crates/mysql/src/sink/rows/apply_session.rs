//! Runs one group as one transaction: executes its statements, checks their row counts, updates the job's progress and commits.
//!
//! Used by `writer` and `commit_queue`, which decide what a failure means. The progress update is sent only after the row
//! counts and the written tables have been checked. After a failure the transaction is rolled back, unless the connection is gone.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools;
use peer_replication::apply::GroupTable;
use peer_replication::diagnostic::{Action, Side};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SchemaId;

use crate::connector::Database;
use crate::error::Error;
use crate::flavor::{FAILING_EXPRESSION, Flavor};
use crate::schema::base_table::write_lock;
use crate::session::session_settings::SessionPurpose;
use crate::session::{CALL_TIMEOUT, Session};
use crate::sink::ownership::progress_commit::COMMIT_TIMEOUT;
use crate::sink::rows::cascade::{PreparedCascade, direct_statements};
use crate::sink::rows::load_data;
use crate::sink::rows::packet::{CHANGES_SETTINGS, Packet, PacketError, ROWS_TIMEOUT};
use crate::sink::rows::row_events::{format_description, is_row_event};
use crate::sink::rows::spill::spill;
use crate::sink::rows::statement::{ANY_COUNT, CheckedStatement, STATEMENT_ROWS_MAX, StatementLimits};
use crate::sink::rows::written_tables::{WriteFormat, WrittenTables};
use crate::sink::start_over::{StartOver, WriteHalt};

/// Target packet size in bytes. At this size, a round trip is negligible compared to the server's work. Measured throughput is
/// flat between 0.3 and 1.5 MB.
const PACKET_BYTES: usize = 1 << 20;
/// Maximum statements per packet. All statements in a packet share one timeout, and each statement on a keyless table scans the
/// whole table. This limit leaves 7 s per statement.
const PACKET_STATEMENTS_MAX: usize = 16;
/// Number of pending statements that triggers a flush. It bounds memory, because a cascade adds a statement for each child table.
const PENDING_STATEMENTS_MAX: usize = 256;
/// Rows deleted per step when a table is emptied (guess: a second or two; the call is limited to 60 s).
const EMPTY_ROWS: u64 = 50_000;
/// Restores the settings after a `CHANGES_SETTINGS` statement, in case a failure skipped the statement that normally restores
/// them.
const RESTORE_SETTINGS: &str = "SET SESSION time_zone = '+00:00'";

/// The operation of a statement that sets a savepoint.
pub(crate) const SAVEPOINT: &str = "savepoint";

/// Settings to apply after a format description event. That event leaves the session without a GTID for its next transaction, so
/// `gtid_next` must be reset. The settings also make a duplicate row in a row event an error.
const GTID_AND_STRICT: [&str; 3] = [
    "gtid_next = 'AUTOMATIC'",
    "rbr_exec_mode = 'STRICT'",
    "foreign_key_checks = 0",
];

/// Query for the errors that the server's replication appliers skip. Older servers use the name `slave_skip_errors`.
/// MariaDB's execution mode is checked too, because it cannot be set per session.
const SKIPPED_ERRORS: &str =
    "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('replica_skip_errors', 'slave_skip_errors' /*M! , 'slave_exec_mode' */)";

#[derive(Debug)]
pub struct ApplySession {
    session: Session,
    packet_bytes_max: usize,
    /// Whether the server accepts row events on this session; `None` if not yet tested.
    accepts_row_events: Option<bool>,
    /// Whether the server accepts LOAD DATA LOCAL on this session; `None` if not yet tested.
    accepts_load_data: Option<bool>,
    written: WrittenTables,
}

/// Why a group was not committed; it was rolled back unless the connection is gone.
#[derive(Debug)]
pub(crate) enum GroupFailure {
    /// The progress statement failed because of a newer epoch, an unexpected commit number or a lock wait.
    Commit(Error),
    /// A row statement failed, or its count is wrong (`error` is None).
    Statement {
        at: usize,
        error: Option<Error>,
        /// The affected rows, if their number is wrong.
        found: Option<u64>,
    },
    Other(Error),
    StartOver(StartOver),
}

impl From<WriteHalt> for GroupFailure {
    fn from(halt: WriteHalt) -> Self {
        match halt {
            WriteHalt::Failed(error) => Self::Other(error),
            WriteHalt::StartOver(reason) => Self::StartOver(reason),
        }
    }
}

impl From<Error> for GroupFailure {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl GroupFailure {
    /// A failure that requests a row-by-row replay of the group. It is represented as a wrong row count, which has the same
    /// effect.
    pub(crate) const NEEDS_REPLAY: Self = Self::Statement {
        at: 0,
        error: None,
        found: None,
    };

    /// Returns the underlying error; `None` for a wrong count, or if nothing has failed.
    pub(crate) fn error(&self) -> Option<&Error> {
        match self {
            Self::Commit(error) | Self::Other(error) => Some(error),
            Self::Statement { error, .. } => error.as_ref(),
            Self::StartOver(_) => None,
        }
    }
}

/// Returns whether a statement must be sent in its own packet. This applies to row events, to statements whose warnings are checked,
/// and to statements that affect an unlimited number of rows, because those may take as long as all other statements together.
fn needs_own_packet(statement: &CheckedStatement) -> bool {
    is_row_event(statement)
        || statement.empty_enums > 0
        || (statement.expected == ANY_COUNT && statement.key.is_none() && statement.row_limit.is_none())
}

/// Returns a statement that fails if the previous one has reached its row limit. MariaDB would ignore the error in a `DO` statement.
fn guard_statement(row_limit: u64, flavor: Flavor) -> String {
    format!(
        "SET @peer_guard = IF(ROW_COUNT() < {row_limit}, 1, {})",
        flavor.failing_expression()
    )
}

fn is_failed_guard(error: &Error) -> bool {
    error.server_code().is_some_and(|code| FAILING_EXPRESSION.contains(&code))
}

/// A statement that has yet to be sent, paired with the index that a `GroupFailure` reports for it.
type PendingStatement<'a> = (usize, Cow<'a, CheckedStatement>);

/// The purpose of a statement in a packet.
#[derive(Clone, Copy)]
enum Role {
    Lock(usize),
    Row(usize),
    Guard(usize),
}

/// Returns the table that must be confirmed not to be a view before the statement runs. A server applies no row event to a view.
fn table_to_lock(statement: &CheckedStatement) -> Option<&TableName> {
    (!is_row_event(statement) && statement.operation != SAVEPOINT).then_some(&statement.table.schema.name)
}

impl ApplySession {
    pub async fn connect(spec: &Database) -> Result<Self, Error> {
        let mut session = Session::connect_for_rows(spec).await?;
        session.configure(SessionPurpose::WriteRows).await?;
        session.keep_alive();
        let limit: Option<u64> = session.first("SELECT @@max_allowed_packet").await?;
        let packet_bytes_max = limit.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(PACKET_BYTES);
        Ok(Self {
            session,
            packet_bytes_max,
            accepts_row_events: None,
            accepts_load_data: None,
            written: WrittenTables::default(),
        })
    }

    pub(crate) fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    pub(crate) fn into_session(self) -> Session {
        self.session
    }

    pub(crate) fn idle_time(&self) -> Duration {
        self.session.idle_time()
    }

    pub(crate) async fn close(self) {
        self.session.close().await;
    }

    /// Returns whether the server accepts row events on this session. The account needs `REPLICATION_APPLIER`, and the server
    /// must not be configured to skip replication errors. Call it between two transactions.
    pub async fn accepts_row_events(&mut self) -> Result<bool, Error> {
        if let Some(known) = self.accepts_row_events {
            return Ok(known);
        }
        // If the server skips an error, it silently abandons the event, and the event's remaining rows would be lost.
        let skipped: Vec<(String, String)> = self.session.rows(SKIPPED_ERRORS).await?;
        if skipped
            .iter()
            .any(|(_, errors)| !matches!(errors.as_str(), "OFF" | "STRICT" | ""))
        {
            self.accepts_row_events = Some(false);
            return Ok(false);
        }
        // The following settings cannot be changed inside a transaction, and the query above began one.
        self.rollback().await?;
        // Test the settings before sending any event. An account that may not change them would be unable to reset the session
        // after an event.
        let mut is_taken = true;
        let reset = self.session.flavor().session_settings(&GTID_AND_STRICT);
        for sql in [&reset, &format_description()] {
            is_taken = is_taken
                && match self.session.execute(sql).await {
                    Err(error) if error.is_connection_gone() => return Err(error),
                    outcome => outcome.is_ok(),
                };
        }
        if is_taken {
            self.session.execute(reset).await?;
        }
        self.accepts_row_events = Some(is_taken);
        Ok(is_taken)
    }

    pub(crate) async fn accepts_load_data(&mut self) -> Result<bool, Error> {
        if let Some(known) = self.accepts_load_data {
            return Ok(known);
        }
        let is_taken = load_data::is_allowed(&mut self.session).await?;
        self.accepts_load_data = Some(is_taken);
        Ok(is_taken)
    }

    pub(crate) fn limits(&self) -> StatementLimits {
        StatementLimits {
            rows: STATEMENT_ROWS_MAX,
            bytes: PACKET_BYTES.min(self.packet_bytes_max / 2),
        }
    }

    /// Runs one transaction in this order: the row statements, the statements in `inside`, `progress`, and COMMIT. The row counts
    /// of `inside` are not checked.
    pub(crate) async fn commit(
        &mut self,
        statements: &[CheckedStatement],
        inside: &[String],
        progress: &str,
    ) -> Result<(), GroupFailure> {
        let outcome = match self.execute(statements).await {
            Ok(()) => self.commit_open(inside, progress).await,
            Err(failure) => Err(failure),
        };
        self.rollback_on_error(outcome).await
    }

    /// Runs the origin mark `mark`, if any, and then passes the statements to `execute`.
    pub(crate) async fn execute_marked(
        &mut self,
        mark: Option<&str>,
        statements: &[CheckedStatement],
    ) -> Result<(), GroupFailure> {
        if let Some(mark) = mark {
            self.session.execute(mark).await.map_err(GroupFailure::Other)?;
        }
        self.execute(statements).await
    }

    /// Runs statements inside the transaction, in packets, and checks every count.
    pub(crate) async fn execute(&mut self, statements: &[CheckedStatement]) -> Result<(), GroupFailure> {
        let outcome = self.execute_with_cascades(statements).await;
        if let Err(failure) = &outcome
            && !failure.error().is_some_and(Error::is_connection_gone)
            && statements.iter().any(|statement| statement.operation == CHANGES_SETTINGS)
        {
            self.session.execute(RESTORE_SETTINGS).await?;
        }
        outcome
    }

    /// Records a write of the open transaction that does not go through `execute`.
    pub(super) fn record_write(&mut self, table: &Arc<GroupTable>, format: WriteFormat) {
        self.written.record(table, format);
    }

    /// See [`PreparedCascade::run`].
    pub(crate) async fn run_cascade(&mut self, cascade: &PreparedCascade<'_>, uncompared: &[SchemaId]) -> Result<(), Error> {
        cascade.run(&mut self.session, &mut self.written, uncompared).await
    }

    /// Checks the tables that have been written so far, which `commit_open` would otherwise do. The transaction must not roll back to a
    /// savepoint afterwards, because that may release their metadata locks.
    pub(crate) async fn check_written_tables(&mut self) -> Result<(), WriteHalt> {
        self.written.check(&mut self.session).await
    }

    async fn execute_with_cascades(&mut self, statements: &[CheckedStatement]) -> Result<(), GroupFailure> {
        let mut pending = Vec::new();
        let mut indexes = 0..statements.len();
        while let Some(at) = indexes.next() {
            let statement = &statements[at];
            let Some(parents) = &statement.cascade else {
                pending.push((at, Cow::Borrowed(statement)));
                continue;
            };
            let failed = |error| GroupFailure::Statement {
                at,
                error: Some(error),
                found: None,
            };
            let own = indexes
                .by_ref()
                .take(parents.statements())
                .map(|at| (at, Cow::Borrowed(&statements[at])));
            let direct = direct_statements(parents.keys(), &statement.table, parents.changes(), self.session.flavor());
            if let Some(children) = direct.map_err(failed)? {
                pending.extend(own.chain(children.into_iter().map(|child| (at, Cow::Owned(child)))));
                if pending.len() >= PENDING_STATEMENTS_MAX {
                    self.flush(&mut pending).await?;
                }
            } else {
                self.flush(&mut pending).await?;
                let preparing = PreparedCascade::prepare(&mut self.session, parents.keys(), &statement.table, parents.changes());
                let cascade = Box::pin(preparing).await.map_err(failed)?;
                self.flush(&mut own.collect()).await?;
                self.run_cascade(&cascade, &[]).await.map_err(failed)?;
            }
        }
        self.flush(&mut pending).await
    }

    /// Runs and removes all pending statements.
    async fn flush(&mut self, pending: &mut Vec<PendingStatement<'_>>) -> Result<(), GroupFailure> {
        for (_, statement) in &*pending {
            let format = if is_row_event(statement) {
                WriteFormat::RowEvents
            } else {
                WriteFormat::Sql
            };
            self.written.record(&statement.table, format);
        }
        let mut done = 0;
        while let Some((at, first)) = pending.get(done) {
            // Such a statement may leave no room for the lock in its packet.
            if let Some(table) = table_to_lock(first).filter(|_| first.sql.len() > self.limits().bytes) {
                let locked = self.session.execute(write_lock(table)).await;
                locked.map_err(|error| GroupFailure::Statement {
                    at: *at,
                    error: Some(error.with_table(table)),
                    found: None,
                })?;
            }
            // `execute_long` cannot repeat a statement.
            if first.sql.len() >= self.packet_bytes_max && first.row_limit.is_none() {
                self.execute_long(*at, first).await?;
                done += 1;
            } else {
                done += self.execute_packet(&pending[done..]).await?;
            }
        }
        pending.clear();
        Ok(())
    }

    /// Sends as many statements as fit in one packet, and returns how many are complete, which may be none. A guard ends the packet at
    /// a statement that has reached its row limit, because it must be repeated before any later one runs.
    async fn execute_packet(&mut self, pending: &[PendingStatement<'_>]) -> Result<usize, GroupFailure> {
        let (first_at, first) = &pending[0];
        let mut packet = Packet::default();
        let mut roles = Vec::new();
        let mut timeout = ROWS_TIMEOUT;
        let mut sent = 0;
        let mut locked = Vec::new();
        for (_, statement) in pending.iter().take(PACKET_STATEMENTS_MAX) {
            let is_alone = needs_own_packet(statement) || needs_own_packet(first);
            if !packet.is_empty() && (is_alone || packet.bytes() + statement.sql.len() > self.limits().bytes) {
                break;
            }
            let table = table_to_lock(statement).filter(|_| statement.sql.len() <= self.limits().bytes);
            if let Some(table) = table.filter(|table| !locked.contains(table)) {
                packet.push(&write_lock(table));
                roles.push(Role::Lock(sent));
                locked.push(table);
            }
            packet.push(&statement.sql);
            roles.push(Role::Row(sent));
            if let Some(limit) = statement.row_limit {
                packet.push(&guard_statement(limit, self.session.flavor()));
                roles.push(Role::Guard(sent));
                // Each such statement may change as many rows as a whole group.
                timeout += CALL_TIMEOUT;
            }
            sent += 1;
        }
        self.check_size(&packet, first)?;
        let failed = |number: usize, error, found| GroupFailure::Statement {
            at: pending[number].0,
            error,
            found,
        };
        let (counts, complete) = match packet.run(&mut self.session, "row changes", timeout).await {
            Ok(counts) => (counts, sent),
            Err(PacketError { counts, error }) => match roles.get(counts.len()).copied() {
                Some(Role::Guard(number)) if is_failed_guard(&error) => (counts, number),
                Some(Role::Lock(number) | Role::Row(number) | Role::Guard(number)) => {
                    return Err(failed(
                        number,
                        Some(error.with_table(&pending[number].1.table.schema.name)),
                        None,
                    ));
                }
                None => return Err(GroupFailure::Other(error)),
            },
        };
        self.check_warnings(*first_at, first).await?;
        for (role, found) in roles.into_iter().zip(counts) {
            if let Role::Row(number) = role
                && ![ANY_COUNT, found].contains(&pending[number].1.expected)
            {
                return Err(failed(number, None, Some(found)));
            }
        }
        Ok(complete)
    }

    /// Fails if IGNORE has hidden an error of the statement that has just run, and returns that error. The statement is not undone.
    async fn check_warnings(&mut self, at: usize, statement: &CheckedStatement) -> Result<(), GroupFailure> {
        const DATA_TRUNCATED: u16 = 1265;
        const DEPRECATED: [u16; 2] = [1287, 3719];
        if statement.empty_enums == 0 {
            return Ok(());
        }
        // Unlike the list, the count is not limited by `max_error_count`.
        let count: Option<usize> = self.session.first("SHOW COUNT(*) WARNINGS").await?;
        if count.is_some_and(|count| count <= statement.empty_enums) {
            return Ok(());
        }
        let listed: Vec<(String, u16, String)> = self.session.rows("SHOW WARNINGS").await?;
        let (deprecations, warnings): (Vec<_>, Vec<_>) = listed.into_iter().partition(|(_, code, _)| DEPRECATED.contains(code));
        if count.is_some_and(|count| count <= statement.empty_enums + deprecations.len()) {
            return Ok(());
        }
        let (code, message) = match warnings.iter().find(|(_, code, _)| *code != DATA_TRUNCATED) {
            Some((_, code, message)) => (*code, message.clone()),
            None => (DATA_TRUNCATED, warnings.iter().map(|(_, _, message)| message).join("; ")),
        };
        let error = Error::server(self.session.address().to_owned(), "row changes", code, message);
        Err(GroupFailure::Statement {
            at,
            error: Some(error),
            found: None,
        })
    }

    /// Runs a statement that does not fit in one packet.
    async fn execute_long(&mut self, at: usize, statement: &CheckedStatement) -> Result<(), GroupFailure> {
        let spilled = spill(&statement.sql, self.packet_bytes_max);
        let mut packet = Packet::default();
        packet.push(&spilled.sql);
        self.check_size(&packet, statement).map_err(GroupFailure::Other)?;
        for sql in &spilled.before {
            self.session.execute(sql).await.map_err(GroupFailure::Other)?;
        }
        let failed = |error, found| GroupFailure::Statement { at, error, found };
        let counts = packet.run(&mut self.session, "row changes", ROWS_TIMEOUT).await;
        let count = counts.map_err(|PacketError { error, .. }| failed(Some(error), None))?[0];
        self.check_warnings(at, statement).await?;
        if statement.expected != ANY_COUNT && count != statement.expected {
            return Err(failed(None, Some(count)));
        }
        if !spilled.after.is_empty() {
            self.session.execute(&spilled.after).await.map_err(GroupFailure::Other)?;
        }
        Ok(())
    }

    /// Deletes the rows that meet `condition` inside an open transaction, in steps small enough not to time out.
    pub(crate) async fn delete_all(&mut self, table: &TableName, condition: &str) -> Result<(), Error> {
        self.session.execute(write_lock(table)).await?;
        let sql = format!("DELETE FROM {} WHERE {condition} LIMIT {EMPTY_ROWS}", quote::table(table));
        while self.session.execute(&sql).await? == EMPTY_ROWS {}
        Ok(())
    }

    /// Commits the open transaction: `inside`, `progress` and COMMIT, in one packet if they fit.
    pub(crate) async fn commit_open(&mut self, inside: &[String], progress: &str) -> Result<(), GroupFailure> {
        self.check_written_tables().await?;
        self.written.end_transaction();
        let mut packet = Packet::default();
        let mut sent = 0;
        for (at, statement) in inside.iter().enumerate() {
            if !packet.is_empty() && packet.bytes() + statement.len() > self.limits().bytes {
                let full = std::mem::take(&mut packet);
                let outcome = full.run(&mut self.session, "the job's own records", COMMIT_TIMEOUT).await;
                outcome.map_err(|failed| GroupFailure::Other(failed.error))?;
                sent = at;
            }
            packet.push(statement);
        }
        packet.push(progress);
        packet.push("COMMIT");
        packet
            .run(&mut self.session, "the commit of a group", COMMIT_TIMEOUT)
            .await
            .map(drop)
            .map_err(|failed| {
                if sent + failed.statement() == inside.len() {
                    GroupFailure::Commit(failed.error)
                } else {
                    GroupFailure::Other(failed.error)
                }
            })
    }

    pub(crate) async fn rollback(&mut self) -> Result<(), Error> {
        self.written.end_transaction();
        self.session.execute("ROLLBACK").await.map(drop)
    }

    /// Rolls back the transaction if the outcome is a failure, so that a failed transaction never stays open.
    pub(crate) async fn rollback_on_error<T>(&mut self, outcome: Result<T, GroupFailure>) -> Result<T, GroupFailure> {
        let failure = match outcome {
            Ok(done) => return Ok(done),
            Err(failure) => failure,
        };
        if failure.error().is_some_and(Error::is_connection_gone) {
            return Err(failure);
        }
        match self.rollback().await {
            Ok(()) => Err(failure),
            Err(error) => Err(GroupFailure::Other(error)),
        }
    }

    fn check_size(&self, packet: &Packet, first: &CheckedStatement) -> Result<(), Error> {
        if packet.bytes() < self.packet_bytes_max {
            return Ok(());
        }
        Err(Error::unsuitable(
            format!("table {}", first.table.schema.name),
            format!(
                "a row that takes {} bytes as SQL, max_allowed_packet {}",
                packet.bytes(),
                self.packet_bytes_max
            ),
            "a row that fits in one packet",
            Action::sql("SET GLOBAL max_allowed_packet = 1073741824").on(Side::Target),
        ))
    }
}
