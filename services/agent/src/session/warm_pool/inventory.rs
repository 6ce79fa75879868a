//! Tracks which of the node's warm (pre-allocated) addresses are available, and which are in use.
//! It does no I/O. The caller passes in each event, and the current time in ms since boot.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use berth_proto::v1::{Lending, LentSet};

use super::texts;
use crate::pods::record::{addresses, is_on_link};

/// Addresses must be removed from the pool's file before they are offered to the leader. This is
/// the maximum number of address sets removed at once. We also never remove more than half, so that
/// the rest survive a crash.
const UNLOCKED_MAX: usize = 8;
/// How long an address stays unused after it was offered to the leader in an ADD that failed. A
/// delayed copy of that request can still allocate the address for up to two minutes.
const QUARANTINE_MS: u64 = 150_000;

#[derive(Clone, Debug, Default)]
pub struct Inventory {
    boot_id: String,
    /// The conditions under which the agent may assign warm addresses without a leader, as the
    /// servers last sent them. The addresses themselves are stored in the following fields.
    terms: Lending,
    /// The address sets that have been removed from the file, and so may be offered to the leader.
    open: VecDeque<LentSet>,
    /// The address sets that are saved in the file. They must be removed from it before they are
    /// offered.
    locked: VecDeque<LentSet>,
    /// The address sets that are being moved from `locked` to `open`, while the file is written.
    unlocking: Vec<LentSet>,
    /// The addresses that running ADDs have reserved, and those in `unlocking`.
    reserved: BTreeSet<String>,
    /// Maps each address whose ADD failed to the time until which it must stay unused.
    quarantined: BTreeMap<String, u64>,
    /// The addresses that changed while we were waiting for the servers' list of warm addresses.
    /// For these, our own state is newer than that list. `None` if we are not waiting for a list.
    changed: Option<BTreeSet<String>>,
    /// The addresses that the servers want back. The other two values are the revision at which the
    /// servers asked, and whether we have already sent the addresses back.
    returned: (Vec<String>, u64, bool),
    /// The number of usable address sets in the servers' last list.
    last_list_len: usize,
    /// Until this time, we use an address from the servers' list only if it was also in the pool's
    /// file. An earlier run may have offered the other addresses to the leader, and those requests
    /// may still take effect.
    unsure_until_ms: u64,
}

/// The list of warm addresses from one response of the servers.
#[derive(Clone, Debug, Default)]
pub struct List {
    /// The lent addresses and their conditions. `None` if the servers lend nothing, or do not
    /// support lending.
    pub lending: Option<Lending>,
    /// The ledger revision at which the list was made.
    pub revision: u64,
}

impl Inventory {
    /// Creates the inventory from the saved addresses, leaving out those in `used`. If the agent
    /// already ran earlier in this boot, `earlier_ms` must be a time after that run ended.
    /// Otherwise it is `None`.
    pub fn new(
        boot_id: &str,
        lending: Option<Lending>,
        earlier_ms: Option<u64>,
        used: &[String],
    ) -> Self {
        let mut terms = lending.unwrap_or_default();
        let sets = std::mem::take(&mut terms.sets);
        let is_free = |set: &LentSet| !texts(set).iter().any(|at| used.contains(at));
        Self {
            boot_id: boot_id.to_owned(),
            terms,
            locked: sets.into_iter().filter(is_free).collect(),
            unsure_until_ms: earlier_ms.map_or(0, |at_ms| at_ms + QUARANTINE_MS),
            ..Self::default()
        }
    }

    pub fn terms(&self) -> &Lending {
        &self.terms
    }

    pub fn len(&self) -> usize {
        self.open.len() + self.locked.len()
    }

    /// Returns true if more than half of the addresses in the servers' last list have been used. At
    /// that point the servers lend more addresses.
    pub fn is_low(&self) -> bool {
        2 * self.len() < self.last_list_len
    }

    pub fn on_links(&self) -> Vec<IpAddr> {
        let sets = self
            .open
            .iter()
            .chain(&self.locked)
            .filter(|set| is_on_link(set.fencing.as_str().into()));
        sets.flat_map(|set| addresses(&texts(set))).collect()
    }

    /// Returns the data to save to the file: the address sets that are not open for offering, and
    /// the boot ID.
    pub fn recorded(&self) -> (Lending, String) {
        let lending = Lending {
            sets: self.locked.iter().cloned().collect(),
            ..self.terms.clone()
        };
        (lending, self.boot_id.clone())
    }

