//! Decides how many source ports of an egress claim each node gets. This module does no I/O, and
//! keeps no state between planning rounds.
//!
//! Free ports are used in this order:
//! 1. Nodes without ports get a first block (a range of ports). It is smaller when ports are
//!    scarce.
//! 2. The reserve of free ports for new nodes is refilled.
//! 3. Nodes that run short have their ports doubled, starting with the node that has the fewest.
//!
//! If too few ports are free, other nodes drain up to half of their ports, which means that they
//! stop using them for new connections. Those ports are granted in a later round, once they are
//! free.

mod pool;

use self::pool::{Pool, first_ports, is_ephemeral, last_ports};
use berth_domain::command::EgressChange;
use berth_domain::id::NodeId;
use berth_domain::row::{
    BlockState, EGRESS_PORTS, Egress, PORTS_PER_NODE, PORTS_PER_NODE_MIN, PortBlock,
};

/// The number of ports that are kept free for new nodes.
pub const RESERVE: u32 = EGRESS_PORTS / 8;
/// The number of ports that an idle node keeps, unless the free ports for new nodes are about to
/// run out.
const IDLE_PORTS: u32 = 252;
/// A busy node must give ports to a node that runs short only if it has at least this many times as
/// many ports. With a ratio of 3, a node with 3,000 ports gives 1,000 to a node that has 1,000. The
/// giver never ends up with fewer ports than the receiver, so ports never move back and forth.
const FAIR_RATIO: u32 = 3;
/// The planner treats ports as "free soon" only if they are expected to be free within this time.
/// The kernel forgets a closed connection within three minutes. So if a block of ports has been
/// draining for longer than this, it has a long-lived connection.
const RETURNS_WITHIN_MS: u64 = 200_000;

/// A connected node that has selected pods.
pub struct Holder {
    pub node: NodeId,
    /// The number of ports that the node has asked for, or `None` if its agent has not counted its
    /// connections yet.
    pub wanted: Option<u32>,
    /// True if the node's number of ports may change. False if the node is limited to a single
    /// block of ports, for example because its agent is old.
    pub is_resizable: bool,
}

/// One node's current and needed number of source ports, during one planning round.
struct Share {
    node: NodeId,
    /// The number of ports that the node uses for new connections.
    granted: u32,
    /// The number of ports that the node should have at least.
    needed: u32,
    /// The node's ports are treated as idle only beyond this number. It adds a margin to the node's
    /// demand, so that ports do not move every time the demand goes up or down.
    not_idle: u32,
    /// False if the node's ports cannot change, or have already changed in this round.
    can_change: bool,
}

pub struct Balance<'a> {
    egress: &'a Egress,
    now_ms: u64,
    shares: Vec<Share>,
    pool: Pool,
    /// The number of ports that are free or soon will be, minus those promised to waiting nodes in
    /// this round.
    supply: i64,
    changes: Vec<EgressChange>,
}

/// Returns true if a node with this many ports can give up half of them, without either half being
/// smaller than the minimum block size.
pub fn can_halve(ports: u32) -> bool {
    ports / 2 >= PORTS_PER_NODE_MIN
}

/// Returns true if the block has been draining for so long that it must have a long-lived
/// connection. `now_ms` is the ledger time.
pub fn is_stuck(block: &PortBlock, now_ms: u64) -> bool {
    matches!(block.state, BlockState::Draining { since_ms, .. } if now_ms >= since_ms + RETURNS_WITHIN_MS)
}

impl<'a> Balance<'a> {
    /// Prepares a round. `now_ms` is the ledger time.
    pub fn new(egress: &'a Egress, holders: Vec<Holder>, now_ms: u64) -> Self {
        let shares = holders.iter().map(|holder| {
            let own = egress.granted().filter(|block| block.node == holder.node);
            let granted = own.map(|block| block.ports.size()).sum();
            let wanted = holder.wanted.unwrap_or(granted);
            let floor = IDLE_PORTS.min(egress.spec.ports_per_node);
            Share {
                node: holder.node,
                granted,
                needed: wanted.max(floor),
                not_idle: wanted.saturating_add(wanted.min(RESERVE)).max(floor),
                can_change: holder.is_resizable,
            }
        });
        let mut balance = Self {
            egress,
            now_ms,
            shares: shares.collect(),
            pool: Pool::new(egress.free_ranges(now_ms)),
            supply: 0,
            changes: Vec::new(),
        };
        balance.shares.sort_by_key(|share| share.granted);
        let returning: u32 = egress
            .blocks
            .iter()
            .map(|block| balance.returning(block))
            .sum();
        balance.supply = (balance.pool.size() + returning).into();
        balance
    }

