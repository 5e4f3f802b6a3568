//! Who may begin a handshake while many try: a flood of first packets must not keep the members of the cluster out.
//!
//! Asked by `accept` for every first packet, before any work is done for it. As long as few handshakes are under way everybody begins at
//! once. Above that an address must prove that it receives what is sent to it (QUIC Retry, RFC 9000 section 8.1.2), which costs this peer
//! no memory; then members and strangers each have their own places, strangers only a few from one machine. Whoever has shown the cluster's key
//! at an address is a member, whichever side called.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Handshakes under way up to which nobody has to prove its address: a whole cluster that starts together. A guess.
const UNPROVEN_MAX: usize = 32;
/// Handshakes of strangers at a time: new peers that join together. Each costs a signature and some KiB for 5 s at most.
const STRANGERS_MAX: usize = 64;
/// Those of one machine among them: as many new peers as start together on one. A single flood leaves places for others.
const STRANGERS_OF_MACHINE_MAX: usize = 16;
/// Handshakes of members at a time: all peers of a large cluster after a partition.
const MEMBERS_MAX: usize = 256;
/// Addresses that are remembered. Only holders of the key get among them; when they are too many, all are learned anew.
const KNOWN_MAX: usize = 1024;

const _: () = assert!(UNPROVEN_MAX < STRANGERS_MAX && STRANGERS_OF_MACHINE_MAX < UNPROVEN_MAX);

#[derive(Debug)]
pub enum Admission {
    /// Begin the handshake, and keep this until it has ended.
    Begin(Handshake),
    /// Let the address prove itself first.
    Prove,
    /// Do nothing: the other side tries again by itself.
    Drop,
}

/// All handshakes under way with those that called this peer. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Handshakes {
    shared: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default)]
struct Counts {
    strangers: usize,
    /// The same by machine; none has a 0.
    by_machine: HashMap<IpAddr, usize>,
    members: usize,
    known: HashSet<SocketAddr>,
}

/// A handshake under way; its place is free again when this is dropped.
#[derive(Debug)]
pub struct Handshake {
    shared: Arc<Mutex<Counts>>,
    addr: SocketAddr,
    is_member: bool,
    is_proven: bool,
}

impl Handshakes {
    /// Decides about a first packet from `addr`; `is_proven`: it answered a Retry.
    pub fn admit(&self, addr: SocketAddr, is_proven: bool) -> Admission {
        let mut counts = lock(&self.shared);
        if !is_proven && counts.strangers + counts.members >= UNPROVEN_MAX {
            return Admission::Prove;
        }
        let is_member = counts.known.contains(&addr);
        if is_member {
            if counts.members >= MEMBERS_MAX {
                return Admission::Drop;
            }
            counts.members += 1;
        } else {
            let of_machine = counts.by_machine.get(&addr.ip()).copied().unwrap_or_default();
            // An address that is not proven may be anybody's: it must not take the places of the machine that has it.
            let is_full = is_proven && of_machine >= STRANGERS_OF_MACHINE_MAX;
            if is_full || counts.strangers >= STRANGERS_MAX {
                return Admission::Drop;
            }
            counts.strangers += 1;
            if is_proven {
                counts.by_machine.insert(addr.ip(), of_machine + 1);
            }
        }
        Admission::Begin(Handshake {
            shared: self.shared.clone(),
            addr,
            is_member,
            is_proven,
        })
    }

    /// This peer called that address, which has shown the cluster's key.
    pub fn reached(&self, addr: SocketAddr) {
        lock(&self.shared).remember(addr);
    }
}

impl Counts {
    fn remember(&mut self, addr: SocketAddr) {
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(addr);
    }
}

impl Handshake {
    /// The other side has shown the cluster's key.
    pub fn succeeded(self) {
        lock(&self.shared).remember(self.addr);
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        let mut counts = lock(&self.shared);
        if self.is_member {
            counts.members -= 1;
            return;
        }
        counts.strangers -= 1;
        let machine = self.addr.ip();
        if let Some(of_machine) = counts.by_machine.get_mut(&machine).filter(|_| self.is_proven) {
            *of_machine -= 1;
            if *of_machine == 0 {
                counts.by_machine.remove(&machine);
            }
        }
    }
}

fn lock(shared: &Mutex<Counts>) -> MutexGuard<'_, Counts> {
    // Each change is one step, so the counts are right after a panic too.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same port on another machine for each number.
    fn addr(machine: u16) -> SocketAddr {
        let [high, low] = machine.to_be_bytes();
        SocketAddr::from(([10, 0, high, low], 7420))
    }

    /// Handshakes that begin, of `count` first packets from as many machines.
    fn begin(handshakes: &Handshakes, count: u16, is_proven: bool) -> Vec<Handshake> {
        let admitted = (1..=count).map(|machine| handshakes.admit(addr(machine), is_proven));
        let begun = admitted.filter_map(|admission| match admission {
            Admission::Begin(handshake) => Some(handshake),
            Admission::Prove | Admission::Drop => None,
        });
        begun.collect()
    }

    #[test]
    fn a_flood_takes_few_places_and_none_of_the_members() {
        let handshakes = Handshakes::default();
        let Admission::Begin(first) = handshakes.admit(addr(9000), false) else {
            panic!("a calm peer takes everybody");
        };
        first.succeeded();
        let unproven = begin(&handshakes, 2000, false);
        assert_eq!(unproven.len(), UNPROVEN_MAX);
        assert!(
            matches!(handshakes.admit(addr(9000), false), Admission::Prove),
            "an address can be forged"
        );
        let proven = begin(&handshakes, 2000, true);
        assert_eq!(unproven.len() + proven.len(), STRANGERS_MAX);
        assert!(matches!(handshakes.admit(addr(9000), true), Admission::Begin(_)));
        assert!(matches!(handshakes.admit(addr(9001), true), Admission::Drop));
        drop((unproven, proven));
        assert_eq!(
            begin(&handshakes, 2000, false).len(),
            UNPROVEN_MAX,
            "its places are free again"
        );
    }

    #[test]
    fn one_machine_leaves_places_for_others_and_a_peer_that_was_called_is_a_member() {
        let handshakes = Handshakes::default();
        let unproven = begin(&handshakes, 2000, false);
        let flood = |port| handshakes.admit(SocketAddr::from(([10, 9, 9, 9], port)), true);
        let begun: Vec<Admission> = (1..200).map(flood).filter(|one| matches!(one, Admission::Begin(_))).collect();
        assert_eq!(begun.len(), STRANGERS_OF_MACHINE_MAX);
        assert!(matches!(handshakes.admit(addr(7), true), Admission::Begin(_)));
        let members = begin(&handshakes, 2000, true);
        assert!(matches!(handshakes.admit(addr(7777), true), Admission::Drop));
        handshakes.reached(addr(7777));
        assert!(matches!(handshakes.admit(addr(7777), true), Admission::Begin(_)));
        drop((unproven, begun, members));
        assert!(lock(&handshakes.shared).by_machine.is_empty());
    }
}
