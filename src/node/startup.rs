//! Builds the parts of a running peer, in order, from its configuration.
//!
//! Used only by `node`. A failing step reports the cause and leaves nothing partially started.

use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use peer_cluster::ownership::FirstSync;
use peer_cluster::supervision::PeerStage;
use peer_flow::disk::{RelayFolder, SpillFolder};
use peer_flow::metrics::Metrics;
use peer_mysql::connector::Connector;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{Generation, JobName, NodeId};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::actors::access::audit_log::AuditLog;
use crate::actors::access::exchange::SharedAccess;
use crate::actors::access::revocations::Revocations;
use crate::actors::access::tokens::Tokens;
use crate::actors::handle::{PeerArgs, PeerHandle};
use crate::actors::incoming;
use crate::actors::job_table::broadcast;
use crate::actors::job_table::table::{JobTable, JobTableArgs};
use crate::actors::peer::JobActors;
use crate::actors::peer_context::{PeerContext, PeerContextArgs};
use crate::actors::placement::reach::Prober;
use crate::actors::ports::Ports;
use crate::actors::supervisor::Supervisor;
use crate::api::connection::ListenSocket;
use crate::api::local_callers::LocalCallers;
use crate::api::{http, nomad, shell};
use crate::commands::CommandRunner;
use crate::commands::error::CommandError;
use crate::config::cluster::{Config, load_cluster};
use crate::config::flags::{Override, Overrides};
use crate::gossip::attributes;
use crate::gossip::keys::{Departure, Profile};
use crate::gossip::local_member::MembershipConfig;
use crate::gossip::membership::{GOSSIP_INTERVAL, Membership};
use crate::gossip::runner::GOSSIP_COMPONENT;
use crate::node::components::{self, LoopGroup, shared_state};
use crate::node::flags::NodeFlags;
use crate::node::{Mode, certificate, known_peers, own_address, socket};
use crate::store::access_store::AccessStore;
use crate::store::database::Store;
use crate::store::run_file::RunFile;
use crate::store::upgrade_data_dir;
use crate::telemetry::terminal;
use crate::transport::config::EndpointConfig;
use crate::transport::endpoint::{Endpoint, IncomingStreams};
use crate::transport::https::HttpsCertificate;
use crate::transport::key::ClusterKey;
use crate::transport::key_faults;

/// How long the background loops may take to stop.
const LOOPS_TIMEOUT: Duration = Duration::from_secs(8);

/// Timeout at shutdown for writing the last job table changes to disk (1 s) and pushing them to the other peers (1.5 s).
const BROADCAST_TIMEOUT: Duration = Duration::from_millis(2500);

fn refuse(fault: Diagnostic) -> CommandError {
    CommandError::failed(fault)
}

fn not_started(error: impl std::fmt::Display) -> CommandError {
    CommandError::local("peer", &error.to_string(), "all components to start", "report this as a bug")
}

/// Reads the configuration. In order of precedence: flags, environment, cluster.toml, defaults.
pub(super) fn read_config(mode: &Mode, flags: &NodeFlags) -> Result<Config, CommandError> {
    let environment = Overrides::from_env(|name| std::env::var(name).ok());
    let overrides = overrides_of(flags, mode).with_fallback(environment);
    let config = load_cluster(flags.config_path().as_deref(), &overrides).map_err(CommandError::failed)?;
    if matches!(mode, Mode::Join { .. }) && config.seeds.is_empty() {
        return Err(CommandError::usage(
            "`join`",
            "no seed address",
            "`peer join --seed HOST[:PORT]`, or `seeds` under [cluster] in cluster.toml",
            "specify any cluster member as the seed; to start the first peer of a cluster, use `peer start`",
        ));
    }
    Ok(config)
}