    pub fn plan(mut self) -> Vec<EgressChange> {
        let newcomers = self.shares.partition_point(|share| share.granted == 0);
        for place in 0..newcomers {
            self.grant_first_block(place, (newcomers - place) as u32);
        }
        self.refill_reserve(self.changes.len() < newcomers);
        for place in newcomers..self.shares.len() {
            let share = &self.shares[place];
            if share.can_change && share.granted < share.needed {
                self.grow(place);
            }
        }
        for place in newcomers..self.shares.len() {
            self.top_up(place);
        }
        self.changes
    }

    /// Returns the number of the block's ports that will soon be free.
    fn returning(&self, block: &PortBlock) -> u32 {
        let is_soon = match block.state {
            BlockState::Granted => false,
            BlockState::Draining { .. } => !is_stuck(block, self.now_ms),
            // These ports become free only after their node confirms that it has stopped using
            // them. Count on that only for a connected node, because others may never confirm.
            BlockState::Revoked | BlockState::Drained => {
                self.shares.iter().any(|share| share.node == block.node)
            }
            BlockState::Cooling(until_ms) => {
                self.now_ms < until_ms && until_ms <= self.now_ms + RETURNS_WITHIN_MS
            }
        };
        if is_soon { block.ports.size() } else { 0 }
    }

    /// Gives the node `self.shares[place]` its first block of ports. `waiting` is the number of
    /// nodes that still need a first block, including this one.
    fn grant_first_block(&mut self, place: usize, waiting: u32) {
        let free = self.pool.size();
        // Use the largest of three sizes, but at least the minimum block size:
        // - The free ports beyond the reserve, divided equally among the waiting nodes.
        // - Half of the free ports beyond `RESERVE / 2`, divided in the same way.
        // - At most 1/32 of the last `RESERVE / 2` free ports, so that dozens of nodes can start
        //   before any block has drained.
        let affordable = (free.saturating_sub(RESERVE) / waiting)
            .max(free.saturating_sub(RESERVE / 2) / (2 * waiting))
            .max(free.min(RESERVE / 2) / (2 * waiting).max(32))
            .max(PORTS_PER_NODE_MIN);
        let size = affordable.min(self.egress.spec.ports_per_node);
        let node = self.shares[place].node;
        if let Some(block) = self.former_block(node) {
            self.resume(place, block, self.egress.spec.ports_per_node);
        } else if let Some(ports) = self.pool.take_lowest(size) {
            self.supply -= i64::from(ports.size());
            self.change(place, EgressChange::Add { node, ports });
        }
    }

    /// Makes nodes drain ports to refill the reserve for new nodes. Idle ports are drained until
    /// the reserve is full. Ports that a node needs are drained only until the reserve is half
    /// full. Each node keeps up to 2,016 needed ports, unless `is_node_waiting` says that a new
    /// node got no ports at all.
    fn refill_reserve(&mut self, is_node_waiting: bool) {
        self.reclaim_idle(RESERVE);
        self.reclaim(RESERVE / 2, |share| {
            let kept = if is_node_waiting {
                0
            } else {
                share.needed.min(PORTS_PER_NODE)
            };
            share.granted.saturating_sub(kept).min(share.granted / 2)
        });
    }

