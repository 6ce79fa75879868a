//! Which routers answer ARP or ND. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::CHECK_EVERY;
use crate::Mac;
use crate::kernel::reachability::Neighbour;

/// The kernel asks the known MAC for 3 s. Only then does it ask everybody, and find a router whose MAC has changed.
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
    /// Forgets all others. Those that are `in_use` have answered an earlier run of the agent.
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

    /// Takes the state of the router's entry in the kernel.
    pub fn note(&mut self, router: Neighbour, is_confirmed: bool, mac: Option<Mac>, now: Instant) {
        let record = self.0.entry(router).or_default();
        record.mac = mac.or(record.mac);
        record.has_answered |= is_confirmed;
        record.unconfirmed_since = (!is_confirmed).then(|| record.unconfirmed_since.unwrap_or(now));
        record.is_silent = record
            .unconfirmed_since
            .is_some_and(|since| now >= since + SILENT_AFTER);
    }

    pub fn note_request(&mut self, router: Neighbour, now: Instant) {
        self.0.entry(router).or_default().asked_at = Some(now);
    }

    pub fn is_due(&self, router: Neighbour, now: Instant) -> bool {
        let asked_at = self.0.get(&router).and_then(|one| one.asked_at);
        asked_at.is_none_or(|at| now >= at + CHECK_EVERY)
    }

    pub fn answers(&self, router: Neighbour) -> bool {
        self.has_answered(router) && !self.is_silent(router)
    }

    pub fn has_answered(&self, router: Neighbour) -> bool {
        self.0.get(&router).is_some_and(|one| one.has_answered)
    }

    pub fn is_silent(&self, router: Neighbour) -> bool {
        self.0.get(&router).is_some_and(|one| one.is_silent)
    }

    /// Whether an answer is outstanding.
    pub fn is_in_doubt(&self) -> bool {
        self.0
            .values()
            .any(|one| one.unconfirmed_since.is_some() && !one.is_silent)
    }

    /// Whether both are addresses of one interface.
    pub fn is_same(&self, one: Neighbour, other: Neighbour) -> bool {
        let mac = |router| self.0.get(&router)?.mac;
        one == other || one.link == other.link && mac(one).is_some() && mac(one) == mac(other)
    }
}
