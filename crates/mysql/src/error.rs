//! Database errors, classified by what the task must do about them.
//!
//! These errors are created by sessions and by all higher layers of this crate. The tasks and the actors act only on `disposition()`;
//! users read `fault()`. No variant holds a job's password. Keys, statements and the server's messages are `Redactable`:
//! `Display` hides them, while `message()` includes them for authorized callers.

use std::fmt::Display;
use std::time::Duration;

use peer_flow::error::{DatabaseFailure, FlowError};
use peer_flow::login::credentials::UnusableSecret;
use peer_replication::apply::ConflictKind;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Disposition, ErrorCode, Fault};
use peer_replication::ids::Epoch;
use peer_replication::job::Remedy;
use peer_replication::ownership::LostFence;
use peer_replication::redactable;
use peer_schema::sql::name::TableName;
use thiserror::Error;

#[derive(Clone, Debug, Error)]
pub enum Error {
    /// The connection could not be established. Another peer may be able to reach the server.
    #[error("cannot reach the database at `{address}`: {reason}")]
    Unreachable {
        /// `host:port`.
        address: String,
        reason: String,
    },
    /// The connection broke. The outcome of the statement in flight is unknown, and the session is unusable.
    #[error("connection to `{address}` lost: {reason}")]
    Lost {
        /// `host:port`.
        address: String,
        reason: String,
    },
    /// The server did not respond in time. The outcome of the statement in flight is unknown, and the session is unusable.
    #[error("`{address}` did not respond within {limit:?} ({operation})")]
    TimedOut {
        /// `host:port`.
        address: String,
        operation: &'static str,
        limit: Duration,
    },
    #[error("{}", self.message())]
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
    #[error(transparent)]
    Secret(#[from] UnusableSecret),
    #[error("cannot establish a TLS connection to `{address}` as configured: {reason}")]
    Tls {
        /// `host:port`.
        address: String,
        reason: String,
    },
    #[error("cannot establish a TLS connection to `{address}` as configured: the server does not offer TLS")]
    TlsNotOffered {
        /// `host:port`.
        address: String,
    },
    /// The server offered TLS to this process before and no longer does: an attacker may have stripped the offer.
    #[error(
        "`{address}` no longer offers TLS, although it did before; peer did not connect, because the traffic would be unencrypted"
    )]
    TlsWithdrawn {
        /// `host:port`.
        address: String,
    },
    /// The secret does not pin the server's certificate. Neither the user name nor a password scramble was sent.
    #[error(
        "peer did not connect to `{address}`, because the server did not present a certificate that is pinned in the secret \
        `{secret}`"
    )]
    PinMismatch {
        /// `host:port`.
        address: String,
        /// SHA-256 of the server's certificate; `None` without TLS.
        certificate: Option<String>,
        secret: String,
    },
    /// The server asks for the actual password, but its identity is not verified. The password was not sent.
    #[error(
        "`{address}` asks for the actual password of `{user}`, as servers do after a restart or a wrong password, and always for \
         `sha256_password`; the password was not sent, because the server's identity is not verified"
    )]
    UnprovenServer {
        /// `host:port`.
        address: String,
        user: String,
        /// SHA-256 of the server's certificate; `None` without TLS.
        certificate: Option<String>,
        /// Name of the secret in which to pin the certificate; `None` if it must be pinned in the job.
        secret: Option<String>,
    },
    #[error("{}", self.message())]
    Unexpected {
        /// `host:port`.
        address: String,
        found: Redactable,
        expected: String,
    },
    /// The fence row has a newer epoch, so another peer owns the job. Nothing was committed.
    #[error("{}", LostFence { held: *.held, found: *.found })]
    FenceLost {
        held: Epoch,
        /// The epoch in the fence row; `None` if the row is gone because the job was purged.
        found: Option<Epoch>,
    },
    /// `stop --fence` fenced the job on the target, and this peer has not been notified. Nothing was changed.
    #[error("the job was fenced at epoch {epoch} by `{by}`, and this peer has not been notified yet")]
    FencedOut {
        epoch: Epoch,
        /// Where the stop was requested.
        by: String,
    },
    /// The epoch is still ours, but the stored progress does not match the previous commit. Either the target was restored from a
    /// backup, or there is a bug. Nothing was committed, and the job must be acquired again.
    #[error("the progress stored on the target differs from what epoch {held} last wrote")]
    WrongPredecessor {
        /// The epoch, which is still ours.
        held: Epoch,
    },
    /// A row is missing, already exists, or differs. The row's transaction was not applied, but all earlier transactions were.
    /// The conflict is recorded on the target.
    #[error("{}", self.message())]
    RowMismatch {
        row: Box<MismatchedRow>,
        /// The source transaction; empty for a row of the copy.
        gtid: String,
        /// Number of other conflicts in the same transaction.
        others: u64,
    },
    /// The target refused a row. The row's transaction was not applied, but all earlier transactions were.
    #[error("{}", self.message())]
    InTransaction { gtid: String, error: Box<Self> },
    /// An object or setting of the server does not meet the job's requirements.
    #[error("{}", self.message())]
    Unsuitable {
        object: String,
        found: Redactable,
        expected: String,
        fix: String,
    },
    /// The source no longer has the binary log of transactions that the target lacks.
    #[error("{address}: the binary log for {missing} has been purged, or was never written")]
    BinlogPurged {
        /// `host:port`.
        address: String,
        missing: String,
        /// Whether the transactions are few enough for `peer skip`.
        is_skippable: bool,
    },
    /// A refusal with its own error code. An operator must act.
    #[error("{}", self.message())]
    Refused(Box<Fault>),
    /// The target holds the progress of a different job with the same name.
    #[error("{text}")]
    ForeignProgress {
        /// Message that says which job owns the progress, and since when.
        text: String,
    },
    /// The binlog contains something that this version must not apply. Nothing of the transaction was committed; an operator must
    /// act.
    #[error("{}", self.message())]
    NotReplicable {
        /// The current transaction, or `none` between transactions.
        gtid: String,
        /// Description of what was found, including the statement text.
        found: Redactable,
        expected: String,
        fix: Fix,
    },
    /// The job's previous owner died during a schema change, and it is unknown whether the change ran. Nothing has been
    /// applied since. An operator must act.
    #[error("{}", self.message())]
    DdlUnclear {
        gtid: String,
        statement: Redactable,
        table: String,
        /// How the target's table differs from `expected`.
        found: String,
        /// The definition that the statement produces.
        expected: String,
    },
    /// The target refused a schema change from the source. Other steps of the same change may already have been applied. An
    /// operator must act.
    #[error("{}", self.message())]
    DdlFailed {
        gtid: String,
        statement: Redactable,
        /// The target's error message.
        reason: Redactable,
        /// The job's table that the target lacks, if that is the reason.
        missing_table: Option<Box<TableName>>,
    },
    /// The `on_ddl` setting requires an operator to decide on this schema change. No part of the change was applied.
    #[error("{}", self.message())]
    DdlWaits {
        gtid: String,
        statement: Redactable,
        /// The name of this kind of change in `on_ddl`.
        kind: &'static str,
    },
    /// A schema change on one shard conflicts with the definition of another shard that is merged into the same table. No part of
    /// the change was applied.
    #[error("{}", self.message())]
    ShardsDisagree {
        gtid: String,
        statement: Redactable,
        /// Explanation that names both shards.
        reason: Redactable,
    },
    /// An operator skipped a schema change that later rows depend on. No part of it was applied.
    #[error("{}", self.message())]
    NotSkippable {
        gtid: String,
        statement: Redactable,
        /// What would go wrong after the skip.
        reason: Redactable,
    },
    /// The job must wait for another session's work to end; nothing is wrong with the job. The condition is checked again until
    /// it clears.
    #[error("waiting for {found}; expected {expected}")]
    Waiting {
        object: String,
        found: String,
        /// The condition under which the job continues.
        expected: String,
        fix: String,
    },
    /// The job can no longer use its current server, and has not yet been able to continue on another one. It keeps reconnecting
    /// until it succeeds.
    #[error("{found}")]
    Failover { found: Redactable, fix: String },
    /// The binlog stream is damaged or lacks events. Nothing of the transaction was committed; read it again.
    #[error("{}", self.message())]
    BrokenStream {
        /// `host:port`.
        address: String,
        /// The open transaction, or `none` between transactions.
        gtid: String,
        reason: Redactable,
    },
    /// A row or a table's definition cannot be read: a bug, or a row image that is not FULL.
    #[error("{table}: cannot read a row: {reason}")]
    BadRow {
        /// `schema.table`.
        table: String,
        reason: String,
    },
}

