mod recovery;

use super::*;
use crate::router::sessions::{node_cleanup_commands, release_for_dead_node};
use crate::sessions::Times;
use berth_actors::ManualClock;
use berth_domain::command::{
    self, Bind, BindClaim, Command, ExpireSession, Header, OpenSession, Release, SetClusterVersion,
    Stock,
};
use berth_domain::id::*;
use berth_domain::outcome::Outcome;
use berth_domain::row::NodeEndpoint;
use berth_domain::version::V12;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_facts::Session;
use berthd_replica::samples::{add, create_vswitch, ip, proposal, register_node};

/// Node n1 with a pod, bound in boot-1, and facts that name both.
struct World {
    ledger: Ledger,
    evidence: Evidence,
    session: Session,
    version: u64,
    clock: Arc<ManualClock>,
    orphans: Orphans,
    /// Its facts are heard of.
    is_told: bool,
    heartbeat: v1::FactsHeartbeat,
}

fn boot(name: &str) -> BootId {
    BootId::new(name).expect("a name")
}

fn pod(uid: &str, gone: bool) -> Report {
    Report::Pod(v1::PodFact {
        namespace: "web".into(),
        name: "c1".into(),
        uid: uid.into(),
        node: "n1".into(),
        gone,
        ..v1::PodFact::default()
    })
}

fn node(gone: bool, ready: bool, boot_id: &str) -> Report {
    Report::Node(v1::NodeFact {
        name: "n1".into(),
        gone,
        ready,
        boot_id: boot_id.into(),
        ..v1::NodeFact::default()
    })
}

impl World {
    fn new() -> Self {
        Self::on_machine(None)
    }

    /// The same, with a machine ID in the pod's allocation.
    fn on_machine(machine: Option<MachineId>) -> Self {
        let clock = Arc::new(ManualClock::default());
        let facts = Facts::new(clock.clone());
        facts.lead([]);
        let sessions = Sessions::new(clock.clone(), Times::default());
        sessions.lead();
        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "test".into(),
            epoch: 1,
            ..v1::FactsBegin::default()
        };
        let session = facts.begin(&begin).expect("begins");
        let mut world = Self {
            ledger: Ledger::new(ClusterId::new("test").expect("a name")),
            evidence: Evidence { facts, sessions },
            session,
            version: 0,
            clock,
            orphans: Orphans::default(),
            is_told: true,
            heartbeat: v1::FactsHeartbeat::default(),
        };
        let raise = SetClusterVersion { to: V12 };
        world.apply(Command::SetClusterVersion(raise));
        world.apply(create_vswitch("a", "10.0.0.0/24", 1_000).command);
        world.apply(register_node("n1", 0).command);
        let request = add("c1", "n1");
        let vswitch = world.ledger.vswitches().next().expect("one").id;
        world.apply(Command::Bind(Bind {
            key: request.key.into(),
            node: world.node(),
            boot: boot("boot-1"),
            invoked_at_ms: 1,
            pod: request.pod,
            vswitch,
            eni: None,
            addresses: vec![ip("10.0.0.1")],
            claim: BindClaim::None,
            parameters: [0; 16],
            session: None,
            owners: None,
            machine,
        }));
        for report in [node(false, true, ""), pod("uid-c1", false)] {
            world.say(report);
        }
        world.say(Report::Synced(v1::FactsSynced {}));
        world
    }

    fn node(&self) -> NodeId {
        self.ledger.nodes().next().expect("one").id
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.propose(proposal(command))
    }

    fn propose(&mut self, proposal: command::Proposal) -> Outcome {
        let header = Header {
            ledger_time_ms: 0,
            wall_time_ms: 0,
        };
        let applied = self.ledger.apply(&header, vec![proposal]);
        let changes = applied.groups.iter().flat_map(|group| &group.changes);
        changes.for_each(|change| self.orphans.observe(change));
        applied.answers[0].result.clone().expect("done")
    }

    fn say(&mut self, report: Report) {
        self.version += 1;
        let report = v1::FactsReport {
            version: self.version,
            report: Some(report),
        };
        self.session.report(report).expect("taken");
    }

    /// A runtime asks, just after its machine has started.
    fn hears(&self, boot_id: &str) {
        let sessions = &self.evidence.sessions;
        let node = self.ledger.nodes().next().expect("one");
        let call = crate::sessions::Call {
            boot: &boot(boot_id),
            uptime_ms: 1,
        };
        sessions.record_runtime_call(node.id);
        sessions.record_boot(node, call, std::iter::empty(), 0);
    }

    /// Looks each second; after how many the pod's address is free, up to five minutes.
    fn free_after_s(&mut self) -> Option<u64> {
        self.free_after_s_within(300)
    }

    fn free_after_s_within(&mut self, seconds: u64) -> Option<u64> {
        (0..seconds).find(|_| !self.looks().is_empty())
    }

    /// A second later.
    fn looks(&mut self) -> Vec<Suspect> {
        self.clock.advance(1_000);
        // The leader looks at sessions too, and so its time goes on.
        assert!(
            self.evidence
                .sessions
                .take_expired(std::iter::empty())
                .is_empty()
        );
        if self.is_told {
            self.say(Report::Heartbeat(self.heartbeat));
        }
        let seen = self.evidence.scan(&self.ledger, self.orphans.start_scan());
        let now_ms = self.evidence.sessions.served_ms().expect("it leads");
        self.orphans.take(seen, now_ms)
    }

    fn open(&mut self, boot_id: &str) -> SessionEpoch {
        let open = OpenSession {
            node: self.node(),
            boot: boot(boot_id),
            after: None,
            fences: false,
            fenced: Revision(0),
            long_lease: false,
        };
        match self.apply(Command::OpenSession(open)) {
            Outcome::Session(epoch) => epoch,
            other => panic!("{other:?}"),
        }
    }
}

