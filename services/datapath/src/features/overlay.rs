//! Makes the kernel carry packets to other nodes' pods, as the cluster's state says. Every method blocks.

mod fast_routes;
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
use crate::host::other_plugin::OtherPlugin;
use crate::host::uplink::is_strict;
use crate::kernel::nftables::ManagedTable;
use crate::kernel::{DEVICE, Item, Kernel, Link, Protocol, Selector, Vxlan, set};
use crate::model::cluster::{Changes, ClusterState, NodeId, Problem, tunnel_mac};
use crate::pods::plan::{Items, METRIC, POD_TABLE};
use crate::{Error, Host, NodeNetworks, Settings, Uplink};
use fast_routes::Routes;
use plan::{Plan, Underlay};

const VNI: u32 = 98;
/// The device's link group.
const DEVICE_GROUP: u32 = 97;

/// The overlay of the calling thread's network namespace.
#[derive(Debug)]
pub struct Overlay {
    host: &'static Host,
    settings: Settings,
    kernel: Kernel,
    /// What the kernel has, as far as this run knows. None = compare everything.
    applied: Option<(Underlay, Plan)>,
    table: ManagedTable,
    /// The kernel has an earlier run's table, which may know more nodes than the state that this run has loaded.
    keeps_earlier_table: bool,
    /// Why there is no device.
    device_problem: Option<Problem>,
    /// DataPath V2's copy of the routes.
    fast_routes: Option<Routes>,
}

impl Overlay {
    /// It changes nothing in the kernel yet.
    pub fn open(host: &'static Host, settings: Settings) -> Result<Self, Error> {
        Ok(Self {
            host,
            settings,
            kernel: Kernel::open_as(Protocol::Overlay)?,
            applied: None,
            table: ManagedTable::default(),
            keeps_earlier_table: false,
            device_problem: None,
            fast_routes: None,
        })
    }

