//! Runs one group as one transaction: its statements with their counts checked, then progress and COMMIT.
//!
//! Used by `writer` and `commit_queue`, which decide what a failure means. A small group goes as one packet in which a guard behind every
//! statement stops the server before the COMMIT; a larger one goes in several, checked here before progress is sent.
//! After any failure that leaves the connection the transaction is rolled back.

use std::time::Duration;

use crate::core::job::spec::DatabaseSpec;
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::progress_commit::{COMMIT_LIMIT, WRONG_COUNT, expecting, guard_statement};
use crate::mysql::sink::rows::generated_zone::{BACK_TO_UTC, SET_ZONE};
use crate::mysql::sink::rows::load_data;
use crate::mysql::sink::rows::packet::{Packet, PacketError};
use crate::mysql::sink::rows::row_events::{format_description, is_row_event};
use crate::mysql::sink::rows::spill::spill;
use crate::mysql::sink::rows::statement::{ANY_COUNT, CheckedStatement, STATEMENT_ROWS_MAX, StatementLimits};

/// Bytes of one packet: beyond it a round trip costs nothing compared to the work (measured: 0.3–1.5 MB is the plateau).
const PACKET_BYTES: usize = 1 << 20;
/// Maximum statements in one packet. Each statement on a keyless table scans the whole table, and all answers share one time
/// limit (a guess: it allows 2 s each in a packet with the COMMIT, 7 s each in one before it).
const PACKET_STATEMENTS_MAX: usize = 16;
/// Longest wait for the answers to a packet of row statements (guess; locks end after 2 s each).
pub(super) const ROWS_LIMIT: Duration = Duration::from_secs(120);
/// Rows of one step when a table is emptied (guess: a second or two; the call is bounded at 60 s).
const EMPTY_ROWS: u64 = 50_000;
/// The settings of a session that writes rows. Autocommit is off, so nothing is committed without progress. The `sql_mode` is
/// strict, but accepts zero dates and `2020-02-31`, which a source may hold, and stores 0 in an `AUTO_INCREMENT` column as 0.
/// `CLIENT_FOUND_ROWS` is off, because an update that changes nothing must count 0. The range settings keep a DELETE of 1,000
/// keys on its index. A transaction whose owner is frozen or gone ends after 5 s.
const APPLY_SETTINGS: &str = "SET NAMES utf8mb4; \
    SET SESSION transaction_isolation = 'READ-COMMITTED', innodb_lock_wait_timeout = 2, lock_wait_timeout = 10, autocommit = 0, \
    foreign_key_checks = 0, unique_checks = 1, \
    sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION', time_zone = '+00:00', \
    explicit_defaults_for_timestamp = ON, wait_timeout = 5, net_read_timeout = 5, net_write_timeout = 5, \
    range_optimizer_max_mem_size = 0, eq_range_index_dive_limit = 0, group_concat_max_len = 1073741824";

/// The mode of those settings.
pub(crate) const STRICT: &str =
    "SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION'";

/// A format description event leaves the session without a GTID for its next transaction, so this resets `gtid_next`. It also
/// makes a duplicate row in an event an error.
const GTID_AND_STRICT: &str = "SET SESSION gtid_next = 'AUTOMATIC', SESSION rbr_exec_mode = 'STRICT'";

/// Errors that the server's own appliers skip; older servers have the second name.
const SKIPPED_ERRORS: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('replica_skip_errors', 'slave_skip_errors')";

#[derive(Debug)]
pub struct ApplySession {
    session: Session,
    packet_bytes_max: usize,
    /// The server takes row events from here; `None` if it was not asked yet.
    takes_row_events: Option<bool>,
    /// The server takes LOAD DATA LOCAL from here; `None` if it was not asked yet.
    takes_load_data: Option<bool>,
}

/// Why a group was not committed; it was rolled back unless the connection is gone.
#[derive(Debug)]
pub enum GroupFailure {
    /// Progress was refused: by the fence, by its predecessor, or after a wait for their locks.
    Commit(Error),
    /// A row statement failed, or its count is wrong (`error` is None).
    Statement {
        at: usize,
        error: Option<Error>,
        /// Rows it affected, where the client counted.
        found: Option<u64>,
    },
    Other(Error),
}

