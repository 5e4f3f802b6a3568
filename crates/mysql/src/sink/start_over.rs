//! The reasons for which the sink abandons its open transaction although nothing has failed.
//!
//! Code that writes rows returns [`WriteHalt`], so its signature shows that it can end this way. `interface` decides what follows.

use peer_flow::error::FlowError;
use peer_replication::apply::FoldError;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_schema::definition::Index;
use peer_schema::sql::name::TableName;
use peer_schema::table::SchemaId;

use crate::error::Error;

/// Why the work since the last commit must be repeated under new conditions.
#[derive(Debug, strum::Display)]
pub enum StartOver {
    #[strum(to_string = "the writers of a table have changed during its resynchronization")]
    WritersChanged,
    /// The next stream writes the table with SQL, which fires the tool's triggers.
    #[strum(to_string = "pt-online-schema-change has begun to alter {0} on the target")]
    OnlineChangeBegan(TableName),
    #[strum(to_string = "the columns of {0} have been altered on the target")]
    ColumnsAltered(TableName),
    /// The sink gives up the rebuild of this target table.
    #[strum(to_string = "a change could not be applied to both {0} and its rebuilt table")]
    RebuildFailed(TableName),
    /// The sink relaxes these unique keys.
    #[strum(to_string = "a stale row has the same unique value as a resynchronized one")]
    UniqueKeysBlock { table: SchemaId, keys: Vec<Index> },
    #[strum(to_string = "waiting for the changes to {0} at the target's site to reach the source")]
    ChangesInTransit(TableName),
}

impl StartOver {
    pub(crate) fn diagnostic(&self) -> Diagnostic {
        let Self::ChangesInTransit(table) = self else {
            return Diagnostic::stating(ErrorCode::StreamEnded, "stream", self.to_string(), Remedy::Automatic);
        };
        Diagnostic::stating(
            ErrorCode::WaitingForTransaction,
            format!("table {table} on the target"),
            self.to_string(),
            "make sure that the reverse job is running, and pause the writes at the target's site to this table and to all tables that \
             cascade to it, until the resynchronization ends",
        )
        .with_detail("expected a moment without such changes, because stale rows cannot be told from the rows that they changed")
    }
}

/// Why rows were not committed.
#[derive(Debug)]
pub enum WriteHalt<E = Error> {
    Failed(E),
    StartOver(StartOver),
}

/// A [`WriteHalt`] of the applier, which can also fail because of the stream.
pub(crate) type StreamHalt = WriteHalt<FlowError>;

impl<E> WriteHalt<E> {
    pub fn error(&self) -> Option<&E> {
        match self {
            Self::Failed(error) => Some(error),
            Self::StartOver(_) => None,
        }
    }

    pub(crate) fn map_error<F>(self, change: impl FnOnce(E) -> F) -> WriteHalt<F> {
        match self {
            Self::Failed(error) => WriteHalt::Failed(change(error)),
            Self::StartOver(reason) => WriteHalt::StartOver(reason),
        }
    }
}

impl WriteHalt {
    /// See [`Error::in_transaction`].
    pub(crate) fn in_transaction(self, gtid: &str) -> Self {
        self.map_error(|error| error.in_transaction(gtid))
    }
}

impl<E> From<StartOver> for WriteHalt<E> {
    fn from(reason: StartOver) -> Self {
        Self::StartOver(reason)
    }
}

impl<E: From<Error>> From<Error> for WriteHalt<E> {
    fn from(error: Error) -> Self {
        Self::Failed(error.into())
    }
}

impl From<FlowError> for StreamHalt {
    fn from(error: FlowError) -> Self {
        Self::Failed(error)
    }
}

impl From<FoldError> for StreamHalt {
    fn from(error: FoldError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<WriteHalt> for StreamHalt {
    fn from(halt: WriteHalt) -> Self {
        halt.map_error(FlowError::from)
    }
}

impl<E: Into<Self>> From<WriteHalt<E>> for FlowError {
    fn from(halt: WriteHalt<E>) -> Self {
        match halt {
            WriteHalt::Failed(error) => error.into(),
            WriteHalt::StartOver(reason) => Self::Interrupted(Box::new(reason.diagnostic())),
        }
    }
}