/// Advice for an operator. If it has a remedy, `peer status` appends the remedy's commands to the text.
#[derive(Clone, Debug)]
pub struct Fix {
    pub text: String,
    pub remedy: Option<Remedy>,
}

impl Fix {
    pub(crate) fn with_remedy(text: impl Into<String>, remedy: Remedy) -> Self {
        Self {
            text: text.into(),
            remedy: Some(remedy),
        }
    }
}

impl<T: Into<String>> From<T> for Fix {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            remedy: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MismatchedRow {
    pub table: TableName,
    pub kind: ConflictKind,
    /// Whether the conflict is with a different row, which already has one of this row's new unique key values.
    pub is_unique_violation: bool,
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
    /// Names the row and says how it conflicts.
    fn summary(&self) -> Redactable {
        let state = match self.kind {
            ConflictKind::Missing => "is missing",
            ConflictKind::Duplicate if self.is_unique_violation => "would duplicate a unique value of another row",
            ConflictKind::Duplicate => "already exists",
            ConflictKind::Different => "has different values",
            ConflictKind::Concurrent => "was changed at the same time",
        };
        let table = &self.table;
        redactable!("row {} of {table} {state} on the target", self.condition)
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
        match self {
            Self::Server {
                address,
                table,
                operation,
                code,
                message,
            } => {
                let about = table_suffix(table.as_deref());
                redactable!("`{address}` answered error {code} to {operation}{about}: {}", message)
            }
            Self::Unexpected {
                address,
                found,
                expected,
            } => redactable!("`{address}` sent {} where {expected} was expected", found),
            Self::RowMismatch { row, gtid, others } => {
                let operation = &row.operation;
                let place = transaction_suffix(gtid, *others);
                let shards = row.shards.as_ref().map(|shards| format!("; {shards}")).unwrap_or_default();
                redactable!(
                    "{}, so the source's {operation} cannot be applied{place}{shards}",
                    row.summary()
                )
            }
            Self::InTransaction { gtid, error } => redactable!("transaction {gtid} on the source: {}", error.message()),
            Self::Unsuitable {
                object, found, expected, ..
            } if expected.is_empty() => redactable!("{object}: {}", found),
            Self::Unsuitable {
                object, found, expected, ..
            } => redactable!("{object}: found {}, expected {expected}", found),
            Self::NotReplicable {
                gtid, found, expected, ..
            } => {
                redactable!("transaction {gtid} on the source: found {}, expected {expected}", found)
            }
            Self::Failover { found, .. } => found.clone(),
            Self::Refused(fault) if fault.expected.is_empty() => fault.found.clone(),
            Self::Refused(fault) => fault
                .found
                .map(|found| format!("{}: found {found}, expected {}", fault.object, fault.expected)),
            Self::BrokenStream { address, gtid, reason } => {
                redactable!("binlog stream of `{address}` at transaction {gtid}: {}", reason)
            }
            other => other.schema_change_message().unwrap_or_else(|| other.to_string().into()),
        }
    }

