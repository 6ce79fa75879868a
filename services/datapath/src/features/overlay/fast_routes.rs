//! Maintains the eBPF map from overlay addresses to their nodes. The map mirrors the kernel's
//! routes. Packets for an address that is not in the map use the kernel's routes instead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path as FilePath;

use super::plan::{Hop, Path};
use crate::features::fast_path::layout::{self, NODES, ROUTES, RoutePath, RouteValue};
use crate::kernel::Kernel;
use crate::kernel::bpf::{Map, mapped};
use crate::{Error, Mac, Uplink};

/// The key whose presence in the map `nodes` tells the programs that the map lists all nodes.
const IS_COMPLETE: Ipv6Addr = Ipv6Addr::UNSPECIFIED;

#[derive(Debug)]
pub struct Routes {
    map: Map<Ipv6Addr, RouteValue>,
    nodes: Map<Ipv6Addr, u32>,
    uplink: Uplink,
    /// Caches how tunnel packets reach each node address that has been looked up so far.
    tunnels: BTreeMap<IpAddr, RoutePath>,
}

impl Routes {
    /// Opens the pinned eBPF map of routes. Returns `None` if the fast path's programs are not
    /// loaded.
    pub fn open(bpf_dir: &FilePath, uplink: &Uplink) -> Option<Self> {
        let folder = crate::features::fast_path::folder(bpf_dir);
        Some(Self {
            map: ROUTES.open(&folder).ok()?,
            nodes: NODES.open(&folder).ok()?,
            uplink: uplink.clone(),
            tunnels: BTreeMap::new(),
        })
    }

    /// Sets the next hop for `address`. If `hop` is `None`, the address is not on any other node,
    /// and its entry is removed.
    pub fn set(
        &mut self,
        kernel: &mut Kernel,
        address: IpAddr,
        hop: Option<Hop>,
    ) -> Result<(), Error> {
        let key = mapped(address);
        let route = hop.map(|hop| self.encode(kernel, hop));
        // If the new entry does not fit into the map, remove the old one, so that packets are not
        // sent to the address's previous node.
        match route {
            Some(route)
                if self.map.get(&key) == Some(route) || self.map.insert(&key, &route).is_ok() =>
            {
                Ok(())
            }
            _ => self.map.remove(&key),
        }
    }

    /// Writes the addresses from which the programs accept tunnel packets. If `is_current` is
    /// false, the map may know newer nodes than `endpoints` does, so this only adds addresses.
    pub fn set_nodes(
        &mut self,
        endpoints: BTreeSet<IpAddr>,
        is_current: bool,
    ) -> Result<(), Error> {
        let present = BTreeSet::from_iter(self.nodes.keys());
        let mut wanted = BTreeSet::from_iter(endpoints.into_iter().map(mapped));
        wanted.extend(is_current.then_some(IS_COMPLETE));
        for key in present.difference(&wanted).filter(|_| is_current) {
            self.nodes.remove(key)?;
        }
        // Insert in descending order, so that `IS_COMPLETE` comes last.
        for key in wanted.iter().rev().filter(|key| !present.contains(key)) {
            if self.nodes.insert(key, &0).is_err() {
                // The map is full, so leave the check to nftables.
                return self.nodes.remove(&IS_COMPLETE);
            }
        }
        Ok(())
    }

    /// Removes the entries of all addresses for which `is_wanted` returns false.
    pub fn retain(&mut self, is_wanted: impl Fn(IpAddr) -> bool) -> Result<(), Error> {
        let obsolete = self.map.keys().filter(|key| !is_wanted(key.to_canonical()));
        let obsolete = Vec::from_iter(obsolete);
        obsolete.iter().try_for_each(|key| self.map.remove(key))
    }

    fn encode(&mut self, kernel: &mut Kernel, hop: Hop) -> RouteValue {
        let Path::Tunnel(mac) = hop.path else {
            return layout::route(hop.node, RoutePath::Direct, Mac::default());
        };
        let known = self.tunnels.entry(hop.node);
        let path = known.or_insert_with(|| tunnel(kernel, &self.uplink, hop.node));
        layout::route(hop.node, *path, mac)
    }
}

/// Decides whether the eBPF programs or the kernel's VXLAN driver encapsulate packets for `node`.
/// The programs do so only for an IPv4 node that is reached through the uplink. Over IPv6 the
/// tunnel needs a UDP checksum, and only the driver can offload that to the network card.
fn tunnel(kernel: &mut Kernel, uplink: &Uplink, node: IpAddr) -> RoutePath {
    let way = kernel
        .look_up_route(node)
        .filter(|way| node.is_ipv4() && way.link == uplink.link.index);
    // Use the routed variant even for a directly connected node. The kernel then chooses the next
    // hop, so a route change takes effect immediately.
    way.map_or(RoutePath::Device, |_| RoutePath::TunnelRouted)
}
