//! The client side of the MySQL protocol, where the driver does not offer it: sockets, TLS, the login, and limits on answers.

pub mod authentication;
pub mod login;
pub(crate) mod packet_socket;
pub(crate) mod public_key;
pub(crate) mod response_guard;
pub(crate) mod tls;
pub(crate) mod unix_socket;
pub(crate) mod wide_query;
