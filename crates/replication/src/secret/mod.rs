//! Which secrets a machine holds, and what they may be used for. No password appears here.

mod secret_inventory;
mod secret_policy;

pub use secret_inventory::SecretInventory;
pub use secret_policy::{SecretPolicy, SecretUse};
