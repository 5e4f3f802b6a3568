//! Moving applications and jobs to another server: `peer switch`, failover and database groups.

mod failover;
mod groups;
mod moves;
mod process_list;
mod switch;
