use super::*;
use crate::eni_manager::supply::detached::{self, Demand};
use berth_cloud::id::{InstanceTypeName, SecurityGroupId};
use berth_cloud::vswitch::Instance;
use berth_domain::capacity::NodeMode;
use berth_domain::event::EventGroup;
use berth_domain::row::{IdleSettings, NO_NODE, Policy, RecoveryKind, VSwitchChoice};

/// A restored ledger, in which an administrator has confirmed the pool's node `worker-2`.
fn restored() -> World {
    restored_with(|_, _| {})
}

/// The same at any version. `amend` gets the ledger just after its recovery, with that event group.
fn restored_with(amend: impl Fn(&mut Ledger, &EventGroup)) -> World {
    let mut world = World::new();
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
    let recover = Command::Recover(Recover {
        cluster: ClusterId::new("anew").expect("a name"),
        kind: RecoveryKind::Restored,
        revision_jump: 1 << 40,
        unknown_nodes: false,
    });
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: 0,
    };
    let applied = world.ledger.apply(&header, vec![proposal(recover)]);
    amend(&mut world.ledger, applied.groups.last().expect("recovered"));
    for node in [first, node] {
        world.done(Command::ConfirmNode(ConfirmNode {
            node,
            word: Word::Admin,
            live: Vec::new(),
        }));
    }
    world
}

fn create_claim(world: &mut World, address: &str) {
    let vswitch = world
        .ledger
        .vswitch_containing(ip(address))
        .expect("there")
        .id;
    world.done(Command::CreateClaim(CreateClaim {
        name: ClaimName {
            cluster: ClusterName::new("default").expect("a name"),
            namespace: Namespace::new("shop").expect("a name"),
            identity: ClaimIdentity::Pod(PodName::new("db-0").expect("a name")),
        },
        vswitch,
        addresses: vec![ip(address)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    }));
}

fn open_session(world: &mut World) {
    world.done(Command::OpenSession(OpenSession {
        node: world.node,
        boot: BootId::new("boot-1").expect("a name"),
        after: None,
        fences: false,
        fenced: Revision(0),
        long_lease: false,
    }));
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
    let only_withholds = |commands: &[Command]| matches!(commands, [Command::NoteForeign(_)]);
    assert!(only_withholds(&drill.adoptions.commands), "{drill:?}");
    assert_eq!(drill.unused, []);

    open_session(&mut world);
    create_claim(&mut world, "10.2.0.10");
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
    assert!(only_withholds(&full.commands), "{full:?}");
    assert_eq!(Vec::from_iter(full.refused.keys()), ["eni-16"]);
}

/// Four ENIs without a row. Numbers 10 and 20 are detached, 30 is on a stopped instance, and 40 on a running one. Each has one secondary
/// address; number 10 also has that of a claim, which is returned.
fn left_behind(world: &mut World) -> (Audit, ClaimId) {
    create_claim(world, "10.2.0.12");
    let places = [
        (10, None),
        (20, None),
        (30, Some("i-stopped")),
        (40, Some("i-running")),
    ];
    let mut enis = places.map(|(number, instance)| CloudEni {
        attachment: instance.map(on),
        status: instance.map_or(EniStatus::Available, |_| EniStatus::InUse),
        secondary: vec![[10, 2, 0, number + 1].into()],
        ..younger(number, CloudEniKind::Secondary, "sg-pool")
    });
    enis[0].secondary.push([10, 2, 0, 12].into());
    let mut audit = Audit {
        orphans: enis.iter().map(|eni| (eni.id.clone(), 0)).collect(),
        enis: enis.into(),
        ..Audit::default()
    };
    for (id, status) in [("i-stopped", "Stopped"), ("i-running", "Running")] {
        let instance = Instance {
            id: InstanceId::new(id).expect("a name"),
            instance_type: InstanceTypeName::new("ecs.g7.large").expect("a name"),
            zone: ZoneId::new("zone-a").expect("a name"),
            vpc: None,
            security_groups: Vec::new(),
            status: status.into(),
        };
        audit.inventory.instances.insert(id.into(), Some(instance));
    }
    (
        audit,
        world.ledger.claim_with(ip("10.2.0.12")).expect("made").id,
    )
}

/// Applies the audit's adoptions, and returns the addresses of each detached ENI.
fn adopt(world: &mut World, audit: &Audit) -> Vec<Vec<IpAddr>> {
    for command in judge(&world.ledger, audit).adoptions.commands {
        world.done(command);
    }
    let rows = world.ledger.enis_of(NO_NODE);
    rows.map(|row| world.ledger.addresses_on(row)).collect()
}

/// How many detached ENIs the planner deletes after an hour, with or without an audit.
fn deletions(world: &World, audit: Option<&Audit>) -> usize {
    let mut demand = Demand {
        ledger_ms: 3_600_000,
        ..Demand::default()
    };
    if let Some(audit) = audit {
        demand.errors.drift.unknown = judge(&world.ledger, audit).drift.unknown;
        demand.errors.unaudited = Some(BTreeSet::new());
    }
    let plans = detached::plan(&world.ledger, &demand);
    plans
        .iter()
        .filter(|plan| matches!(plan, Plan::DeleteEni { .. }))
        .count()
}

/// Promise: after its take-over, a ledger that was rebuilt from the copy adopts the ENIs that no running instance has, with all their
/// addresses, and deletes those without a claim. The control: before the take-over it adopts none.
#[test]
fn a_rebuilt_ledger_adopts_what_is_left() {
    let mut world = restored_with(|ledger, recovery| {
        ledger.rebase(&World::new().ledger, recovery);
    });
    let (audit, _) = left_behind(&mut world);
    assert_eq!(adopt(&mut world, &audit).len(), 0);
    world.done(Command::NoteCloud(NoteCloud::TakeOver));
    let wanted = [
        &["10.2.0.10", "10.2.0.11", "10.2.0.12"].map(ip)[..],
        &["10.2.0.20", "10.2.0.21"].map(ip),
        &["10.2.0.30", "10.2.0.31"].map(ip),
    ];
    assert_eq!(adopt(&mut world, &audit), wanted);
    assert_eq!(deletions(&world, Some(&audit)), 2);
}

/// Promise: after the restore of a backup, a known claim gets its ENI, but an unknown address is listed and withheld, and its ENI is not deleted.
/// The control: the ENI goes once that address is gone.
#[test]
fn an_unknown_address_is_not_given_up() {
    let mut world = restored_with(|_, _| {});
    let (mut audit, claim) = left_behind(&mut world);
    world.done(Command::NoteCloud(NoteCloud::TakeOver));
    assert_eq!(
        adopt(&mut world, &audit),
        [["10.2.0.10", "10.2.0.12"].map(ip)]
    );
    let is_listed =
        |found: &Difference| found.kind == Kind::Extra && found.address == Some(ip("10.2.0.11"));
    assert!(compare(&world.ledger, &audit).iter().any(is_listed));
    assert_eq!(
        world.ledger.address_state(ip("10.2.0.11")),
        Some(AddressState::Foreign)
    );
    world.done(Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: false,
    }));
    world.done(Command::Expire(Expire { limit: 10 }));
    assert_eq!(deletions(&world, Some(&audit)), 0);
    audit.enis[0].secondary.remove(0);
    assert_eq!(deletions(&world, None), 0);
    assert_eq!(deletions(&world, Some(&audit)), 1);
}

