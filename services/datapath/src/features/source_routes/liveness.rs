//! Tracks which routers reply to ARP or ND requests. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::CHECK_EVERY;
use crate::Mac;
use crate::kernel::reachability::Neighbour;

/// How long a router's neighbour entry may stay unconfirmed before the router counts as
/// unresponsive.
///
/// The kernel first probes the cached MAC address for 3 s. Only then does it send its request to
/// all hosts, which finds a router whose MAC address has changed. The timeout must cover both
/// phases.
pub const SILENT_AFTER: Duration = Duration::from_millis(4_500);

#[derive(Debug, Default)]
pub struct Liveness(BTreeMap<Neighbour, Record>);

#[derive(Debug, Default)]
struct Record {
    has_answered: bool,
    is_silent: bool,
    mac: Option<Mac>,
    asked_at: Option<Instant>,
    unconfirmed_since: Option<Instant>,
}

impl Liveness {
    /// Sets the routers to track, and discards the records of all others.
    ///
    /// `in_use` holds the routers that the kernel's routes already use. They count as having
    /// replied, because an earlier agent process chose them only after a reply.
    pub fn watch(
        &mut self,
        routers: impl Iterator<Item = Neighbour>,
        in_use: &BTreeSet<Neighbour>,
    ) {
        let mut known = std::mem::take(&mut self.0);
        for router in routers {
            let mut record = known.remove(&router).unwrap_or_default();
            record.has_answered |= in_use.contains(&router);
            self.0.insert(router, record);
        }
    }

    /// Updates a router's record from the state of its entry in the kernel's neighbour table.
    pub fn record_entry(
        &mut self,
        router: Neighbour,
        is_confirmed: bool,
        mac: Option<Mac>,
        now: Instant,
    ) {
        let record = self.0.entry(router).or_default();
        record.mac = mac.or(record.mac);
        record.has_answered |= is_confirmed;
        record.unconfirmed_since = (!is_confirmed).then(|| record.unconfirmed_since.unwrap_or(now));
        record.is_silent = record
            .unconfirmed_since
            .is_some_and(|since| now >= since + SILENT_AFTER);
    }

    pub fn record_probe(&mut self, router: Neighbour, now: Instant) {
        self.0.entry(router).or_default().asked_at = Some(now);
    }

    pub fn is_probe_due(&self, router: Neighbour, now: Instant) -> bool {
        let asked_at = self.0.get(&router).and_then(|record| record.asked_at);
        asked_at.is_none_or(|at| now >= at + CHECK_EVERY)
    }

    pub fn is_responsive(&self, router: Neighbour) -> bool {
        self.has_answered(router) && !self.is_silent(router)
    }

    pub fn has_answered(&self, router: Neighbour) -> bool {
        self.0
            .get(&router)
            .is_some_and(|record| record.has_answered)
    }

    pub fn is_silent(&self, router: Neighbour) -> bool {
        self.0.get(&router).is_some_and(|record| record.is_silent)
    }

    /// Returns true if some router has not replied yet, but has not timed out either.
    pub fn is_awaiting_reply(&self) -> bool {
        self.0
            .values()
            .any(|record| record.unconfirmed_since.is_some() && !record.is_silent)
    }

    /// Returns true if the two addresses belong to the same router interface: they are equal, or
    /// they have the same MAC address on the same link.
    pub fn is_same_interface(&self, first: Neighbour, second: Neighbour) -> bool {
        let mac = |router| self.0.get(&router)?.mac;
        first == second
            || first.link == second.link && mac(first).is_some() && mac(first) == mac(second)
    }
}
