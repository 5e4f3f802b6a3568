//! Every way a database can fail us, by what the task must do about it.
//!
//! Made by sessions and by everything above them in `mysql`; `flow` and the actors act on `disposition()` alone, people
//! read `fault()`. No variant holds a password of a job. Keys, statements and the server's messages are `Redactable`:
//! `Display` hides them, and `message()` carries them to whoever may see them.

use std::fmt::Display;
use std::time::Duration;

use thiserror::Error;

use crate::config::secrets::SecretError;
use crate::core::apply::conflict::ConflictKind;
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::Epoch;
use crate::core::ownership::fence::LostFence;
use crate::core::redactable::{Redactable, redactable};
use crate::core::table::schema::TableName;
use crate::flow::error::{DatabaseFailure, FlowError};

#[derive(Debug, Error)]
pub enum Error {
    /// No connection could be made; another peer may reach it.
    #[error("cannot reach the database at `{address}`: {reason}")]
    Unreachable {
        /// `host:port`.
        address: String,
        reason: String,
    },
    /// The connection broke; what was in flight has an unknown outcome, the session is useless.
    #[error("connection to `{address}` lost: {reason}")]
    Lost {
        /// `host:port`.
        address: String,
        reason: String,
    },
    /// No answer in time; what was in flight has an unknown outcome, the session is useless.
    #[error("no answer from `{address}` within {limit:?} to {operation}")]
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
        /// The table it was about; `None` if it was about none, or several.
        table: Option<Box<TableName>>,
        operation: &'static str,
        code: u16,
        /// The server's text.
        message: Redactable,
    },
    /// This peer has no password that may go to this database; another peer may have it.
    #[error("no password for `{user}` at `{address}`: {reason}")]
    Secret {
        /// `host:port`.
        address: String,
        user: String,
        reason: Box<SecretError>,
    },
    #[error("no TLS to `{address}` as configured: {reason}")]
    Tls {
        /// `host:port`.
        address: String,
        reason: String,
    },
    #[error("no TLS to `{address}` as configured: the server offers none")]
    TlsNotOffered {
        /// `host:port`.
        address: String,
    },
    /// The server offered TLS to this process before and does not now: somebody on the way may have struck out the offer.
    #[error("`{address}` offered TLS before and offers none now: the connection was not made, since others could read it")]
    TlsWithdrawn {
        /// `host:port`.
        address: String,
    },
    /// The server is not one that the secret pins. It got neither the user's name nor a proof of the password.
    #[error("`{address}` does not show a certificate that the secret `{secret}` pins, so the connection was not made")]
    PinMismatch {
        /// `host:port`.
        address: String,
        /// SHA-256 of the certificate that it showed; `None` without TLS.
        certificate: Option<String>,
        secret: String,
    },
    /// The server asks for the password itself, and nothing proves that it is the right one. It did not get it.
    #[error(
        "`{address}` asks for the password of `{user}` itself, as servers do after a restart or when it is wrong, and nothing proves who it is: it did not get it"
    )]
    UnprovenServer {
        /// `host:port`.
        address: String,
        user: String,
        /// SHA-256 of the certificate that it showed; `None` without TLS.
        certificate: Option<String>,
        /// The secret that would have to know this certificate; `None` if the job would.
        secret: Option<String>,
    },
    #[error("{}", self.message())]
    Unexpected {
        /// `host:port`.
        address: String,
        found: Redactable,
        expected: String,
    },
    /// The fence row names a newer epoch: somebody else owns the job. Nothing was committed.
    #[error("{}", LostFence { held: *.held, found: *.found })]
    FenceLost {
        held: Epoch,
        /// The row's epoch; None when it is gone (the job was purged).
        found: Option<Epoch>,
    },
    /// `stop --fence` ended the job in the target, and this peer has not heard of it. Nothing was changed.
    #[error("the fence was shut at epoch {epoch} by `{by}`, which this peer has not heard of")]
    FencedOut {
        epoch: Epoch,
        /// Where it was asked.
        by: String,
    },
    /// Progress is not at the group before this one although the epoch is ours: the target was restored, or a bug.
    /// Nothing was committed; acquire again.
    #[error("progress is not where epoch {held} left it")]
    WrongPredecessor {
        /// The epoch, which is still ours.
        held: Epoch,
    },
    /// A row was missing, there although it should not be, or another one. Nothing of its transaction is on the target; what was
    /// before it is. It is recorded in the target.
    #[error("{}", self.message())]
    RowMismatch {
        row: Box<MismatchedRow>,
        /// The transaction on the source; empty: a row of the copy.
        gtid: String,
        /// Other conflicts of the same transaction.
        others: u64,
    },
    /// The target refused a row. Nothing of its transaction is on the target; what was before it is.
    #[error("{}", self.message())]
    InTransaction { gtid: String, error: Box<Self> },
    /// The target does not have the form that the job needs.
    #[error("{}", self.message())]
    Unsuitable {
        object: String,
        found: Redactable,
        expected: String,
        fix: String,
    },
    /// A refusal with a code of its own. An operator acts.
    #[error("{}", self.message())]
    Refused(Box<Fault>),
    /// The target holds progress of another job of this name.
    #[error("{text}")]
    ForeignProgress {
        /// Whose, since when, and what to do.
        text: String,
    },
    /// The binlog holds something that this version must not apply. Nothing of the transaction was committed; an operator acts.
    #[error("{}", self.message())]
    NotReplicable {
        /// The transaction, `none` between two.
        gtid: String,
        /// What is there, with the statement's text.
        found: Redactable,
        expected: String,
        fix: String,
    },
    /// Nobody can tell whether a schema change was run before its owner died; nothing was done since. An operator acts.
    #[error("{}", self.message())]
    DdlUnclear {
        gtid: String,
        statement: Redactable,
        table: String,
        /// Its definition on the target.
        found: String,
        /// The one that the statement makes.
        expected: String,
    },
    /// The target refused a schema change that the source made. Its other steps may be done; an operator acts.
    #[error("{}", self.message())]
    DdlFailed {
        gtid: String,
        statement: Redactable,
        /// What the target says.
        reason: Redactable,
    },
    /// `on_ddl` says that an operator decides about this change. Nothing of it is done.
    #[error("{}", self.message())]
    DdlWaits {
        gtid: String,
        statement: Redactable,
        /// What `on_ddl` calls it.
        kind: &'static str,
    },
    /// A schema change of one shard contradicts another shard of the same table. Nothing of it is done.
    #[error("{}", self.message())]
    ShardsDisagree {
        gtid: String,
        statement: Redactable,
        /// Names both shards.
        reason: Redactable,
    },
    /// An operator skipped a schema change without which the rows behind it cannot be applied. Nothing of it is done.
    #[error("{}", self.message())]
    NotSkippable {
        gtid: String,
        statement: Redactable,
        /// What would be wrong behind it.
        reason: Redactable,
    },
    /// Somebody else's work must end before this job can go on; nothing is wrong with the job. It is looked at again until then.
    #[error("waiting for the end of {found}; expected {expected}; to do: {fix}")]
    Waiting {
        object: String,
        found: String,
        /// When it goes on.
        expected: String,
        fix: String,
    },
    /// The job cannot continue with the server that it has used, or would use. It connects again until it can.
    #[error("{found}")]
    Failover { found: Redactable, fix: String },
    /// The binlog stream is damaged or lacks events. Nothing of the transaction was committed; read it again.
    #[error("{}", self.message())]
    BrokenStream {
        /// `host:port`.
        address: String,
        /// The open transaction, `none` between two.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MismatchedRow {
    /// `schema.table`.
    pub table: String,
    pub kind: ConflictKind,
    /// The duplicate is not this row, but another one with one of its new unique values.
    pub is_unique_clash: bool,
    /// What the source did: `insert`, `update` or `delete`.
    pub operation: String,
    /// Its key as SQL, `(17)`, or the beginning of a row without one.
    pub key: Redactable,
    /// The same with the names of the columns, `id = 17`.
    pub condition: Redactable,
}

