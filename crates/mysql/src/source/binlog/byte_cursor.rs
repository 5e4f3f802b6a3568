//! Reads the fields of a binlog event, with bounds checks.

/// Reads forward through bytes. Its methods return `None` if the bytes end too soon.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ByteCursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> ByteCursor<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        &self.bytes[self.at..]
    }

    pub(crate) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let taken = self.rest().get(..length)?;
        self.at += length;
        Some(taken)
    }

    pub(crate) fn skip(&mut self, length: usize) -> Option<()> {
        self.take(length).map(drop)
    }

    /// Reads a little-endian integer of the given width, at most 8 bytes.
    pub(crate) fn uint(&mut self, bytes: usize) -> Option<usize> {
        let raw = self.take(bytes)?;
        Some(raw.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte)))
    }

    /// A length-encoded number of the client protocol.
    pub(crate) fn packed(&mut self) -> Option<usize> {
        match self.uint(1)? {
            0xfb | 0xff => None,
            0xfc => self.uint(2),
            0xfd => self.uint(3),
            0xfe => self.uint(8),
            small => Some(small),
        }
    }
}
