//! Sets up the peers, the schema and the job of a `TestCluster`.

use tokio::runtime::Runtime;

use super::broker::Broker;
use super::cluster::TestCluster;
use super::job::JobFile;
use super::peers::{PeerGroup, unused_address};
use super::relay::Relay;
use super::schema::TestSchema;
use super::servers::{self, Server, servers};

/// By default, a cluster has no peers and no tables, and uses the shared source and target.
#[must_use]
pub struct ClusterBuilder {
    job: JobFile,
    tables: Vec<String>,
    columns: &'static str,
    setup: &'static [&'static str],
    source: Option<Server>,
    extra_server: Option<Server>,
    broker: Option<Broker>,
    topology: Topology,
}

enum Topology {
    Empty,
    Single { name: &'static str, site: &'static str },
    TwoSites { shanghai: usize, beijing: usize },
    Relayed,
}

impl ClusterBuilder {
    pub(super) fn new(name: &str) -> Self {
        Self {
            job: JobFile {
                source_site: None,
                sink_site: None,
                ..JobFile::new(name)
            },
            tables: Vec::new(),
            columns: "id INT PRIMARY KEY, v TEXT",
            setup: &[],
            source: None,
            extra_server: None,
            broker: None,
            topology: Topology::Empty,
        }
    }

    /// Creates these tables on the source, and selects them in the job.
    pub fn tables(mut self, tables: &[&str]) -> Self {
        self.tables = tables.iter().map(|table| (*table).to_owned()).collect();
        self
    }

    /// Replaces the default columns, `id INT PRIMARY KEY, v TEXT`.
    pub fn columns(mut self, columns: &'static str) -> Self {
        self.columns = columns;
        self
    }

    /// Creates the tables that the methods in `sites` use: `t`, `marks` and the keyless `bag`.
    pub fn site_tables(mut self) -> Self {
        self.setup = &["CREATE TABLE {}.bag (n INT, v TEXT)"];
        self.tables(&["t", "marks"])
    }

    pub fn source(mut self, server: Server) -> Self {
        self.source = Some(server);
        self
    }

    /// Starts a source with these flags, for a test that would disturb others on the shared one.
    pub fn private_source(self, flags: &[&str]) -> Self {
        let server = servers::start(&self.job.name, flags);
        self.source(server)
    }

    /// Adds a third site.
    pub fn extra_server(mut self, server: Server) -> Self {
        self.extra_server = Some(server);
        self
    }

    /// Sets up one peer, a table `t` and a Kafka job. Tests share the broker, so the job takes the unique name of its schema.
    pub fn kafka(mut self, broker: Broker) -> Self {
        self.job.sink = format!("brokers = [\"{}\"]", broker.address());
        self.broker = Some(broker);
        self.tables(&["t"]).peer("one", "shanghai")
    }

    /// Starts a single peer, `one`, which runs both tasks.
    pub fn one_peer(self) -> Self {
        self.peer("one", "dc1")
    }

    /// Starts a single peer with this name.
    pub fn peer(mut self, name: &'static str, site: &'static str) -> Self {
        self.topology = Topology::Single { name, site };
        self
    }

    /// Starts this many peers in each site, and constrains the job's source to Shanghai and its sink to Beijing.
    pub fn two_sites(mut self, shanghai: usize, beijing: usize) -> Self {
        self.job.source_site = Some("shanghai");
        self.job.sink_site = Some("beijing");
        self.topology = Topology::TwoSites { shanghai, beijing };
        self
    }

    /// Starts the peers `site0` and `site1`, with a link that `TestCluster::set_cut` can cut.
    pub fn peer_per_site(mut self) -> Self {
        self.topology = Topology::Relayed;
        self
    }

    /// Creates the tables and starts the peers, but does not submit the job.
    pub fn build(mut self) -> TestCluster {
        let runtime = Runtime::new().expect("a runtime");
        let schema = runtime.block_on(TestSchema::new(&self.job.name));
        let source = self.source.unwrap_or(servers().source);
        let (peers, links) = self.start_peers();
        if self.broker.is_some() {
            self.job.name.clone_from(&schema.base);
        }
        let cluster = TestCluster {
            peers,
            schema,
            job: self.job,
            source,
            runtime,
            servers: [source, servers().target].into_iter().chain(self.extra_server).collect(),
            links,
            broker: self.broker,
            tables: self.tables,
        };
        cluster.on_source(&["CREATE DATABASE IF NOT EXISTS {}"]);
        for table in &cluster.tables {
            cluster.on_source(&[&format!("CREATE TABLE {{}}.{table} ({})", self.columns)]);
        }
        cluster.on_source(self.setup);
        cluster
    }

    /// Builds the cluster, submits the job, and waits until it streams.
    pub fn start(self) -> TestCluster {
        let cluster = self.build();
        cluster.start_job();
        cluster
    }

    fn start_peers(&self) -> (PeerGroup, Vec<Relay>) {
        let group = &self.job.name;
        match self.topology {
            Topology::Empty => (PeerGroup::new(group), Vec::new()),
            Topology::Single { name, site } => {
                let mut peers = PeerGroup::new(group);
                peers.add(name, site, &[]);
                (peers, Vec::new())
            }
            Topology::TwoSites { shanghai, beijing } => (PeerGroup::in_two_sites(group, shanghai, beijing), Vec::new()),
            Topology::Relayed => start_relayed_peers(group),
        }
    }
}

fn start_relayed_peers(group: &str) -> (PeerGroup, Vec<Relay>) {
    let mut peers = PeerGroup::new(group);
    let mut links: Vec<Relay> = Vec::new();
    for name in ["site0", "site1"] {
        let address = unused_address().to_string();
        let link = Relay::start(&address, false);
        let mut flags = vec!["--listen", &address, "--advertise", &link.front];
        flags.extend(links.iter().flat_map(|first| ["--seed", &first.front]));
        peers.add(name, name, &flags);
        links.push(link);
    }
    peers.await_members(2);
    (peers, links)
}
