//! Classes, static addresses and trunk members, which compete for a node's slots.

use super::*;

fn ruled() -> Need {
    Need {
        groups: groups("sg-db"),
        ..need(&[H])
    }
}

fn fixed() -> Need {
    Need {
        address: AddressKind::Static,
        ..need(&[H])
    }
}

/// Parks a static address on the ENI; on an empty one it is the primary address.
fn park(node: &mut Inventory, index: usize) {
    let usage = &mut node.model.enis[index];
    node.details[index]
        .parked
        .push(vec![address(index as u64, usage.load())]);
    usage.parked += 1;
}

/// Promise: pods share an ENI only within their class, also after the pool has got a rule's groups. A rule's ENI keeps nothing warm.
#[test]
fn classes_do_not_mix() {
    let mut node = node(3, 10, &[(1, 2)]);
    assert_eq!(plan(&node, 1), "");
    assert_eq!(plan_for(&node, &ruled(), 2), "secondary@1 +2");
    node.model.enis[0].class.groups = groups("sg-db");
    assert_eq!(plan_for(&node, &ruled(), 2), "");
    assert_eq!(trim(&node, 0), "0 -2");
    node.model.spec.pool_groups = groups("sg-db");
    assert_eq!(plan(&node, 1), "secondary@1 +1");
}

/// Promise: an idle ENI of another class gives its slot up, once its addresses have cooled, and only if the new ENI can be had.
#[test]
fn an_idle_eni_gives_its_slot() {
    let mut node = node(2, 10, &[(1, 0), (0, 3)]);
    node.details[1].is_old = false;
    assert_eq!(node.model.room(&ruled()), 10);
    assert_eq!(plan_for(&node, &ruled(), 5), "delete 1");
    assert_eq!(plan_for(&node, &need(&[I]), 1), "delete 1");
    node.dry.insert(I);
    assert_eq!(plan_for(&node, &need(&[I]), 1), "delete 1");
    node.model.free.insert(I, 0);
    assert_eq!(plan_for(&node, &need(&[I]), 1), "");
    node.model.bad_groups = groups("sg-db");
    assert_eq!(node.model.serve(&ruled()), Err(Shortage::Quota));
    node.model.bad_groups.clear();
    node.model.enis[1].pending = 1;
    let mut planner = Planner::new(&node);
    planner.plan_scheduled_pod(&ruled());
    assert_eq!(planner.vacating, [EniNumber(1)].into());
    assert_eq!(planner.finish(0), []);
    park(&mut node, 1);
    node.model.can_park = false;
    assert_eq!(node.model.serve(&ruled()), Err(Shortage::Slots));
}

/// Promise: warm addresses do not take the last slot while a pod waits for an exhausted vSwitch.
#[test]
fn a_freed_slot_stays_free() {
    let mut node = node(2, 1, &[(1, 0)]);
    node.model.free.insert(I, 0);
    for (pod_waits, jobs) in [(true, 0), (false, 1)] {
        let mut planner = Planner::new(&node);
        if pod_waits {
            assert_eq!(
                planner.plan_waiting_pod(&need(&[I])),
                Err(Shortage::Addresses)
            );
        }
        planner.keep_warm(&need(&[H]), 1);
        assert_eq!(planner.finish(0).len(), jobs);
    }
}

/// Promise: on a full ENI a warm address makes room for a static one, and then a parked one that can wait elsewhere; a pod never does.
#[test]
fn a_static_address_on_shared_enis() {
    assert_eq!(
        node(1, 10, &[(9, 0)]).model.serve(&fixed()),
        Ok(vec![Step::Assign(0)])
    );
    assert_eq!(
        node(1, 10, &[(10, 0)]).model.serve(&fixed()),
        Err(Shortage::Full)
    );
    assert_eq!(plan_for(&node(2, 10, &[]), &fixed(), 2), "secondary@1 +1");
    assert_eq!(plan_for(&node(1, 10, &[(7, 3)]), &fixed(), 1), "0 -1");
    let mut node = node(1, 10, &[(9, 0)]);
    park(&mut node, 0);
    assert_eq!(plan_for(&node, &fixed(), 1), "0 -1");
    node.model.can_park = false;
    assert_eq!(plan_for(&node, &fixed(), 1), "");
}

/// Promise: a new static address is never a shared ENI's primary one.
#[test]
fn the_primary_address_stays_dynamic() {
    let new = Need {
        address: AddressKind::NewStatic,
        ..need(&[H])
    };
    assert_eq!(plan_for(&node(1, 10, &[]), &new, 1), "secondary@1 +2");
    assert_eq!(node(2, 10, &[(0, 1)]).model.room(&new), 18);
    assert_eq!(node(2, 1, &[(0, 1)]).model.room(&new), 2);
}

/// Promise: on an exclusive node a warm ENI gives way to a static address. A claim's own is only detached, unless it is closed.
#[test]
fn a_static_address_on_its_own_eni() {
    assert_eq!(plan_for(&node(1, 1, &[(0, 1)]), &fixed(), 1), "delete 0");
    let mut node = node(1, 1, &[(0, 0)]);
    park(&mut node, 0);
    assert_eq!(plan_for(&node, &fixed(), 1), "detach 0");
    node.model.enis[0].status = Status::Closed;
    node.details[0].is_old = false;
    assert_eq!(trim(&node, 0), "");
    assert_eq!(plan_for(&node, &fixed(), 1), "delete 0");
}

/// Promise: the trunk comes first, in the pool's vSwitch, and a slot is kept for it. Each pod then gets a member, as far as the type
/// allows, and an idle one of another class gives way.
#[test]
fn members_of_a_trunk() {
    let member = Need {
        is_member: true,
        trunk_vswitches: vec![I],
        ..ruled()
    };
    let mut cold = node(2, 10, &[]);
    cold.model.spec.member_slots = Some(2);
    assert_eq!(plan_for(&cold, &member, 2), "trunk@2 +1");
    assert_eq!(cold.model.room(&need(&[VSwitchId(3)])), 10);
    let mut node = node(2, 10, &[(0, 1), (0, 1)]);
    node.model.spec.member_slots = Some(2);
    node.member_creates = CREATES_MAX;
    set_kind(&mut node, 0, EniKind::Trunk);
    assert_eq!(plan_for(&node, &member, 3), "member@1 +1, member@1 +1");
    set_kind(&mut node, 1, EniKind::Member);
    node.model.enis[1].class.groups = groups("sg-other");
    assert_eq!(plan_for(&node, &member, 3), "delete 1, member@1 +1");
    assert_eq!(trim(&node, 0), "delete 1");
    node.details[1].is_old = false;
    assert_eq!(trim(&node, 0), "");
}

/// Promise: parked addresses give their slot to a pod, unless the cloud has no other place for them.
#[test]
fn parked_addresses_block_no_slot() {
    let mut node = node(1, 10, &[(0, 1)]);
    park(&mut node, 0);
    assert_eq!(plan_for(&node, &ruled(), 1), "detach 0");

    node.model.can_park = false;
    assert_eq!(plan_for(&node, &ruled(), 1), "");
}
