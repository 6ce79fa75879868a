//! Configures the kernel to carry packets to pods on other nodes, according to the cluster's state.
//! All methods block.

mod fast_routes;
mod fenced;
mod filter;
mod plan;
mod routes;
mod transit;

pub use plan::{Path, TO_PODS};

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use ipnet::IpNet;
use rustix::io::Errno;

use crate::Mac;
use crate::features::guard::{self, Guard, Kind};
use crate::host::other_plugin::OtherPlugin;
use crate::host::uplink::is_strict;
use crate::kernel::nftables::ManagedTable;
use crate::kernel::{DEVICE, Item, Kernel, Link, Protocol, Selector, Vxlan, link_sysctl};
use crate::model::cluster::{Changes, ClusterState, NodeId, Problem, tunnel_mac};
use crate::pods::plan::{Items, METRIC, POD_TABLE};
use crate::{Error, Host, NodeNetworks, Settings, Uplink};
use fast_routes::Routes;
use plan::{Plan, Underlay};

/// The VXLAN network identifier of Berth's overlay.
const VNI: u32 = 98;
/// The link group of the VXLAN device. nftables rules match this number instead of the device's
/// name.
const DEVICE_GROUP: u32 = 97;

/// Manages the overlay network in the calling thread's network namespace.
#[derive(Debug)]
pub struct Overlay {
    host: &'static Host,
    settings: Settings,
    kernel: Kernel,
    /// The node state and plan that this process last applied to the kernel. If it is `None`, the
    /// next update compares the whole plan with the kernel.
    applied: Option<(Underlay, Plan)>,
    table: ManagedTable,
    /// Drops the packets of fenced addresses while `table` is missing.
    guard: Guard,
    /// The reason why `guard` could not be installed.
    guard_problem: Option<Problem>,
    /// True if this process has left the nftables table of an earlier agent process in place. After
    /// a restart, that table may be more up to date than the saved cluster state, and list more
    /// nodes.
    keeps_earlier_table: bool,
    /// The reason why the VXLAN device could not be created.
    device_problem: Option<Problem>,
    /// The eBPF map that holds a copy of the overlay's routes for the fast path (DataPath V2).
    fast_routes: Option<Routes>,
}

impl Overlay {
    /// Creates the overlay's manager without changing anything in the kernel.
    pub fn open(host: &'static Host, settings: Settings) -> Result<Self, Error> {
        Ok(Self {
            host,
            settings,
            kernel: Kernel::open_as(Protocol::Overlay)?,
            applied: None,
            table: ManagedTable::default(),
            guard: Guard::new(Kind::Fence),
            guard_problem: None,
            keeps_earlier_table: false,
            device_problem: None,
            fast_routes: None,
        })
    }

