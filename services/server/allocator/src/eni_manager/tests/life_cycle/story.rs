//! One pod and its claim, with a kubelet, an API server and an operator that the test plays.

use super::{Case, Event, Owner, Way, cloud};
use crate::claims::{Inputs, Kind, Sweep, warnings};
use crate::eni_manager::tests::pools::pooled_in;
use crate::eni_manager::tests::world::{Play, told};
use crate::release_policy;
use berth_domain::Ledger;
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::*;
use berth_domain::version::{ClusterVersion, V12};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_facts::Session;
use berthd_replica::request::Allocate;
use berthd_replica::samples::*;
use std::net::IpAddr;
use std::sync::Arc;

pub struct Story {
    pub play: Play,
    pub case: Case,
    pub pod: &'static str,
    pub past: Vec<Event>,
    /// The address that is named, and from the pod's start on its claim's.
    address: IpAddr,
    vswitch: VSwitchId,
    /// None = the operator is down.
    operator: Option<Session>,
    sweep: Sweep,
}

impl Story {
    /// Everything up to the pod's ADD.
    pub fn new(case: Case) -> Self {
        Self::at_version(case, V12)
    }

    /// Starts the story at an older cluster version. The case must have no pool.
    pub fn at_version(case: Case, version: ClusterVersion) -> Self {
        let (play, address) = match case.mode {
            Some(mode) => (pooled_in(mode, 3), ip("10.2.0.9")),
            None => (Play::at_version(version), ip("10.0.0.9")),
        };
        let mut story = Self {
            vswitch: play.view.vswitch_of(address).expect("there").id,
            address,
            play,
            case,
            pod: "db-0",
            past: Vec::new(),
            operator: None,
            sweep: Sweep::default(),
        };
        story.open_session();
        let ClaimName {
            cluster, namespace, ..
        } = claim_name("db-0");
        match case.way {
            Way::Command | Way::IpClaim => story.apply(Command::CreateClaim(story.create())),
            Way::Rule => story.apply(Command::SetPodNetworking(SetPodNetworking {
                name: PodNetworkingName::new("db").expect("a name"),
                spec: PodNetworkingSpec {
                    selector: PodSelector {
                        pods: LabelSelector::parse("app=db").ok(),
                        ..PodSelector::default()
                    },
                    allocation: AllocationType::Fixed(case.policy),
                    ..PodNetworkingSpec::default()
                },
            })),
            Way::Template => story.apply(Command::SetClaimTemplate(SetClaimTemplate {
                template: ClaimTemplate {
                    name: ClaimTemplateName {
                        cluster,
                        namespace,
                        name: TemplateName::new("db").expect("a name"),
                    },
                    workload: WorkloadName::new(&story.owner()).expect("a name"),
                    vswitch: story.vswitch,
                    slots: 1,
                    overflow: Overflow::Wait,
                    policy: case.policy,
                    security_groups: Vec::new(),
                    selector: None,
                    ranges: Vec::new(),
                },
                addresses: vec![story.address],
                adopted: Vec::new(),
            })),
            _ => {}
        }
        story.elect();
        story
    }

    /// The pod starts, and holds its claim.
    pub fn start(&mut self) {
        let mut add = self.request();
        if self.case.way == Way::Import {
            let adopt = Adopt {
                key: add.key.into(),
                node: add.node,
                pod: add.pod,
                addresses: vec![self.address],
                boot: None,
            };
            let steps = vec![
                ImportStep::Adopt(adopt),
                ImportStep::CreateClaim(self.create()),
            ];
            return self.apply(Command::Import(Import { steps }));
        }
        add.annotations = Some(self.annotations().into_iter().collect());
        let answer = if self.case.mode.is_some() {
            Some(cloud::serve(&mut self.play, &add))
        } else {
            let mut answer = self.play.add(add);
            for (number, ..) in self.play.asks() {
                self.play.grant(number, &[&self.address.to_string()]);
            }
            self.play.settle();
            told(&mut answer)
        };
        let Some(Ok(given)) = answer else {
            panic!("{:?}: {answer:?}", self.case);
        };
        let address = given.allocation.addresses[0];
        if let Way::NamedAddress | Way::Template | Way::IpClaim | Way::Command = self.case.way {
            assert_eq!(address, self.address, "{:?}", self.case);
        }
        self.address = address;
        if self.case.way == Way::CommandForRunningPod {
            self.apply(Command::CreateClaim(self.create()));
        }
    }

