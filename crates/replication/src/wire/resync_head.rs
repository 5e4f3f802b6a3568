//! A step of a resynchronization without its rows, as a batch encodes it.

use bincode::{Decode, Encode};
use peer_schema::row::{Key, Row};
use peer_schema::table::SchemaId;

use crate::stream::resync_step::{ComparedChunk, ResyncStep, RowHash, StepContent};
use crate::stream::transaction_set::TransactionSet;
use crate::wire::error::WireError;

#[derive(Debug, Encode, Decode)]
pub(crate) struct ResyncHead {
    table: u32,
    id: u64,
    salt: u64,
    low: Option<Vec<Vec<u8>>>,
    high: Option<Vec<Vec<u8>>>,
    buckets: u32,
    acknowledged: Option<String>,
    content: ContentHead,
}

#[derive(Debug, Encode, Decode)]
enum ContentHead {
    Summary(Vec<u64>),
    /// The bitmap of the buckets, and the identity and digest of each row.
    Listing(Vec<u8>, Vec<(u64, u64)>),
    Rows {
        lengths: Vec<u32>,
        compared: u64,
        is_last: bool,
    },
}

impl ResyncHead {
    pub(crate) fn new(step: &ResyncStep, length: impl Fn(&Row) -> u32) -> Self {
        let chunk = step.chunk.clone();
        Self {
            table: chunk.table.0,
            id: chunk.id,
            salt: chunk.salt,
            low: chunk.low.map(|key| key.0),
            high: chunk.high.map(|key| key.0),
            buckets: chunk.buckets,
            acknowledged: step.acknowledged.as_ref().map(ToString::to_string),
            content: match &step.content {
                StepContent::Summary(sums) => ContentHead::Summary(sums.clone()),
                StepContent::Listing { differing, rows } => ContentHead::Listing(
                    differing.to_vec(),
                    rows.iter().map(|row| (row.identity, row.digest)).collect(),
                ),
                StepContent::Rows { rows, compared, is_last } => ContentHead::Rows {
                    lengths: rows.iter().map(length).collect(),
                    compared: *compared,
                    is_last: *is_last,
                },
            },
        }
    }

    /// `row` takes the next row of the given length from the batch.
    pub(crate) fn into_step(self, row: impl FnMut(u32) -> Result<Row, WireError>) -> Result<ResyncStep, WireError> {
        let has_all_sums = !matches!(&self.content, ContentHead::Summary(sums) if sums.len() != self.buckets as usize);
        if self.buckets == 0 || !has_all_sums {
            return Err(WireError::malformed(
                "a step of a resynchronization",
                "a wrong number of buckets",
            ));
        }
        let acknowledged = self.acknowledged.as_deref().map(TransactionSet::parse).transpose();
        Ok(ResyncStep {
            chunk: ComparedChunk {
                table: SchemaId(self.table),
                id: self.id,
                salt: self.salt,
                low: self.low.map(Key),
                high: self.high.map(Key),
                buckets: self.buckets,
            },
            acknowledged: acknowledged.map_err(|error| WireError::malformed("the acknowledged transactions", error))?,
            content: match self.content {
                ContentHead::Summary(sums) => StepContent::Summary(sums),
                ContentHead::Listing(differing, rows) => StepContent::Listing {
                    differing: differing.into(),
                    rows: rows
                        .into_iter()
                        .map(|(identity, digest)| RowHash { identity, digest })
                        .collect(),
                },
                ContentHead::Rows {
                    lengths,
                    compared,
                    is_last,
                } => StepContent::Rows {
                    rows: lengths.into_iter().map(row).collect::<Result<_, _>>()?,
                    compared,
                    is_last,
                },
            },
        })
    }
}
