//! Old rules for ADDs, for the vSwitches that they use, and for addresses that no pod has.

use super::*;

const ADDRESS: &str = "10.0.0.9";

/// The ADD for this interface of the pod web-0.
fn add_interface(world: &World, interface: &str, address: &str, claim: BindClaim) -> Bind {
    let mut add = world.add("a", address);
    Arc::make_mut(&mut add.key).interface = name(interface, InterfaceName::new);
    add.pod.name = name("web-0", PodName::new);
    Bind { claim, ..add }
}

fn net1_claim_name() -> ClaimName {
    ClaimName {
        identity: ClaimIdentity::parse("web-0@net1").expect("a name"),
        ..claim_name("web-0")
    }
}

fn new_net1_claim() -> BindClaim {
    BindClaim::New {
        name: net1_claim_name(),
        policy: Policy::Never,
    }
}

fn with_net1_claim(version: ClusterVersion) -> World {
    let mut world = World::at(version);
    world.done(Command::CreateClaim(CreateClaim {
        name: net1_claim_name(),
        ..create_claim("web-0", world.vswitch, ADDRESS)
    }));
    world
}

/// Promise: from version 4 on, a pod's plain claim does not keep its other interfaces from getting
/// dynamic addresses.
#[test]
fn each_interface_has_its_own_claim() {
    changed_in(V4, [false, true], |version| {
        let mut world = World::at(version);
        world.claim(ADDRESS, Policy::Never);
        let add = add_interface(&world, "net1", "10.0.0.5", BindClaim::None);
        accepts(&mut world, Command::Bind(add))
    });
}

/// Promise: from version 7 on, any secondary interface of the pod may use the claim `web-0@net1`.
#[test]
fn a_claim_follows_its_network_to_another_interface() {
    changed_in(V7, [false, true], |version| {
        let mut world = with_net1_claim(version);
        let claim = BindClaim::Existing(only_claim(&world).id);
        let add = add_interface(&world, "net2", ADDRESS, claim);
        accepts(&mut world, Command::Bind(add))
    });
}

/// Promise: from version 7 on, any secondary interface of the pod may create
/// the claim `web-0@net1`.
#[test]
fn a_claim_is_created_under_another_interfaces_name() {
    changed_in(V7, [false, true], |version| {
        let mut world = World::at(version);
        let add = add_interface(&world, "net2", ADDRESS, new_net1_claim());
        accepts(&mut world, Command::Bind(add))
    });
}

/// Promise: from version 7 on, `net1` gets a dynamic address if its claim is in another vSwitch.
#[test]
fn another_networks_claim_is_passed_over() {
    changed_in(V7, [false, true], |version| {
        let mut world = with_net1_claim(version);
        world.vswitch = world.vswitch(create_vswitch("vsw-b", subnet("10.0.1.0/24", None), None));
        let add = add_interface(&world, "net1", "10.0.1.5", BindClaim::None);
        accepts(&mut world, Command::Bind(add))
    });
}

/// Promise: from version 7 on, a secondary interface's claim records its network.
#[test]
fn a_claim_records_its_network() {
    changed_in(V7, [None, Some(key("a").network)], |version| {
        let mut world = World::at(version);
        world.bind(add_interface(&world, "net1", ADDRESS, new_net1_claim()));
        only_claim(&world).network().cloned()
    });
}

/// Promise: from version 6 on, a new boot ID does not prove that a pod is gone if the pod's
/// allocation has no boot ID.
#[test]
fn a_holder_without_a_boot_id_is_not_replaced() {
    changed_in(V6, [true, false], |version| {
        let mut world = World::at(version);
        world.claim(ADDRESS, Policy::Never);
        world.bind(Bind {
            boot: name("", BootId::new),
            ..world.add_static("a", ADDRESS)
        });
        let next = world.add_static("b", ADDRESS);
        accepts(&mut world, Command::Bind(next))
    });
}

