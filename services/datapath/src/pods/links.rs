//! Creates a pod's interfaces, configures them inside the pod, and removes them again.

use crate::Error;
use crate::kernel::{Item, Kernel, Link, Namespace, Stacked};
use crate::model::attachment::{Attachment, LinkState, Mode};
use crate::model::error::During;
use crate::pods::plan::{self, Items};

/// The link group of the veths of overlay pods. nftables rules match this number instead of the
/// veths' names.
pub const POD_GROUP: u32 = 98;

impl Attachment {
    /// Opens the pod's network namespace. Returns `None` if that namespace is no longer at the
    /// recorded path.
    pub(crate) fn namespace(&self) -> Option<Namespace> {
        Namespace::at(&self.request.netns)
            .ok()
            .filter(|found| found.inode == self.netns_inode)
    }

    /// Finds the pod's network namespace if its path is gone but a process still keeps it alive.
    /// Such a namespace must be cleaned up, because it still has an interface with the pod's
    /// address.
    ///
    /// The namespace is identified by its inode number. That is safe as long as the pod's veth
    /// exists, because the namespace then exists too, and its number cannot have been reused.
    fn leaked_namespace(&self, node: &mut Kernel) -> Option<Namespace> {
        self.request.mode.direct_mac()?;
        node.link(&self.request.veth()?.node_name).ok()??;
        let processes = std::fs::read_dir("/proc").ok()?.flatten();
        let mut all =
            processes.filter_map(|process| Namespace::at(process.path().join("ns/net")).ok());
        all.find(|found| found.inode == self.netns_inode)
    }

    /// Returns a temporary name for an interface that is being moved into or out of the pod. The
    /// name is unused both on the node and in the pod.
    fn temporary_name(&self) -> String {
        self.request.owner.node_mac().name("bmove")
    }
}

pub fn make(
    node: &mut Kernel,
    attachment: &Attachment,
    eni: Option<&Link>,
    pod: &Namespace,
) -> Result<(), Error> {
    let name = attachment.temporary_name();
    match (attachment.request.mode, eni) {
        (Mode::Exclusive(_), Some(eni)) => node.move_link(eni, pod, &name)?,
        (Mode::Ipvlan(_), Some(eni)) => node.add_stacked(Stacked::Ipvlan, &name, eni, pod)?,
        (Mode::Trunk { vlan, .. }, Some(eni)) => {
            node.add_stacked(Stacked::Vlan(vlan), &name, eni, pod)?
        }
        _ => {}
    }
    let is_overlay = attachment.request.mode == Mode::Overlay;
    let group = if is_overlay { POD_GROUP } else { 0 };
    match attachment.request.veth() {
        Some(veth) => node.add_veth(&veth, attachment.mtu, group, pod),
        None => Ok(()),
    }
}

pub fn configure(pod: &mut Kernel, attachment: &Attachment) -> Result<(), Error> {
    name_interface(pod, attachment)?;
    let items = wanted_items(pod, attachment)?;
    items.iter().try_for_each(|item| pod.add(item))?;
    // Do not wait for the kernel to report the veth as up. The pod's end is brought up second, so
    // it can send immediately. Older kernels may take a second to report that.
    let has_only_veth = attachment.request.mode.direct_mac().is_none();
    let may_be_late = |item: &&Item| !(has_only_veth && matches!(item, Item::Up { .. }));
    pod.wait_until_active(items.iter().filter(may_be_late));
    Ok(())
}

/// Returns the addresses, routes and other settings that the pod should have, for the interfaces
/// that it has now.
pub fn wanted_items(pod: &mut Kernel, attachment: &Attachment) -> Result<Items, Error> {
    let mut find = |name: &str| {
        pod.link(name)?
            .ok_or_else(|| Error::Broken(vec![format!("the pod lacks the interface {name}")]))
    };
    let own = find(&attachment.request.interface())?;
    let veth = attachment
        .request
        .veth()
        .map(|veth| find(&veth.pod_name))
        .transpose()?;
    Ok(plan::in_pod(attachment, &own, veth.as_ref()))
}

