//! Wires a peer together: clock and randomness enter here.
//!
//! Top to bottom: configuration, key, store, endpoint, listeners, gossip, actors, ready; then it waits for SIGTERM or `leave` and takes
//! everything down in the opposite order. Holds no decision.

mod certificate;
mod components;
pub(crate) mod flags;
pub(crate) mod joining;
mod key_file;
mod known_peers;
mod own_address;
mod parts;
mod socket;
mod systemd;

use std::process;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nix::sys::resource::{Resource, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::actors::ports::{Clock, Ports};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::config::cluster::Config;
use crate::core::supervision::PeerStage;
use crate::gossip::keys::Leaving;
use crate::mysql::credentials;
use crate::node::components::LoopGroup;
use crate::node::flags::NodeFlags;
use crate::node::parts::{Listeners, Parts};
use crate::store::run_file::RunFile;
use crate::telemetry::log;
use crate::telemetry::log_format::LogFormat;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::terminal;
use crate::transport::error::own_revocation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// `peer start`: makes a key in data_dir when there is none.
    Start,
    /// `peer join`: needs a key and a member.
    Join {
        /// `--seed`; cluster.toml may have more.
        seeds: Vec<String>,
    },
}

/// How long others may take to have the tasks of a peer that ends. Sinks end by themselves, so this is for a source
/// whose sink is elsewhere; who stops a peer waits for it.
const END_HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// The same for `leave`: the operator who asked wants the tasks moved, not the process gone.
const LEAVE_HAND_OVER_MAX: Duration = Duration::from_secs(30);

/// How long the listeners may take to finish the requests in hand.
const LISTENERS_TIME_MAX: Duration = Duration::from_secs(3);

/// Runs a peer until it is asked to leave.
///
/// # Errors
/// Everything that keeps it from starting, and a component that failed for good while it ran.
pub(crate) fn run(mode: &Mode, flags: &NodeFlags) -> Result<(), CommandError> {
    start_log(flags.log)?;
    std::panic::set_hook(Box::new(log_panic));
    if let Err(error) = disable_core_dumps() {
        warn!(%error, "core dumps were not fully turned off");
    }
    let config = parts::read_config(mode, flags)?;
    credentials::keep_in(config.secrets.clone());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| CommandError::local("runtime", &error.to_string(), "threads for the peer", "free some resources"))?;
    let ended = runtime.block_on(run_config(config, mode, flags));
    log::flush();
    ended
}

/// Flags over environment over file over defaults, as a peer with these flags would start.
///
/// # Errors
/// Everything that is wrong with them.
pub(crate) fn read_config(flags: &NodeFlags) -> Result<Config, CommandError> {
    parts::read_config(&Mode::Start, flags)
}

/// A message that was put together at run time may quote a row, so only a constant one is logged.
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
    // Linux ignores the limit where it pipes dumps to a program. With this filter such a dump holds no memory (core(5)).
    std::fs::write("/proc/self/coredump_filter", "0")
}

fn start_log(format: LogFormat) -> Result<(), CommandError> {
    let refused = |error: log::LogError| {
        CommandError::local(
            "PEER_LOG",
            &error.to_string(),
            "a filter such as `info`",
            "correct or unset it",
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
    let parts = Parts::start(&config, mode, &listeners, &ports).await?;
    if let Mode::Join { .. } = mode {
        let joined = joining::await_member(parts.me.endpoint(), &config.seeds).await;
        joined.map_err(CommandError::failed)?;
    }
    let run_file = listeners.run_file(&parts);
    let served = listeners.serve(&parts, &config, metrics)?;
    parts.supervisor.enter(PeerStage::Serving).await;
    write_run_file(&config, &run_file)?;
    match flags.log {
        LogFormat::Json => info!(peer = %config.name, address = %run_file.peer, "ready"),
        LogFormat::Text => terminal::talk_line(&format!(
            "peer {} ready peer={} admin={} http={}",
            config.name, run_file.peer, run_file.admin, run_file.http
        )),
    }

    systemd::notify(systemd::READY);
    let outcome = wait_for_end(&parts).await;
    systemd::notify(systemd::STOPPING);
    parts.supervisor.enter(PeerStage::HandingOver).await;
    let leaving = match &outcome {
        Ok(End::Restart) => Leaving::Restart,
        Ok(End::HandOver(limit, leaving)) => {
            parts.hand_over(*limit).await;
            *leaving
        }
        Err(_) => parts.leaving_unasked(),
    };
    leave(parts, &config, served, leaving).await;
    outcome.map(drop)
}

fn write_run_file(config: &Config, run_file: &RunFile) -> Result<(), CommandError> {
    run_file
        .write(&config.data_dir)
        .map_err(|error| CommandError::failed(error.fault()))
}

enum End {
    /// Give the tasks away; they may take this long to move.
    HandOver(Duration, Leaving),
    /// Stop them; they wait for the next start.
    Restart,
}

/// Waits for SIGTERM, SIGINT or `leave`, for its revocation, or for a component to fail for good.
async fn wait_for_end(parts: &Parts) -> Result<End, CommandError> {
    let failed = |error: std::io::Error| CommandError::local("signals", &error.to_string(), "signal handlers", "report this");
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let end = tokio::select! {
        _ = terminate.recv() => End::HandOver(END_HAND_OVER_MAX, parts.leaving_unasked()),
        _ = interrupt.recv() => End::HandOver(END_HAND_OVER_MAX, parts.leaving_unasked()),
        leaving = parts.leave_asked() => match leaving {
            Leaving::ForGood | Leaving::Unplanned => End::HandOver(LEAVE_HAND_OVER_MAX, leaving),
            Leaving::Restart => End::Restart,
        },
        // Else it would go on alone with the jobs whose two databases it reaches.
        () = parts.me.endpoint().revocations().shut_out() => return Err(CommandError::failed(own_revocation())),
        fault = parts.found_cloned() => return Err(CommandError::failed(fault)),
        component = parts.supervisor.failure() => {
            let found = format!("the component `{component}` failed; see the log");
            return Err(CommandError::local("peer", &found, "a peer that runs", "start it again; its state is on disk"));
        }
    };
    info!("asked to leave");
    // A second signal ends the process at once, whatever is still being finished.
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

/// Takes the peer down: tasks first, so that fences are released; then listeners, gossip and the endpoint.
async fn leave(parts: Parts, config: &Config, served: LoopGroup, leaving: Leaving) {
    parts.stop_tasks(leaving).await;
    if let Err(error) = parts.me.membership().leave(leaving).await {
        warn!(%error, "the other peers were not notified that this peer leaves");
    }
    if timeout(LISTENERS_TIME_MAX, served.stop()).await.is_err() {
        warn!("requests in hand were cut");
    }
    parts.me.membership().shutdown().await;
    parts.me.endpoint().shutdown().await;
    if let Err(error) = RunFile::remove(&config.data_dir) {
        warn!(%error, "run.json was not removed");
    }
    // A socket without a peer would only be tried in vain.
    drop(std::fs::remove_file(config.socket()));
    info!("left");
}
