//! `token`: manages the access tokens of callers that the kernel cannot identify, such as those on other machines.
//!
//! A token is shown only once, when it is created; the peers store its hash. Every token is valid on all peers.

use std::time::Duration;

use clap::{Args, Subcommand};
use peer_cluster::access::{NewToken, Role, TokenError, TokenRecord};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::text::{JobPattern, Label, format_time, parse_time};
use serde::{Deserialize, Deserializer, Serialize};

use crate::actors::access::tokens::TokenChangeError;
use crate::actors::handle::PeerHandle;
use crate::commands::arguments::{parse_field, parse_label};
use crate::commands::authorization::{Access, AccessScope, check_all_jobs};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::text::table;
use crate::commands::{PeerCommand, ResponseText};

/// Manage access tokens for programs and other machines
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer token add prometheus --role viewer")]
#[serde(transparent)]
pub struct TokenCommand {
    /// What to do with them.
    #[command(subcommand)]
    pub action: TokenAction,
}

/// What can be done with tokens.
#[derive(Clone, Debug, PartialEq, Subcommand, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenAction {
    /// Create a token and print it; it is shown only once
    #[command(after_help = "Example: peer token add ci --role operator --jobs 'shop-*' --ttl 30d")]
    Add(AddToken),
    /// List the name, role and expiry of each token, without the token itself
    List,
    /// Invalidate a token on all peers
    Remove {
        /// Name of the token
        #[arg(value_parser = token_name)]
        #[serde(deserialize_with = "read_token_name")]
        name: Label,
    },
}

/// The arguments of `token add`, which are the body of its request.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddToken {
    /// A name for the token, shown in the audit log and in job histories
    #[arg(value_parser = token_name)]
    #[serde(deserialize_with = "read_token_name")]
    pub name: Label,
    /// viewer: read-only; operator: controls jobs and sees row data; admin: full access
    #[arg(long, value_parser = role)]
    pub role: Role,
    /// Limit the token to these jobs: comma-separated names, which may contain * and ?
    #[arg(long, value_parser = jobs, value_name = "PATTERN", default_value = "*")]
    #[serde(default, deserialize_with = "read_jobs")]
    pub jobs: JobPattern,
    /// The token expires after this time [default: never]
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
}

fn role(text: &str) -> Result<Role, CommandError> {
    let unknown = || {
        let fix = "--role viewer";
        CommandError::usage("role", &format!("`{text}`"), "viewer, operator or admin", fix)
    };
    text.parse().map_err(|_| unknown())
}

fn jobs(text: &str) -> Result<JobPattern, CommandError> {
    let unfit = || {
        let expected = "comma-separated job names, which may contain * and ?, of at most 200 characters in total";
        CommandError::usage("jobs", &format!("`{text}`"), expected, "--jobs 'shop-*,billing'")
    };
    JobPattern::parse(text).ok_or_else(unfit)
}

/// The pattern that covers every job is serialized as an empty string.
fn read_jobs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<JobPattern, D::Error> {
    parse_field(deserializer, |text| jobs(if text.is_empty() { "*" } else { text }))
}

fn seconds(text: &str) -> Result<u64, CommandError> {
    let time = parse_time(text).filter(|time| time.as_secs() > 0);
    let unfit = || CommandError::usage("ttl", &format!("`{text}`"), "a time of at least a second", "--ttl 30d");
    time.map(|time| time.as_secs()).ok_or_else(unfit)
}

fn token_name(name: &str) -> Result<Label, CommandError> {
    parse_label("token name", name, "see `token list`")
}

fn read_token_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Label, D::Error> {
    parse_field(deserializer, token_name)
}

impl PeerCommand for TokenCommand {
    type Answer = TokensView;