    /// Brings the kernel to a state that the servers have just confirmed, and touches only what has changed.
    pub fn apply(&mut self, state: &ClusterState, changes: &Changes) -> Result<(), Error> {
        let Some((underlay, mut plan)) = self.applied.take().filter(|_| !changes.everything) else {
            return self.reconcile(state, true);
        };
        let mut moved = changes.addresses.clone();
        let mut obsolete = Items::new();
        // The plan lists the pods of shared subnets one by one.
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
            let theirs = state.locations().filter(|(_, at)| nodes.contains(&at.node));
            moved.extend(theirs.map(|(address, _)| address));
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
        if is_outdated || changes.statics || moves_fenced {
            self.write_table(state, &plan, true)?;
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
        self.applied = Some((underlay, plan));
        Ok(())
    }

    /// A quick look: whether the links are as they were, and the table, the rules and one route on each link are there.
    pub fn seems_intact(&mut self, state: &ClusterState) -> Result<bool, Error> {
        let Some((underlay, plan)) = &self.applied else {
            return Ok(false);
        };
        let present = self.kernel.small_items()?;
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
        // A link that goes down, however briefly, loses all its routes.
        let samples = state.locations().filter_map(|(address, at)| {
            let link = plan.hop(address, at.node)?.link;
            Some(((link, address.is_ipv6()), address))
        });
        let mut last = BTreeMap::new();
        last.extend(samples);
        let has_routes = last.into_iter().all(|((link, _), address)| {
            self.kernel
                .way_to(address)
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

    /// Compares everything with the kernel. Unless the state `is_current`, the kernel may know better, so it only fills gaps.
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
        // First, because the device accepts packets as soon as it is up.
        self.write_table(state, &plan, is_current)?;
        let mut present = self.present(&underlay)?;
        let (routed, other_routes) = self.read_routes(state, &plan, is_current)?;
        present.extend(other_routes);
        let unrouted = state
            .locations()
            .filter(|(address, _)| routed.binary_search(address).is_err());
        let routes = plan.routes_by_node(unrouted);
        // A route needs its neighbour, and must be there when a rule sends packets to its table.
        let is_late = |item: &&Item| matches!(item, Item::Unreachable { .. } | Item::Rule { .. });
        let missing = plan.items.iter().filter(|item| !item.is_among(&present));
        let mut outcome = self.add_all(missing.clone().filter(|item| !is_late(item)));
        outcome = outcome.and(self.add_all(routes));
        outcome = outcome.and(self.add_all(missing.filter(is_late)));
        // An earlier release's route may be what keeps the node from its servers.
        let cuts_hosts_off = |item: &Item| matches!(item, Item::Unreachable { to, .. } if plan.ranges.shared.contains(to));
        present.retain(|item| is_current && !plan.items.contains(item) || cuts_hosts_off(item));
        outcome = outcome.and(self.remove_all(&present));
        outcome = outcome.and(self.write_fast_routes(state, &plan, &underlay.uplink, is_current));
        // Also after a failure: the rest of the overlay works, and the next repair tries again.
        underlay.device = self.kernel.link(DEVICE)?;
        self.applied = Some((underlay, plan));
        outcome
    }

    /// An outdated state changes nothing: the map may know better, and what it lacks takes the kernel's routes.
    fn write_fast_routes(
        &mut self,
        state: &ClusterState,
        plan: &Plan,
        uplink: &Uplink,
        is_current: bool,
    ) -> Result<(), Error> {
        let bpf_dir = self.settings.bpf_dir.as_ref();
        self.fast_routes = bpf_dir.and_then(|bpf_dir| Routes::open(bpf_dir, uplink));
        let Some(routes) = self.fast_routes.as_mut().filter(|_| is_current) else {
            return Ok(());
        };
        routes.retain(|address| plan.hop_of(state, address).is_some())?;
        let mut remote = state
            .locations()
            .filter_map(|(address, at)| Some((address, plan.hop(address, at.node)?)));
        remote.try_for_each(|(address, hop)| routes.set(&mut self.kernel, address, Some(hop)))
    }

    /// Removes what an earlier run with an overlay has left. Whether there was something.
    pub fn remove() -> Result<bool, Error> {
        let mut kernel = Kernel::open_as(Protocol::Overlay)?;
        let (device, mut items) = (kernel.link(DEVICE)?, kernel.items()?);
        items.retain(Item::has_protocol);
        if device.is_none() && items.is_empty() {
            return Ok(false);
        }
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

    /// To each node that it reaches. The tunnel, if one of the families needs it.
    pub fn paths(&self) -> BTreeMap<NodeId, Path> {
        let hops = self.applied.iter().flat_map(|(_, plan)| &plan.hops);
        let path = |(node, hops): (&NodeId, &plan::Hops)| {
            let paths = hops.iter().flatten().map(|hop| hop.path);
            Some((*node, paths.max_by_key(|path| *path != Path::Direct)?))
        };
        hops.filter_map(path).collect()
    }

    /// A route in this table that sends an address' packets to another node. None = the overlay does not reach that node.
    pub(crate) fn route_through(&self, node: NodeId, to: IpAddr, table: u32) -> Option<Item> {
        let (_, plan) = self.applied.as_ref()?;
        let hop = plan.hops.get(&node)?[usize::from(to.is_ipv6())]?;
        Some(hop.route(to, table, METRIC))
    }

    /// Whether the VXLAN device is missing or down, although some node can only be reached through it.
    pub fn lacks_tunnel(&self) -> bool {
        let is_direct =
            |hops: &plan::Hops| hops.iter().flatten().any(|hop| hop.path == Path::Direct);
        self.applied.as_ref().is_some_and(|(underlay, plan)| {
            underlay.device.as_ref().is_none_or(|device| !device.is_up)
                && !plan.hops.values().all(is_direct)
        })
    }

    /// Whether this run has written the table that drops fenced addresses, and the kernel still has it.
    pub fn has_table(&mut self) -> bool {
        self.applied.is_some() && self.table.verify()
    }

    pub fn device_problem(&self) -> Option<&Problem> {
        self.device_problem.as_ref()
    }

    /// Makes the device, or makes it again if the node's address, its tunnel epoch or the port has changed.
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
        let (vni, port, mac) = (VNI, overlay.port, own_mac(state, local));
        let (wanted, kernel) = (Vxlan { vni, port, local }, &mut self.kernel);
        self.device_problem = None;
        let found = kernel.link(DEVICE)?;
        if found
            .as_ref()
            .is_none_or(|link| (link.vxlan, link.mac) != (Some(wanted), mac))
        {
            found.map_or(Ok(()), |link| kernel.delete_link(&link))?;
            match kernel.add_vxlan(DEVICE, (mac, DEVICE_GROUP), wanted) {
                Err(error) if error.is(Errno::OPNOTSUPP) => {
                    let message = "the node's kernel does not support VXLAN; run `modprobe vxlan` on the node, or use direct routes (Helm \
                        value network.mode=direct) if all nodes are on the same link (layer 2)";
                    self.device_problem = Some(Problem::new(Reason::KernelSupport, message.into()));
                }
                made => made?,
            }
        }
        let device = kernel.link(DEVICE)?;
        if let Some(device) = device.as_ref().filter(|device| device.mtu != mtu) {
            kernel.set_mtu(device.index, mtu)?;
        }
        if device.is_some() && is_strict(DEVICE) {
            // A pod's call that kube-proxy has masqueraded comes through the tunnel from a node's address, whose way back is the uplink.
            kernel.add(&set("ipv4/conf", DEVICE, "rp_filter", "2"))?;
        }
        Ok(device)
    }

    /// Only what belongs to the overlay, and no routes.
    fn present(&mut self, underlay: &Underlay) -> Result<Items, Error> {
        let device = underlay.device.as_ref().map(|device| device.index);
        let mut present = self.kernel.small_items()?;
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

    fn write_table(
        &mut self,
        state: &ClusterState,
        plan: &Plan,
        is_current: bool,
    ) -> Result<(), Error> {
        let port = self
            .settings
            .overlay
            .as_ref()
            .map_or(0, |overlay| overlay.port);
        self.keeps_earlier_table =
            !is_current && self.table.socket()?.rule_count(&filter::id()) > 0;
        if self.keeps_earlier_table {
            return Ok(());
        }
        self.table.write(filter::table(state, plan, port))
    }

    /// One failure does not keep the other nodes from being reached.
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

/// A subnet's rule outlives a restart of the agent, so it tells which of the firewall's rules have lost their reason.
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

/// The MAC that other nodes expect of this node's device.
fn own_mac(state: &ClusterState, local: IpAddr) -> Mac {
    let own = state
        .own()
        .filter(|own| own.addresses.first() == Some(&local));
    tunnel_mac(local, own.and_then(|own| own.tunnel_epoch))
}