impl MismatchedRow {
    /// Names the row and says how it conflicts.
    fn summary(&self) -> Redactable {
        let state = match self.kind {
            ConflictKind::Missing => "is missing",
            ConflictKind::Duplicate if self.is_unique_clash => "would duplicate a unique value of another row",
            ConflictKind::Duplicate => "already exists",
            ConflictKind::Different => "has different values",
            ConflictKind::Concurrent => "was changed at the same time",
        };
        let table = &self.table;
        redactable!("row {} of {table} {state} on the target", self.condition)
    }
}

impl Error {
    /// Wraps an error packet of the server. Its message is sensitive unless the error number is known to name no values.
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
                let about = of_table_text(table.as_deref());
                redactable!("`{address}` answered error {code} to {operation}{about}: {}", message)
            }
            Self::Unexpected {
                address,
                found,
                expected,
            } => redactable!("`{address}` sent {} where {expected} was expected", found),
            Self::RowMismatch { row, gtid, others } => {
                let (operation, place) = (&row.operation, in_transaction_text(gtid, *others));
                redactable!("{}, so the source's {operation} cannot be applied{place}", row.summary())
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
            Self::Waiting { found, .. } => Some(redactable!("waiting for the end of {found}")),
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
                    ", was begun: table {table} of the target is neither as before it nor as after it, found {}, expected {}",
                    Redactable::sensitive(found),
                    Redactable::sensitive(expected)
                );
                (gtid, statement, outcome)
            }
            Self::DdlFailed { gtid, statement, reason } => (gtid, statement, redactable!(": the target answered {}", reason)),
            Self::DdlWaits { gtid, statement, kind } => (gtid, statement, redactable!(", waits: `on_ddl` says pause for {kind}")),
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

    /// What a rule of the job or of peer refuses, as an error of the server it is about.
    pub fn unsuitable(fault: Fault) -> Self {
        Self::Unsuitable {
            object: fault.object,
            found: fault.found,
            expected: fault.expected,
            fix: fault.fix.to_string(),
        }
    }

    pub(crate) fn refused(fault: Fault) -> Self {
        Self::Refused(Box::new(fault))
    }

    pub fn disposition(&self) -> Disposition {
        match self {
            Self::Unreachable { .. } | Self::Secret { .. } => Disposition::Replace,
            Self::Lost { .. }
            | Self::TimedOut { .. }
            | Self::WrongPredecessor { .. }
            | Self::BrokenStream { .. }
            | Self::Failover { .. }
            | Self::Waiting { .. } => Disposition::Retry,
            // Both may end by themselves: somebody else's login reminds the server of the account, and TLS comes back.
            Self::UnprovenServer { .. } | Self::PinMismatch { .. } | Self::TlsWithdrawn { .. } => Disposition::Retry,
            Self::Server { code, .. } => server_disposition(*code),
            Self::InTransaction { error, .. } => error.disposition(),
            Self::FenceLost { .. } | Self::FencedOut { .. } => Disposition::Superseded,
            Self::Tls { .. }
            | Self::TlsNotOffered { .. }
            | Self::Unexpected { .. }
            | Self::RowMismatch { .. }
            | Self::Unsuitable { .. }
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

    pub fn is_missing_right(&self) -> bool {
        self.server_code().is_some_and(|code| RIGHTS.contains(&code))
    }

    /// What the server refused, with the table that it was about; any other error, and one that names a table, as it is.
    #[must_use]
    pub fn about_table(mut self, name: &TableName) -> Self {
        if let Self::Server { table: table @ None, .. } = &mut self {
            *table = Some(Box::new(name.clone()));
        }
        self
    }

    /// A row that the server refuses, with the transaction it came in; any other error as it is.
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

    /// The session cannot be used any more; the outcome of what was in flight is unknown.
    pub fn is_connection_gone(&self) -> bool {
        match self {
            Self::Lost { .. } | Self::TimedOut { .. } | Self::Unreachable { .. } => true,
            Self::Server { code, .. } => CONNECTION_ENDS.contains(code),
            _ => false,
        }
    }

    /// A lock wait ended or a deadlock was broken: the same work may succeed now.
    pub fn is_lock_conflict(&self) -> bool {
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
            Self::Secret { reason, .. } => reason.code(),
            Self::Tls { .. } | Self::TlsNotOffered { .. } => ErrorCode::DatabaseTlsFailed,
            Self::UnprovenServer { .. } | Self::PinMismatch { .. } => ErrorCode::UnprovenServer,
            Self::TlsWithdrawn { .. } => ErrorCode::TlsWithdrawn,
            Self::Unexpected { .. } => ErrorCode::UnexpectedServerReply,
            Self::FenceLost { .. } => ErrorCode::FenceLost,
            Self::WrongPredecessor { .. } => ErrorCode::TargetPositionMoved,
            Self::RowMismatch { .. } => ErrorCode::RowConflict,
            Self::Unsuitable { .. } => ErrorCode::Unsuitable,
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
            Self::Server { table: Some(table), .. } => format!("table {table}"),
            Self::Unreachable { address, .. }
            | Self::Lost { address, .. }
            | Self::TimedOut { address, .. }
            | Self::Server { address, .. }
            | Self::Secret { address, .. }
            | Self::Tls { address, .. }
            | Self::TlsNotOffered { address }
            | Self::TlsWithdrawn { address }
            | Self::PinMismatch { address, .. }
            | Self::UnprovenServer { address, .. }
            | Self::Unexpected { address, .. }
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
            disposition: error.disposition(),
            is_denied: error.code().is_fixable_on_server(),
            cause: Box::new(error),
        }))
    }
}