fn overrides_of(flags: &NodeFlags, mode: &Mode) -> Overrides {
    let one = |name: &str, text: &Option<String>| text.as_ref().map(|text| Override::flag(name, text));
    let path = |name: &str, path: &Option<std::path::PathBuf>| {
        path.as_ref().map(|path| Override::flag(name, path.display().to_string()))
    };
    let seeds = match mode {
        Mode::Start => Vec::new(),
        Mode::Join { seeds } => seeds.iter().map(|seed| Override::flag("seed", seed)).collect(),
    };
    Overrides {
        name: one("name", &flags.name),
        datacenter: one("datacenter", &flags.datacenter),
        class: one("class", &flags.class),
        meta: flags
            .meta
            .iter()
            .map(|(key, value)| Override::flag("meta", format!("{key}={value}")))
            .collect(),
        data_dir: path("data-dir", &flags.data_dir),
        listen: one("listen", &flags.listen),
        advertise: one("advertise", &flags.advertise),
        admin: one("admin", &flags.admin),
        http: one("http", &flags.http),
        nomad: one("nomad", &flags.nomad),
        key_file: path("key-file", &flags.key_file),
        seeds,
    }
}

/// Reads the cluster key. `peer start` generates one if no key file was specified and none exists.
fn read_key(config: &Config, mode: &Mode) -> Result<ClusterKey, CommandError> {
    let path: &Path = &config.key_file;
    if path.exists() {
        return ClusterKey::load(path).map_err(refuse);
    }
    if *mode == Mode::Start && config.is_key_file_default {
        let made = ClusterKey::generate().and_then(|key| key.save(path).map(|()| key));
        let key = made.map_err(refuse)?;
        terminal::eprint_line(&format!(
            "created a new cluster key: {} (copy it to every peer that will join)",
            path.display()
        ));
        return Ok(key);
    }
    Err(refuse(Diagnostic::new(
        ErrorCode::KeyFileMissing,
        format!("key file {}", path.display()),
        "no such file",
        "the cluster key",
        "copy cluster.key from a cluster member, or specify its path with --key-file",
    )))
}

/// The TCP listeners. They are bound early, so that a port that is in use is reported immediately.
pub(super) struct Listeners {
    admin: TcpListener,
    http: TcpListener,
    nomad: Option<TcpListener>,
}

impl Listeners {
    pub(super) async fn bind(config: &Config) -> Result<Self, CommandError> {
        Ok(Self {
            admin: bind("admin", config.listen_admin).await?,
            http: bind("http", config.listen_http).await?,
            nomad: match config.listen_nomad {
                Some(address) => Some(bind("nomad", address).await?),
                None => None,
            },
        })
    }

    pub(super) fn run_file(&self, parts: &RunningNode) -> RunFile {
        RunFile {
            pid: std::process::id(),
            name: parts.me.name().to_owned(),
            peer: parts.me.endpoint().local_addr().to_string(),
            admin: address(&self.admin),
            http: address(&self.http),
            nomad: self.nomad.as_ref().map(address),
        }
    }

    /// Starts serving on the TCP listeners and on the Unix socket in `data_dir`.
    pub(super) fn serve(self, parts: &RunningNode, config: &Config, metrics: Metrics) -> Result<LoopGroup, CommandError> {
        let runner: Arc<dyn CommandRunner> = Arc::new(parts.handle.clone());
        let access = &config.access;
        let callers = LocalCallers::new(access.group.clone().map(|group| (group, access.group_role)));
        let callers = if access.is_loopback_trusted {
            callers
        } else {
            callers.socket_only()
        };
        let mut webs = vec![("http-listener", parts.listen_socket(self.http)?)];
        match socket::listen(config) {
            Ok(listener) => webs.push(("socket-listener", ListenSocket::Unix(listener))),
            // This is not fatal, because the TCP listeners still work.
            Err(fault) => warn!(error = %fault, "cannot open the Unix socket of this peer"),
        }
        let served = LoopGroup::new(&parts.supervisor);
        for (name, listen_socket) in webs {
            let callers = callers.clone();
            let runner = runner.clone();
            let metrics = metrics.clone();
            supervise_listener(&served, name, listen_socket, move |listen_socket, stop| {
                http::serve(listen_socket, callers.clone(), runner.clone(), metrics.clone(), stop)
            });
        }
        if let Some(listener) = self.nomad {
            let callers = callers.clone();
            let peer = parts.handle.clone();
            supervise_listener(
                &served,
                "nomad-listener",
                parts.listen_socket(listener)?,
                move |listen_socket, stop| nomad::serve(listen_socket, callers.clone(), peer.clone(), stop),
            );
        }
        let serve_shell = move |listen_socket, stop| shell::serve(listen_socket, callers.clone(), runner.clone(), stop);
        supervise_listener(&served, "shell-listener", parts.listen_socket(self.admin)?, serve_shell);
        Ok(served)
    }
}