    /// Applies a cluster state that the servers have just confirmed. Where possible, it updates
    /// only the kernel objects that `changes` affects.
    pub fn apply(&mut self, state: &ClusterState, changes: &Changes) -> Result<(), Error> {
        let Some((underlay, mut plan)) = self.applied.take().filter(|_| !changes.everything) else {
            return self.reconcile(state, true);
        };
        let mut moved = changes.addresses.clone();
        let mut obsolete = Items::new();
        // Rebuild the plan if the topology changed, or if an address moved in a subnet that is
        // shared with other hosts. The plan lists each pod of such a subnet individually.
        let is_outdated =
            changes.topology || moved.iter().any(|address| plan.ranges.is_shared(*address));
        if is_outdated {
            let new = Plan::new(state, &self.settings, &underlay);
            let has_old_mac = underlay.device.as_ref().is_some_and(|device| {
                device
                    .vxlan
                    .is_some_and(|vxlan| device.mac != own_mac(state, vxlan.local))
            });
            if new.subnets != plan.subnets || has_old_mac {
                return self.reconcile(state, true);
            }
            self.add_all(new.items.difference(&plan.items))?;
            let nodes = new.hops.keys().chain(plan.hops.keys());
            let differs = |node: &&NodeId| new.hops.get(node) != plan.hops.get(node);
            let nodes: BTreeSet<&NodeId> = nodes.filter(differs).collect();
            let on_changed_nodes = state.locations().filter(|(_, at)| nodes.contains(&at.node));
            moved.extend(on_changed_nodes.map(|(address, _)| address));
            moved.extend(new.ranges.hosts.symmetric_difference(&plan.ranges.hosts));
            moved.extend(
                new.fenced
                    .symmetric_difference(&plan.fenced)
                    .map(|(address, _)| address),
            );
            obsolete.extend(plan.items.difference(&new.items).cloned());
            plan = new;
        }
        let moves_fenced = plan
            .fenced
            .iter()
            .any(|(address, _)| moved.contains(address));
        let mut new_guard = None;
        if is_outdated || changes.statics || moves_fenced {
            new_guard = self.write_table(state, &plan, true)?;
        }
        if let Some(routes) = self.fast_routes.as_mut().filter(|_| changes.topology) {
            routes.set_nodes(filter::endpoints(state), true)?;
        }
        for address in moved {
            if let Some(routes) = &mut self.fast_routes {
                routes.set(&mut self.kernel, address, plan.hop_of(state, address))?;
            }
            match state
                .location(address)
                .and_then(|at| plan.route(address, at.node))
            {
                Some(route) => self.kernel.add(&route)?,
                None => self.kernel.remove_route(address, POD_TABLE)?,
            }
        }
        self.remove_all(&obsolete)?;
        self.grow_guard(new_guard);
        self.applied = Some((underlay, plan));
        Ok(())
    }

    /// Quickly checks that no other program has damaged the overlay. Returns true if all of these
    /// hold:
    /// - The node's interfaces are unchanged.
    /// - The nftables table and the routing rules still exist.
    /// - One sample route per interface still exists.
    pub fn seems_intact(&mut self, state: &ClusterState) -> Result<bool, Error> {
        let Some((underlay, plan)) = &self.applied else {
            return Ok(false);
        };
        let present = self.kernel.items_except_routes()?;
        let is_large = |item: &&Item| {
            use Item::*;
            matches!(
                item,
                Route { .. } | Unreachable { .. } | Neighbour { .. } | Fdb { .. }
            )
        };
        let mut small = plan.items.iter().filter(|item| !is_large(item));
        let is_table_intact = self.table.verify()
            || self.keeps_earlier_table && self.table.socket()?.rule_count(&filter::id()) > 0;
        let name = self.settings.uplink.as_deref();
        // Checking one route per interface and IP family is enough, because an interface loses all
        // its routes if it goes down even briefly.
        let samples = state.locations().filter_map(|(address, at)| {
            let link = plan.hop(address, at.node)?.link;
            Some(((link, address.is_ipv6()), address))
        });
        let mut last = BTreeMap::new();
        last.extend(samples);
        let has_routes = last.into_iter().all(|((link, _), address)| {
            self.kernel
                .look_up_route(address)
                .is_some_and(|way| way.link == link)
        });
        Ok(has_routes
            && small.all(|item| item.is_among(&present))
            && is_table_intact
            && plan::early_priorities(&self.host.routing_rules()?) == underlay.early_priorities
            && *self.host.networks()? == underlay.networks
            && self.kernel.link(DEVICE)? == underlay.device
            && Uplink::choose(&mut self.kernel, &self.settings, name)? == underlay.uplink)
    }

