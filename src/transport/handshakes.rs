//! Admission control for handshakes, so that a flood of initial packets cannot lock out cluster members.
//!
//! `accept` consults it for every initial packet, before doing any work for that packet. While few handshakes are in progress,
//! all start immediately. Above that threshold, the sender must prove that it owns its address (QUIC Retry, RFC 9000 section
//! 8.1.2), which costs this peer no memory. Cluster members and unknown addresses (strangers) then have separate quotas, and
//! strangers are also limited per machine. An address counts as a member once it has presented the cluster key, on a connection
//! in either direction.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::transport::tcp::is_accepted_tunnel;

/// Concurrent handshakes allowed without address validation. Estimated for a whole cluster starting at once.
const UNPROVEN_MAX: usize = 32;
/// Maximum concurrent handshakes from unknown addresses, such as new peers that join together. Each costs a signature and
/// holds a few KiB for at most 5 s.
const STRANGERS_MAX: usize = 64;
/// Maximum concurrent handshakes from one unknown machine. It is high enough for new peers that start together, and low enough
/// that one flooding machine leaves room for others.
const STRANGERS_OF_MACHINE_MAX: usize = 16;
/// Maximum concurrent handshakes from members. Sized for all peers of a large cluster reconnecting after a partition.
const MEMBERS_MAX: usize = 256;
/// Maximum number of remembered addresses. Only addresses that have presented the cluster key are added. When the set is full, it
/// is cleared and fills up again over time.
const KNOWN_MAX: usize = 1024;

const _: () = assert!(UNPROVEN_MAX < STRANGERS_MAX && STRANGERS_OF_MACHINE_MAX < UNPROVEN_MAX);

#[derive(Debug)]
pub(super) enum Admission {
    /// Start the handshake, and keep the `Handshake` until it ends.
    Begin(Handshake),
    /// Send a QUIC Retry to validate the address first.
    Prove,
    /// Ignore the packet. The other side will retransmit it.
    Drop,
}

/// The incoming handshakes in progress. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct Handshakes {
    shared: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default)]
struct Counts {
    strangers: usize,
    /// Handshakes of strangers per machine. Entries are removed when they reach 0.
    by_machine: HashMap<IpAddr, usize>,
    members: usize,
    known: HashSet<SocketAddr>,
    /// Machines from which a member has opened a TCP tunnel. Each tunnel has a new address, and strangers may share the machine, so
    /// only `STRANGERS_MAX` is lifted for them.
    known_machines: HashSet<IpAddr>,
}

/// A handshake in progress. Dropping it frees its slot.
#[derive(Debug)]
pub(super) struct Handshake {
    shared: Arc<Mutex<Counts>>,
    addr: SocketAddr,
    is_member: bool,
    is_proven: bool,
}

impl Handshakes {
    /// Decides how to handle an initial packet from `addr`. `is_proven` means that the sender has answered a Retry.
    pub(super) fn admit(&self, addr: SocketAddr, is_proven: bool) -> Admission {
        let mut counts = self.shared.lock();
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
            // An unvalidated address may be spoofed, so it must not use up the quota of the machine that owns it.
            let is_full = is_proven && of_machine >= STRANGERS_OF_MACHINE_MAX;
            let is_known = is_proven && counts.known_machines.contains(&addr.ip());
            if is_full || counts.strangers >= STRANGERS_MAX + if is_known { MEMBERS_MAX } else { 0 } {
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

    /// Records that this peer connected to the address, and that the other end presented the cluster key.
    pub(super) fn reached(&self, addr: SocketAddr) {
        self.shared.lock().remember(addr);
    }
}

impl Counts {
    fn remember(&mut self, addr: SocketAddr) {
        if self.known.len() + self.known_machines.len() >= KNOWN_MAX {
            self.known.clear();
            self.known_machines.clear();
        }
        if is_accepted_tunnel(addr) {
            self.known_machines.insert(addr.ip());
        } else {
            self.known.insert(addr);
        }
    }
}

impl Handshake {
    /// Records that the other side presented the cluster key.
    pub(super) fn succeeded(self) {
        self.shared.lock().remember(self.addr);
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        let mut counts = self.shared.lock();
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a distinct IP address for each `machine`, always with the same port.
    fn addr(machine: u16) -> SocketAddr {
        let [high, low] = machine.to_be_bytes();
        SocketAddr::from(([10, 0, high, low], 7420))
    }

    /// Submits one initial packet from each of `count` machines, and returns the handshakes that were admitted.
    fn begin(handshakes: &Handshakes, count: u16, is_proven: bool) -> Vec<Handshake> {
        let admitted = (1..=count).map(|machine| handshakes.admit(addr(machine), is_proven));
        let begun = admitted.filter_map(|admission| match admission {
            Admission::Begin(handshake) => Some(handshake),
            Admission::Prove | Admission::Drop => None,
        });
        begun.collect()
    }

    #[test]
    fn flood_cannot_starve_members() {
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
    fn flood_cannot_starve_a_member_on_a_new_tunnel() {
        let tunnel = |port| SocketAddr::from(std::net::SocketAddrV6::new(std::net::Ipv6Addr::LOCALHOST, port, 1, 0));
        let handshakes = Handshakes::default();
        handshakes.reached(tunnel(1));
        let _flood = begin(&handshakes, 2000, true);
        assert!(matches!(handshakes.admit(tunnel(2), true), Admission::Begin(_)));
    }

    #[test]
    fn limits_each_host_and_remembers_members() {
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
        assert!(handshakes.shared.lock().by_machine.is_empty());
    }
}
