//! Where records go: to the job's transactional producer, or as lines to standard output for `peer copy SOURCE -`.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use peer_replication::diagnostic::ErrorCode;
use tokio::io::{AsyncWriteExt, BufWriter, Stdout};

use crate::client::producer::KafkaProducer;
use crate::error::KafkaError;
use crate::format::record::RecordHeaders;
use crate::state::meta::MetaRecord;

#[derive(Debug)]
pub(crate) enum RecordWriter {
    Kafka(KafkaProducer),
    Stdout {
        lines: BufWriter<Stdout>,
        /// Whether a line was written since the last commit.
        is_open: bool,
    },
}

impl RecordWriter {
    pub(crate) fn stdout() -> Self {
        Self::Stdout {
            lines: BufWriter::with_capacity(64 << 10, tokio::io::stdout()),
            is_open: false,
        }
    }

    /// Adds a record to the open transaction. Standard output gets only its value, and no tombstones.
    pub(crate) async fn send(
        &mut self,
        topic: &Arc<str>,
        partition: u32,
        key: Option<Bytes>,
        value: Option<Bytes>,
        headers: RecordHeaders,
    ) -> Result<(), KafkaError> {
        match (self, value) {
            (Self::Kafka(producer), value) => producer.send(topic, partition, key, value, headers).await?,
            (Self::Stdout { .. }, None) => {}
            (Self::Stdout { lines, is_open }, Some(value)) => {
                *is_open = true;
                lines.write_all(&value).await.map_err(incomplete_output)?;
                lines.write_u8(b'\n').await.map_err(incomplete_output)?;
            }
        }
        Ok(())
    }

    /// Commits the open transaction together with these records of the meta topic.
    pub(crate) async fn commit(&mut self, meta_topic: &Arc<str>, records: &[MetaRecord]) -> Result<(), KafkaError> {
        match self {
            Self::Kafka(producer) => {
                for (key, value) in records.iter().cloned() {
                    producer.send(meta_topic, 0, Some(key.into()), value, Vec::new()).await?;
                }
                Ok(producer.commit().await?)
            }
            Self::Stdout { lines, is_open } => {
                *is_open = false;
                lines.flush().await.map_err(incomplete_output)
            }
        }
    }

    /// Aborts the open transaction.
    ///
    /// # Errors
    /// Always fails for standard output, because written lines cannot be retracted and the next stream would repeat them.
    pub(crate) async fn abort(&mut self) -> Result<(), KafkaError> {
        match self {
            Self::Kafka(producer) => Ok(producer.abort().await?),
            Self::Stdout { lines, .. } => {
                lines.flush().await.map_err(incomplete_output)?;
                Err(incomplete_output("the stream ended in the middle of a transaction or table"))
            }
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Kafka(producer) => producer.is_open(),
            Self::Stdout { is_open, .. } => *is_open,
        }
    }
}

fn incomplete_output(reason: impl Display) -> KafkaError {
    let problem = format!("the output is incomplete: {reason}");
    KafkaError::refused(ErrorCode::CopyFailed, "standard output", &problem, "discard the output")
}
