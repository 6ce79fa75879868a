//! The pool of warm addresses, which the servers lend to this agent in advance. The agent assigns
//! them itself while the leader is unreachable, and otherwise offers one with each ADD for the
//! leader to allocate. `inventory` has the logic, and this module saves it to a file.
//!
//! The leader may allocate an offered address even if its response is lost. So addresses are
//! removed from the file before they are offered, and the agent cannot reuse them after a crash.
//! Several are removed at a time, so that not every ADD waits for the disk.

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
use crate::mutex::Mutex;
use inventory::Inventory;
pub use inventory::List;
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

/// A set of warm addresses that one ADD has reserved. If it is dropped without `settle`, as when
/// the servers did not respond, the addresses stay unused for a while, because the servers may have
/// allocated them.
#[derive(Debug)]
pub struct Offer<'a> {
    lent: &'a WarmPool,
    set: LentSet,
    is_settled: bool,
    /// The pool's reset count at the time when this set was taken.
    resets: u64,
}

pub fn texts(set: &LentSet) -> Vec<String> {
    let text = |one: &AssignedAddress| one.address.clone();
    set.addresses.iter().map(text).collect()
}

impl WarmPool {
    /// Loads the warm addresses that an earlier run saved. `used` lists those that it gave to pods
    /// without having reported that to the servers, which are left out.
    pub fn open(path: &Path, boot_id: &str, used: &[String]) -> io::Result<Self> {
        let (journal, records) = Journal::open(path)?;
        let last = records.last();
        let known = last.and_then(|record| Record::decode(&record[..]).ok());
        // Only a run in the same boot can have left requests in flight that offer some of the
        // addresses.
        let may_be_offered = known.as_ref().is_some_and(|known| known.boot_id == boot_id);
        let lending = known.and_then(|known| known.lending);
        let inventory = Inventory::new(boot_id, lending, may_be_offered.then(boot_time_ms), used);
        Ok(Self {
            journal: Mutex::new(journal),
            inventory: Mutex::new(inventory),
            resets: AtomicU64::new(0),
        })
    }

    /// Starts tracking changes, just before the servers are asked for their list of warm addresses.
    /// Returns the addresses to give back in that request, and the revision at which the servers
    /// asked for them.
    pub fn expect_list(&self) -> (Vec<String>, u64) {
        self.inventory.lock().expect_list()
    }

    /// Applies the servers' list of warm addresses, and saves it. Returns true if some addresses
    /// should be given back soon. Blocks on the disk.
    pub fn listed(&self, list: List, is_used: impl Fn(&str) -> bool) -> bool {
        let mut journal = self.journal.lock();
        let is_reset = list.lending.is_none();
        let (is_new, returns) = self.inventory.lock().listed(list, boot_time_ms(), is_used);
        self.resets.fetch_add(is_reset.into(), Ordering::SeqCst);
        if is_new && let Err(reason) = self.save(&mut journal) {
            warn!(%reason, "cannot save the list of warm addresses; check the disk that holds --state-dir");
            // Give no address back for now, because an address must be removed from the file before
            // it is returned.
            self.inventory.lock().keep_all();
            return false;
        }
        returns
    }

    /// Takes a set of warm addresses for an ADD to offer to the leader. Returns `None` if the pool
    /// is empty, or if [`Self::unlock`] must first remove more addresses from the file.
    pub fn offer(&self) -> Option<Offer<'_>> {
        self.take(Inventory::offer)
    }

    /// Returns true if the pool has addresses, but none can be offered until [`Self::unlock`] is
    /// called.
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

    /// Writes the addresses that were ready but never offered back to the file, so that the next
    /// run can use them. Call this on a clean shutdown. Blocks on the disk.
    pub fn close(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        self.inventory.lock().lock_all();
        self.save(&mut journal)
    }

    /// Saves the current pool to its file. Blocks on the disk.
    pub fn write_down(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        self.save(&mut journal)
    }

    /// Marks these addresses as changed, so that a list from the servers that is already in flight
    /// does not make them available again.
    pub fn touch(&self, addresses: impl IntoIterator<Item = String>) {
        self.inventory.lock().touch(addresses);
    }

    /// Returns the warm addresses that another host on the link could be using, which excludes
    /// those on cloud networks.
    pub fn on_links(&self) -> Vec<IpAddr> {
        self.inventory.lock().on_links()
    }

    /// Returns true if the node has used more than half of the addresses in the servers' last list,
    /// so that they may have lent more by now.
    pub fn is_low(&self) -> bool {
        self.inventory.lock().is_low()
    }

    /// Returns the number of pods that the remaining warm addresses can serve.
    pub fn len(&self) -> usize {
        self.inventory.lock().len()
    }

    /// Returns the reason why this ADD needs the leader, or `None` if the agent may serve it with a
    /// warm address.
    pub fn why_not(&self, request: &berth_proto::v1::AllocateRequest) -> Option<String> {
        terms::why_not(self.inventory.lock().terms(), request)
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

    /// Returns true if the node has given up its warm addresses since this set was taken. No pod
    /// may get the set then, because a restored cluster considers it free.
    pub fn is_void(&self) -> bool {
        self.resets != self.lent.resets.load(Ordering::SeqCst)
    }

    /// Ends the reservation, because the attachment has been allocated these or other addresses. A
    /// delayed copy of the request would get that same allocation, so it can no longer take this
    /// set.
    pub fn settle(mut self) {
        self.lent.inventory.lock().settle(&self.set);
        self.is_settled = true;
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        if !self.is_settled {
            self.lent.inventory.lock().rest(&self.set, boot_time_ms());
        }
    }
}

#[cfg(test)]
mod tests;
