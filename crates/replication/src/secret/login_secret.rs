//! What a peer tells the cluster's admins about a secret that a new job could use.

use serde::{Deserialize, Serialize};

use crate::secret::policy::SecretUse;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoginSecret {
    pub name: String,
    /// The databases that may receive the password, as `HOST:PORT`.
    pub endpoints: Vec<String>,
    /// `read`, `write` or both.
    pub uses: Vec<SecretUse>,
}
