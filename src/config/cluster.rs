//! Builds a valid `Config` from cluster.toml, flags and PEER_* variables.
//!
//! `node.rs` reads it once at startup. The order of precedence is flags, environment, file, defaults. The faults of all layers
//! are reported together. The only IO is reading the file and the host name.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use peer_cluster::access::Role;
use peer_flow::login::secrets::SecretStore;
use peer_flow::text_file::TextReader;
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::text::{LABEL_FORM, format_size, is_label};

use crate::config::access::{AccessConfig, SOCKET_NAME};
use crate::config::cluster_rules as rules;
use crate::config::document::{Section, parse};
use crate::config::fault_list::{CLUSTER, FaultList, Located};
use crate::config::flags::{Override, Overrides};
use crate::config::link_limits::LinkLimits;
use crate::config::receivers::{ReceiverConfig, receivers};

/// Bounds of `limits.memory`. The minimum fits one data frame (16 MiB), and the maximum catches a mistyped unit.
const MEMORY_BYTES: (u64, u64) = (16 << 20, 1 << 40);
const SPILL_BYTES: (u64, u64) = (1 << 20, 1 << 50);
/// Bounds of `peer.capacity`. The upper one is a guess.
const CAPACITY: (u64, u64) = (1, 10_000);
const CAPACITY_DEFAULT: u32 = 128;

/// Default prefix of the environment variables that hold secrets.
const SECRET_VARIABLES: &str = "PEER_SECRET_";

/// The validated configuration of this peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Peers with a different cluster name are refused.
    pub cluster_name: String,
    /// Addresses (`HOST:PORT`) of peers to join through. They are retried indefinitely.
    pub seeds: Vec<String>,
    pub key_file: PathBuf,
    /// Whether the key file has its default path, in which case `start` may create it.
    pub is_key_file_default: bool,
    pub name: String,
    pub datacenter: String,
    /// A user-defined label for placement rules; empty if not set.
    pub class: String,
    /// User-defined tags.
    pub meta: BTreeMap<String, String>,
    /// The folder for the peer's identity, job table and spill files.
    pub data_dir: PathBuf,
    pub capacity: u32,
    /// UDP and TCP address of the QUIC endpoint.
    pub listen_peer: SocketAddr,
    /// TCP address of the admin shell; it speaks TLS unless it is a loopback address.
    pub listen_admin: SocketAddr,
    /// TCP address of the HTTP listener; it speaks TLS unless it is a loopback address.
    pub listen_http: SocketAddr,
    /// TCP address of Nomad's API, with the same rule for TLS; `None` if it is off.
    pub listen_nomad: Option<SocketAddr>,
    /// The address at which other peers reach this peer, if it differs from `listen_peer`.
    pub advertise_peer: Option<SocketAddr>,
    /// Maximum bytes of changes that this process may buffer in memory.
    pub memory_bytes: u64,
    /// Whether this is the private peer of `peer copy`, which checks its one job itself. Not a setting.
    pub is_embedded: bool,
    /// Maximum size of each spill file, in bytes. A spill file stores the unacknowledged changes of a two-way job, or the keys of a topic.
    pub spill_bytes: u64,
    pub links: LinkLimits,
    pub secrets: SecretStore,
    /// Which local users may use the peer, and which certificate it presents to remote clients.
    pub access: AccessConfig,
    pub receivers: Vec<ReceiverConfig>,
}

impl Config {
    pub fn socket(&self) -> PathBuf {
        self.data_dir.join(SOCKET_NAME)
    }
}

/// Reads the file, if any, and applies `overrides`, which are the flags merged over the environment.
pub fn load_cluster(path: Option<&Path>, overrides: &Overrides) -> Result<Config, Diagnostics> {
    let text = match path {
        None => String::new(),
        Some(path) => TextReader::SETTINGS.read(path).map_err(|error| {
            let object = format!("`{}`", path.display());
            let fix = if error.is_missing() {
                "correct the path given with --config, or omit that option"
            } else {
                error.fix()
            };
            Diagnostics::from(Diagnostic::new(
                ErrorCode::ClusterFileUnreadable,
                object,
                error.to_string(),
                "a readable UTF-8 file",
                fix,
            ))
        })?,
    };
    // For a bare file name, the parent is the empty path, which refers to the working directory.
    let folder = path.and_then(Path::parent);
    parse_cluster(&text, folder, overrides, &host_name())
}

