//! Adopts the veths that Terway has made, and removes its rules and routes. Berth's own are in place first, so no packet is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Node;
use crate::kernel::tc::Side;
use crate::kernel::{Item, Kernel, MAIN, Protocol, Selector};
use crate::model::attachment::{Mac, Request, TERWAY_PREFIX};
use crate::pods::survey;
use crate::{Error, Uplink};

/// The priorities of Terway's rules.
const TO_POD: u32 = 512;
const FROM_POD: u32 = 2048;
/// An ENI's table is this plus its index.
pub(super) const TABLES: u32 = 1_000;
/// On a trunk they strip and add the members' VLAN tags, which would keep all packets from Berth's VLAN links.
const VLAN_FILTERS: [(Side, u16); 3] = [
    (Side::Ingress, 20_000),
    (Side::Egress, 50_001),
    (Side::Egress, 50_002),
];

/// The name and MAC of each of Terway's veths, by the addresses that the node routes to it. Blocks.
pub fn terway_veths() -> Result<BTreeMap<IpAddr, (String, Mac)>, Error> {
    let mut kernel = Kernel::open()?;
    let links = kernel.links()?;
    // An adopted one has only Berth's routes.
    let items = [kernel.items()?, Kernel::open_as(Protocol::Terway)?.items()?];
    let veths = items.into_iter().flatten().filter_map(|item| match item {
        Item::Route {
            to,
            link,
            table: MAIN,
            ..
        } => {
            let veth = links
                .iter()
                .find(|one| one.index == link && one.name.starts_with(TERWAY_PREFIX))?;
            Some((to.addr(), (veth.name.clone(), veth.mac)))
        }
        _ => None,
    });
    Ok(veths.collect())
}

/// Removes what Terway has left in the node's kernel, except what pods with these addresses need. Blocks.
pub fn remove_terways_rules(kept: &BTreeSet<IpAddr>) -> Result<(), Error> {
    let kernel = &mut Kernel::open_as(Protocol::Terway)?;
    let (items, mut used) = (kernel.items()?, BTreeSet::new());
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
                    .any(|one| one.priority == priority)
                {
                    kernel.delete_filters_at(link, side, priority)?;
                }
            }
            kernel.remove(item)?;
        }
    }
    Ok(())
}

/// The pod's address and the table, if this is one of Terway's rules.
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
    /// Takes over the running pod behind the request's `adopted_veth`. Unlike an ADD it undoes nothing after an error, and can be repeated.
    pub fn adopt(&mut self, mut request: Request) -> Result<(), Error> {
        let kernel = &mut Kernel::open()?;
        request.uplink.clone_from(&self.settings.uplink);
        if !self.is_used() {
            self.plan_all(kernel)?;
        }
        let find = |mac| self.eni(kernel, mac)?.ok_or(Error::EniMissing(mac));
        let eni = request.mode.eni().map(find).transpose()?;
        let pod = survey::sandbox(&request.netns, &[])?;
        let uplink = Uplink::choose(kernel, &self.settings, request.uplink.as_deref())?;
        survey::check_subnets(kernel, &request, &uplink.link, false)?;
        let mut attachment = survey::accept(request, (uplink, eni.as_ref()), &pod)?;
        if let Some(veth) = self.links(kernel, &attachment)?.veth {
            attachment.mtu = veth.mtu;
        }
        self.remember(attachment.clone())?;
        self.configure(kernel, &attachment, &pod)?;
        let (terway, request) = (&mut Kernel::open_as(Protocol::Terway)?, &attachment.request);
        for item in terway.small_items()? {
            if pod_of(&item).is_some_and(|(pod, _)| request.ips().any(|own| own == pod)) {
                terway.remove(&item)?;
            }
        }
        request
            .ips()
            .try_for_each(|address| terway.remove_route(address, MAIN))?;
        // Terway's IPv6 route had the place of Berth's.
        let mut planned = self.planned.get(&request.owner).into_iter().flatten();
        planned.try_for_each(|item| kernel.add(item))
    }
}