    /// Returns a shorter form of [`Self::message`], if there is one.
    fn summary(&self) -> Option<Redactable> {
        match self {
            Self::RowMismatch { row, .. } => Some(row.summary()),
            Self::Waiting { found, .. } => Some(redactable!("waiting for {found}")),
            _ => None,
        }
    }

    /// Returns the source transaction of a conflict; `None` for a row of the copy and for other errors.
    fn conflict_gtid(&self) -> Option<String> {
        match self {
            Self::RowMismatch { gtid, .. } if !gtid.is_empty() => Some(gtid.clone()),
            _ => None,
        }
    }

    fn schema_change_message(&self) -> Option<Redactable> {
        let (gtid, statement, outcome) = match self {
            Self::DdlUnclear {
                gtid,
                statement,
                table,
                found,
                expected,
            } => {
                let outcome = redactable!(
                    ", was started, but table {table} on the target matches neither the old nor the new definition: {}; \
                     expected {}",
                    Redactable::sensitive(found),
                    Redactable::sensitive(expected)
                );
                (gtid, statement, outcome)
            }
            Self::DdlFailed {
                gtid, statement, reason, ..
            } => (gtid, statement, redactable!(", failed on the target: {}", reason)),
            Self::DdlWaits { gtid, statement, kind } => (gtid, statement, redactable!(", waits: `on_ddl` pauses for {kind}")),
            Self::ShardsDisagree { gtid, statement, reason } => (gtid, statement, redactable!(", waits: {}", reason)),
            Self::NotSkippable { gtid, statement, reason } => (gtid, statement, redactable!(", cannot be skipped: {}", reason)),
            _ => return None,
        };
        Some(redactable!("transaction {gtid} on the source, `{}`{}", statement, outcome))
    }

