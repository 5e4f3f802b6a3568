//! A temporary file of fixed-size slots, behind a write-back cache of bounded size.
//!
//! `SpillTable` keeps its entries here. A small table never leaves the cache, and a large one grows without a system call per key.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

pub(super) const SLOT_BYTES: usize = 40;
/// The number of slots that are read and written at once. A probe rarely needs more while a quarter of the slots are free.
const PAGE_SLOTS: u64 = 16;
const PAGE_BYTES: u64 = PAGE_SLOTS * SLOT_BYTES as u64;
/// About 10 MiB, which holds a table of 196,000 keys.
const CACHED_PAGES_MAX: u64 = 1 << 14;

type SlotBytes = [u8; SLOT_BYTES];

#[derive(Debug)]
struct Page {
    number: u64,
    is_dirty: bool,
    slots: [SlotBytes; PAGE_SLOTS as usize],
}

#[derive(Debug)]
pub(super) struct SlotFile {
    file: File,
    /// Page `n` can only be at the index `n % cache.len()`.
    cache: Vec<Page>,
}

impl SlotFile {
    /// Fills an empty file with `slots` slots of zeros.
    pub(super) fn new(file: File, slots: u64) -> io::Result<Self> {
        let pages = slots.div_ceil(PAGE_SLOTS);
        file.set_len(pages * PAGE_BYTES)?;
        // Read-ahead creates large folios, and ext4 then visits each of their blocks for every small write.
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM)?;
        let empty = |number| Page {
            number,
            is_dirty: false,
            slots: [[0; SLOT_BYTES]; _],
        };
        Ok(Self {
            file,
            cache: (0..pages.min(CACHED_PAGES_MAX)).map(empty).collect(),
        })
    }

    pub(super) fn read(&mut self, index: u64) -> io::Result<SlotBytes> {
        Ok(self.page(index / PAGE_SLOTS)?.slots[(index % PAGE_SLOTS) as usize])
    }

    pub(super) fn write(&mut self, index: u64, slot: SlotBytes) -> io::Result<()> {
        let page = self.page(index / PAGE_SLOTS)?;
        page.slots[(index % PAGE_SLOTS) as usize] = slot;
        page.is_dirty = true;
        Ok(())
    }

    fn page(&mut self, number: u64) -> io::Result<&mut Page> {
        let index = number as usize % self.cache.len();
        let page = &mut self.cache[index];
        if page.number != number {
            if page.is_dirty {
                self.file.write_all_at(page.slots.as_flattened(), page.number * PAGE_BYTES)?;
            }
            let mut slots = [[0; SLOT_BYTES]; _];
            self.file.read_exact_at(slots.as_flattened_mut(), number * PAGE_BYTES)?;
            *page = Page {
                number,
                is_dirty: false,
                slots,
            };
        }
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_survive_their_eviction() {
        let slots = CACHED_PAGES_MAX * PAGE_SLOTS * 3;
        let mut file = SlotFile::new(tempfile::tempfile().unwrap(), slots).unwrap();
        let value = |index: u64| [if index.is_multiple_of(7) { (index % 251) as u8 } else { 0 }; SLOT_BYTES];
        for index in (0..slots).step_by(7) {
            file.write(index, value(index)).unwrap();
        }
        assert!((0..slots).all(|index| file.read(index).unwrap() == value(index)));
    }
}
