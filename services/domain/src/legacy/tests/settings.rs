//! Old rules for changing nodes, pools and vSwitches.

use super::*;

fn accepts_vswitch(world: &mut World, ipv4: &str, ipv6: Option<&str>) -> bool {
    let set = SetVSwitch {
        ipv4: subnet(ipv4, None),
        ipv6: ipv6.and_then(|cidr| subnet(cidr, None)),
        ..set_vswitch(None)
    };
    accepts(world, Command::SetVSwitch(set))
}

/// Promise: from version 5 on, a node that was registered by its name alone can get an identity.
#[test]
fn a_node_gains_an_identity() {
    changed_in(V5, [false, true], |version| {
        let mut world = World::at(version);
        world.node(register_node("worker-5", "worker-5"));
        let found = register_node("worker-5", "machine-1");
        accepts(&mut world, Command::RegisterNode(found))
    });
}

/// Promise: from version 7 on, a pool may leave out its security groups.
#[test]
fn security_groups_may_be_left_out() {
    changed_in(V7, [false, true], |version| {
        let (mut cloud, _) = Cloudy::pooled_at(version);
        let mut set = cloud.set_pool();
        set.security_groups.clear();
        accepts(&mut cloud.world, Command::SetNodePool(set))
    });
}

/// Promise: from version 5 on, a warm address does not stop its vSwitch from shrinking.
#[test]
fn a_vswitch_shrinks_over_a_warm_address() {
    changed_in(V5, [false, true], |version| {
        let mut world = World::at(version);
        world.done(Command::Stock(Stock {
            vswitch: world.vswitch,
            node: world.nodes[0],
            eni: None,
            addresses: vec![ip("10.0.0.200")],
        }));
        accepts_vswitch(&mut world, "10.0.0.0/25", None)
    });
}

/// Promise: from version 9 on, an unused vSwitch can move to another CIDR.
#[test]
fn an_unused_vswitch_moves() {
    changed_in(V9, [false, true], |version| {
        accepts_vswitch(&mut World::at(version), "10.9.0.0/24", None)
    });
}

/// Promise: from version 12 on, a vSwitch can get a second IP family.
#[test]
fn a_vswitch_gains_a_family() {
    changed_in(V12, [false, true], |version| {
        accepts_vswitch(&mut World::at(version), "10.0.0.0/24", Some("fd00::/64"))
    });
}
