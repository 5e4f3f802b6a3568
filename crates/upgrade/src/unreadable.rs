//! The error of every migration.

/// Stored data that this version can neither read nor convert. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// A later release wrote it.
    #[error("format {found}, but this version of peer reads the formats up to {supported}")]
    Newer { found: u64, supported: u64 },
    /// It has the shape of no release. `reason` quotes no stored value, which could be a password.
    #[error("{object} cannot be read: {reason}")]
    Damaged { object: String, reason: String },
    /// The source may be read-only, and only the release that began the switch knows how to continue.
    #[error("an older version of peer has not finished the switch of job {job}")]
    UnfinishedSwitch { job: String },
}

impl Unreadable {
    pub fn damaged(object: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Damaged {
            object: object.into(),
            reason: reason.into(),
        }
    }

    /// Describes an error of the JSON decoder. Only the name of a missing field is safe to quote.
    pub fn json(object: impl Into<String>, error: &serde_json::Error) -> Self {
        let message = error.to_string();
        if message.starts_with("missing field") {
            return Self::damaged(object, message);
        }
        Self::damaged(object, "its JSON is invalid, or has an unexpected value")
    }

    /// # Errors
    /// `found` is later than `supported`.
    pub fn check_format(found: u64, supported: u64) -> Result<(), Self> {
        if found > supported {
            return Err(Self::Newer { found, supported });
        }
        Ok(())
    }
}