    const ROUTES: &'static [Route] = &[
        Route::get("/v1/tokens").variant("list").lenient(),
        Route::post("/v1/tokens").variant("add").json().lenient(),
        Route::delete("/v1/tokens/{name}").variant("remove").lenient(),
    ];

    fn access(&self) -> Access<'_> {
        match self.action {
            TokenAction::List => Access::read(Role::Admin, AccessScope::Cluster),
            TokenAction::Add(_) | TokenAction::Remove { .. } => Access::write(Role::Admin, AccessScope::Cluster),
        }
    }

    fn audit_arguments(&self) -> Option<String> {
        Some(match &self.action {
            TokenAction::List => "list".to_owned(),
            TokenAction::Add(new) => {
                let end = new
                    .ttl
                    .map(|seconds| format!(" --ttl {}", format_time(Duration::from_secs(seconds))));
                let end = end.unwrap_or_default();
                format!("add {} --role {} --jobs {}{end}", new.name, new.role, new.jobs)
            }
            TokenAction::Remove { name } => format!("remove {name}"),
        })
    }

    async fn run(self, peer: &PeerHandle) -> Result<TokensView, CommandError> {
        let tokens = &peer.access().tokens;
        let at = peer.now_rfc3339();
        let author = peer.author_name(peer.caller());
        let now = peer.wall_ms() / 1000;
        let (name, token) = match self.action {
            TokenAction::List => {
                check_all_jobs(peer.caller(), "the list of all tokens")?;
                let reached = peer.access().exchange_with_all().await;
                let table = tokens.table();
                return Ok(TokensView {
                    silent: reached.silent,
                    with_other_tokens: reached.with_other_tokens,
                    tokens: table
                        .active()
                        .map(|(name, record)| TokenView::new(name, record, now))
                        .collect(),
                    ..TokensView::default()
                });
            }
            TokenAction::Add(add) => {
                let token = peer.new_token();
                let new = NewToken {
                    role: add.role,
                    jobs: add.jobs,
                    expires_at: add.ttl.map(|seconds| now.saturating_add(seconds)),
                    via: peer.caller().via().clone(),
                };
                let added = tokens.change(|table| {
                    table.prune_expired(now);
                    table.add(&add.name, &token, new, &author, &at, &peer.access().revocations.list())
                });
                added.await.map_err(|error| refused(&add.name, error))?;
                (add.name, Some(token))
            }
            TokenAction::Remove { name } => {
                let removed = tokens.change(|table| table.remove(&name, &author, &at));
                removed.await.map_err(|error| refused(&name, error))?;
                (name, None)
            }
        };
        let reached = peer.access().exchange_with_all().await;
        let table = tokens.table();
        let record = table.active().find(|(living, _)| *living == name.as_str());
        Ok(TokensView {
            tokens: record
                .map(|(name, record)| TokenView::new(name, record, now))
                .into_iter()
                .collect(),
            removed: token.is_none().then(|| name.to_string()),
            token,
            silent: reached.silent,
            with_other_tokens: reached.with_other_tokens,
        })
    }
}

