//! A ledger and its audit, without a server.

use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::invariant;
use berth_domain::row::{Announce, Outside};
use berth_domain::version::V12;
use berthd_facts::audit::{Audit, Kind, PodKey, Sighting};
use berthd_facts::{PodFact, PodNode, PodTemplate};
use std::net::IpAddr;
use std::sync::Arc;

/// The parts of a pod's state in Kubernetes that the audit reads.
#[derive(Clone, Debug)]
pub struct PodReport {
    pub node: NodeName,
    pub status: Vec<IpAddr>,
    pub annotated: Vec<IpAddr>,
    pub is_terminating: bool,
    pub has_own_kernel: bool,
}

pub struct World {
    pub ledger: Ledger,
    pub audit: Audit,
    pub now_ms: u64,
}

pub fn node(number: u32) -> NodeName {
    NodeName::new(&format!("worker-{number}")).expect("a name")
}

pub fn pod(name: &str) -> PodKey {
    PodKey {
        cluster: ClusterName::new("main").expect("a name"),
        namespace: Namespace::new("shop").expect("a name"),
        name: PodName::new(name).expect("a name"),
    }
}

pub fn status(node_number: u32, address: IpAddr) -> PodReport {
    PodReport {
        node: node(node_number),
        status: vec![address],
        annotated: Vec::new(),
        is_terminating: false,
        has_own_kernel: false,
    }
}

pub fn seen(address: IpAddr, sandbox: u64, kind: Kind) -> Sighting {
    Sighting {
        address,
        sandbox,
        kind,
        user: format!("sandbox {sandbox}"),
    }
}

impl World {
    /// With "worker-1" and so on, each with an agent.
    pub fn new(cidr: &str, nodes: u32) -> Self {
        let ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let mut world = Self {
            ledger,
            audit: Audit::default(),
            now_ms: 1,
        };
        world.apply(Command::SetClusterVersion(SetClusterVersion { to: V12 }));
        world.create_vswitch("pods", cidr);
        for number in 1..=nodes {
            world.apply(Command::RegisterNode(RegisterNode {
                name: node(number),
                identity: NodeIdentity::new(&format!("machine-{number}")).expect("a name"),
                zone: Zone::new("").expect("a name"),
                instance_type: InstanceType::new("").expect("a name"),
                eni_slots: 0,
                addresses_per_eni: 0,
                warm_target: 0,
                pool: None,
                joined: false,
            }));
            world.apply(Command::OpenSession(OpenSession {
                node: world.node_id(number),
                boot: BootId::new(&format!("boot-{number}")).expect("a name"),
                after: None,
                fences: false,
                fenced: Revision(0),
                long_lease: false,
            }));
        }
        world
    }

    pub fn report_pod(&mut self, key: PodKey, report: Option<PodReport>) {
        let fact = report.map(|report| {
            let unconfined = report.has_own_kernel.then(|| "virtual machine".to_owned());
            Arc::new(PodFact {
                node: Arc::new(PodNode::new(report.node.as_str())),
                template: Arc::new(PodTemplate {
                    unconfined: unconfined.unwrap_or_default(),
                    ..PodTemplate::default()
                }),
                addresses: report.status.into(),
                annotated_addresses: report.annotated.into(),
                is_terminating: report.is_terminating,
                ..PodFact::default()
            })
        });
        self.audit.report_pod(key, fact);
    }

    pub fn node_id(&self, number: u32) -> NodeId {
        self.ledger.node_named(&node(number)).expect("a node").id
    }

    pub fn create_vswitch(&mut self, name: &str, cidr: &str) {
        self.create_announced(name, cidr, Announce::None);
    }

    pub fn create_announced(&mut self, name: &str, cidr: &str, announce: Announce) {
        let subnet = Subnet {
            cidr: cidr.parse().expect("a CIDR"),
            gateway: None,
        };
        self.apply(Command::CreateVSwitch(CreateVSwitch {
            name: VSwitchName::new(name).expect("a name"),
            zone: Zone::new("").expect("a name"),
            ipv4: cidr.contains('.').then_some(subnet),
            ipv6: cidr.contains(':').then_some(subnet),
            exclusions: Vec::new(),
            cooling_ms: 30_000,
            kind: NetworkKind::Routed,
            cloud: None,
            lease: false,
            overlay_fencing: false,
            outside: Outside {
                announce,
                ..Outside::default()
            },
        }));
    }

    /// As an import does.
    pub fn bind(&mut self, name: &str, node_number: u32, address: IpAddr) {
        let PodKey {
            cluster,
            namespace,
            name,
        } = pod(name);
        let key = AttachmentKey {
            cluster,
            network: NetworkName::new("pods").expect("a name"),
            container: ContainerId::new(name.as_str()).expect("a name"),
            interface: InterfaceName::new("eth0").expect("a name"),
        };
        let pod = PodIdentity {
            uid: PodUid::new(name.as_str()).expect("a name"),
            namespace,
            name,
        };
        self.apply(Command::Adopt(Adopt {
            boot: None,
            key: key.into(),
            node: node(node_number),
            pod,
            addresses: vec![address],
        }));
    }

    pub fn apply(&mut self, command: Command) {
        let proposal = Proposal {
            principal: Principal::new("test").expect("a name"),
            request_id: RequestId::new("").expect("allowed"),
            trace_id: None,
            reason: Reason::new("").expect("allowed"),
            facts: None,
            command,
        };
        let header = Header {
            ledger_time_ms: self.now_ms,
            wall_time_ms: self.now_ms,
        };
        let applied = self.ledger.apply(&header, vec![proposal]);
        assert!(applied.answers[0].result.is_ok(), "{:?}", applied.answers);
        for group in &applied.groups {
            self.audit.report_ledger_change(group);
            assert_eq!(
                invariant::steps_allowed(group).and(invariant::cooling_period_respected(group)),
                Ok(())
            );
        }
    }

    /// One second's round; how many commands it wrote.
    pub fn round(&mut self) -> usize {
        self.now_ms += 1_000;
        let commands = self
            .audit
            .compare(&self.ledger.clone(), self.now_ms)
            .commands;
        let count = commands.len();
        commands.into_iter().for_each(|command| self.apply(command));
        count
    }
}
