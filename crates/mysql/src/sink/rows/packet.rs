//! Sends several statements in one packet, and identifies the statement that failed.
//!
//! Built and run on an apply session. The server stops at the first statement that fails, so the number of earlier replies
//! identifies that statement. This module does not interpret the statements.

use std::time::Duration;

use mysql_async::Row;
use mysql_async::prelude::Queryable;

use crate::error::Error;
use crate::session::Session;

/// Longest wait for the replies to a packet of row statements (guess; each lock wait times out after 2 s).
pub(super) const ROWS_TIMEOUT: Duration = Duration::from_secs(120);

/// Operation name of a statement that changes a session variable for the following statements.
pub(super) const CHANGES_SETTINGS: &str = "change of a session setting";

#[derive(Clone, Debug, Default)]
pub(crate) struct Packet {
    sql: String,
    statements: usize,
}

/// The statement that failed, and why. Earlier statements took effect, and later ones did not run. If the connection is gone,
/// `statement` is only a lower bound and the outcome is unknown.
#[derive(Debug)]
pub(crate) struct PacketError {
    /// The affected rows of each earlier statement.
    pub counts: Vec<u64>,
    pub error: Error,
}

impl PacketError {
    /// Returns the index of the statement that failed.
    pub(crate) fn statement(&self) -> usize {
        self.counts.len()
    }
}

impl Packet {
    /// Appends a statement; returns its index.
    pub(crate) fn push(&mut self, statement: &str) -> usize {
        if self.statements > 0 {
            self.sql.push_str(";\n");
        }
        self.sql.push_str(statement);
        self.statements += 1;
        self.statements - 1
    }

    pub(crate) fn bytes(&self) -> usize {
        self.sql.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.statements == 0
    }

    /// Sends the packet, and returns the number of affected rows for each statement.
    pub(crate) async fn run(
        &self,
        session: &mut Session,
        operation: &'static str,
        limit: Duration,
    ) -> Result<Vec<u64>, PacketError> {
        let mut counts = Vec::with_capacity(self.statements);
        let outcome = session
            .with_timeout(limit, operation, async |conn| {
                let mut answers = conn.query_iter(self.sql.as_str()).await?;
                loop {
                    let affected = answers.affected_rows();
                    let has_more = !answers.is_empty();
                    // Fails if the current reply is an error, which the driver holds until it is consumed.
                    answers.collect::<Row>().await?;
                    counts.push(affected);
                    if !has_more {
                        break;
                    }
                }
                Ok(())
            })
            .await;
        match outcome {
            Ok(()) if counts.len() == self.statements => Ok(counts),
            Ok(()) => Err(PacketError {
                error: session.unexpected(format!("{} answers", counts.len()), format!("{} answers", self.statements)),
                counts,
            }),
            Err(error) => Err(PacketError { counts, error }),
        }
    }
}
