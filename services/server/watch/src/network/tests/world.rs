//! A ledger that takes simple steps, what nodes should know of it, and a node's copy.

use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::*;
use berth_domain::event::EventGroup;
use berth_domain::id::*;
use berth_domain::row::{
    AddressState, Announce, BgpPeer, NodeEndpoint, Outside, Password, Policy, RecoveryKind,
    ReportedBind,
};
use berth_domain::version::V7;
use berth_proto::v1;
use berthd_replica::samples;
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Nodes and hosts are small numbers; pod `p3` always has host 3. The ledger refuses what does not fit.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Register(u8),
    Remove(u8),
    Endpoint(u8, u8),
    Stock(u8, u8),
    Reclaim(u8, u8),
    Lend(u8, u8),
    Bind(u8, u8),
    Release(u8),
    Claim(u8),
    DeleteClaim(u8),
    Expire,
    /// Creates a second routed vSwitch, or deletes it.
    OtherVSwitch,
    Announce(Announce),
    /// Creates a BGP peer, or deletes it.
    Peer,
    Restore,
    Confirm(u8),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct State {
    subnets: BTreeMap<String, BTreeSet<String>>,
    nodes: BTreeMap<u64, (String, Option<v1::NodeEndpoint>)>,
    pub locations: BTreeMap<IpAddr, (u64, bool)>,
    /// Those above 0.
    pub handovers: BTreeMap<IpAddr, u32>,
    /// By vSwitch.
    pub announced: BTreeMap<String, String>,
    pub passwords: Vec<String>,
}

/// What a node makes of the stream, as network.proto describes it.
#[derive(Default)]
pub struct Mirror {
    pub origin: String,
    pub revision: Revision,
    pub is_partial: bool,
    pub state: State,
}

pub struct World {
    pub ledger: Ledger,
    vswitch: VSwitchId,
    now_ms: u64,
}

pub fn addresses(host: u8) -> Vec<IpAddr> {
    vec![
        [10, 0, 0, host].into(),
        [0xfd00, 0, 0, 0, 0, 0, 1, host.into()].into(),
    ]
}

pub fn decode(message: &Bytes) -> v1::NetworkUpdate {
    Message::decode(&message[5..]).expect("an update")
}

fn vswitch(name: &str, cidr: &str) -> CreateVSwitch {
    match samples::create_vswitch(name, cidr, 1).command {
        Command::CreateVSwitch(create) => create,
        other => panic!("{other:?}"),
    }
}

fn pod(host: u8) -> PodIdentity {
    samples::add(&format!("p{host}"), "any").pod
}

fn claim_name(host: u8) -> ClaimName {
    ClaimName::of_pod(
        samples::key("any").cluster,
        pod(host).namespace,
        pod(host).name,
    )
}

impl World {
    /// With a routed dual-stack vSwitch, one of a VPC, and nodes 0 and 1.
    pub fn new() -> Self {
        let mut world = Self {
            ledger: Ledger::new(ClusterId::new("first").expect("a name")),
            vswitch: VSwitchId(0),
            now_ms: 0,
        };
        world.apply(Command::SetClusterVersion(SetClusterVersion { to: V7 }));
        let cidr = "fd00::/64".parse().expect("a CIDR");
        let ipv6 = Some(Subnet {
            cidr,
            gateway: None,
        });
        world.apply(Command::CreateVSwitch(CreateVSwitch {
            ipv6,
            ..vswitch("pods", "10.0.0.0/24")
        }));
        world.vswitch = world.ledger.vswitches().next().expect("created").id;
        let kind = NetworkKind::Vpc;
        world.apply(Command::CreateVSwitch(CreateVSwitch {
            kind,
            ..vswitch("vpc", "10.1.0.0/24")
        }));
        assert_eq!(world.ledger.vswitches().count(), 2);
        world.step(Step::Register(0));
        world.step(Step::Register(1));
        world
    }

    pub fn node(&self, number: u8) -> NodeId {
        let name = NodeName::new(&format!("n{number}")).expect("a name");
        self.ledger
            .node_named(&name)
            .map_or(NodeId(1 << 30), |row| row.id)
    }

    pub fn apply(&mut self, command: Command) -> Vec<EventGroup> {
        self.now_ms += 3_000;
        let header = Header {
            ledger_time_ms: self.now_ms,
            wall_time_ms: 1_800_000_000_000 + self.now_ms,
        };
        let proposal = Proposal {
            reason: Reason::new("a test").expect("a text"),
            ..samples::proposal(command)
        };
        self.ledger.apply(&header, vec![proposal]).groups
    }

