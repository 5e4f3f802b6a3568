//! The repository itself: the structure of the code, the documentation and the test servers.

mod error_pages;
mod nextest_config;
pub mod reference;
mod stopping_codes;
mod test_servers;
mod tidy;
