//! `node log`: shows or changes the log filter of the peer that receives the command.

use clap::Args;
use peer_cluster::access::Role;
use serde::{Deserialize, Deserializer, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::{PeerCommand, ResponseText};
use crate::telemetry::log::{self, LogError};

/// Show or change a peer's log level, until it restarts
///
/// This applies to the peer that answers the command. Select another peer with --address.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer node log debug")]
pub struct LogLevel {
    /// A level, or levels for modules such as info,peer::gossip=debug
    #[serde(default, deserialize_with = "read_filter")]
    filter: Option<String>,
}

fn read_filter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Some(String::deserialize(deserializer)?.trim().to_owned()))
}

impl PeerCommand for LogLevel {
    type Answer = LogLevelView;

    const ROUTES: &'static [Route] = &[
        Route::post("/v1/log").text_body("filter").lenient(),
        Route::get("/v1/log").lenient(),
    ];

    fn access(&self) -> Access<'_> {
        match self.filter {
            Some(_) => Access::write(Role::Admin, AccessScope::Cluster),
            None => Access::read(Role::Viewer, AccessScope::Cluster),
        }
    }

    async fn run(self, peer: &PeerHandle) -> Result<LogLevelView, CommandError> {
        let refused =
            |error: LogError| CommandError::usage("`node log`", &error.to_string(), "a log filter", "peer node log debug");
        if let Some(filter) = &self.filter {
            log::set_filter(filter).map_err(refused)?;
        }
        Ok(LogLevelView {
            peer: peer.name().to_owned(),
            filter: log::filter().map_err(refused)?,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogLevelView {
    peer: String,
    filter: String,
}

impl ResponseText for LogLevelView {
    fn text(&self, _: u16) -> String {
        format!("{} logs {}\n", self.peer, self.filter)
    }
}