fn of_table_text(table: Option<&TableName>) -> String {
    table.map_or_else(String::new, |table| format!(" about table {table}"))
}

fn in_transaction_text(gtid: &str, others: u64) -> String {
    let of = match gtid {
        "" => ", in the copy".to_owned(),
        gtid => format!(", in transaction {gtid}"),
    };
    match others {
        0 => of,
        others => format!("{of}, which has {others} more conflicts"),
    }
}

/// Besides `RIGHTS` and `LOGIN_REFUSED`, the errors whose messages name only accounts, objects and limits.
/// Any other may quote a value, as "Duplicate entry" does.
const WITHOUT_VALUES: [u16; 19] = [
    1021, 1040, 1049, 1053, 1095, 1114, 1129, 1130, 1146, 1153, 1203, 1205, 1213, 1226, 1236, 1290, 1317, 3032, 3159,
];

/// The account lacks a privilege.
const RIGHTS: [u16; 5] = [1044, 1142, 1143, 1227, 1370];

/// The operation that asks for the binlog, as errors name it.
pub(super) const REGISTER: &str = "registering as a replica";

/// The server does not let the account in: 1045 and 1698 wrong password or plugin, 1820 and 1862 the password has expired, 3118 the
/// account is locked, 3955 it is locked after too many wrong passwords.
const LOGIN_REFUSED: [u16; 6] = [1045, 1698, 1820, 1862, 3118, 3955];

