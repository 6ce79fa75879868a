//! The pool of warm addresses, which the servers lend to this agent in advance. While the leader is
//! unreachable, the agent assigns them to pods itself. Otherwise it offers one with each ADD, for
//! the leader to allocate. `inventory` has the logic, and this module saves the pool to a file.
//!
//! The leader may allocate an offered address even if its response is lost. So the agent must not
//! reuse that address after a crash. To ensure this, addresses are removed from the file before
//! they are offered. Several are removed at a time, so that not every ADD waits for the disk.

mod inventory;
mod terms;

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use berth_proto::v1::{AssignedAddress, Lending, LentSet};
use prost::Message;
use tracing::warn;

use crate::clock::boot_time_ms;
use crate::journal::Journal;
use inventory::Inventory;
pub use inventory::List;
use parking_lot::Mutex;
pub use terms::VSWITCH_ANNOTATION;

/// The warm (pre-allocated) addresses that the servers have lent to this node. Always lock
/// `journal` before `inventory`.
#[derive(Debug)]
pub struct WarmPool {
    journal: Mutex<Journal>,
    inventory: Mutex<Inventory>,
    /// Counts how often the node has given up all of its warm addresses, as it does after a
    /// restore.
    resets: AtomicU64,
}

/// The saved state of the warm address pool. This message is stored on disk, so never reuse a field
/// number.
#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(message, optional, tag = "1")]
    lending: Option<Lending>,
    #[prost(string, tag = "2")]
    boot_id: String,
}

/// A set of warm (pre-allocated) addresses that one ADD has reserved.
///
/// Call `settle` once the ADD's outcome is known. If the offer is dropped without that, for example
/// because the servers did not respond, they may have allocated the addresses. The addresses then
/// stay unused for a while.
#[derive(Debug)]
pub struct Offer<'a> {
    lent: &'a WarmPool,
    set: LentSet,
    is_settled: bool,
    /// The value of the pool's `resets` counter when this set was taken. If the counter changes,
    /// the node has given up these addresses.
    resets: u64,
}

pub fn texts(set: &LentSet) -> Vec<String> {
    let text = |assigned: &AssignedAddress| assigned.address.clone();
    set.addresses.iter().map(text).collect()
}

impl WarmPool {
    /// Loads the warm (pre-allocated) addresses that an earlier run saved. Leaves out the addresses
    /// in `used`, which that run gave to pods but has not reported to the servers yet.
    pub fn open(path: &Path, boot_id: &str, used: &[String]) -> io::Result<Self> {
        let (journal, records) = Journal::open(path)?;
        let last = records.last();
        let known = last.and_then(|record| Record::decode(&record[..]).ok());
        // If the earlier run was in this same boot, its last requests may still be on their way to
        // the servers. Those requests may offer some of the addresses.
        let may_be_offered = known.as_ref().is_some_and(|known| known.boot_id == boot_id);
        let lending = known.and_then(|known| known.lending);
        let inventory = Inventory::new(boot_id, lending, may_be_offered.then(boot_time_ms), used);
        Ok(Self {
            journal: Mutex::new(journal),
            inventory: Mutex::new(inventory),
            resets: AtomicU64::new(0),
        })
    }

    /// Call this just before asking the servers for their list of warm addresses. It starts
    /// tracking changes, so that the list cannot undo them.
    ///
    /// Returns the addresses that the servers want back, to be included in the request. Also
    /// returns the revision at which the servers asked for them.
    pub fn expect_list(&self) -> (Vec<String>, u64) {
        self.inventory.lock().expect_list()
    }

    /// Applies the servers' list of warm addresses, and saves it. Returns true if some addresses
    /// should be given back soon. Blocks on the disk.
    pub fn apply_list(&self, list: List, is_used: impl Fn(&str) -> bool) -> bool {
        let mut journal = self.journal.lock();
        let is_reset = list.lending.is_none();
        let (is_new, returns) = self
            .inventory
            .lock()
            .apply_list(list, boot_time_ms(), is_used);
        self.resets.fetch_add(is_reset.into(), Ordering::SeqCst);
        if is_new && let Err(reason) = self.save(&mut journal) {
            warn!(%reason, "cannot save the list of warm addresses; check the disk that holds --state-dir");
            // Give no address back for now, because an address must be removed from the file before
            // it is returned.
            self.inventory.lock().cancel_return();
            return false;
        }
        returns
    }