    /// Compares the whole overlay with the kernel and repairs any differences.
    ///
    /// `is_current` is false if the servers have not confirmed `state` yet. The kernel may then be
    /// more up to date than `state`, so only missing objects are added.
    pub fn reconcile(&mut self, state: &ClusterState, is_current: bool) -> Result<(), Error> {
        self.applied = None;
        let name = self.settings.uplink.as_deref();
        let uplink = Uplink::choose(&mut self.kernel, &self.settings, name)?;
        let subnets = crate::pods::ranges::overlay_subnets(state, &self.settings);
        let may_have_ipv6 = !is_current || subnets.iter().any(|subnet| subnet.addr().is_ipv6());
        let device = self.device(state, &uplink, uplink.device_mtu(may_have_ipv6))?;
        let early_priorities = plan::early_priorities(&self.host.routing_rules()?);
        let has_unused = subnets.iter().any(|subnet| plan::is_unused(state, *subnet));
        let other_plugin = if has_unused && OtherPlugin::has_links(self.host)? {
            OtherPlugin::read(self.host, &subnets)?
        } else {
            OtherPlugin::default()
        };
        let mut underlay = Underlay {
            other_plugin,
            networks: NodeNetworks::clone(&*self.host.networks()?),
            uplink,
            device,
            early_priorities,
        };
        let plan = Plan::new(state, &self.settings, &underlay);
        self.table.verify();
        self.guard.invalidate();
        // Write the filter table first, because the VXLAN device accepts packets as soon as it is
        // up.
        let new_guard = self.write_table(state, &plan, is_current)?;
        let mut present = self.present(&underlay)?;
        let (routed, other_routes) = self.read_routes(state, &plan, is_current)?;
        present.extend(other_routes);
        let unrouted = state
            .locations()
            .filter(|(address, _)| routed.binary_search(address).is_err());
        let routes = plan.routes_by_node(unrouted);
        // Add neighbours first, then routes, then rules. A route needs its neighbour entry, and
        // must exist before a rule sends packets to its table.
        let is_late = |item: &&Item| matches!(item, Item::Unreachable { .. } | Item::Rule { .. });
        let missing = plan.items.iter().filter(|item| !item.is_among(&present));
        let mut outcome = self.add_all(missing.clone().filter(|item| !is_late(item)));
        outcome = outcome.and(self.add_all(routes));
        outcome = outcome.and(self.add_all(missing.filter(is_late)));
        present.retain(|item| is_current && !plan.items.contains(item));
        outcome = outcome.and(self.remove_all(&present));
        self.grow_guard(new_guard);
        outcome = outcome.and(self.write_fast_routes(state, &plan, &underlay.uplink, is_current));
        // Record the plan as applied even after an error. The rest of the overlay works, and the
        // next repair retries what failed.
        underlay.device = self.kernel.link(DEVICE)?;
        self.applied = Some((underlay, plan));
        outcome
    }

    /// Copies the overlay's routes into the fast path's eBPF map. Writes no route if the state is
    /// not current, because the map may be more up to date. Any address that is missing from the
    /// map falls back to the kernel's routes.
    fn write_fast_routes(
        &mut self,
        state: &ClusterState,
        plan: &Plan,
        uplink: &Uplink,
        is_current: bool,
    ) -> Result<(), Error> {
        let bpf_dir = self.settings.bpf_dir.as_ref();
        self.fast_routes = bpf_dir.and_then(|bpf_dir| Routes::open(bpf_dir, uplink));
        let Some(routes) = self.fast_routes.as_mut() else {
            return Ok(());
        };
        routes.set_nodes(filter::endpoints(state), is_current)?;
        if !is_current {
            return Ok(());
        }
        routes.retain(|address| plan.hop_of(state, address).is_some())?;
        let mut remote = state
            .locations()
            .filter_map(|(address, at)| Some((address, plan.hop(address, at.node)?)));
        remote.try_for_each(|(address, hop)| routes.set(&mut self.kernel, address, Some(hop)))
    }

    /// Removes the overlay's device, routes, rules and nftables tables that an earlier agent
    /// process left behind. Returns true if there was anything to remove.
    pub fn remove() -> Result<bool, Error> {
        let mut kernel = Kernel::open_as(Protocol::Overlay)?;
        let device = kernel.link(DEVICE)?;
        let mut items = kernel.items()?;
        items.retain(Item::has_protocol);
        if device.is_none() && items.is_empty() {
            return Ok(false);
        }
        Guard::new(Kind::Fence).shrink(&guard::Plan::default())?;
        items
            .iter()
            .rev()
            .try_for_each(|item| remove(&mut kernel, item))?;
        device.map_or(Ok(()), |device| kernel.delete_link(&device))?;
        ManagedTable::remove([filter::id(), crate::features::firewall::id()])?;
        Ok(true)
    }