/// Runs a listener under the supervisor. Each run uses a clone of the socket, so that the port stays bound across restarts.
fn supervise_listener<F: Future<Output = std::io::Result<()>> + Send + 'static>(
    served: &LoopGroup,
    name: &'static str,
    listen_socket: ListenSocket,
    serve: impl Fn(ListenSocket, CancellationToken) -> F + Send + 'static,
) {
    served.run(name, &(), move |(), stop| {
        let serving = listen_socket.try_clone().map(|clone| serve(clone, stop));
        async move {
            if let Err(error) = async { serving?.await }.await {
                warn!(listener = name, %error, "listener closed");
            }
        }
    });
}

/// Returns the address that the listener is actually bound to.
fn address(listener: &TcpListener) -> String {
    listener
        .local_addr()
        .map_or_else(|_| String::new(), |address| address.to_string())
}

/// Binds a TCP listener. `name` is the listener's key under `[listen]`, and also the name of its command-line flag.
async fn bind(name: &str, address: SocketAddr) -> Result<TcpListener, CommandError> {
    TcpListener::bind(address).await.map_err(|error| {
        refuse(Diagnostic::new(
            ErrorCode::ListenerPortUnavailable,
            format!("listen.{name} {address}"),
            error.to_string(),
            "a free TCP port on this machine",
            format!(
                "choose another port with --{name} HOST:PORT. A second peer on the same machine needs its own --data-dir, --listen, --admin and --http"
            ),
        ))
    })
}

/// Creates `data_dir`, accessible only to its owner because job records contain passwords. Parent directories get the default
/// mode, since other users may need to traverse them.
fn create_data_dir(path: &Path) -> std::io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::DirBuilder::new().mode(0o700).create(path)
}

pub(super) struct RunningNode {
    pub(super) me: PeerContext,
    pub(super) handle: PeerHandle,
    store: Arc<Store>,
    pub(super) supervisor: Supervisor,
    actors: JobActors,
    /// The broadcast loop, which stops on its own when the job table closes.
    broadcast: LoopGroup,
    loops: LoopGroup,
    /// The TLS certificate of listeners that are not on loopback.
    certificate: Arc<HttpsCertificate>,
}

impl RunningNode {
    /// Wraps a TCP listener. Loopback listeners use plain TCP, because the kernel can identify the caller; all others use TLS.
    fn listen_socket(&self, listener: TcpListener) -> Result<ListenSocket, CommandError> {
        let is_loopback = listener
            .local_addr()
            .is_ok_and(|address| address.ip().to_canonical().is_loopback());
        if is_loopback {
            return Ok(ListenSocket::Tcp(listener));
        }
        let tls = self.certificate.server_config().map_err(refuse)?;
        Ok(ListenSocket::Tls(listener, tls))
    }

