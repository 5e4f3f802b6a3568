//! The documented interface of each release, checked against this build (docs/reference/stability.md).
//!
//! `tests/released/COMMIT/interface` holds what a release documented, and is never edited. Each test describes one part of this
//! build as `facts`, and compares them with those of every `release`. A difference that would break a user fails the test, unless
//! the `changelog` announces it.
//!
//! To add a release, run these tests on it, and copy the `.txt` files that they leave in `target/tmp/interface`. Add its
//! `openapi.json`, `job.schema.json` and examples, and list it in `release.rs`.

mod changelog;
mod command_line;
mod configuration;
mod error_codes;
mod examples;
mod facts;
mod http;
mod json_schema;
mod outputs;
mod release;
mod sites;
