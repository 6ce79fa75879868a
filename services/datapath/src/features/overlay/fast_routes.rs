//! The map from the overlay's addresses to their nodes. It follows the kernel's routes, and an address that it lacks takes those.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path as FilePath;

use super::plan::{Hop, Path};
use crate::features::fast_path::layout::{self, ROUTES, RoutePath, RouteValue};
use crate::kernel::Kernel;
use crate::kernel::bpf::{Map, mapped};
use crate::{Error, Mac, Uplink};

#[derive(Debug)]
pub struct Routes {
    map: Map<Ipv6Addr, RouteValue>,
    uplink: Uplink,
    /// How the tunnel reaches each node, as far as that was looked up.
    tunnels: BTreeMap<IpAddr, RoutePath>,
}

impl Routes {
    /// None if the programs are not loaded.
    pub fn open(bpf_dir: &FilePath, uplink: &Uplink) -> Option<Self> {
        Some(Self {
            map: ROUTES
                .open(&crate::features::fast_path::folder(bpf_dir))
                .ok()?,
            uplink: uplink.clone(),
            tunnels: BTreeMap::new(),
        })
    }

    /// None = the address is on no other node.
    pub fn set(
        &mut self,
        kernel: &mut Kernel,
        address: IpAddr,
        hop: Option<Hop>,
    ) -> Result<(), Error> {
        let (key, route) = (mapped(address), hop.map(|hop| self.encode(kernel, hop)));
        // An address that does not fit must not keep its old node.
        match route {
            Some(route)
                if self.map.get(&key) == Some(route) || self.map.insert(&key, &route).is_ok() =>
            {
                Ok(())
            }
            _ => self.map.remove(&key),
        }
    }

    /// Removes all other addresses.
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

/// Over IPv6 the tunnel needs a UDP checksum, which only the driver can leave to the network card.
fn tunnel(kernel: &mut Kernel, uplink: &Uplink, node: IpAddr) -> RoutePath {
    let way = kernel
        .way_to(node)
        .filter(|way| node.is_ipv4() && way.link == uplink.link.index);
    // Also for a neighbour: the kernel then picks the next hop, so a new route holds at once.
    way.map_or(RoutePath::Device, |_| RoutePath::TunnelRouted)
}
