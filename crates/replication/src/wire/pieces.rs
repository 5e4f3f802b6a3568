//! Splits a batch that is longer than a frame into several frames, and reassembles it.
//!
//! Only a batch with a single huge row exceeds a frame. `actors::source::sender` and `actors::sink::receiver` use this together with
//! `batch`.

use bytes::Bytes;

use crate::wire::error::WireError;
use crate::wire::frame::{DATA, DATA_BYTES_MAX, DATA_PIECE, Frame};

/// Size of a piece in bytes. It is small enough that frames keep arriving regularly even on a slow link.
const PIECE_BYTES: usize = 1024 * 1024;

/// Returns the frames for a batch: a single frame if the batch fits, and otherwise one frame per piece.
pub fn frames(body: Bytes) -> impl Iterator<Item = Frame> {
    let mut rest = Some(body);
    std::iter::from_fn(move || {
        let mut body = rest.take()?;
        if body.len() <= DATA_BYTES_MAX {
            return Some(Frame { kind: DATA, body });
        }
        rest = Some(body.split_off(PIECE_BYTES));
        Some(Frame { kind: DATA_PIECE, body })
    })
}

/// Reassembles a batch from its pieces.
#[derive(Debug)]
pub struct Pieces {
    held: Vec<u8>,
    bytes_max: usize,
}

impl Pieces {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            held: Vec::new(),
            bytes_max,
        }
    }

    /// Adds a frame of a batch, and returns the body after the last frame.
    ///
    /// # Errors
    /// [`WireError::TooLong`] if the pieces exceed the size limit.
    pub fn push(&mut self, frame: Frame) -> Result<Option<Bytes>, WireError> {
        let is_last = frame.kind == DATA;
        if self.held.is_empty() && is_last {
            return Ok(Some(frame.body));
        }
        WireError::check_length("a batch", self.held.len() + frame.body.len(), self.bytes_max)?;
        self.held.extend_from_slice(&frame.body);
        Ok(is_last.then(|| std::mem::take(&mut self.held).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_body_splits_and_reassembles() {
        for length in [0, 5, DATA_BYTES_MAX, DATA_BYTES_MAX + 1, 2 * DATA_BYTES_MAX + 7] {
            let mut body = (0..251).collect::<Vec<u8>>().repeat(length / 251 + 1);
            body.truncate(length);
            let body = Bytes::from(body);
            let mut pieces = Pieces::new(usize::MAX);
            let mut found = Vec::new();
            for frame in frames(body.clone()) {
                assert!(frame.header().is_ok(), "{length} bytes: a frame of {}", frame.body.len());
                found.extend(pieces.push(frame).expect("within the limit"));
            }
            assert!(found == [body], "{length} bytes");
        }
    }

    #[test]
    fn oversized_batch_is_rejected() {
        let piece = |kind| Frame {
            kind,
            body: Bytes::from_static(&[1; 60]),
        };
        let mut pieces = Pieces::new(100);
        assert_eq!(pieces.push(piece(DATA_PIECE)), Ok(None));
        assert!(matches!(pieces.push(piece(DATA)), Err(WireError::TooLong { found: 120, .. })));
    }
}