impl GroupFailure {
    /// Counts like a statement that met other rows than it should, so that the group is applied row by row.
    pub(crate) const NEEDS_REPLAY: Self = Self::Statement {
        at: 0,
        error: None,
        found: None,
    };

    /// Returns the error behind it; `None` if it is a wrong count.
    pub fn into_error(self) -> Option<Error> {
        match self {
            Self::Commit(error) | Self::Other(error) => Some(error),
            Self::Statement { error, .. } => error,
        }
    }

    /// The error behind it, unless it is a wrong count.
    pub fn error(&self) -> Option<&Error> {
        match self {
            Self::Commit(error) | Self::Other(error) => Some(error),
            Self::Statement { error, .. } => error.as_ref(),
        }
    }
}

/// Returns whether a statement needs a packet of its own. Row events do, and so does a statement with an unknown number of rows,
/// which may take as long as all others together.
fn is_alone(statement: &CheckedStatement) -> bool {
    is_row_event(statement) || (statement.expected == ANY_COUNT && statement.key.is_none())
}

/// What a position in a packet stands for.
#[derive(Clone, Copy)]
enum Role {
    Frame,
    Row(usize),
    Guard(usize),
    Progress,
}

impl ApplySession {
    pub async fn connect(spec: &DatabaseSpec) -> Result<Self, Error> {
        let mut session = Session::connect_for_rows(spec).await?;
        session.execute(APPLY_SETTINGS).await?;
        session.keep_alive();
        let limit: Option<u64> = session.first("SELECT @@max_allowed_packet").await?;
        let packet_bytes_max = limit.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(PACKET_BYTES);
        Ok(Self {
            session,
            packet_bytes_max,
            takes_row_events: None,
            takes_load_data: None,
        })
    }

    pub fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    pub(crate) fn idle_time(&self) -> Duration {
        self.session.idle_time()
    }

    pub async fn close(self) {
        self.session.close().await;
    }

    /// Returns whether the server accepts row events on this session. That needs `REPLICATION_APPLIER`, and a server that skips
    /// no errors of its appliers. Call it between two transactions.
    pub async fn takes_row_events(&mut self) -> Result<bool, Error> {
        if let Some(known) = self.takes_row_events {
            return Ok(known);
        }
        // A skipped error ends its event silently: the remaining rows of the event would be lost unnoticed.
        let skipped: Vec<(String, String)> = self.session.rows(SKIPPED_ERRORS).await?;
        if skipped.iter().any(|(_, errors)| !matches!(errors.as_str(), "OFF" | "")) {
            self.takes_row_events = Some(false);
            return Ok(false);
        }
        // The following settings cannot be changed inside a transaction, and the query above began one.
        self.rollback().await?;
        // The settings are tried before any event: an account that may not change them could not reset the session afterwards.
        let mut is_taken = true;
        for sql in [GTID_AND_STRICT, &format_description()] {
            is_taken = is_taken
                && match self.session.execute(sql).await {
                    Err(error) if error.is_connection_gone() => return Err(error),
                    outcome => outcome.is_ok(),
                };
        }
        if is_taken {
            self.session.execute(GTID_AND_STRICT).await?;
        }
        self.takes_row_events = Some(is_taken);
        Ok(is_taken)
    }

    pub async fn takes_load_data(&mut self) -> Result<bool, Error> {
        if let Some(known) = self.takes_load_data {
            return Ok(known);
        }
        let is_taken = load_data::is_allowed(&mut self.session).await?;
        self.takes_load_data = Some(is_taken);
        Ok(is_taken)
    }

    pub fn limits(&self) -> StatementLimits {
        StatementLimits {
            rows: STATEMENT_ROWS_MAX,
            bytes: PACKET_BYTES.min(self.packet_bytes_max / 2),
        }
    }

