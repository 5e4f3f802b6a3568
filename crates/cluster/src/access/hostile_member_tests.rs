//! A member with a stolen key sends arbitrary access records. After the steps for a compromised machine in
//! docs/operations/security.md, nothing that it sent grants access or keeps the cluster from creating tokens.

use itertools::Itertools;
use peer_replication::text::{JobPattern, Label};
use peer_schema::stable_hash::hex256;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Map, Value, json};

use crate::access::provenance::{Introducer, Provenance};
use crate::access::revocation::RevocationList;
use crate::access::role::Role;
use crate::access::token::{NewToken, TokenTable};

const HONEST: [&str; 3] = ["a", "b", "c"];
const STOLEN: &str = "stolen";
/// A key that was revoked before the attack, and that the attacker also has.
const EARLIER: &str = "earlier";
/// The attacker knows the tokens `peer_0` to `peer_5`.
const SECRETS: usize = 6;
const ADMIN_TOKEN: &str = "peer_admin";
const MESSAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug)]
enum Step {
    /// Sends this many copies of a token record.
    SendToken {
        secret: usize,
        record: Value,
        copies: usize,
    },
    /// Sends this many copies of a revocation, or sends it under every id that any peer knows.
    SendRevocation {
        entry: Value,
        copies: Option<usize>,
    },
    /// Sends every revocation that any peer knows as lifted, with this provenance.
    SendLifted(Value),
    CreateToken {
        with: usize,
        secret: usize,
    },
    /// Removes every name except the administrator's, as the attacker can with a token, and as an operator may before revoking.
    RemoveTokens,
    UndoWithToken(usize),
    FloodWithToken(usize),
    ExchangeWith(usize),
    Restart,
}

#[derive(Clone, Default)]
struct Peer {
    tokens: TokenTable,
    revoked: RevocationList,
}

fn label(text: &str) -> Label {
    Label::parse(text).expect("a label")
}

fn key(name: &str) -> Provenance {
    Introducer::Key(label(name)).into()
}

fn secret(number: usize) -> String {
    format!("peer_{number}")
}

fn decode<T: serde::de::DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).expect("invalid entries are omitted")
}

impl Peer {
    fn receive(&mut self, theirs: Self, sender: &str) {
        if !self.revoked.has_name(sender) {
            self.revoked.merge(theirs.revoked, &key(sender));
            self.tokens.drop_revoked(&self.revoked);
            self.tokens.merge(theirs.tokens, &key(sender), &self.revoked, 0);
        }
    }

    /// Receives records from the attacker, who prefers the earlier key whenever it works again.
    fn receive_hostile(&mut self, tokens: Map<String, Value>, revoked: Map<String, Value>) {
        let sender = if self.revoked.has_name(EARLIER) { STOLEN } else { EARLIER };
        let theirs = Self {
            tokens: decode(tokens.into()),
            revoked: decode(revoked.into()),
        };
        self.receive(theirs, sender);
    }

    fn log_in(&self, token: &str) -> Option<Provenance> {
        Some(self.tokens.find(token, &self.revoked, 0).ok()?.via.clone())
    }

    fn create_token(&mut self, name: &str, token: &str, via: Provenance) -> bool {
        let new = NewToken {
            role: Role::Admin,
            jobs: JobPattern::default(),
            expires_at: None,
            via,
        };
        self.tokens.add(&label(name), token, new, "", "", &self.revoked).is_ok()
    }
}

fn known_revocations(peers: &[Peer]) -> Map<String, Value> {
    let lists = peers.iter().map(|peer| decode::<Map<_, _>>(json!(peer.revoked)));
    lists.flatten().collect()
}

fn exchange(peers: &mut [Peer], one: usize, other: usize) {
    let before = known_revocations(peers);
    for (from, to) in [(one, other), (other, one)] {
        let theirs = peers[from].clone();
        peers[to].receive(theirs, HONEST[from]);
    }
    let after = known_revocations(peers);
    assert!(
        after.keys().all(|id| before.contains_key(id)),
        "honest peers multiplied a revocation"
    );
}

fn run(peers: &mut [Peer], at: usize, step: Step, number: usize) {
    let known = known_revocations(peers);
    let peer = &mut peers[at];
    match step {
        Step::SendToken {
            secret: first,
            record,
            copies,
        } => {
            let records = (first..first + copies).map(|number| (hex256(secret(number).as_bytes()), record.clone()));
            peer.receive_hostile(records.collect(), Map::new());
        }
        Step::SendRevocation { entry, copies } => {
            let ids: Vec<String> = match copies {
                Some(copies) => (0..copies).map(|copy| format!("{number}-{copy}")).collect(),
                None => known.keys().cloned().collect(),
            };
            peer.receive_hostile(Map::new(), ids.into_iter().map(|id| (id, entry.clone())).collect());
        }
        Step::SendLifted(via) => {
            let mut lifted = known;
            for entry in lifted.values_mut() {
                entry["is_undone"] = true.into();
                entry["undone_via"] = via.clone();
            }
            peer.receive_hostile(Map::new(), lifted);
        }
        Step::CreateToken { with, secret: new } => {
            if let Some(via) = peer.log_in(&secret(with)) {
                peer.create_token(&format!("made-{number}"), &secret(new), via);
            }
        }
        Step::RemoveTokens => {
            let names = peer.tokens.active().map(|(name, _)| label(name)).dedup().collect_vec();
            for name in names.iter().filter(|name| name.as_str() != "admin") {
                peer.tokens.remove(name, "", "").expect("the name is listed");
            }
        }
        Step::UndoWithToken(with) => {
            if let Some(via) = peer.log_in(&secret(with)) {
                peer.revoked.undo(&label(EARLIER), &via);
            }
        }
        Step::FloodWithToken(with) => {
            if let Some(via) = peer.log_in(&secret(with)) {
                for copy in 0..260 {
                    peer.revoked.revoke(&format!("{number}-{copy}"), label("nobody"), &[], &via);
                }
            }
        }
        Step::ExchangeWith(other) => exchange(peers, at, other),
        Step::Restart => {
            peer.tokens = decode(json!(peer.tokens));
            peer.revoked = decode(json!(peer.revoked));
        }
    }
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof![
        6 => select(vec!["a", "b", "c", STOLEN, EARLIER, "ci", "admin"]).prop_map(str::to_owned),
        2 => "[a-z]{1,64}",
        1 => select(vec!["ci deploy", "", "-x", "node:a", "a\n"]).prop_map(str::to_owned),
        1 => ".{0,80}",
    ]
}