    /// Starts all parts of the peer. `listeners` is `None` for an embedded peer, which only its own process uses.
    pub(super) async fn start(
        config: &Config,
        connector: Connector,
        mode: &Mode,
        listeners: Option<&Listeners>,
        ports: &Ports,
    ) -> Result<Self, CommandError> {
        create_data_dir(&config.data_dir).map_err(|error| {
            let what = format!("data_dir {}", config.data_dir.display());
            refuse(Diagnostic::new(
                ErrorCode::DataDirUnusable,
                what,
                error.to_string(),
                "a directory that this user can write to",
                "create the directory, or choose another data_dir",
            ))
        })?;
        let key = read_key(config, mode)?;
        key.check_owner(&config.name).map_err(refuse)?;
        let new_id = NodeId(ports.random_hex(16));
        upgrade_data_dir(&config.data_dir, &config.secrets).map_err(refuse)?;
        let store = Store::open(&config.data_dir, || new_id)
            .and_then(|store| store.started_at(ports.clock.wall_ms() / 1000))
            .map_err(|error| refuse(error.diagnostic()))?;
        let spill = SpillFolder::open(&config.data_dir)
            .map_err(|error| refuse(error.diagnostic()))?
            .limited_to(config.spill_bytes);
        let (node, generation) = store.identity();
        let known = store.known_peers().map_err(|error| refuse(error.diagnostic()))?;
        let seeds: Vec<String> = config.seeds.iter().chain(&known).cloned().collect();
        let cluster_id = key.cluster_id();
        let own = store.cluster_of(&cluster_id).map_err(|error| refuse(error.diagnostic()))?;
        if own != cluster_id {
            let path = config.key_file.clone();
            let found = cluster_id;
            return Err(refuse(key_faults::other_cluster(&path, &found, &own)));
        }
        let endpoint_config = EndpointConfig {
            advertise: config
                .advertise_peer
                .or_else(|| own_address::find(config.listen_peer, &seeds)),
            congestion: config.links.others.congestion,
            link_rate: config.links.rate_bytes_max(),
            memory_bytes: config.memory_bytes,
            revoked: AccessStore::new(&store)
                .revocations()
                .map_err(|error| refuse(error.diagnostic()))?,
            ..EndpointConfig::new(config.listen_peer, node.clone(), key.clone(), config.cluster_name.clone())
        };
        let certificate = certificate::load(config, &key).map_err(refuse)?;
        let (endpoint, incoming) = Endpoint::bind(endpoint_config).map_err(|error| refuse(error.diagnostic()))?;
        let own = endpoint.advertise_addr().to_string();
        let expects_others = seeds.iter().any(|seed| *seed != own);
        let (first_sync, has_synced) = watch::channel(FirstSync::default());
        let args = PeerContextArgs {
            membership: start_gossip(config, seeds, listeners, generation, endpoint.clone())?,
            first_sync: has_synced,
            clock: ports.clock.clone(),
            node,
            generation,
            cluster_id,
            endpoint,
            connector,
            spill,
            relays: RelayFolder::new(
                &config.data_dir,
                &store.relay_key().map_err(|error| refuse(error.diagnostic()))?,
            ),
        };
        let me = PeerContext::new(config, args);
        let parts = Self::start_actors(me, ports.clone(), Arc::new(store), incoming, certificate).await?;
        components::watch_jobs(&parts.loops, &parts.handle);
        components::watch_keys(&parts.loops, &parts.handle, config, key, &parts.certificate);
        components::exchange_job_tables(&parts.loops, &parts.handle, expects_others, first_sync);
        components::check_addresses(&parts.loops, &parts.handle, config);
        components::send_alerts(&parts.loops, &parts.handle, config);
        Ok(parts)
    }