    /// Runs one transaction: the statements, then `inside` (whose counts do not matter), then `progress` and COMMIT.
    pub async fn commit(
        &mut self,
        statements: &[CheckedStatement],
        inside: &[String],
        progress: &str,
    ) -> Result<(), GroupFailure> {
        let bytes: usize = statements.iter().map(|statement| statement.sql.len()).sum();
        let is_small = bytes <= self.limits().bytes / 2 && statements.len() <= PACKET_STATEMENTS_MAX;
        let outcome = if is_small && !statements.iter().any(is_alone) {
            self.commit_at_once(statements, inside, progress).await
        } else {
            match self.execute(statements).await {
                Ok(()) => self.commit_open(inside, progress).await,
                Err(failure) => Err(failure),
            }
        };
        self.settle(outcome).await
    }

    /// Runs `mark`, if there is one, and then the statements as `execute` does.
    pub async fn execute_marked(&mut self, mark: Option<&str>, statements: &[CheckedStatement]) -> Result<(), GroupFailure> {
        if let Some(mark) = mark {
            self.session.execute(mark).await.map_err(GroupFailure::Other)?;
        }
        self.execute(statements).await
    }

    /// Runs statements inside the transaction, in packets, and checks every count.
    pub async fn execute(&mut self, statements: &[CheckedStatement]) -> Result<(), GroupFailure> {
        let outcome = self.execute_packets(statements).await;
        if let Err(failure) = &outcome
            && !failure.error().is_some_and(Error::is_connection_gone)
            && statements.iter().any(|statement| statement.operation == SET_ZONE)
        {
            self.session.execute(BACK_TO_UTC).await.map_err(GroupFailure::Other)?;
        }
        outcome
    }

    async fn execute_packets(&mut self, statements: &[CheckedStatement]) -> Result<(), GroupFailure> {
        let mut from = 0;
        while from < statements.len() {
            if statements[from].sql.len() >= self.packet_bytes_max {
                self.execute_long(from, &statements[from]).await?;
                from += 1;
                continue;
            }
            let mut packet = Packet::default();
            let mut to = from;
            while to < statements.len() && to - from < PACKET_STATEMENTS_MAX {
                let is_next_alone = is_alone(&statements[to]) || is_alone(&statements[from]);
                if !packet.is_empty() && (is_next_alone || packet.bytes() + statements[to].sql.len() > self.limits().bytes) {
                    break;
                }
                packet.push(&statements[to].sql);
                to += 1;
            }
            self.check_size(&packet, &statements[from]).map_err(GroupFailure::Other)?;
            let counts = packet
                .run(&mut self.session, "row changes", ROWS_LIMIT)
                .await
                .map_err(|failed| GroupFailure::Statement {
                    at: from + failed.statement,
                    error: Some(failed.error),
                    found: None,
                })?;
            let wrong = counts
                .iter()
                .zip(&statements[from..to])
                .position(|(found, statement)| statement.expected != ANY_COUNT && *found != statement.expected);
            if let Some(at) = wrong {
                return Err(GroupFailure::Statement {
                    at: from + at,
                    error: None,
                    found: Some(counts[at]),
                });
            }
            from = to;
        }
        Ok(())
    }

    /// One statement that does not fit a packet.
    async fn execute_long(&mut self, at: usize, statement: &CheckedStatement) -> Result<(), GroupFailure> {
        let spilled = spill(&statement.sql, self.packet_bytes_max);
        let mut packet = Packet::default();
        packet.push(&spilled.sql);
        self.check_size(&packet, statement).map_err(GroupFailure::Other)?;
        for sql in &spilled.before {
            self.session.execute(sql).await.map_err(GroupFailure::Other)?;
        }
        let failed = |error, found| GroupFailure::Statement { at, error, found };
        let counts = packet.run(&mut self.session, "row changes", ROWS_LIMIT).await;
        let count = counts.map_err(|PacketError { error, .. }| failed(Some(error), None))?[0];
        if statement.expected != ANY_COUNT && count != statement.expected {
            return Err(failed(None, Some(count)));
        }
        if !spilled.after.is_empty() {
            self.session.execute(&spilled.after).await.map_err(GroupFailure::Other)?;
        }
        Ok(())
    }

