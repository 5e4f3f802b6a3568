//! A caller's level of access. Each role includes the permissions of the roles before it.

use serde::{Deserialize, Serialize};

/// A role, ordered from least to most privileged. Each command declares its required role in its file under `commands`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::Display,
    strum::EnumString,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// May read anything that contains no row data: jobs, their state and history, members and metrics.
    Viewer,
    /// May also read rows, and manage jobs on databases that an admin has approved.
    Operator,
    /// May do everything, including approving new databases and managing tokens and peers.
    Admin,
}

impl Role {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
