//! Rows of XA transactions between XA START and their end (docs/algorithms/xa.md): a few MiB in memory, the rest on disk.
//!
//! `stages::pump` stores the rows that the reader holds back, and retrieves them piece by piece. Nothing outlives the
//! subscription, because the server resends a prepared transaction (docs/algorithms/fenced-commit.md#identity).

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use peer_flow::disk::SpillFolder;
use peer_flow::error::FlowError;
use peer_replication::job::Compression;
use peer_replication::stream::{Item, TransactionId, TxnPart};
use peer_replication::wire::{BatchEncoder, decode_batch, encode_batch};
use peer_schema::row::Change;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

/// Maximum bytes of rows held in memory, for all transactions together.
const MEMORY_BYTES: u64 = 4 << 20;
/// Bytes of rows written to disk at once. The transaction being read may exceed `MEMORY_BYTES` by this much.
const BLOCK_BYTES: u64 = 1 << 20;
/// Maximum bytes on disk for all transactions of a job, so that one forgotten XA transaction cannot fill the disk that all jobs
/// of the peer share (a guess).
const DISK_BYTES_MAX: u64 = 64 << 30;

pub(crate) struct XaSpill {
    folder: SpillFolder,
    held: HashMap<TransactionId, HeldRows>,
    memory_bytes: u64,
    disk_bytes: u64,
    disk_bytes_max: u64,
    encoder: BatchEncoder,
}

/// The rows of one transaction: those on disk first, then those in memory.
#[derive(Debug, Default)]
struct HeldRows {
    memory: VecDeque<Vec<Change>>,
    memory_bytes: u64,
    file: Option<File>,
    file_bytes: u64,
}

impl XaSpill {
    pub(crate) fn new(folder: SpillFolder) -> Self {
        Self {
            folder,
            held: HashMap::new(),
            memory_bytes: 0,
            disk_bytes: 0,
            disk_bytes_max: DISK_BYTES_MAX,
            encoder: BatchEncoder::default(),
        }
    }

    /// Stores the next changes of transaction `gtid`.
    pub(crate) async fn put(&mut self, gtid: &TransactionId, changes: Vec<Change>) -> Result<(), FlowError> {
        let bytes = changes.iter().map(weight).sum::<u64>();
        let held = self.held.entry(gtid.clone()).or_default();
        held.memory.push_back(changes);
        held.memory_bytes += bytes;
        self.memory_bytes += bytes;
        if self.memory_bytes > MEMORY_BYTES && held.memory_bytes >= BLOCK_BYTES {
            self.write(gtid).await?;
        }
        Ok(())
    }

    /// Called when a transaction is prepared. If memory is over the limit, moves its rows to disk, because it may stay prepared
    /// for a long time.
    pub(crate) async fn prepared(&mut self, gtid: &TransactionId) -> Result<(), FlowError> {
        if self.memory_bytes > MEMORY_BYTES {
            self.write(gtid).await?;
        }
        Ok(())
    }

    /// Discards the rows of a transaction that ended without releasing them, for example with XA ROLLBACK.
    pub(crate) fn forget(&mut self, gtid: &TransactionId) {
        if let Some(held) = self.held.remove(gtid) {
            self.memory_bytes -= held.memory_bytes;
            self.disk_bytes -= held.file_bytes;
        }
    }

    /// Removes a transaction and returns a reader for its rows.
    pub(crate) async fn take(&mut self, gtid: &TransactionId) -> Result<Replay, FlowError> {
        let Some(mut held) = self.held.remove(gtid) else {
            return Ok(Replay::default());
        };
        self.memory_bytes -= held.memory_bytes;
        self.disk_bytes -= held.file_bytes;
        let mut file = held.file.take();
        if let Some(file) = &mut file {
            let rewound = async {
                file.flush().await?;
                file.rewind().await
            };
            rewound.await.map_err(|error| self.folder.explain("write", &error))?;
        }
        Ok(Replay {
            file: file.map(|file| (file, self.folder.clone())),
            left: held.file_bytes,
            memory: held.memory,
        })
    }

    /// Moves a transaction's in-memory rows to its file.
    async fn write(&mut self, gtid: &TransactionId) -> Result<(), FlowError> {
        let Some(held) = self.held.get_mut(gtid) else {
            return Ok(());
        };
        let changes: Vec<Change> = std::mem::take(&mut held.memory).into_iter().flatten().collect();
        let freed = std::mem::take(&mut held.memory_bytes);
        self.memory_bytes -= freed;
        if changes.is_empty() {
            return Ok(());
        }
        let item = Item::Txn(TxnPart::whole(gtid.clone(), changes));
        let block = encode_batch(&[item], Compression::Lz4, &mut self.encoder)?;
        let bytes = 4 + block.len() as u64;
        if self.disk_bytes + bytes > self.disk_bytes_max {
            return Err(FlowError::XaTooLarge {
                gtid: gtid.to_string(),
                bytes_max: self.disk_bytes_max,
            });
        }
        if held.file.is_none() {
            held.file = Some(File::from_std(self.folder.file()?));
        }
        if let Some(file) = &mut held.file {
            let length = u32::try_from(block.len()).unwrap_or(u32::MAX).to_le_bytes();
            let writing = async {
                file.write_all(&length).await?;
                file.write_all(&block).await
            };
            writing.await.map_err(|error| self.folder.explain("write", &error))?;
        }
        held.file_bytes += bytes;
        self.disk_bytes += bytes;
        Ok(())
    }
}

