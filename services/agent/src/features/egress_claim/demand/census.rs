//! Counts the source ports that this node's connections use on an egress claim's address. This
//! module does no I/O.
//!
//! Connections to different destinations can share a source port. So the destination with the most
//! connections determines how many ports the node needs.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use berth_datapath::egress_claim::Translation;

/// Ports are counted in groups of this many consecutive ports, called cells. This is also the
/// smallest range of ports that the leader takes back from a node.
const CELL_PORTS: u32 = 32;
/// The smallest non-zero result of [`Census::wanted_ports`]. It is chosen so that doubling it five
/// times gives 2,016, the default size of the first port range that a node is granted.
const WANTED_MIN: u32 = 63;
/// The limit up to which a node requests at least twice the ports that it expects to use. Above
/// this limit, the node adds a smaller percentage, to leave ports for other nodes.
const DOUBLED_UP_TO: u32 = 8_064;

/// The threshold for fast growth, in additional ports used between two measurements. At or above
/// this threshold, the node assumes that the growth will continue at the same rate for
/// `LOOK_AHEAD`.
///
/// A very busy node then gets all the ports it needs at once, instead of exhausting one range after
/// another. An exhausted range delays new connections for a minute, because the destination server
/// still has those ports in TIME_WAIT.
const FAST_GROWTH_PORTS: u32 = 500;
const LOOK_AHEAD: Duration = Duration::from_secs(10);

/// The target of a connection: an IP protocol number and a destination. Connections to different
/// targets can use the same source port.
type Target = (u8, SocketAddr);

/// Collects the connections of one claim during a pass over the conntrack table.
#[derive(Default)]
pub struct Counter {
    /// Maps a target and a cell (a group of 32 consecutive ports) to a bit mask of the ports in
    /// use. A plain counter could be too high, because one pass over the conntrack table can return
    /// an entry twice.
    cells: HashMap<(Target, u32), u32>,
}

/// The use of one claim's ports, as counted in one pass over the conntrack table.
#[derive(Clone, Debug, Default)]
pub struct Census {
    /// The number of used ports in each cell (a group of 32 consecutive ports). Only the
    /// destination that uses the most ports in the cell is counted. Unused cells have no entry.
    cells: HashMap<u32, u32>,
    /// The destination that uses the most ports.
    pub busiest: Option<SocketAddr>,
    /// The number of ports that the busiest destination uses.
    pub used: u32,
}

impl Counter {
    pub fn add(&mut self, connection: &Translation) {
        let port = u32::from(connection.seen_as.port());
        let target = (connection.protocol, connection.destination);
        *self.cells.entry((target, port / CELL_PORTS)).or_default() |= 1 << (port % CELL_PORTS);
    }

    pub fn finish(self) -> Census {
        let mut census = Census::default();
        let mut totals = HashMap::<Target, u32>::new();
        for ((target, cell), bits) in self.cells {
            let most = census.cells.entry(cell).or_default();
            *most = bits.count_ones().max(*most);
            *totals.entry(target).or_default() += bits.count_ones();
        }
        if let Some(((_, destination), used)) = totals.into_iter().max_by_key(|(_, used)| *used) {
            census.busiest = Some(destination);
            census.used = used;
        }
        census
    }
}

impl Census {
    /// Returns the number of ports to request from the leader: the expected use plus a margin. The
    /// expected use is extrapolated from the growth since the `previous` measurement. `growth_time`
    /// is the time over which that growth happened.
    ///
    /// The result is rounded up in large steps, so that the report to the leader rarely changes.
    pub fn wanted_ports(&self, previous: &Self, growth_time: Duration) -> u32 {
        if self.used == 0 {
            return 0;
        }
        let growth = self.used.saturating_sub(previous.used);
        let repetitions = if growth >= FAST_GROWTH_PORTS {
            (LOOK_AHEAD.as_millis() / growth_time.as_millis().max(1)).max(1) as u32
        } else {
            1
        };
        let expected = self.used + (growth * repetitions).min(u16::MAX.into());
        if expected > DOUBLED_UP_TO {
            let spare = DOUBLED_UP_TO.max(expected / 2);
            return (expected + spare).next_multiple_of(DOUBLED_UP_TO / 2);
        }
        (2 * expected).div_ceil(WANTED_MIN).next_power_of_two() * WANTED_MIN
    }

