//! The one view of the node's links, routes and rule sets. Each part is read when it is first needed, and again after the monitor has
//! heard of a change.

pub mod bridged;
pub mod monitor;
pub mod networks;
pub mod other_plugin;
pub mod pace;
pub mod rules;
pub mod uplink;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ipnet::IpNet;

use crate::kernel::foreign::ForeignRule;
use crate::kernel::monitor::Source;
use crate::kernel::nftables::ForeignChain;
use crate::kernel::{ChangedLinks, IPVS_LINK, Kernel, Link};
use crate::{Error, Mac};
use monitor::Monitor;
use networks::NodeNetworks;
use rules::LegacyTables;

/// A change that the kernel does not announce shows after this time.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The network namespace of the threads that use it. Each part has its own lock, so a slow read of rules delays no reader of links.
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
    /// Opens the view, and reads nothing yet.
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

    /// The node's addresses with their prefix lengths, each behind its link's index.
    pub fn addresses(&self) -> Result<Arc<Vec<(u32, IpNet)>>, Error> {
        let version = self.monitor.version(Source::Links);
        self.addresses.get(version, || Kernel::open()?.addresses())
    }

    /// The index of kube-proxy's link, which has the Services' addresses in its mode `ipvs`.
    pub(crate) fn ipvs_link(&self) -> Result<Option<u32>, Error> {
        Ok(Kernel::open()?.link(IPVS_LINK)?.map(|link| link.index))
    }

    /// Other programs' routing rules.
    pub(crate) fn routing_rules(&self) -> Result<Arc<Vec<ForeignRule>>, Error> {
        let version = self.monitor.version(Source::Routing);
        self.routing_rules
            .get(version, || Kernel::open()?.foreign_rules())
    }

    /// The networks that the node is attached to, and its default routes.
    pub fn networks(&self) -> Result<Arc<NodeNetworks>, Error> {
        // Routes go with their link, unannounced.
        let versions = [Source::Links, Source::Routing].map(|source| self.monitor.version(source));
        self.networks
            .get(versions.into_iter().sum(), || NodeNetworks::read(self))
    }

    /// The MACs of those among the links that may be ENIs.
    pub fn cards(&self, changed: &ChangedLinks) -> Result<BTreeSet<Mac>, Error> {
        let mut kernel = Kernel::open()?;
        let mut links = Vec::new();
        match changed.indexes() {
            // Each pod's start changes a link, and a list of all takes milliseconds on a full node.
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
    /// Reads the value again unless it has this version. Without a version nobody would tell of a change.
    fn get<E>(
        &self,
        version: Option<u64>,
        read: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let mut known = locked(&self.0);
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

/// A panic leaves none of these values half changed.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
