//! Removes the pods' network from a node on which no agent runs. It goes by what the kernel has, because the last agent's settings are not known.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::ProxyFence;
use crate::features::{announce, egress, firewall, route_export};
use crate::kernel::nftables::{ListedRule, ManagedTable, Nftables};
use crate::kernel::{Item, Kernel, Link, Protocol, Selector, octets};
use crate::model::error::{During, Error};
use crate::pods::netfilter;
use crate::pods::plan::{self, POD_TABLE};
use crate::pods::sources;

/// The chart's name for the bridge of `network.mode=bridge`.
const BRIDGE: &str = "berth0";

/// The names of Berth's veths. Each goes with its pod's network namespace.
pub fn veths() -> Result<BTreeSet<String>, Error> {
    let links = Kernel::open()?.links()?.into_iter();
    let own = links.filter(|link| link.mac.marks(&link.name));
    Ok(own.map(|link| link.name).collect())
}

/// Removes what served only the pods that had these addresses, and what would catch another plugin's pods in the same subnet.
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
    egress::retain(&routed)?;
    announce::retain(&routed)?;
    route_export::retain(|_, to| !ended.iter().any(|address| to == IpNet::from(*address)))?;
    narrow_rules(&overlay_pods)?;
    close_host_ports(ended)
}

/// Only these pods go on reaching other nodes through the tunnel.
fn narrow_rules(pods: &[IpNet]) -> Result<(), Error> {
    let mut kernel = Kernel::open_as(Protocol::Overlay)?;
    for item in kernel.small_items()? {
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

/// From now on the node answers ARP and ND for its static addresses without a lease.
pub fn lift_proxy_fence() -> Result<(), Error> {
    ManagedTable::remove(ProxyFence::tables())
}

/// Removes the routes to `--pod-cidr` of an earlier run, where Berth now only assigns addresses.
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

/// Removes the pods' routes, rules and tables. Each other feature has its own removal. Sysctls stay, because others may rely on them by now.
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

/// Whether there were any.
fn remove_items(kernel: &mut Kernel) -> Result<bool, Error> {
    let mut items = kernel.items()?;
    items.retain(Item::has_protocol);
    items
        .iter()
        .rev()
        .try_for_each(|item| kernel.remove(item))?;
    Ok(!items.is_empty())
}
