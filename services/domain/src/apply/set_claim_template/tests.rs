use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::invariant;
use crate::outcome::Refusal;
use crate::row::{AddressState, ClaimState, ClaimTemplate, Overflow, Policy};
use crate::version::{ClusterVersion, V7, V8};
use std::net::IpAddr;

fn template(slots: u32, vswitch: VSwitchId) -> ClaimTemplate {
    ClaimTemplate {
        name: ClaimTemplateName {
            cluster: name("default", ClusterName::new),
            namespace: name("default", Namespace::new),
            name: name("web", TemplateName::new),
        },
        workload: name("Deployment/web", WorkloadName::new),
        vswitch,
        slots,
        overflow: Overflow::Wait,
        policy: Policy::Never,
        security_groups: Vec::new(),
        selector: None,
        ranges: Vec::new(),
    }
}

fn set(template: ClaimTemplate, addresses: &[&str]) -> Command {
    let addresses: Vec<IpAddr> = addresses.iter().map(|text| ip(text)).collect();
    Command::SetClaimTemplate(SetClaimTemplate {
        template,
        addresses,
        adopted: Vec::new(),
    })
}

fn world(slots: &[&str]) -> World {
    world_at(newest(), slots)
}

fn world_at(version: ClusterVersion, slots: &[&str]) -> World {
    let mut world = World::at(version);
    let row = template(slots.len() as u32, world.vswitch);
    world.done(set(row, slots));
    world
}

fn bind(world: &World, container: &str, number: u32, workload: &str) -> Bind {
    let slot = template(9, world.vswitch).name.slot(number);
    let claim = world.ledger.claim_named(&slot);
    let addresses = claim.map_or_else(|| vec![ip("10.0.0.99")], |claim| claim.addresses.clone());
    Bind {
        addresses,
        claim: BindClaim::Slot {
            template: name("web", TemplateName::new),
            number,
            workload: name(workload, WorkloadName::new),
        },
        ..world.add(container, "10.0.0.1")
    }
}

/// Promise: each slot has an address of its own, which goes from pod to pod of the workload, and to nobody while it has a holder.
#[test]
fn a_slot_goes_from_pod_to_pod() {
    let mut world = world(&["10.0.0.10", "10.0.0.11"]);
    let first = world.bind(bind(&world, "c1", 0, "Deployment/web"));
    assert_eq!(first.addresses, [ip("10.0.0.10")]);
    let taken = world.refused(Command::Bind(bind(&world, "c2", 0, "Deployment/web")));
    assert!(matches!(taken, Refusal::HeldByLiveHolder { .. }), "{taken}");
    assert!(world.release(world.del("c1")));
    world.now_ms += 2_000;
    let next = world.bind(bind(&world, "c2", 0, "Deployment/web"));
    assert_eq!(
        (next.claim, &next.addresses),
        (first.claim, &first.addresses)
    );
}

/// Promise (A3): a slot goes to no other workload's pod and to no other namespace's; the rule that watches over it sees one that did (the
/// control).
#[test]
fn a_slot_is_its_workloads_alone() {
    let mut world = world(&["10.0.0.10"]);
    let other = bind(&world, "c1", 0, "Deployment/api");
    let refused = world.refused(Command::Bind(other.clone()));
    assert!(matches!(refused, Refusal::Taken { .. }), "{refused}");
    let mut elsewhere = bind(&world, "c1", 0, "Deployment/web");
    elsewhere.pod.namespace = name("other", Namespace::new);
    let refused = world.refused(Command::Bind(elsewhere));
    assert!(matches!(refused, Refusal::Taken { .. }), "{refused}");

    let was = world.ledger.clone();
    let own = bind(&world, "c1", 0, "Deployment/web");
    world.bind(own.clone());
    let group = world.groups.last().expect("one");
    assert_eq!(
        invariant::claim_given_to_entitled_pod(&was, &own, group),
        Ok(())
    );
    assert!(invariant::claim_given_to_entitled_pod(&was, &other, group).is_err());
}

