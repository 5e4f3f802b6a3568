//! The ways in which a record can fail to hold a value, and the risks with which a job accepts them.

use peer_replication::diagnostic::Action;
use peer_replication::job::Risk;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    #[error("a value of 2^63 or above, which `unsigned = \"long\"` would write as a negative number")]
    LargeUnsigned,
    #[error("a value with more digits than `decimal = \"double\"` can hold")]
    DecimalDigits,
    #[error("a zero or invalid date, which the `time` mode cannot hold")]
    InvalidDate,
    #[error("text that is not valid in its character set")]
    InvalidText,
    #[error("a value other than 0 and 1, which `tinyint1_as_bool` would write as `true`")]
    NotBoolean,
}

impl Loss {
    /// Returns the risk with which a job accepts this loss. In a key, most losses can give two rows the same record key.
    pub(super) fn risk(self, is_in_key: bool) -> Risk {
        if is_in_key && self != Self::LargeUnsigned {
            Risk::SharedKeys
        } else {
            Risk::LossyValues
        }
    }

    pub(super) fn fix(self, risk: Risk) -> Action {
        let setting = match self {
            Self::LargeUnsigned => "unsigned = \"number\"",
            Self::DecimalDigits => "decimal = \"string\"",
            Self::InvalidDate => "time = \"string\"",
            Self::NotBoolean => "tinyint1_as_bool = false",
            Self::InvalidText => {
                return Action::edit_job(format!("add \"{risk}\" to `accept`")).note("Invalid bytes then become U+FFFD.");
            }
        };
        change_mode(setting, risk)
    }
}

/// Returns the advice to choose another encoding, which makes the job publish the affected rows again.
pub(super) fn change_mode(setting: &str, risk: Risk) -> Action {
    Action::edit_job(format!("set `{setting}` in [sink.debezium]"))
        .note(format!("Consumers must then read that form. Or add \"{risk}\" to `accept`."))
}
