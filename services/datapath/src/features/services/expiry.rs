//! When the programs stop translating and leave Services to kube-proxy, unless the agent moves that time on.

use std::path::Path;
use std::sync::{MutexGuard, PoisonError};

use rustix::time::{ClockId, clock_gettime};

use super::Services;
use super::layout::{EXPIRY, Expiry};
use crate::Error;

impl Services {
    /// Beside kube-proxy, translates until this time on the boot-time clock. It waits for no other work.
    pub fn translate_until(&self, at_ms: u64) -> Result<(), Error> {
        let mut expiry = self.expiry();
        if self.can_reset_tcp {
            expiry.at_seconds = (at_ms / 1_000) as u32;
        }
        EXPIRY.write(&self.folder, *expiry)
    }

    /// Tells the programs whether the node has kube-proxy. Returns whether the translation has expired.
    pub fn find_kube_proxy(&self) -> Result<bool, Error> {
        let has_kube_proxy = super::has_kube_proxy(self.host)?;
        let mut expiry = self.expiry();
        expiry.has_kube_proxy = has_kube_proxy.into();
        EXPIRY.write(&self.folder, *expiry)?;
        Ok(expiry.has_passed())
    }

    /// As it was last found.
    pub fn has_kube_proxy(&self) -> bool {
        self.expiry().has_kube_proxy != 0
    }

    fn expiry(&self) -> MutexGuard<'_, Expiry> {
        self.expiry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Expiry {
    /// The pins of an older release lack the map, and never expire.
    pub fn load(folder: &Path) -> Self {
        EXPIRY.read(folder).unwrap_or_default()
    }

    pub fn has_passed(self) -> bool {
        self.has_kube_proxy != 0
            && clock_gettime(ClockId::Boottime).tv_sec >= i64::from(self.at_seconds)
    }
}
