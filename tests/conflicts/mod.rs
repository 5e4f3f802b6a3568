//! Conflicts on the target, and two-way replication.

mod commands;
mod convergence;
mod detection;
mod origins;
mod two_way;
