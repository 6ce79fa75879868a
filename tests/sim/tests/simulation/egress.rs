//! The shipped ledger and planner of egress claims, with nodes that hear late, lose their sessions and outlive a restore. Their blocks of
//! ports grow and shrink with their connections.

mod demand;

use berth_domain::address::NetworkKind;
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::planted::{Planted, plant};
use berth_domain::row::{
    Allocation, Announce, BlockState, EGRESS_PORTS, EgressSpec, Outside, PORTS_PER_NODE, Policy,
    RecoveryKind,
};
use berth_domain::{Ledger, invariant, version};
use berth_proto::v1::{NodeEgress, PortBlock, PortDemand, SyncEgressRequest};
use berth_sim::make;
use berth_testkit_core::random::Random;
use berth_testkit_core::repetitions;
use berthd_facts::Lookup;
use berthd_leader::egress::{Input, Plan, Report, Verdict, reported_blocks};
use berthd_replica::versions::server_proposal;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The number of nodes in a random run.
const NODES: usize = 5;
const STEPS: u32 = 1_500;
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 255, 1);

/// One node's agent.
#[derive(Default)]
struct Agent {
    /// What its kernel has.
    applied: NodeEgress,
    /// The leader's answer on its way. The next call drops it.
    answer: Option<NodeEgress>,
    cut_off_until_ms: u64,
    /// The number of ports that it asks for.
    wanted_ports: u32,
    /// The source ports of its long-lived connections.
    connections: BTreeSet<u32>,
    /// True if it reports every closed block as empty, which is a fault.
    overlooks_connections: bool,
}

/// Counts what happened in a run, so that a test can show that it reached these cases.
#[derive(Debug, Default)]
struct Tally {
    steps_with_block: u32,
    steps_with_several_blocks: u32,
    drained_blocks: u32,
}

impl Agent {
    /// Returns the blocks into which the node's kernel may have translated connections.
    fn blocks(&self, at: usize) -> impl Iterator<Item = &PortBlock> {
        let name = make::node_name(at);
        let blocks = self.applied.claims.iter().flat_map(|claim| &claim.blocks);
        blocks.filter(move |block| block.node == name.as_str())
    }

    fn is_closed(&self, port: u32) -> bool {
        let mut closed = self
            .applied
            .claims
            .iter()
            .flat_map(|claim| &claim.closed_blocks);
        closed.any(|block| contains(block, port))
    }

    /// Returns the report of its demand. A closed block is reported as empty in two halves.
    fn demands(&self) -> Vec<PortDemand> {
        let halves = |block: &PortBlock| {
            let middle = block.first_port.midpoint(block.last_port);
            if middle - block.first_port < 32 {
                return vec![block.clone()];
            }
            let lower = PortBlock {
                last_port: middle,
                ..block.clone()
            };
            let upper = PortBlock {
                first_port: middle + 1,
                ..block.clone()
            };
            vec![lower, upper]
        };
        let is_empty = |block: &PortBlock| {
            self.overlooks_connections
                || !self.connections.iter().any(|port| contains(block, *port))
        };
        Vec::from_iter(self.applied.claims.iter().map(|claim| {
            PortDemand {
                claim: claim.claim.clone(),
                wanted_ports: self.wanted_ports,
                empty_blocks: claim
                    .closed_blocks
                    .iter()
                    .flat_map(halves)
                    .filter(is_empty)
                    .collect(),
            }
        }))
    }
}

fn contains(block: &PortBlock, port: u32) -> bool {
    (block.first_port..=block.last_port).contains(&port)
}

struct Cluster {
    random: Random,
    now_ms: u64,
    ledger: Ledger,
    backup: Option<Ledger>,
    agents: Vec<Agent>,
    reports: BTreeMap<NodeId, Report>,
    began_ms: u64,
    /// The proposals of earlier rounds, which commit late and in any order.
    proposed: Vec<SetEgress>,
    /// The number of pods so far.
    pods: u32,
    /// The first fault that an agent has met.
    fault: Option<String>,
    tally: Tally,
}