    pub fn step(&mut self, step: Step) -> Vec<EventGroup> {
        let mut groups = Vec::new();
        if let Step::Lend(node, _) = step {
            let node = self.node(node);
            groups = self.apply(Command::OpenSession(OpenSession {
                node,
                boot: samples::boot(),
                after: self.ledger.last_session(node).map(|row| row.epoch),
                fences: false,
                fenced: Revision(0),
                long_lease: false,
            }));
        }
        if let Some(command) = self.command(step) {
            groups.extend(self.apply(command));
        }
        groups
    }

    fn command(&self, step: Step) -> Option<Command> {
        let (ledger, vswitch) = (&self.ledger, self.vswitch);
        Some(match step {
            Step::Register(node) => samples::register_node(&format!("n{node}"), 8).command,
            Step::Remove(node) => Command::RemoveNode(RemoveNode {
                node: self.node(node),
                confirmed_dead: true,
            }),
            Step::Endpoint(node, host) => Command::SetNodeEndpoint(SetNodeEndpoint {
                node: self.node(node),
                endpoint: NodeEndpoint {
                    addresses: vec![[192, 0, 2, host].into()],
                    vxlan_port: 4789,
                    networks: Vec::new(),
                    macs: Vec::new(),
                    tunnel_epoch: None,
                },
            }),
            Step::Stock(node, host) => Command::Stock(Stock {
                vswitch,
                node: self.node(node),
                eni: None,
                addresses: addresses(host),
            }),
            Step::Reclaim(node, host) => Command::Reclaim(Reclaim {
                vswitch,
                node: self.node(node),
                addresses: addresses(host),
            }),
            Step::Lend(node, host) => Command::Lend(Lend {
                node: self.node(node),
                session: ledger.open_session(self.node(node))?.epoch,
                addresses: addresses(host),
                returned: None,
            }),
            Step::Bind(node, host) => Command::Bind(self.bind(node, host)),
            Step::Release(host) => self.release(host)?,
            Step::Claim(host) => Command::CreateClaim(CreateClaim {
                name: claim_name(host),
                vswitch,
                addresses: addresses(host),
                policy: Policy::Never,
                security_groups: Vec::new(),
            }),
            Step::DeleteClaim(host) => Command::DeleteClaim(DeleteClaim {
                claim: ledger.claim_named(&claim_name(host))?.id,
                override_holder: true,
                policy_fired: false,
            }),
            Step::Expire => Command::Expire(Expire { limit: 100 }),
            Step::OtherVSwitch => self.other_vswitch(),
            Step::Announce(announce) => self.announce(announce),
            Step::Peer => self.peer(),
            Step::Restore => Command::Recover(Recover {
                cluster: ClusterId::new("second").expect("a name"),
                kind: RecoveryKind::Restored,
                revision_jump: JUMP_MIN,
                unknown_nodes: false,
            }),
            Step::Confirm(node) => Command::ConfirmNode(ConfirmNode {
                node: self.node(node),
                word: Word::Admin,
                live: Vec::new(),
            }),
        })
    }

    fn announce(&self, announce: Announce) -> Command {
        let row = self.ledger.vswitch(self.vswitch).expect("there");
        Command::SetVSwitch(SetVSwitch {
            name: row.name.clone(),
            ipv4: row.ipv4,
            ipv6: row.ipv6,
            exclusions: Vec::new(),
            cooling_ms: row.cooling_ms,
            lease: false,
            overlay_fencing: false,
            outside: Some(Outside {
                announce,
                ..Outside::default()
            }),
        })
    }

    fn peer(&self) -> Command {
        let name = BgpPeerName::new("tor").expect("a name");
        if self.ledger.bgp_peer(&name).is_some() {
            return Command::DeleteBgpPeer(DeleteBgpPeer { name });
        }
        let mut peer = BgpPeer::new(name, 64_512, 64_513, [192, 0, 2, 254].into());
        peer.password = Password::new("secret").ok();
        Command::SetBgpPeer(SetBgpPeer {
            peer: peer.into(),
            keep_password: false,
        })
    }

    /// What the node of this static pod would report after a restore.
    pub fn report(&self, host: u8) -> Command {
        let row = self.ledger.holder(addresses(host)[0]).expect("bound");
        let mut live = Live::from(&**row);
        live.bind = Some(ReportedBind {
            generation: row.generation,
            claim: Some(claim_name(host)),
            policy: Policy::Never,
            is_standby: false,
            subnets: Vec::new(),
        });
        Command::ConfirmNode(ConfirmNode {
            node: row.node,
            word: Word::Report,
            live: vec![live],
        })
    }

