//! A small world for tests: two nodes, a routed vSwitch 10.0.0.0/24, and short ways to say
//! commands. The world is at the newest cluster version, unless a test asks for an older one.

pub(crate) mod jobs;

use crate::Ledger;
use crate::address::{NetworkKind, Subnet};
use crate::command::*;
use crate::event::EventGroup;
use crate::id::*;
use crate::invariant;
use crate::ledger::Applied;
use crate::outcome::{Answer, Outcome, Refusal};
use crate::row::{AddressState, Allocation, Announce, BgpPeer, Outside, Policy};
use crate::version::{ClusterVersion, supported_versions};
use std::net::IpAddr;
use std::sync::Arc;

/// ms of ledger time that a released address of the test vSwitch rests.
pub(crate) const COOLING_MS: u64 = 30_000;

pub(crate) struct World {
    pub(crate) ledger: Ledger,
    pub(crate) now_ms: u64,
    /// The wall clock shows this much more than the ledger time.
    pub(crate) wall_offset_ms: u64,
    pub(crate) groups: Vec<EventGroup>,
    pub(crate) vswitch: VSwitchId,
    /// worker-1 and worker-2.
    pub(crate) nodes: [NodeId; 2],
}

/// The cluster version that a cluster of this release runs at.
pub(crate) fn newest() -> ClusterVersion {
    supported_versions().highest
}

pub(crate) fn name<T>(text: &str, make: fn(&str) -> Result<T, Error>) -> T {
    make(text).expect("a name")
}

pub(crate) fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

pub(crate) fn proposal(command: Command, request_id: &str) -> Proposal {
    Proposal {
        principal: name("local", Principal::new),
        request_id: name(request_id, RequestId::new),
        trace_id: None,
        reason: name("", Reason::new),
        facts: None,
        command,
    }
}

pub(crate) fn key(container: &str) -> AttachmentKey {
    AttachmentKey {
        cluster: name("default", ClusterName::new),
        network: name("pods", NetworkName::new),
        container: name(container, ContainerId::new),
        interface: name("eth0", InterfaceName::new),
    }
}

pub(crate) fn claim_name(pod: &str) -> ClaimName {
    ClaimName {
        cluster: name("default", ClusterName::new),
        namespace: name("default", Namespace::new),
        identity: ClaimIdentity::Pod(name(pod, PodName::new)),
    }
}

pub(crate) fn subnet(cidr: &str, gateway: Option<&str>) -> Option<Subnet> {
    let cidr = cidr.parse().expect("a cidr");
    let gateway = gateway.map(ip);
    Some(Subnet { cidr, gateway })
}

pub(crate) fn create_vswitch(
    text: &str,
    ipv4: Option<Subnet>,
    ipv6: Option<Subnet>,
) -> CreateVSwitch {
    CreateVSwitch {
        name: name(text, VSwitchName::new),
        zone: name("zone-a", Zone::new),
        ipv4,
        ipv6,
        exclusions: Vec::new(),
        cooling_ms: COOLING_MS,
        kind: NetworkKind::Routed,
        cloud: None,
        lease: false,
        overlay_fencing: false,
        outside: Default::default(),
    }
}

pub(crate) fn announced(announce: Announce) -> Outside {
    Outside {
        announce,
        ..Outside::default()
    }
}

/// Changes nothing else of the world's vSwitch.
pub(crate) fn set_vswitch(outside: Option<Outside>) -> SetVSwitch {
    SetVSwitch {
        name: name("vsw-a", VSwitchName::new),
        ipv4: subnet("10.0.0.0/24", None),
        ipv6: None,
        exclusions: Vec::new(),
        cooling_ms: COOLING_MS,
        lease: false,
        overlay_fencing: false,
        outside,
    }
}

pub(crate) fn bgp_peer(text: &str, address: &str) -> BgpPeer {
    BgpPeer::new(name(text, BgpPeerName::new), 64_512, 64_513, ip(address))
}

pub(crate) fn set_peer(peer: BgpPeer) -> Command {
    Command::SetBgpPeer(SetBgpPeer {
        peer: Arc::new(peer),
        keep_password: false,
    })
}

pub(crate) fn register_node(text: &str, identity: &str) -> RegisterNode {
    RegisterNode {
        name: name(text, NodeName::new),
        identity: name(identity, NodeIdentity::new),
        zone: name("zone-a", Zone::new),
        instance_type: name("", InstanceType::new),
        eni_slots: 0,
        addresses_per_eni: 0,
        warm_target: 0,
        pool: None,
        joined: false,
    }
}

// === impl World ===

impl World {
    /// A world at the newest cluster version.
    pub(crate) fn new() -> Self {
        Self::at(newest())
    }

    /// Creates a world whose cluster was founded at this version. Use it to test an old rule.
    pub(crate) fn at(version: ClusterVersion) -> Self {
        let mut world = Self {
            ledger: Ledger::new(name("test", ClusterId::new)),
            now_ms: 1_000,
            wall_offset_ms: 0,
            groups: Vec::new(),
            vswitch: VSwitchId(0),
            nodes: [NodeId(0); 2],
        };
        world.raise(version);
        world.vswitch = world.vswitch(create_vswitch("vsw-a", subnet("10.0.0.0/24", None), None));
        world.nodes = [1, 2].map(|n| {
            let node = register_node(&format!("worker-{n}"), &format!("i-{n}"));
            world.node(node)
        });
        world
    }

    /// Applies one command, and checks every rule, and that a server could restart from the result.
    pub(crate) fn apply(&mut self, command: Command) -> Answer {
        self.propose(proposal(command, ""))
    }