    pub fn subnets(&self) -> Option<Vec<IpNet>> {
        self.applied.as_ref().map(|(_, plan)| plan.subnets.clone())
    }

    /// Returns how packets travel to each reachable node: directly or through the tunnel. A node
    /// counts as tunnelled if either IPv4 or IPv6 needs the tunnel.
    pub fn paths(&self) -> BTreeMap<NodeId, Path> {
        let hops = self.applied.iter().flat_map(|(_, plan)| &plan.hops);
        let path = |(node, hops): (&NodeId, &plan::Hops)| {
            let paths = hops.iter().flatten().map(|hop| hop.path);
            Some((*node, paths.max_by_key(|path| *path != Path::Direct)?))
        };
        hops.filter_map(path).collect()
    }

    /// Builds a route in `table` that sends packets for the address `to` to another node. Returns
    /// `None` if the overlay cannot reach that node.
    pub(crate) fn route_through(&self, node: NodeId, to: IpAddr, table: u32) -> Option<Item> {
        let (_, plan) = self.applied.as_ref()?;
        let hop = plan.hops.get(&node)?[usize::from(to.is_ipv6())]?;
        Some(hop.route(to, table, METRIC))
    }

    /// Returns true if the VXLAN device is missing or down, and some node can be reached only
    /// through it.
    pub fn lacks_tunnel(&self) -> bool {
        let is_direct =
            |hops: &plan::Hops| hops.iter().flatten().any(|hop| hop.path == Path::Direct);
        self.applied.as_ref().is_some_and(|(underlay, plan)| {
            underlay.device.as_ref().is_none_or(|device| !device.is_up)
                && !plan.hops.values().all(is_direct)
        })
    }

    /// Returns true if this process has written the overlay's nftables table and the kernel still
    /// has it. That table drops packets from fenced addresses, which their former node must no
    /// longer use.
    pub fn has_table(&mut self) -> bool {
        self.applied.is_some() && self.table.verify()
    }

    pub fn device_problem(&self) -> Option<&Problem> {
        self.device_problem.as_ref()
    }

    /// Creates the VXLAN device if it is missing.
    ///
    /// An existing device is recreated if the node's address, the UDP port or the expected MAC
    /// address has changed. The MAC address depends on the tunnel epoch, a number that
    /// distinguishes machines that have used the same node address.
    fn device(
        &mut self,
        state: &ClusterState,
        uplink: &Uplink,
        mtu: u32,
    ) -> Result<Option<Link>, Error> {
        let (Some(&local), Some(overlay)) = (uplink.addresses.first(), &self.settings.overlay)
        else {
            let name = uplink.name();
            return Err(Error::Config(format!(
                "the uplink {name} has no IP address; choose another interface with the agent's --uplink (Helm value network.plugin.uplink)"
            )));
        };
        let vni = VNI;
        let port = overlay.port;
        let mac = own_mac(state, local);
        let wanted = Vxlan { vni, port, local };
        let kernel = &mut self.kernel;
        self.device_problem = None;
        let found = kernel.link(DEVICE)?;
        if found
            .as_ref()
            .is_none_or(|link| (link.vxlan, link.mac) != (Some(wanted), mac))
        {
            found.map_or(Ok(()), |link| kernel.delete_link(&link))?;
            match kernel.add_vxlan(DEVICE, mac, DEVICE_GROUP, wanted) {
                Err(error @ Error::Unsupported { .. }) => {
                    let problem = Problem::new(Reason::KernelSupport, error.to_string());
                    self.device_problem = Some(problem);
                }
                made => made?,
            }
        }
        let device = kernel.link(DEVICE)?;
        if let Some(device) = device.as_ref().filter(|device| device.mtu != mtu) {
            kernel.set_mtu(device.index, mtu)?;
        }
        if device.is_some() && is_strict(DEVICE) {
            // Use loose reverse-path filtering on the device. If kube-proxy on another node
            // masquerades a connection, its packets arrive through the tunnel with that node's
            // address as the source. The route back to that address uses the uplink, so strict
            // filtering would drop them.
            kernel.add(&link_sysctl("ipv4/conf", DEVICE, "rp_filter", "2"))?;
        }
        Ok(device)
    }

