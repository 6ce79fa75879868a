//! Makes the links of an attachment, configures the pod's side, and takes them away again.

use rustix::io::Errno;

use crate::Error;
use crate::attachment::{Attachment, LinkState, Mode};
use crate::kernel::{Item, Kernel, Link, Namespace, Stacked};
use crate::plan::{self, Items};

impl Attachment {
    /// None = it is no longer at its path.
    pub(crate) fn namespace(&self) -> Option<Namespace> {
        Namespace::at(&self.request.netns)
            .ok()
            .filter(|found| found.inode == self.netns_inode)
    }

    /// A process keeps it alive without its path, and with it a link that has the pod's address. While the side link exists, no other
    /// namespace has its inode.
    fn leaked_namespace(&self, node: &mut Kernel) -> Option<Namespace> {
        self.request.mode.direct()?;
        node.link(&self.request.veth()?.node_name).ok()??;
        let processes = std::fs::read_dir("/proc").ok()?.flatten();
        let mut all = processes
            .filter_map(|process| Namespace::at(process.path().join("ns/net").to_str()?).ok());
        all.find(|found| found.inode == self.netns_inode)
    }

    /// A name that is free on the node and in the pod.
    fn passing_name(&self) -> String {
        self.request.owner.node_mac().name("bmove")
    }
}

pub fn make(
    node: &mut Kernel,
    attachment: &Attachment,
    eni: Option<&Link>,
    pod: &Namespace,
) -> Result<(), Error> {
    let name = attachment.passing_name();
    match (attachment.request.mode, eni) {
        (Mode::Exclusive(_), Some(eni)) => node.move_link(eni, pod, &name)?,
        (Mode::Ipvlan(_), Some(eni)) => stack(node, Stacked::Ipvlan, &name, eni, pod)?,
        (Mode::Trunk { member, vlan, .. }, Some(eni)) => {
            stack(node, Stacked::Vlan(vlan, member), &name, eni, pod)?
        }
        _ => {}
    }
    match attachment.request.veth() {
        Some(veth) => node.add_veth(&veth, attachment.mtu, pod),
        None => Ok(()),
    }
}

fn stack(
    node: &mut Kernel,
    stacked: Stacked,
    name: &str,
    eni: &Link,
    pod: &Namespace,
) -> Result<(), Error> {
    let lacks = match stacked {
        Stacked::Ipvlan => {
            "the node's kernel has no ipvlan; load the module ipvlan, or run `berthctl pool set --acceleration=false`"
        }
        Stacked::Vlan(..) => {
            "the node's kernel has no VLAN links, which a pod with its own ENI on a trunk needs; load the module 8021q"
        }
    };
    node.add_stacked(stacked, name, eni, pod)
        .map_err(|error| match error.is(Errno::OPNOTSUPP) {
            true => Error::Config(lacks.into()),
            false => error,
        })
}

pub fn configure(pod: &mut Kernel, attachment: &Attachment) -> Result<(), Error> {
    if let Some(link) = pod.link(&attachment.passing_name())? {
        pod.rename(&link, &attachment.request.interface(), attachment.mtu)?;
    }
    wanted(pod, attachment)?
        .iter()
        .try_for_each(|item| pod.add(item))
}

/// What the pod should have on the links that it has now.
pub fn wanted(pod: &mut Kernel, attachment: &Attachment) -> Result<Items, Error> {
    let mut find = |name: &str| {
        pod.link(name)?
            .ok_or_else(|| Error::Broken(vec![format!("the pod lacks link {name}")]))
    };
    let own = find(&attachment.request.interface())?;
    let veth = attachment
        .request
        .veth()
        .map(|veth| find(&veth.pod_name))
        .transpose()?;
    Ok(plan::in_pod(attachment, &own, veth.as_ref()))
}

/// Works on whatever is left of it.
pub fn unmake(node: &mut Kernel, attachment: &Attachment) -> Result<(), Error> {
    if let Some(pod) = attachment
        .namespace()
        .or_else(|| attachment.leaked_namespace(node))
    {
        let home = Namespace::current()?;
        pod.inside(|pod| leave(pod, attachment, &home))?;
    }
    let veth = attachment
        .request
        .veth()
        .map(|veth| node.link(&veth.node_name))
        .transpose()?;
    veth.flatten()
        .map_or(Ok(()), |link| node.delete_link(&link))
}

fn leave(pod: &mut Kernel, attachment: &Attachment, home: &Namespace) -> Result<(), Error> {
    let request = &attachment.request;
    // Rules do not go with their link.
    let items = wanted(pod, attachment).unwrap_or_default();
    items
        .iter()
        .filter(|item| matches!(item, Item::Rule { .. }))
        .try_for_each(|rule| pod.remove(rule))?;
    let passing = attachment.passing_name();
    let is_it = |link: &Link| match request.mode {
        Mode::Routed | Mode::Shared(_) => false,
        // All ipvlan links of one ENI have its MAC.
        Mode::Ipvlan(mac) => {
            link.mac == mac && [&passing, &request.owner.interface].contains(&&link.name)
        }
        Mode::Exclusive(mac) => link.is_eni(mac),
        Mode::Trunk { member, .. } => link.mac == member,
    };
    match (pod.links()?.into_iter().find(is_it), request.mode) {
        (Some(link), Mode::Exclusive(_)) => pod.move_link(&link, home, &passing),
        (Some(link), _) => pod.delete_link(&link),
        (None, _) => Ok(()),
    }
}

/// Gives an ENI that is back on the node its old name and state.
pub fn restore(node: &mut Kernel, eni: &Link, before: &LinkState) -> Result<(), Error> {
    // The kernel gives a free name to the next ENI that is attached. Then this one gets the next free one.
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