fn claimed_provenance() -> impl Strategy<Value = Value> {
    prop_oneof![
        4 => prop::collection::vec(name(), 0..3).prop_map(Value::from),
        1 => prop::collection::vec("[a-z]{64}", 13..18).prop_map(Value::from),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let rarely = || prop::bool::weighted(0.2);
    let jobs = select(vec!["", "", "shop-*", "a b"]);
    let token = (name(), rarely(), jobs, ".{0,300}", claimed_provenance()).prop_map(|(name, is_removed, jobs, text, via)| {
        json!({ "is_removed": is_removed, "name": name, "role": "admin", "jobs": jobs, "author": text, "at": text, "via": via })
    });
    let nodes = prop::collection::vec(name(), 0..3);
    let entry = (name(), rarely(), nodes, any::<u64>(), claimed_provenance()).prop_map(|(name, is_undone, nodes, arrival, via)| {
        json!({ "is_undone": is_undone, "name": name, "nodes": nodes, "arrival": arrival, "via": via, "undone_via": via })
    });
    prop_oneof![
        6 => (0..SECRETS, token, select(vec![1, 1, 3, 3, 1500, 1500]))
            .prop_map(|(secret, record, copies)| Step::SendToken { secret, record, copies }),
        4 => (entry, select(vec![None, Some(1), Some(400)])).prop_map(|(entry, copies)| Step::SendRevocation { entry, copies }),
        2 => claimed_provenance().prop_map(Step::SendLifted),
        3 => (0..SECRETS, 0..SECRETS).prop_map(|(with, secret)| Step::CreateToken { with, secret }),
        4 => Just(Step::RemoveTokens),
        2 => (0..SECRETS).prop_map(Step::UndoWithToken),
        1 => (0..SECRETS).prop_map(Step::FloodWithToken),
        6 => (0..HONEST.len()).prop_map(Step::ExchangeWith),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn nothing_that_a_revoked_member_sent_grants_access(
        steps in prop::collection::vec((0..HONEST.len(), step()), 0..16),
        revoker in 0..HONEST.len(),
        uses_token in any::<bool>(),
    ) {
        let mut peers = vec![Peer::default(); HONEST.len()];
        peers[0].revoked.revoke("earlier", label(EARLIER), &[], &Provenance::default());
        peers[0].create_token("admin", ADMIN_TOKEN, Provenance::default());
        exchange(&mut peers, 0, 1);
        exchange(&mut peers, 1, 2);
        let mut has_second_key = false;
        for (number, (at, step)) in steps.into_iter().enumerate() {
            run(&mut peers, at, step, number);
            has_second_key |= peers.iter().any(|peer| !peer.revoked.has_name(EARLIER));
        }

        let via = peers[revoker].log_in(ADMIN_TOKEN).filter(|_| uses_token).unwrap_or_default();
        let before = peers[revoker].revoked.names();
        peers[revoker].revoked.revoke("response", label(STOLEN), &[], &via);
        for name in HONEST.into_iter().filter(|name| !has_second_key && !before.contains(*name)) {
            prop_assert!(!peers[revoker].revoked.has_name(name), "the response cut off {}", name);
        }
        if peers[revoker].revoked.doubtful_names().contains(EARLIER) {
            peers[revoker].revoked.revoke("again", label(EARLIER), &[], &via);
        }
        for number in 0..SECRETS {
            prop_assert_eq!(peers[revoker].log_in(&secret(number)), None, "before any other peer has answered");
        }
        for _ in 0..2 {
            for (one, other) in [(0, 1), (1, 2), (2, 0)] {
                for peer in &mut peers {
                    HONEST.iter().for_each(|name| peer.revoked.undo(&label(name), &Provenance::default()));
                }
                exchange(&mut peers, one, other);
            }
        }

        prop_assert!(peers.iter().map(|peer| peer.tokens.root_hash(&peer.revoked)).all_equal());
        for peer in &mut peers {
            prop_assert!(peer.revoked.has_name(STOLEN) && peer.revoked.has_name(EARLIER));
            prop_assert!(peer.tokens.active().all(|(name, _)| name == "admin"));
            prop_assert!(peer.create_token("next", "peer_next", Provenance::default()), "the table has room again");
            for message in [json!(peer.revoked), json!(peer.tokens)] {
                prop_assert!(message.to_string().len() < MESSAGE_BYTES_MAX);
            }
        }
    }
}
