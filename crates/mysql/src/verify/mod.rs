//! `peer verify`: computes row digests on both servers, compares them and repairs differences. The decisions are in
//! `peer_replication::verify`.

pub mod comparison;
pub mod digester_pool;
pub mod limits;
mod projected_rows;
pub mod row_digest;
pub mod row_repair;
