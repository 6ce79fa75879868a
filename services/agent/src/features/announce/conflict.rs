//! Checks whether another host already uses an address, before Berth gives that address to a pod or
//! an egress claim. Conflicts that arise later are detected by the module `defender`.

use std::net::IpAddr;
use std::time::Duration;

use berth_datapath::Mac;
use berth_datapath::announce::{Interface, node_networks, routers};
use tracing::info;

use crate::cluster::Cluster;
use crate::kernel::neighbour::{self, NeighbourMessage, Probe};

/// An address that is already in use on the network, and the host that uses it.
#[derive(Clone, Debug)]
pub struct Conflict {
    pub address: IpAddr,
    /// The host's MAC. A known node or router counts as a conflict even if it does not answer the
    /// probe. In that case the MAC is all zeros.
    pub mac: Mac,
    /// The host as shown in messages: a node's name, "this node's router", or else the MAC.
    pub host: String,
    /// True if the conflict may not be real, because the only answer came from a cluster node's
    /// MAC. A load balancer on that node may be using the address. Or a switch may have answered
    /// from its cache, for a pod that used to run on that node.
    pub may_be_stale: bool,
}

/// The options of a check for an address conflict.
#[derive(Clone, Copy, Debug)]
pub struct Check {
    /// How long a probe waits for an answer. `None` if probing is disabled.
    pub wait: Option<Duration>,
    /// True if the address is static, which means that it can move between nodes. The node that had
    /// the address before might still answer probes for it.
    pub is_static: bool,
    /// True if the address's subnet can also contain hosts that are not part of the cluster.
    pub is_shared: bool,
}

impl Check {
    /// Returns the host that already uses the address, if any. Blocks the thread.
    pub fn run(self, cluster: &Cluster, address: IpAddr) -> Option<Conflict> {
        let answered = self
            .wait
            .and_then(|wait| probe(cluster, address, wait, self.is_static));
        let Some(host) = self
            .is_shared
            .then(|| known_host(cluster, address))
            .flatten()
        else {
            return answered;
        };
        Some(Conflict {
            address,
            host,
            mac: answered.map(|found| found.mac).unwrap_or_default(),
            may_be_stale: false,
        })
    }
}

fn probe(cluster: &Cluster, address: IpAddr, wait: Duration, is_static: bool) -> Option<Conflict> {
    // Ignore a missing interface here. The caller finds and reports that separately.
    let interface = super::interface(cluster, address).ok().flatten();
    let interface_name = interface.as_ref().map(Interface::name);
    let ask = |stale: &[neighbour::Mac]| {
        let probe = Probe {
            wait,
            interface: interface_name,
            ignores_proxies: is_static,
            stale,
        };
        let found = neighbour::who_has(&[address], probe).inspect_err(|reason| {
            // The probe is only an extra safeguard, so we go on if it cannot be run.
            info!(%address, %reason, "cannot probe the network for an address conflict; using the address without that check");
        });
        let (_, host) = found.ok()?.pop()?;
        let heard = NeighbourMessage {
            address,
            host,
            is_probe: false,
        };
        let is_node = cluster.mirror().is_node(Mac(host));
        let nodes = cluster.mirror().node_addresses(address);
        let may_be_stale = is_node
            || !nodes.is_empty()
                && neighbour::is_node_or_proxy(interface_name, heard, &nodes, wait)
                    .unwrap_or(false);
        Some(Conflict {
            address,
            mac: Mac(host),
            host: Mac(host).to_string(),
            may_be_stale,
        })
    };
    let mut stale = Vec::from_iter(cluster.mirror().stale_macs(address).iter().map(|mac| mac.0));
    let first = ask(&stale)?;
    if !first.may_be_stale {
        return Some(first);
    }
    // The first answer may have come from a switch's cache. A switch answers faster than a real
    // host, so its answer could hide a real conflict. Probe again, and ignore that MAC.
    stale.push(first.mac.0);
    ask(&stale).or(Some(first))
}

/// Describes the node or router that is known to have this address, if any. We need this check
/// because a probe cannot detect three kinds of host: this node itself, nodes that are powered off,
/// and a router that does proxy ARP.
fn known_host(cluster: &Cluster, address: IpAddr) -> Option<String> {
    if routers().is_ok_and(|routers| routers.contains(&address)) {
        return Some("this node's router".into());
    }
    if node_networks().is_ok_and(|own| own.iter().any(|own| own.addr() == address)) {
        return Some("this node".into());
    }
    let mirror = cluster.mirror();
    let mut nodes = mirror.state.nodes.values();
    let node = nodes.find(|node| node.addresses.contains(&address))?;
    Some(format!("node {}", node.name))
}