    pub(crate) fn propose(&mut self, proposal: Proposal) -> Answer {
        let header = Header {
            ledger_time_ms: self.now_ms,
            wall_time_ms: self.now_ms + self.wall_offset_ms,
        };
        let Applied {
            mut answers,
            groups,
        } = self.ledger.apply(&header, vec![proposal]);
        self.groups.extend(groups);
        assert_eq!(invariant::check_all(&self.ledger), []);
        Ledger::from_records(self.ledger.compact_records()).expect("its snapshot loads");
        answers.remove(0)
    }

    pub(crate) fn done(&mut self, command: Command) -> Outcome {
        self.apply(command).result.expect("not refused")
    }

    pub(crate) fn refused(&mut self, command: Command) -> Refusal {
        let before = self.ledger.revision();
        let refusal = self.apply(command).result.expect_err("refused");
        assert_eq!(
            self.ledger.revision(),
            before,
            "a refusal takes no revision"
        );
        refusal
    }

    pub(crate) fn vswitch(&mut self, command: CreateVSwitch) -> VSwitchId {
        match self.done(Command::CreateVSwitch(command)) {
            Outcome::VSwitch(id) => id,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn node(&mut self, command: RegisterNode) -> NodeId {
        match self.done(Command::RegisterNode(command)) {
            Outcome::Node(id) => id,
            other => panic!("{other:?}"),
        }
    }

    /// A dynamic ADD on worker-1, in boot-1, invoked now, of a pod of its own.
    pub(crate) fn add(&self, container: &str, address: &str) -> Bind {
        Bind {
            key: key(container).into(),
            node: self.nodes[0],
            boot: name("boot-1", BootId::new),
            invoked_at_ms: self.now_ms,
            pod: PodIdentity {
                namespace: name("default", Namespace::new),
                name: name(&format!("pod-{container}"), PodName::new),
                uid: name(&format!("uid-{container}"), PodUid::new),
            },
            vswitch: self.vswitch,
            eni: None,
            addresses: vec![ip(address)],
            claim: BindClaim::None,
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }
    }

    /// An ADD of the pod "web-0" that takes its claim, which has this address.
    pub(crate) fn add_static(&self, container: &str, address: &str) -> Bind {
        let mut bind = self.add(container, address);
        bind.pod.name = name("web-0", PodName::new);
        let claim = self
            .ledger
            .claim_named(&claim_name("web-0"))
            .expect("its claim");
        bind.claim = BindClaim::Existing(claim.id);
        bind
    }

    /// The DEL of a sandbox, in boot-1, invoked now.
    pub(crate) fn del(&self, container: &str) -> Release {
        Release {
            key: key(container),
            node: self.nodes[0],
            boot: name("boot-1", BootId::new),
            invoked_at_ms: self.now_ms,
            generation: None,
            proof: Proof::Del,
            pod_gone: false,
        }
    }

    pub(crate) fn bind(&mut self, bind: Bind) -> Arc<Allocation> {
        match self.done(Command::Bind(bind)) {
            Outcome::Bound {
                allocation,
                created: true,
            } => allocation,
            other => panic!("{other:?}"),
        }
    }

    /// Whether it released something.
    pub(crate) fn release(&mut self, release: Release) -> bool {
        match self.done(Command::Release(release)) {
            Outcome::Released { released } => released,
            other => panic!("{other:?}"),
        }
    }

    /// A claim of "web-0".
    pub(crate) fn claim(&mut self, address: &str, policy: Policy) -> ClaimId {
        let command = CreateClaim {
            name: claim_name("web-0"),
            vswitch: self.vswitch,
            addresses: vec![ip(address)],
            policy,
            security_groups: Vec::new(),
        };
        match self.done(Command::CreateClaim(command)) {
            Outcome::Claim { id, .. } => id,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn announce(&mut self, announce: Announce) {
        self.done(Command::SetVSwitch(set_vswitch(Some(announced(announce)))));
    }

    /// Raises the cluster version, unless the world has already reached `to`.
    pub(crate) fn raise(&mut self, to: ClusterVersion) {
        if to > self.ledger.version() {
            self.done(Command::SetClusterVersion(SetClusterVersion { to }));
        }
    }

    /// The session of a node's agent, opened or gone on with; it has fenced what it was told of at
    /// `fenced`.
    pub(crate) fn open(&mut self, node: NodeId, boot: &str, fenced: Revision) -> SessionEpoch {
        let command = OpenSession {
            node,
            boot: name(boot, BootId::new),
            after: self.ledger.last_session(node).map(|row| row.epoch),
            fences: true,
            fenced,
            long_lease: false,
        };
        match self.done(Command::OpenSession(command)) {
            Outcome::Session(epoch) => epoch,
            other => panic!("{other:?}"),
        }
    }

    /// Addresses become warm on worker-1, and its agent's in boot-1.
    pub(crate) fn lend(&mut self, addresses: &[&str]) -> SessionEpoch {
        let (node, vswitch) = (self.nodes[0], self.vswitch);
        let addresses: Vec<IpAddr> = addresses.iter().map(|text| ip(text)).collect();
        self.done(Command::Stock(Stock {
            vswitch,
            node,
            eni: None,
            addresses: addresses.clone(),
        }));
        let session = self.open(node, "boot-1", Revision(0));
        self.done(Command::Lend(Lend {
            node,
            session,
            addresses,
            returned: None,
        }));
        session
    }

    /// Of worker-1.
    pub(crate) fn warm_target(&mut self, warm_target: u32) {
        let node = RegisterNode {
            warm_target,
            ..register_node("worker-1", "i-1")
        };
        self.node(node);
    }

    pub(crate) fn expire(&mut self) -> u32 {
        match self.done(Command::Expire(Expire { limit: 1_000 })) {
            Outcome::Rows(rows) => rows,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn state(&self, address: &str) -> Option<AddressState> {
        self.ledger.address_state(ip(address))
    }
}
