//! What nodes do with packets. The shipped feeds turn the history into routes and rules, and the agents' shipped state takes them.
//!
//! It rolls no dice, and only tells the fleet which packets each machine drops.

mod verdict;

pub use verdict::running;

use crate::fleet::Fleet;
use crate::make;
use crate::world::Violation;
use berth_agent::Mirror;
use berth_datapath::Changes;
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::{BootId, Revision};
use berth_policy::{NodeState, WatcherId};
use berth_proto::v1::WatchPoliciesRequest;
use berthd_leader::Backend;
use berthd_watch::network::stepped::RouteFeed;
use berthd_watch::network_policy::stepped::PolicyFeed;
use verdict::Paths;

pub struct Dataplane {
    feeds: Option<Feeds>,
    /// Committed since the last turn.
    pub groups: Vec<EventGroup>,
    /// By machine.
    nodes: Vec<Node>,
}

/// Of the newest leader.
struct Feeds {
    term: u64,
    routes: RouteFeed,
    policies: PolicyFeed,
}

#[derive(Default)]
struct Node {
    boot: Option<BootId>,
    mirror: Mirror,
    rules: NodeState,
    stream: Option<WatcherId>,
    /// The ledger's revision when the node last had all that a leader could tell it.
    heard: Revision,
    /// It missed changes of a cluster that was then lost. Only a snapshot, which needs the operator, can put its rules right.
    has_missed_lost_changes: bool,
    paths: Paths,
}

impl Dataplane {
    /// No node knows anything.
    pub fn new(machines: usize) -> Self {
        Self {
            feeds: None,
            groups: Vec::new(),
            nodes: (0..machines).map(|_| Node::default()).collect(),
        }
    }

    /// All servers are lost at this revision. The nodes keep what they have.
    pub fn lose_servers(&mut self, revision: Revision) {
        self.feeds = None;
        self.groups.clear();
        for node in &mut self.nodes {
            node.has_missed_lost_changes |= node.heard < revision;
        }
    }

    /// Updates the nodes that reach the leader, and judges them.
    pub fn turn(
        &mut self,
        backend: &Backend,
        ledger: &Ledger,
        reaches_leader: impl Fn(usize) -> bool,
        fleet: &mut Fleet,
    ) -> Result<(), Violation> {
        let term = backend.reads.role().term;
        self.feeds.take_if(|feeds| feeds.term < term);
        let feeds = self.feeds.get_or_insert_with(|| {
            self.nodes.iter_mut().for_each(|node| node.stream = None);
            Feeds {
                term,
                routes: RouteFeed::new(ledger),
                policies: PolicyFeed::new(ledger, backend.reads.facts()),
            }
        });
        if term < feeds.term {
            return Ok(());
        }
        for (machine, node) in self.nodes.iter_mut().enumerate() {
            node.follow_boot(fleet.boot_id(machine), feeds);
            let has_stream = reaches_leader(machine) && !fleet.machines[machine].overlay.is_deaf;
            node.keep_stream(machine, has_stream, feeds, ledger);
        }
        let groups = std::mem::take(&mut self.groups);
        feeds.routes.follow(&groups, ledger);
        feeds
            .policies
            .follow(&groups, ledger, backend.reads.facts());
        let running = running(fleet);
        for (machine, node) in self.nodes.iter_mut().enumerate() {
            if node.update(feeds, ledger) {
                node.judge(machine, &running, fleet, ledger.is_recovering())?;
            }
        }
        for (machine, node) in self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| node.stream.is_some())
        {
            let peers = node.mirror.state.fenced_peers();
            fleet.set_drops(
                machine,
                peers
                    .flat_map(|(_, peer)| peer.fenced.keys().copied())
                    .collect(),
            )?;
        }
        Ok(())
    }
}

impl Node {
    fn follow_boot(&mut self, boot: BootId, feeds: &mut Feeds) {
        if self.boot.as_ref() == Some(&boot) {
            return;
        }
        if let Some(id) = self.stream {
            feeds.policies.close(id);
        }
        *self = Self {
            boot: Some(boot),
            ..Self::default()
        };
    }

    fn keep_stream(
        &mut self,
        machine: usize,
        reaches_leader: bool,
        feeds: &mut Feeds,
        ledger: &Ledger,
    ) {
        if let Some(id) = self.stream.take_if(|_| !reaches_leader) {
            feeds.policies.close(id);
        }
        if self.stream.is_none() && reaches_leader {
            let request = WatchPoliciesRequest {
                node: make::node_name(machine).to_string(),
                held: Some(self.rules.held_peers()),
                shares_rules: true,
                ..WatchPoliciesRequest::default()
            };
            self.stream = Some(feeds.policies.open(request, ledger));
        }
    }

    /// Whether it has all that the leader can tell it.
    fn update(&mut self, feeds: &mut Feeds, ledger: &Ledger) -> bool {
        let Some(id) = self.stream else { return false };
        let Some(updates) = feeds.policies.updates(id) else {
            feeds.policies.close(id);
            self.stream = None;
            return false;
        };
        for update in &updates {
            self.rules.apply(update);
            self.has_missed_lost_changes &= !update.begins_snapshot || update.is_partial;
        }
        if self.heard != ledger.revision() {
            let (origin, revision) = self.mirror.position();
            let updates = feeds.routes.updates(&origin, Revision(revision), ledger);
            self.mirror.apply(&updates, &mut Changes::default());
            self.heard = ledger.revision();
        }
        true
    }
}