    /// Returns the free fraction of the range in eighths, from 0 (full) to 8 (unused), rounded to
    /// the nearest eighth.
    pub fn free_eighths(&self, ports: &RangeInclusive<u16>) -> u8 {
        let size = ports.len() as u32;
        let used = self.used_between((*ports.start()).into(), (*ports.end()).into());
        ((size.saturating_sub(used) * 8 + size / 2) / size) as u8
    }

    /// Returns the sub-ranges of the port range `block` that no connection uses. The range is
    /// examined in pieces of at least `CELL_PORTS` ports, and each piece is either returned whole
    /// or left out.
    ///
    /// So a long-lived connection ties up only the ports near its own, and the node can give the
    /// rest back to the leader.
    pub fn empty_parts(&self, block: &RangeInclusive<u16>) -> Vec<RangeInclusive<u16>> {
        let end = u32::from(*block.end());
        let mut parts: Vec<RangeInclusive<u16>> = Vec::new();
        let mut first = u32::from(*block.start());
        while first <= end {
            let is_last_piece = first + 2 * CELL_PORTS - 1 > end;
            let last = if is_last_piece {
                end
            } else {
                first + CELL_PORTS - 1
            };
            if self.used_between(first, last) == 0 {
                let adjacent = parts.pop_if(|part| u32::from(*part.end()) + 1 == first);
                parts.push(adjacent.map_or(first as u16, |part| *part.start())..=last as u16);
            }
            first = last + 1;
        }
        parts
    }

    /// Estimates how many ports in `first..=last` the busiest destination in that range uses. The
    /// estimate can be too high, but never too low.
    fn used_between(&self, first: u32, last: u32) -> u32 {
        let cells = first / CELL_PORTS..=last / CELL_PORTS;
        cells.filter_map(|cell| self.cells.get(&cell)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts TCP connections from these source ports to each of these ports of one host.
    fn census(ports: impl Iterator<Item = u16>, servers: RangeInclusive<u16>) -> Census {
        let mut counter = Counter::default();
        for port in ports {
            for server in servers.clone() {
                counter.add(&Translation {
                    source: [10, 0, 0, 1].into(),
                    seen_as: ([198, 51, 100, 1], port).into(),
                    destination: ([192, 0, 2, 1], server).into(),
                    protocol: 6,
                    is_answered: true,
                });
            }
        }
        counter.finish()
    }

    /// Promise: a node wants more ports once one destination uses half of them, and earlier while
    /// the use grows. Connections to several destinations do not add up (control).
    #[test]
    fn a_node_wants_room_for_its_busiest_destination() {
        let steady = |census: Census| census.wanted_ports(&census, LOOK_AHEAD);
        assert_eq!(steady(census(1_024..2_032, 80..=89)), 2_016);
        assert_eq!(steady(census(1_024..2_033, 80..=80)), 4_032);
        assert_eq!(steady(census(1_024..21_024, 80..=80)), 32_256);
        let sudden = census(1_024..2_033, 80..=80);
        let grown_in = |time| sudden.wanted_ports(&Census::default(), time);
        assert_eq!(grown_in(LOOK_AHEAD), 8_064);
        assert_eq!(grown_in(Duration::from_millis(250)), 64_512);
        assert_eq!(sudden.free_eighths(&(1_024..=3_039)), 4);
        assert_eq!(Census::default().wanted_ports(&sudden, LOOK_AHEAD), 0);
    }

    /// Promise: only parts without a connection are offered back, and no piece is too small to be a
    /// block.
    #[test]
    fn a_connection_keeps_only_its_neighbouring_ports() {
        let census = census([1_100, 1_230].into_iter(), 80..=80);
        let parts = census.empty_parts(&(1_024..=1_233));
        assert_eq!(parts, [1_024..=1_087, 1_120..=1_183]);
        assert_eq!(census.empty_parts(&(65_000..=65_535)), [65_000..=65_535]);
    }
}
