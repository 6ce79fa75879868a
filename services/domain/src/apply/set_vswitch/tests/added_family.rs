//! A vSwitch that is in use gains its second IP family.

use crate::address::NetworkKind;
use crate::apply::testing::*;
use crate::apply::{JUMP_MIN, SETTLE_MS};
use crate::command::*;
use crate::id::*;
use crate::lending::lent_sets_of_node;
use crate::outcome::Refusal;
use crate::row::{ClaimTemplate, Overflow, Policy, RecoveryKind};
use crate::{Ledger, invariant};
use std::net::IpAddr;

const STATIC: [&str; 2] = ["10.0.0.9", "fd00::9"];

fn ips(texts: &[&str]) -> Vec<IpAddr> {
    texts.iter().map(|text| ip(text)).collect()
}

fn dual_stack() -> SetVSwitch {
    SetVSwitch {
        ipv6: subnet("fd00::/64", None),
        ..set_vswitch(None)
    }
}

/// Returns an IPv4 world with the static pod "web-0" and a dynamic pod.
fn running() -> World {
    let mut world = World::new();
    world.claim(STATIC[0], Policy::Never);
    world.bind(world.add_static("static", STATIC[0]));
    world.bind(world.add("dynamic", "10.0.0.10"));
    world
}

fn gained() -> World {
    let mut world = running();
    world.done(Command::SetVSwitch(dual_stack()));
    world
}

fn claimed(ledger: &Ledger) -> (ClaimId, Vec<IpAddr>) {
    let claim = ledger.claim_named(&claim_name("web-0")).expect("a claim");
    (claim.id, claim.addresses.clone())
}

fn completion(world: &World, addresses: &[&str]) -> Command {
    Command::MoveClaim(MoveClaim {
        claim: claimed(&world.ledger).0,
        vswitch: world.vswitch,
        addresses: ips(addresses),
    })
}

fn live(bind: Bind, addresses: &[&str]) -> Live {
    Live {
        key: (*bind.key).clone(),
        boot: bind.boot,
        invoked_at_ms: bind.invoked_at_ms,
        pod: bind.pod,
        eni: None,
        addresses: ips(addresses),
        bind: None,
    }
}

fn restore(world: &mut World, pods: Vec<Live>) {
    world.done(Command::Recover(Recover {
        cluster: name("other", ClusterId::new),
        kind: RecoveryKind::Restored,
        revision_jump: JUMP_MIN,
        unknown_nodes: false,
    }));
    for (node, live) in world.nodes.into_iter().zip([pods, Vec::new()]) {
        let word = Word::Report;
        world.done(Command::ConfirmNode(ConfirmNode { node, word, live }));
    }
}

/// Promise: a routed vSwitch gains either family, and never loses one. The control is a VPC.
#[test]
fn a_family_is_added_but_never_removed() {
    let mut world = World::new();
    world.done(Command::SetVSwitch(dual_stack()));
    let removal = world.refused(Command::SetVSwitch(set_vswitch(None)));
    assert!(removal.to_string().contains("cannot remove"), "{removal}");

    world.vswitch(create_vswitch("six", None, subnet("fd00:6::/64", None)));
    let with_ipv4 = |cidr| {
        Command::SetVSwitch(SetVSwitch {
            name: name("six", VSwitchName::new),
            ipv4: subnet(cidr, None),
            ipv6: subnet("fd00:6::/64", None),
            ..dual_stack()
        })
    };
    let overlap = world.refused(with_ipv4("10.0.0.0/16"));
    assert!(matches!(overlap, Refusal::Overlap { .. }), "{overlap}");
    world.done(with_ipv4("10.6.0.0/24"));

    world.vswitch(CreateVSwitch {
        kind: NetworkKind::Vpc,
        ..create_vswitch("vpc", subnet("10.7.0.0/24", None), None)
    });
    let in_vpc = world.refused(Command::SetVSwitch(SetVSwitch {
        name: name("vpc", VSwitchName::new),
        ipv4: subnet("10.7.0.0/24", None),
        ipv6: subnet("fd00:7::/64", None),
        ..dual_stack()
    }));
    assert!(in_vpc.to_string().contains("in a VPC"), "{in_vpc}");
}

