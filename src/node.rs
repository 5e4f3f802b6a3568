//! Assembles and runs a peer. The real clock and random number source are injected here.
//!
//! The startup order is configuration, key, store, endpoint, listeners, gossip and actors. The peer then reports ready, waits for
//! SIGTERM or `leave`, and shuts down in reverse order. This module contains no decision logic.

mod certificate;
mod components;
pub(crate) mod embedded;
pub(crate) mod flags;
pub(crate) mod joining;
mod key_file;
mod known_peers;
mod own_address;
mod socket;
mod startup;
mod systemd;

use std::path::Path;
use std::process;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nix::sys::resource::{Resource, setrlimit};
use peer_cluster::supervision::PeerStage;
use peer_flow::metrics::Metrics;
use peer_mysql::connector::Connector;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::actors::ports::{Clock, Ports};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::config::cluster::Config;
use crate::gossip::keys::Departure;
use crate::node::components::LoopGroup;
use crate::node::flags::NodeFlags;
use crate::node::startup::{Listeners, RunningNode};
use crate::store::run_file::RunFile;
use crate::telemetry::log_format::LogFormat;
use crate::telemetry::{log, terminal};
use crate::transport::error::own_revocation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// `peer start`: generates a cluster key in `data_dir` if there is none.
    Start,
    /// `peer join`: requires an existing cluster key and a seed.
    Join {
        /// The addresses from `--seed`. More seeds may be listed in cluster.toml.
        seeds: Vec<String>,
    },
}

/// How long a peer waits for its tasks to move after it receives a stop signal. Sinks stop on their own, so this matters only for
/// source tasks whose sink runs elsewhere. The wait is short because it delays the shutdown.
const END_HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// How long `peer node leave` waits for the tasks to move. It is longer, because the operator cares more about the handover than
/// about a quick exit.
const LEAVE_HAND_OVER_MAX: Duration = Duration::from_secs(30);

/// How long the listeners may take to finish in-flight requests at shutdown.
const LISTENERS_TIMEOUT: Duration = Duration::from_secs(3);

const UNUSED_CONFIG: &str = "ignoring cluster.toml in the current directory; to use it, add --config cluster.toml";

/// Runs a peer until it is asked to leave.
///
/// # Errors
/// The peer could not start, or a component failed permanently while it was running.
pub(crate) fn run(mode: &Mode, flags: &NodeFlags) -> Result<(), CommandError> {
    start_log(flags.log)?;
    std::panic::set_hook(Box::new(log_panic));
    if let Err(error) = disable_core_dumps() {
        warn!(%error, "cannot fully disable core dumps");
    }
    warn_unused_config(flags);
    let config = startup::read_config(mode, flags)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| {
        CommandError::local(
            "runtime",
            &error.to_string(),
            "worker threads that can be started",
            "free some resources",
        )
    })?;
    let ended = runtime.block_on(run_config(config, mode, flags));
    log::flush();
    ended
}

/// Reads the configuration that a peer would start with. In order of precedence: flags, environment, cluster.toml, defaults.
///
/// # Errors
/// The configuration is invalid. The error lists all problems.
pub(crate) fn read_config(flags: &NodeFlags) -> Result<Config, CommandError> {
    startup::read_config(&Mode::Start, flags)
}

/// Tells the user if the current directory has a cluster.toml that is not being used. The file is never read implicitly, because
/// anyone who can write to that directory could then make the peer run an alert command.
fn warn_unused_config(flags: &NodeFlags) {
    if flags.config_path().is_some() || !Path::new("cluster.toml").is_file() {
        return;
    }
    match flags.log {
        LogFormat::Json => info!("{UNUSED_CONFIG}"),
        LogFormat::Text => terminal::eprint_line(UNUSED_CONFIG),
    }
}

/// Logs a panic. Its message is included only if it is a constant, because a formatted message may contain row data.
fn log_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let place = panic.location().map(ToString::to_string);
    tracing::error!(
        reason = place,
        error = panic.payload().downcast_ref::<&str>(),
        "a thread panicked"
    );
    log::flush();
}

/// Keeps passwords, keys and rows out of core files.
fn disable_core_dumps() -> std::io::Result<()> {
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    // Linux ignores the core size limit when dumps are piped to a program. This filter excludes all memory from such a dump
    // (core(5)).
    std::fs::write("/proc/self/coredump_filter", "0")
}

fn start_log(format: LogFormat) -> Result<(), CommandError> {
    let refused = |error: log::LogError| {
        CommandError::local(
            "PEER_LOG",
            &error.to_string(),
            "a log filter such as `info`",
            "correct or unset the variable",
        )
    };
    log::init(std::env::var("PEER_LOG").ok().as_deref(), format).map_err(refused)
}

