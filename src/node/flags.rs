//! The command-line flags for starting a peer. They override the environment, cluster.toml and the defaults (`config`).

use std::path::PathBuf;

use clap::Args;

use crate::telemetry::log_format::LogFormat;

/// Flags of `start` and `join`. `None` if a flag was not given, so that the environment, cluster.toml or the default decides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct NodeFlags {
    /// Path of cluster.toml
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of this peer; default: the host name
    #[arg(long)]
    pub name: Option<String>,
    /// Datacenter of this peer
    #[arg(long)]
    pub datacenter: Option<String>,
    /// Class of this peer, for ${node.class}
    #[arg(long)]
    pub class: Option<String>,
    /// A tag, for ${meta.KEY}; may be repeated
    #[arg(long, value_parser = key_value, value_name = "KEY=VALUE")]
    pub meta: Vec<(String, String)>,
    /// Directory for this peer's identity and the job table
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: Option<PathBuf>,
    /// UDP and TCP address for other peers
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: Option<String>,
    /// Address to advertise to other peers, if it differs from the listen address
    #[arg(long, value_name = "IP:PORT")]
    pub advertise: Option<String>,
    /// TCP address of the shell; uses TLS unless it is a loopback address
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub admin: Option<String>,
    /// TCP address for HTTP; uses HTTPS unless it is a loopback address
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub http: Option<String>,
    /// TCP address for Nomad's API, usually with port 4646; off by default
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub nomad: Option<String>,
    /// Path of the cluster key file
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Format of the log on stderr: text or json
    #[arg(long, env = "PEER_LOG_FORMAT", value_parser = log_format, default_value = "text", value_name = "FORMAT")]
    pub log: LogFormat,
}

impl NodeFlags {
    /// The file that `--config` or `PEER_CONFIG` names.
    pub(super) fn config_path(&self) -> Option<PathBuf> {
        self.config
            .clone()
            .or_else(|| std::env::var_os("PEER_CONFIG").map(PathBuf::from))
    }
}

fn log_format(word: &str) -> Result<LogFormat, &'static str> {
    match word {
        "" | "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err("expected `text` or `json`"),
    }
}

fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not in the form KEY=VALUE, such as `rack=r1`")),
    }
}
