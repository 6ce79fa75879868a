//! Tracks the node's pods: the stored records of their attachments, their sandboxes, and the checks
//! that compare the two.

pub mod attachments;
pub mod drift;
mod in_flight;
pub mod inventory;
pub mod namespaces;
pub mod orphans;
pub mod record;
pub mod sandbox;
mod store;

use std::io;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use berth_proto::v1::NodeAllocation;
use nix::net::if_::if_nametoindex;

use attachments::Attachments;
use in_flight::InFlight;
use orphans::Orphans;
use record::Key;
use store::{LinkRecords, Store};

/// The agent's records of the node's pods, shared by the CNI handlers and the background checks.
pub struct Pods {
    store: Arc<Store>,
    pub in_flight: InFlight,
    pub orphans: Orphans,
}

impl Pods {
    /// Loads the records that an earlier run stored. `is_copy` is true if the state folder was
    /// copied from another machine.
    pub fn open(state_dir: &Path, boot_id: &str, is_copy: bool) -> io::Result<Self> {
        Ok(Self {
            store: Arc::new(Store::open(state_dir, boot_id, is_copy)?),
            in_flight: InFlight::default(),
            orphans: Orphans::default(),
        })
    }

    /// Locks the table of attachments for reading.
    pub fn attachments(&self) -> impl Deref<Target = Attachments> + '_ {
        self.store.attachments()
    }

    /// Changes the table of attachments. The change is written to disk in the background; call
    /// [`Self::flush`] to wait for that.
    pub fn update<T>(&self, change: impl FnOnce(&mut Attachments) -> T) -> T {
        let mut attachments = self.store.attachments();
        let outcome = change(&mut attachments);
        if attachments.has_unsaved() {
            self.store.flush_in_background();
        }
        outcome
    }

    /// Merges the servers' list of this node's allocations into the records, and writes them to
    /// disk. See [`Attachments::apply_list`]. Blocks the thread.
    pub fn apply_list(&self, list: &[NodeAllocation], is_pending: impl Fn(&Key, u64) -> bool) {
        self.store.attachments().apply_list(list, is_pending);
        self.find_fenced_sandboxes();
        self.store.compact_next();
        self.store.flush_or_warn();
    }

    /// Finds the network namespaces of pods whose static address needs a lease, if their records
    /// were lost with the state folder. Each namespace is found through the pod's veth.
    ///
    /// The agent must enter the namespace to renew the lease. Otherwise the address would be
    /// blocked when the lease expires.
    fn find_fenced_sandboxes(&self) {
        let mut lost = self.attachments().statics();
        lost.retain(|(_, allocation)| allocation.is_fenced() && allocation.sandbox.is_none());
        let mut sandboxes = None;
        for (key, _) in lost {
            if let Ok(veth) = if_nametoindex(key.owner().veth_name().as_str())
                && let Ok(all) = sandboxes.get_or_insert_with(namespaces::by_node_link)
                && let Some(sandbox) = all.remove(&veth)
            {
                self.store.attachments().set_sandbox(&key, sandbox);
            }
        }
    }

    /// Writes all changes so far to the state file, so that they survive a restart of the agent.
    /// Blocks the thread.
    pub fn flush(&self) -> io::Result<()> {
        self.store.flush()
    }

    /// Writes all changes to the state file like `flush`, but only logs a failure.
    pub fn flush_or_warn(&self) {
        self.store.flush_or_warn();
    }

    pub fn link_records(&self) -> Box<dyn berth_datapath::Records> {
        Box::new(LinkRecords(Arc::clone(&self.store)))
    }

    /// Returns true if the agent has ever created a pod interface on this node, even in an earlier
    /// boot.
    pub fn has_made_links(&self) -> bool {
        self.store.has_made_links()
    }
}