fn ports() -> Ports {
    Ports {
        clock: Clock::new(SystemTime::now),
        random: Arc::new(rand::random::<u64>),
    }
}

async fn run_config(config: Config, mode: &Mode, flags: &NodeFlags) -> Result<(), CommandError> {
    let ports = ports();
    let metrics =
        Metrics::install().map_err(|error| CommandError::local("metrics", &error.to_string(), "one recorder", "report this"))?;
    let listeners = Listeners::bind(&config).await?;
    let connector = Connector::new(config.secrets.clone());
    let parts = RunningNode::start(&config, connector, mode, Some(&listeners), &ports).await?;
    if let Mode::Join { .. } = mode {
        let joined = joining::await_member(&parts.me, &config.seeds).await;
        joined.map_err(CommandError::failed)?;
    }
    let run_file = listeners.run_file(&parts);
    let served = listeners.serve(&parts, &config, metrics)?;
    parts.supervisor.enter(PeerStage::Serving).await;
    write_run_file(&config, &run_file)?;
    match flags.log {
        LogFormat::Json => info!(peer = %config.name, address = %run_file.peer, "ready"),
        LogFormat::Text => terminal::eprint_line(&format!(
            "peer {} ready peer={} admin={} http={}",
            config.name, run_file.peer, run_file.admin, run_file.http
        )),
    }

    systemd::notify(systemd::READY);
    let outcome = wait_for_end(&parts).await;
    systemd::notify(systemd::STOPPING);
    parts.supervisor.enter(PeerStage::HandingOver).await;
    let leaving = match &outcome {
        Ok(End::Restart) => Departure::Restart,
        Ok(End::HandOver(limit, leaving)) => {
            parts.hand_over(*limit).await;
            *leaving
        }
        Err(_) => parts.default_departure(),
    };
    leave(parts, &config, served, leaving).await;
    outcome.map(drop)
}

fn write_run_file(config: &Config, run_file: &RunFile) -> Result<(), CommandError> {
    run_file
        .write(&config.data_dir)
        .map_err(|error| CommandError::failed(error.diagnostic()))
}

enum End {
    /// Hand the tasks over to other peers, and wait up to this long for them to move.
    HandOver(Duration, Departure),
    /// Stop the tasks without a handover. They resume when this peer restarts.
    Restart,
}

/// Waits for SIGTERM, SIGINT, `peer node leave`, the revocation of this peer, or the permanent failure of a component.
async fn wait_for_end(parts: &RunningNode) -> Result<End, CommandError> {
    let failed = |error: std::io::Error| CommandError::local("signals", &error.to_string(), "signal handlers", "report this");
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let end = tokio::select! {
        _ = terminate.recv() => End::HandOver(END_HAND_OVER_MAX, parts.default_departure()),
        _ = interrupt.recv() => End::HandOver(END_HAND_OVER_MAX, parts.default_departure()),
        leaving = parts.leave_requested() => match leaving {
            Departure::Permanent | Departure::Unplanned => End::HandOver(LEAVE_HAND_OVER_MAX, leaving),
            Departure::Restart => End::Restart,
        },
        // A revoked peer must exit. Otherwise it would keep running any job for which it can reach both the source and the
        // target.
        () = parts.me.endpoint().revocations().revoked() => return Err(CommandError::failed(own_revocation())),
        fault = parts.clone_detected() => return Err(CommandError::failed(fault)),
        component = parts.supervisor.failure() => {
            let found = format!("the component `{component}` failed; see the log");
            return Err(CommandError::local("peer", &found, "a running peer", "start the peer again; its state is saved on disk"));
        }
    };
    info!("asked to leave");
    // A second signal exits the process immediately, without finishing the shutdown.
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        log::flush();
        process::exit(i32::from(CommandErrorKind::Interrupted.exit_code()));
    });
    Ok(end)
}

/// Shuts the peer down: first the tasks, so that their fences are released, and then the listeners, gossip and the endpoint.
async fn leave(parts: RunningNode, config: &Config, served: LoopGroup, leaving: Departure) {
    parts.stop_tasks(leaving).await;
    if let Err(error) = parts.me.membership().leave(leaving).await {
        warn!(error = %error.one_line(), "cannot notify the other peers that this peer is leaving");
    }
    if timeout(LISTENERS_TIMEOUT, served.stop()).await.is_err() {
        warn!("requests in progress were aborted");
    }
    parts.me.membership().shutdown().await;
    parts.me.endpoint().shutdown().await;
    if let Err(error) = RunFile::remove(&config.data_dir) {
        warn!(%error, "cannot remove run.json");
    }
    // Remove the socket file, so that commands do not try to connect to a peer that has stopped.
    drop(std::fs::remove_file(config.socket()));
    info!("left");
}
