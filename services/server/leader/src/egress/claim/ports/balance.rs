//! Decides how many source ports of an egress claim each node gets. This module does no I/O, and
//! keeps no state between planning rounds.
//!
//! Free ports are used in this order:
//! 1. Each node without ports gets a first block (a range of ports). The block is smaller when
//!    ports are scarce.
//! 2. Some ports are kept free, as a reserve for new nodes.
//! 3. Each node that needs more ports gets up to twice its current number. The node with the fewest
//!    ports is served first.
//!
//! If too few ports are free, other nodes must drain up to half of their ports. Draining means that
//! a node stops using the ports for new connections. When the drained ports have become free, a
//! later round grants them.

mod pool;

use self::pool::{Pool, first_ports, is_ephemeral, last_ports};
use berth_domain::command::EgressChange;
use berth_domain::id::NodeId;
use berth_domain::row::{
    BlockState, EGRESS_PORTS, Egress, PORTS_PER_NODE, PORTS_PER_NODE_MIN, PortBlock,
};

/// The number of ports that are kept free for new nodes.
pub const RESERVE: u32 = EGRESS_PORTS / 8;
/// The number of ports that an idle node keeps. The node is only left with fewer if the reserve for
/// new nodes is about to run out.
const IDLE_PORTS: u32 = 252;
/// Decides when a busy node must give ports to a node that has too few. The giver must have at
/// least this many times as many ports as the receiver. For example, a node with 3,000 ports gives
/// 1,000 to a node that has 1,000. The giver never ends up with fewer ports than the receiver, so
/// ports never move back and forth.
const FAIR_RATIO: u32 = 3;
/// The planner counts ports as "free soon" only if it expects them to be free within this time.
///
/// A draining block gets no new connections, and the kernel forgets a closed connection within
/// three minutes. So if a block is still draining after this time, it must have a long-lived
/// connection.
const RETURNS_WITHIN_MS: u64 = 200_000;

/// A node that is connected to the leader, and runs pods that the egress claim selects.
pub struct Holder {
    pub node: NodeId,
    /// The number of ports that the node has asked for, or `None` if its agent has not counted its
    /// connections yet.
    pub wanted: Option<u32>,
}

/// One node's current and needed number of source ports, during one planning round.
struct Share {
    node: NodeId,
    /// The number of ports that the node uses for new connections.
    granted: u32,
    /// The number of ports that the node should have at least.
    needed: u32,
    /// The node's demand for ports, plus a margin. Any ports beyond this number count as idle. The
    /// margin keeps ports from moving between nodes every time the demand goes up or down.
    not_idle: u32,
    /// False if the node's ports have already changed in this round.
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
                can_change: true,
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
        // Compute three sizes and use the largest, but at least the minimum block size:
        // - Set `RESERVE` free ports aside. Divide the rest equally among the waiting nodes.
        // - Set `RESERVE / 2` free ports aside. Divide half of the rest among the waiting nodes.
        // - Take up to `RESERVE / 2` free ports, and give this node at most 1/32 of them. Dozens of
        //   nodes can then start without waiting for another node to give up ports.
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

    /// Refills the reserve of free ports for new nodes, by making nodes drain ports:
    /// 1. Nodes drain idle ports, until the reserve is full.
    /// 2. If the reserve is still less than half full, nodes also drain ports that they need, until
    ///    it is half full.
    ///
    /// Step 2 normally does not touch the first 2,016 ports that a node needs. That protection is
    /// dropped if `is_node_waiting` is true, which means that a new node got no ports at all.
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
        // If this node has few ports, let it use half of the reserve for new nodes. It then does
        // not have to wait for other nodes to drain ports.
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
        // Give the node at most half of the available ports, unless it needs more. If this node
        // took all of them, the next node that needs more would have to wait for ports to drain.
        // That can take minutes.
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

    /// If plenty of ports are free, raises the node's number of ports to the claim's
    /// `ports_per_node` setting. A node can be below that setting because it started when ports
    /// were scarce, or because the setting was raised.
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
        // If one node holds more than half of all ports, it would gain little from the other nodes'
        // small blocks. So in that case, let every node keep 2,016 ports for sudden bursts of
        // connections, even if those ports are idle.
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

    /// Returns the largest block that the node is giving up. Only considers blocks that are not yet
    /// available to other nodes.
    fn former_block(&self, node: NodeId) -> Option<PortBlock> {
        let former = self.egress.blocks.iter().filter(|block| {
            block.node == node && block.state != BlockState::Granted && block.is_taken(self.now_ms)
        });
        former.max_by_key(|block| block.ports.size()).copied()
    }

    /// Takes a block that the node was giving up, and grants about `size` of its ports to that node
    /// again. Released ports normally have to wait before they are reused. These ports need not
    /// wait, because no other node has used them meanwhile.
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
