//! Finds the addresses and certificates for which `peer grants --apply` stores a secret, so that it still works after a failover.

use std::io::{IsTerminal, stdin};

use itertools::Itertools;
use peer_flow::login::ServerTrust;
use peer_mysql::protocol::login::{server_certificate, server_public_key};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::database::{DatabaseSpec, TlsMode, address, split_address};
use peer_schema::printable::one_line;

use crate::cli::database_url::{ChosenBy, DatabaseUrl};
use crate::cli::known_servers::remember_alternatives;
use crate::cli::output::is_confirmed;
use crate::cli::site_login::{AdminSession, SiteLogin};
use crate::commands::arguments::AdminLogin;
use crate::commands::error::CommandError;
use crate::telemetry::terminal;

pub(super) struct SecretBinding {
    pub endpoints: Vec<String>,
    /// SHA-256 fingerprints in hex.
    pub certificates: Vec<String>,
    /// The same for the RSA keys of a job that connects without TLS.
    pub public_keys: Vec<String>,
    /// What the administrator must know about the certificates.
    notes: Vec<String>,
    /// The address of a proxy that presents any of these.
    proxy: Option<String>,
}

/// Asks before an existing secret gains an address, because anyone may have written the job's file.
pub(super) fn confirm_address(secret: &str, server: &DatabaseSpec, admin: &AdminLogin) -> Result<(), CommandError> {
    let url = DatabaseUrl::from_database(server, &admin.trust_server);
    let address = url.address();
    let question = format!("Send the password of the secret `{secret}` to {address} too?");
    if url.chosen_by != (ChosenBy::JobFile { is_trusted: false }) || stdin().is_terminal() && is_confirmed(&question) {
        return Ok(());
    }
    let found = format!("you have not approved that its password is sent to {address}");
    let fix = Action::manual("check the address").then(Action::rerun(&["--trust-server", &address]));
    let fault = Diagnostic::new(ErrorCode::AccessNotApproved, format!("secret `{secret}`"), found, "", fix);
    Err(CommandError::failed(fault.with_detail("nothing was changed")))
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
            public_keys: Vec::new(),
            notes: site.unreachable.iter().map(later).collect(),
            proxy: None,
        };
        let only = site.servers.first().filter(|_| servers.len() == 1);
        if binding.certificates.is_empty() || servers[0].tls == TlsMode::Disabled {
            binding.certificates.clear();
            let listed = site.servers.iter().map(|server| server.probe.address.as_str());
            binding.add_keys(listed).await;
            if let Some(only) = only.filter(|_| !binding.public_keys.is_empty()) {
                binding.add_member_keys(only, secret).await;
            }
        } else if let Some(only) = only {
            binding.add_members(only, secret).await;
        }
        binding
    }

    /// Returns how many of the servers have presented a key.
    async fn add_keys(&mut self, addresses: impl Iterator<Item = &str>) -> usize {
        let mut count = 0;
        for (host, port) in addresses.filter_map(split_address) {
            let Some(key) = server_public_key(&host, port).await else {
                continue;
            };
            count += 1;
            if !self.public_keys.contains(&key) {
                let note = format!("The secret trusts the RSA key sha256:{key} of {}:{port}", one_line(&host));
                self.notes.push(note);
                self.public_keys.push(key);
            }
        }
        count
    }

    /// Adds the keys of a group's members, if `server` is a proxy in front of them.
    async fn add_member_keys(&mut self, server: &AdminSession, secret: &str) {
        let members = server.probe.member_addresses();
        if members.contains(&server.probe.address.as_str()) {
            return;
        }
        if self.add_keys(members.iter().copied()).await < members.len() {
            self.notes.push(format!(
                "Not every member's RSA key could be read. After a failover, run `peer secret trust {secret} --add`."
            ));
        }
        self.proxy = Some(server.probe.address.clone());
    }

    pub(super) fn pins(&self) -> ServerTrust {
        ServerTrust {
            public_keys: self.public_keys.clone(),
            ..ServerTrust::pinning(self.certificates.clone())
        }
    }

    /// Adds the certificates of a group's or cluster's other members, if `server` is a proxy that passes TLS through to them.
    async fn add_members(&mut self, server: &AdminSession, secret: &str) {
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
        self.proxy = Some(proxy.clone());
    }

    /// Call this once the secret is stored.
    pub(super) fn announce(&self) {
        if self.certificates.is_empty() && self.public_keys.is_empty() {
            return;
        }
        for note in &self.notes {
            terminal::eprint_line(note);
        }
        if let Some(proxy) = &self.proxy {
            remember_alternatives(proxy, &self.pins());
        }
    }
}
