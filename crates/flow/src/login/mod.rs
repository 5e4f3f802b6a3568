//! What a login to any kind of server needs: this machine's secrets, and the verification of certificates.

pub mod credentials;
pub mod login_checks;
pub mod secrets;
pub mod server_trust;
pub mod verifier;
