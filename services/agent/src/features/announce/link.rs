//! Announces addresses on the node's links. It makes the kernel answer ARP and neighbour discovery
//! (ND) requests for those addresses. It also sends gratuitous ARP and unsolicited neighbour
//! advertisements. It deals only with addresses, not with pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::Error;
use berth_datapath::announce::{Interface, set_proxies};
use tracing::info;

use crate::kernel::neighbour;

/// The interval between the initial announcements of an address. It is just over a second, because
/// a neighbour may ignore updates for a second after it has learned an address.
const BURST_EVERY_MS: u64 = 1_100;
/// The number of announcements in the initial burst for an address.
const BURST_COUNT: u32 = 6;
/// The interval between announcements after the initial burst. A neighbour may have missed the
/// burst during an outage that this node did not notice. The later announcements update its cache.
const REFRESH_EVERY_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub struct LinkAnnouncer {
    /// The announcement schedule for each interface index and address. An address without an entry
    /// starts with a burst of announcements.
    schedules: BTreeMap<(u32, IpAddr), Schedule>,
}

#[derive(Debug, Default)]
struct Schedule {
    sent: u32,
    due_ms: u64,
}

impl LinkAnnouncer {
    /// Makes the kernel answer ARP and ND for exactly the `wanted` addresses. Also sends the
    /// announcements that are due, except for `passive` addresses. Blocks the thread.
    pub fn apply(
        &mut self,
        wanted: &BTreeMap<IpAddr, Interface>,
        passive: &BTreeSet<IpAddr>,
        now_ms: u64,
    ) -> Result<(), Error> {
        let added = set_proxies(wanted);
        let mut before = std::mem::take(&mut self.schedules);
        if let Ok(added) = &added {
            before.retain(|(_, address), _| !added.contains(address));
        }
        let mut due: BTreeMap<&str, Vec<IpAddr>> = BTreeMap::new();
        for (&address, link) in wanted {
            if link.is_up() && !passive.contains(&address) {
                let key = (link.index(), address);
                let mut schedule = before.remove(&key).unwrap_or_default();
                if schedule.advance(now_ms) {
                    due.entry(link.name()).or_default().push(address);
                }
                self.schedules.insert(key, schedule);
            }
        }
        for (interface, addresses) in due {
            if let Err(reason) = neighbour::announce_once(interface, &addresses) {
                info!(interface, %reason, "cannot send gratuitous ARP or neighbour advertisements; retrying");
            }
        }
        added.map(drop)
    }

    /// Makes the next `apply` start a new burst of announcements on the interfaces whose index
    /// matches the predicate.
    pub fn restart_bursts(&mut self, is_selected: impl Fn(u32) -> bool) {
        self.schedules.retain(|(link, _), _| !is_selected(*link));
    }

    /// Returns the time (in ms since boot) at which `apply` next has an announcement to send.
    pub fn due_ms(&self) -> Option<u64> {
        self.schedules
            .values()
            .map(|schedule| schedule.due_ms)
            .min()
    }
}

impl Schedule {
    /// Returns true if an announcement is due, and then records it as sent.
    fn advance(&mut self, now_ms: u64) -> bool {
        if now_ms < self.due_ms {
            return false;
        }
        self.sent = self.sent.saturating_add(1);
        self.due_ms = if self.sent < BURST_COUNT {
            now_ms + BURST_EVERY_MS
        } else {
            // Round up to a full minute, so that all addresses are announced again at the same
            // time.
            (now_ms + 1).next_multiple_of(REFRESH_EVERY_MS)
        };
        true
    }
}

#[cfg(test)]
mod tests {
    /// Promise: an address is announced at once, again for five seconds, and then every minute.
    #[test]
    fn a_burst_and_then_every_minute() {
        let mut schedule = super::Schedule::default();
        let sent = Vec::from_iter((0..130_000).step_by(100).filter(|ms| schedule.advance(*ms)));
        assert_eq!(
            sent,
            [0, 1_100, 2_200, 3_300, 4_400, 5_500, 60_000, 120_000]
        );
    }
}
