//! `peer keygen`: creates or rotates the cluster key, or creates a key for one peer from it.

use std::path::{Path, PathBuf};

use clap::Args;
use peer_replication::diagnostic::Diagnostic;

use crate::commands::arguments::peer_name;
use crate::commands::error::CommandError;
use crate::telemetry::terminal;
use crate::transport::key::ClusterKey;

/// Make the key that lets peers trust each other
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples: peer keygen --out cluster.key\n          peer keygen --peer bj-1 --from cluster.key --out bj-1.key\n          peer keygen --rotate --out cluster.key\n          peer keygen --certificates --out cluster.key > cluster-ca.pem"
)]
pub struct Keygen {
    /// The file to write; it must not exist, except with --rotate [default: cluster.key, or NAME.key with --peer]
    #[arg(long)]
    out: Option<PathBuf>,
    /// Create a key for this peer only, which `peer node revoke` can revoke. The peer's machine then does not need the cluster
    /// key
    #[arg(long, value_name = "NAME", value_parser = peer_name, conflicts_with_all = ["rotate", "certificates"])]
    peer: Option<String>,
    /// The cluster key that signs the peer's key [default: cluster.key]
    #[arg(long, value_name = "FILE", requires = "peer")]
    from: Option<PathBuf>,
    /// Add a new key to the existing file; the previous key stays valid until the next rotation. Running peers reload the file
    #[arg(long)]
    rotate: bool,
    /// Print the public certificates in the existing file, for `--ca` and Prometheus on other machines
    #[arg(long, conflicts_with = "rotate")]
    certificates: bool,
}

impl Keygen {
    /// Writes the file.
    ///
    /// # Errors
    /// The file already exists, or cannot be read or written.
    pub fn run(&self, is_json: bool) -> Result<(), CommandError> {
        let usual = PathBuf::from(format!("{}.key", self.peer.as_deref().unwrap_or("cluster")));
        let path = self.out.as_ref().unwrap_or(&usual);
        if self.certificates {
            terminal::print(&ClusterKey::load(path).map_err(CommandError::failed)?.certificates());
            return Ok(());
        }
        let key = if self.rotate {
            let next = ClusterKey::load(path)
                .and_then(|key| key.rotated())
                .map_err(CommandError::failed)?;
            next.replace(path).map_err(CommandError::failed)?;
            next
        } else {
            let key = self.new_key().map_err(CommandError::failed)?;
            key.save(path).map_err(CommandError::failed)?;
            key
        };
        let fingerprint = key.fingerprint();
        if is_json {
            let answer = serde_json::json!({ "key_file": path, "cluster_id": key.cluster_id(), "fingerprint": fingerprint });
            terminal::print_line(&answer.to_string());
            return Ok(());
        }
        terminal::print_line(&path.display().to_string());
        if self.rotate {
            terminal::eprint_line(&format!(
                "copy this file, or a new peer key created from it, to every peer, in any order. Each peer loads it within \
                 seconds, without a restart, and then shows cluster_key {fingerprint} in `peer members --json`. Do not rotate \
                 again until all peers show it: each key remains valid for only one further rotation"
            ));
        } else if let Some(name) = &self.peer {
            terminal::eprint_line(&format!(
                "copy this file to {name} as its key file; a running peer loads it within seconds"
            ));
        } else {
            terminal::eprint_line(
                "create a key for each other peer with `peer keygen --peer NAME`, rather than copying this file; anyone who has \
                 the file can join the cluster and read everything",
            );
        }
        Ok(())
    }

    fn new_key(&self) -> Result<ClusterKey, Diagnostic> {
        match &self.peer {
            Some(name) => ClusterKey::load(self.from.as_deref().unwrap_or(Path::new("cluster.key")))?.for_peer(name),
            None => ClusterKey::generate(),
        }
    }
}
