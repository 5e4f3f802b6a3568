//! Synchronizes tokens, revocations and the audit log between peers.
//!
//! Each peer publishes a hash of its state by gossip. When two hashes differ, the peers exchange their tokens, and the peer that
//! started the exchange also fetches the audit entries that it lacks. A command that changes a token contacts all peers
//! immediately, so the token is valid everywhere when the command returns.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::actors::access::audit_log::AuditLog;
use crate::actors::access::revocations::Revocations;
use crate::actors::access::tokens::Tokens;
use crate::actors::peer_context::PeerContext;
use crate::core::access::audit::AuditSeen;
use crate::core::access::revocation::RevocationList;
use crate::core::access::token::TokenTable;
use crate::core::ids::NodeId;
use crate::core::member::{MemberState, find};
use crate::core::stable_hash::hex256;
use crate::gossip::keys::Fact;
use crate::gossip::view::PeerFacts;
use crate::transport::links::Destination;
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// Interval at which this peer compares its state hash with those of the other peers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one peer may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A restarted peer rejects all tokens until it has synchronized with another peer, because a token may have been removed while
/// it was down. After this timeout (an estimate), it accepts tokens anyway, so that an isolated peer can resume service.
const FIRST_EXCHANGE_MAX: Duration = Duration::from_secs(15);
/// Maximum size of the audit entries in one response. Even with a full token table (600 kB), the response stays below the 1 MiB
/// message limit.
const RECORD_BYTES_MAX: usize = 256 * 1024;

/// The tokens, revocations and audit log that all peers of a cluster share. Clones share the same state.
#[derive(Clone)]
pub struct SharedAccess {
    me: PeerContext,
    pub tokens: Tokens,
    pub revocations: Revocations,
    pub audit: AuditLog,
    /// Tokens are rejected until this time. `None` once they have been synchronized with another peer, or if there are no other
    /// peers.
    outdated_until: watch::Sender<Option<Instant>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExchangeResult {
    /// Number of peers that are now in sync, including this peer.
    pub peers: usize,
    /// Names of the peers that did not respond, including peers that are down but have not left the cluster.
    pub silent: Vec<String>,
}

impl SharedAccess {
    /// Creates the shared state. `has_others` is true if the cluster had other peers when this peer was last stopped.
    pub fn new(me: PeerContext, tokens: Tokens, revocations: Revocations, audit: AuditLog, has_others: bool) -> Self {
        let outdated_until = watch::Sender::new(has_others.then(|| Instant::now() + FIRST_EXCHANGE_MAX));
        Self {
            me,
            tokens,
            revocations,
            audit,
            outdated_until,
        }
    }

    /// Returns whether this peer has just started and may not yet know that a token was removed.
    pub fn is_outdated(&self) -> bool {
        self.outdated_until.borrow().is_some_and(|until| Instant::now() < until)
    }