/// Promise: a pod that is there keeps its address, whatever its node's runtime asks for meanwhile.
#[test]
fn who_lives_stays() {
    let mut world = World::new();
    world.hears("boot-1");
    assert_eq!(world.free_after_s(), None);
}

/// Promise: another boot of the node ends what an older one had, without agent and facts, within a quarter of a minute; where the old boot goes on to
/// speak two machines have one name, and nobody loses anything.
#[test]
fn another_boot_ends_what_was_there() {
    let mut world = World::new();
    world.is_told = false;
    world.hears("boot-1");
    world.clock.advance(1_000);
    world.hears("boot-2");
    let after_s = world.free_after_s().expect("it is free");
    assert!((8..15).contains(&after_s), "{after_s}");

    let mut world = World::new();
    for name in ["boot-1", "boot-2", "boot-1"] {
        world.hears(name);
        world.clock.advance(1_000);
    }
    assert_eq!(world.free_after_s(), None);
}

/// Promise: the Node object's boot is a proof by itself, and where it is still the old one there is none.
#[test]
fn the_kubelet_says_its_boot() {
    let mut world = World::new();
    world.say(node(false, true, "boot-2"));
    assert!(world.free_after_s().is_some_and(|after_s| after_s >= 59));

    let mut world = World::new();
    world.say(node(false, true, "boot-1"));
    world.hears("boot-1");
    world.clock.advance(1_000);
    world.hears("boot-2");
    assert_eq!(world.free_after_s(), None);
}

/// Promise: another machine's kubelet frees a pod's address only if it has the old machine's IP
/// address, or if the Node and the pod were deleted. That also holds for a leader that never saw
/// the old machine, except that it cannot compare the IP addresses.
#[test]
fn a_namesake_needs_the_old_address_or_a_new_node() {
    let kubelet = |machine: &str, boot_id: &str, uid: &str, address: &str| {
        Report::Node(v1::NodeFact {
            name: "n1".into(),
            uid: uid.into(),
            ready: true,
            boot_id: boot_id.into(),
            machine_id: machine.repeat(32),
            addresses: vec![address.into()],
            ..v1::NodeFact::default()
        })
    };
    for (has_seen_old, address) in [
        (true, "192.0.2.1"),
        (true, "192.0.2.2"),
        (false, "192.0.2.1"),
    ] {
        let mut world = World::on_machine(MachineId::new(&"a".repeat(32)).ok());
        if has_seen_old {
            world.say(kubelet("a", "boot-1", "first", "192.0.2.1"));
            assert_eq!(world.free_after_s_within(1), None);
        }
        world.say(kubelet("b", "boot-2", "first", address));
        if has_seen_old && address == "192.0.2.1" {
            assert!(world.free_after_s().is_some_and(|after_s| after_s >= 59));
            continue;
        }
        assert_eq!(world.free_after_s(), None);
        world.say(kubelet("b", "boot-2", "second", address));
        assert_eq!(world.free_after_s(), None, "the pod still exists");
        world.say(pod("uid-c1", true));
        assert!(world.free_after_s().is_some());
    }
}

