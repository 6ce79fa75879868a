mod failover;

use super::*;
use crate::sessions::{FenceReport, Times};
use berth_actors::ManualClock;
use berth_domain::Ledger;
use berth_domain::command::{Bind, BindClaim, Release};
use berth_domain::command::{
    Command, ExpireSession, FenceChange, Header, OpenSession, SetClusterVersion, SetFence,
    SetNodeEndpoint,
};
use berth_domain::id::*;
use berth_domain::row::{Announce, NodeEndpoint, Outside, Policy, TunnelledNetwork};
use berth_domain::version::V12;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{BesideFact, ClusterNetworkFact, WorkloadFact};
use berth_proto::v1::{FactsBegin, FactsReport, FactsSynced, NodeFact, PodAddresses, PodFact};
use berthd_replica::samples::{add, create_vswitch, ip, proposal, register_node};

/// Five nodes. The first is dead, and its terminating pod has the claim of a key.
struct Scene {
    outside: Outside,
    is_tunnelled: bool,
    beside_cidrs: Vec<String>,
    pod: PodFact,
    nodes: Vec<NodeFact>,
    /// Each agent's renewal; none = it is silent.
    reports: Vec<Option<FenceReport>>,
    /// How long the leader has served.
    served_s: u64,
    is_expired: bool,
    /// Somebody has confirmed that the pod is gone.
    is_released: bool,
    fencing: Fencing,
    /// The last number of each node's address.
    hosts: [u8; 5],
    /// How long ago the API server confirmed the facts.
    facts_age_ms: u64,
}

fn apply(ledger: &mut Ledger, command: Command) {
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: 0,
    };
    let applied = ledger.apply(&header, vec![proposal(command)]);
    applied.answers[0].result.clone().expect("done");
}

/// A node's machine id: 32 sevens for "n7".
fn machine_id(name: &str) -> String {
    name.trim_start_matches('n').repeat(32)
}

fn register_machine(name: &str, warm_target: u32) -> Command {
    let mut command = register_node(name, warm_target).command;
    if let Command::RegisterNode(register) = &mut command {
        register.identity = NodeIdentity::new(&machine_id(name)).expect("a name");
    }
    command
}

fn network(cidrs: Vec<String>) -> Report {
    let beside = BesideFact {
        cidrs,
        ..BesideFact::default()
    };
    Report::Workload(WorkloadFact {
        name: "ClusterNetwork/".into(),
        network: Some(ClusterNetworkFact {
            beside: Some(beside),
            ..ClusterNetworkFact::default()
        }),
        ..WorkloadFact::default()
    })
}

impl Scene {
    fn new() -> Self {
        let report = FenceReport {
            can_drop: true,
            probes: (0..5).map(|at| (format!("n{at}"), false)).collect(),
            ..FenceReport::default()
        };
        Self {
            outside: Outside::default(),
            is_tunnelled: true,
            beside_cidrs: Vec::new(),
            pod: PodFact {
                namespace: "web".into(),
                name: "c1".into(),
                uid: "uid-c1".into(),
                node: "n0".into(),
                owner: "Deployment/web".into(),
                addresses: Some(PodAddresses {
                    is_terminating: true,
                    ..PodAddresses::default()
                }),
                ..PodFact::default()
            },
            nodes: (0..5)
                .map(|at| NodeFact {
                    name: format!("n{at}"),
                    ready: at > 0,
                    ..NodeFact::default()
                })
                .collect(),
            reports: (0..5).map(|at| (at > 0).then(|| report.clone())).collect(),
            served_s: 25,
            is_expired: false,
            is_released: false,
            fencing: Fencing::Overlay,
            hosts: [1, 2, 3, 4, 5],
            facts_age_ms: 0,
        }
    }

    fn kill(&mut self, at: usize) {
        self.nodes[at].ready = false;
        self.reports[at] = None;
    }

    fn report(&mut self, at: usize) -> &mut FenceReport {
        self.reports[at].get_or_insert_default()
    }

