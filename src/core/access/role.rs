//! What a caller may do. Each role may do what the ones before it may.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A role, the least first. Which command needs which one is declared in the command's file (`commands`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Reads what holds no rows: jobs, their state and history, members, metrics.
    Viewer,
    /// Acts on jobs whose databases an admin let in, and reads rows.
    Operator,
    /// Everything: new databases, tokens, peers.
    Admin,
}

impl Role {
    /// All of them, the least first.
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Admin];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
