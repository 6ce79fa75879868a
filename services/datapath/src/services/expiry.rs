//! When the programs stop translating and leave Services to kube-proxy, unless the agent moves that time on.

use std::path::Path;

use rustix::time::{ClockId, clock_gettime};

use crate::Error;
use crate::kernel::bpf;

const MAP: &str = "expiry";

/// struct expiry
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// On the boot-time clock. 0 = no agent has set it.
    pub at_seconds: u32,
    /// Without it nothing expires.
    pub has_kube_proxy: bool,
}

impl Expiry {
    /// The pins of an older release lack the map, and never expire.
    pub fn read(folder: &Path) -> Self {
        let [at_seconds, has_kube_proxy] = bpf::single(folder, MAP).unwrap_or_default();
        Self {
            at_seconds,
            has_kube_proxy: has_kube_proxy != 0,
        }
    }

    pub fn write(self, folder: &Path) -> Result<(), Error> {
        bpf::set_single(folder, MAP, [self.at_seconds, self.has_kube_proxy.into()])
    }

    pub fn has_passed(self) -> bool {
        self.has_kube_proxy && clock_gettime(ClockId::Boottime).tv_sec >= i64::from(self.at_seconds)
    }
}
