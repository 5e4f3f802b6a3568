//! Which secrets a machine holds, and what they may be used for. No password appears here.

mod inventory;
mod policy;

pub use inventory::SecretInventory;
pub use policy::{SecretPolicy, SecretUse};
