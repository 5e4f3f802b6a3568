//! Synchronizes tokens, revocations and the audit log between peers.
//!
//! Each peer publishes a hash of its state by gossip. When two hashes differ, the peers exchange their tokens, and the peer that
//! started the exchange also fetches the audit entries that it lacks. A command that changes a token contacts all peers
//! immediately, so the token is valid everywhere when the command returns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use peer_cluster::access::{
    AuditEntry, AuditRecord, AuditSeen, Caller, Introducer, RevocationList, TokenRecord, TokenTable, admit_records,
};
use peer_cluster::membership::member::{MemberState, find, name_of};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::NodeId;
use peer_replication::wire::Json;
use peer_schema::stable_hash::hex256;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::actors::access::audit_log::AuditLog;
use crate::actors::access::revocations::Revocations;
use crate::actors::access::tokens::Tokens;
use crate::actors::peer_context::PeerContext;
use crate::gossip::keys::Fact;
use crate::gossip::view::PeerFacts;
use crate::transport::links::Destination;
use crate::transport::message::{Request, Response, StreamKind};

/// Interval at which this peer compares its state hash with those of the other peers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait before repeating an exchange that changed nothing. Full tables may never become equal.
const REPEAT_DELAY: Duration = Duration::from_secs(30);
/// How long one peer may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A restarted peer rejects all tokens until it has synchronized with another peer, because a token may have been removed while
/// it was down. After this timeout (an estimate), it accepts tokens anyway, so that an isolated peer can resume service.
const FIRST_EXCHANGE_MAX: Duration = Duration::from_secs(15);
/// Maximum size of the audit entries in one response. Even with a full token table (700 KiB), the response stays below the 1 MiB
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
    /// Names of the peers that accept tokens which this peer could not store.
    pub with_other_tokens: Vec<String>,
}

