//! Shared fixtures: real servers, real peers, and waiting for conditions instead of hoping.
//!
//! nextest runs each test in a process of its own. The tests of a group share a source and a target (`servers`), and each test has its
//! own schemas. A guard process stops everything that a test has started, also after a panic or a kill (`guard`).

#![allow(dead_code, clippy::unwrap_used)]

pub mod accounts;
pub mod broker;
pub mod builder;
pub mod cluster;
pub mod compare;
pub mod consumer;
pub mod control_clock;
pub mod copy;
pub mod emulated_link;
pub mod endpoint;
pub mod fake_server;
pub mod firewall;
pub mod gossip_node;
pub mod guard;
pub mod hostile_settings;
pub mod job;
pub mod kafka;
pub mod line;
pub mod listener;
pub mod log;
pub mod metrics;
pub mod parallel;
pub mod peers;
pub mod process_list;
pub mod programs;
pub mod random;
pub mod receivers;
pub mod relay;
pub mod schema;
pub mod servers;
pub mod sink;
pub mod sites;
pub mod standby;
pub mod target;
pub mod traffic;
pub mod wait;
pub mod writer;
