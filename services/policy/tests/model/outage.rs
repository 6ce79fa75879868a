//! A node's sets while the leader knows less than the node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use berth_policy::{Member, NodeState, PeerSet, peer_addresses};
use berth_proto::v1::PolicyUpdate;
use prost::Message;

fn snapshot(addresses: &[IpAddr], is_partial: bool) -> PolicyUpdate {
    let with_ports = |&address| [80, 443].map(|port| Member { address, port });
    let set = PeerSet {
        has_ports: true,
        members: addresses.iter().flat_map(with_ports).collect(),
    };
    PolicyUpdate {
        begins_snapshot: true,
        synced: true,
        revision: 7,
        is_partial,
        sets: vec![set.snapshot(1)],
        ..PolicyUpdate::default()
    }
}

fn members(state: &NodeState) -> Vec<IpAddr> {
    state
        .held_peers()
        .addresses
        .iter()
        .flat_map(peer_addresses::decode)
        .collect()
}

/// Promise: a snapshot from a ledger that still lacks pods takes no member away. A complete one does (control).
#[test]
fn a_partial_snapshot_keeps_members() {
    let [known, new] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
    let mut state = NodeState::default();
    state.apply(&snapshot(&[known], false));
    state.apply(&snapshot(&[new], true));
    assert_eq!(members(&state), [known, new]);
    state.apply(&snapshot(&[new], false));
    assert_eq!(members(&state), [new]);
}

/// Promise: a revocation takes an address away with all its ports, and leaves the others and the revision.
#[test]
fn a_revocation_changes_only_its_addresses() {
    let [kept, released] = [1, u128::MAX].map(|bits| IpAddr::from(Ipv6Addr::from_bits(bits)));
    let mut state = NodeState::default();
    state.apply(&snapshot(&[kept, released], false));
    state.apply(&PolicyUpdate {
        synced: true,
        revoked: Some(peer_addresses::encode([released])),
        ..PolicyUpdate::default()
    });
    assert_eq!((members(&state), state.revision), (vec![kept], 7));
}

/// Promise: the addresses of 150,000 dual-stack pods fit one request.
#[test]
fn all_pods_of_a_large_cluster_fit_one_request() {
    let ipv4 = (0..150_000).map(|at| IpAddr::from(Ipv4Addr::from_bits((10 << 24) + at * 5)));
    let ipv6 = (0..150_000).map(|at| IpAddr::from(Ipv6Addr::from_bits((0xfd << 120) + at * 5)));
    let all = Vec::from_iter(ipv4.chain(ipv6));
    let list = peer_addresses::encode(all.clone());
    assert!(list.encoded_len() < 500 << 10);
    assert!(peer_addresses::decode(&list).eq(all));
}
