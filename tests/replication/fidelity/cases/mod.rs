//! All cases, one file per topic.

mod ddl;
mod dml;
mod foreign_keys;
mod images;
mod json;
mod keys;
mod temporal;
mod texts;
mod types;

use crate::replication::fidelity::case::Case;

pub fn all() -> Vec<Case> {
    [
        foreign_keys::cases(),
        images::cases(),
        types::cases(),
        temporal::cases(),
        texts::cases(),
        json::cases(),
        keys::cases(),
        dml::cases(),
        ddl::cases(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
