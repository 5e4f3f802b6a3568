//! Which secrets a machine holds, and what they may be used for. No password appears here.

mod inventory;
mod login_secret;
mod policy;

pub use inventory::SecretInventory;
pub use login_secret::LoginSecret;
pub use policy::{SecretPolicy, SecretUse};