    /// Returns the overlay's objects that currently exist in the kernel, except for its routes.
    fn present(&mut self, underlay: &Underlay) -> Result<Items, Error> {
        let device = underlay.device.as_ref().map(|device| device.index);
        let mut present = self.kernel.items_except_routes()?;
        present.retain(|item| match *item {
            Item::Address {
                address: IpAddr::V6(address),
                ..
            } if address.is_unicast_link_local() => false,
            Item::Address { link, .. } | Item::Up { link } => Some(link) == device,
            _ => true,
        });
        if let Some(device) = device {
            present.extend(self.kernel.neighbours(device)?);
        }
        Ok(present)
    }

    /// Writes the overlay's table. Returns the guard that the new table permits, if any. The caller
    /// must install that guard once the routes are up to date.
    fn write_table(
        &mut self,
        state: &ClusterState,
        plan: &Plan,
        is_current: bool,
    ) -> Result<Option<guard::Plan>, Error> {
        let port = self
            .settings
            .overlay
            .as_ref()
            .map_or(0, |overlay| overlay.port);
        self.keeps_earlier_table =
            !is_current && self.table.socket()?.rule_count(&filter::id()) > 0;
        if self.keeps_earlier_table {
            return Ok(None);
        }
        let mut table = filter::table(state, plan, port);
        let new_guard = self.prepare_guard(state, plan, &mut table);
        self.table.write(table)?;
        Ok(new_guard)
    }

    /// Adds the items to the kernel in batches, and returns the first error. It continues after an
    /// error, so that one failure does not make other nodes unreachable.
    fn add_all(&mut self, mut items: impl Iterator<Item = impl Borrow<Item>>) -> Result<(), Error> {
        let mut first = Ok(());
        loop {
            let batch = Vec::from_iter(items.by_ref().take(Kernel::BATCH_ITEMS));
            if batch.is_empty() {
                return first;
            }
            if !self.kernel.replace_batch(&batch) {
                first = first.and(self.add_each(batch));
            }
        }
    }

    fn add_each(&mut self, items: Vec<impl Borrow<Item>>) -> Result<(), Error> {
        let mut first = Ok(());
        for item in items {
            let item: &Item = item.borrow();
            first = first.and(match (item, self.kernel.add(item)) {
                (Item::Up { .. }, Err(error)) if error.is(Errno::ADDRINUSE) => Err(Error::Config(
                    "another program on the node uses the overlay's UDP port; give all agents a different --vxlan-port (Helm value \
                     network.vxlanPort)".into(),
                )),
                (_, added) => added,
            });
        }
        first
    }

    fn remove_all(&mut self, items: &Items) -> Result<(), Error> {
        let mut all = items.iter().rev();
        all.try_for_each(|item| remove(&mut self.kernel, item))
    }
}

/// Removes an item from the kernel. If the item is a subnet's routing rule, this also removes
/// Berth's firewall rules for the subnet.
///
/// The two are tied together because routing rules survive a restart of the agent. They show a new
/// agent process which subnets' firewall rules need to be cleaned up.
fn remove(kernel: &mut Kernel, item: &Item) -> Result<(), Error> {
    if let Item::Rule {
        priority: TO_PODS,
        selector: Selector::To(to),
        ..
    } = *item
    {
        crate::features::firewall::close(to)?;
    }
    kernel.remove(item)
}

/// Returns the MAC address that other nodes expect this node's VXLAN device to have.
fn own_mac(state: &ClusterState, local: IpAddr) -> Mac {
    let own = state
        .own()
        .filter(|own| own.addresses.first() == Some(&local));
    tunnel_mac(local, own.and_then(|own| own.tunnel_epoch))
}
