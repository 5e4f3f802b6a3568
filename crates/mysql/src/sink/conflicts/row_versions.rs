//! Stores the latest version of each row that a site has written, until the other site is known to have it.
//!
//! Used by `sink::conflicts::local_writes`. The data grows while the link is down, so it is kept in spill maps.

use bytes::{Buf, BufMut, Bytes};
use peer_flow::disk::{SpillFolder, SpillMap};
use peer_flow::error::FlowError;
use peer_replication::apply::concurrent::RowVersion;
use peer_replication::stream::{TransactionId, TransactionSet};
use peer_schema::row::{Key, Row};
use peer_schema::table::SchemaId;

/// Row versions in two generations, so that old versions can be discarded all at once, without a search.
#[derive(Debug)]
pub(crate) struct RowVersions {
    folder: SpillFolder,
    /// The two generations, newest first. Each is paired with the set of transactions whose rows it stores.
    generations: [(SpillMap, TransactionSet); 2],
}

impl RowVersions {
    pub(crate) fn new(folder: SpillFolder) -> Self {
        Self {
            generations: [(); 2].map(|()| (SpillMap::new(folder.clone()), TransactionSet::default())),
            folder,
        }
    }

    /// Records the latest version of a row. May block on disk I/O.
    pub(crate) fn put(&mut self, table: SchemaId, key: &Key, version: &RowVersion) -> Result<(), FlowError> {
        let (map, gtids) = &mut self.generations[0];
        gtids.add(&version.gtid);
        Ok(map.insert(encode_key(table, key), encode(version))?)
    }

    /// Returns the newest version of a row; `None` if none is known.
    pub(crate) fn get(&self, table: SchemaId, key: &Key) -> Result<Option<RowVersion>, FlowError> {
        let key = encode_key(table, key);
        let found = self.generations.iter().find_map(|(map, _)| map.get(&key).transpose());
        Ok(found.transpose()?.map(|bytes| decode(bytes.into())))
    }

    /// Discards the older generation if the other site has acknowledged all of its transactions.
    pub(crate) fn forget(&mut self, acknowledged: &TransactionSet) {
        if self.generations[1].1.is_subset_of(acknowledged) {
            self.generations[1] = (SpillMap::new(self.folder.clone()), TransactionSet::default());
            self.generations.swap(0, 1);
        }
    }
}

fn encode_key(table: SchemaId, key: &Key) -> Vec<u8> {
    let mut bytes = table.0.to_be_bytes().to_vec();
    for value in &key.0 {
        bytes.put_u32(value.len() as u32);
        bytes.put_slice(value);
    }
    bytes
}

/// Encodes a version with its row last. An encoded row is never empty, because it begins with its null bitmap.
fn encode(
    RowVersion {
        gtid,
        commit_us,
        row,
        is_whole,
    }: &RowVersion,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    let gtid = gtid.to_string();
    bytes.put_u64(*commit_us);
    bytes.put_u8(u8::from(*is_whole));
    bytes.put_u32(gtid.len() as u32);
    bytes.put_slice(gtid.as_bytes());
    bytes.put_slice(row.as_ref().map_or(&[], |row| &row.0));
    bytes
}

fn decode(mut bytes: Bytes) -> RowVersion {
    let commit_us = bytes.get_u64();
    let is_whole = bytes.get_u8() == 1;
    let gtid_bytes = bytes.get_u32() as usize;
    RowVersion {
        gtid: TransactionId::parse(&String::from_utf8_lossy(&bytes.split_to(gtid_bytes))).expect("`encode` wrote it"),
        commit_us,
        is_whole,
        row: (!bytes.is_empty()).then_some(Row(bytes)),
    }
}