    async fn start_actors(
        me: PeerContext,
        ports: Ports,
        store: Arc<Store>,
        incoming: IncomingStreams,
        certificate: Arc<HttpsCertificate>,
    ) -> Result<Self, CommandError> {
        let supervisor = Supervisor::start().await.map_err(not_started)?;
        supervisor.monitor("transport", me.endpoint().ended());
        supervisor.monitor(GOSSIP_COMPONENT, me.membership().ended());
        let loops = LoopGroup::new(&supervisor);
        let broadcast = LoopGroup::new(&supervisor);
        let jobs = start_job_table(&me, &store, &supervisor, &broadcast)?;
        // Reachability must be published before placement first reads the roster.
        let reaching = shared_state(Prober::begin(me.clone(), jobs.watch()).await);
        let args = PeerArgs {
            access: start_access(&me, &store, &loops)?,
            me: me.clone(),
            ports,
            store: store.clone(),
            jobs,
            supervisor: supervisor.clone(),
        };
        let (actors, handle) = JobActors::start(args).await.map_err(not_started)?;
        loops.run(
            "peer-requests",
            &(shared_state(incoming), handle.clone()),
            |(streams, peer), stop| async move {
                incoming::run(&mut *streams.lock().await, peer, stop).await;
            },
        );
        loops.run(
            "known-peers",
            &(store.clone(), me.membership().facts()),
            |(store, facts), stop| known_peers::remember(store, facts, stop),
        );
        loops.run("reachability", &reaching, |reaching, stop| async move {
            reaching.lock().await.run(stop).await
        });
        info!(node = %me.node(), generation = me.generation().0, "peer started");
        Ok(Self {
            me,
            handle,
            store,
            supervisor,
            actors,
            broadcast,
            loops,
            certificate,
        })
    }

    /// Waits until gossip reveals an older running peer with the same identity, which means that this peer's `data_dir` is a
    /// copy. Then deletes the identity, so that this peer gets a new one at its next start.
    pub(super) async fn clone_detected(&self) -> Diagnostic {
        let original = self.me.membership().original().await;
        let fix = match self.store.forget_identity() {
            Ok(()) => "restart this peer with a unique name; it will get a new identity",
            Err(_) => "remove peer.redb from this peer's data_dir, and restart the peer",
        };
        let found = format!("the directory is a copy of the data_dir of the peer running at {original}");
        Diagnostic::new(ErrorCode::DataDirCloned, "data_dir", found, "", fix)
    }

    /// Waits until this peer is asked to leave, and returns whether it leaves permanently or for a restart.
    pub(super) async fn leave_requested(&self) -> Departure {
        self.handle.drain().leave_requested().await
    }

    /// Returns the kind of departure to announce if this peer stops without `peer node leave`: unplanned, unless the peer was
    /// drained.
    pub(super) fn default_departure(&self) -> Departure {
        let is_drained = self
            .handle
            .view()
            .roster
            .iter()
            .any(|member| member.is_self && member.is_draining);
        if is_drained {
            Departure::Permanent
        } else {
            Departure::Unplanned
        }
    }

    /// Hands the tasks over to other peers. Tasks that have not moved within `limit` are stopped by the shutdown that follows.
    pub(super) async fn hand_over(&self, limit: Duration) {
        if !self.handle.hand_over(limit).await {
            warn!(?limit, "some tasks were not taken over by another peer");
        }
    }

    /// Stops the tasks gracefully, and then everything that serves other peers. For a restart, the claims are kept.
    pub(super) async fn stop_tasks(&self, leaving: Departure) {
        self.supervisor.enter(PeerStage::Stopping).await;
        self.actors.stop(leaving).await;
        // The released claims must reach the other peers before this peer announces that it is leaving. Otherwise those peers
        // would wait for an owner that is gone. Closing the job table ends the broadcast loop after its last push.
        let broadcast = async {
            self.handle.jobs().close().await;
            self.broadcast.finished().await;
        };
        if tokio::time::timeout(BROADCAST_TIMEOUT, broadcast).await.is_err() {
            warn!("the latest changes were not pushed to every peer");
        }
        let stopped = async { tokio::join!(self.broadcast.stop(), self.loops.stop()) };
        if tokio::time::timeout(LOOPS_TIMEOUT, stopped).await.is_err() {
            warn!("open streams were aborted");
        }
    }
}

