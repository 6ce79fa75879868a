use crate::apply::testing::*;
use crate::command::*;
use crate::event::{decode_group, encode_group};
use crate::id::*;
use crate::ledger::Chunk;
use crate::outcome::Refusal;
use crate::row::{BgpPeer, Community, NodeNames, Password};
use crate::{Ledger, invariant};

const SECRET: &str = "correct horse";

fn tor() -> BgpPeer {
    bgp_peer("tor", "192.0.2.1")
}

fn with_password(text: &str) -> Command {
    set_peer(BgpPeer {
        password: Password::new(text).ok(),
        ..tor()
    })
}

/// Promise (H2, H3): snapshots have the password. The history, its hashes and `Debug` do not, and the history still replays.
#[test]
fn a_password_stays_out_of_the_history() {
    let [mut world, mut other] = [World::new(), World::new()];
    world.propose(proposal(with_password(SECRET), "r1"));
    other.propose(proposal(with_password("another"), "r1"));
    assert_eq!(world.ledger.digest(), other.ledger.digest());
    let peer = BgpPeer {
        hold_time_s: 9,
        ..tor()
    }
    .into();
    world.done(Command::SetBgpPeer(SetBgpPeer {
        peer,
        keep_password: true,
    }));

    let has_it = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(SECRET);
    let snapshot = Chunk {
        records: world.ledger.records().collect(),
        ..Chunk::default()
    }
    .to_bytes();
    assert!(has_it(&snapshot));
    let copy = Ledger::from_records(Chunk::from_bytes(&snapshot).expect("a chunk").records)
        .expect("whole");
    assert!(copy.bgp_peers().eq(world.ledger.bgp_peers()));

    let stored: Vec<_> = world.groups.iter().map(encode_group).collect();
    assert!(!has_it(&stored.concat()));
    assert!(!format!("{:?} {:?}", world.groups, with_password(SECRET)).contains(SECRET));
    let read: Vec<_> = stored
        .iter()
        .map(|bytes| decode_group(bytes).expect("a group"))
        .collect();
    invariant::replays(
        &Ledger::new(name("test", ClusterId::new)),
        &read,
        &world.ledger,
    )
    .expect("H2");
}

/// Promise: a repeat takes no revision, a new password does, and a peer is deleted once.
#[test]
fn only_changes_are_recorded() {
    let mut world = World::new();
    let since = |world: &World| {
        world
            .ledger
            .bgp_peer(&tor().name)
            .expect("there")
            .password_since
    };
    let first = world.apply(with_password(SECRET)).revision;
    assert_eq!(world.apply(with_password(SECRET)).revision, first);
    world.done(with_password("another"));
    assert!(since(&world) > first);
    world.done(set_peer(tor()));
    assert_eq!(since(&world), Revision(0));
    let delete = Command::DeleteBgpPeer(DeleteBgpPeer { name: tor().name });
    world.done(delete.clone());
    assert!(matches!(world.refused(delete), Refusal::NotFound { .. }));
}

/// Promise: a peer with which no session could work is refused by the field's name.
#[test]
fn bad_peers_are_refused() {
    let mut world = World::new();
    let mut refuses = |expected: &str, change: fn(&mut BgpPeer)| {
        let mut peer = tor();
        change(&mut peer);
        let refusal = world.refused(set_peer(peer));
        assert!(refusal.to_string().starts_with(expected), "{refusal}");
    };
    refuses("my_asn", |peer| peer.my_asn = 0);
    refuses("peer_asn", |peer| peer.peer_asn = 23_456);
    refuses("hold_time_s", |peer| peer.hold_time_s = 2);
    refuses("keepalive_time_s", |peer| peer.keepalive_time_s = 90);
    refuses("local_pref", |peer| peer.local_pref = Some(200));
    refuses("source_address", |peer| {
        peer.source_address = Some(ip("fd00::1"))
    });
    refuses("peer_address", |peer| peer.peer_address = ip("fe80::1"));
    refuses("router_id", |peer| peer.router_id = Some(ip("0.0.0.0")));
    assert!(Password::new(&"x".repeat(80)).is_ok() && Password::new(&"x".repeat(81)).is_err());
}

/// Promise (A19): two peers share an address and a port only for different nodes.
#[test]
fn a_node_has_one_session_with_a_router() {
    let mut world = World::new();
    let on = |peer: &str, node: &str| BgpPeer {
        nodes: Some(NodeNames {
            names: vec![name(node, NodeName::new)],
        }),
        ..bgp_peer(peer, "192.0.2.1")
    };
    world.done(set_peer(on("a", "worker-1")));
    world.done(set_peer(on("b", "worker-2")));
    world.refused(set_peer(on("c", "Worker-1")));
    world.refused(set_peer(BgpPeer {
        peer_port: 0,
        ..tor()
    }));
    world.done(set_peer(BgpPeer {
        peer_port: 1179,
        ..tor()
    }));
}

/// Promise: communities are read as people write them, and printed as numbers.
#[test]
fn communities_are_parsed() {
    for (text, expected) in [
        (" 65000:100 ", Some("65000:100")),
        ("NO_EXPORT", Some("65535:65281")),
        ("Large:4200000000:1:2", Some("large:4200000000:1:2")),
        ("65536:1", None),
        ("large:1:2", None),
        ("", None),
    ] {
        let printed = text.parse::<Community>().ok().map(|one| one.to_string());
        assert_eq!(printed.as_deref(), expected);
    }
}
