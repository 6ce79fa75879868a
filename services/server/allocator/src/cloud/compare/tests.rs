use super::*;
use berth_cloud::eni::{EniAttachment, EniKind as CloudEniKind, Tags};
use berth_cloud::id::{CloudVSwitchId, InstanceId, ZoneId};
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::outcome::Outcome;
use berth_domain::row::EniKind;
use berth_domain::version::V12;
use berthd_replica::samples::{ip, proposal};

mod adoption;

const ADDRESSES: [&str; 3] = ["10.1.0.5", "10.1.0.6", "10.1.0.7"];

/// A ledger with one ENI in use, with [`ADDRESSES`].
struct World {
    ledger: Ledger,
    node: NodeId,
    eni: EniNumber,
}

impl World {
    fn new() -> Self {
        let ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let (node, eni) = (NodeId(0), EniNumber(0));
        let mut world = Self { ledger, node, eni };
        world.done(Command::SetClusterVersion(SetClusterVersion { to: V12 }));
        let Outcome::VSwitch(vswitch) = world.done(Command::CreateVSwitch(vswitch())) else {
            panic!("no vSwitch");
        };
        let Outcome::Node(node) = world.done(Command::RegisterNode(node_of(2))) else {
            panic!("no node");
        };
        world.node = node;
        let job = world.begin(Plan::CreateEni {
            vswitch,
            kind: EniKind::Secondary,
            security_groups: vec![SecurityGroup::new("sg-1").expect("a name")],
            addresses: ADDRESSES.map(ip).into(),
            has_own_groups: false,
        });
        world.eni = world.ledger.job(job).expect("begun").eni;
        let made = Report::Created {
            eni: EniId::new("eni-1").expect("a name"),
            mac: MacAddress::new("00:16:3e:00:00:01").expect("a name"),
            addresses: ADDRESSES.map(ip).into(),
        };
        for report in [made, Report::Accepted, Report::Attached] {
            world.report(job, report);
        }
        world
    }

    fn done(&mut self, command: Command) -> Outcome {
        let header = Header {
            ledger_time_ms: 0,
            wall_time_ms: 0,
        };
        let applied = self.ledger.apply(&header, vec![proposal(command)]);
        applied.answers[0].result.clone().expect("done")
    }

    fn begin(&mut self, plan: Plan) -> JobId {
        let node = self.node;
        match self.done(Command::BeginJob(BeginJob { node, plan })) {
            Outcome::Job(job) => job,
            other => panic!("{other:?}"),
        }
    }

    fn report(&mut self, id: JobId, report: Report) {
        let row = self.ledger.job(id).expect("under way");
        self.done(Command::AdvanceJob(AdvanceJob {
            job: id,
            step: row.step,
            attempt: row.attempt,
            report,
        }));
    }

    fn mark_as_made_now(&self, eni: &mut CloudEni) {
        let job = JobId::of(self.ledger.revision(), 0);
        eni.tags
            .insert(berth_cloud::conductor::TAG_JOB.into(), job.to_string());
    }

    /// What is said of this cloud: kind, ENI and address.
    fn said(&self, enis: Vec<CloudEni>) -> Vec<(Kind, String, Option<IpAddr>)> {
        self.said_after(enis, Default::default(), true)
    }

    fn said_after(
        &self,
        enis: Vec<CloudEni>,
        (touched, untagged): (BTreeSet<EniNumber>, BTreeMap<EniNumber, Tags>),
        are_orphans_known: bool,
    ) -> Vec<(Kind, String, Option<IpAddr>)> {
        let orphans = enis.iter().map(|eni| (eni.id.clone(), 0));
        let orphans = orphans.filter(|_| are_orphans_known).collect();
        let audit = Audit {
            began_ms: 0,
            orphans,
            untagged,
            touched,
            enis,
            ..Audit::default()
        };
        let found = compare(&self.ledger, &audit).into_iter();
        found.map(|one| (one.kind, one.eni, one.address)).collect()
    }
}

fn vswitch() -> CreateVSwitch {
    CreateVSwitch {
        name: VSwitchName::new("pods").expect("a name"),
        zone: Zone::new("zone-a").expect("a name"),
        ipv4: Some(Subnet {
            cidr: "10.1.0.0/24".parse().expect("a cidr"),
            gateway: None,
        }),
        ipv6: None,
        exclusions: Vec::new(),
        cooling_ms: 0,
        kind: NetworkKind::Vpc,
        cloud: None,
        lease: false,
        overlay_fencing: false,
        outside: Default::default(),
    }
}

