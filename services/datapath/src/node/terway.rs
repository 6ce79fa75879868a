//! Takes over running pods from Terway, Alibaba Cloud's CNI plugin. Berth adopts their veths, and
//! removes Terway's routing rules and routes. It installs its own rules and routes first, so no
//! packet is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Node;
use crate::kernel::tc::Side;
use crate::kernel::{Item, Kernel, MAIN, Protocol, Selector};
use crate::model::attachment::{Mac, Request, TERWAY_PREFIX};
use crate::pods::survey;
use crate::{Error, Uplink};

/// The priority of Terway's routing rules for packets to a pod.
const TO_POD: u32 = 512;
/// The priority of Terway's routing rules for packets from a pod.
const FROM_POD: u32 = 2048;
/// The base number of Terway's routing tables. An ENI's table is this number plus its interface
/// index.
pub(super) const TABLES: u32 = 1_000;
/// The tc filters with which Terway strips and adds VLAN tags on a trunk ENI. They must be removed,
/// or no packet would reach Berth's VLAN interfaces.
const VLAN_FILTERS: [(Side, u16); 3] = [
    (Side::Ingress, 20_000),
    (Side::Egress, 50_001),
    (Side::Egress, 50_002),
];

/// Maps each address that the node routes to a Terway veth to that veth's name and MAC address.
/// This call blocks.
pub fn terway_veths() -> Result<BTreeMap<IpAddr, (String, Mac)>, Error> {
    let mut kernel = Kernel::open()?;
    let links = kernel.links()?;
    // Read Berth's routes as well as Terway's, because a veth that was already taken over no longer
    // has a route from Terway.
    let items = [kernel.items()?, Kernel::open_as(Protocol::Terway)?.items()?];
    let veths = items.into_iter().flatten().filter_map(|item| match item {
        Item::Route {
            to,
            link,
            table: MAIN,
            ..
        } => {
            let veth = links.iter().find(|candidate| {
                candidate.index == link && candidate.name.starts_with(TERWAY_PREFIX)
            })?;
            Some((to.addr(), (veth.name.clone(), veth.mac)))
        }
        _ => None,
    });
    Ok(veths.collect())
}

/// Removes Terway's routing rules, routes and tc filters from the node, except those needed by pods
/// with the addresses in `kept`. This call blocks.
pub fn remove_terways_rules(kept: &BTreeSet<IpAddr>) -> Result<(), Error> {
    let kernel = &mut Kernel::open_as(Protocol::Terway)?;
    let items = kernel.items()?;
    let mut used = BTreeSet::new();
    for item in &items {
        match pod_of(item) {
            Some((pod, table)) if kept.contains(&pod) => used.extend([table]),
            Some(_) => kernel.remove(item)?,
            None => {}
        }
    }
    for item in &items {
        if let Item::Route { link, table, .. } = *item
            && table == TABLES + link
            && !used.contains(&table)
        {
            for (side, priority) in VLAN_FILTERS {
                if kernel
                    .filters(link, side)?
                    .iter()
                    .any(|filter| filter.priority == priority)
                {
                    kernel.delete_filters_at(link, side, priority)?;
                }
            }
            kernel.remove(item)?;
        }
    }
    Ok(())
}

/// If `item` is one of Terway's per-pod routing rules, returns the pod's address and the rule's
/// table.
fn pod_of(item: &Item) -> Option<(IpAddr, u32)> {
    let Item::Rule {
        priority,
        selector,
        table,
    } = *item
    else {
        return None;
    };
    match (priority, selector, table) {
        (TO_POD, Selector::To(pod), MAIN) | (FROM_POD, Selector::From(pod), TABLES..) => {
            (pod.prefix_len() == pod.max_prefix_len()).then_some((pod.addr(), table))
        }
        _ => None,
    }
}

impl Node {
    /// Takes over a running Terway pod, whose veth is given in the request's `adopted_veth`. Unlike
    /// an ADD, this does not roll back after an error. It can safely be retried.
    pub fn adopt(&mut self, mut request: Request) -> Result<(), Error> {
        let kernel = &mut Kernel::open()?;
        request.uplink.clone_from(&self.settings.uplink);
        if !self.is_used() {
            self.plan_all(kernel)?;
        }
        let find = |mac| self.eni(kernel, mac)?.ok_or(Error::EniMissing(mac));
        let eni = request.mode.eni().map(find).transpose()?;
        let pod = survey::open_sandbox(&request.netns, &[])?;
        let uplink = Uplink::choose(kernel, &self.settings, request.uplink.as_deref())?;
        survey::check_subnets(kernel, &request, &uplink.link, false)?;
        let mut attachment = survey::accept(request, uplink, eni.as_ref(), &pod)?;
        if let Some(veth) = self.links(kernel, &attachment)?.veth {
            attachment.mtu = veth.mtu;
        }
        self.save_attachment(attachment.clone())?;
        self.configure(kernel, &attachment, &pod)?;
        let terway = &mut Kernel::open_as(Protocol::Terway)?;
        let request = &attachment.request;
        for item in terway.items_except_routes()? {
            if pod_of(&item).is_some_and(|(pod, _)| request.ips().any(|own| own == pod)) {
                terway.remove(&item)?;
            }
        }
        request
            .ips()
            .try_for_each(|address| terway.remove_route(address, MAIN))?;
        // Add Berth's routes again. The IPv6 route could not be added earlier, because the kernel
        // treated it as a duplicate of Terway's route.
        let mut planned = self.planned.get(&request.owner).into_iter().flatten();
        planned.try_for_each(|item| kernel.add(item))
    }
}
