//! A temporary hash table in a file, whose memory use is bounded. It does not survive a restart.
//!
//! Unlike `SpillMap`, it suits many millions of keys in random order: an operation is usually one read and one write at most, where a
//! copy-on-write tree would rewrite several pages for each key. It uses linear probing. All methods may block on disk I/O.

use std::io;
use std::num::NonZeroU128;

use crate::disk::error::StoreError;
use crate::disk::slot_file::{SLOT_BYTES, SlotFile};
use crate::disk::spill::SpillFolder;

const KEY_BYTES: usize = 16;
pub const VALUE_BYTES: usize = SLOT_BYTES - KEY_BYTES;
const FIRST_SLOTS: u64 = 1024;

type Value = [u8; VALUE_BYTES];
type Slot = Option<(NonZeroU128, Value)>;

/// A map from hashes to values of a fixed size. The keys must be evenly distributed.
#[derive(Debug)]
pub struct SpillTable {
    folder: SpillFolder,
    file: SlotFile,
    /// A power of two.
    slots: u64,
    len: u64,
}

impl SpillTable {
    pub fn new(folder: SpillFolder) -> Result<Self, StoreError> {
        Self::with_slots(folder, FIRST_SLOTS)
    }

    pub fn get(&mut self, key: NonZeroU128) -> Result<Option<Value>, StoreError> {
        let (_, value) = self.find(key).map_err(|error| self.folder.explain("read", &error))?;
        Ok(value)
    }

    /// Replaces the value of a key with the result of `change`. `None` stands for an absent key.
    pub fn update(&mut self, key: NonZeroU128, change: impl FnOnce(Option<Value>) -> Option<Value>) -> Result<(), StoreError> {
        if self.len >= self.slots / 4 * 3 {
            self.grow()?;
        }
        self.replace(key, change)
            .map_err(|error| self.folder.explain("write", &error))
    }

    fn with_slots(folder: SpillFolder, slots: u64) -> Result<Self, StoreError> {
        let bytes = slots * SLOT_BYTES as u64;
        if bytes > folder.map_bytes_max() {
            let error = io::Error::other(format!("a file of {} MiB would exceed limits.spill", bytes.div_ceil(1 << 20)));
            return Err(folder.explain("write", &error));
        }
        let file = SlotFile::new(folder.file()?, slots).map_err(|error| folder.explain("write", &error))?;
        Ok(Self {
            folder,
            file,
            slots,
            len: 0,
        })
    }

    fn grow(&mut self) -> Result<(), StoreError> {
        let mut larger = Self::with_slots(self.folder.clone(), self.slots * 2)?;
        let mut copy = || {
            for index in 0..self.slots {
                if let Some((key, value)) = self.read(index)? {
                    larger.replace(key, |_| Some(value))?;
                }
            }
            Ok(())
        };
        copy().map_err(|error| self.folder.explain("write", &error))?;
        *self = larger;
        Ok(())
    }

    fn replace(&mut self, key: NonZeroU128, change: impl FnOnce(Option<Value>) -> Option<Value>) -> io::Result<()> {
        let (index, old) = self.find(key)?;
        match change(old) {
            new if new == old => Ok(()),
            Some(value) => {
                self.len += u64::from(old.is_none());
                self.write(index, Some((key, value)))
            }
            None => {
                self.len -= 1;
                self.remove(index)
            }
        }
    }

    /// Empties a slot, and moves back each later entry whose probe would otherwise end at the gap.
    fn remove(&mut self, mut gap: u64) -> io::Result<()> {
        let mask = self.slots - 1;
        let mut index = (gap + 1) & mask;
        while let Some((key, value)) = self.read(index)? {
            if index.wrapping_sub(self.home(key)) & mask >= index.wrapping_sub(gap) & mask {
                self.write(gap, Some((key, value)))?;
                gap = index;
            }
            index = (index + 1) & mask;
        }
        self.write(gap, None)
    }

    /// Returns the slot that has the key, or else the free slot where it belongs.
    fn find(&mut self, key: NonZeroU128) -> io::Result<(u64, Option<Value>)> {
        let mut index = self.home(key);
        while let Some((found, value)) = self.read(index)? {
            if found == key {
                return Ok((index, Some(value)));
            }
            index = (index + 1) & (self.slots - 1);
        }
        Ok((index, None))
    }

    /// The high bits choose the slot, so that growing reads and writes the files in order.
    fn home(&self, key: NonZeroU128) -> u64 {
        (key.get() >> (u128::BITS - self.slots.ilog2())) as u64
    }

    fn read(&mut self, index: u64) -> io::Result<Slot> {
        let parse = |bytes: [u8; SLOT_BYTES]| {
            let key = NonZeroU128::new(u128::from_le_bytes(*bytes.first_chunk()?))?;
            Some((key, *bytes.last_chunk()?))
        };
        self.file.read(index).map(parse)
    }

    fn write(&mut self, index: u64, slot: Slot) -> io::Result<()> {
        let mut bytes = [0; SLOT_BYTES];
        if let Some((key, value)) = slot {
            bytes[..KEY_BYTES].copy_from_slice(&key.get().to_le_bytes());
            bytes[KEY_BYTES..].copy_from_slice(&value);
        }
        self.file.write(index, bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn table_agrees_with_a_map_through_growth_and_removals() {
        let dir = tempfile::tempdir().unwrap();
        let mut table = SpillTable::new(SpillFolder::open(dir.path()).unwrap()).unwrap();
        let mut map = HashMap::new();
        // Every fiftieth key belongs in the last slot, so that probes wrap around.
        let key = |n: u128| {
            let spread = n.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835) | 1;
            NonZeroU128::new(if n.is_multiple_of(50) { u128::MAX - n } else { spread }).unwrap()
        };
        for step in 0..30_000_u128 {
            let chosen = key(step * step / 7 % 5003);
            let value = (step % 3 != 0).then_some([step as u8; VALUE_BYTES]);
            let expected = match value {
                Some(value) => map.insert(chosen, value),
                None => map.remove(&chosen),
            };
            let change = |old| {
                assert_eq!(old, expected, "{step}");
                value
            };
            table.update(chosen, change).unwrap();
        }
        assert!(table.slots > FIRST_SLOTS);
        assert!((0..5003).all(|n| table.get(key(n)).unwrap() == map.get(&key(n)).copied()));
    }

    #[test]
    fn file_size_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        let mut table = SpillTable::new(SpillFolder::open(dir.path()).unwrap().limited_to(1 << 16)).unwrap();
        let mut keys = (1..2000_u128).filter_map(|n| NonZeroU128::new(n << 117));
        let refused = keys.find_map(|key| table.update(key, |_| Some([1; VALUE_BYTES])).err());
        assert!(refused.unwrap().to_string().contains("limits.spill"));
    }
}