fn claim_name() -> ClaimName {
    ClaimName {
        identity: ClaimIdentity::parse("egress=partner").expect("a name"),
        ..make::claim_name(0)
    }
}

fn boot() -> BootId {
    BootId::new("boot").expect("a name")
}

impl Cluster {
    fn new(seed: u64, nodes: usize) -> Self {
        let mut cluster = Self {
            random: Random::new(seed),
            now_ms: 1_000,
            ledger: Ledger::new(ClusterId::new("first").expect("a name")),
            backup: None,
            agents: Vec::from_iter((0..nodes).map(|_| Agent::default())),
            reports: BTreeMap::new(),
            began_ms: 0,
            proposed: Vec::new(),
            pods: 0,
            fault: None,
            tally: Tally::default(),
        };
        let to = version::supported_versions().highest;
        cluster.apply(Command::SetClusterVersion(SetClusterVersion { to }));
        let zone = Zone::new("office").expect("a name");
        cluster.apply(Command::CreateVSwitch(CreateVSwitch {
            name: VSwitchName::new("office").expect("a name"),
            zone: zone.clone(),
            ipv4: Some(make::subnet("10.0.0.0/16")),
            ipv6: None,
            exclusions: Vec::new(),
            cooling_ms: 1_000,
            kind: NetworkKind::Routed,
            cloud: None,
            lease: false,
            overlay_fencing: false,
            outside: Outside {
                announce: Announce::Link,
                ..Outside::default()
            },
        }));
        for at in 0..nodes {
            cluster.apply(Command::RegisterNode(RegisterNode {
                name: make::node_name(at),
                identity: NodeIdentity::new(&format!("i-{at}")).expect("a name"),
                zone: zone.clone(),
                instance_type: InstanceType::new("").expect("a name"),
                eni_slots: 0,
                addresses_per_eni: 0,
                warm_target: 0,
                pool: None,
                joined: false,
            }));
        }
        cluster.declare(PORTS_PER_NODE);
        cluster
    }

    /// The ledger may refuse the command.
    fn apply(&mut self, command: Command) {
        let header = Header {
            ledger_time_ms: self.now_ms,
            wall_time_ms: self.now_ms,
        };
        self.ledger
            .apply(&header, vec![server_proposal("", command)]);
    }

    fn node(&self, at: usize) -> NodeId {
        self.ledger
            .node_named(&make::node_name(at))
            .expect("a node")
            .id
    }

    fn vswitch(&self) -> VSwitchId {
        self.ledger.vswitches().next().expect("a vSwitch").id
    }

    fn claim(&self) -> Option<ClaimId> {
        Some(self.ledger.claim_named(&claim_name())?.id)
    }

    fn declare(&mut self, ports_per_node: u32) {
        self.apply(Command::CreateClaim(CreateClaim {
            name: claim_name(),
            vswitch: self.vswitch(),
            addresses: vec![ADDRESS.into()],
            policy: Policy::Never,
            security_groups: Vec::new(),
        }));
        let change = EgressChange::Configure(EgressSpec {
            ports_per_node,
            ..EgressSpec::default()
        });
        if let Some(claim) = self.claim() {
            self.apply(Command::SetEgress(SetEgress { claim, change }));
        }
    }

    fn start_pod(&mut self, at: usize) {
        self.pods += 1;
        let name = make::pod_name(self.pods as usize);
        self.apply(Command::Bind(Bind {
            key: make::key(name.as_str()).into(),
            pod: PodIdentity {
                namespace: make::namespace(),
                uid: PodUid::new(name.as_str()).expect("a name"),
                name,
            },
            node: self.node(at),
            boot: boot(),
            invoked_at_ms: self.now_ms,
            vswitch: self.vswitch(),
            eni: None,
            addresses: vec![Ipv4Addr::from_bits(10 << 24 | (self.pods + 1)).into()],
            claim: BindClaim::None,
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }));
    }

    fn drain(&mut self, at: usize) {
        self.agents[at].connections.clear();
        let node = self.node(at);
        let keys = Vec::from_iter(
            self.ledger
                .node_allocations(node)
                .map(|row| (*row.key).clone()),
        );
        for key in keys {
            self.apply(Command::Release(Release {
                key,
                node,
                boot: boot(),
                invoked_at_ms: self.now_ms + 1,
                generation: None,
                proof: Proof::Del,
                pod_gone: false,
            }));
        }
    }

