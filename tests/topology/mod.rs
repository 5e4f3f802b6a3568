//! Sites with several servers: Group Replication, a primary with replicas, and Galera, directly and through real proxies.

mod cutover;
mod drill;
mod failover;
mod filters;
mod former_primary;
mod proxies;
mod roles;
mod site;