/// Parses the text of cluster.toml and applies `overrides`. `folder` contains the file, and `host_name` is the default peer name.
pub fn parse_cluster(text: &str, folder: Option<&Path>, overrides: &Overrides, host_name: &str) -> Result<Config, Diagnostics> {
    let (table, mut faults) = parse(text, CLUSTER);
    let root = Section::root(
        &table,
        &[
            "cluster",
            "peer",
            "listen",
            "advertise",
            "limits",
            "link",
            "secrets",
            "access",
            "receiver",
        ],
        &mut faults,
    );
    let mut reader = Reader {
        folder,
        overrides,
        faults,
    };
    let config = reader.config(&root, host_name);
    reader.faults.finish(config)
}

/// The kernel's name of this host; `peer` when it has none.
fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() { "peer".to_owned() } else { name.to_owned() }
}

/// Wraps a value from a flag or an environment variable, which has no position in the file.
fn typed_value(over: &Override, value: &str) -> Located<String> {
    Located {
        value: value.to_owned(),
        key: over.origin.clone(),
        at: FaultList::OUTSIDE,
    }
}

struct Reader<'o> {
    folder: Option<&'o Path>,
    overrides: &'o Overrides,
    faults: FaultList,
}

impl Reader<'_> {
    fn config(&mut self, root: &Section<'_, '_>, host_name: &str) -> Option<Config> {
        let overrides = self.overrides;
        let cluster = root.section("cluster", &["name", "seeds", "key_file"], &mut self.faults);
        let known = ["name", "datacenter", "class", "meta", "data_dir", "capacity"];
        let peer = root.section("peer", &known, &mut self.faults);
        let listen = root.section("listen", &["peer", "admin", "http", "nomad"], &mut self.faults);
        let advertise = root.section("advertise", &["peer"], &mut self.faults);
        let limits = root.section("limits", &["memory", "spill", "link_rate", "congestion"], &mut self.faults);

        let cluster_name = self.label(&cluster, "name", None, "default");
        let name = self.label(&peer, "name", overrides.name.as_ref(), host_name);
        let datacenter = self.label(&peer, "datacenter", overrides.datacenter.as_ref(), "dc1");
        let class = self.label(&peer, "class", overrides.class.as_ref(), "");
        let data_dir = self
            .path(&peer, "data_dir", overrides.data_dir.as_ref())
            .unwrap_or_else(|| self.resolve_path("data".into()));
        let key_file = self.path(&cluster, "key_file", overrides.key_file.as_ref());
        let listen_peer = self.address(&listen, "peer", overrides.listen.as_ref(), "0.0.0.0:7420");
        let listen_admin = self.address(&listen, "admin", overrides.admin.as_ref(), "127.0.0.1:7421");
        let listen_http = self.address(&listen, "http", overrides.http.as_ref(), "127.0.0.1:7422");
        let has_nomad = overrides.nomad.is_some() || listen.node("nomad").is_some();
        let listen_nomad = has_nomad
            .then(|| self.address(&listen, "nomad", overrides.nomad.as_ref(), "127.0.0.1:4646"))
            .flatten();
        let advertise_peer = self.advertise(&advertise);
        self.check_distinct_ports(&listen, listen_admin, listen_http);
        let seeds = self.seeds(&cluster);
        let meta = self.meta(&peer);
        let capacity = self.capacity(&peer);
        let memory_bytes = limits
            .size("memory", MEMORY_BYTES, "64 MiB", &mut self.faults)
            .unwrap_or(64 << 20);
        let spill_bytes = limits
            .size("spill", SPILL_BYTES, "4 GiB", &mut self.faults)
            .unwrap_or(4 << 30);
        let links = LinkLimits::read(root, &limits, &mut self.faults);
        let secrets = self.secrets(root, &data_dir);
        let access = self.access(root);
        let receivers = receivers(root, self.folder.unwrap_or(Path::new("")), &mut self.faults);
        Some(Config {
            cluster_name: cluster_name?,
            seeds,
            is_key_file_default: key_file.is_none(),
            key_file: key_file.unwrap_or_else(|| data_dir.join("cluster.key")),
            name: name?,
            datacenter: datacenter?,
            class: class?,
            meta,
            data_dir,
            capacity,
            listen_peer: listen_peer?,
            listen_admin: listen_admin?,
            listen_http: listen_http?,
            listen_nomad,
            advertise_peer,
            memory_bytes,
            is_embedded: false,
            spill_bytes,
            links,
            secrets,
            access,
            receivers,
        })
    }

    /// Returns the override if there is one, or else the file's value, with its origin for error messages.
    fn text(&mut self, section: &Section<'_, '_>, key: &str, over: Option<&Override>, example: &str) -> Option<Located<String>> {
        let of_file = section.text(key, example, &mut self.faults);
        over.map(|over| typed_value(over, &over.text)).or(of_file)
    }

    fn label(&mut self, section: &Section<'_, '_>, key: &str, over: Option<&Override>, default: &str) -> Option<String> {
        let example = if default.is_empty() { "big" } else { default };
        let Some(found) = self.text(section, key, over, example) else {
            if is_label(default) || default.is_empty() {
                return Some(default.to_owned());
            }
            let key = format!("the host name as {}", section.full_key(key));
            let found = format!("`{default}`");
            self.faults
                .value_at(&key, FaultList::OUTSIDE, &found, LABEL_FORM, "set a name with --name");
            return None;
        };
        let may_be_empty = default.is_empty() && found.value.is_empty();
        if !is_label(&found.value) && !may_be_empty {
            let fix = format!("{key} = \"{example}\"");
            self.faults.invalid_text(&found, LABEL_FORM, &fix);
        }
        Some(found.value)
    }

    fn path(&mut self, section: &Section<'_, '_>, key: &str, over: Option<&Override>) -> Option<PathBuf> {
        let found = self.text(section, key, over, key)?;
        if found.value.is_empty() {
            self.faults
                .value(&found, "an empty string", "a path", &format!("{key} = \"/var/lib/peer\""));
        }
        let path = PathBuf::from(&found.value);
        // A path in the file is relative to the file. A path from a flag or variable is relative to the working directory.
        Some(if over.is_some() { path } else { self.resolve_path(path) })
    }

    fn resolve_path(&self, path: PathBuf) -> PathBuf {
        match self.folder {
            Some(folder) => folder.join(path),
            None => path,
        }
    }

    fn address(&mut self, section: &Section<'_, '_>, key: &str, over: Option<&Override>, default: &str) -> Option<SocketAddr> {
        let Some(found) = self.text(section, key, over, default) else {
            return Some(default.parse().expect("the default is an address"));
        };
        let address = rules::address(&found.value);
        if address.is_none() {
            let fix = format!("{key} = \"{default}\"");
            self.faults.invalid_text(&found, "an address and port, IP:PORT", &fix);
        }
        address
    }

    fn advertise(&mut self, section: &Section<'_, '_>) -> Option<SocketAddr> {
        let over = self.overrides.advertise.as_ref();
        let found = self.text(section, "peer", over, "203.0.113.7:7420")?;
        let address = rules::address(&found.value).filter(|address| !address.ip().is_unspecified() && address.port() != 0);
        if address.is_none() {
            let expected = "IP:PORT, with an IP address that other peers can reach; host names are not supported";
            self.faults.invalid_text(&found, expected, "peer = \"203.0.113.7:7420\"");
        }
        address
    }

    fn check_distinct_ports(&mut self, listen: &Section<'_, '_>, admin: Option<SocketAddr>, http: Option<SocketAddr>) {
        if admin.is_some() && admin == http && admin.is_some_and(|address| address.port() != 0) {
            let at = listen.key_at("http").or(listen.key_at("admin")).unwrap_or(FaultList::OUTSIDE);
            let found = "the same address as listen.admin";
            let fix = "http = \"127.0.0.1:7422\"";
            self.faults.value_at("listen.http", at, found, "a different address", fix);
        }
    }

    fn seeds(&mut self, section: &Section<'_, '_>) -> Vec<String> {
        let mut all = section.texts("seeds", "10.0.0.1:7420", &mut self.faults).unwrap_or_default();
        let typed = self.overrides.seeds.iter();
        all.extend(typed.map(|over| typed_value(over, &over.text)));
        let mut seeds = Vec::new();
        for found in all {
            match rules::seed(&found.value) {
                Some(seed) if seeds.contains(&seed) => {}
                Some(seed) => seeds.push(seed),
                None => self
                    .faults
                    .invalid_text(&found, "HOST or HOST:PORT", "seeds = [\"10.0.0.1:7420\"]"),
            }
        }
        seeds
    }

    fn meta(&mut self, section: &Section<'_, '_>) -> BTreeMap<String, String> {
        let mut all = section
            .text_map("meta", "{ rack = \"r1\" }", &mut self.faults)
            .unwrap_or_default();
        for over in &self.overrides.meta {
            let found = |value: &str| typed_value(over, value);
            match over.text.split_once('=') {
                Some((key, value)) => drop(all.insert(key.to_owned(), found(value))),
                None => self
                    .faults
                    .value(&found(""), &format!("`{}`", over.text), "KEY=VALUE", "--meta rack=r1"),
            }
        }
        let total: usize = all.iter().map(|(key, found)| key.len() + found.value.len()).sum();
        if let Some(found) = all.values().next().filter(|_| total > rules::META_BYTES_MAX) {
            let expected = format!(
                "at most {} in total, because the tags are sent in every gossip round",
                format_size(rules::META_BYTES_MAX as u64)
            );
            self.faults
                .value(found, &format!("tags of {total} bytes"), &expected, "shorten the tags");
        }
        for (key, found) in &all {
            if !rules::is_meta_key(key) || found.value.chars().any(char::is_control) {
                let expected = "a key that contains only letters, digits, `.`, `_` and `-`, with a value that has no control \
                 characters";
                self.faults.value(
                    found,
                    &format!("`{}`", key.escape_debug()),
                    expected,
                    "meta = { rack = \"r1\" }",
                );
            }
        }
        all.into_iter().map(|(key, found)| (key, found.value)).collect()
    }

    fn capacity(&mut self, section: &Section<'_, '_>) -> u32 {
        let found = section.number("capacity", CAPACITY, CAPACITY_DEFAULT.into(), &mut self.faults);
        found.map_or(CAPACITY_DEFAULT, |found| {
            u32::try_from(found.value).expect("the bounds were checked")
        })
    }

    fn secrets(&mut self, root: &Section<'_, '_>, data_dir: &Path) -> SecretStore {
        let section = root.section("secrets", &["folder", "variables"], &mut self.faults);
        let folder = self
            .path(&section, "folder", None)
            .unwrap_or_else(|| data_dir.join("secrets"));
        let variables = section.text("variables", SECRET_VARIABLES, &mut self.faults);
        if let Some(found) = &variables
            && !rules::is_variable_prefix(&found.value)
        {
            let expected = "a prefix of uppercase letters, digits and _ that ends with _ and is used only by environment \
                variables that hold secrets; or \"\" to read no secrets from the environment";
            let fix = format!("variables = \"{SECRET_VARIABLES}\"");
            self.faults.invalid_text(found, expected, &fix);
        }
        SecretStore::new(folder, variables.map_or(SECRET_VARIABLES.to_owned(), |found| found.value))
    }

    fn access(&mut self, root: &Section<'_, '_>) -> AccessConfig {
        let section = root.section(
            "access",
            &["group", "group_role", "loopback", "certificate", "key"],
            &mut self.faults,
        );
        let group = section.text("group", "dba", &mut self.faults).map(|found| found.value);
        let role = section.text("group_role", "operator", &mut self.faults);
        let group_role = role.as_ref().map_or(Some(Role::Operator), |found| found.value.parse().ok());
        if let (None, Some(found)) = (group_role, &role) {
            let expected = "viewer, operator or admin";
            self.faults.invalid_text(found, expected, "group_role = \"operator\"");
        }
        let loopback = section.text("loopback", "users", &mut self.faults);
        if let Some(found) = loopback
            .as_ref()
            .filter(|found| !matches!(found.value.as_str(), "users" | "tokens"))
        {
            let expected = "users (local users, identified by the operating system) or tokens";
            self.faults.invalid_text(found, expected, "loopback = \"tokens\"");
        }
        let certificate = self.path(&section, "certificate", None);
        let key = self.path(&section, "key", None);
        if certificate.is_some() != key.is_some() {
            let (there, missing) = if key.is_some() {
                ("key", "certificate")
            } else {
                ("certificate", "key")
            };
            let at = section.key_at(there).unwrap_or(FaultList::OUTSIDE);
            let fix = format!(
                "add {missing} = \"/etc/peer/{missing}.pem\", or omit both settings to use a certificate issued by the \
                 cluster's CA"
            );
            self.faults
                .value_at(&section.full_key(there), at, &format!("no access.{missing}"), "both", &fix);
        }
        AccessConfig {
            group: group.filter(|group| !group.is_empty()),
            group_role: group_role.unwrap_or(Role::Viewer),
            is_loopback_trusted: loopback.is_none_or(|found| found.value != "tokens"),
            certificate: certificate.zip(key),
        }
    }
}

#[cfg(test)]
#[path = "cluster_tests.rs"]
mod tests;
