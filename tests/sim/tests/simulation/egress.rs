//! The shipped ledger and planner of egress claims, with nodes that hear late, lose their sessions and outlive a restore.

use berth_domain::address::NetworkKind;
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::planted::{Planted, plant};
use berth_domain::row::{
    Allocation, Announce, EGRESS_PORTS, EgressSpec, Outside, Policy, RecoveryKind,
};
use berth_domain::{Ledger, invariant, version};
use berth_proto::v1::{NodeEgress, PortBlock, SyncEgressRequest};
use berth_sim::make;
use berth_testkit_core::random::Random;
use berth_testkit_core::repetitions;
use berthd_facts::Lookup;
use berthd_leader::egress::{Input, Plan, Report, Verdict, reported_blocks};
use berthd_replica::versions::server_proposal;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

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
}

struct Cluster {
    random: Random,
    now_ms: u64,
    ledger: Ledger,
    backup: Option<Ledger>,
    agents: [Agent; NODES],
    reports: BTreeMap<NodeId, Report>,
    began_ms: u64,
    /// The proposals of earlier rounds, which commit late and in any order.
    proposed: Vec<SetEgress>,
    has_old_agents: bool,
    /// The number of pods so far.
    pods: u32,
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
    fn new(seed: u64) -> Self {
        let mut cluster = Self {
            random: Random::new(seed),
            now_ms: 1_000,
            ledger: Ledger::new(ClusterId::new("first").expect("a name")),
            backup: None,
            agents: Default::default(),
            reports: BTreeMap::new(),
            began_ms: 0,
            proposed: Vec::new(),
            has_old_agents: false,
            pods: 0,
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
        for at in 0..NODES {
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
        cluster.declare();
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

    /// There are fewer blocks than nodes, so blocks change hands.
    fn declare(&mut self) {
        self.apply(Command::CreateClaim(CreateClaim {
            name: claim_name(),
            vswitch: self.vswitch(),
            addresses: vec![ADDRESS.into()],
            policy: Policy::Never,
            security_groups: Vec::new(),
        }));
        let change = EgressChange::Configure(EgressSpec {
            ports_per_node: EGRESS_PORTS / self.random.between(2, 3) as u32,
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
            is_out_of_service: &|_| false,
            is_outdated: &|_| self.has_old_agents,
            zone: &|_| None,
        })
    }

    /// The agent reports to a recovery and opens its session if it must. Then it asks for its orders.
    fn call(&mut self, at: usize) {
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
            return;
        };
        let said = SyncEgressRequest {
            epoch: session.epoch.0,
            can_announce: applied
                .claims
                .iter()
                .map(|claim| claim.claim.clone())
                .collect(),
            applied: Some(applied),
            ..SyncEgressRequest::default()
        };
        let report = Report {
            request: Arc::new(said),
            received_at_ms: self.now_ms,
        };
        self.reports.insert(node, report);
        let plan = self.plan();
        self.agents[at].answer = plan.node_config(node);
        self.proposed.extend(plan.commands);
    }

    fn follow(&mut self, at: usize) {
        let agent = &mut self.agents[at];
        if let Some(orders) = agent.answer.take() {
            agent.applied = orders;
        }
    }

    fn commit_some(&mut self) {
        while !self.proposed.is_empty() && self.random.chance(900) {
            let place = self.random.below(self.proposed.len() as u64);
            let command = self.proposed.swap_remove(place as usize);
            self.apply(Command::SetEgress(command));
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
        match self.random.below(200) {
            0..70 if is_connected => self.call(at),
            70..140 if is_connected => self.follow(at),
            140..165 => self.commit_some(),
            165..175 => self.start_pod(at),
            175..187 => self.drain(at),
            187..189 => self.agents[at].cut_off_until_ms = self.now_ms + 15_000,
            189..191 => {
                if let Some(session) = self.ledger.open_session(node) {
                    let epoch = session.epoch;
                    self.apply(Command::ExpireSession(ExpireSession { node, epoch }));
                }
            }
            191 => self.elect(),
            192..194 => self.declare(),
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

    /// The block into which the node's kernel translates.
    fn block(&self, at: usize) -> Option<&PortBlock> {
        let mut blocks = self.agents[at]
            .applied
            .claims
            .iter()
            .flat_map(|claim| &claim.blocks);
        blocks.find(|block| block.node == make::node_name(at).as_str())
    }

    /// Judges by the nodes' kernels, not by the ledger's rows.
    fn judge(&self) -> Result<(), String> {
        let blocks = Vec::from_iter((0..NODES).filter_map(|at| self.block(at)));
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
        for round in 0..40 {
            self.now_ms += 500;
            if round == 10 {
                (0..NODES).for_each(|at| self.drain(at));
                self.declare();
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

fn play(seed: u64) -> Result<u32, String> {
    let mut cluster = Cluster::new(seed);
    let mut blocks_used = 0;
    for _ in 0..STEPS {
        cluster.step();
        cluster.judge()?;
        blocks_used += u32::from(cluster.block(0).is_some());
    }
    let verdicts = cluster.settle()?;
    assert_eq!(verdicts, [Verdict::Start, Verdict::Start], "seed {seed}");
    assert!((0..2).all(|at| cluster.block(at).is_some()), "seed {seed}");
    assert_eq!(invariant::check_all(&cluster.ledger), []);
    Ok(blocks_used)
}

/// Promise (A21): no two nodes ever translate into one port, the address outlives its last block, and the pods get blocks in the end.
#[test]
fn no_two_nodes_use_one_port() {
    let played = (1..=repetitions(10, 300))
        .map(|seed| play(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}")));
    let blocks_used: u32 = played.sum();
    assert!(blocks_used > STEPS, "{blocks_used}");
}

/// Promise: the simulation finds a ledger that frees a block without its node's word.
#[test]
fn a_block_that_is_freed_too_early_is_found() {
    plant(Some(Planted::RevokedBlockFree));
    let found = (1..=30).find_map(|seed| play(seed).err());
    plant(None);
    assert!(found.is_some_and(|why| why.contains("two nodes use one port")));
}

/// Promise: a selected pod's ADD is refused on a node with an old agent. A new agent's pod starts (control).
#[test]
fn an_old_agent_gets_no_selected_pod() {
    let mut cluster = Cluster::new(1);
    assert_eq!(cluster.settle(), Ok(vec![Verdict::Start; 2]));
    cluster.has_old_agents = true;
    let verdicts = cluster.settle().expect("it holds");
    let is_refused =
        |verdict: &Verdict| matches!(verdict, Verdict::Refuse(why) if why.contains("too old"));
    assert!(
        verdicts.len() == 2 && verdicts.iter().all(is_refused),
        "{verdicts:?}"
    );
}