fn node_of(eni_slots: u32) -> RegisterNode {
    RegisterNode {
        name: NodeName::new("worker-1").expect("a name"),
        identity: NodeIdentity::new("i-1").expect("a name"),
        zone: Zone::new("zone-a").expect("a name"),
        instance_type: InstanceType::new("ecs.g7.4xlarge").expect("a name"),
        eni_slots,
        addresses_per_eni: 10,
        warm_target: 0,
        pool: None,
        joined: false,
    }
}

/// As the cloud has it if all is well.
fn there(id: &str) -> CloudEni {
    let secondary = ADDRESSES[1..].iter().map(|at| at.parse().expect("an IPv4"));
    CloudEni {
        id: CloudEniId::new(id).expect("a name"),
        mac: String::new(),
        kind: CloudEniKind::Secondary,
        status: EniStatus::InUse,
        vpc: None,
        vswitch: CloudVSwitchId::new("vsw-1").expect("a name"),
        zone: ZoneId::new("zone-a").expect("a name"),
        attachment: Some(on("i-1")),
        primary: ADDRESSES[0].parse().expect("an IPv4"),
        secondary: secondary.collect(),
        ipv6: Vec::new(),
        prefixes: Vec::new(),
        eips: Default::default(),
        security_groups: Vec::new(),
        tags: Tags::new(),
        description: String::new(),
        delete_on_release: None,
        created_at_s: None,
    }
}

fn on(instance: &str) -> EniAttachment {
    EniAttachment {
        instance: InstanceId::new(instance).expect("a name"),
        trunk: None,
        vlan: None,
    }
}

/// Promise: where cloud and ledger agree nothing is said.
#[test]
fn nothing_is_said_of_what_agrees() {
    assert_eq!(World::new().said(vec![there("eni-1")]), []);
}

/// Promise: each way in which the cloud may differ is found, and is the only thing said.
#[test]
fn each_difference_is_found() {
    let world = World::new();
    let eni = || "eni-1".to_owned();
    let orphan = CloudEni {
        attachment: None,
        status: EniStatus::Available,
        ..there("eni-9")
    };
    let found = world.said(vec![there("eni-1"), orphan]);
    assert_eq!(found, [(Kind::Orphan, "eni-9".to_owned(), None)]);
    assert_eq!(world.said(vec![]), [(Kind::Vanished, eni(), None)]);
    for elsewhere in [
        CloudEni {
            attachment: Some(on("i-2")),
            ..there("eni-1")
        },
        CloudEni {
            status: EniStatus::Available,
            attachment: None,
            ..there("eni-1")
        },
    ] {
        let found = world.said(vec![elsewhere]);
        assert_eq!(found, [(Kind::Elsewhere, eni(), None)]);
    }
    let mut other = there("eni-1");
    other.secondary[1] = "10.1.0.99".parse().expect("an IPv4");
    assert_eq!(
        world.said(vec![other]),
        [
            (Kind::Missing, eni(), Some(ip("10.1.0.7"))),
            (Kind::Extra, eni(), Some(ip("10.1.0.99")))
        ]
    );
}

/// Promise: of what a job works on, or worked on since the look began, nothing is said: there the two may differ for a moment.
#[test]
fn what_is_under_way_is_left_out() {
    let mut world = World::new();
    let touched = BTreeSet::from([world.eni]);
    assert_eq!(
        world.said_after(vec![], (touched, BTreeMap::new()), true),
        []
    );
    let orphan = vec![there("eni-1"), there("eni-9")];
    assert_eq!(world.said_after(orphan, Default::default(), false), []);
    let eni = world.eni;
    world.begin(Plan::Unassign {
        eni,
        addresses: vec![ip("10.1.0.7")],
    });
    // The job's own address is left out, and the rest of its ENI is not.
    let bare = CloudEni {
        secondary: Vec::new(),
        ..there("eni-1")
    };
    assert_eq!(
        world.said(vec![bare]),
        [(Kind::Missing, "eni-1".to_owned(), Some(ip("10.1.0.6")))]
    );
}

/// Promise: a lost tag is said also of an ENI that a job works on: the job waits for it.
#[test]
fn a_lost_tag_is_always_said() {
    let mut world = World::new();
    let eni = world.eni;
    world.begin(Plan::Unassign {
        eni,
        addresses: vec![ip("10.1.0.7")],
    });
    let untagged = BTreeMap::from([(eni, Tags::from([("team".into(), "shop".into())]))]);
    let said = world.said_after(vec![there("eni-1")], (BTreeSet::new(), untagged), true);
    assert_eq!(said, [(Kind::Untagged, "eni-1".to_owned(), None)]);
}

