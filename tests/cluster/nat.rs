//! Membership of peers that only dial out. The case `nat` of `scripts/suites/faults` runs jobs through a real NAT.

use std::net::UdpSocket;

use peer_cluster::membership::member::{Member, MemberState};

use crate::support::gossip_node::Network;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offices_with_the_same_private_address_join_through_one_reachable_peer() {
    const OFFICES: usize = 8;
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let hub = network.start("hub", &dir.path().join("hub"), &[], None).await;
    let private = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut nodes = Vec::new();
    for number in 0..OFFICES {
        let name = format!("office-{number}");
        let address = private.local_addr().unwrap();
        nodes.push(
            network
                .start_behind_nat(address, &name, &dir.path().join(&name), &[hub.address()])
                .await,
        );
    }
    nodes.push(hub);
    // A peer is declared unreachable only after it has been live without interruption for several seconds.
    let is_star = |roster: &[Member]| {
        let cut_off = |member: &Member| if member.name == "hub" { 0 } else { OFFICES - 1 };
        let is_expected = |member: &Member| member.state == MemberState::Alive && member.unreachable.len() == cut_off(member);
        roster.len() == OFFICES + 1 && roster.iter().all(is_expected)
    };
    for node in &nodes {
        node.until("offices that reach only the hub", is_star).await;
    }
    assert_eq!(nodes[0].membership.neighbors().len(), 1);
    for node in nodes {
        node.kill().await;
    }
}
