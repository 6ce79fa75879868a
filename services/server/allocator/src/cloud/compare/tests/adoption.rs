use super::*;
use berth_cloud::id::SecurityGroupId;
use berth_domain::capacity::NodeMode;
use berth_domain::row::{IdleSettings, RecoveryKind, VSwitchChoice};

/// A restored ledger, in which an administrator has confirmed the pool's node `worker-2`.
fn restored() -> World {
    let mut world = World::new();
    let to = berth_domain::version::OWNERS;
    world.done(Command::SetClusterVersion(SetClusterVersion { to }));
    let mut create = vswitch();
    create.name = VSwitchName::new("more").expect("a name");
    create.ipv4.as_mut().expect("set").cidr = "10.2.0.0/24".parse().expect("a cidr");
    create.cloud = berth_domain::id::CloudVSwitchId::new("vsw-2").ok();
    let Outcome::VSwitch(vswitch) = world.done(Command::CreateVSwitch(create)) else {
        panic!("no vSwitch");
    };
    world.done(Command::SetNodePool(SetNodePool {
        name: NodePoolName::new("web").expect("a name"),
        mode: NodeMode::SharedTrunk,
        vswitches: vec![vswitch],
        draining: Vec::new(),
        choice: VSwitchChoice::Ordered,
        security_groups: vec![SecurityGroup::new("sg-pool").expect("a name")],
        idle: IdleSettings::default(),
        blocked: Vec::new(),
        eni_tags: Vec::new(),
        acceleration: false,
        network_policy: false,
        network_policy_exempt: false,
    }));
    let register = RegisterNode {
        name: NodeName::new("worker-2").expect("a name"),
        identity: NodeIdentity::new("i-2").expect("a name"),
        pool: world.ledger.node_pools().next().map(|pool| pool.id),
        ..node_of(3)
    };
    let first = world.node;
    let Outcome::Node(node) = world.done(Command::RegisterNode(register)) else {
        panic!("no node");
    };
    world.node = node;
    world.done(Command::Recover(Recover {
        cluster: ClusterId::new("anew").expect("a name"),
        kind: RecoveryKind::Restored,
        revision_jump: 1 << 40,
        unknown_nodes: false,
    }));
    for node in [first, node] {
        world.done(Command::ConfirmNode(ConfirmNode {
            node,
            word: Word::Admin,
            live: Vec::new(),
        }));
    }
    world
}

fn younger(number: u8, kind: CloudEniKind, group: &str) -> CloudEni {
    CloudEni {
        mac: format!("00:16:3e:00:00:{number:02x}"),
        kind,
        vswitch: CloudVSwitchId::new("vsw-2").expect("a name"),
        attachment: Some(EniAttachment {
            vlan: (kind == CloudEniKind::Member).then_some(7),
            ..on("i-2")
        }),
        primary: [10, 2, 0, number].into(),
        secondary: Vec::new(),
        security_groups: Vec::from_iter(SecurityGroupId::new(group)),
        ..there(&format!("eni-{number}"))
    }
}

/// Promise: only ENIs on a node whose own agent has reported are adopted, each with its class, as far as the node has slots. Detached ones,
/// those on other instances, and all in a drill are neither adopted nor deleted.
#[test]
fn only_an_agents_word_lets_berth_adopt() {
    let mut world = restored();
    let plain = |number| younger(number, CloudEniKind::Secondary, "sg-pool");
    let enis = vec![
        younger(10, CloudEniKind::Member, "sg-pay"),
        younger(11, CloudEniKind::Trunk, "sg-pool"),
        younger(12, CloudEniKind::Secondary, "sg-pay"),
        plain(13),
        CloudEni {
            attachment: Some(on("i-9")),
            ..plain(14)
        },
        CloudEni {
            attachment: None,
            status: EniStatus::Available,
            ..plain(15)
        },
    ];
    let mut audit = Audit {
        orphans: enis.iter().map(|eni| (eni.id.clone(), 0)).collect(),
        enis,
        ..Audit::default()
    };
    let drill = judge(&world.ledger, &audit);
    assert_eq!(drill.adoptions, Adoptions::default());
    assert_eq!(drill.unused, []);

    world.done(Command::OpenSession(OpenSession {
        node: world.node,
        boot: BootId::new("boot-1").expect("a name"),
        after: None,
        fences: false,
        fenced: Revision(0),
    }));
    let judged = judge(&world.ledger, &audit);
    assert_eq!(judged.unused, []);
    for command in judged.adoptions.commands {
        world.done(command);
    }
    let rows = world.ledger.enis_of(world.node);
    let rows = rows.map(|row| (row.primary, row.kind, row.has_own_groups, row.vlan));
    let wanted = [
        (ip("10.2.0.12"), EniKind::Secondary, true, None),
        (ip("10.2.0.13"), EniKind::Secondary, false, None),
        (ip("10.2.0.11"), EniKind::Trunk, false, None),
        (ip("10.2.0.10"), EniKind::Member, false, Some(7)),
    ];
    assert_eq!(Vec::from_iter(rows), wanted);

    audit.unowned.push(plain(16));
    let full = judge(&world.ledger, &audit).adoptions;
    assert_eq!(full.commands, []);
    assert_eq!(Vec::from_iter(full.refused.keys()), ["eni-16"]);
}