    /// The ledger goes back to the backup, and the nodes report before the operator does.
    pub fn restore(&mut self, backup: Ledger) {
        let row = self.play.ledger.holder(self.address).expect("bound");
        let name = self.claim().name.clone();
        let mut live = Live::from(&**row);
        live.bind = Some(ReportedBind {
            generation: row.generation,
            policy: if name.has_owner() {
                Policy::Delete
            } else {
                Policy::Never
            },
            claim: Some(name),
            is_standby: false,
            subnets: Vec::new(),
        });
        self.play.ledger = backup;
        self.play.elect();
        self.begin_recovery();
        let nodes: Vec<NodeId> = self.play.ledger.nodes().map(|node| node.id).collect();
        for node in nodes {
            let live = Vec::from_iter((node == self.play.node).then(|| live.clone()));
            self.apply(Command::ConfirmNode(ConfirmNode {
                node,
                word: Word::Report,
                live,
            }));
        }
        self.open_session();
        self.elect();
    }

    pub fn begin_recovery(&mut self) {
        self.apply(Command::Recover(Recover {
            cluster: ClusterId::new("restored").expect("a name"),
            kind: RecoveryKind::Restored,
            revision_jump: JUMP_MIN,
            unknown_nodes: false,
        }));
    }

    /// A new leader, to which the operator sends its list.
    pub fn elect(&mut self) {
        self.play.elect();
        self.sweep = Sweep::default();
        self.operator = Some(self.play.begin_facts());
        self.report();
        self.say(Report::Synced(v1::FactsSynced {}));
    }

    pub fn happen(&mut self, event: Event) {
        self.play.clock.advance(1);
        self.past.push(event);
        match event {
            Event::Del => {
                let mut request = del("c1", "n1");
                request.link_gone = self
                    .play
                    .ledger
                    .open_session(self.play.node)
                    .map(|row| row.epoch);
                drop(self.play.del(request));
                assert_eq!(self.play.settle(), ["release"]);
            }
            Event::Terminated | Event::Deleted => self.report(),
            Event::OutageBegins => self.operator = None,
            Event::OutageEnds => self.elect(),
        }
    }

    /// The leader keeps house for at least so long. Whether the claim is still there.
    pub fn pass(&mut self, ms: u64) -> bool {
        // Only a TTL needs a look in every minute.
        let step_ms = match self.case.policy {
            Policy::Ttl { .. } => 55_000,
            _ => 180_000,
        };
        for _ in 0..ms.div_ceil(step_ms) {
            self.play.clock.advance(step_ms);
            self.say(Report::Heartbeat(v1::FactsHeartbeat::default()));
            let ledger_ms = self.play.now_ms();
            if self
                .play
                .ledger
                .next_due_ms()
                .is_some_and(|due_ms| due_ms <= ledger_ms)
            {
                self.apply(Command::Expire(Expire { limit: 100 }));
            }
            let inputs = Inputs {
                view: &self.play.view,
                facts: &self.play.facts,
                ledger_ms,
            };
            for due in self.sweep.advance(&inputs) {
                self.apply(due.command);
            }
        }
        self.play.ledger.claim_with(self.address).is_some()
    }

    pub fn claim(&self) -> Arc<Claim> {
        let claim = self.play.ledger.claim_with(self.address);
        claim
            .unwrap_or_else(|| panic!("{:?} has no claim", self.case))
            .clone()
    }

    pub fn warning(&self) -> Option<Kind> {
        warnings(&self.play.ledger, &self.play.facts)
            .pop()
            .map(|one| one.kind)
    }

