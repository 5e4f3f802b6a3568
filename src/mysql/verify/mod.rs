//! `peer verify`: computes row digests on both servers, compares them and repairs differences. The decisions are in
//! `core::verify`.

pub(crate) mod comparison;
pub(crate) mod digester_pool;
pub mod limits;
mod projected_rows;
pub(crate) mod row_digest;
pub(crate) mod row_repair;