fn refused(name: &Label, error: TokenChangeError) -> CommandError {
    let (found, expected, fix) = match &error {
        TokenChangeError::Store(error) => return CommandError::new(CommandErrorKind::NotReady, error.diagnostic()),
        TokenChangeError::Refused(TokenError::Exists) => (
            "a token with this name already exists",
            "an unused name",
            "choose another name, or remove the existing token first: peer token remove NAME",
        ),
        TokenChangeError::Refused(TokenError::Absent) => ("no such token", "the name of a token", "see `peer token list`"),
        TokenChangeError::Refused(TokenError::Full) => (
            "the cluster has reached its limit on tokens; removed tokens count toward the limit",
            "room for another token",
            "if a compromised peer added the tokens, revoke it: peer node revoke NAME. A token created with `--ttl` stops \
             counting one day after it expires",
        ),
    };
    let kind = match error {
        TokenChangeError::Refused(TokenError::Absent) => CommandErrorKind::Unknown,
        _ => CommandErrorKind::Exists,
    };
    CommandError::new(
        kind,
        Diagnostic::new(ErrorCode::TokenChangeRefused, format!("token `{name}`"), found, expected, fix),
    )
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokensView {
    /// All tokens for `list`, or the new token for `add`.
    pub tokens: Vec<TokenView>,
    /// The new token itself. It is shown only this once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<String>,
    /// Peers that did not answer; they learn of the change when they are back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// Peers that accept tokens which the answering peer could not store, and therefore cannot list or remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with_other_tokens: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenView {
    pub name: String,
    pub role: Role,
    /// The pattern of the jobs that the token may access; `*` for all.
    pub jobs: String,
    /// Seconds until the token expires: 0 if it has expired, `None` if it never expires.
    pub ends_in_s: Option<u64>,
    pub by: String,
    pub at: String,
    /// The keys through which the token reached the answering peer. Unlike `by`, the sender cannot omit its key from them.
    #[serde(default)]
    pub via: Vec<String>,
}

impl TokenView {
    fn new(name: &str, record: &TokenRecord, now: u64) -> Self {
        Self {
            name: name.to_owned(),
            role: record.role,
            jobs: record.jobs.to_string(),
            ends_in_s: record.expires_at.map(|end| end.saturating_sub(now)),
            by: record.author.as_str().to_owned(),
            at: record.at.as_str().to_owned(),
            via: record.via.introducers().iter().map(ToString::to_string).collect(),
        }
    }
}

impl TokensView {
    /// Returns the message that reports a change. It does not include the token.
    pub fn change_message(&self) -> String {
        let mut text = match &self.removed {
            Some(name) => format!("token {name} is removed\n"),
            None => "this is the only time that the token is shown; store it where only its owner can read it\n".to_owned(),
        };
        if !self.silent.is_empty() {
            let silent = self.silent.join(", ");
            let still = if self.removed.is_some() {
                "; until then, the token is still valid there"
            } else {
                ""
            };
            text.push_str(&format!(
                "not confirmed, because they do not answer: {silent}. These peers are updated as soon as they hear from another member{still}\n"
            ));
        }
        text
    }

    fn body(&self, width: u16) -> String {
        if let Some(token) = &self.token {
            return format!("{token}\n{}", self.change_message());
        }
        if self.removed.is_some() {
            return self.change_message();
        }
        if self.tokens.is_empty() {
            return "no tokens; create one with `peer token add NAME --role viewer`\n".to_owned();
        }
        let row = |token: &TokenView| {
            let end = match token.ends_in_s {
                None => "stays".to_owned(),
                Some(0) => "expired".to_owned(),
                // Round down to whole hours, which is precise enough for a distant expiry.
                Some(seconds) if seconds > 7200 => format!("in {}", format_time(Duration::from_secs(seconds / 3600 * 3600))),
                Some(seconds) => format!("in {}", format_time(Duration::from_secs(seconds))),
            };
            vec![
                token.name.clone(),
                token.role.to_string(),
                token.jobs.clone(),
                end,
                token.by.clone(),
                token.via.join(", "),
            ]
        };
        table(
            &["TOKEN", "ROLE", "JOBS", "ENDS", "MADE BY", "VIA"],
            self.tokens.iter().map(row),
            width,
        )
    }
}

impl ResponseText for TokensView {
    fn text(&self, width: u16) -> String {
        let mut text = self.body(width);
        if self.token.is_none() && self.removed.is_none() && !self.silent.is_empty() {
            text.push_str(&format!(
                "not compared with the tokens of these peers, which do not answer: {}\n",
                self.silent.join(", ")
            ));
        }
        if !self.with_other_tokens.is_empty() {
            text.push_str(&format!(
                "Warning: these peers accept tokens that this peer could not store: {}. Run `peer token list` there.\n",
                self.with_other_tokens.join(", ")
            ));
        }
        text
    }
}