    pub(crate) fn bad_row(table: impl Display, reason: impl Display) -> Self {
        Self::BadRow {
            table: table.to_string(),
            reason: reason.to_string(),
        }
    }

    /// Wraps a fault in `Unsuitable`. Used when a rule of the job or of `peer` itself is violated.
    pub(crate) fn unsuitable(fault: Fault) -> Self {
        Self::Unsuitable {
            object: fault.object,
            found: fault.found,
            expected: fault.expected,
            fix: fault.fix.to_string(),
        }
    }

    pub fn refused(fault: Fault) -> Self {
        Self::Refused(Box::new(fault))
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Unreachable { .. } | Self::Failover { .. } => Disposition::Unavailable,
            Self::Secret(_) => Disposition::Replace,
            Self::Lost { .. }
            | Self::TimedOut { .. }
            | Self::WrongPredecessor { .. }
            | Self::BrokenStream { .. }
            | Self::Waiting { .. } => Disposition::Retry,
            // These errors may resolve without intervention: another login refills the server's password cache, and TLS may be
            // restored.
            Self::UnprovenServer { .. } | Self::PinMismatch { .. } | Self::TlsWithdrawn { .. } => Disposition::Retry,
            Self::Server { code, .. } => server_disposition(*code),
            Self::InTransaction { error, .. } => error.disposition(),
            Self::FenceLost { .. } | Self::FencedOut { .. } => Disposition::Superseded,
            Self::Tls { .. }
            | Self::TlsNotOffered { .. }
            | Self::Unexpected { .. }
            | Self::RowMismatch { .. }
            | Self::Unsuitable { .. }
            | Self::BinlogPurged { .. }
            | Self::Refused(_)
            | Self::ForeignProgress { .. }
            | Self::NotReplicable { .. }
            | Self::DdlFailed { .. }
            | Self::DdlUnclear { .. }
            | Self::DdlWaits { .. }
            | Self::ShardsDisagree { .. }
            | Self::NotSkippable { .. }
            | Self::BadRow { .. } => Disposition::Fatal,
        }
    }