/// A ledger in which `worker-2` has reported, and an audit of two unknown ENIs on that node.
/// Number 10 is a shared trunk with one secondary address, and number 20 serves a single pod.
fn attached(mut world: World) -> (World, Audit) {
    open_session(&mut world);
    let mut enis = vec![
        younger(10, CloudEniKind::Trunk, "sg-pool"),
        younger(20, CloudEniKind::Member, "sg-pay"),
    ];
    enis[0].secondary.push([10, 2, 0, 11].into());
    let audit = Audit {
        orphans: enis.iter().map(|eni| (eni.id.clone(), 0)).collect(),
        enis,
        ..Audit::default()
    };
    (world, audit)
}

/// Promise: after a restore, an unknown address on an attached ENI is withheld and listed, and an
/// ENI for a single pod frees its slot. The control: a rebuild from the copy adopts everything.
#[test]
fn an_unknown_address_on_a_node_is_withheld() {
    let rebuilt = restored_with(|ledger, recovery| {
        ledger.rebase(&World::new().ledger, recovery);
    });
    for (world, may_have_lost) in [(restored_with(|_, _| {}), true), (rebuilt, false)] {
        let (mut world, audit) = attached(world);
        adopt(&mut world, &audit);
        let differences = compare(&world.ledger, &audit);
        for (eni, address) in [("eni-10", "10.2.0.11"), ("eni-20", "10.2.0.20")] {
            let state = world.ledger.address_state(ip(address));
            assert_eq!(state == Some(AddressState::Foreign), may_have_lost);
            let is_listed = |found: &Difference| found.eni == eni && found.what.contains(WITHHELD);
            assert_eq!(differences.iter().any(is_listed), may_have_lost);
        }
        let to_detach = judge(&world.ledger, &audit).adoptions.to_detach;
        let ids = Vec::from_iter(to_detach.iter().map(|(id, _)| id.as_str()));
        assert_eq!(ids, Vec::from_iter(may_have_lost.then_some("eni-20")));
    }
}

/// Promise: once an ENI has no unknown address left, it gets a tag that makes later rebuilds adopt
/// all its addresses. The control: it gets no tag while an address is withheld.
#[test]
fn an_accounted_eni_is_not_suspected_again() {
    let (mut world, mut audit) = attached(restored_with(|_, _| {}));
    audit.enis.truncate(1);
    adopt(&mut world, &audit);
    assert_eq!(judge(&world.ledger, &audit).accounted, []);

    let all = adoption(&world.ledger, &audit.enis[0]).expect("it can be adopted");
    world.done(Command::RecoverEni(all));
    let [(_, job)] = judge(&world.ledger, &audit).accounted[..] else {
        panic!("the ENI gets no new tag");
    };
    audit.enis[0].secondary.push([10, 2, 0, 12].into());
    assert_eq!(unknown_addresses(&world.ledger, &audit).len(), 1);
    let tag = berth_cloud::conductor::TAG_JOB;
    audit.enis[0].tags.insert(tag.into(), job.to_string());
    assert_eq!(unknown_addresses(&world.ledger, &audit).len(), 0);
}