    fn other_vswitch(&self) -> Command {
        let create = vswitch("other", "10.2.0.0/24");
        match self.ledger.vswitch_named(&create.name) {
            Some(_) => Command::DeleteVSwitch(DeleteVSwitch { name: create.name }),
            None => Command::CreateVSwitch(create),
        }
    }

    /// Host 5 is in a network of its own.
    fn bind(&self, node: u8, host: u8) -> Bind {
        let mut key = samples::key(&format!("c{}", self.now_ms));
        if host == 5 {
            key.network = NetworkName::new("storage").expect("a name");
        }
        let claim = self.ledger.claim_named(&claim_name(host));
        Bind {
            key: key.into(),
            node: self.node(node),
            boot: samples::boot(),
            invoked_at_ms: self.now_ms,
            pod: pod(host),
            vswitch: self.vswitch,
            eni: None,
            addresses: addresses(host),
            claim: claim.map_or(BindClaim::None, |row| BindClaim::Existing(row.id)),
            parameters: [1; 16],
            session: None,
            owners: None,
            machine: None,
        }
    }

    fn release(&self, host: u8) -> Option<Command> {
        let row = self.ledger.holder(addresses(host)[0])?;
        Some(Command::Release(Release {
            key: (*row.key).clone(),
            node: row.node,
            boot: samples::boot(),
            invoked_at_ms: self.now_ms,
            generation: None,
            proof: Proof::Del,
            pod_gone: false,
        }))
    }

    /// Read node by node, which the code under test does not.
    pub fn expected(&self) -> State {
        let (ledger, mut state) = (&self.ledger, State::default());
        for row in ledger.vswitches().filter(|row| row.name.as_str() != "vpc") {
            if row.outside.is_set() {
                state
                    .announced
                    .insert(row.name.to_string(), row.outside.announce.name().into());
            }
            state.subnets.extend(
                row.subnets()
                    .map(|one| (one.cidr.to_string(), BTreeSet::new())),
            );
        }
        state.passwords = ledger.bgp_peers().map(|_| "secret".into()).collect();
        for node in ledger.nodes() {
            let endpoint = node.endpoint.as_ref().map(crate::network::endpoint);
            state
                .nodes
                .insert(node.id.0, (node.name.to_string(), endpoint));
            for row in ledger.node_allocations(node.id) {
                let at = (node.id.0, row.claim.is_some());
                state
                    .locations
                    .extend(row.addresses.iter().map(|one| (*one, at)));
                if let Some(claim) = row
                    .claim
                    .and_then(|id| ledger.claim(id))
                    .filter(|claim| claim.handover != 0)
                {
                    state
                        .handovers
                        .extend(row.addresses.iter().map(|one| (*one, claim.handover)));
                }
                for cidr in ["10.0.0.0/24", "fd00::/64"] {
                    state
                        .subnets
                        .get_mut(cidr)
                        .expect("there")
                        .insert(row.key.network.to_string());
                }
            }
            for (address, standing) in ledger.node_unbound_addresses(node.id) {
                if matches!(
                    standing,
                    AddressState::Idle { .. } | AddressState::Lent { .. }
                ) {
                    state.locations.insert(address, (node.id.0, false));
                }
            }
        }
        state
    }
}

impl Mirror {
    pub fn apply(&mut self, messages: &[Bytes]) {
        for update in messages.iter().map(decode) {
            if update.synced {
                (self.origin, self.revision) = (update.origin.clone(), Revision(update.revision));
                self.is_partial = update.partial;
            }
            self.state.apply(update);
        }
    }
}

impl State {
    fn apply(&mut self, update: v1::NetworkUpdate) {
        if update.begins_snapshot {
            *self = Self::default();
        }
        if let Some(all) = update.subnets {
            self.passwords = all.bgp_peers.into_iter().map(|one| one.password).collect();
            let announced =
                |one: &v1::PodSubnet| Some((one.vswitch.clone(), one.outside.clone()?.announce));
            self.announced = all.subnets.iter().filter_map(announced).collect();
            let subnets = all.subnets.into_iter();
            self.subnets = subnets
                .map(|one| (one.cidr, one.networks.into_iter().collect()))
                .collect();
        }
        for node in update.nodes {
            self.nodes.insert(node.id, (node.name, node.endpoint));
        }
        for at in update.locations {
            for address in at.addresses() {
                match at.handover {
                    0 => self.handovers.remove(&address),
                    number => self.handovers.insert(address, number),
                };
                match at.node {
                    0 => self.locations.remove(&address),
                    node => self.locations.insert(address, (node, at.is_static)),
                };
            }
        }
        self.nodes
            .retain(|id, _| !update.removed_nodes.contains(id));
    }
}