    fn ledger(&self) -> Ledger {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        apply(
            &mut ledger,
            Command::SetClusterVersion(SetClusterVersion { to: V12 }),
        );
        let mut create = create_vswitch("a", "10.0.0.0/24", 0).command;
        if let Command::CreateVSwitch(create) = &mut create {
            create.overlay_fencing = self.fencing == Fencing::Overlay;
            create.lease = self.fencing == Fencing::Lease;
            create.outside = self.outside.clone();
        }
        apply(&mut ledger, create);
        for (fact, last) in self.nodes.iter().zip(self.hosts) {
            apply(&mut ledger, register_machine(&fact.name, 0));
            let node = ledger.nodes().last().expect("registered").id;
            let endpoint = NodeEndpoint {
                addresses: vec![[192, 0, 2, last].into()],
                vxlan_port: 4789,
                networks: Vec::new(),
                macs: Vec::new(),
                tunnel_epoch: None,
            };
            apply(
                &mut ledger,
                Command::SetNodeEndpoint(SetNodeEndpoint { node, endpoint }),
            );
            let boot = BootId::new("boot-1").expect("a name");
            apply(
                &mut ledger,
                Command::OpenSession(OpenSession {
                    node,
                    boot,
                    after: None,
                    fences: self.fencing == Fencing::Lease,
                    fenced: Revision(0),
                    long_lease: false,
                }),
            );
        }
        self.bind(&mut ledger);
        ledger
    }

    fn bind(&self, ledger: &mut Ledger) {
        let node = ledger.nodes().next().expect("one").id;
        let mut request = add("c1", "n0");
        request.pod.name = PodName::new(&self.pod.name).expect("a name");
        if self.is_tunnelled {
            let network = TunnelledNetwork {
                network: request.key.network.clone(),
                subnet: "10.0.0.0/24".parse().expect("a CIDR"),
            };
            let change = FenceChange::Tunnelled(vec![network]);
            apply(ledger, Command::SetFence(SetFence { node, change }));
        }
        let bind = Bind {
            key: request.key.into(),
            node,
            boot: request.boot,
            invoked_at_ms: 1,
            pod: request.pod,
            vswitch: ledger.vswitches().next().expect("one").id,
            eni: None,
            addresses: vec![ip("10.0.0.7")],
            claim: BindClaim::Key {
                key: ClaimKey::new("vip").expect("a key"),
                policy: Policy::Never,
            },
            parameters: [0; 16],
            session: ledger.session(node).map(|row| row.epoch),
            owners: None,
            machine: None,
        };
        let key = (*bind.key).clone();
        apply(ledger, Command::Bind(bind));
        if self.is_released {
            let generation = ledger.allocation(&key).expect("bound").generation;
            let release = Release {
                key: key.clone(),
                node,
                boot: BootId::new("boot-1").expect("a name"),
                invoked_at_ms: 1,
                generation: Some(generation),
                proof: berth_domain::command::Proof::Admin,
                pod_gone: false,
            };
            let change = FenceChange::Add {
                key,
                generation,
                by_overlay: false,
            };
            apply(ledger, Command::SetFence(SetFence { node, change }));
            apply(ledger, Command::Release(release));
        }
        if self.is_expired {
            let epoch = ledger.session(node).expect("open").epoch;
            apply(
                ledger,
                Command::ExpireSession(ExpireSession { node, epoch }),
            );
        }
    }

    fn verdict(self) -> Verdict {
        self.ask(|judge, ledger| {
            judge.verdict_for_awaited(ledger.allocations_unordered().next().expect("bound"), false)
        })
    }