/// Promise: after a restore an ENI without a row stays as long as a pod that its node has named lives on it, also with an address of no
/// vSwitch; one that nobody lives on goes.
#[test]
fn a_living_stray_keeps_its_eni() {
    let mut world = World::new();
    let mut orphan = there("eni-9");
    orphan.primary = [172, 16, 0, 9].into();
    orphan.secondary.clear();
    let mut audit = Audit {
        began_ms: 0,
        orphans: [(orphan.id.clone(), 0)].into(),
        untagged: BTreeMap::new(),
        touched: BTreeSet::new(),
        enis: vec![orphan],
        ..Audit::default()
    };
    assert_eq!(judge(&world.ledger, &audit).unused.len(), 1);
    world.done(Command::Recover(Recover {
        cluster: ClusterId::new("anew").expect("a name"),
        kind: berth_domain::row::RecoveryKind::Restored,
        revision_jump: 1 << 40,
        unknown_nodes: false,
    }));
    world.mark_as_made_now(&mut audit.enis[0]);
    assert_eq!(
        judge(&world.ledger, &audit).unused.len(),
        0,
        "nobody has spoken"
    );
    let add = berthd_replica::samples::add_pod("a", "worker-1", "web-0");
    world.done(Command::ConfirmNode(ConfirmNode {
        node: world.node,
        word: Word::Report,
        live: vec![Live {
            key: add.key,
            boot: add.boot,
            invoked_at_ms: 1,
            pod: add.pod,
            eni: None,
            addresses: vec![ip("172.16.0.9")],
            bind: None,
        }],
    }));
    assert!(world.ledger.recovery().is_some_and(|row| !row.is_open()));
    assert_eq!(
        judge(&world.ledger, &audit).unused.len(),
        0,
        "it lives there"
    );
}

/// Promise: a vSwitch that is gone, in another zone, or has another gateway serves no new pod; one that fits does.
#[test]
fn a_vswitch_that_differs_is_barred() {
    let mut world = World::new();
    let mut create = vswitch();
    create.name = VSwitchName::new("more").expect("a name");
    create.ipv4.as_mut().expect("set").cidr = "10.2.1.0/24".parse().expect("a cidr");
    create.cloud = berth_domain::id::CloudVSwitchId::new("vsw-2").ok();
    world.done(Command::CreateVSwitch(create));
    for (shown, is_barred) in [
        (Some(("10.2.1.0/24", "zone-a")), false),
        (Some(("10.2.0.0/23", "zone-a")), false),
        (Some(("10.2.0.0/20", "zone-a")), true),
        (Some(("10.2.1.128/25", "zone-a")), true),
        (Some(("10.2.1.0/24", "zone-b")), true),
        (None, true),
    ] {
        let there = shown.map(|(cidr, zone)| berth_cloud::vswitch::CloudVSwitch {
            id: CloudVSwitchId::new("vsw-2").expect("a name"),
            name: String::new(),
            vpc: berth_cloud::id::VpcId::new("vpc-1").expect("a name"),
            zone: ZoneId::new(zone).expect("a name"),
            cidr: cidr.into(),
            ipv6_cidr: None,
            available: 0,
        });
        let mut audit = Audit::default();
        audit.inventory.vswitches.insert("vsw-2".into(), there);
        assert_eq!(
            judge(&world.ledger, &audit).drift.vswitches.len(),
            usize::from(is_barred),
            "{shown:?}"
        );
    }
}

/// Promise: after a rollback a silent node keeps its ENIs and their addresses, known or not, until it has reported (the control).
#[test]
fn a_silent_node_keeps_its_enis() {
    let mut world = World::new();
    world.done(Command::Recover(Recover {
        cluster: world.ledger.cluster().clone(),
        kind: berth_domain::row::RecoveryKind::RolledBack,
        revision_jump: 1 << 40,
        unknown_nodes: false,
    }));
    world.done(Command::NoteCloud(NoteCloud::TakeOver));
    let mut younger = there("eni-9");
    younger.primary = [10, 1, 0, 9].into();
    younger.secondary.clear();
    world.mark_as_made_now(&mut younger);
    let audit = Audit {
        orphans: [(younger.id.clone(), 0)].into(),
        enis: vec![younger],
        ..Audit::default()
    };
    let later = Header {
        ledger_time_ms: berth_domain::row::REPORTS_WITHIN_MS,
        wall_time_ms: 0,
    };
    for word in [Word::Timeout, Word::Report] {
        let node = world.node;
        let plan = Plan::Unassign {
            eni: world.eni,
            addresses: vec![ip(ADDRESSES[1])],
        };
        let commands = [
            Command::ConfirmNode(ConfirmNode {
                node,
                word,
                live: Vec::new(),
            }),
            Command::BeginJob(BeginJob { node, plan }),
        ];
        let applied = world.ledger.apply(&later, commands.map(proposal).into());
        assert!(!world.ledger.is_recovering());
        assert_eq!(applied.answers[1].result.is_ok(), word == Word::Report);
        assert_eq!(
            judge(&world.ledger, &audit).unused.is_empty(),
            word == Word::Timeout
        );
    }
}
