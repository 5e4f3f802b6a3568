//! `peer keygen`: makes the cluster's key, replaces it, or makes the key of one peer from it.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::commands::arguments::peer_name;
use crate::commands::error::CommandError;
use crate::telemetry::terminal;
use crate::transport::key::{ClusterKey, KeyError};

/// Make the key that lets peers trust each other
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples: peer keygen --out cluster.key\n          peer keygen --peer bj-1 --from cluster.key --out bj-1.key\n          peer keygen --rotate --out cluster.key\n          peer keygen --certificates --out cluster.key > cluster-ca.pem"
)]
pub struct Keygen {
    /// File to write; refused when it exists, unless it is rotated [default: cluster.key, or NAME.key with --peer]
    #[arg(long)]
    out: Option<PathBuf>,
    /// Make a key for this peer alone, which `peer revoke` can shut out. The cluster key then stays off its machine
    #[arg(long, value_name = "NAME", value_parser = peer_name, conflicts_with_all = ["rotate", "certificates"])]
    peer: Option<String>,
    /// The cluster key from which the key of a peer is made [default: cluster.key]
    #[arg(long, value_name = "FILE", requires = "peer")]
    from: Option<PathBuf>,
    /// Put a new key into the existing file; the one before stays valid until the next rotation. Running peers take it up
    #[arg(long)]
    rotate: bool,
    /// Print the certificates of the existing file, which are no secret: what `--ca` and Prometheus need on other machines
    #[arg(long, conflicts_with = "rotate")]
    certificates: bool,
}

impl Keygen {
    /// Writes the file.
    ///
    /// # Errors
    /// The file is there already, or cannot be read or written.
    pub fn run(&self, is_json: bool) -> Result<(), CommandError> {
        let usual = PathBuf::from(format!("{}.key", self.peer.as_deref().unwrap_or("cluster")));
        let path = self.out.as_ref().unwrap_or(&usual);
        let fault = |error: KeyError| CommandError::failed(error.fault());
        if self.certificates {
            terminal::put(&ClusterKey::load(path).map_err(fault)?.certificates());
            return Ok(());
        }
        let key = if self.rotate {
            let next = ClusterKey::load(path).and_then(|key| key.rotated()).map_err(fault)?;
            next.replace(path).map_err(fault)?;
            next
        } else {
            let key = self.new_key().map_err(fault)?;
            key.save(path).map_err(fault)?;
            key
        };
        let fingerprint = key.fingerprint();
        if is_json {
            let answer = serde_json::json!({ "key_file": path, "cluster_id": key.cluster_id(), "fingerprint": fingerprint });
            terminal::line(&answer.to_string());
            return Ok(());
        }
        terminal::line(&path.display().to_string());
        if self.rotate {
            terminal::talk_line(&format!(
                "copy it, or a new peer key made from it, to every peer, in any order: each takes it up within seconds, without a restart, and shows \
                 cluster_key {fingerprint} in `peer members --json`. Rotate again only when all do: a key is valid until the second rotation after it"
            ));
        } else if let Some(name) = &self.peer {
            terminal::talk_line(&format!(
                "copy it to {name} as its key file; a running peer takes it up within seconds"
            ));
        } else {
            terminal::talk_line(
                "copy it to every peer, or make each its own with `peer keygen --peer NAME`; whoever has it can join and read everything",
            );
        }
        Ok(())
    }

    fn new_key(&self) -> Result<ClusterKey, KeyError> {
        match &self.peer {
            Some(name) => ClusterKey::load(self.from.as_deref().unwrap_or(Path::new("cluster.key")))?.for_peer(name),
            None => ClusterKey::generate(),
        }
    }
}
