//! The last version of each row that a site has written, for as long as the other site may not have it.
//!
//! Filled and asked by `mysql::sink::conflicts::local_writes`. It grows while the link is cut, so it is kept in spill maps.

use bytes::{Buf, BufMut, Bytes};

use crate::core::apply::concurrent::RowVersion;
use crate::core::row::change::{Key, Row};
use crate::core::stream::gtid_set::{Gtid, GtidSet, SourceId};
use crate::core::table::schema::SchemaId;
use crate::flow::error::FlowError;
use crate::store::spill::SpillFolder;
use crate::store::spill_map::SpillMap;

/// Versions in two generations, so that old ones are forgotten all at once and never searched for.
#[derive(Debug)]
pub(crate) struct RowVersions {
    folder: SpillFolder,
    /// The newer generation first, each with the transactions that wrote into it.
    generations: [(SpillMap, GtidSet); 2],
}

impl RowVersions {
    pub(crate) fn new(folder: SpillFolder) -> Self {
        Self {
            generations: [(); 2].map(|()| (SpillMap::new(folder.clone()), GtidSet::default())),
            folder,
        }
    }

    /// Notes the newest version of a row. It may wait for the disk.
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

    /// Forgets the older generation if the other site has all of it.
    pub(crate) fn forget(&mut self, acknowledged: &GtidSet) {
        if self.generations[1].1.is_subset_of(acknowledged) {
            self.generations[1] = (SpillMap::new(self.folder.clone()), GtidSet::default());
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

/// The row comes last. It is never empty, since it begins with its null bitmap.
fn encode(
    RowVersion {
        gtid,
        commit_us,
        row,
        is_whole,
    }: &RowVersion,
) -> Vec<u8> {
    let mut bytes = gtid.source.uuid.to_vec();
    bytes.put_u64(gtid.number);
    bytes.put_u64(*commit_us);
    bytes.put_u8(u8::from(*is_whole));
    bytes.put_u32(gtid.source.tag.len() as u32);
    bytes.put_slice(gtid.source.tag.as_bytes());
    bytes.put_slice(row.as_ref().map_or(&[], |row| &row.0));
    bytes
}

fn decode(mut bytes: Bytes) -> RowVersion {
    let (uuid, number, commit_us) = (bytes.get_u128().to_be_bytes(), bytes.get_u64(), bytes.get_u64());
    let (is_whole, tag_bytes) = (bytes.get_u8() == 1, bytes.get_u32() as usize);
    let tag = String::from_utf8_lossy(&bytes.split_to(tag_bytes)).into_owned();
    RowVersion {
        gtid: Gtid {
            source: SourceId { uuid, tag },
            number,
        },
        commit_us,
        is_whole,
        row: (!bytes.is_empty()).then_some(Row(bytes)),
    }
}
