//! Keeps tokens, revocations and audit equal on all peers.
//!
//! Each peer publishes by gossip what it has, as one hash. One that sees another hash asks that peer: it gives its tokens and gets those of
//! the other, with the entries of the audit that it lacks. A command that changes a token asks all peers at once, so that the token is valid
//! everywhere when the command has answered.

use std::net::SocketAddr;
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
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// Time between two looks at what the others have.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one peer may take to answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a peer that knows others takes no tokens after its start, unless it has heard from one of them. It may have missed a removal; alone, it
/// must serve again at some time. A guess.
const FIRST_EXCHANGE_MAX: Duration = Duration::from_secs(15);
/// Bytes of audit entries in one answer; with a full token table (600 kB) it stays below the 1 MiB of a message.
const RECORD_BYTES_MAX: usize = 256 * 1024;

/// What the peers of a cluster share about who may ask and who did. Clones share it.
#[derive(Clone)]
pub struct SharedAccess {
    me: PeerContext,
    pub tokens: Tokens,
    pub revocations: Revocations,
    pub audit: AuditLog,
    /// Until when tokens are not taken; `None` once they were compared with another peer, or there is none.
    outdated_until: watch::Sender<Option<Instant>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// How many have the same now, this one included.
    pub peers: usize,
    /// Names of those that did not answer, also of those that are down and have not left.
    pub silent: Vec<String>,
}

impl SharedAccess {
    /// Shares these three. `has_others`: the cluster had other peers when this one was stopped.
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

    /// Whether a token may have been removed of which this peer does not know yet, since it was just started.
    pub fn is_outdated(&self) -> bool {
        self.outdated_until.borrow().is_some_and(|until| Instant::now() < until)
    }

    /// Publishes what this peer has and asks those that have something else, until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let facts = self.me.membership().facts();
        let (mut published, mut turn) = (String::new(), 0_usize);
        while stop.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
            let root = self.root();
            if root != published {
                self.me.publish(&Fact::AccessRoot(root.clone()));
                published.clone_from(&root);
            }
            let peers = facts.borrow().clone();
            let is_outdated = self.is_outdated();
            let differs = peers.iter().filter(|peer| {
                let theirs = peer.access_root.as_ref();
                !peer.is_self && peer.is_live() && theirs.is_some_and(|theirs| is_outdated || *theirs != root)
            });
            let differing: Vec<SocketAddr> = differs.map(|peer| peer.address).collect();
            if differing.is_empty() {
                continue;
            }
            turn = turn.wrapping_add(1);
            let address = differing[turn % differing.len()];
            if stop.run_until_cancelled(self.exchange(address)).await == Some(false) {
                debug!(%address, "tokens and audit were not compared");
            }
        }
    }

    /// Gives every peer that has not left and is not revoked the tokens and the revocations, and takes what they have.
    pub async fn exchange_with_all(&self) -> Reached {
        let peers = self.me.membership().facts().borrow().clone();
        let roster = self.me.roster().borrow().clone();
        let revoked = self.revocations.list();
        let others = peers
            .iter()
            .filter(|peer| !peer.is_self && peer.state != MemberState::Left && !revoked.has_node(&peer.id));
        let asked = others.map(|peer| async {
            let name = find(&roster, &peer.id).map_or_else(|| peer.id.0.clone(), |member| member.name.clone());
            (name, peer.is_live() && self.exchange(peer.address).await)
        });
        let answers = join_all(asked).await;
        let silent: Vec<String> = answers
            .iter()
            .filter(|(_, is_done)| !is_done)
            .map(|(name, _)| name.clone())
            .collect();
        Reached {
            peers: 1 + answers.len() - silent.len(),
            silent,
        }
    }

    pub async fn answer(&self, theirs: TokenTable, seen: &AuditSeen) -> Response {
        let answered = async {
            self.take_up(theirs).await;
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

    /// Takes up the revocations of another peer, and answers with all that are known here.
    pub async fn answer_revocations(&self, theirs: RevocationList) -> Response {
        self.take_up_revocations(theirs).await;
        Response::RevocationsShared {
            list: Json::new(self.revocations.list()),
        }
    }

    /// Compares with one peer; false if it did not answer.
    async fn exchange(&self, address: SocketAddr) -> bool {
        let (has_revocations, has_tokens) = tokio::join!(self.exchange_revocations(address), self.exchange_tokens(address));
        has_revocations && has_tokens
    }

    /// Returns whether the other peer has all revocations of this one.
    async fn exchange_revocations(&self, address: SocketAddr) -> bool {
        let mine = self.revocations.list();
        let has_none = mine.is_empty();
        let question = Request::ShareRevocations { list: Json::new(mine) };
        let asked = timeout(ANSWER_TIME_MAX, self.me.endpoint().ask(address, &question)).await;
        let Ok(Ok(Response::RevocationsShared { list })) = asked else {
            return has_none;
        };
        self.take_up_revocations(list.into_inner()).await;
        true
    }

    async fn take_up_revocations(&self, theirs: RevocationList) {
        if let Err(error) = self.revocations.merge(theirs).await {
            warn!(%error, "revocations of another peer are in force, but were not written to the disk");
        }
    }

    async fn exchange_tokens(&self, address: SocketAddr) -> bool {
        let question = Request::ShareAccess {
            tokens: Json::new((*self.tokens.table()).clone()),
            seen: Json::new(self.audit.seen()),
        };
        let asked = timeout(ANSWER_TIME_MAX, self.me.endpoint().ask(address, &question)).await;
        let Ok(Ok(Response::AccessShared { tokens, records })) = asked else {
            return false;
        };
        self.take_up(tokens.into_inner()).await;
        self.outdated_until.send_replace(None);
        // A peer can write anything into its own lists, but not into those of others that can speak for themselves.
        let peers = self.me.membership().facts().borrow().clone();
        let is_forged = |list: &NodeId| {
            let owner = list.0.split('/').next();
            peers
                .iter()
                .any(|peer| Some(peer.id.0.as_str()) == owner && (peer.is_self || peer.is_live() && peer.address != address))
        };
        let mut records = records.into_inner();
        records.retain(|record| !is_forged(&record.node));
        if let Err(error) = self.audit.merge(records).await {
            warn!(%error, "entries of the audit of another peer were not kept");
        }
        true
    }

    async fn take_up(&self, theirs: TokenTable) {
        let now = self.me.wall_ms() / 1000;
        if let Err(error) = self.tokens.change(|mine| Ok(mine.merge(theirs, now))).await {
            warn!(%error, "tokens of another peer were not kept");
        }
    }

    /// Hash of what this peer has.
    fn root(&self) -> String {
        let seen = serde_json::to_string(&self.audit.seen()).expect("a map with text keys serializes");
        let revoked = serde_json::to_string(&self.revocations.list()).expect("a map with text keys serializes");
        let all = format!("{}{seen}{revoked}", self.tokens.table().root());
        hex256(all.as_bytes())[..16].to_owned()
    }
}