/// Promise: more slots are added with addresses of their own, fewer end the last ones, and none that a pod has.
#[test]
fn the_number_of_slots_changes() {
    let mut world = world(&["10.0.0.10", "10.0.0.11"]);
    let vswitch = world.vswitch;
    world.done(set(template(3, vswitch), &["10.0.0.12"]));
    world.bind(bind(&world, "c1", 1, "Deployment/web"));
    let refused = world.refused(set(template(1, vswitch), &[]));
    assert!(refused.to_string().contains("pod-c1"), "{refused}");
    world.done(set(template(2, vswitch), &[]));
    assert!(matches!(
        world.state("10.0.0.12"),
        Some(AddressState::Cooling { .. })
    ));
    assert_eq!(world.ledger.claims_len(), 2);
    let delete = Command::DeleteClaimTemplate(DeleteClaimTemplate {
        name: template(1, vswitch).name,
    });
    assert!(matches!(
        world.refused(delete.clone()),
        Refusal::InUse { .. }
    ));
    world.release(world.del("c1"));
    world.done(delete);
    assert_eq!(world.ledger.claims_len(), 0);
}

/// Promise: a slot whose claim has ended by its policy is made anew by the next pod, with another address.
#[test]
fn an_ended_slot_is_made_anew() {
    let mut world = world(&["10.0.0.10"]);
    let policy = Policy::Ttl { ttl_ms: 60_000 };
    let row = template(1, world.vswitch);
    world.done(set(ClaimTemplate { policy, ..row }, &[]));
    world.bind(bind(&world, "c0", 0, "Deployment/web"));
    world.release(world.del("c0"));
    world.now_ms += 60_000;
    world.expire();
    let bound = world.bind(bind(&world, "c1", 0, "Deployment/web"));
    assert_eq!(bound.addresses, [ip("10.0.0.99")]);
    let claim = world
        .ledger
        .claim(bound.claim.expect("static"))
        .expect("made");
    assert_eq!(
        (claim.name.to_string().as_str(), claim.policy),
        ("default/default/web#0", policy)
    );
    assert!(matches!(claim.state, ClaimState::Bound { .. }));
}

/// Promise: what cannot be is refused whole: no slots or too many, a policy that ends with one pod, a second template for the workload,
/// another vSwitch, an address twice, in use or missing; a slot is neither made nor ended by hand.
#[test]
fn bad_templates_are_refused() {
    let mut world = world(&["10.0.0.10"]);
    let vswitch = world.vswitch;
    let two = template(2, vswitch);
    let mut others = [
        two.clone(),
        two.clone(),
        two.clone(),
        two.clone(),
        two.clone(),
    ];
    others[0].slots = 0;
    others[1].slots = 257;
    others[2].policy = Policy::Delete;
    others[3].name.name = name("web-2", TemplateName::new);
    others[4].vswitch = world.vswitch(create_vswitch("vsw-b", subnet("10.0.1.0/24", None), None));
    for (row, expected) in others.into_iter().zip([
        "1 to 256",
        "1 to 256",
        "shared by successive pods",
        "already has claim template",
        "delete it first",
    ]) {
        let said = world.refused(set(row, &["10.0.0.11"])).to_string();
        assert!(said.contains(expected), "{said}");
    }
    let three = template(3, vswitch);
    for (addresses, expected) in [
        (&["10.0.0.11"][..], "2 new slot(s)"),
        (&["10.0.0.11", "10.0.0.11"], "listed twice"),
        (
            &["10.0.0.11", "10.0.0.10"],
            "held by claim default/default/web#0",
        ),
        (&["10.0.0.11", "10.9.0.1"], "is outside"),
    ] {
        let said = world.refused(set(three.clone(), addresses)).to_string();
        assert!(said.contains(expected), "{said}");
    }
    let slot = two.name.slot(1);
    let create = Command::CreateClaim(CreateClaim {
        name: slot,
        vswitch,
        addresses: vec![ip("10.0.0.20")],
        policy: Policy::Never,
        security_groups: Vec::new(),
    });
    assert!(
        world
            .refused(create)
            .to_string()
            .contains("claim template set")
    );
    let delete = Command::DeleteClaim(DeleteClaim {
        claim: world.ledger.claims().next().expect("one").id,
        override_holder: true,
        policy_fired: false,
    });
    assert!(
        world
            .refused(delete)
            .to_string()
            .contains("claim template set")
    );
}

fn listed(slots: u32, vswitch: VSwitchId, list: &str) -> ClaimTemplate {
    ClaimTemplate {
        ranges: crate::address::parse::ranges(list).expect("a list"),
        ..template(slots, vswitch)
    }
}

