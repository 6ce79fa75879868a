//! Decides how many source ports of an egress claim each node gets. This module does no I/O, and
//! keeps no state between planning rounds.
//!
//! The needs are served in this order:
//! 1. Nodes without ports get a first block, which is smaller when ports are scarce.
//! 2. The reserve for new nodes is refilled.
//! 3. Nodes that run short get twice their ports, starting with the node that has the fewest.
//!
//! If too few ports are free, other nodes drain up to half of theirs. Those ports are granted in a
//! later round, once they are free.

mod pool;

use self::pool::{Pool, first_ports, is_ephemeral, last_ports};
use berth_domain::command::EgressChange;
use berth_domain::id::NodeId;
use berth_domain::row::{
    BlockState, EGRESS_PORTS, Egress, PORTS_PER_NODE, PORTS_PER_NODE_MIN, PortBlock,
};

/// The number of ports that are kept free for new nodes.
pub const RESERVE: u32 = EGRESS_PORTS / 8;
/// The number of ports that an idle node keeps, unless new nodes are about to find none.
const IDLE_PORTS: u32 = 252;
/// A busy node gives ports to another only if it has at least this many times as many. With 3, it
/// still has at least as many as the other afterwards, so ports never move back and forth.
const FAIR_RATIO: u32 = 3;
/// Ports count as coming back only if that takes at most this long. The kernel forgets a closed
/// connection within three minutes, so a block that drains for longer has a long-lived connection.
const RETURNS_WITHIN_MS: u64 = 200_000;

/// A connected node that has selected pods.
pub struct Holder {
    pub node: NodeId,
    /// The number of ports that the node has asked for, or `None` if its agent has not counted its
    /// connections yet.
    pub wanted: Option<u32>,
    /// False if the node must keep a single block.
    pub is_resizable: bool,
}

/// A node's part of the ports.
struct Share {
    node: NodeId,
    /// The number of ports that the node uses for new connections.
    granted: u32,
    /// The number of ports that the node should have at least.
    needed: u32,
    /// The number of the node's ports that do not count as idle. It is higher than `needed`, so
    /// that a demand which goes up and down does not move ports each time.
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

/// Returns true if a node with this many ports can give up half, and both halves are blocks.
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
            // A node that is silent may never confirm that it has stopped.
            BlockState::Revoked | BlockState::Drained => {
                self.shares.iter().any(|share| share.node == block.node)
            }
            BlockState::Cooling(until_ms) => {
                self.now_ms < until_ms && until_ms <= self.now_ms + RETURNS_WITHIN_MS
            }
        };
        if is_soon { block.ports.size() } else { 0 }
    }

    /// Gives a node its first block. `waiting` counts this node and the others that still need one.
    fn grant_first_block(&mut self, place: usize, waiting: u32) {
        let free = self.pool.size();
        // Share the ports above the reserve equally. If there are none, share half of the reserve's
        // upper half. After that, give each node at most 1/32 of the rest, so that dozens of nodes
        // can start before any block has drained.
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

    /// Drains idle ports until the reserve is full. Ports in use are drained only until it is half
    /// full, and a node keeps up to 2,016 of those unless a new node has got no block.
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

    /// Doubles the ports of a node that runs short, or makes other nodes drain some for it.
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
        // Unless the node needs more, it takes at most half of the available ports. Another node
        // could get them back only after they have drained, which can take minutes.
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

    /// Brings a node up to the size in the claim's settings, if ports are plentiful. The node may
    /// have started when they were scarce, or the setting may have been raised.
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

    /// Makes nodes drain ports that they do not need, until the supply reaches `goal`.
    fn reclaim_idle(&mut self, goal: u32) {
        // If one node holds more than half of all ports, draining the others' first blocks would
        // gain it little. So they keep 2,016 ports for sudden bursts.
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

    /// Makes nodes drain ports until the supply reaches `goal`. `offer` says how many ports a node
    /// can give, and the nodes with the most ports give first.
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

    /// Grants the node about `size` ports of a block that it was giving up. They need no cooling,
    /// because no other node has used them since.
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