    /// Takes a set of warm addresses for an ADD to offer to the leader. Returns `None` if the pool
    /// is empty, or if [`Self::unlock`] must first remove more addresses from the file.
    pub fn offer(&self) -> Option<Offer<'_>> {
        self.take(Inventory::offer)
    }

    /// Returns true if the pool has addresses, but all of them are still saved in its file.
    /// [`Self::unlock`] must remove some from the file before they can be offered to the leader.
    pub fn is_locked(&self) -> bool {
        self.inventory.lock().is_locked()
    }

    /// Removes some addresses from the saved file, so that they can be offered to the leader.
    /// Blocks on the disk.
    pub fn unlock(&self) {
        let mut journal = self.journal.lock();
        self.inventory.lock().begin_unlock();
        let saved = self.save(&mut journal);
        self.inventory.lock().end_unlock(saved.is_ok());
        if let Err(reason) = saved {
            warn!(%reason, "cannot save the list of warm addresses; check the disk that holds --state-dir");
        }
    }

    /// Takes a set of warm addresses that satisfies `fits`, for a pod that the agent serves without
    /// the leader.
    pub fn give(&self, fits: impl Fn(&LentSet) -> bool) -> Option<Offer<'_>> {
        self.take(|inventory| inventory.give(fits))
    }

    fn take(&self, choose: impl FnOnce(&mut Inventory) -> Option<LentSet>) -> Option<Offer<'_>> {
        let resets = self.resets.load(Ordering::SeqCst);
        let set = choose(&mut self.inventory.lock())?;
        Some(Offer {
            resets,
            lent: self,
            set,
            is_settled: false,
        })
    }

    /// Saves all unused addresses to the file, including those that were removed from it in
    /// preparation for an offer. The next run can then use them. Call this on a clean shutdown.
    /// Blocks on the disk.
    pub fn close(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        self.inventory.lock().lock_all();
        self.save(&mut journal)
    }

    /// Saves the current pool to its file. Blocks on the disk.
    pub fn flush(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        self.save(&mut journal)
    }

    /// Marks these addresses as changed. The servers may already have sent a list that shows them
    /// as free, and that list must not make them available again.
    pub fn touch(&self, addresses: impl IntoIterator<Item = String>) {
        self.inventory.lock().touch(addresses);
    }

    /// Returns the warm addresses that need a probe for conflicts, because another host on the link
    /// could be using them. Addresses on cloud networks need no probe, and are left out.
    pub fn on_links(&self) -> Vec<IpAddr> {
        self.inventory.lock().on_links()
    }

    /// Returns true if the node has used more than half of the addresses in the servers' last list.
    /// At that point the servers lend more, so it is worth asking for a new list.
    pub fn is_low(&self) -> bool {
        self.inventory.lock().is_low()
    }

    /// Returns the number of pods that the remaining warm addresses can serve.
    pub fn len(&self) -> usize {
        self.inventory.lock().len()
    }

    /// Returns the reason why this ADD needs the leader, or `None` if the agent may serve it with a
    /// warm address.
    pub fn why_leader_is_needed(
        &self,
        request: &berth_proto::v1::AllocateRequest,
    ) -> Option<String> {
        terms::why_leader_is_needed(self.inventory.lock().terms(), request)
    }

    fn save(&self, journal: &mut Journal) -> io::Result<()> {
        let (lending, boot_id) = self.inventory.lock().recorded();
        let record = Record {
            lending: Some(lending),
            boot_id,
        };
        journal.replace([record.encode_to_vec()])
    }
}

impl Offer<'_> {
    pub fn set(&self) -> &LentSet {
        &self.set
    }

    /// Returns true if the node has given up all its warm addresses since this set was taken, as it
    /// does when the servers are restored from a backup. No pod may then get these addresses,
    /// because the servers consider them free.
    pub fn is_void(&self) -> bool {
        self.resets != self.lent.resets.load(Ordering::SeqCst)
    }

    /// Ends the reservation. Call this once the pod's interface has an allocation, whether of these
    /// addresses or of others.
    ///
    /// From then on, a delayed copy of the request can no longer take these addresses. The servers
    /// would answer it with the existing allocation.
    pub fn settle(mut self) {
        self.lent.inventory.lock().settle(&self.set);
        self.is_settled = true;
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        if !self.is_settled {
            self.lent
                .inventory
                .lock()
                .quarantine(&self.set, boot_time_ms());
        }
    }
}

#[cfg(test)]
mod tests;
