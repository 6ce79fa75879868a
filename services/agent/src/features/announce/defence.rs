//! A state machine that detects when another host uses one of our addresses, and defends the
//! address by announcing it again. As in RFC 5227 §2.4 (c), we never give an address up. This
//! module does no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_datapath::Mac;

/// The minimum time between two defensive announcements of an address (DEFEND_INTERVAL in RFC
/// 5227). Without it, two hosts that both defend an address would flood the link.
const DEFEND_INTERVAL_MS: u64 = 10_000;
/// The delay before a new address is first probed for conflicts. By then the ADD has finished, and
/// the switches have received the first announcement.
const FIRST_PROBE_AFTER_MS: u64 = 1_000;
/// The shortest interval between regular conflict probes of one address.
const PROBE_EVERY_MS: u64 = 20_000;
/// The minimum probe interval per watched address. For example, a node with 100 addresses probes
/// each one every 300 seconds. This limits the total rate of probes.
const PROBE_EVERY_PER_ADDRESS_MS: u64 = 3_000;
/// How long to wait for an answer to a conflict probe.
const PROBE_TIMEOUT_MS: u64 = 2_000;
/// The number of unanswered probes after which a conflicting host counts as gone (PROBE_NUM in RFC
/// 5227).
const PROBE_COUNT: u32 = 3;
/// If several hosts claim one of our addresses, we report only one of them. We switch to another
/// host only after the reported host has been silent this long. Otherwise the reported problem
/// would change with every frame.
const REPORTED_HOST_SILENCE_MS: u64 = 3 * DEFEND_INTERVAL_MS;

/// Tracks conflicts on the node's announced addresses, and decides when to probe and defend each
/// address.
#[derive(Debug, Default)]
pub struct Defence {
    /// If false, an address is probed only during a conflict, to detect when the conflict ends.
    probes_regularly: bool,
    addresses: BTreeMap<IpAddr, Watch>,
    /// The time (in ms since boot) until which the addresses are known to belong to this node.
    /// After it, they may have moved without the agent noticing.
    confirmed_until_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Probe,
    Defend,
}

#[derive(Debug, Default)]
struct Watch {
    probe_at_ms: Option<u64>,
    answered_by_ms: u64,
    defend_at_ms: Option<u64>,
    quiet_until_ms: u64,
    conflict: Option<Conflict>,
}

#[derive(Debug)]
struct Conflict {
    host: Mac,
    last_seen_ms: u64,
    unanswered: u32,
}

impl Defence {
    pub fn new(probes_regularly: bool) -> Self {
        Self {
            probes_regularly,
            ..Self::default()
        }
    }

    /// Replaces the set of watched addresses. An address that was already watched keeps its state.
    pub fn set(&mut self, addresses: impl IntoIterator<Item = IpAddr>, now_ms: u64) {
        let mut before = std::mem::take(&mut self.addresses);
        for address in addresses {
            let watch = before.remove(&address).unwrap_or_else(|| Watch {
                probe_at_ms: self
                    .probes_regularly
                    .then_some(now_ms + FIRST_PROBE_AFTER_MS),
                ..Watch::default()
            });
            self.addresses.insert(address, watch);
        }
    }

    /// Sets the time until which the addresses are known to belong to this node. After that time,
    /// we send no probes or announcements, and ignore other hosts that claim the addresses.
    pub fn confirm_until(&mut self, until_ms: u64) {
        self.confirmed_until_ms = until_ms;
    }

    pub fn holds(&self, address: IpAddr, now_ms: u64) -> bool {
        now_ms < self.confirmed_until_ms && self.addresses.contains_key(&address)
    }

    /// Returns true if we probed the address recently. A frame in which another host claims the
    /// address may then be an answer to our probe.
    pub fn is_awaiting_answer(&self, address: IpAddr, now_ms: u64) -> bool {
        let watch = self.addresses.get(&address);
        watch.is_some_and(|watch| now_ms < watch.answered_by_ms)
    }

    /// Records that a foreign host has claimed the address, and schedules an announcement to defend
    /// it. The caller must have checked that the host is not a cluster node or an ARP proxy.
    pub fn record_claim(&mut self, address: IpAddr, host: Mac, now_ms: u64) {
        let is_held = self.holds(address, now_ms);
        let Some(watch) = self.addresses.get_mut(&address).filter(|_| is_held) else {
            return;
        };
        // If the address was defended recently, defend it again when the quiet interval ends. Our
        // announcement is then the last one that neighbours receive.
        let defend_at_ms = now_ms.max(watch.quiet_until_ms);
        watch.defend_at_ms = Some(defend_at_ms);
        watch.probe_at_ms = Some(defend_at_ms + DEFEND_INTERVAL_MS);
        match &mut watch.conflict {
            Some(known)
                if known.host != host && now_ms < known.last_seen_ms + REPORTED_HOST_SILENCE_MS =>
            {
                known.unanswered = 0;
            }
            conflict => {
                *conflict = Some(Conflict {
                    host,
                    last_seen_ms: now_ms,
                    unanswered: 0,
                });
            }
        }
    }