    pub fn expect_list(&mut self) -> (Vec<String>, u64) {
        self.changed = Some(BTreeSet::new());
        let (addresses, revision, is_sent) = &mut self.returned;
        *is_sent = true;
        (addresses.clone(), *revision)
    }

    /// Applies the servers' list of warm addresses. Returns whether the file must be rewritten, and
    /// whether there are new addresses to give back to the servers.
    pub fn apply_list(
        &mut self,
        list: List,
        now_ms: u64,
        is_used: impl Fn(&str) -> bool,
    ) -> (bool, bool) {
        let before = self.recorded();
        self.quarantined.retain(|_, until_ms| *until_ms > now_ms);
        let changed = self.changed.take().unwrap_or_default();
        let mut terms = list.lending.unwrap_or_default();
        let sets = std::mem::take(&mut terms.sets);
        let known = |sets: &VecDeque<LentSet>| -> BTreeSet<String> {
            sets.iter().flat_map(texts).collect()
        };
        let open = known(&self.open);
        let locked = known(&self.locked);
        let is_unsure = now_ms < self.unsure_until_ms;
        let is_away = |at: &String| {
            let is_known = open.contains(at) || locked.contains(at);
            changed.contains(at)
                || self.reserved.contains(at)
                || self.quarantined.contains_key(at)
                || is_used(at)
                || is_unsure && !is_known
        };
        let (back, kept): (Vec<LentSet>, Vec<LentSet>) =
            sets.into_iter().partition(|set| set.wanted_back);
        let kept = kept
            .into_iter()
            .filter(|set| !texts(set).iter().any(is_away));
        let is_open = |set: &LentSet| texts(set).iter().all(|at| open.contains(at));
        let (opened, closed) = kept.partition(is_open);
        let is_busy =
            |at: &String| changed.contains(at) || self.reserved.contains(at) || is_used(at);
        let back: Vec<String> = back
            .iter()
            .filter(|set| !texts(set).iter().any(is_busy))
            .flat_map(texts)
            .collect();
        let is_news = !back.is_empty() && back != self.returned.0;
        self.returned = (back, list.revision, false);
        self.open = opened;
        self.locked = closed;
        self.terms = terms;
        self.last_list_len = self.len();
        (self.recorded() != before, is_news)
    }

    /// Cancels the pending return of addresses to the servers.
    pub fn cancel_return(&mut self) {
        self.returned = Default::default();
    }

    pub fn offer(&mut self) -> Option<LentSet> {
        let set = self.open.pop_front()?;
        self.reserved.extend(texts(&set));
        Some(set)
    }

    pub fn is_locked(&self) -> bool {
        self.open.is_empty() && !self.locked.is_empty()
    }

    pub fn begin_unlock(&mut self) {
        let count = self.locked.len().div_ceil(2).min(UNLOCKED_MAX);
        self.unlocking = self.locked.drain(..count).collect();
        self.reserved.extend(self.unlocking.iter().flat_map(texts));
    }

    pub fn end_unlock(&mut self, is_saved: bool) {
        for set in std::mem::take(&mut self.unlocking) {
            texts(&set).iter().for_each(|at| {
                self.reserved.remove(at);
            });
            if is_saved {
                self.open.push_back(set)
            } else {
                self.locked.push_back(set)
            }
        }
    }

    /// Moves all unused address sets back to `locked`, so that the next save writes them to the
    /// file.
    pub fn lock_all(&mut self) {
        self.open.append(&mut self.locked);
        std::mem::swap(&mut self.open, &mut self.locked);
    }

    /// Takes a set of addresses that satisfies `fits`, for a pod that the agent serves without the
    /// leader.
    pub fn give(&mut self, fits: impl Fn(&LentSet) -> bool) -> Option<LentSet> {
        self.lock_all();
        let place = self.locked.iter().position(fits)?;
        let set = self.locked.remove(place)?;
        self.reserved.extend(texts(&set));
        Some(set)
    }

    pub fn touch(&mut self, addresses: impl IntoIterator<Item = String>) {
        if let Some(changed) = &mut self.changed {
            changed.extend(addresses);
        }
    }

    pub fn settle(&mut self, set: &LentSet) {
        for at in texts(set) {
            self.reserved.remove(&at);
            self.touch([at]);
        }
    }

    pub fn quarantine(&mut self, set: &LentSet, now_ms: u64) {
        self.settle(set);
        let until_ms = now_ms + QUARANTINE_MS;
        self.quarantined
            .extend(texts(set).into_iter().map(|at| (at, until_ms)));
    }
}