    fn plan(&self) -> Plan {
        Plan::new(&Input {
            ledger: &self.ledger,
            reports: &self.reports,
            began_ms: self.began_ms,
            now_ms: self.now_ms,
            ledger_ms: self.now_ms,
            pod: &|_| Lookup::NoSource,
            namespace: &|_| berthd_facts::NamespaceLookup::Unknown,
            is_reported_since_bind: &|_| false,
            is_out_of_service: &|_| false,
            zone: &|_| None,
        })
    }

    /// The agent reports its state, and asks for its orders.
    fn call(&mut self, at: usize) {
        if self.report(at) {
            let plan = self.plan();
            self.agents[at].answer = plan.node_config(self.node(at));
            self.proposed.extend(plan.commands);
        }
    }

    /// The agent reports to a recovery and opens its session if it must. Then it reports its state. Returns false if it has no session.
    fn report(&mut self, at: usize) -> bool {
        let node = self.node(at);
        self.agents[at].answer = None;
        let applied = self.agents[at].applied.clone();
        let recovery = self.ledger.recovery();
        if recovery.is_some_and(|row| row.waiting.contains(&node)) {
            for command in reported_blocks(&self.ledger, &make::node_name(at), &applied) {
                self.apply(Command::SetEgress(command));
            }
            self.apply(Command::ConfirmNode(ConfirmNode {
                node,
                word: Word::Report,
                live: Vec::new(),
            }));
        }
        if self.ledger.open_session(node).is_none() {
            self.apply(Command::OpenSession(OpenSession {
                node,
                boot: boot(),
                after: self.ledger.last_session(node).map(|row| row.epoch),
                fences: true,
                fenced: self.ledger.revision(),
                long_lease: false,
            }));
        }
        let Some(session) = self.ledger.open_session(node) else {
            return false;
        };
        let claims = Vec::from_iter(applied.claims.iter().map(|claim| claim.claim.clone()));
        let mut announcers = applied.claims.iter().flat_map(|claim| &claim.announcers);
        let is_announcer =
            announcers.any(|announcer| announcer.node == make::node_name(at).as_str());
        let said = SyncEgressRequest {
            epoch: session.epoch.0,
            announcing: if is_announcer {
                claims.clone()
            } else {
                Vec::new()
            },
            can_announce: claims,
            supports_many_blocks: true,
            demands: self.agents[at].demands(),
            applied: Some(applied),
            ..SyncEgressRequest::default()
        };
        let report = Report {
            request: Arc::new(said),
            received_at_ms: self.now_ms,
        };
        self.reports.insert(node, report);
        true
    }

    /// Opens a long-lived connection from a random open port, if the node has a selected pod.
    fn connect(&mut self, at: usize) {
        let has_pod = self.ledger.node_allocations(self.node(at)).next().is_some();
        let agent = &mut self.agents[at];
        let block = self
            .random
            .pick(&Vec::from_iter(
                agent.blocks(at).cloned().map(Some).chain([None]),
            ))
            .clone();
        let is_selected = agent
            .applied
            .claims
            .iter()
            .any(|claim| !claim.pods.is_empty());
        if let Some(block) = block.filter(|_| has_pod && is_selected) {
            let port = self
                .random
                .between(block.first_port.into(), block.last_port.into())
                as u32;
            if !agent.is_closed(port) {
                agent.connections.insert(port);
            }
        }
    }

    fn follow(&mut self, at: usize) {
        let agent = &mut self.agents[at];
        if let Some(orders) = agent.answer.take() {
            agent.applied = orders;
        }
        let has_pod = agent
            .applied
            .claims
            .iter()
            .any(|claim| !claim.pods.is_empty());
        let has_port = |port: &&u32| agent.blocks(at).any(|block| contains(block, **port));
        if let Some(port) = agent.connections.iter().find(|port| !has_port(port)) {
            // A block that was revoked as a whole ends its connections, because the node had no selected pod at the time.
            let blocks = self
                .ledger
                .egress_claims()
                .flat_map(|(_, egress)| &egress.blocks);
            let mut drained = blocks.filter(|block| block.state == BlockState::Drained);
            if has_pod
                && drained
                    .any(|block| (block.ports.first..=block.ports.last).contains(&(*port as u16)))
            {
                self.fault.get_or_insert(format!(
                    "a returned block ends the connection from port {port}"
                ));
            }
            agent.connections.clear();
        }
    }

