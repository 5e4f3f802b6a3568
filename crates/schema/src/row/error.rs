//! The error for a column value that cannot be decoded.

/// The bytes are not a valid value of this type. The row cannot be trusted; nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("invalid value: expected {expected} bytes, found {found}")]
    Length { expected: usize, found: usize },
    /// The length is valid, but the content is not.
    #[error("invalid value: expected {0}")]
    Content(&'static str),
}

impl ValueError {
    pub(crate) fn length(expected: usize, found: usize) -> Self {
        Self::Length { expected, found }
    }
}
