use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::lending::{Pods, pods_needing_leader};
use crate::outcome::Outcome;
use crate::row::*;
use crate::version::{ClusterVersion, V11};

const ADDRESS: &str = "10.0.0.130";

/// A ledger with an egress claim that has room for one block.
struct Site {
    world: World,
    claim: ClaimId,
}

fn egress_name() -> ClaimName {
    ClaimName {
        identity: ClaimIdentity::parse("egress=partner").expect("a name"),
        ..claim_name("web-0")
    }
}

fn create(world: &World) -> Command {
    Command::CreateClaim(CreateClaim {
        name: egress_name(),
        vswitch: world.vswitch,
        addresses: vec![ip(ADDRESS)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    })
}

fn spec(ports_per_node: u32) -> EgressChange {
    EgressChange::Configure(EgressSpec {
        ports_per_node,
        ..EgressSpec::default()
    })
}

fn range(first: u16, last: u16) -> PortRange {
    PortRange { first, last }
}

impl Site {
    fn new() -> Self {
        Self::at(newest())
    }

    fn at(version: ClusterVersion) -> Self {
        let mut world = World::at(version);
        world.announce(Announce::Link);
        let Outcome::Claim { id, .. } = world.done(create(&world)) else {
            panic!("no claim")
        };
        let mut site = Self { world, claim: id };
        site.done(spec(EGRESS_PORTS));
        site
    }

    fn command(&self, change: EgressChange) -> Command {
        let claim = self.claim;
        Command::SetEgress(SetEgress { claim, change })
    }

    fn done(&mut self, change: EgressChange) {
        self.world.done(self.command(change));
    }

    /// Asks for all ports of the claim as one block.
    fn is_granted(&mut self, node: NodeId) -> bool {
        self.is_added(node, range(1_024, 65_535))
    }

    fn is_added(&mut self, node: NodeId, ports: PortRange) -> bool {
        let add = self.command(EgressChange::Add { node, ports });
        self.world.apply(add).result.is_ok()
    }

    /// Returns the ports that the node is allowed to send from.
    fn ports_in_use(&self, node: NodeId) -> Vec<PortRange> {
        let blocks = self.egress().expect("a claim").blocks.iter();
        let own = blocks.filter(|block| block.node == node && block.is_in_use());
        own.map(|block| block.ports).collect()
    }

    fn egress(&self) -> Option<&Egress> {
        self.world.ledger.claim(self.claim)?.egress.as_deref()
    }

    fn confirm(&mut self, node: NodeId, seen: Revision) {
        let session = self.world.open(node, "boot-1", Revision(0));
        self.done(EgressChange::Confirm {
            node,
            session,
            seen,
        });
    }
}

/// Promise (A21): a block goes to another node only after its holder's confirmation and the cooling period. An old confirmation or the
/// end of the holder's session frees nothing.
#[test]
fn a_block_waits_for_its_holders_word() {
    let mut site = Site::new();
    let [one, two] = site.world.nodes;
    assert!(site.is_granted(one));
    let before = site.world.ledger.revision();
    site.done(EgressChange::Revoke(one));
    site.confirm(one, before);
    site.done(EgressChange::NodeDead(one));
    let epoch = site.world.open(one, "boot-1", Revision(0));
    let expire = ExpireSession { node: one, epoch };
    site.world.done(Command::ExpireSession(expire));
    site.world.now_ms += 2 * COOLING_MS;
    assert!(!site.is_granted(two));

    site.confirm(one, site.world.ledger.revision());
    assert!(!site.is_granted(two), "the block cools");
    site.world.now_ms += COOLING_MS;
    assert!(site.is_granted(two), "control");
}

/// Promise: before cluster version 12, the ledger chooses the port blocks. After the block size
/// changes, new blocks never overlap blocks that nodes still hold.
#[test]
fn smaller_blocks_avoid_the_old_ones() {
    let mut site = Site::at(V11);
    let [one, two] = site.world.nodes;
    site.done(spec(2_016));
    site.done(EgressChange::Grant(one));
    site.done(spec(1_000));
    site.done(EgressChange::Grant(two));
    let blocks = &site.egress().expect("a claim").blocks;
    let ports = Vec::from_iter(blocks.iter().map(|block| block.ports.to_string()));
    assert_eq!(ports, ["1024-3039", "4024-5023"]);
    site.world.refused(site.command(spec(31)));
}

/// Promise: a deleted claim keeps its address until its last block and announcer are gone, and the address then cools.
#[test]
fn the_address_outlives_its_holders() {
    let mut site = Site::new();
    let [one, two] = site.world.nodes;
    assert!(site.is_granted(one));
    site.done(EgressChange::Announce(vec![two]));
    site.world.done(Command::DeleteClaim(DeleteClaim {
        claim: site.claim,
        override_holder: true,
        policy_fired: false,
    }));
    site.done(EgressChange::Announce(Vec::new()));
    site.done(EgressChange::NodeDead(one));
    assert!(
        site.egress()
            .is_some_and(|egress| egress.awaits_confirmation_from(two))
    );
    site.confirm(two, site.world.ledger.revision());
    assert_eq!(site.egress(), None);
    assert_eq!(site.world.ledger.phase(ip(ADDRESS)), Phase::Cooling);
}

/// Promise: a recovered ledger grants no block until every node has reported, and believes the reports over its own rows.
#[test]
fn a_recovery_waits_for_the_nodes_blocks() {
    let mut site = Site::new();
    let [one, two] = site.world.nodes;
    site.world.done(Command::Recover(Recover {
        cluster: name("other", ClusterId::new),
        kind: RecoveryKind::Restored,
        revision_jump: crate::apply::JUMP_MIN,
        unknown_nodes: false,
    }));
    let ports = site.egress().and_then(|egress| egress.free_ports(two, 0));
    let ports = ports.expect("the backup has no block");
    for node in [one, two] {
        assert!(!site.is_granted(one));
        if node == two {
            site.done(EgressChange::Reported { node, ports });
        }
        site.world.done(Command::ConfirmNode(ConfirmNode {
            node,
            word: Word::Report,
            live: Vec::new(),
        }));
    }
    assert!(!site.is_granted(one));
    site.done(EgressChange::Reported { node: one, ports });
    let holders = Vec::from_iter(site.egress().expect("a claim").holders());
    assert_eq!(holders, [two], "a late report takes nothing");
}

/// Promise: no pod binds the address or starts in its namespace without a leader, and the claim cannot become another.
#[test]
fn the_claim_is_no_pods() {
    let mut site = Site::new();
    let mut bind = site.world.add("a", ADDRESS);
    bind.claim = BindClaim::Existing(site.claim);
    site.world.refused(Command::Bind(bind));
    site.world.refused(Command::TransferClaim(TransferClaim {
        claim: site.claim,
        to: claim_name("web-0"),
        override_holder: false,
    }));
    let waiting = pods_needing_leader(&site.world.ledger, &Default::default()).namespaces;
    assert_eq!(Vec::from_iter(waiting.into_values()), [Pods::All]);
}

/// Promise: the claim needs an announced vSwitch.
#[test]
fn a_claim_that_cannot_work_is_refused() {
    let mut world = World::new();
    let refusal = world.refused(create(&world)).to_string();
    assert!(
        refusal.contains("announce: link") || refusal.contains("NAT gateway"),
        "{refusal}"
    );
}

/// Promise (A21): part of a block goes to another node only after it has drained, its node has
/// confirmed that, and it has cooled. A report from before the draining takes nothing.
#[test]
fn a_block_drains_before_it_goes_back() {
    let mut site = Site::new();
    let [node, other] = site.world.nodes;
    assert!(site.is_added(node, range(1_024, 3_039)));
    let ports = range(2_032, 3_039);
    let seen = site.world.ledger.revision();
    site.done(EgressChange::Return { node, ports, seen });
    site.done(EgressChange::Drain { node, ports });
    site.done(EgressChange::Return { node, ports, seen });
    assert_eq!(site.ports_in_use(node), [range(1_024, 2_031), ports]);
    assert!(!site.is_added(other, ports));

    let seen = site.world.ledger.revision();
    site.done(EgressChange::Return { node, ports, seen });
    assert_eq!(site.ports_in_use(node), [range(1_024, 2_031)]);
    site.world.now_ms += COOLING_MS;
    assert!(!site.is_added(other, ports), "the node has not confirmed");
    site.confirm(node, site.world.ledger.revision());
    assert!(!site.is_added(other, ports), "the block cools");
    site.world.now_ms += 2_000;
    assert!(site.is_added(other, ports), "control");
}

/// Promise: a node never drains its last block, and no split leaves a block of fewer than 32 ports.
#[test]
fn a_node_keeps_some_ports() {
    let mut site = Site::new();
    let [node, _] = site.world.nodes;
    let ports = range(1_024, 3_039);
    assert!(site.is_added(node, ports));
    site.done(EgressChange::Drain { node, ports });
    assert!(
        site.egress()
            .is_some_and(|egress| egress.block_of(node).is_some())
    );
    let ports = range(1_030, 3_039);
    site.world
        .refused(site.command(EgressChange::Drain { node, ports }));
}

/// Promise: the event of a grant stores only the new block, however many the claim has. Before
/// cluster version 12 it stores the whole claim (control).
#[test]
fn an_event_stores_only_the_block_that_changed() {
    let mut site = Site::at(V11);
    let [node, _] = site.world.nodes;
    site.done(spec(32));
    let changes = |site: &mut Site, change| {
        let header = Header {
            ledger_time_ms: site.world.now_ms,
            wall_time_ms: site.world.now_ms,
        };
        let proposals = vec![proposal(site.command(change), "")];
        let mut applied = site.world.ledger.apply(&header, proposals);
        applied.groups.remove(0).changes
    };
    let first = changes(&mut site, EgressChange::Grant(node));
    assert!(matches!(first[..], [Change::Claim { .. }]));
    site.world.raise(newest());
    for first in (2_000..6_000).step_by(100) {
        let ports = range(first, first + 31);
        let stored = changes(&mut site, EgressChange::Add { node, ports });
        let [Change::PortBlocks(change)] = &stored[..] else {
            panic!("{stored:?}")
        };
        assert_eq!([change.before.len(), change.after.len()], [0, 1]);
    }
    assert_eq!(site.ports_in_use(node).len(), 41);
}

/// Promise: after a restore, a node's report takes only the reported ports from another node's block.
#[test]
fn a_recovery_adopts_parts_of_blocks() {
    let mut site = Site::new();
    let [node, other] = site.world.nodes;
    assert!(site.is_added(other, range(1_024, 3_039)));
    site.world.done(Command::Recover(Recover {
        cluster: name("other", ClusterId::new),
        kind: RecoveryKind::Restored,
        revision_jump: crate::apply::JUMP_MIN,
        unknown_nodes: false,
    }));
    let blocks = vec![range(2_032, 3_039), range(60_000, 61_000)];
    site.done(EgressChange::ReportedAll {
        node,
        blocks: blocks.clone(),
    });
    assert_eq!(site.ports_in_use(node), blocks);
    assert_eq!(site.ports_in_use(other), [range(1_024, 2_031)]);
}