/// Server errors after which the server closes the connection.
/// The network errors 1158 to 1161 are the server's last words on a connection too.
const CONNECTION_ENDS: [u16; 12] = [1053, 1077, 1158, 1159, 1160, 1161, 1317, 1927, 2006, 2013, 3169, 4031];

fn server_disposition(code: u16) -> Disposition {
    match code {
        // 1040 too many connections, 1203 too many of this user, 1205 lock wait, 1213 deadlock, 1129 host blocked,
        // 1290/1836/1792/3100/3101 read only or a hook refused (a switch is going on), 3024 time limit of a query, 1021/1114 disk
        // or table full (it ends when somebody makes room), 1037/1041/1135 out of memory or threads, 1180 a commit failed, 1206 lock table full, 1226 a limit of the account, 1637 undo slots,
        // 3032 offline mode, 3168 the server is not up yet.
        1021 | 1037 | 1040 | 1041 | 1114 | 1135 | 1180 | 1203 | 1205 | 1206 | 1213 | 1226 | 1290 | 1637 | 1792 | 1836 => {
            Disposition::Retry
        }
        3024 | 3032 | 3100 | 3101 | 3168 => Disposition::Retry,
        code if CONNECTION_ENDS.contains(&code) => Disposition::Retry,
        // The server does not let this host in: another peer's host may be allowed.
        1129 | 1130 => Disposition::Replace,
        // Another peer may hold the new password already, and every try reads the secret again.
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
    fn a_lock_wait_is_tried_again_here_a_refused_login_anywhere_and_a_refused_statement_is_not() {
        for code in [1040, 1053, 1203, 1205, 1213, 2006, 2013] {
            assert_eq!(server(code).disposition(), Disposition::Retry, "{code}");
        }
        for code in [1045, 1129, 1130, 1698, 1820, 1862, 3118, 3955] {
            assert_eq!(server(code).disposition(), Disposition::Replace, "{code}");
        }
        for code in [1044, 1049, 1142, 1227] {
            assert_eq!(server(code).disposition(), Disposition::Fatal, "{code}");
        }
    }

    #[test]
    fn an_unreachable_database_moves_the_task_and_a_lost_fence_ends_it() {
        let unreachable = Error::Unreachable {
            address: "h:1".into(),
            reason: "refused".into(),
        };
        assert_eq!(unreachable.disposition(), Disposition::Replace);
        let lost = Error::FenceLost {
            held: Epoch(3),
            found: Some(Epoch(4)),
        };
        assert_eq!(lost.disposition(), Disposition::Superseded);
    }

    #[test]
    fn a_missing_privilege_says_what_to_do() {
        assert_eq!(server(1142).code(), ErrorCode::MissingPrivilege);
        assert!(server(1142).fix().contains("grant"));
        assert!(server(1045).fix().contains("password"));
    }
}
