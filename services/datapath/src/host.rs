//! A shared, cached view of the node's interfaces, routes and netfilter rules. Each part is read
//! from the kernel when it is first needed, and again after the kernel reports a change.

pub mod bridged;
pub mod in_use;
pub mod monitor;
pub mod name_servers;
pub mod networks;
pub mod other_plugin;
pub mod pace;
pub mod rules;
pub mod uplink;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use parking_lot::Mutex;

use crate::kernel::foreign::ForeignRule;
use crate::kernel::monitor::Source;
use crate::kernel::nftables::ForeignChain;
use crate::kernel::{ChangedLinks, IPVS_LINK, Kernel, Link};
use crate::{Error, Mac};
use monitor::Monitor;
use networks::NodeNetworks;
use rules::LegacyTables;

/// The maximum age of a cached value. This bounds how long it takes to notice a change for which
/// the kernel sends no notification.
const AGE_MAX: Duration = Duration::from_secs(60);

/// A cached view of one network namespace. All threads that use it must run in that namespace.
///
/// Each cached part has its own lock, so a slow read of netfilter rules does not delay a read of
/// the interfaces.
#[derive(Debug)]
pub struct Host {
    pub monitor: Monitor,
    links: Cached<Vec<Link>>,
    addresses: Cached<Vec<(u32, IpNet)>>,
    routing_rules: Cached<Vec<ForeignRule>>,
    networks: Cached<NodeNetworks>,
    base_chains: Cached<Vec<ForeignChain>>,
    legacy_tables: LegacyTables,
}

#[derive(Debug, Default)]
struct Cached<T>(Mutex<Option<Reading<T>>>);

#[derive(Debug)]
struct Reading<T> {
    value: Arc<T>,
    version: Option<u64>,
    read_at: Instant,
}

impl Host {
    /// Creates the view, without reading anything from the kernel yet.
    pub fn open() -> io::Result<Self> {
        Ok(Self {
            monitor: Monitor::open()?,
            links: Cached::default(),
            addresses: Cached::default(),
            routing_rules: Cached::default(),
            networks: Cached::default(),
            base_chains: Cached::default(),
            legacy_tables: LegacyTables::default(),
        })
    }

    pub(crate) fn links(&self) -> Result<Arc<Vec<Link>>, Error> {
        let version = self.monitor.version(Source::Links);
        self.links.get(version, || Kernel::open()?.links())
    }

    /// Returns the node's addresses with their prefix lengths, each paired with the index of its
    /// interface.
    pub fn addresses(&self) -> Result<Arc<Vec<(u32, IpNet)>>, Error> {
        let version = self.monitor.version(Source::Links);
        self.addresses.get(version, || Kernel::open()?.addresses())
    }

    /// Returns the index of `kube-ipvs0`, if it exists. In IPVS mode, kube-proxy puts the Services'
    /// addresses on that interface.
    pub(crate) fn ipvs_link(&self) -> Result<Option<u32>, Error> {
        Ok(Kernel::open()?.link(IPVS_LINK)?.map(|link| link.index))
    }

    /// Returns the routing rules that other programs have installed.
    pub(crate) fn routing_rules(&self) -> Result<Arc<Vec<ForeignRule>>, Error> {
        let version = self.monitor.version(Source::Routing);
        self.routing_rules
            .get(version, || Kernel::open()?.foreign_rules())
    }

    /// Returns the networks to which the node is attached, and its default gateways.
    pub fn networks(&self) -> Result<Arc<NodeNetworks>, Error> {
        // Also invalidate the cache when an interface changes. The kernel deletes an interface's
        // routes without a separate notification.
        let versions = [Source::Links, Source::Routing].map(|source| self.monitor.version(source));
        self.networks
            .get(versions.into_iter().sum(), || NodeNetworks::read(self))
    }

    /// Returns the MAC addresses of the interfaces in `changed` that could be ENIs.
    pub fn card_macs(&self, changed: &ChangedLinks) -> Result<BTreeSet<Mac>, Error> {
        let mut kernel = Kernel::open()?;
        let mut links = Vec::new();
        match changed.indexes() {
            // Query only the changed interfaces. Every pod start changes one, and listing all
            // interfaces takes milliseconds on a full node.
            Some(indexes) => {
                for index in indexes {
                    links.extend(kernel.link_at(*index)?);
                }
            }
            None => links = kernel.links()?,
        }
        links.retain(|link| !link.is_stacked && !link.is_berths());
        Ok(links.iter().map(|link| link.mac).collect())
    }
}

impl<T> Cached<T> {
    /// Returns the cached value if it is still valid, and otherwise calls `read` to refresh it.
    ///
    /// `version` counts the changes that the kernel has reported. The value is valid if it was read
    /// at this version or later, and is not too old. If `version` is `None`, notifications are
    /// unavailable, so the value is always read again.
    fn get<E>(
        &self,
        version: Option<u64>,
        read: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let mut known = self.0.lock();
        if let Some(reading) = &*known
            && version.is_some()
            && reading.version >= version
            && reading.read_at.elapsed() < AGE_MAX
        {
            return Ok(Arc::clone(&reading.value));
        }
        let value = Arc::new(read()?);
        *known = Some(Reading {
            value: Arc::clone(&value),
            version,
            read_at: Instant::now(),
        });
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a value is read once for each version, and every time if nobody announces changes.
    #[test]
    fn only_a_change_causes_a_read() {
        let cached = Cached::default();
        let mut count = 0;
        let values = [Some(0), Some(0), Some(1), Some(1), None, None].map(|version| {
            let read = || {
                count += 1;
                io::Result::Ok(count)
            };
            *cached.get(version, read).expect("read")
        });
        assert_eq!(values, [1, 1, 2, 2, 3, 4]);
    }
}
