use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::capacity::NodeMode;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::*;

fn in_pool(pool: NodePoolId) -> RegisterNode {
    RegisterNode {
        eni_slots: 2,
        addresses_per_eni: 3,
        pool: Some(pool),
        ..register_node("worker-9", "i-9")
    }
}

/// Promise: a node joins a pool that has a vSwitch in its zone, with the room of its type, and is told why not.
#[test]
fn a_node_fits_its_pool() {
    let (mut cloud, id) = Cloudy::pooled();
    let cases = [
        (
            RegisterNode {
                zone: name("zone-b", Zone::new),
                ..in_pool(id)
            },
            "pool web has no vSwitch in zone \"zone-b\", only in zone-a",
        ),
        (
            RegisterNode {
                eni_slots: 0,
                ..in_pool(id)
            },
            "instance_type: required",
        ),
        (
            RegisterNode {
                warm_target: 3,
                ..in_pool(id)
            },
            "warm_target: cannot be set for a node in pool web",
        ),
        (in_pool(NodePoolId(999)), "node pool 999 does not exist"),
    ];
    for (node, words) in cases {
        let said = cloud.world.refused(Command::RegisterNode(node)).to_string();
        assert!(said.contains(words), "{said}");
    }
    assert_eq!(cloud.world.node(in_pool(id)), cloud.node);
}

/// Promise: a node with ENIs keeps its pool, zone and room; without any it may move to another pool of its mode, and to no other.
#[test]
fn a_node_with_enis_stays_what_it_is() {
    let (mut cloud, id) = Cloudy::pooled();
    cloud.world.node(in_pool(id));
    let job = cloud.begin(cloud.create(&["10.2.0.5", "10.2.0.6"]));
    for other in [
        RegisterNode {
            pool: None,
            ..in_pool(id)
        },
        RegisterNode {
            eni_slots: 3,
            ..in_pool(id)
        },
        RegisterNode {
            zone: name("zone-b", Zone::new),
            ..in_pool(id)
        },
    ] {
        let said = cloud
            .world
            .refused(Command::RegisterNode(other))
            .to_string();
        assert!(said.contains("1 ENI(s) and 0 allocation(s)"), "{said}");
    }
    cloud.world.node(RegisterNode {
        name: name("worker-renamed", NodeName::new),
        ..in_pool(id)
    });
    let refused = Report::Refused {
        cause: Cause::Quota,
        foreign: Vec::new(),
        owner: None,
    };
    cloud.through(job, [refused]);
    let mut pool_of = |pool_name: &str, mode: NodeMode| {
        let pool = SetNodePool {
            name: name(pool_name, NodePoolName::new),
            mode,
            ..cloud.set_pool()
        };
        cloud.world.done(Command::SetNodePool(pool.clone()));
        let row = cloud.world.ledger.node_pool_named(&pool.name);
        row.expect("made").id
    };
    let (alike, unlike) = (
        pool_of("alike", NodeMode::Shared),
        pool_of("unlike", NodeMode::Exclusive),
    );
    for pool in [None, Some(unlike)] {
        let other = RegisterNode {
            pool,
            ..in_pool(id)
        };
        let refused = cloud.world.refused(Command::RegisterNode(other));
        let said = refused.to_string();
        assert!(said.contains("cannot leave ENI mode shared"), "{said}");
    }
    cloud.world.node(in_pool(alike));
}

/// Promise: on a node in a pool an address is bound from an ENI alone. A static one too, but never the ENI's first, which could not leave
/// it.
#[test]
fn addresses_come_from_enis_alone() {
    let (mut cloud, id) = Cloudy::pooled();
    cloud.world.node(in_pool(id));
    cloud.in_use(&["10.2.0.5", "10.2.0.6"]);
    let eni = name("eni-1", EniId::new);
    let bind = |eni: Option<&EniId>, address: &str| Bind {
        node: cloud.node,
        vswitch: cloud.vswitch,
        eni: eni.cloned(),
        ..cloud.world.add("a", address)
    };
    let fixed = |address: &str| Bind {
        claim: BindClaim::New {
            name: claim_name("pod-a"),
            policy: Policy::Never,
        },
        ..bind(Some(&eni), address)
    };
    let wrong = [
        bind(None, "10.2.0.9"),
        bind(Some(&name("eni-else", EniId::new)), "10.2.0.9"),
        fixed("10.2.0.5"),
    ];
    let right = fixed("10.2.0.6");

    for wrong in wrong {
        let address = wrong.addresses[0];
        let refusal = cloud.world.refused(Command::Bind(wrong));
        assert_eq!(refusal, Refusal::Taken { address });
    }
    cloud.world.bind(right);
}

/// Promise: a node that was registered by its name alone gets an identity, and stays the same node.
/// The control is a node that already has another identity.
#[test]
fn a_node_finds_its_machine() {
    let mut world = World::new();
    let named = world.node(register_node("worker-5", "worker-5"));

    let stays = |said: Refusal| assert!(matches!(said, Refusal::AlreadyExists { .. }), "{said}");

    assert_eq!(world.node(register_node("worker-5", "machine-1")), named);
    stays(world.refused(Command::RegisterNode(register_node(
        "worker-5",
        "machine-2",
    ))));
    let other = world.node(register_node("worker-6", "worker-6"));
    stays(world.refused(Command::RegisterNode(register_node(
        "worker-6",
        "machine-1",
    ))));
    assert_ne!(other, named);
}