    fn commit_some(&mut self) {
        while !self.proposed.is_empty() && self.random.chance(900) {
            let place = self.random.below(self.proposed.len() as u64);
            let command = self.proposed.swap_remove(place as usize);
            let before = self.ledger.revision();
            let is_return = matches!(command.change, EgressChange::Return { .. });
            self.apply(Command::SetEgress(command));
            self.tally.drained_blocks += u32::from(is_return && self.ledger.revision() > before);
        }
    }

    fn elect(&mut self) {
        self.reports.clear();
        self.began_ms = self.now_ms;
    }

    fn restore(&mut self) {
        let Some(backup) = self.backup.take() else {
            return;
        };
        self.ledger = backup;
        self.proposed.clear();
        self.elect();
        self.apply(Command::Recover(Recover {
            cluster: ClusterId::new(&format!("at-{}", self.now_ms)).expect("a name"),
            kind: RecoveryKind::Restored,
            revision_jump: JUMP_MIN,
            unknown_nodes: false,
        }));
    }

    fn step(&mut self) {
        self.now_ms += self.random.between(1, 200);
        let at = self.random.below(NODES as u64) as usize;
        let node = self.node(at);
        let is_connected = self.now_ms >= self.agents[at].cut_off_until_ms;
        match self.random.below(230) {
            0..70 if is_connected => self.call(at),
            70..140 if is_connected => self.follow(at),
            140..165 => self.commit_some(),
            165..175 => self.start_pod(at),
            175..180 => self.drain(at),
            180..187 => self.agents[at].wanted_ports = *self.random.pick(&[0, 0, 8_064, 64_512]),
            200..215 => (0..20).for_each(|_| self.connect(at)),
            215..220 => self.agents[at].connections.clear(),
            220..230 => self.commit_some(),
            187..189 => self.agents[at].cut_off_until_ms = self.now_ms + 15_000,
            189..191 => {
                if let Some(session) = self.ledger.open_session(node) {
                    let epoch = session.epoch;
                    self.apply(Command::ExpireSession(ExpireSession { node, epoch }));
                }
            }
            191 => self.elect(),
            192..194 => {
                let nodes = *self.random.pick(&[1, 2, 3, 32]);
                self.declare(EGRESS_PORTS / nodes);
            }
            194 if self.random.chance(300) => {
                // A backup of another claim by this name would know nothing of the nodes' blocks.
                self.backup = None;
                if let Some(claim) = self.claim() {
                    self.apply(Command::DeleteClaim(DeleteClaim {
                        claim,
                        override_holder: false,
                        policy_fired: false,
                    }));
                }
            }
            195 if self
                .ledger
                .egress_claims()
                .any(|(_, egress)| !egress.is_ending) =>
            {
                self.backup = Some(self.ledger.clone());
            }
            196 if self.random.chance(500) => self.restore(),
            _ => self.apply(Command::Expire(Expire { limit: 64 })),
        }
    }

    /// Returns the number of ports that the node's kernel gives to new connections.
    fn open_ports(&self, at: usize) -> u32 {
        let agent = &self.agents[at];
        let size = |block: &PortBlock| block.last_port + 1 - block.first_port;
        let closed = agent
            .applied
            .claims
            .iter()
            .flat_map(|claim| &claim.closed_blocks);
        agent.blocks(at).map(size).sum::<u32>() - closed.map(size).sum::<u32>()
    }

