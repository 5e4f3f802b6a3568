//! Database errors, classified by what the task must do about them.
//!
//! These errors are created by sessions and by all higher layers of this crate. The tasks and the actors act only on `disposition()`;
//! users read `diagnostic()`. No variant holds a job's password. Keys, statements and the server's messages are `Redactable`:
//! `Display` hides them, while `message()` includes them for authorized callers.

pub mod error_fix;
pub(crate) mod server_message;
pub(crate) mod suggested_sql;

use std::fmt::Display;
use std::time::Duration;

use crate::error::error_fix::key_fix;
use peer_flow::error::{DatabaseFailure, FlowError};
use peer_flow::login::credentials::UnusableSecret;
use peer_replication::apply::ConflictKind;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, Diagnostics, Disposition, ErrorCode, Remedy};
use peer_replication::ids::Epoch;
use peer_replication::ownership::{FenceRow, LostFence};
use peer_replication::planner::schema_change_diagnostic;
use peer_replication::redactable;
use peer_replication::scope::ORIGIN_FIX;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use thiserror::Error;

use crate::error::error_fix::{pin_fix, suggested_fix};

const RETRIED: &str = "The operation is retried. If this persists, check the server.";
const REPORT: &str = "this is a bug or an unsupported server: report it, and include the server version";