/// Promise: from version 5 on, the open session of an earlier boot keeps a static address from
/// being bound without the agent.
#[test]
fn an_earlier_boots_session_counts() {
    changed_in(V5, [true, false], |version| {
        let mut world = World::at(version);
        world.done(Command::SetVSwitch(SetVSwitch {
            lease: true,
            ..set_vswitch(None)
        }));
        world.claim(ADDRESS, Policy::Never);
        world.open(world.nodes[0], "boot-0", Revision(0));
        let rebooted = world.add_static("a", ADDRESS);
        accepts(&mut world, Command::Bind(rebooted))
    });
}

/// Promise: from version 5 on, an ADD takes over an allocation that was made in advance under
/// another network name.
#[test]
fn what_was_bound_ahead_is_found_under_another_network() {
    changed_in(V5, [false, true], |version| {
        let mut world = World::at(version);
        let mut add = add_interface(&world, "net1", ADDRESS, BindClaim::None);
        world.bind(Bind {
            parameters: BOUND_AHEAD,
            ..add.clone()
        });
        Arc::make_mut(&mut add.key).network = name("storage", NetworkName::new);
        accepts(&mut world, Command::Bind(add))
    });
}

/// Promise: from version 4 on, an address that is used outside Berth does not block the deletion
/// of its vSwitch.
#[test]
fn a_foreign_address_goes_with_its_vswitch() {
    changed_in(V4, [false, true], |version| {
        let name = name("vsw-cloud", VSwitchName::new);
        let delete = Command::DeleteVSwitch(DeleteVSwitch { name });
        accepts(&mut with_foreign_address(version).world, delete)
    });
}

/// Promise: from version 7 on, an address that is used outside Berth can be taken back, if its
/// vSwitch has no cloud ID.
#[test]
fn a_withheld_address_is_reclaimed() {
    changed_in(V7, [false, true], |version| {
        let mut cloud = with_foreign_address(version);
        let reclaim = Reclaim {
            vswitch: cloud.vswitch,
            node: NO_NODE,
            addresses: vec![ip("10.1.0.9")],
        };
        accepts(&mut cloud.world, Command::Reclaim(reclaim))
    });
}

/// Promise: from version 5 on, a repair does not free a pod's address by its IPv4-mapped form.
#[test]
fn a_repair_knows_mapped_addresses() {
    changed_in(V5, [true, false], |version| {
        let mut world = World::at(version);
        world.bind(world.add("a", ADDRESS));
        let address = ip("::ffff:10.0.0.9");
        accepts(&mut world, Command::Repair(Repair::FreeAddress { address }))
    });
}

/// Promise: from version 11 on, a new announced vSwitch stores that it is only for pods that
/// request it.
#[test]
fn an_announced_vswitch_turns_auto_assign_off() {
    changed_in(V11, [None, Some(false)], |version| {
        let mut world = World::at(version);
        let office = world.vswitch(CreateVSwitch {
            outside: announced(Announce::Link),
            ..create_vswitch("office", subnet("10.1.0.0/28", None), None)
        });
        world.ledger.vswitch(office).expect("there").auto_assign()
    });
}

/// Promise: from version 4 on, a pod on a node in a pool can get a static address.
#[test]
fn a_static_address_is_bound_on_an_eni() {
    changed_in(V4, [false, true], |version| {
        let mut cloud = in_pool(version, NodeMode::Shared, 2, 3);
        cloud.in_use(&["10.2.0.5", "10.2.0.6"]);
        let add = Bind {
            node: cloud.node,
            vswitch: cloud.vswitch,
            eni: Some(name("eni-1", EniId::new)),
            claim: BindClaim::New {
                name: claim_name("pod-a"),
                policy: Policy::Never,
            },
            ..cloud.world.add("a", "10.2.0.6")
        };
        accepts(&mut cloud.world, Command::Bind(add))
    });
}