/// Promise: neither the calls nor the kubelet of a boot at another IP address free the old boot's
/// addresses, even under a leader that never saw the old boot. Control: at the old IP address,
/// either one frees them.
#[test]
fn a_clone_ends_nothing() {
    for (address, is_reboot) in [("192.0.2.2", false), ("192.0.2.1", true)] {
        for is_kubelet in [false, true] {
            let mut world = World::new();
            let to = berth_domain::version::V13;
            world.apply(Command::SetClusterVersion(SetClusterVersion { to }));
            let calls = [("boot-1", "192.0.2.1"), ("boot-2", address)];
            for (boot_id, address) in &calls[..if is_kubelet { 1 } else { 2 }] {
                world.apply(Command::NoteBoot(command::NoteBoot {
                    node: world.node(),
                    boot: boot(boot_id),
                    address: ip(address),
                }));
            }
            if is_kubelet {
                world.say(Report::Node(v1::NodeFact {
                    name: "n1".into(),
                    ready: true,
                    boot_id: "boot-2".into(),
                    addresses: vec![address.into()],
                    ..v1::NodeFact::default()
                }));
            } else {
                world.hears("boot-2");
                world.clock.advance(6_000);
                world.hears("boot-2");
            }
            assert_eq!(
                world.free_after_s().is_some(),
                is_reboot,
                "{address} {is_kubelet}"
            );
        }
    }
}

/// Promise: a deleted node's addresses are free soon after its pods are gone too; while its agent is heard of they are not, because the machine
/// lives.
#[test]
fn a_deleted_node_gives_back() {
    let gone = |world: &mut World| {
        world.say(pod("uid-c1", true));
        world.say(node(true, false, ""));
    };
    let mut world = World::new();
    gone(&mut world);
    assert!(world.free_after_s().is_some_and(|after_s| after_s < 60));

    let mut world = World::new();
    let epoch = world.open("boot-1");
    gone(&mut world);
    assert_eq!(world.free_after_s(), None);
    let node = world.node();
    world.apply(Command::ExpireSession(ExpireSession { node, epoch }));
    assert_eq!(world.free_after_s(), Some(0), "the rest was seen already");
}

/// Promise: a deleted node without an agent keeps its addresses while its certificate keeps it from speaking.
#[test]
fn a_locked_out_node_gives_nothing_back() {
    let mut world = World::new();
    world.say(pod("uid-c1", true));
    world.say(node(true, false, ""));
    let locked_out = [(world.node(), None)];
    world.evidence.sessions.lock_out(locked_out.into());
    assert_eq!(world.free_after_s(), None);
    world.evidence.sessions.lock_out(BTreeMap::new());
    assert!(world.free_after_s().is_some(), "the control");
}

/// Promise: a pod that Kubernetes has deleted has ended if its kubelet is heard of all the while, and is not known to have otherwise; nor if its node's
/// agent can be asked.
#[test]
fn a_deleted_pod_has_ended_by_its_kubelet() {
    let mut world = World::new();
    world.say(pod("uid-c1", true));
    let after_s = world.free_after_s().expect("it is free");
    assert!((85..100).contains(&after_s), "{after_s}");

    let mut silent = World::new();
    silent.say(pod("uid-c1", true));
    silent.say(node(false, false, ""));
    assert_eq!(silent.free_after_s(), None);

    let mut asked = World::new();
    asked.say(pod("uid-c1", true));
    asked.open("boot-1");
    assert_eq!(asked.free_after_s(), None);
}

/// Promise: what a deleted node kept warm is for others as soon as nobody is there any more; while its agent speaks it is not.
#[test]
fn a_deleted_node_keeps_nothing_warm() {
    let deserted_after_s = |is_spoken_for: bool| {
        let mut world = World::new();
        let (node, vswitch) = (
            world.node(),
            world.ledger.vswitches().next().expect("one").id,
        );
        let addresses = vec![ip("10.0.0.9")];
        let eni = None;
        world.apply(Command::Stock(Stock {
            vswitch,
            node,
            eni,
            addresses,
        }));
        let row = world
            .ledger
            .node_allocations(node)
            .next()
            .cloned()
            .expect("bound");
        world.apply(Command::Release(Release {
            key: (*row.key).clone(),
            node,
            boot: row.boot.clone(),
            invoked_at_ms: 9,
            generation: None,
            proof: command::Proof::Del,
            pod_gone: false,
        }));
        if is_spoken_for {
            world.open("boot-1");
        }
        world.say(self::node(true, false, ""));
        (0..300).find(|_| {
            assert_eq!(world.free_after_s_within(1), None);
            let now_ms = world.evidence.sessions.served_ms().expect("it leads");
            world.orphans.take_deserted(now_ms) == [node]
        })
    };
    assert!(deserted_after_s(false).is_some_and(|after_s: u64| after_s >= 99));
    assert_eq!(deserted_after_s(true), None);
}