    /// Doubles the ports of a node that runs short. If too few ports are free, makes other nodes
    /// drain some of theirs instead.
    fn grow(&mut self, place: usize) {
        let Share {
            node,
            granted,
            needed,
            ..
        } = self.shares[place];
        self.shares[place].can_change = false;
        let lacking = granted.min(needed - granted).max(PORTS_PER_NODE_MIN);
        // A node with few ports may use half of the reserve, so that it need not wait.
        let kept = if granted < 2 * PORTS_PER_NODE {
            RESERVE / 2
        } else {
            RESERVE
        };
        let unpromised = u32::try_from(self.supply - i64::from(kept)).unwrap_or(0);
        if let Some(block) = self.former_block(node)
            && self.returning(&block).min(granted) <= unpromised
        {
            return self.resume(place, block, granted);
        }
        // Give the node at most half of the available ports, unless it needs more. If it took them
        // all, the next node to run short would have to wait for ports to drain, which can take
        // minutes.
        let available = unpromised.min(self.pool.size().saturating_sub(kept));
        let size = granted.min(available).min((available / 2).max(lacking));
        if let Some(ports) = self.pool.take_ephemeral(size) {
            self.supply -= i64::from(ports.size());
            return self.change(place, EgressChange::Add { node, ports });
        }
        self.reclaim_idle(kept + lacking);
        self.reclaim(kept + lacking, |other| {
            if other.granted >= FAIR_RATIO * granted {
                granted
            } else {
                0
            }
        });
        self.supply -= i64::from(lacking);
    }

    /// Gives a node more ports until it has the claim's `ports_per_node`, if plenty are free. A
    /// node can have fewer because it started when ports were scarce, or because the setting was
    /// raised.
    fn top_up(&mut self, place: usize) {
        let share = &self.shares[place];
        let node = share.node;
        let missing = self
            .egress
            .spec
            .ports_per_node
            .saturating_sub(share.granted);
        let spare = self.supply.min(self.pool.size().into());
        if share.can_change
            && spare >= i64::from(missing + 2 * RESERVE)
            && let Some(ports) = self.pool.take_lowest(missing)
        {
            self.supply -= i64::from(ports.size());
            self.change(place, EgressChange::Add { node, ports });
        }
    }

    /// Makes nodes drain ports that they do not need, until `goal` ports are free or soon will be.
    fn reclaim_idle(&mut self, goal: u32) {
        // If one node holds more than half of all ports, shrinking the other nodes' small blocks
        // would add little to its share. In that case every node keeps 2,016 ports for sudden
        // bursts of connections.
        let has_dominant_node = self
            .shares
            .iter()
            .any(|share| share.granted > EGRESS_PORTS / 2);
        let kept = if has_dominant_node { PORTS_PER_NODE } else { 0 };
        self.reclaim(goal, |share| {
            let idle = share.granted.saturating_sub(share.not_idle.max(kept));
            // Ignore a small surplus, which would only split the node's blocks into many pieces.
            if idle >= share.granted / 4 {
                idle.min(share.granted / 2)
            } else {
                0
            }
        });
    }

    /// Makes nodes drain ports until `goal` ports are free or soon will be. `offer` returns how
    /// many ports a node can give up. The nodes with the most ports give first.
    fn reclaim(&mut self, goal: u32, offer: impl Fn(&Share) -> u32) {
        for place in (0..self.shares.len()).rev() {
            let Ok(lacking @ 1..) = u32::try_from(i64::from(goal) - self.supply) else {
                return;
            };
            let share = &self.shares[place];
            let node = share.node;
            let size = offer(share).min(lacking.max(IDLE_PORTS));
            let own = self.egress.granted().filter(|block| block.node == node);
            let best = own.max_by_key(|block| (!is_ephemeral(block.ports), block.ports.size()));
            if share.can_change
                && let Some(ports) = best.and_then(|block| last_ports(block.ports, size))
                && ports.size() < share.granted
            {
                self.supply += i64::from(ports.size());
                self.change(place, EgressChange::Drain { node, ports });
            }
        }
    }

    /// Returns the largest block that the node is giving up, and that no other node can have yet.
    fn former_block(&self, node: NodeId) -> Option<PortBlock> {
        let former = self.egress.blocks.iter().filter(|block| {
            block.node == node && block.state != BlockState::Granted && block.is_taken(self.now_ms)
        });
        former.max_by_key(|block| block.ports.size()).copied()
    }

    /// Gives the node back about `size` ports of a block that it was giving up. The usual waiting
    /// period before ports are reused does not apply, because no other node has used them
    /// meanwhile.
    fn resume(&mut self, place: usize, block: PortBlock, size: u32) {
        let ports = first_ports(block.ports, size).unwrap_or(block.ports);
        self.supply -= i64::from(self.returning(&block).min(ports.size()));
        let node = block.node;
        self.change(place, EgressChange::Add { node, ports });
    }

    fn change(&mut self, place: usize, change: EgressChange) {
        self.shares[place].can_change = false;
        self.changes.push(change);
    }
}
