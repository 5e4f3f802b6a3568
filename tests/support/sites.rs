//! Several sites with one schema, and jobs between them in any direction.

use std::cell::Cell;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::compare::schema_difference;
use super::job_bed::JobBed;
use super::relay::Relay;
use super::servers::{Server, servers};
use super::{accounts, guard};

/// Three megabytes, which travel in several parts.
pub const MANY_ROWS: &str = "INSERT INTO {}.bag SELECT n, REPEAT('x', 6000) FROM JSON_TABLE(CONCAT('[0', REPEAT(',0', 499), ']'), '$[*]' COLUMNS (n FOR ORDINALITY)) j";

/// Servers with one schema, and a peer that runs the jobs between them. Site 0 has the tables to begin with.
pub struct Sites {
    pub bed: JobBed,
    pub servers: Vec<Server>,
    /// In front of each site's peer; empty if one peer serves all sites.
    links: Vec<Relay>,
    marks: Cell<u32>,
}

impl Sites {
    pub fn new(word: &str, third: Option<Server>) -> Self {
        let mut sites = Self::without_peers(word, third);
        sites.bed.cluster.add("one", "dc1", &[]);
        sites
    }

    /// The same with a peer for each of two sites, `site0` and `site1`, whose link can be cut.
    pub fn apart(word: &str) -> Self {
        let mut sites = Self::without_peers(word, None);
        for name in ["site0", "site1"] {
            let port = std::net::UdpSocket::bind("127.0.0.1:0")
                .unwrap()
                .local_addr()
                .unwrap()
                .to_string();
            let link = Relay::start(&port, false);
            let mut flags = vec!["--listen", &port, "--advertise", &link.front];
            flags.extend(sites.links.iter().flat_map(|first| ["--seed", &first.front]));
            sites.bed.cluster.add(name, name, &flags);
            sites.links.push(link);
        }
        sites.bed.cluster.await_members(2);
        sites
    }

    fn without_peers(word: &str, third: Option<Server>) -> Self {
        let bed = JobBed::new(word, &["t", "marks"]);
        bed.on_source(&["CREATE TABLE {}.bag (n INT, v TEXT)"]);
        let servers = [servers().source, servers().target].into_iter().chain(third).collect();
        Self {
            bed,
            servers,
            links: Vec::new(),
            marks: Cell::new(0),
        }
    }

    /// Cuts the link between the sites, or heals it.
    pub fn set_cut(&self, is_cut: bool) {
        self.links.iter().for_each(|link| link.set_cut(is_cut));
    }

    pub fn pair(word: &str) -> Self {
        let sites = Self::new(word, None);
        sites.connect(0, 1, "snapshot", "");
        sites.connect(1, 0, "now", "");
        sites
    }

    /// Writes the file of job `FROM-TO`, with a loop guard; `rule` is one more line of its tables.
    pub fn file(&self, from: usize, to: usize, start: &str, rule: &str) -> String {
        self.file_with((from, &format!("start = \"{start}\"")), (to, "loop = \"guard\""), rule)
    }

    /// The same with only these lines beyond the logins of the two sites.
    pub fn file_with(&self, (from, source): (usize, &str), (to, sink): (usize, &str), rule: &str) -> String {
        let (base, meta) = (&self.bed.schema.base, &self.bed.schema.meta);
        let end = |site: usize, user| {
            let server = self.servers[site];
            let place = self
                .links
                .get(site)
                .map(|_| format!("constraint = [{{ attribute = \"${{node.datacenter}}\", value = \"site{site}\" }}]\n"));
            format!(
                "host = \"127.0.0.1\"\nport = {}\n{}{}",
                server.port,
                accounts::login(server, user),
                place.unwrap_or_default()
            )
        };
        let text = format!(
            "name = \"{from}-{to}\"\n[source]\n{}{source}\n[sink]\n{}meta_schema = \"{meta}\"\n{sink}\n[[tables]]\nschema = \"{base}\"\n{rule}\n",
            end(from, accounts::SOURCE),
            end(to, accounts::TARGET)
        );
        let path = guard::folder().join(format!("{base}-{from}-{to}.toml"));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Lets the job of a file log in as root: the tests' accounts are shared, and must not get more rights.
    pub fn as_root(&self, file: &str) {
        let text = [accounts::SOURCE, accounts::TARGET]
            .iter()
            .fold(std::fs::read_to_string(file).unwrap(), |text, user| {
                accounts::with_login(&text, user, "user = \"root\"\n")
            });
        std::fs::write(file, text).unwrap();
    }

    /// Submits a file, and waits until its job streams.
    pub fn start(&self, file: &str) {
        self.bed
            .await_other(self.ask(&["submit", file])["name"].as_str().unwrap(), "streaming");
    }

    /// Returns what a command that must fail has printed.
    pub fn refusal(&self, args: &[&str]) -> String {
        self.bed.cluster.any().json(args).unwrap_err()
    }

    #[track_caller]
    pub fn assert_refused(&self, args: &[&str], words: &str) {
        let refusal = self.refusal(args);
        assert!(refusal.contains(words), "{refusal}");
    }

    /// Returns one text from a site.
    pub fn text(&self, site: usize, sql: &str) -> String {
        self.bed.text(&self.servers[site], sql)
    }

    pub fn connect(&self, from: usize, to: usize, start: &str, rule: &str) {
        self.start(&self.file(from, to, start, rule));
    }

    pub fn ask(&self, args: &[&str]) -> Value {
        self.bed.cluster.any().json(args).unwrap()
    }

    pub fn write(&self, site: usize, statements: &[&str]) {
        self.bed.run(&self.servers[site], statements);
    }

    /// Waits until all sites are equal and no change is under way. A row that each site writes afterwards travels behind whatever would go
    /// round, so that has arrived by the second time.
    pub fn settle(&self) {
        for _ in 0..2 {
            for site in 0..self.servers.len() {
                self.marks.set(self.marks.get() + 1);
                self.write(site, &[&format!("INSERT INTO {{}}.marks VALUES ({}, '')", self.marks.get())]);
            }
            self.servers[1..].iter().for_each(|server| self.await_equal(server));
        }
    }

    pub fn await_equal(&self, server: &Server) {
        let (bed, start) = (&self.bed, Instant::now());
        while let Some(difference) = bed.runtime.block_on(schema_difference(&bed.source, server, &bed.schema.base)) {
            assert!(
                start.elapsed() < Duration::from_secs(90),
                "{difference}\n{:#}",
                self.ask(&["jobs"])
            );
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    /// Settles, and returns how many rows each site has in a table.
    pub fn rows(&self, table: &str) -> u64 {
        self.settle();
        self.bed.target_number(&format!("SELECT COUNT(*) FROM {{}}.{table}"))
    }

    pub fn insert_everywhere(&self) {
        (0..self.servers.len()).for_each(|site| self.write(site, &["INSERT INTO {}.bag VALUES (0, 'one')"]));
    }
}
