//! `log`: shows or changes what the peer that is asked writes to its log.

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::{HttpRequest, Route};
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::role::Role;
use crate::telemetry::log::{self, LogError};

const SHOW: Route = Route::get("/v1/log");
const SET: Route = Route::post("/v1/log");

/// Show or change a peer's log level, until it restarts
#[derive(Clone, Debug, PartialEq, Args)]
#[command(after_help = "Example: peer log debug")]
pub struct LogLevel {
    /// A level, or levels for modules such as info,peer::gossip=debug
    filter: Option<String>,
}

impl PeerCommand for LogLevel {
    type Answer = LogLevelView;

    const ROUTES: &'static [Route] = &[SHOW, SET];

    fn access(&self) -> Access<'_> {
        match self.filter {
            Some(_) => Access::to_change(Role::Admin, AccessScope::Cluster),
            None => Access::to_view(Role::Viewer, AccessScope::Cluster),
        }
    }

    fn to_request(&self) -> HttpRequest {
        match &self.filter {
            Some(filter) => HttpRequest::new(SET, "").with_body(filter),
            None => HttpRequest::new(SHOW, ""),
        }
    }

    fn from_request(request: &HttpRequest) -> Result<Self, CommandError> {
        let filter = (request.route == SET).then(|| String::from_utf8_lossy(&request.body).trim().to_owned());
        Ok(Self { filter })
    }

    async fn run(self, peer: &PeerHandle) -> Result<LogLevelView, CommandError> {
        let refused = |error: LogError| CommandError::usage("`log`", &error.to_string(), "a log filter", "peer log debug");
        if let Some(filter) = &self.filter {
            log::set_filter(filter).map_err(refused)?;
        }
        Ok(LogLevelView {
            peer: peer.name().to_owned(),
            filter: log::filter().map_err(refused)?,
        })
    }
}

/// Answer of `log`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogLevelView {
    peer: String,
    filter: String,
}

impl AnswerText for LogLevelView {
    fn text(&self, _: u16) -> String {
        format!("{} logs {}\n", self.peer, self.filter)
    }
}