/// Returns what is missing from the pod's network setup, for CNI CHECK.
///
/// CNI plugins that run after Berth may move its routes to another table, or replace the default
/// route. Neither counts as missing.
pub fn missing_items(pod: &mut Kernel, attachment: &Attachment) -> Result<Vec<Item>, Error> {
    let present = pod.items()?;
    let has_default = pod.has_default_routes();
    let destination = |item: &Item| match *item {
        Item::Route { to, link, .. } => Some((to, link)),
        _ => None,
    };
    let routes: Vec<_> = present.iter().filter_map(destination).collect();
    let is_lacking = |item: &Item| match *item {
        Item::Route {
            via: Some(_),
            to,
            link,
            ..
        } => {
            !(routes.contains(&(to, link))
                || to.prefix_len() == 0 && has_default[usize::from(to.addr().is_ipv6())])
        }
        Item::Route { .. } | Item::Neighbour { .. } | Item::Setting { .. } => false,
        _ => !present.contains(item),
    };
    Ok(wanted_items(pod, attachment)?
        .into_iter()
        .filter(is_lacking)
        .collect())
}

/// Removes whatever remains of an attachment's interfaces. An exclusive ENI is moved back to the
/// node.
pub fn remove(node: &mut Kernel, attachment: &Attachment) -> Result<(), Error> {
    if let Some(pod) = attachment
        .namespace()
        .or_else(|| attachment.leaked_namespace(node))
    {
        let home = Namespace::current().during("open the node's network namespace")?;
        pod.run_with_kernel(|pod| clean_up_in_pod(pod, attachment, &home))?;
    }
    let veth = attachment
        .request
        .veth()
        .map(|veth| node.link(&veth.node_name))
        .transpose()?;
    veth.flatten()
        .map_or(Ok(()), |link| node.delete_link(&link))
}

fn clean_up_in_pod(
    pod: &mut Kernel,
    attachment: &Attachment,
    home: &Namespace,
) -> Result<(), Error> {
    let request = &attachment.request;
    // Remove the pod's routing rules explicitly, because the kernel does not delete them together
    // with their interface.
    let items = wanted_items(pod, attachment).unwrap_or_default();
    items
        .iter()
        .filter(|item| matches!(item, Item::Rule { .. }))
        .try_for_each(|rule| pod.remove(rule))?;
    let passing = attachment.temporary_name();
    let is_named = |link: &Link| [&passing, &request.interface()].contains(&&link.name);
    let is_it = |link: &Link| match request.mode {
        Mode::Routed | Mode::Overlay | Mode::Shared(_) => false,
        // Identify these interfaces by name, because all ipvlan and VLAN interfaces on an ENI share
        // its MAC address.
        Mode::Ipvlan(_) => link.is_stacked && is_named(link),
        Mode::Exclusive(mac) => link.is_eni(mac),
        Mode::Trunk { member, .. } => link.mac == member || link.is_stacked && is_named(link),
    };
    match (pod.links()?.into_iter().find(is_it), request.mode) {
        (Some(link), Mode::Exclusive(_)) => pod.move_link(&link, home, &passing),
        (Some(link), _) => pod.delete_link(&link),
        (None, _) => Ok(()),
    }
}

/// Restores the original name, MTU and state of an ENI that has returned to the node.
pub fn restore(node: &mut Kernel, eni: &Link, before: &LinkState) -> Result<(), Error> {
    // If another ENI has taken the old name in the meantime, use the next free `ethN` instead.
    let is_taken = node
        .link(&before.name)?
        .is_some_and(|other| other.index != eni.index);
    node.set_up(eni.index, false)?;
    node.rename(
        eni,
        if is_taken { "eth%d" } else { &before.name },
        before.mtu,
    )?;
    node.set_up(eni.index, before.is_up)
}

/// Gives the pod's interface its final name, if it still has the temporary name under which it
/// entered the namespace. `pod` must be a socket in the pod's namespace.
pub fn name_interface(pod: &mut Kernel, attachment: &Attachment) -> Result<(), Error> {
    let Some(link) = pod.link(&attachment.temporary_name())? else {
        return Ok(());
    };
    // Set the interface down first. A VLAN interface comes up together with its trunk, and before
    // Linux 6.2 only an interface that is down can be renamed.
    if link.is_up {
        pod.set_up(link.index, false)?;
    }
    pod.rename(&link, &attachment.request.interface(), attachment.mtu)
}