    pub fn apply(&mut self, command: Command) {
        let answer = self.play.apply(command);
        assert!(answer.result.is_ok(), "{:?}: {answer:?}", self.case);
    }

    fn open_session(&mut self) {
        if self.case.has_agent {
            let node = self.play.node;
            let after = self.play.ledger.session(node).map(|row| row.epoch);
            self.apply(Command::OpenSession(OpenSession {
                node,
                boot: boot(),
                after,
                fences: false,
                fenced: Revision(0),
                long_lease: false,
            }));
        }
    }

    fn request(&self) -> Allocate {
        add_pod("c1", "n1", self.pod)
    }

    fn create(&self) -> CreateClaim {
        CreateClaim {
            name: claim_name(self.pod),
            vswitch: self.vswitch,
            addresses: vec![self.address],
            policy: self.case.policy,
            security_groups: Vec::new(),
        }
    }

    fn owner(&self) -> String {
        match self.case.owner {
            Owner::Nobody => String::new(),
            kind => format!("{kind:?}/db"),
        }
    }

    fn annotations(&self) -> Vec<(String, String)> {
        let policy = release_policy::text(self.case.policy).replace("never", "keep");
        let policy = ("berth.io/static-address".into(), policy);
        match self.case.way {
            Way::Annotation => vec![policy],
            Way::NamedAddress => vec![
                policy,
                ("berth.io/address".into(), self.address.to_string()),
            ],
            Way::Key => vec![policy, ("berth.io/claim".into(), "vip".into())],
            _ => Vec::new(),
        }
    }

    /// The pod and its owners, as they are now.
    fn report(&mut self) {
        let gone = self.past.contains(&Event::Deleted);
        let uid = self.request().pod.uid.to_string();
        let ipam_claim = (self.case.way == Way::IpamClaim).then(|| ("eth0".into(), "db".into()));
        self.say(Report::Pod(v1::PodFact {
            namespace: "web".into(),
            name: self.pod.into(),
            uid: uid.clone(),
            owner: self.owner(),
            labels: [("app".into(), "db".into())].into(),
            annotations: self.annotations().into_iter().collect(),
            ipam_claims: ipam_claim.into_iter().collect(),
            no_address: self.past.contains(&Event::Terminated),
            gone,
            ..v1::PodFact::default()
        }));
        let object = |name| v1::WorkloadFact {
            namespace: "web".into(),
            name,
            ..Default::default()
        };
        match self.case.owner {
            Owner::StatefulSet | Owner::Deployment => {
                self.say(Report::Workload(v1::WorkloadFact {
                    replicas: u32::from(!gone),
                    ..object(self.owner())
                }));
            }
            Owner::VirtualMachineInstance => {
                self.report_kind("VirtualMachine/");
                self.report_kind("VirtualMachineInstance/");
                let instance = Some(v1::VmInstanceFact {
                    pod_uids: vec![uid],
                    ..Default::default()
                });
                self.say(Report::Workload(v1::WorkloadFact {
                    instance,
                    gone,
                    ..object(self.owner())
                }));
            }
            Owner::Nobody | Owner::Job => {}
        }
        if self.case.way == Way::IpamClaim {
            self.report_kind("IPAMClaim/");
            let ipam_claim = Some(v1::IpamClaimFact {
                network: "net".into(),
                ..Default::default()
            });
            self.say(Report::Workload(v1::WorkloadFact {
                ipam_claim,
                gone,
                ..object("IPAMClaim/db".into())
            }));
        }
    }

    /// The facts have all objects of this kind.
    fn report_kind(&mut self, kind: &str) {
        self.say(Report::Workload(v1::WorkloadFact {
            name: kind.into(),
            ..Default::default()
        }));
    }

    fn say(&mut self, report: Report) {
        if let Some(session) = &mut self.operator {
            self.play.say(session, report);
        }
    }
}

pub fn claim_name(pod: &str) -> ClaimName {
    let add = add(pod, "n1");
    ClaimName::of_pod(add.key.cluster, add.pod.namespace, add.pod.name)
}
