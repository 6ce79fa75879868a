//! Removes the pod network from a node on which no agent is running. The last agent's settings are
//! unknown, so these functions read the kernel's state to find out what to remove.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::ProxyFence;
use crate::features::{announce, firewall, route_export, source_routes};
use crate::kernel::nftables::{ListedRule, ManagedTable, Nftables};
use crate::kernel::{Item, Kernel, Link, Protocol, Selector, octets};
use crate::model::error::{During, Error};
use crate::pods::netfilter;
use crate::pods::plan::{self, POD_TABLE};
use crate::pods::sources;

/// The name that the Helm chart gives to the Linux bridge when `network.mode=bridge` is set.
const BRIDGE: &str = "berth0";

/// Returns the names of the veth interfaces that Berth created on this node. The kernel deletes
/// each veth together with its pod's network namespace.
pub fn veths() -> Result<BTreeSet<String>, Error> {
    let links = Kernel::open()?.links()?.into_iter();
    let own = links.filter(|link| link.mac.matches_veth_name(&link.name));
    Ok(own.map(|link| link.name).collect())
}

/// Cleans up after terminated pods, whose addresses are in `ended`. Removes their routes, routing
/// rules, proxy ARP/ND entries and host ports.
///
/// Also replaces each routing rule for a whole subnet with rules for the remaining pods only.
/// Another CNI plugin may start pods in the same subnet, and Berth's rules must not affect those
/// pods.
pub fn shrink(ended: &BTreeSet<IpAddr>) -> Result<(), Error> {
    let mut kernel = Kernel::open()?;
    let mut overlay_pods = Vec::new();
    for item in kernel.items()? {
        if ended.iter().any(|address| item.is_for(*address)) {
            kernel.remove(&item)?;
        } else if let Item::Route {
            to,
            table: POD_TABLE,
            ..
        } = item
        {
            overlay_pods.push(to);
        }
    }
    let routed = announce::routed_addresses()?;
    source_routes::retain(&routed)?;
    announce::retain(&routed)?;
    route_export::retain(|_, to| !ended.iter().any(|address| to == IpNet::from(*address)))?;
    narrow_rules(&overlay_pods)?;
    close_host_ports(ended)
}

/// Replaces each overlay routing rule that matches a whole source subnet with one rule for each
/// address in `pods`. Afterwards, only these pods still use the tunnel to reach other nodes.
fn narrow_rules(pods: &[IpNet]) -> Result<(), Error> {
    let mut kernel = Kernel::open_as(Protocol::Overlay)?;
    for item in kernel.items_except_routes()? {
        let Item::Rule {
            priority,
            selector,
            table,
        } = item
        else {
            continue;
        };
        let (Selector::From(sources) | Selector::FromMarked(sources, _)) = selector else {
            continue;
        };
        let select = |pod| match selector {
            Selector::FromMarked(_, mark) => Selector::FromMarked(pod, mark),
            _ => Selector::From(pod),
        };
        if !pods.contains(&sources) {
            for &pod in pods.iter().filter(|pod| sources.contains(*pod)) {
                kernel.add(&plan::rule(priority, select(pod), table))?;
            }
            kernel.remove(&item)?;
        }
    }
    Ok(())
}

fn close_host_ports(ended: &BTreeSet<IpAddr>) -> Result<(), Error> {
    let is_stale = |rule: &ListedRule| ended.iter().any(|pod| rule.has_constant(&octets(*pod)));
    Nftables::open()?
        .delete_rules(&netfilter::id(), netfilter::HOST_PORTS, is_stale)
        .during("close the host ports of ended pods")
}

/// Removes the proxy fence. The fence is a set of nftables tables that block the node's ARP and ND
/// replies for static addresses once the node's lease has expired. Without these tables, the node
/// replies whether or not it has a lease.
pub fn lift_proxy_fence() -> Result<(), Error> {
    ManagedTable::remove(ProxyFence::tables())
}

/// Cleans up a node on which Berth used to run the pod network, but now only assigns addresses.
/// Removes the routes to `--pod-cidr` and the nftables tables that the earlier agent left behind.
///
/// Does nothing while the node still has pod interfaces that Berth manages.
pub fn remove_subnet_routes() -> Result<(), Error> {
    let mut kernel = Kernel::open()?;
    let has_pods = kernel
        .links()?
        .iter()
        .any(|link| link.is_berths() || link.is_adopted());
    if !has_pods && remove_items(&mut kernel)? {
        ManagedTable::remove([netfilter::id(), sources::id(), firewall::id()])?;
    }
    Ok(())
}

/// Removes the routes, routing rules and nftables tables that Berth installed for pods. Other
/// features have their own removal functions. Sysctls are not reset, because other programs may
/// rely on them by now.
pub fn remove_pods() -> Result<(), Error> {
    let mut kernel = Kernel::open()?;
    remove_items(&mut kernel)?;
    let links = kernel.links()?;
    let has_ports = |bridge: &Link| {
        links
            .iter()
            .any(|link| link.controller == Some(bridge.index))
    };
    if let Some(bridge) = links
        .iter()
        .find(|link| link.is_bridge && link.name == BRIDGE && !has_ports(link))
    {
        kernel.delete_link(bridge)?;
    }
    lift_proxy_fence()?;
    ManagedTable::remove([netfilter::id(), sources::id()])
}

/// Removes all kernel objects that are tagged with Berth's routing protocol number. Returns true if
/// there were any.
fn remove_items(kernel: &mut Kernel) -> Result<bool, Error> {
    let mut items = kernel.items()?;
    items.retain(Item::has_protocol);
    items
        .iter()
        .rev()
        .try_for_each(|item| kernel.remove(item))?;
    Ok(!items.is_empty())
}
