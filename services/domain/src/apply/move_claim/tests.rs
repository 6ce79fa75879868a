use crate::apply::testing::*;
use crate::command::*;
use crate::id::SecurityGroup;
use crate::outcome::Refusal;
use crate::row::{AddressState, ClaimState, Policy};

/// Promise: a claim without a holder gets an address of the other vSwitch, and its old one rests; while a pod has it, or the new address is
/// somebody's, nothing changes.
#[test]
fn a_claim_gets_another_address() {
    let mut world = World::new();
    let other = world.vswitch(create_vswitch("vsw-b", subnet("10.0.1.0/24", None), None));
    let claim = world.claim("10.0.0.9", Policy::Never);
    let to = |address: &str| {
        Command::MoveClaim(MoveClaim {
            claim,
            vswitch: other,
            addresses: vec![ip(address)],
        })
    };
    world.bind(world.add_static("c1", "10.0.0.9"));
    assert!(matches!(
        world.refused(to("10.0.1.9")),
        Refusal::InUse { .. }
    ));
    world.release(world.del("c1"));
    assert!(matches!(
        world.refused(to("10.0.0.10")),
        Refusal::OutOfRange { .. }
    ));
    world.done(to("10.0.1.9"));
    assert!(matches!(
        world.state("10.0.0.9"),
        Some(AddressState::Cooling { .. })
    ));
    assert_eq!(
        world.state("10.0.1.9"),
        Some(AddressState::Held { claim, on: None })
    );
    let row = world.ledger.claim(claim).expect("there");
    assert_eq!(
        (row.vswitch, row.addresses.as_slice()),
        (other, &[ip("10.0.1.9")][..])
    );
}

/// Promise: a pod's own bind takes its claim to an address of another vSwitch, once the holder of the old one is gone by any proof; the claim
/// stays the same, and the old address rests. Within its vSwitch it does not change.
#[test]
fn a_claim_follows_its_pod_elsewhere() {
    let mut world = World::new();
    let other = world.vswitch(create_vswitch("vsw-b", subnet("10.0.1.0/24", None), None));
    let claim = world.claim("10.0.0.9", Policy::Never);
    let mut bind = world.add_static("c2", "10.0.1.9");
    (bind.vswitch, bind.node) = (other, world.nodes[1]);
    bind.claim = BindClaim::Elsewhere(claim);
    world.bind(world.add_static("c1", "10.0.0.9"));
    let refusal = world.refused(Command::Bind(bind.clone()));
    assert!(matches!(refusal, Refusal::HeldByLiveHolder { .. }));
    world.release(world.del("c1"));
    world.now_ms += 2_000;
    let mut near = world.add_static("c2", "10.0.0.10");
    near.claim = BindClaim::Elsewhere(claim);
    let refusal = world.refused(Command::Bind(near));
    assert!(matches!(refusal, Refusal::Taken { .. }));

    let bound = world.bind(bind);
    assert_eq!((bound.claim, bound.vswitch), (Some(claim), other));
    let row = world.ledger.claim(claim).expect("there").clone();
    let has = (row.vswitch, row.addresses.as_slice(), row.generation);
    assert_eq!(has, (other, &[ip("10.0.1.9")][..], bound.generation));
    assert!(matches!(row.state, ClaimState::Bound { .. }));
    let old = world.state("10.0.0.9");
    assert!(matches!(old, Some(AddressState::Cooling { .. })), "{old:?}");

    // A new boot of its node proves that the holder is gone, in the same command.
    let mut back = world.add_static("c3", "10.0.0.20");
    (back.node, back.claim) = (world.nodes[1], BindClaim::Elsewhere(claim));
    back.boot = name("boot-2", crate::id::BootId::new);
    world.bind(back);
    let old = world.state("10.0.1.9");
    assert!(matches!(old, Some(AddressState::Cooling { .. })), "{old:?}");
    assert_eq!(world.ledger.allocations_len(), 1);
}

/// Promise: a claim with security groups is of ENIs: neither made in a routed network nor moved to one.
#[test]
fn security_groups_are_of_enis() {
    let mut world = World::new();
    let of_a_cloud = CreateVSwitch {
        kind: crate::address::NetworkKind::Vpc,
        ..create_vswitch("cloud", subnet("10.0.1.0/24", None), None)
    };
    let cloud = world.vswitch(of_a_cloud);
    let create = |vswitch, address: &str| CreateClaim {
        name: claim_name("db-0"),
        vswitch,
        addresses: vec![ip(address)],
        policy: Policy::Never,
        security_groups: ["sg-b", "sg-a"]
            .map(|text| name(text, SecurityGroup::new))
            .into(),
    };
    let field = |refusal| match refusal {
        Refusal::Invalid { field, .. } => field,
        other => panic!("{other}"),
    };
    let refusal = world.refused(Command::CreateClaim(create(world.vswitch, "10.0.0.9")));
    assert_eq!(field(refusal), "security_groups");
    let on_enis = create(cloud, "10.0.1.9");
    world.done(Command::CreateClaim(on_enis));
    let row = world.ledger.claims().next().expect("made").clone();
    assert_eq!(row.security_groups[0].as_str(), "sg-a", "they are in order");
    let refusal = world.refused(Command::MoveClaim(MoveClaim {
        claim: row.id,
        vswitch: world.vswitch,
        addresses: vec![ip("10.0.0.9")],
    }));
    assert_eq!(field(refusal), "security_groups");
}
