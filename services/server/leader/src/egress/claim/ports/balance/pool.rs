//! Chooses which of an egress claim's free ports a new block gets. This module does no I/O.

use berth_domain::row::{PORTS_PER_NODE_MIN, PortRange};

/// The default range from which Linux chooses the source ports of outgoing connections.
const EPHEMERAL: PortRange = PortRange {
    first: 32_768,
    last: 60_999,
};
/// When a node needs an additional block, the search for free ports starts just below this port and
/// goes downwards.
///
/// Pods choose their source ports from `EPHEMERAL`. If the pod's node holds the chosen port, the
/// connection keeps that port. Blocks inside `EPHEMERAL` are therefore the most useful, and this
/// value lies just above that range.
///
/// The value is the first egress port plus a multiple of the default block size, so no gaps remain
/// between blocks.
const EPHEMERAL_END: u32 = 61_504;

/// The free ranges of ports, in ascending order. Each is large enough for a block.
pub struct Pool(Vec<PortRange>);

impl Pool {
    pub fn new(mut free: Vec<PortRange>) -> Self {
        free.retain(|ports| ports.is_valid_block());
        Self(free)
    }

    /// Returns the number of free ports.
    pub fn size(&self) -> u32 {
        self.0.iter().map(|ports| ports.size()).sum()
    }

    /// Removes the lowest `size` consecutive free ports from the pool and returns them. If no free
    /// range is that long, takes the largest range instead.
    pub fn take_lowest(&mut self, size: u32) -> Option<PortRange> {
        let fitting = self.0.iter().copied().find(|ports| ports.size() >= size);
        let ports = first_ports(fitting.or(self.largest())?, size)?;
        Some(self.remove(ports))
    }

    /// Removes the highest `size` consecutive free ports below `EPHEMERAL_END` from the pool, and
    /// returns them. If no free range below that port is long enough, takes the ports from the
    /// largest free range instead.
    pub fn take_ephemeral(&mut self, size: u32) -> Option<PortRange> {
        let mut below = self.0.iter().filter_map(|ports| {
            let end = EPHEMERAL_END.min(u32::from(ports.last) + 1);
            PortRange::between(ports.first.into(), end)
        });
        let fitting = below.rfind(|ports| ports.size() >= size);
        let ports = last_ports(fitting.or(self.largest())?, size)?;
        Some(self.remove(ports))
    }

    fn largest(&self) -> Option<PortRange> {
        self.0.iter().copied().max_by_key(|ports| ports.size())
    }

    fn remove(&mut self, taken: PortRange) -> PortRange {
        *self = Self::new(
            self.0
                .iter()
                .flat_map(|ports| ports.without(taken))
                .collect(),
        );
        taken
    }
}

/// Returns true if the range overlaps Linux's default range of source ports. Ports in that range
/// let connections keep their original source port. So when a node must give up ports, it gives up
/// other ports first.
pub fn is_ephemeral(ports: PortRange) -> bool {
    ports.overlaps(EPHEMERAL)
}

/// Returns the first `size` ports of the range. See [`cut_size`] for the exceptions.
pub fn first_ports(range: PortRange, size: u32) -> Option<PortRange> {
    let first = u32::from(range.first);
    PortRange::between(first, first + cut_size(range, size)?)
}

/// Returns the last `size` ports of the range. See [`cut_size`] for the exceptions.
pub fn last_ports(range: PortRange, size: u32) -> Option<PortRange> {
    let end = u32::from(range.last) + 1;
    PortRange::between(end - cut_size(range, size)?, end)
}

/// Returns how many ports to cut from `range` for a request of `size` ports. That is normally
/// `size`, but it is the whole range if the remainder would be below the minimum block size.
/// Returns `None` if `size` itself is below that minimum.
fn cut_size(range: PortRange, size: u32) -> Option<u32> {
    let has_rest = range.size() >= size + PORTS_PER_NODE_MIN;
    (size >= PORTS_PER_NODE_MIN).then_some(if has_rest { size } else { range.size() })
}