/// Promise: a new pod needs both families, and a claim gains its second address only between two
/// pods. The copy and the history both have the result.
#[test]
fn a_claim_keeps_its_address_and_gains_another() {
    let mut world = gained();
    let stale = world.refused(Command::Bind(world.add("new", "10.0.0.11")));
    assert!(matches!(stale, Refusal::Taken { .. }), "{stale}");
    world.bind(Bind {
        addresses: ips(&["10.0.0.11", "fd00::11"]),
        ..world.add("new", "10.0.0.11")
    });
    let held = world.refused(completion(&world, &STATIC));
    assert!(matches!(held, Refusal::InUse { .. }), "{held}");

    // A newer sandbox replaces the holder without a DEL, so the claim is never without a pod.
    let mut restart = world.add_static("restart", STATIC[0]);
    restart.pod.uid = name("uid-static", PodUid::new);
    world.bind(restart);
    assert!(world.release(world.del("restart")));
    world.now_ms += SETTLE_MS;

    let taken = world.refused(completion(&world, &[STATIC[0], "fd00::11"]));
    assert!(matches!(taken, Refusal::AddressInUse { .. }), "{taken}");
    world.done(completion(&world, &STATIC));
    world.refused(Command::Bind(world.add_static("next", STATIC[0])));
    world.bind(Bind {
        addresses: ips(&STATIC),
        ..world.add_static("next", STATIC[0])
    });
    let copy = Ledger::from_copy(world.ledger.copy()).expect("a copy");
    assert_eq!(claimed(&copy), claimed(&world.ledger));
    assert_eq!(
        copy.vswitch(world.vswitch),
        world.ledger.vswitch(world.vswitch)
    );
    let steps = world.groups.iter().try_for_each(invariant::steps_allowed);
    assert_eq!(steps, Ok(()));
}

/// Promise: an agent must return the addresses that it borrowed before the change, but the ledger
/// still records one that the agent has already given to a pod.
#[test]
fn lent_addresses_are_recalled() {
    let mut world = running();
    world.warm_target(2);
    let session = world.lend(&["10.0.0.20", "10.0.0.21"]);
    let wanted_back = |world: &World| {
        let sets = lent_sets_of_node(&world.ledger, world.nodes[0]);
        Vec::from_iter(sets.iter().map(|set| set.is_wanted_back))
    };
    assert_eq!(wanted_back(&world), [false, false]);
    world.done(Command::SetVSwitch(dual_stack()));
    assert_eq!(wanted_back(&world), [true, true]);
    let bind = Bind {
        session: Some(session),
        ..world.add("offline", "10.0.0.20")
    };
    let lent = |given_wall_ms| {
        let bind = bind.clone();
        Command::BindLent(BindLent {
            bind,
            given_wall_ms,
        })
    };
    world.refused(lent(None));
    world.done(lent(Some(1)));
}

/// Promise: a new claim template takes over the address of a pod that has only the first family,
/// and the slot's second address must come from the template's list.
#[test]
fn a_template_adopts_an_older_pod() {
    let mut world = gained();
    let pod = world.ledger.allocation(&key("dynamic")).expect("it runs");
    let own = claim_name("web-0");
    let template = ClaimTemplate {
        name: ClaimTemplateName {
            cluster: own.cluster,
            namespace: own.namespace,
            name: name("web", TemplateName::new),
        },
        workload: name("Deployment/web", WorkloadName::new),
        vswitch: world.vswitch,
        slots: 1,
        overflow: Overflow::Wait,
        policy: Policy::Never,
        security_groups: Vec::new(),
        ranges: super::ranges(&[("fd00::20", "fd00::21")]),
        selector: None,
    };
    let slot = template.name.slot(0);
    world.done(Command::SetClaimTemplate(SetClaimTemplate {
        template,
        addresses: ips(&["10.0.0.10", "fd00::20"]),
        adopted: vec![pod.generation],
    }));
    assert!(world.release(world.del("dynamic")));
    let claim = world.ledger.claim_named(&slot).expect("a slot").id;
    let vswitch = world.vswitch;
    let with = |added| {
        let addresses = ips(&["10.0.0.10", added]);
        Command::MoveClaim(MoveClaim {
            claim,
            vswitch,
            addresses,
        })
    };
    world.refused(with("fd00::30"));
    world.done(with("fd00::21"));
}

/// Promise: after a restore, pods with one family and with both fit again, and a claim gets back
/// the address that it gained after the backup. This also holds if the backup lacks the family.
#[test]
fn a_restore_finds_pods_of_both_kinds() {
    for mut world in [gained(), running()] {
        let (claim, _) = claimed(&world.ledger);
        let pods = vec![
            live(world.add("older", "10.0.0.12"), &["10.0.0.12"]),
            live(world.add_static("next", STATIC[0]), &STATIC),
        ];
        restore(&mut world, pods);
        world.done(Command::SetVSwitch(dual_stack()));
        assert_eq!(world.ledger.strays().count(), 0);
        assert_eq!(claimed(&world.ledger), (claim, ips(&STATIC)));
        assert!(world.ledger.allocation(&key("older")).is_some());
    }
}