    /// Publishes this peer's state hash and synchronizes with peers whose hash differs, until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let facts = self.me.membership().facts();
        let mut published = String::new();
        let mut turn = 0_usize;
        while stop.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
            let root = self.root_hash();
            if root != published {
                self.me.publish(&Fact::AccessRoot(root.clone()));
                published.clone_from(&root);
            }
            let peers = facts.borrow().clone();
            let is_outdated = self.is_outdated();
            let differs = peers.iter().filter(|peer| {
                let theirs = peer.access_root.as_ref();
                peer.is_neighbor() && theirs.is_some_and(|theirs| is_outdated || *theirs != root)
            });
            let differing: Vec<Destination> = differs.map(PeerFacts::destination).collect();
            if differing.is_empty() {
                continue;
            }
            turn = turn.wrapping_add(1);
            let address = &differing[turn % differing.len()];
            if stop.run_until_cancelled(self.exchange(address)).await == Some(false) {
                debug!(%address, "cannot synchronize tokens and the audit log");
            }
        }
    }

    /// Exchanges tokens and revocations with every peer that has neither left nor been revoked.
    pub async fn exchange_with_all(&self) -> ExchangeResult {
        let peers = self.me.membership().facts().borrow().clone();
        let roster = self.me.roster().borrow().clone();
        let revoked = self.revocations.list();
        let others = peers
            .iter()
            .filter(|peer| !peer.is_self && peer.state != MemberState::Left && !revoked.has_node(&peer.id));
        let asked = others.map(|peer| async {
            let name = find(&roster, &peer.id).map_or_else(|| peer.id.0.clone(), |member| member.name.clone());
            (name, peer.is_neighbor() && self.exchange(&peer.destination()).await)
        });
        let answers = join_all(asked).await;
        let silent: Vec<String> = answers
            .iter()
            .filter(|(_, is_done)| !is_done)
            .map(|(name, _)| name.clone())
            .collect();
        ExchangeResult {
            peers: 1 + answers.len() - silent.len(),
            silent,
        }
    }

    pub async fn answer(&self, theirs: TokenTable, seen: &AuditSeen) -> Response {
        let answered = async {
            self.merge_tokens(theirs).await;
            self.audit.after(seen.clone(), RECORD_BYTES_MAX).await
        };
        match answered.await {
            Ok(records) => Response::AccessShared {
                tokens: Json::new((*self.tokens.table()).clone()),
                records: Json::new(records),
            },
            Err(error) => Response::Refused {
                fault: Json::new(error.fault()),
            },
        }
    }

    /// Merges another peer's revocations, and responds with all revocations that this peer knows.
    pub async fn handle_revocations(&self, theirs: RevocationList) -> Response {
        self.merge_revocations(theirs).await;
        Response::RevocationsShared {
            list: Json::new(self.revocations.list()),
        }
    }

    /// Synchronizes with one peer. Returns false if that peer did not respond.
    async fn exchange(&self, address: &Destination) -> bool {
        let (has_revocations, has_tokens) = tokio::join!(self.exchange_revocations(address), self.exchange_tokens(address));
        has_revocations && has_tokens
    }

    /// Exchanges revocations with one peer. Returns whether that peer now has all of this peer's revocations.
    async fn exchange_revocations(&self, address: &Destination) -> bool {
        let mine = self.revocations.list();
        let has_none = mine.is_empty();
        let question = Request::ShareRevocations { list: Json::new(mine) };
        let asked = timeout(RESPONSE_TIMEOUT, self.me.endpoint().request(address.clone(), &question)).await;
        let Ok(Ok(Response::RevocationsShared { list })) = asked else {
            return has_none;
        };
        self.merge_revocations(list.into_inner()).await;
        true
    }

    async fn merge_revocations(&self, theirs: RevocationList) {
        if let Err(error) = self.revocations.merge(theirs).await {
            warn!(%error, "revocations from another peer are in effect, but could not be written to disk");
        }
    }

    async fn exchange_tokens(&self, address: &Destination) -> bool {
        let question = Request::ShareAccess {
            tokens: Json::new((*self.tokens.table()).clone()),
            seen: Json::new(self.audit.seen()),
        };
        let asked = timeout(RESPONSE_TIMEOUT, self.me.endpoint().request(address.clone(), &question)).await;
        let Ok(Ok(Response::AccessShared { tokens, records })) = asked else {
            return false;
        };
        self.merge_tokens(tokens.into_inner()).await;
        self.outdated_until.send_replace(None);
        // To prevent forgery, accept a live peer's audit entries only from that peer itself. Entries relayed by another peer are
        // accepted only if their author is down or unknown.
        let peers = self.me.membership().facts().borrow().clone();
        let is_forged = |list: &NodeId| {
            let owner = list.0.split('/').next();
            peers.iter().any(|peer| {
                Some(peer.id.0.as_str()) == owner && (peer.is_self || peer.is_neighbor() && peer.destination() != *address)
            })
        };
        let mut records = records.into_inner();
        records.retain(|record| !is_forged(&record.node));
        if let Err(error) = self.audit.merge(records).await {
            warn!(%error, "cannot store audit log entries from another peer");
        }
        true
    }

    async fn merge_tokens(&self, theirs: TokenTable) {
        let now = self.me.wall_ms() / 1000;
        if let Err(error) = self.tokens.change(|mine| Ok(mine.merge(theirs, now))).await {
            warn!(%error, "cannot store tokens from another peer");
        }
    }

    /// Returns the hash of this peer's tokens, revocations and audit log positions.
    fn root_hash(&self) -> String {
        let seen = serde_json::to_string(&self.audit.seen()).expect("a map with text keys serializes");
        let revoked = serde_json::to_string(&self.revocations.list()).expect("a map with text keys serializes");
        let all = format!("{}{seen}{revoked}", self.tokens.table().root_hash());
        hex256(all.as_bytes())[..16].to_owned()
    }
}