    fn ask<T>(self, question: impl FnOnce(&Judge<'_>, &Ledger) -> T) -> T {
        let ledger = self.ledger();
        let clock = Arc::new(ManualClock::default());
        let sessions = Sessions::new(clock.clone(), Times::default());
        sessions.lead();
        let epochs = || ledger.sessions_from(NodeId(0)).map(|row| row.epoch);
        for _ in 0..self.served_s {
            sessions.take_expired(epochs());
            clock.advance(1_000);
        }
        for (epoch, report) in epochs().zip(self.reports) {
            if let Some(report) = report {
                sessions.extend(epoch).expect("open");
                sessions.report_fences(epoch, report.into());
            }
        }
        let facts = Facts::new(clock);
        facts.lead([]);
        let begin = FactsBegin {
            cluster: "one".into(),
            epoch: 1,
            age_ms: Some(self.facts_age_ms),
            ..FactsBegin::default()
        };
        let mut source = facts.begin(&begin).expect("begins");
        let reports = self
            .nodes
            .into_iter()
            .map(Report::Node)
            .chain([network(self.beside_cidrs)])
            .chain([Report::Pod(self.pod), Report::Synced(FactsSynced {})]);
        for (version, report) in (1..).zip(reports.map(Some)) {
            source
                .report(FactsReport { version, report })
                .expect("taken");
        }
        let judge = Judge::new(&ledger, &facts, &sessions);
        sessions.set_silent_nodes(judge.silent_nodes());
        question(&judge, &ledger)
    }
}

#[track_caller]
fn expect(words: &str, change: impl FnOnce(&mut Scene)) {
    let mut scene = Scene::new();
    change(&mut scene);
    let verdict = format!("{:?}", scene.verdict());
    assert!(verdict.contains(words), "{verdict}");
}

/// Promise: the overlay fences a pod only if every condition is met, and names the one that is not.
#[test]
fn each_condition_of_the_overlay_counts() {
    expect("Drop(", |_| {});
    expect("Drop(", |scene| scene.pod.gone = true);
    expect("Drop(", |scene| scene.kill(1));
    expect("is announced", |scene| {
        scene.outside.announce = Announce::Bgp
    });
    expect("not masqueraded", |scene| {
        scene.outside.masquerade = Some(false)
    });
    expect("exempts", |scene| {
        scene.outside.exempt = vec!["10.9.0.0/16".parse().expect("a CIDR")]
    });
    expect("in VXLAN only", |scene| scene.is_tunnelled = false);
    expect("virtual machine", |scene| {
        scene.pod.name = format!("{VM_POD_PREFIX}db")
    });
    expect("terminating or deleted", |scene| scene.pod.addresses = None);
    expect("n0 as unreachable", |scene| scene.nodes[0].ready = true);
    expect("n0 as unreachable", |scene| {
        scene.nodes[0].reports_not_ready = true
    });
    expect("agent of node n0", |scene| scene.report(0).can_drop = true);
    expect("agent of node n0", |scene| scene.served_s = 0);
    expect("probes of node n3", |scene| {
        scene.report(3).probes = [("n0".into(), true)].into()
    });
    expect("n3 has not probed", |scene| scene.report(3).probes.clear());
    expect("n3 does not use VXLAN", |scene| {
        scene.report(3).can_drop = false
    });
    expect("n3 has no running agent", |scene| scene.reports[3] = None);
    expect("n1 answers the probes", |scene| {
        scene.kill(1);
        scene.report(2).probes.insert("n1".into(), true);
    });
    expect("no majority", |scene| (1..3).for_each(|at| scene.kill(at)));
}

/// Promise: an open session vetoes a taint and a deleted Node, also under a leader that has heard no agent. An expired one does not.
#[test]
fn an_open_session_has_a_veto() {
    for (is_expired, verdict) in [(false, "Vetoed("), (true, "Gone(")] {
        for is_tainted in [false, true] {
            expect(verdict, |scene| {
                scene.served_s = 0;
                if is_expired {
                    scene.fencing = Fencing::Manual;
                } else {
                    scene.reports.fill(None);
                }
                scene.is_expired = is_expired;
                scene.nodes[0].out_of_service = is_tainted;
                scene.nodes[0].gone = !is_tainted;
                scene.pod.gone = !is_tainted;
            });
        }
    }
}

/// Promise: a fence outlives a snapshot and a new registration, and cannot be removed while its bind lasts.
#[test]
fn a_fence_is_never_taken_back() {
    let mut ledger = Scene::new().ledger();
    let row = Allocation::clone(ledger.allocations_unordered().next().expect("bound"));
    let Allocation {
        node, generation, ..
    } = row;
    let add = |generation| FenceChange::Add {
        key: (*row.key).clone(),
        generation,
        by_overlay: true,
    };
    for change in [
        add(Generation(1)),
        add(generation),
        add(generation),
        FenceChange::Remove(generation),
    ] {
        apply(&mut ledger, Command::SetFence(SetFence { node, change }));
    }
    apply(&mut ledger, register_machine("n0", 3));
    let restored = Ledger::from_records(ledger.records()).expect("whole");
    let fenced = restored.node(node).expect("there").fences.by_overlay();
    assert!(fenced.map(|bind| bind.generation).eq([generation]));
}