/// Rows that are being read back.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    file: Option<(File, SpillFolder)>,
    /// Unread bytes in the file.
    left: u64,
    memory: VecDeque<Vec<Change>>,
}

impl Replay {
    /// Returns the next rows in their original order; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Change>>, FlowError> {
        match &mut self.file {
            Some((file, folder)) if self.left > 0 => {
                let (block, bytes) = read_block(file, self.left)
                    .await
                    .map_err(|error| folder.explain("read", &error))?;
                self.left -= bytes;
                let changes = decode_batch(block)?.into_iter().flat_map(|item| match item {
                    Item::Txn(part) => part.changes,
                    _ => Vec::new(),
                });
                Ok(Some(changes.collect()))
            }
            _ => Ok(self.memory.pop_front()),
        }
    }
}

async fn read_block(file: &mut File, left: u64) -> std::io::Result<(Bytes, u64)> {
    let mut length = [0; 4];
    file.read_exact(&mut length).await?;
    let length = u64::from(u32::from_le_bytes(length));
    if 4 + length > left {
        return Err(std::io::Error::other("a block is longer than its file"));
    }
    let mut block = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    file.read_exact(&mut block).await?;
    Ok((block.into(), 4 + length))
}

/// Returns the memory used by a change, including its slot in the vector. For very small rows, the slot is the larger part.
fn weight(change: &Change) -> u64 {
    change.memory_bytes() + size_of::<Change>() as u64
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use peer_replication::diagnostic::ErrorCode;
    use peer_replication::stream::SourceId;
    use peer_schema::row::Row;
    use peer_schema::table::SchemaId;

    use super::*;

    fn gtid(number: u64) -> TransactionId {
        let uuid = [1; 16];
        let tag = String::new();
        TransactionId {
            source: SourceId::Server { uuid, tag },
            number,
            padding: (0, 0),
        }
    }

    /// One row of 64 KiB whose bytes do not compress, distinguished by its number.
    fn changes(number: u32) -> Vec<Change> {
        static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
            let mut state = 2_654_435_761_u32;
            let next = |_| {
                state ^= state << 13;
                state ^= state >> 17;
                state ^= state << 5;
                state.to_le_bytes()[0]
            };
            (0..64 << 10).map(next).collect()
        });
        // Use XOR instead of rotating the bytes, because a rotated row would match the previous row and compress.
        let bytes: Vec<u8> = NOISE.iter().map(|byte| byte ^ number.to_le_bytes()[0]).collect();
        let after = Row(bytes.into());
        vec![Change::Insert {
            table: SchemaId(number),
            after,
        }]
    }

    async fn all(spill: &mut XaSpill, number: u64) -> Vec<Change> {
        let mut replay = spill.take(&gtid(number)).await.unwrap();
        let mut found = Vec::new();
        while let Some(changes) = replay.next().await.unwrap() {
            found.extend(changes);
        }
        found
    }

    #[tokio::test]
    async fn spill_keeps_order_and_bounds_memory() {
        let dir = tempfile::tempdir().unwrap();
        let mut spill = XaSpill::new(SpillFolder::open(dir.path()).unwrap());
        let expected = |first: u32| (first..first + 200).flat_map(changes).collect::<Vec<_>>();
        for (number, first) in [(1, 0), (2, 1000), (3, 2000)] {
            for at in first..first + 200 {
                spill.put(&gtid(number), changes(at)).await.unwrap();
                assert!(
                    spill.memory_bytes <= MEMORY_BYTES + BLOCK_BYTES + (65 << 10),
                    "{}",
                    spill.memory_bytes
                );
            }
            spill.prepared(&gtid(number)).await.unwrap();
        }
        assert!(spill.disk_bytes > 25 << 20, "{}", spill.disk_bytes);
        spill.forget(&gtid(2));
        assert_eq!(all(&mut spill, 3).await, expected(2000));
        assert_eq!(all(&mut spill, 1).await, expected(0));
        assert!(all(&mut spill, 2).await.is_empty());
        assert_eq!((spill.memory_bytes, spill.disk_bytes), (0, 0));
    }

    #[tokio::test]
    async fn disk_limit_is_enforced_and_space_reclaimed() {
        let dir = tempfile::tempdir().unwrap();
        let mut spill = XaSpill::new(SpillFolder::open(dir.path()).unwrap());
        spill.disk_bytes_max = 10 << 20;
        let mut put = async |number: u64, count: u32| {
            for at in 0..count {
                spill.put(&gtid(number), changes(at)).await?;
            }
            if number == 1 {
                spill.forget(&gtid(1));
            }
            Ok::<(), FlowError>(())
        };
        put(1, 150).await.unwrap();
        put(2, 150).await.unwrap();
        let error = put(3, 150).await.unwrap_err();
        assert_eq!(error.code(), ErrorCode::XaTooLarge);
        assert!(error.to_string().contains(":3"), "{error}");
    }
}
