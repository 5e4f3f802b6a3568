//! Promise P25: what a released commit stored opens in this build. The archives are described in tests/released/README.md.

mod archive;
mod kept_data;
mod raw_store;
mod refusals;
mod released_builds;
mod released_peer;
