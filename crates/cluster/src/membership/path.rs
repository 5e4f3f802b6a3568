//! How packets travel between two peers.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum LinkPath {
    Udp,
    Tcp,
    /// TCP through this peer's `HTTPS_PROXY`. The other peer sees `Tcp`.
    Proxy,
}

impl LinkPath {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