    pub fn is_missing_privilege(&self) -> bool {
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

    /// Returns whether the server or the account has reached its limit of connections.
    pub(crate) fn is_connection_limit(&self) -> bool {
        matches!(self.server_code(), Some(1040 | 1203 | 1226))
    }

    /// Returns whether this is a lock wait timeout or a deadlock, after which a retry may succeed.
    pub(crate) fn is_lock_conflict(&self) -> bool {
        matches!(self.server_code(), Some(1205 | 1213))
    }

    /// Stable number of this kind of error.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Unreachable { .. } => ErrorCode::DatabaseUnreachable,
            Self::Lost { .. } => ErrorCode::DatabaseConnectionLost,
            Self::TimedOut { .. } => ErrorCode::DatabaseTimedOut,
            Self::Server { code, .. } => match code {
                code if LOGIN_REFUSED.contains(code) => ErrorCode::LoginRefused,
                code if RIGHTS.contains(code) => ErrorCode::MissingPrivilege,
                1049 => ErrorCode::UnknownSchema,
                1205 | 1213 => ErrorCode::LockConflict,
                _ => ErrorCode::StatementRefused,
            },
            Self::InTransaction { error, .. } => error.code(),
            Self::Secret(error) => error.reason.code(),
            Self::Tls { .. } | Self::TlsNotOffered { .. } => ErrorCode::DatabaseTlsFailed,
            Self::UnprovenServer { .. } | Self::PinMismatch { .. } => ErrorCode::UnprovenServer,
            Self::TlsWithdrawn { .. } => ErrorCode::TlsWithdrawn,
            Self::Unexpected { .. } => ErrorCode::UnexpectedServerReply,
            Self::FenceLost { .. } => ErrorCode::FenceLost,
            Self::WrongPredecessor { .. } => ErrorCode::TargetPositionMoved,
            Self::RowMismatch { .. } => ErrorCode::RowConflict,
            Self::Unsuitable { .. } | Self::BinlogPurged { .. } => ErrorCode::Unsuitable,
            Self::Refused(fault) => fault.code,
            Self::ForeignProgress { .. } => ErrorCode::ForeignProgress,
            Self::BadRow { .. } => ErrorCode::UnreadableRow,
            Self::NotReplicable { .. } => ErrorCode::NotReplicable,
            Self::BrokenStream { .. } => ErrorCode::BrokenBinlogStream,
            Self::FencedOut { .. } => ErrorCode::FencedOut,
            Self::DdlFailed { .. } | Self::DdlUnclear { .. } => ErrorCode::DdlFailed,
            Self::DdlWaits { .. } | Self::ShardsDisagree { .. } => ErrorCode::DdlPaused,
            Self::NotSkippable { .. } => ErrorCode::DdlNotSkippable,
            Self::Waiting { .. } => ErrorCode::WaitingForTransaction,
            Self::Failover { .. } => ErrorCode::SourceFailover,
        }
    }

    pub fn fault(&self) -> Fault {
        let object = match self {
            Self::Refused(fault) => return Fault::clone(fault),
            Self::Secret(error) => return error.fault(),
            Self::Server { table: Some(table), .. } => format!("table {table}"),
            Self::Unreachable { address, .. }
            | Self::Lost { address, .. }
            | Self::TimedOut { address, .. }
            | Self::Server { address, .. }
            | Self::Tls { address, .. }
            | Self::TlsNotOffered { address }
            | Self::TlsWithdrawn { address }
            | Self::PinMismatch { address, .. }
            | Self::UnprovenServer { address, .. }
            | Self::Unexpected { address, .. }
            | Self::BinlogPurged { address, .. }
            | Self::BrokenStream { address, .. } => format!("database {address}"),
            Self::FenceLost { .. } | Self::FencedOut { .. } | Self::WrongPredecessor { .. } | Self::ForeignProgress { .. } => {
                "target".into()
            }
            Self::Failover { .. } => "endpoint".into(),
            Self::RowMismatch { row, .. } => format!("table {}", row.table),
            Self::BadRow { table, .. } => format!("table {table}"),
            Self::Unsuitable { object, .. } | Self::Waiting { object, .. } => object.clone(),
            Self::InTransaction { gtid, .. }
            | Self::NotReplicable { gtid, .. }
            | Self::DdlFailed { gtid, .. }
            | Self::DdlUnclear { gtid, .. }
            | Self::NotSkippable { gtid, .. }
            | Self::ShardsDisagree { gtid, .. }
            | Self::DdlWaits { gtid, .. } => {
                format!("transaction {gtid}")
            }
        };
        let (found, expected) = match self {
            Self::Unsuitable { found, expected, .. } | Self::NotReplicable { found, expected, .. } => {
                (found.clone(), expected.clone())
            }
            Self::Waiting { found, expected, .. } => (found.into(), expected.clone()),
            other => (other.message(), String::new()),
        };
        Fault::new(self.code(), object, found, expected, self.fix())
    }
}

impl From<Error> for FlowError {
    fn from(error: Error) -> Self {
        Self::Database(Box::new(DatabaseFailure {
            code: error.code(),
            message: error.message(),
            summary: error.summary(),
            gtid: error.conflict_gtid(),
            fix: error.fix(),
            remedy: error.remedy(),
            disposition: error.disposition(),
            is_denied: error.code().is_fixable_on_server(),
            cause: Box::new(error),
        }))
    }
}

fn table_suffix(table: Option<&TableName>) -> String {
    table.map_or_else(String::new, |table| format!(" about table {table}"))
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
const WITHOUT_VALUES: [u16; 19] = [
    1021, 1040, 1049, 1053, 1095, 1114, 1129, 1130, 1146, 1153, 1203, 1205, 1213, 1226, 1236, 1290, 1317, 3032, 3159,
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
        assert!(server(1142).fix().contains("grant"));
        assert!(server(1045).fix().contains("password"));
    }
}
