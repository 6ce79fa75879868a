use crate::Ledger;
use crate::apply::testing::*;
use crate::command::{Command, RemoveNode, SetNodeCertificate, SetRevoked};
use crate::id::*;
use crate::row::Certificate;

const LIFETIME_MS: u64 = 1_000_000;

fn certificate(serial: &str, not_before_ms: u64) -> Certificate {
    Certificate {
        serial: name(serial, SerialNumber::new),
        not_before_ms,
        not_after_ms: not_before_ms + LIFETIME_MS,
        authority: name("", AuthorityKeyId::new),
    }
}

fn set(identity: &str, serial: &str, revoked: bool) -> Command {
    Command::SetRevoked(SetRevoked {
        identity: name(identity, Principal::new),
        serial: name(serial, SerialNumber::new),
        revoked,
    })
}

fn is_revoked(ledger: &Ledger, identity: &str, certificate: &Certificate) -> bool {
    let row = ledger.identities().get(&name(identity, Principal::new));
    row.is_some_and(|row| row.revokes(certificate))
}

fn remove_with(world: &mut World, node: NodeId, certificate: Certificate) {
    let certificate = Some(certificate);
    world.done(Command::SetNodeCertificate(SetNodeCertificate {
        node,
        certificate,
    }));
    world.done(Command::RemoveNode(RemoveNode {
        node,
        confirmed_dead: true,
    }));
}

/// Promise: a revocation covers what it names, outlives a snapshot, and is taken back alone.
#[test]
fn a_revocation_covers_what_it_names() {
    let mut world = World::new();
    let both = |ledger: &Ledger, identity| {
        ["A1", "B2"].map(|serial| is_revoked(ledger, identity, &certificate(serial, 5)))
    };
    world.done(set("admin/bob", "A1", true));
    assert_eq!(both(&world.ledger, "admin/bob"), [true, false]);
    world.done(set("admin/bob", "", true));
    let restored = Ledger::from_records(world.ledger.records()).expect("whole");
    assert_eq!(both(&restored, "admin/bob"), [true, true]);
    assert_eq!(both(&restored, "admin/eve"), [false, false]);
    world.done(set("admin/bob", "", false));
    assert_eq!(both(&world.ledger, "admin/bob"), [true, false]);
    world.refused(set("admin/bob", "B2", false));
    world.done(set("admin/bob", "A1", false));
    assert!(world.ledger.identities().is_empty());
}

/// Promise: a removal revokes the node's certificate and older ones but no newer one, until the certificate has expired.
#[test]
fn a_removal_revokes_the_nodes_certificates() {
    let mut world = World::new();
    let [first, second] = world.nodes;
    let revoked = |world: &World| {
        let all = [("1", 4_000), ("2", 5_000), ("3", 6_000)];
        all.map(|(serial, at)| is_revoked(&world.ledger, "node/worker-1", &certificate(serial, at)))
    };
    remove_with(&mut world, first, certificate("2", 5_000));
    world.now_ms += LIFETIME_MS - 1;
    remove_with(&mut world, second, certificate("9", 5_000));
    world.node(register_node("worker-1", "i-3"));
    assert_eq!(revoked(&world), [true, true, false]);
    world.now_ms += 1;
    let third = world.node(register_node("worker-3", "i-4"));
    remove_with(&mut world, third, certificate("9", 5_000));
    assert_eq!(revoked(&world), [false; 3]);
    assert_eq!(world.ledger.identities().len(), 2);
}