/// Promise: a node that has joined by itself is forgotten soon after Kubernetes has deleted it; not while its agent speaks or a pod of it may live, nor if
/// somebody has registered it. Then it stays, without what it kept warm.
#[test]
fn a_deleted_node_is_forgotten() {
    let forgotten_after_s = |joined: bool, is_spoken_for: bool| {
        let mut world = World::new();
        let mut register = register_node("n1", 0).command;
        if let Command::RegisterNode(register) = &mut register {
            register.joined = joined;
        }
        world.apply(register);
        if is_spoken_for {
            world.open("boot-1");
        }
        world.say(pod("uid-c1", true));
        world.say(node(true, false, ""));
        (0..300).find(|_| {
            for gone in world.looks() {
                assert!(!is_spoken_for);
                let row = gone.allocation;
                world.apply(Command::Release(release_for_dead_node(
                    &row.key,
                    row.node,
                    row.generation,
                )));
            }
            let now_ms = world.evidence.sessions.served_ms().expect("it leads");
            for id in world.orphans.take_deserted(now_ms) {
                let row = world.ledger.node(id).expect("there").clone();
                for command in node_cleanup_commands(&row) {
                    world.apply(command);
                }
            }
            world.ledger.nodes().next().is_none()
        })
    };
    let after_s = forgotten_after_s(true, false);
    assert!(
        after_s.is_some_and(|after_s: u64| (100..200).contains(&after_s)),
        "{after_s:?}"
    );
    assert_eq!(forgotten_after_s(true, true), None);
    assert_eq!(forgotten_after_s(false, false), None);
}

/// Promise: a pod of the same name and another uid is no proof on the same node, where a static pod has two uids; elsewhere it is.
#[test]
fn a_static_pod_is_not_its_own_successor() {
    let mut world = World::new();
    world.say(pod("uid-c1", true));
    world.say(pod("uid-other", false));
    assert_eq!(world.free_after_s(), None);
    let Report::Pod(mut elsewhere) = pod("uid-other", false) else {
        unreachable!("it is one")
    };
    elsewhere.node = "n2".into();
    world.say(Report::Pod(elsewhere));
    assert!(world.free_after_s().is_some());
}

/// Promise: a deleted Node's address is withdrawn after 45 s of silence, while its pods still have theirs.
/// Negative controls: not while its Node exists, its agent renews, or its certificate keeps it from speaking.
#[test]
fn a_deleted_and_silent_node_loses_its_endpoint() {
    let mut world = World::new();
    world.apply(Command::SetNodeEndpoint(command::SetNodeEndpoint {
        node: world.node(),
        endpoint: NodeEndpoint {
            addresses: vec![ip("192.0.2.1")],
            vxlan_port: 4789,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: None,
        },
    }));
    let epoch = world.open("boot-1");
    let sessions = world.evidence.sessions.clone();
    let is_stale_after = |world: &mut World, silence_s| {
        sessions.extend(epoch).expect("it is open");
        assert_eq!(world.free_after_s_within(silence_s), None);
        let seen = world.evidence.scan(&world.ledger, ScanScope::default());
        !seen.stale_endpoints.is_empty()
    };
    assert!(!is_stale_after(&mut world, 60));
    world.say(node(true, false, ""));
    for _ in 0..3 {
        assert!(!is_stale_after(&mut world, 44));
    }
    assert!(is_stale_after(&mut world, 45));
    sessions.lock_out([(world.node(), Some(epoch))].into());
    assert!(!is_stale_after(&mut world, 60));
}

/// Promise: a node on which everything is in order is skipped, until the node or one of its pods
/// changes, or the reports from Kubernetes stop.
#[test]
fn an_unchanged_node_is_skipped() {
    let changes: [fn(&mut World); 5] = [
        |world| world.say(pod("uid-c1", true)),
        |world| world.say(node(false, true, "boot-2")),
        |world| world.say(node(true, false, "")),
        |world| world.clock.advance(30_001),
        |world| _ = world.open("boot-1"),
    ];
    for change in changes {
        let mut world = World::new();
        world.say(node(false, true, "boot-1"));
        let is_skipped = |world: &mut World| {
            assert!(world.looks().is_empty());
            world.orphans.settled.contains(&world.node())
        };
        assert!(is_skipped(&mut world) && is_skipped(&mut world));
        change(&mut world);
        let mut settled = world.orphans.start_scan().settled;
        world.evidence.unsettle_changed(&world.ledger, &mut settled);
        assert!(settled.is_empty());
    }
}
