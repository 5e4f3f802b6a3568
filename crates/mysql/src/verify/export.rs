//! Passes every differing row of a comparison to the caller, as JSON lines (docs/guides/resync.md#preview).
//!
//! A report lists only as many rows as fit in one message. An export has no such limit: its buffer is bounded, and the comparison waits
//! while that is full.

use std::time::Duration;

use peer_flow::error::FlowError;
use peer_replication::apply::RowDisplay;
use peer_replication::verify::DifferenceKind;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A full buffer must fit in a message between peers, together with a report.
const PIECE_BYTES_MAX: usize = 32 << 10;
const PIECES_MAX: usize = 4;
/// A caller that fetches nothing for this long is considered gone.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);

const ABANDONED: FlowError = FlowError::Ended("both sides were being compared, because the caller stopped fetching the rows");

/// One line of an export.
#[derive(Serialize)]
pub struct ExportedRow {
    /// The table's name on the source.
    pub table: String,
    pub key: String,
    pub kind: DifferenceKind,
    pub rows: u64,
    #[serde(flatten)]
    pub values: ExportedValues,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ExportedValues {
    pub source: Option<RowDisplay>,
    pub target: Option<RowDisplay>,
    /// Why the values could not be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

pub fn channel() -> (ExportWriter, ExportReader) {
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    (ExportWriter(sender), ExportReader(receiver))
}

#[derive(Clone)]
pub struct ExportWriter(mpsc::Sender<String>);

impl ExportWriter {
    pub async fn write(&self, rows: &[ExportedRow]) -> Result<(), FlowError> {
        let line = |row| serde_json::to_string(row).expect("a row has only text keys") + "\n";
        let lines: String = rows.iter().map(line).collect();
        let mut rest = lines.as_str();
        while !rest.is_empty() {
            let mut end = rest.len().min(PIECE_BYTES_MAX);
            while !rest.is_char_boundary(end) {
                end -= 1;
            }
            self.0
                .send_timeout(rest[..end].to_owned(), FETCH_TIMEOUT)
                .await
                .map_err(|_| ABANDONED)?;
            rest = &rest[end..];
        }
        Ok(())
    }

    /// Waits until the caller has fetched everything.
    pub async fn flush(&self) -> Result<(), FlowError> {
        match timeout(FETCH_TIMEOUT, self.0.reserve_many(PIECES_MAX)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ABANDONED),
        }
    }
}

pub struct ExportReader(mpsc::Receiver<String>);

impl ExportReader {
    /// Removes and returns the buffered text, which may end within a line.
    pub fn take(&mut self) -> String {
        std::iter::from_fn(|| self.0.try_recv().ok()).take(PIECES_MAX).collect()
    }
}
