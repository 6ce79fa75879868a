//! Manages the deadline at which the eBPF programs stop translating Services and leave them to
//! the node's proxy. The agent keeps extending the deadline while its data is current.

use std::path::Path;

use parking_lot::MutexGuard;
use rustix::time::{ClockId, clock_gettime};

use super::Services;
use super::layout::{EXPIRY, Expiry};
use crate::Error;

impl Services {
    /// Sets the time, in milliseconds since boot, until which Services are translated. The deadline
    /// applies only if the node has a proxy. This call does not wait for other Service updates.
    pub fn translate_until(&self, at_ms: u64) -> Result<(), Error> {
        let mut expiry = self.expiry();
        if self.can_reset_tcp {
            expiry.at_seconds = (at_ms / 1_000) as u32;
        }
        EXPIRY.write(&self.folder, *expiry)
    }

    /// Tells the eBPF programs whether the node has a Service proxy: either kube-proxy or Berth's
    /// nftables replacement for it. If there is no proxy to fall back on, the programs translate
    /// every connection that they can.
    pub fn set_has_proxy(&self, has_proxy: bool) -> Result<(), Error> {
        let mut expiry = self.expiry();
        expiry.has_kube_proxy = has_proxy.into();
        EXPIRY.write(&self.folder, *expiry)
    }

    /// Returns true if the eBPF programs have stopped translating Service addresses, because the
    /// deadline set by [`Self::translate_until`] has passed.
    pub fn has_expired(&self) -> bool {
        self.expiry().has_passed()
    }

    /// Returns true if kube-proxy or Berth's nftables table translates Services on this node.
    pub fn has_proxy(&self) -> bool {
        self.expiry().has_kube_proxy != 0
    }

    fn expiry(&self) -> MutexGuard<'_, Expiry> {
        self.expiry.lock()
    }
}

impl Expiry {
    /// Reads the deadline from the pinned eBPF map. If the map does not exist yet, the result
    /// never expires.
    pub fn load(folder: &Path) -> Self {
        EXPIRY.read(folder).unwrap_or_default()
    }

    pub fn has_passed(self) -> bool {
        self.has_kube_proxy != 0
            && clock_gettime(ClockId::Boottime).tv_sec >= i64::from(self.at_seconds)
    }
}
