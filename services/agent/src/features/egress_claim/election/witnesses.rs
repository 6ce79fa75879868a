//! Finds out whether this node is itself cut off from the network. That can happen in two ways:
//! - The node's overlay tunnel is down.
//! - The node's link has a carrier, but reaches no other host. For example, the switch port has
//!   been removed from the VLAN.
//!
//! To a cut-off node, the node that announces an egress address looks dead, even if it works. The
//! cut-off node must not take over the address. Its announcements might still reach the router, and
//! draw the reply packets away from the working node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::link::Segment;
use super::{WITNESSES_MAX, tunnel};
use crate::clock::boot_time_ms;
use crate::features::Parts;
use crate::kernel::neighbour;
use crate::pods::record;

/// How long the result of a check is reused.
const VALID_FOR_MS: u64 = 2_000;

/// Caches the results of recent checks.
#[derive(Default)]
pub struct Witnesses(BTreeMap<Path, Verdict>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Path {
    /// The link of the interface with this index.
    Link(u32),
    Tunnel,
}

struct Verdict {
    is_cut_off: bool,
    until_ms: u64,
}

impl Witnesses {
    /// Returns true if neither a router nor another node answers on the link of `address`. Blocks
    /// the thread.
    pub fn are_silent_on_link(
        &mut self,
        parts: &Parts,
        segment: &Segment,
        address: IpAddr,
    ) -> bool {
        let path = Path::Link(segment.interface.index());
        self.cached(path, || is_cut_off(parts, segment, address))
    }

    /// Returns true if no other node answers through the tunnel. The nodes in `silent` are not
    /// probed again. Blocks the thread.
    pub fn are_silent_in_tunnel(&mut self, parts: &Parts, silent: &BTreeSet<String>) -> bool {
        self.cached(Path::Tunnel, || tunnel::is_cut_off(parts.cluster, silent))
    }

    fn cached(&mut self, path: Path, is_cut_off: impl FnOnce() -> bool) -> bool {
        let now_ms = boot_time_ms();
        self.0.retain(|_, verdict| now_ms < verdict.until_ms);
        let verdict = self.0.entry(path).or_insert_with(|| Verdict {
            is_cut_off: is_cut_off(),
            until_ms: boot_time_ms() + VALID_FOR_MS,
        });
        verdict.is_cut_off
    }
}

fn is_cut_off(parts: &Parts, segment: &Segment, address: IpAddr) -> bool {
    let routers = routers(parts, segment, address);
    let nodes = other_nodes(parts, segment);
    let witnesses = Vec::from_iter(routers.iter().chain(nodes.values()).copied());
    if neighbour::any_answers(segment.interface.name(), &witnesses) != Some(false) {
        return false;
    }
    // No host has answered. If the link has a router, we conclude that this node is cut off.
    // Without a router, the silence could just mean that the other nodes are down. So check through
    // the tunnel that at least two of them are up. One is not enough, because that node could be
    // the one with the broken link.
    !routers.is_empty()
        || tunnel::find_reachable(parts.cluster, nodes.into_keys().collect()).len() > 1
}

/// Returns the routers on the link. These are the interface's gateways, plus any directly reachable
/// router from the configuration of the subnet that contains `address`.
fn routers(parts: &Parts, segment: &Segment, address: IpAddr) -> BTreeSet<IpAddr> {
    let mut routers = BTreeSet::from_iter(segment.interface.gateways().unwrap_or_default());
    if let Some((_, outside)) = parts.cluster.mirror().outside_of(address) {
        routers.extend(
            outside
                .routers
                .iter()
                .filter(|at| is_neighbour(segment, **at)),
        );
    }
    routers
}

/// Returns up to `WITNESSES_MAX` other nodes that have an address on the link. Maps each node's
/// name to that address.
fn other_nodes(parts: &Parts, segment: &Segment) -> BTreeMap<String, IpAddr> {
    let egress = parts.egress_claims;
    let secondary_addresses = egress.applied.borrow().node_addresses.clone();
    let secondary_addresses = secondary_addresses
        .into_iter()
        .map(|it| (it.node, record::addresses(&it.addresses)));
    let mirror = parts.cluster.mirror();
    let peers = mirror.state.nodes.values();
    let uplinks = peers.map(|peer| (peer.name.clone(), peer.addresses.clone()));
    let on_link = uplinks
        .chain(secondary_addresses)
        .filter_map(|(node, addresses)| {
            let address = addresses
                .into_iter()
                .find(|at| is_neighbour(segment, *at))?;
            (!node.eq_ignore_ascii_case(&egress.node)).then_some((node, address))
        });
    on_link.take(WITNESSES_MAX).collect()
}

fn is_neighbour(segment: &Segment, address: IpAddr) -> bool {
    let networks = &segment.networks;
    networks.iter().any(|own| own.contains(&address))
        && networks.iter().all(|own| own.addr() != address)
}
