//! Finds the addresses and certificates for which `peer grants --apply` stores a secret, so that it still works after a failover.

use itertools::Itertools;
use peer_mysql::login::server_certificate;
use peer_replication::job::database::{DatabaseSpec, address, split_address};
use peer_schema::printable::one_line;

use crate::cli::login;
use crate::cli::site_login::{ServerLogin, SiteLogin};
use crate::telemetry::terminal;

pub(super) struct SecretBinding {
    pub endpoints: Vec<String>,
    /// SHA-256 fingerprints in hex.
    pub certificates: Vec<String>,
    /// What the administrator must know about the certificates.
    notes: Vec<String>,
}

impl SecretBinding {
    pub(super) async fn new(servers: &[DatabaseSpec], site: &SiteLogin, secret: &str) -> Self {
        let shown = site
            .servers
            .iter()
            .filter_map(|server| server.database.tls_certificate.clone());
        let later =
            |server| format!("The certificate of {server} is unknown. When it is back, run `peer secret trust {secret} --add`.");
        let mut binding = Self {
            endpoints: servers.iter().map(address).collect(),
            certificates: shown.unique().collect(),
            notes: site.unreachable.iter().map(later).collect(),
        };
        if let ([_], [only]) = (servers, &site.servers[..]) {
            binding.add_members(only, secret).await;
        }
        binding
    }

    /// Adds the certificates of a group's or cluster's other members, if `server` is a proxy that passes TLS through to them.
    async fn add_members(&mut self, server: &ServerLogin, secret: &str) {
        let members = server.probe.member_addresses();
        let proxy = &server.probe.address;
        let Some(shown) = server
            .database
            .tls_certificate
            .as_ref()
            .filter(|_| !members.contains(&proxy.as_str()))
        else {
            return;
        };
        let mut found = Vec::new();
        for (host, port) in members.iter().filter_map(|member| split_address(member)) {
            if let Ok(Some(certificate)) = server_certificate(&host, port).await {
                found.push((format!("{}:{port}", one_line(&host)), certificate));
            }
        }
        if found.len() < members.len() {
            self.notes.push(format!(
                "Not every member's certificate could be read. If {proxy} passes TLS through to the members, run `peer secret trust \
                 {secret} --add HOST:PORT` for each of them."
            ));
        }
        if !found.iter().any(|(_, certificate)| certificate == shown) {
            return;
        }
        for (member, certificate) in found.into_iter().filter(|(_, certificate)| certificate != shown) {
            self.notes.push(format!(
                "The secret also trusts the member {member}, whose certificate is sha256:{certificate}"
            ));
            self.certificates.push(certificate);
        }
        if let Err(error) = login::remember_alternatives(proxy, shown, &self.certificates) {
            self.notes.push(format!(
                "The members' certificates cannot be remembered for your own logins: {error}"
            ));
        }
    }

    pub(super) fn announce(&self) {
        for note in self.notes.iter().filter(|_| !self.certificates.is_empty()) {
            terminal::eprint_line(note);
        }
    }
}