    /// Returns the probes and defensive announcements that are due, and records them as sent.
    pub fn advance(&mut self, now_ms: u64) -> Vec<(IpAddr, Action)> {
        let mut due = Vec::new();
        if now_ms >= self.confirmed_until_ms {
            return due;
        }
        let every_ms = PROBE_EVERY_MS.max(self.addresses.len() as u64 * PROBE_EVERY_PER_ADDRESS_MS);
        for (&address, watch) in &mut self.addresses {
            if watch
                .defend_at_ms
                .take_if(|at_ms| *at_ms <= now_ms)
                .is_some()
            {
                watch.quiet_until_ms = now_ms + DEFEND_INTERVAL_MS;
                due.push((address, Action::Defend));
            }
            if watch.probe_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
                watch.answered_by_ms = now_ms + PROBE_TIMEOUT_MS;
                watch.probe_at_ms = self.probes_regularly.then_some(now_ms + every_ms);
                watch
                    .conflict
                    .take_if(|conflict| conflict.unanswered >= PROBE_COUNT);
                if let Some(conflict) = &mut watch.conflict {
                    conflict.unanswered += 1;
                    watch.probe_at_ms = Some(watch.answered_by_ms);
                }
                due.push((address, Action::Probe));
            }
        }
        due
    }

    /// Returns the time until `advance` next has something to send, or `None` if nothing is
    /// scheduled.
    pub fn pause_ms(&self, now_ms: u64) -> Option<u64> {
        let watches = self.addresses.values();
        let times = watches.flat_map(|watch| [watch.defend_at_ms, watch.probe_at_ms]);
        let due_ms = times.flatten().min()?;
        (now_ms < self.confirmed_until_ms).then_some(due_ms.saturating_sub(now_ms))
    }

    /// Returns each address that has a conflict, with the MAC of the other host.
    pub fn conflicts(&self) -> Vec<(IpAddr, Mac)> {
        let all = self.addresses.iter();
        all.filter_map(|(address, watch)| Some((*address, watch.conflict.as_ref()?.host)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::ops::Range;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));
    const HOST: Mac = Mac([2, 0, 0, 0, 0, 1]);

    fn watching(probes_regularly: bool) -> Defence {
        let mut defence = Defence::new(probes_regularly);
        defence.set([ADDRESS], 0);
        defence.confirm_until(u64::MAX);
        defence
    }

    /// The seconds of the first minute in which it acts so, if the host claims the address in each of `claims_s`.
    fn sent(defence: &mut Defence, action: Action, claims_s: Range<u64>) -> Vec<u64> {
        let acts = |second: &u64| {
            if claims_s.contains(second) {
                defence.record_claim(ADDRESS, HOST, second * 1_000);
            }
            defence.advance(second * 1_000).contains(&(ADDRESS, action))
        };
        (0..60).filter(acts).collect()
    }

    /// Promise: a claim is answered at once, then once in ten seconds, and the node has the last word.
    #[test]
    fn it_defends_once_in_an_interval() {
        assert_eq!(
            sent(&mut watching(true), Action::Defend, 3..25),
            [3, 13, 23, 33]
        );
    }

    /// Promise: the link is asked soon, and then regularly, unless probes are off.
    #[test]
    fn it_asks_again() {
        assert_eq!(sent(&mut watching(true), Action::Probe, 0..0), [1, 21, 41]);
        assert_eq!(sent(&mut watching(false), Action::Probe, 0..0), [0; 0]);
    }

    /// Promise: a conflict ends when the host has gone, also without regular probes. Control: it lasts while the host answers.
    #[test]
    fn a_conflict_lasts_as_long_as_the_host() {
        let mut defence = watching(false);
        defence.record_claim(ADDRESS, HOST, 0);
        for now_ms in (0..120_000).step_by(1_000) {
            let is_asked = defence.advance(now_ms).contains(&(ADDRESS, Action::Probe));
            if now_ms < 100_000 {
                assert_eq!(defence.conflicts(), [(ADDRESS, HOST)]);
                if is_asked {
                    defence.record_claim(ADDRESS, HOST, now_ms);
                    defence.record_claim(ADDRESS, Mac([2; 6]), now_ms);
                }
            }
        }
        assert_eq!(defence.conflicts(), []);
    }

    /// Promise: a node that is cut off, frozen, or has lost the address sends nothing, not even a defence that it had put off.
    #[test]
    fn it_is_silent_when_the_address_may_have_moved() {
        let mut defence = watching(true);
        defence.confirm_until(5_000);
        assert_eq!(sent(&mut defence, Action::Defend, 3..60), [3]);
        assert_eq!(defence.pause_ms(60_000), None);
        defence.confirm_until(u64::MAX);
        assert_eq!(defence.pause_ms(60_000), Some(0), "control");
        defence.set([], 60_000);
        defence.record_claim(ADDRESS, HOST, 60_000);
        assert_eq!(defence.advance(60_000), []);
        assert_eq!(defence.conflicts(), []);
    }
}
