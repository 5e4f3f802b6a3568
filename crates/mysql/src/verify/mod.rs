//! `peer verify`: computes row digests on both servers, compares them and repairs differences. The decisions are in
//! `peer_replication::verify`.

mod compared_table;
pub mod comparison;
mod digester_pool;
pub mod export;
mod limits;
mod projected_rows;
mod row_digest;
mod row_repair;

pub use digester_pool::DigesterPool;