    /// Judges by the nodes' kernels, not by the ledger's rows.
    fn judge(&self) -> Result<(), String> {
        if let Some(fault) = &self.fault {
            return Err(fault.clone());
        }
        let agents = self.agents.iter().enumerate();
        let blocks = Vec::from_iter(agents.flat_map(|(at, agent)| agent.blocks(at)));
        for (place, block) in blocks.iter().enumerate() {
            let overlaps = |other: &&&PortBlock| {
                other.first_port <= block.last_port && block.first_port <= other.last_port
            };
            if let Some(other) = blocks[..place].iter().find(overlaps) {
                return Err(format!("two nodes use one port: {block:?} and {other:?}"));
            }
        }
        if self.claim().is_none() && !blocks.is_empty() {
            return Err(format!("the address is free, but {blocks:?} are in use"));
        }
        Ok(())
    }

    /// Leaves one pod on each of two nodes, and lets everybody talk until the claim is at rest.
    fn settle(&mut self) -> Result<Vec<Verdict>, String> {
        for round in 0..60 {
            self.now_ms += 500;
            if round == 20 {
                (0..NODES).for_each(|at| self.drain(at));
                self.declare(PORTS_PER_NODE);
                (0..2).for_each(|at| self.start_pod(at));
            }
            for at in 0..NODES {
                self.call(at);
                self.follow(at);
                self.commit_some();
                self.judge()?;
            }
            self.apply(Command::Expire(Expire { limit: 64 }));
        }
        let plan = self.plan();
        let verdict = |row: &Arc<Allocation>| plan.verdict(row.generation);
        Ok(self.ledger.allocations_unordered().map(verdict).collect())
    }
}

fn play(seed: u64) -> Result<Tally, String> {
    let mut cluster = Cluster::new(seed, NODES);
    for _ in 0..STEPS {
        cluster.step();
        cluster.judge()?;
        let counts = cluster
            .agents
            .iter()
            .enumerate()
            .map(|(at, agent)| agent.blocks(at).count());
        let blocks = counts.max().unwrap_or(0);
        cluster.tally.steps_with_block += u32::from(blocks > 0);
        cluster.tally.steps_with_several_blocks += u32::from(blocks > 1);
    }
    let verdicts = cluster.settle()?;
    assert_eq!(verdicts, [Verdict::Start, Verdict::Start], "seed {seed}");
    assert!((0..2).all(|at| cluster.open_ports(at) > 0), "seed {seed}");
    assert_eq!(invariant::check_all(&cluster.ledger), []);
    Ok(cluster.tally)
}

/// Promise (A21): no two nodes ever translate into one port, a returned block ends no connection, the address outlives its last block,
/// and the pods get blocks in the end.
#[test]
fn no_two_nodes_use_one_port() {
    let mut tallies = Vec::new();
    for seed in 1..=repetitions(10, 300) {
        tallies.push(play(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}")));
        if seed >= repetitions(4, 300) && has_enough_activity(&tallies) {
            break;
        }
    }
    assert!(has_enough_activity(&tallies), "{tallies:?}");
}

/// Returns true if the runs have held and drained enough blocks to be meaningful.
fn has_enough_activity(tallies: &[Tally]) -> bool {
    let total = |count: fn(&Tally) -> u32| tallies.iter().map(count).sum::<u32>();
    total(|tally| tally.steps_with_block) > STEPS
        && total(|tally| tally.steps_with_several_blocks) > STEPS
        && total(|tally| tally.drained_blocks) > 20
}

/// Promise: the simulation finds a ledger that frees a block without its node's word.
#[test]
fn a_block_that_is_freed_too_early_is_found() {
    plant(Some(Planted::RevokedBlockFree));
    let found = (1..=30).find_map(|seed| play(seed).err());
    plant(None);
    assert!(found.is_some_and(|why| why.contains("two nodes use one port")));
}

/// Promise: the simulation finds a block that goes back before it has drained.
#[test]
fn a_block_that_has_not_drained_is_found() {
    let found = (1..=30).find_map(|seed| {
        let mut cluster = Cluster::new(seed, NODES);
        for agent in &mut cluster.agents {
            agent.overlooks_connections = true;
        }
        (0..STEPS).find_map(|_| {
            cluster.step();
            cluster.judge().err()
        })
    });
    assert!(found.is_some_and(|why| why.contains("ends the connection")));
}