/// Promise: a slot gets no address outside its template's list: not when it is added, and not from a bind after it has ended.
#[test]
fn a_slot_stays_in_its_list() {
    let mut world = world_at(V7, &["10.0.0.10"]);
    let row = listed(2, world.vswitch, "10.0.0.10-12");
    // Before cluster version 8, the ledger does not check that the policy allows this.
    let claim = world.ledger.claims().next().expect("one").id;
    world.done(Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: true,
    }));
    world.raise(newest());
    world.refused(set(row.clone(), &["10.0.0.11", "10.0.0.13"]));
    let policy = Policy::Ttl { ttl_ms: 1 };
    world.done(set(
        ClaimTemplate { policy, ..row },
        &["10.0.0.11", "10.0.0.12"],
    ));
    world.bind(bind(&world, "c1", 0, "Deployment/web"));
    world.release(world.del("c1"));
    world.now_ms += 60_000;
    world.expire();
    let mut next = bind(&world, "c2", 0, "Deployment/web");
    world.refused(Command::Bind(next.clone()));
    next.addresses = vec![ip("10.0.0.10")];
    world.bind(next);
}

/// Promise (A3): a template adopts only the very bind that the leader has seen, and only in its own namespace.
#[test]
fn only_the_named_bind_is_adopted() {
    let mut world = World::new();
    let running = world.bind(world.add("c1", "10.0.0.10"));
    let own = template(1, world.vswitch);
    let adopt = |template, generation| {
        Command::SetClaimTemplate(SetClaimTemplate {
            template,
            addresses: running.addresses.clone(),
            adopted: vec![generation],
        })
    };
    world.refused(adopt(own.clone(), Generation(1)));
    let mut foreign = own.clone();
    foreign.name.namespace = name("other", Namespace::new);
    world.refused(adopt(foreign, running.generation));
    world.done(adopt(own, running.generation));
    assert_eq!(
        invariant::steps_allowed(world.groups.last().expect("one")),
        Ok(())
    );
    assert!(
        world
            .ledger
            .allocation(&key("c1"))
            .expect("it runs")
            .claim
            .is_some()
    );
}

/// Promise: a named address that is warm or cools on an ENI becomes a slot's where it is, with a partner from that ENI. Neither the ENI's
/// primary address nor half a set does.
#[test]
fn a_named_address_stays_on_its_eni() {
    let mut cloud = jobs::Cloudy::dual_stack_at(V8);
    cloud.in_use(&["10.1.0.10", "10.1.0.11", "fd01::10", "fd01::11"]);
    let jobs::Cloudy {
        mut world, vswitch, ..
    } = cloud;
    let row = template(1, vswitch);
    let pair = ["10.1.0.11", "fd01::10"];

    world.refused(set(row.clone(), &pair));
    world.raise(newest());
    world.refused(set(row.clone(), &["10.1.0.10", "fd01::10"]));
    world.refused(set(row.clone(), &["10.1.0.11", "fd01::99"]));
    let ranges = listed(1, vswitch, "10.1.0.10-11").ranges;
    let chosen = crate::choose::free_sets(
        &world.ledger,
        world.ledger.vswitch(vswitch).expect("there"),
        &ranges,
        1,
    );
    assert_eq!(chosen.expect("one set"), pair.map(ip));
    world.done(set(row.clone(), &pair));

    world.done(Command::DeleteClaimTemplate(DeleteClaimTemplate {
        name: row.name.clone(),
    }));
    world.now_ms += crate::apply::SETTLE_MS;
    world.refused(set(row.clone(), &pair));
    world.done(Command::Reclaim(Reclaim {
        vswitch,
        node: crate::row::NO_NODE,
        addresses: pair.map(ip).into(),
    }));
    world.done(set(row, &pair));
    assert!(matches!(
        world.state(pair[0]),
        Some(AddressState::Held { on: Some(_), .. })
    ));
}

/// Promise: from version 9 on, a template keeps its addresses when its labels change, or its workload while no pod has a slot.
#[test]
fn a_selection_can_be_corrected() {
    let mut world = world_at(V8, &["10.0.0.10"]);
    let first = template(1, world.vswitch);
    let renamed = ClaimTemplate {
        workload: name("CronJob/web", WorkloadName::new),
        ..first.clone()
    };
    let labelled = |row: &ClaimTemplate| ClaimTemplate {
        selector: crate::row::LabelSelector::parse("app=web").ok(),
        ..row.clone()
    };
    world.refused(set(renamed.clone(), &[]));
    world.raise(newest());
    world.done(set(renamed.clone(), &[]));
    world.bind(bind(&world, "c1", 0, "CronJob/web"));
    world.done(set(labelled(&renamed), &[]));
    let said = world.refused(set(first, &[])).to_string();
    assert!(said.contains("while no pod has a slot"), "{said}");
}