/// The result of an exchange with one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exchanged {
    NoResponse,
    Everything,
    NotAllTokens,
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
        // For each peer, the two hashes at the last exchange, and its time.
        let mut exchanged: BTreeMap<NodeId, (Option<String>, String, Instant)> = BTreeMap::new();
        while stop.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
            // A crash or a cancelled request may have come between a revocation and the removal of its tokens.
            self.drop_revoked_tokens().await;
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
            exchanged.retain(|_, (_, mine, at)| *mine == root && at.elapsed() < REPEAT_DELAY);
            let is_repeat = |peer: &PeerFacts| {
                exchanged
                    .get(&peer.id)
                    .is_some_and(|(theirs, ..)| *theirs == peer.access_root)
            };
            let differing: Vec<&PeerFacts> = differs.filter(|peer| !is_repeat(peer)).collect();
            if differing.is_empty() {
                continue;
            }
            turn = turn.wrapping_add(1);
            let peer = differing[turn % differing.len()];
            let result = stop
                .run_until_cancelled(self.exchange(&peer.destination(), &BTreeSet::new()))
                .await;
            if result != Some(Exchanged::NoResponse) {
                exchanged.insert(peer.id.clone(), (peer.access_root.clone(), root, Instant::now()));
            } else {
                debug!(peer = %peer.id, "cannot synchronize tokens and the audit log");
            }
        }
    }

    /// Exchanges tokens and revocations with every peer that has neither left nor been revoked.
    pub async fn exchange_with_all(&self) -> ExchangeResult {
        self.confirm_revoked(&BTreeSet::new()).await
    }

    /// Like `exchange_with_all`, but a peer counts as silent unless its own list then refuses all of `expected`. A full list may have
    /// evicted an entry that it has just received.
    pub async fn confirm_revoked(&self, expected: &BTreeSet<String>) -> ExchangeResult {
        let peers = self.me.membership().facts().borrow().clone();
        let roster = self.me.roster().borrow().clone();
        let revoked = self.revocations.list();
        // A member whose node ID is revoked under another name is reported, because the operator does not expect it to be missing.
        let is_revoked = |id: &NodeId| revoked.has_node(id) && revoked.has_name(&name_of(&roster, id));
        let others = peers
            .iter()
            .filter(|peer| !peer.is_self && peer.state != MemberState::Left && !is_revoked(&peer.id));
        let asked = others.map(|peer| async {
            let name = find(&roster, &peer.id).map_or_else(|| peer.id.0.clone(), |member| member.name.clone());
            if !peer.is_neighbor() {
                return (name, Exchanged::NoResponse);
            }
            (name, self.exchange(&peer.destination(), expected).await)
        });
        let answers = join_all(asked).await;
        let names = |wanted| -> Vec<String> {
            let found = answers.iter().filter(|(_, exchanged)| *exchanged == wanted);
            found.map(|(name, _)| name.clone()).collect()
        };
        let silent = names(Exchanged::NoResponse);
        ExchangeResult {
            peers: 1 + answers.len() - silent.len(),
            silent,
            with_other_tokens: names(Exchanged::NotAllTokens),
        }
    }

    /// Drops the tokens that revoked peers introduced, and returns them.
    pub async fn drop_revoked_tokens(&self) -> Vec<TokenRecord> {
        let dropped = self.tokens.change(|table| Ok(table.drop_revoked(&self.revocations.list())));
        let dropped = dropped.await.unwrap_or_else(|error| {
            warn!(%error, "the tokens of a revoked peer are rejected, but could not be removed from disk");
            Vec::new()
        });
        let caller = Caller::user(&format!("peer {}", self.me.name()), None, "a revocation");
        self.audit_tokens(&caller, "drop", &dropped).await;
        dropped
    }

    pub async fn answer(
        &self,
        theirs: TokenTable,
        seen: &AuditSeen,
        sender: &NodeId,
        key: &Introducer,
    ) -> Result<Response, Diagnostic> {
        self.merge_tokens(theirs, sender, key).await;
        let records = self.audit.after(seen.clone(), RECORD_BYTES_MAX).await;
        let records = Json::new(records.map_err(|error| error.diagnostic())?);
        let tokens = Json::new((*self.tokens.table()).clone());
        Ok(Response::AccessShared { tokens, records })
    }

    /// Merges another peer's revocations, and responds with all revocations that this peer knows.
    pub async fn handle_revocations(&self, theirs: RevocationList, key: &Introducer) -> Response {
        self.merge_revocations(theirs, key).await;
        Response::RevocationsShared(Json::new(self.revocations.list()))
    }

    async fn exchange(&self, address: &Destination, expected: &BTreeSet<String>) -> Exchanged {
        // Revocations come first, so that a peer that has just started accepts no token of a peer that was revoked meanwhile.
        if !self.exchange_revocations(address, expected).await {
            return Exchanged::NoResponse;
        }
        self.exchange_tokens(address).await
    }

    /// Sends a request, and returns the response together with the identity that the responding peer has proved.
    async fn ask(&self, address: &Destination, request: &Request) -> Option<(Response, NodeId, Introducer)> {
        let asked = async {
            let mut stream = self.me.endpoint().open(address.clone(), StreamKind::Control).await.ok()?;
            stream.send(request).await.ok()?;
            let response = stream.recv().await.ok()?;
            Some((response, stream.peer().clone(), stream.introducer()?))
        };
        timeout(RESPONSE_TIMEOUT, asked).await.ok()?
    }

    /// Exchanges revocations with one peer. Returns whether that peer responded, and now refuses the `expected` names.
    async fn exchange_revocations(&self, address: &Destination, expected: &BTreeSet<String>) -> bool {
        let list = Json::new(self.revocations.list());
        let Some((Response::RevocationsShared(list), _, key)) = self.ask(address, &Request::ShareRevocations(list)).await else {
            return false;
        };
        let is_confirmed = expected.iter().all(|name| list.has_name(name));
        self.merge_revocations(list.into_inner(), &key).await;
        is_confirmed
    }

    async fn merge_revocations(&self, theirs: RevocationList, key: &Introducer) {
        let via = key.clone().into();
        if let Err(error) = self.revocations.change(move |list| list.merge(theirs, &via)).await {
            warn!(%error, "revocations from another peer are in effect, but could not be written to disk");
        }
        self.drop_revoked_tokens().await;
    }

    async fn exchange_tokens(&self, address: &Destination) -> Exchanged {
        let question = Request::ShareAccess {
            tokens: Json::new((*self.tokens.table()).clone()),
            seen: Json::new(self.audit.seen()),
        };
        let Some((Response::AccessShared { tokens, records }, sender, key)) = self.ask(address, &question).await else {
            return Exchanged::NoResponse;
        };
        self.merge_tokens((*tokens).clone(), &sender, &key).await;
        self.outdated_until.send_replace(None);
        // To prevent forgery, accept a live peer's audit entries only from that peer itself. Entries relayed by another peer are
        // accepted only if their author is down, unknown or unreachable from here.
        let peers = self.me.membership().facts().borrow().clone();
        let is_forged = |record: &AuditRecord| {
            let owner = record.author();
            peers
                .iter()
                .any(|peer| Some(peer.id.0.as_str()) == owner && (peer.is_self || peer.is_neighbor() && peer.id != sender))
        };
        let mut records = records.into_inner();
        records.retain(|record| !is_forged(record));
        let records = admit_records(records, &sender, self.audit.seen());
        if let Err(error) = self.audit.merge(records).await {
            warn!(%error, "cannot store audit log entries from another peer");
        }
        if self
            .tokens
            .table()
            .lacks_any_of(&tokens, &self.revocations.list(), self.me.wall_ms() / 1000)
        {
            return Exchanged::NotAllTokens;
        }
        Exchanged::Everything
    }

    async fn merge_tokens(&self, theirs: TokenTable, sender: &NodeId, key: &Introducer) {
        let now = self.me.wall_ms() / 1000;
        let via = key.clone().into();
        let merged = self
            .tokens
            .change(|mine| Ok(mine.merge(theirs, &via, &self.revocations.list(), now)));
        let arrived = match merged.await {
            Ok(arrived) => arrived,
            Err(error) => return warn!(%error, "cannot store tokens from another peer"),
        };
        let caller = Caller::other_peer(sender, key, &self.me.roster().borrow());
        self.audit_tokens(&caller, "receive", &arrived).await;
    }

    async fn audit_tokens(&self, caller: &Caller, action: &str, tokens: &[TokenRecord]) {
        let entries = tokens.iter().map(|token| {
            let arguments = format!("{action} {} --role {} --jobs {}", token.name(), token.role, token.jobs);
            AuditEntry {
                at: self.me.now_rfc3339(),
                peer: self.me.name().to_owned(),
                is_of_peer: true,
                ..AuditEntry::new(caller, "token", &arguments, "")
            }
        });
        let writes: Vec<_> = entries.map(|entry| self.audit.write(entry, false)).collect();
        join_all(writes).await;
    }

    /// Returns the hash of this peer's tokens, revocations and audit log positions.
    fn root_hash(&self) -> String {
        let seen = serde_json::to_string(&self.audit.seen()).expect("a map with text keys serializes");
        let revoked = self.revocations.list();
        let all = format!("{}{seen}{}", self.tokens.table().root_hash(&revoked), revoked.root_hash());
        hex256(all.as_bytes())[..16].to_owned()
    }
}
