//! The files in which the command line remembers servers for its user. Each line is `HOST:PORT sha256:…`, and a proxy has one for each
//! server behind it.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use itertools::Itertools;
use peer_flow::login::{ServerTrust, secrets};
use peer_flow::text_file::TextReader;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};

use crate::cli::input::unreadable;
use crate::cli::option_files::home;
use crate::commands::error::CommandError;
use crate::telemetry::terminal;

pub(super) struct KnownServers {
    pub file: PathBuf,
    /// What the fingerprints are of.
    kind: &'static str,
}

impl KnownServers {
    /// The servers that the user has logged in to.
    pub(super) fn certificates() -> Self {
        Self::for_user("known_servers", "certificate")
    }

    /// The servers without TLS to which the user has sent a password.
    pub(super) fn keys() -> Self {
        Self::for_user("known_keys", "RSA key")
    }

    /// The servers that a job's file may name, and those that may be reached without TLS.
    pub(super) fn accepted() -> Self {
        Self::for_user("accepted_servers", "certificate")
    }

    fn for_user(file: &str, kind: &'static str) -> Self {
        let folder = std::env::var_os("XDG_CONFIG_HOME")
            .filter(|path| !path.is_empty())
            .map_or_else(|| home().join(".config"), PathBuf::from);
        Self {
            file: folder.join("peer").join(file),
            kind,
        }
    }

    /// Returns whether the server is new. `shown` is `None` if it offers no TLS.
    pub(super) fn check(&self, address: &str, shown: Option<&str>) -> Result<bool, CommandError> {
        let own = self.entries(address)?;
        let Some((_, remembered)) = own.first() else {
            return Ok(true);
        };
        if shown.is_some() && own.iter().any(|(_, pin)| secrets::fingerprint(pin).as_deref() == shown) {
            return Ok(false);
        }
        let numbers = own.iter().map(|(number, _)| number).join(" and line ");
        let repair = format!("delete line {numbers} of {}", self.file.display());
        Err(self.impersonation(address, shown, remembered, &repair))
    }

    /// Fails if this file knows a server that now presents a certificate for the first time.
    pub(super) fn require_unknown(&self, address: &str) -> Result<(), CommandError> {
        let own = self.entries(address)?;
        if own.is_empty() {
            return Ok(());
        }
        Err(CommandError::failed(Diagnostic::new(
            ErrorCode::ServerIdentity,
            format!("certificate of {address}"),
            format!("a certificate, although the server is known only by its {}", self.kind),
            "",
            format!(
                "someone may be impersonating the server, so no password was sent. If it has TLS now, delete its lines from {}",
                self.file.display()
            ),
        )))
    }

    /// Returns the number and the value of each line for this address.
    fn entries(&self, address: &str) -> Result<Vec<(usize, String)>, CommandError> {
        let text = match TextReader::SETTINGS.read(&self.file) {
            Err(error) if !error.is_missing() => return Err(unreadable("file", &self.file, &error)),
            text => text.unwrap_or_default(),
        };
        let entry = |(number, line): (usize, &str)| {
            let (server, value) = line.split_once(' ')?;
            server
                .eq_ignore_ascii_case(address)
                .then(|| (number, value.trim().to_owned()))
        };
        Ok((1..).zip(text.lines()).filter_map(entry).collect())
    }

    /// Returns the server's fingerprints in hex.
    pub(super) fn fingerprints(&self, address: &str) -> Vec<String> {
        let own = self.entries(address).unwrap_or_default();
        own.iter().filter_map(|(_, pin)| secrets::fingerprint(pin)).collect()
    }

    pub(super) fn contains(&self, address: &str, identity: &str) -> bool {
        let own = self.entries(address).unwrap_or_default();
        own.iter().any(|(_, value)| value.eq_ignore_ascii_case(identity))
    }

    pub(super) fn add(&self, address: &str, identity: &str) -> io::Result<()> {
        self.file.parent().map_or(Ok(()), |folder| {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
        })?;
        fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(&self.file)?
            .write_all(format!("{address} {identity}\n").as_bytes())
    }

    /// `repair` says what to do if the fingerprint has changed for a good reason.
    pub(super) fn impersonation(&self, address: &str, shown: Option<&str>, expected: &str, repair: &str) -> CommandError {
        let kind = self.kind;
        CommandError::failed(Diagnostic::new(
            ErrorCode::ServerIdentity,
            format!("{kind} of {address}"),
            shown.map_or("none: the server offers no TLS".to_owned(), pin),
            expected,
            format!(
                "someone may be impersonating the server, so no password was sent. If the server's {kind} was replaced, {repair}"
            ),
        ))
    }
}

/// Adds the certificates and keys of the other servers behind a proxy, if the user already knows one of them. That is not consent to
/// log in.
pub(super) fn remember_alternatives(address: &str, pins: &ServerTrust) {
    for (known, fingerprints) in [
        (KnownServers::certificates(), &pins.certificates),
        (KnownServers::keys(), &pins.public_keys),
    ] {
        let pins = fingerprints.iter().map(|digits| pin(digits));
        let (old, new): (Vec<String>, Vec<String>) = pins.partition(|pin| known.contains(address, pin));
        if old.is_empty() || new.is_empty() {
            continue;
        }
        let (file, kind) = (known.file.display(), known.kind);
        terminal::eprint_line(&match new.iter().try_for_each(|pin| known.add(address, pin)) {
            Ok(()) => format!("These {kind}s are now remembered for {address} in {file}."),
            Err(error) => format!("These {kind}s cannot be remembered in {file}: {error}"),
        });
    }
}

pub(super) fn pin(digits: &str) -> String {
    format!("sha256:{digits}")
}