    /// Deletes all rows of a table inside an open transaction, in steps that each end in time.
    pub async fn empty(&mut self, quoted_table: &str) -> Result<(), Error> {
        let sql = format!("DELETE FROM {quoted_table} LIMIT {EMPTY_ROWS}");
        while self.session.execute(&sql).await? == EMPTY_ROWS {}
        Ok(())
    }

    /// Commits the open transaction: `inside`, `progress` and COMMIT in one packet.
    pub async fn commit_open(&mut self, inside: &[String], progress: &str) -> Result<(), GroupFailure> {
        let mut packet = Packet::default();
        for statement in inside {
            packet.push(statement);
        }
        packet.push(progress);
        packet.push("COMMIT");
        packet
            .run(&mut self.session, "the commit of a group", COMMIT_LIMIT)
            .await
            .map(drop)
            .map_err(|failed| {
                if failed.statement == inside.len() {
                    GroupFailure::Commit(failed.error)
                } else {
                    GroupFailure::Other(failed.error)
                }
            })
    }

    pub async fn rollback(&mut self) -> Result<(), Error> {
        self.session.execute("ROLLBACK").await.map(drop)
    }

    async fn commit_at_once(
        &mut self,
        statements: &[CheckedStatement],
        inside: &[String],
        progress: &str,
    ) -> Result<(), GroupFailure> {
        let (mut packet, mut roles) = (Packet::default(), Vec::new());
        // Each statement costs 0.1 ms, so the progress statement checks the count of the last one, which saves a guard.
        let folded = statements
            .last()
            .filter(|last| inside.is_empty() && last.expected != ANY_COUNT);
        for (at, statement) in statements.iter().enumerate() {
            packet.push(&statement.sql);
            roles.push(Role::Row(at));
            let is_folded = folded.is_some() && at + 1 == statements.len();
            if statement.expected != ANY_COUNT && !is_folded {
                packet.push(&guard_statement(statement.expected));
                roles.push(Role::Guard(at));
            }
        }
        for statement in inside {
            packet.push(statement);
            roles.push(Role::Frame);
        }
        match folded {
            Some(last) => packet.push(&expecting(progress, last.expected)),
            None => packet.push(progress),
        };
        packet.push("COMMIT");
        roles.extend([Role::Progress, Role::Frame]);
        if let Some(first) = statements.first() {
            self.check_size(&packet, first).map_err(GroupFailure::Other)?;
        }
        let outcome = packet.run(&mut self.session, "a group", COMMIT_LIMIT).await;
        outcome
            .map(drop)
            .map_err(|PacketError { statement, error }| match roles.get(statement) {
                _ if error.is_connection_gone() => GroupFailure::Other(error),
                Some(Role::Row(at)) => GroupFailure::Statement {
                    at: *at,
                    error: Some(error),
                    found: None,
                },
                Some(Role::Guard(at)) => GroupFailure::Statement {
                    at: *at,
                    error: None,
                    found: None,
                },
                Some(Role::Progress) if error.server_code() == Some(WRONG_COUNT) => GroupFailure::Statement {
                    at: statements.len() - 1,
                    error: None,
                    found: None,
                },
                Some(Role::Progress) => GroupFailure::Commit(error),
                Some(Role::Frame) | None => GroupFailure::Other(error),
            })
    }

    /// A failed transaction never stays open.
    pub(crate) async fn settle<T>(&mut self, outcome: Result<T, GroupFailure>) -> Result<T, GroupFailure> {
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
        Err(Error::Unsuitable {
            object: format!("table {}", first.table.schema.name),
            found: format!(
                "a row that takes {} bytes as SQL, max_allowed_packet {}",
                packet.bytes(),
                self.packet_bytes_max
            )
            .into(),
            expected: "a row that fits one packet".into(),
            fix: "SET GLOBAL max_allowed_packet = 1073741824 on the target, then `peer restart`".into(),
        })
    }
}