fn start_job_table(
    me: &PeerContext,
    store: &Arc<Store>,
    supervisor: &Supervisor,
    pushing: &LoopGroup,
) -> Result<JobTable, CommandError> {
    let records = store
        .load_valid_jobs(me.wall_ms().saturating_mul(1000))
        .map_err(|error| refuse(error.diagnostic()))?;
    let (jobs, changed) = JobTable::start(JobTableArgs {
        node: me.node().clone(),
        name: me.name().to_owned(),
        store: store.clone(),
        records,
        primaries: me.connector().primaries().clone(),
        clock: me.clock().clone(),
    })
    .map_err(not_started)?;
    let view = jobs.watch();
    let lookup = move |job: &JobName| view.borrow().last_fences(job);
    me.connector().last_fences().provide(lookup);
    let table = jobs.clone();
    supervisor.monitor("job-table", async move { table.ended().await });
    let input = (me.clone(), jobs.watch(), shared_state(changed));
    pushing.run("job-table-broadcast", &input, |(me, table, changed), stop| async move {
        broadcast::run(me, table, &mut *changed.lock().await, stop).await;
    });
    Ok(jobs)
}

fn start_access(me: &PeerContext, store: &Arc<Store>, loops: &LoopGroup) -> Result<SharedAccess, CommandError> {
    let tokens = Tokens::open(AccessStore::new(store)).map_err(|error| refuse(error.diagnostic()))?;
    let (audit, writer) = AuditLog::open(AccessStore::new(store)).map_err(|error| refuse(error.diagnostic()))?;
    let has_others = store.known_peers().is_ok_and(|known| !known.is_empty());
    let revocations = Revocations::new(AccessStore::new(store), me.endpoint().revocations().clone());
    let access = SharedAccess::new(me.clone(), tokens, revocations, audit, has_others);
    loops.run("audit-writer", &shared_state(writer), |writer, stop| async move {
        writer.lock().await.run(stop).await
    });
    loops.run("access-exchange", &access, SharedAccess::run);
    Ok(access)
}

fn start_gossip(
    config: &Config,
    seeds: Vec<String>,
    listeners: Option<&Listeners>,
    generation: Generation,
    endpoint: Endpoint,
) -> Result<Membership, CommandError> {
    let profile = Profile {
        name: config.name.clone(),
        datacenter: config.datacenter.clone(),
        class: config.class.clone(),
        meta: config.meta.clone(),
        attributes: attributes::fingerprint(endpoint.advertise_addr().ip()),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        admin: listeners.map(|listeners| address(&listeners.admin)).unwrap_or_default(),
        http: listeners.map(|listeners| address(&listeners.http)).unwrap_or_default(),
    };
    let gossip = MembershipConfig {
        generation,
        profile,
        capacity: config.capacity,
        seeds,
        cluster_name: config.cluster_name.clone(),
        interval: GOSSIP_INTERVAL,
    };
    Membership::start(gossip, endpoint).map_err(refuse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn port_in_use_is_reported_with_its_flag() {
        let taken = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = taken.local_addr().expect("bound");
        let refused = bind("http", address).await.expect_err("in use").to_string();
        assert!(
            refused.contains("listen.http") && refused.contains("with --http"),
            "{refused}"
        );
    }

    #[test]
    fn join_uses_seeds_from_config() {
        let folder = tempfile::tempdir().expect("a folder");
        let join = |text: &str| {
            let path = folder.path().join("cluster.toml");
            std::fs::write(&path, text).expect("writes");
            let flags = NodeFlags {
                config: Some(path),
                ..NodeFlags::default()
            };
            read_config(&Mode::Join { seeds: Vec::new() }, &flags)
        };
        let config = join("[cluster]\nseeds = [\"10.0.0.1:7420\"]\n").expect("a seed is known");
        assert_eq!(config.seeds, ["10.0.0.1:7420"]);
        let refused = join("").expect_err("nobody to join through");
        assert!(refused.to_string().contains("no seed address"), "{refused}");
    }
}