#[derive(Clone, Debug, Error)]
#[error("{}", self.message())]
pub enum Error {
    /// The connection could not be established. Another peer may be able to reach the server.
    Unreachable {
        /// `host:port`.
        address: String,
        reason: String,
    },
    /// The connection broke. The outcome of the statement in flight is unknown, and the session is unusable.
    Lost {
        /// `host:port`.
        address: String,
        reason: String,
    },
    /// The server did not respond in time. The outcome of the statement in flight is unknown, and the session is unusable.
    TimedOut {
        /// `host:port`.
        address: String,
        operation: &'static str,
        limit: Duration,
    },
    Server {
        /// `host:port`.
        address: String,
        /// The affected table; `None` if there is none, or more than one.
        table: Option<Box<TableName>>,
        operation: &'static str,
        code: u16,
        /// The server's text.
        message: Redactable,
    },
    Secret(#[from] UnusableSecret),
    Tls {
        /// `host:port`.
        address: String,
        reason: String,
        fix: Action,
    },
    /// The server offered TLS to this process before and no longer does: an attacker may have stripped the offer.
    TlsWithdrawn {
        /// `host:port`.
        address: String,
    },
    /// The secret does not pin the server's certificate. Neither the user name nor a password scramble was sent.
    PinMismatch {
        /// `host:port`.
        address: String,
        /// SHA-256 of the server's certificate; `None` without TLS.
        certificate: Option<String>,
        secret: String,
    },
    /// The server asks for the actual password, but its identity is not verified. The password was not sent.
    UnprovenServer {
        /// `host:port`.
        address: Box<str>,
        user: Box<str>,
        /// SHA-256 of the server's certificate; `None` without TLS.
        certificate: Option<String>,
        /// SHA-256 of the RSA key that the server has offered instead of TLS.
        public_key: Option<Box<str>>,
        /// Name of the secret in which to pin the certificate; `None` if it must be pinned in the job.
        secret: Option<String>,
    },
    Unexpected {
        /// `host:port`.
        address: String,
        found: Redactable,
        expected: String,
    },
    /// The fence row has a newer epoch, so another peer owns the job. Nothing was committed.
    FenceLost {
        held: Epoch,
        /// The epoch in the fence row; `None` if the row is gone because the job was purged.
        found: Option<Epoch>,
    },
    /// `stop --fence` fenced the job on the target, and this peer has not been notified. Nothing was changed.
    FencedOut {
        epoch: Epoch,
        /// Where the stop was requested.
        by: String,
    },
    /// The epoch is still ours, but the stored progress does not match the previous commit. Either the target was restored from a
    /// backup, or there is a bug. Nothing was committed, and the job must be acquired again.
    WrongPredecessor {
        /// The epoch, which is still ours.
        held: Epoch,
    },
    /// A row is missing, already exists, or differs. The row's transaction was not applied, but all earlier transactions were.
    /// The conflict is recorded on the target.
    RowMismatch {
        row: Box<MismatchedRow>,
        /// The source transaction; empty for a row of the copy.
        gtid: String,
        /// Number of other conflicts in the same transaction.
        others: u64,
    },
    /// The target refused a row. The row's transaction was not applied, but all earlier transactions were.
    InTransaction {
        gtid: String,
        error: Box<Self>,
    },
    /// An object or setting of the server does not meet the job's requirements.
    Unsuitable(Box<Diagnostic>),
    /// The source no longer has the binary log of transactions that the target lacks.
    BinlogPurged {
        /// `host:port`.
        address: String,
        missing: String,
    },
    /// A refusal with its own error code. An operator must act.
    Refused(Box<Diagnostic>),
    /// The target holds the progress of a different job with the same name.
    ForeignProgress {
        /// Message that says which job owns the progress, and since when.
        text: String,
    },

    /// The target refused a schema change from the source. Other steps of the same change may already have been applied. An
    /// operator must act.
    DdlFailed {
        gtid: String,
        statement: Redactable,
        /// The target's error message.
        reason: Redactable,
        /// The job's table that the target lacks, if that is the reason.
        missing_table: Option<Box<TableName>>,
        fix: Action,
    },
    /// An operator skipped a schema change that later rows depend on. No part of it was applied.
    NotSkippable {
        gtid: String,
        statement: Redactable,
        /// What would go wrong after the skip.
        reason: Redactable,
    },
    /// Another session or peer has kept the operation from finishing within its time limit. A later attempt may succeed.
    Blocked(Box<Diagnostic>),
    /// The job can no longer use its current server, and has not yet been able to continue on another one. It keeps reconnecting
    /// until it succeeds.
    Failover(Box<Diagnostic>),
    /// The binlog stream is damaged or lacks events. Nothing of the transaction was committed; read it again.
    BrokenStream {
        /// `host:port`.
        address: String,
        /// The open transaction, or `none` between transactions.
        gtid: String,
        reason: Redactable,
    },
    /// A row or a table's definition cannot be read: a bug, or a row image that is not FULL.
    BadRow {
        /// `schema.table`.
        table: String,
        reason: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MismatchedRow {
    pub table: TableName,
    pub kind: ConflictKind,
    /// Whether the conflict is with a different row, which already has one of this row's new unique key values.
    pub is_unique_violation: bool,
    /// Whether that row is archived or foreign, so that a resynchronization would leave it.
    pub is_other_row_kept: bool,
    /// Whether the sites of a pair have made changes that neither a policy nor a resynchronization can reconcile.
    pub needs_manual_merge: bool,
    /// The unique key that rejects the row, if only the target has it.
    pub foreign_index: Option<String>,
    /// Names the shards that write to the table, if a duplicate may come from two of them.
    pub shards: Option<String>,
    /// What the source did: `insert`, `update` or `delete`.
    pub operation: String,
    /// The row's key as SQL, such as `(17)`, or its first values if the table is keyless.
    pub key: Redactable,
    /// The key with column names, such as `id = 17`.
    pub condition: Redactable,
}

impl MismatchedRow {
    /// `others` is the number of further conflicts in the transaction `gtid`, which is empty for a row of the copy.
    fn diagnostic(&self, gtid: &str, others: u64) -> Diagnostic {
        let state = match self.kind {
            ConflictKind::Missing => "is missing",
            ConflictKind::Duplicate if self.is_unique_violation => "would duplicate a unique value of another row",
            ConflictKind::Duplicate => "already exists",
            ConflictKind::Different => "has different values",
            ConflictKind::Concurrent => "was changed at the same time",
        };
        let fix = match self.kind {
            _ if self.needs_manual_merge && !gtid.is_empty() => {
                Action::manual("with sql_log_bin = 0, make the transaction's rows and their children equal on both sites")
                    .then(Remedy::Skip)
                    .note("Run `peer verify` afterwards.")
            }
            ConflictKind::Concurrent => "choose an `on_conflict` policy for both jobs (docs/guides/two-way.md)".into(),
            _ if self.shards.is_some() => Action::edit_job(format!("rename the target table, remove `merge`, and {ORIGIN_FIX}")),
            // A resynchronization would meet the same conflict again.
            _ if gtid.is_empty() || self.is_other_row_kept => "move the conflicting row out of the target table".into(),
            _ => Remedy::ResyncTable.into(),
        };
        let Self { table, operation, .. } = self;
        let fix = self.foreign_index.as_ref().map_or(fix, |index| {
            Action::sql(format!(
                "ALTER TABLE {} DROP INDEX {}",
                quote::table(table),
                quote::identifier(index)
            ))
            .note("The source does not have this unique key.")
        });
        let sentence = redactable!("row {} of {table} {state} on the target", self.condition);
        let diagnostic = Diagnostic::stating(ErrorCode::RowConflict, format!("table {table}"), sentence, fix)
            .with_table(table)
            .with_detail(format!(
                "the source's {operation} cannot be applied{}",
                transaction_suffix(gtid, others)
            ))
            .with_detail(self.shards.as_deref().unwrap_or_default());
        if gtid.is_empty() {
            diagnostic
        } else {
            diagnostic.with_transaction(gtid)
        }
    }
}

impl Error {
    pub(crate) fn unreachable(address: String, reason: impl Display) -> Self {
        Self::Unreachable {
            address,
            reason: reason.to_string(),
        }
    }

    pub(crate) fn lost(address: impl Into<String>, reason: impl Display) -> Self {
        Self::Lost {
            address: address.into(),
            reason: reason.to_string(),
        }
    }

    pub fn timed_out(address: impl Into<String>, operation: &'static str, limit: Duration) -> Self {
        Self::TimedOut {
            address: address.into(),
            operation,
            limit,
        }
    }

    /// Wraps an error packet of the server. The message is marked as sensitive unless messages with this error number are known
    /// to contain no row values.
    pub fn server(address: String, operation: &'static str, code: u16, message: String) -> Self {
        // This is how every server refuses `quote::NOT_A_VIEW`.
        if let Some(view) = message.strip_prefix("Key '(null)' doesn't exist in table ") {
            let message = format!("Table {view} doesn't exist, because a view has that name");
            return Self::server(address, operation, 1146, message);
        }
        let names_no_values = [&WITHOUT_VALUES[..], &RIGHTS, &LOGIN_REFUSED]
            .iter()
            .any(|codes| codes.contains(&code));
        Self::Server {
            address,
            table: None,
            operation,
            code,
            message: if names_no_values {
                message.into()
            } else {
                Redactable::sensitive(message)
            },
        }
    }

    /// Returns the text of the error with its sensitive parts.
    pub fn message(&self) -> Redactable {
        self.diagnostic().one_line()
    }

    pub fn code(&self) -> ErrorCode {
        self.diagnostic().code
    }

    pub fn fix(&self) -> Action {
        self.diagnostic().fix
    }

    pub(crate) fn bad_row(table: impl Display, reason: impl Display) -> Self {
        Self::BadRow {
            table: table.to_string(),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn unsuitable(
        object: impl Into<String>,
        found: impl Into<Redactable>,
        expected: impl Into<String>,
        fix: impl Into<Action>,
    ) -> Self {
        Self::Unsuitable(Box::new(Diagnostic::new(ErrorCode::Unsuitable, object, found, expected, fix)))
    }

    /// Wraps the violation of a rule of the job, or of `peer` itself.
    pub(crate) fn unsuitable_because(violation: Diagnostic) -> Self {
        Self::Unsuitable(Box::new(Diagnostic {
            code: ErrorCode::Unsuitable,
            ..violation
        }))
    }

    /// The binlog contains something that must not be applied. Nothing of the transaction was committed. `gtid` is `none` between
    /// transactions.
    pub fn not_replicable(
        gtid: impl AsRef<str>,
        found: impl Into<Redactable>,
        expected: impl Into<String>,
        fix: impl Into<Action>,
    ) -> Self {
        Self::refused(Diagnostic::not_replicable(gtid.as_ref(), found, expected, fix))
    }

    /// `expected` is the condition under which the job continues.
    pub(crate) fn blocked(object: impl Into<String>, awaited: impl Display, expected: &str, fix: impl Into<Action>) -> Self {
        let diagnostic = Diagnostic::stating(
            ErrorCode::WaitingForTransaction,
            object,
            format!("waiting for {awaited}"),
            fix,
        );
        Self::Blocked(Box::new(diagnostic.with_detail(format!("expected {expected}"))))
    }

    pub(crate) fn failover(sentence: impl Into<Redactable>, fix: impl Into<Action>) -> Self {
        Self::Failover(Box::new(Diagnostic::stating(
            ErrorCode::SourceFailover,
            "endpoint",
            sentence,
            fix,
        )))
    }

    /// Wraps a stop of the planner.
    pub(crate) fn stopped(diagnostic: impl Into<Box<Diagnostic>>) -> Self {
        let diagnostic = diagnostic.into();
        match diagnostic.code {
            ErrorCode::Unsuitable => Self::Unsuitable(diagnostic),
            _ => Self::Refused(diagnostic),
        }
    }

    pub fn refused(fault: Diagnostic) -> Self {
        Self::Refused(Box::new(fault))
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Unreachable { .. } | Self::Failover(_) => Disposition::Unavailable,
            Self::Secret(_) => Disposition::Replace,
            Self::Lost { .. }
            | Self::TimedOut { .. }
            | Self::WrongPredecessor { .. }
            | Self::BrokenStream { .. }
            | Self::Blocked(_) => Disposition::Retry,
            // These errors may resolve without intervention: another login refills the server's password cache, and TLS may be
            // restored.
            Self::UnprovenServer { .. } | Self::PinMismatch { .. } | Self::TlsWithdrawn { .. } => Disposition::Retry,
            Self::Server { code, .. } => server_disposition(*code),
            Self::InTransaction { error, .. } => error.disposition(),
            Self::FenceLost { .. } | Self::FencedOut { .. } => Disposition::Superseded,
            Self::Tls { .. }
            | Self::Unexpected { .. }
            | Self::RowMismatch { .. }
            | Self::Unsuitable(_)
            | Self::BinlogPurged { .. }
            | Self::Refused(_)
            | Self::ForeignProgress { .. }
            | Self::DdlFailed { .. }
            | Self::NotSkippable { .. }
            | Self::BadRow { .. } => Disposition::Fatal,
        }
    }

    pub(crate) fn is_missing_privilege(&self) -> bool {
        self.server_code().is_some_and(|code| RIGHTS.contains(&code))
    }

    /// Adds the table to a server error that does not name one yet. Other errors are returned unchanged.
    #[must_use]
    pub(crate) fn with_table(mut self, name: &TableName) -> Self {
        if let Self::Server { table: table @ None, .. } = &mut self {
            *table = Some(Box::new(name.clone()));
        }
        self
    }

    /// Adds the transaction to the error for a refused row. Other errors are returned unchanged.
    #[must_use]
    pub fn in_transaction(self, gtid: &str) -> Self {
        let is_about_rows = matches!(&self, Self::Server { code, .. } if !RIGHTS.contains(code));
        if gtid.is_empty() || !is_about_rows || self.disposition() != Disposition::Fatal {
            return self;
        }
        Self::InTransaction {
            gtid: gtid.to_owned(),
            error: Box::new(self),
        }
    }

    pub fn server_code(&self) -> Option<u16> {
        match self {
            Self::Server { code, .. } => Some(*code),
            Self::InTransaction { error, .. } => error.server_code(),
            _ => None,
        }
    }

    /// Returns whether the session is unusable. If so, the outcome of the statement in flight is unknown.
    pub fn is_connection_gone(&self) -> bool {
        match self {
            Self::Lost { .. } | Self::TimedOut { .. } | Self::Unreachable { .. } => true,
            Self::Server { code, .. } => CONNECTION_ENDS.contains(code),
            _ => false,
        }
    }

    /// Returns whether the server is starting, shutting down, or outside its group or cluster.
    pub(crate) fn is_not_ready(&self) -> bool {
        matches!(self.server_code(), Some(1047 | 1053 | 3032 | 3168))
    }

    /// Returns whether the server has refused a write, as a demoted primary does.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.server_code(), Some(1290 | 1836))
    }

    /// Returns whether Group Replication has refused a commit, which it does if the transaction is too large.
    pub(crate) fn is_refused_by_group(&self) -> bool {
        self.server_code() == Some(3100)
    }

    /// Returns whether the server or the account has reached its limit of connections.
    pub(crate) fn is_connection_limit(&self) -> bool {
        matches!(self.server_code(), Some(1040 | 1203 | 1226))
    }

    /// Returns whether a table cannot grow, because its disk or tablespace is full.
    pub(crate) fn is_out_of_space(&self) -> bool {
        matches!(self.server_code(), Some(1021 | 1114))
    }

    /// Returns whether this is a lock wait timeout or a deadlock, after which a retry may succeed.
    pub(crate) fn is_lock_conflict(&self) -> bool {
        matches!(self.server_code(), Some(1205 | 1213))
    }

    /// Describes the error for users.
    pub fn diagnostic(&self) -> Diagnostic {
        match self {
            Self::Unsuitable(diagnostic) | Self::Refused(diagnostic) | Self::Blocked(diagnostic) | Self::Failover(diagnostic) => {
                Diagnostic::clone(diagnostic)
            }
            Self::Secret(error) => error.diagnostic(),
            Self::Unreachable { address, reason } => of_server(
                ErrorCode::DatabaseUnreachable,
                address,
                format!("cannot reach the database at `{address}`: {reason}"),
                format!("make sure that the server is running, and that no firewall blocks {address}"),
            ),
            Self::Lost { address, reason } => of_server(
                ErrorCode::DatabaseConnectionLost,
                address,
                format!("connection to `{address}` lost: {reason}"),
                Action::nothing(RETRIED),
            ),
            Self::TimedOut {
                address,
                operation,
                limit,
            } => of_server(
                ErrorCode::DatabaseConnectionLost,
                address,
                format!("`{address}` did not respond within {limit:?} ({operation})"),
                Action::nothing(RETRIED),
            ),
            Self::Server {
                address,
                table,
                operation,
                code,
                message,
            } => server_error(address, table.as_deref(), operation, *code, message),
            Self::InTransaction { gtid, error } => match &**error {
                Self::Server {
                    code: 1049 | 1146,
                    table: Some(table),
                    address,
                    ..
                } => missing_table(table).with_server(address).with_transaction(gtid),
                error => error
                    .diagnostic()
                    .with_detail(format!("in transaction {gtid} on the source"))
                    .with_transaction(gtid),
            },
            Self::Tls { address, reason, fix } => of_server(
                ErrorCode::DatabaseTlsFailed,
                address,
                format!("cannot establish a TLS connection to `{address}` as configured: {reason}"),
                fix.clone(),
            ),
            Self::TlsWithdrawn { address } => of_server(
                ErrorCode::DatabaseTlsFailed,
                address,
                format!("`{address}` no longer offers TLS, although it did before"),
                "enable TLS on the server again",
            )
            .with_detail("peer did not connect, because the traffic would be unencrypted"),
            Self::PinMismatch {
                address,
                certificate,
                secret,
            } => of_server(
                ErrorCode::UnprovenServer,
                address,
                format!("`{address}` did not present a certificate that is pinned in the secret `{secret}`"),
                pin_fix(certificate.as_deref(), Some(secret)),
            ),
            Self::UnprovenServer {
                address,
                user,
                certificate,
                public_key,
                secret,
            } => of_server(
                ErrorCode::UnprovenServer,
                address,
                format!("`{address}` asks for the actual password of `{user}`, as after a restart or a wrong password"),
                match public_key.as_deref().zip(secret.as_deref()) {
                    Some((digits, secret)) => key_fix(digits, secret),
                    None => pin_fix(certificate.as_deref(), secret.as_deref()),
                },
            )
            .with_detail("the password was not sent, because the server's identity is not verified"),
            Self::Unexpected {
                address,
                found,
                expected,
            } => of_server(
                ErrorCode::UnexpectedServerReply,
                address,
                redactable!("`{address}` sent {} where {expected} was expected", found),
                REPORT,
            ),
            Self::BadRow { table, reason } => Diagnostic::new(
                ErrorCode::UnreadableRow,
                table,
                format!("cannot read a row: {reason}"),
                "",
                REPORT,
            ),
            &Self::FenceLost { held, found } => LostFence { held, found }.diagnostic(),
            Self::FencedOut { epoch, by } => Diagnostic::stating(
                ErrorCode::FencedOut,
                "target",
                format!("the job was fenced at epoch {epoch} by `{by}`, and this peer has not been notified yet"),
                Action::nothing("This peer learns that the job was stopped as soon as it reaches the other peers."),
            ),
            Self::WrongPredecessor { held } => Diagnostic::stating(
                ErrorCode::TargetPositionMoved,
                "target",
                format!("the progress stored on the target differs from what epoch {held} last wrote"),
                Action::nothing("The progress is read again."),
            ),
            Self::ForeignProgress { text } => FenceRow::foreign_progress_diagnostic(text),
            Self::RowMismatch { row, gtid, others } => row.diagnostic(gtid, *others),
            Self::BinlogPurged { address, missing } => of_server(
                ErrorCode::BinlogPurged,
                address,
                format!("{address}: the binary log for {missing} has been purged, or was never written"),
                Remedy::Resync,
            ),
            Self::BrokenStream { address, gtid, reason } => of_server(
                ErrorCode::BrokenBinlogStream,
                address,
                redactable!("binlog stream of `{address}` at transaction {gtid}: {}", reason),
                Action::nothing("The binary log is read again."),
            ),
            Self::DdlFailed {
                gtid,
                statement,
                missing_table: Some(table),
                ..
            } => missing_table(table)
                .with_detail(redactable!("the source has run `{}`", statement))
                .with_transaction(gtid),
            Self::DdlFailed {
                gtid,
                statement,
                reason,
                fix,
                ..
            } => schema_change_diagnostic(
                ErrorCode::DdlFailed,
                gtid,
                statement,
                &redactable!("failed on the target: {}", reason),
                fix.clone(),
            ),
            Self::NotSkippable { gtid, statement, reason } => schema_change_diagnostic(
                ErrorCode::DdlNotSkippable,
                gtid,
                statement,
                &redactable!("cannot be skipped: {}", reason),
                Remedy::Approve,
            ),
        }
    }
}

impl From<Error> for Diagnostics {
    fn from(error: Error) -> Self {
        error.diagnostic().into()
    }
}

impl From<Error> for FlowError {
    fn from(error: Error) -> Self {
        Self::Database(Box::new(DatabaseFailure {
            diagnostic: error.diagnostic(),
            disposition: error.disposition(),
            is_denied: error.code().is_fixable_on_server(),
            cause: Box::new(error),
        }))
    }
}

/// Describes what became of a schema change. `outcome` is a predicate.
fn of_server(code: ErrorCode, address: &str, sentence: impl Into<Redactable>, fix: impl Into<Action>) -> Diagnostic {
    Diagnostic::stating(code, format!("database {address}"), sentence, fix).with_server(address)
}

fn missing_table(table: &TableName) -> Diagnostic {
    let sentence = format!("table `{table}` does not exist on the target");
    Diagnostic::stating(
        ErrorCode::TargetTableMissing,
        format!("table {table}"),
        sentence,
        Remedy::ResyncTable,
    )
    .with_table(table)
}

fn server_error(address: &str, table: Option<&TableName>, operation: &str, number: u16, message: &Redactable) -> Diagnostic {
    let code = match number {
        _ if LOGIN_REFUSED.contains(&number) => ErrorCode::LoginRefused,
        _ if RIGHTS.contains(&number) => ErrorCode::MissingPrivilege,
        1205 | 1213 => ErrorCode::LockConflict,
        1419 => ErrorCode::UntrustedCreator,
        _ => ErrorCode::StatementRefused,
    };
    let fix = match (number, operation) {
        // The server also reports "access denied" when the login succeeded but the account lacks the replication privilege.
        (1045, REGISTER) => "grant the account REPLICATION SLAVE".into(),
        _ => suggested_fix(number, message, table),
    };
    let Some(table) = table else {
        return of_server(
            code,
            address,
            redactable!("`{address}` returned error {number} ({operation}): {}", message),
            fix,
        );
    };
    let sentence = redactable!("`{address}` returned error {number} for table {table}: {}", message);
    Diagnostic::stating(code, format!("table {table}"), sentence, fix)
        .with_server(address)
        .with_table(table)
}

fn transaction_suffix(gtid: &str, others: u64) -> String {
    let of = match gtid {
        "" => ", in the copy".to_owned(),
        gtid => format!(", in transaction {gtid}"),
    };
    match others {
        0 => of,
        1 => format!("{of}, which has 1 more conflict"),
        others => format!("{of}, which has {others} more conflicts"),
    }
}

/// Errors whose messages name only accounts, objects and limits. The errors in `RIGHTS` and `LOGIN_REFUSED` are equally safe. Any
/// other message may quote a row value, such as "Duplicate entry".
const WITHOUT_VALUES: [u16; 24] = [
    1021, 1040, 1049, 1053, 1095, 1114, 1129, 1130, 1146, 1153, 1203, 1205, 1213, 1226, 1236, 1290, 1317, 2002, 2003, 2005, 3032,
    3098, 3100, 3159,
];

/// The account lacks a privilege.
const RIGHTS: [u16; 5] = [1044, 1142, 1143, 1227, 1370];

/// Name of the operation that requests the binlog, as it appears in errors.
pub(crate) const REGISTER: &str = "registering as a replica";

/// Login errors: 1045 and 1698 wrong password or plugin, 1820 and 1862 expired password, 3118 and 4151 locked account, 3955 account
/// locked after too many wrong passwords.
const LOGIN_REFUSED: [u16; 7] = [1045, 1698, 1820, 1862, 3118, 3955, 4151];

/// Server errors after which the server closes the connection, including the network errors 1158 to 1161.
const CONNECTION_ENDS: [u16; 12] = [1053, 1077, 1158, 1159, 1160, 1161, 1317, 1927, 2006, 2013, 3169, 4031];

fn server_disposition(code: u16) -> Disposition {
    match code {
        // 1021 and 1114 disk or table full, 1040, 1203 and 1226 a limit of the server or the account, 1135 out of threads.
        1021 | 1040 | 1114 | 1135 | 1203 | 1226 => Disposition::Unavailable,
        // 1047 Galera node not ready, 1053 shutting down, 3168 starting, 3032 offline mode, 3118 and 4151 account locked.
        1047 | 1053 | 3032 | 3118 | 3168 | 4151 => Disposition::Unavailable,
        // A proxy without a server.
        2002 | 2003 | 2005 => Disposition::Unavailable,
        // 1290, 1792 and 1836 read-only.
        1290 | 1792 | 1836 => Disposition::Unavailable,
        // 1037 and 1041 out of memory, 1180, 3100 and 3101 failed commit, 1205 lock wait timeout, 1206 lock table full, 1213 deadlock,
        // 1637 out of undo slots, 1969 and 3024 time limit.
        1037 | 1041 | 1180 | 1205 | 1206 | 1213 | 1637 | 1969 | 3024 | 3100 | 3101 => Disposition::Retry,
        code if CONNECTION_ENDS.contains(&code) => Disposition::Retry,
        // The server rejects this host, but may accept another peer's host.
        1129 | 1130 => Disposition::Replace,
        // Another peer may already have the new password, and each attempt reads the secret again.
        code if LOGIN_REFUSED.contains(&code) => Disposition::Replace,
        _ => Disposition::Fatal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(code: u16) -> Error {
        Error::server("h:1".into(), "test", code, "no".into())
    }

    #[test]
    fn server_errors_map_to_dispositions() {
        for code in [1040, 1053, 1203, 1290, 3032, 3118] {
            assert_eq!(server(code).disposition(), Disposition::Unavailable, "{code}");
        }
        for code in [1205, 1213, 2006, 2013] {
            assert_eq!(server(code).disposition(), Disposition::Retry, "{code}");
        }
        for code in [1045, 1129, 1130, 1698, 1820, 1862, 3955] {
            assert_eq!(server(code).disposition(), Disposition::Replace, "{code}");
        }
        for code in [1044, 1049, 1142, 1227] {
            assert_eq!(server(code).disposition(), Disposition::Fatal, "{code}");
        }
    }

    #[test]
    fn unreachable_server_is_probed_and_lost_fence_ends_the_task() {
        let unreachable = Error::Unreachable {
            address: "h:1".into(),
            reason: "refused".into(),
        };
        assert_eq!(unreachable.disposition(), Disposition::Unavailable);
        let lost = Error::FenceLost {
            held: Epoch(3),
            found: Some(Epoch(4)),
        };
        assert_eq!(lost.disposition(), Disposition::Superseded);
    }

    #[test]
    fn missing_privilege_suggests_fix() {
        assert_eq!(server(1142).code(), ErrorCode::MissingPrivilege);
        assert!(server(1142).fix().sentence().contains("grant"));
        assert_eq!(server(1045).fix().remedy(), Some(Remedy::Password));
    }
}
