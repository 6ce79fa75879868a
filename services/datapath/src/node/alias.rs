//! The alias of a pod's veth says whose it is. That lasts as long as the pod, even if both the ledger and the agent lose their records.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tracing::debug;

use super::Node;
use crate::Error;
use crate::kernel::{Item, Kernel, Link};
use crate::model::attachment::{Owner, Request};
use crate::pods::plan::NodeLinks;

/// IFALIASZ is 256, and the kernel counts the terminator that is sent, and adds its own.
const ALIAS_BYTES_MAX: usize = 254;

/// A pod's veth, as the kernel shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodLink {
    pub owner: Owner,
    /// The CNI network.
    pub network: String,
    /// "shop/web-0", or the id of a container that is no pod.
    pub pod: String,
    /// Empty = not known.
    pub pod_uid: String,
    /// When the runtime asked for it, boot-time clock.
    pub invoked_at_ms: u64,
    /// Empty = none.
    pub eni: String,
    /// Those that the node routes to it.
    pub addresses: BTreeSet<IpAddr>,
}

/// In the calling thread's network namespace. Blocks.
pub fn pod_links() -> Result<Vec<PodLink>, Error> {
    let mut kernel = Kernel::open()?;
    let (links, items) = (kernel.links()?, kernel.items()?);
    Ok(links.iter().filter_map(|link| read(link, &items)).collect())
}

fn read(veth: &Link, items: &BTreeSet<Item>) -> Option<PodLink> {
    let mut words = veth.alias.split(' ').map(str::to_owned);
    let routed = items.iter().filter_map(|item| match item {
        Item::Route { to, link, .. }
            if *link == veth.index && to.prefix_len() == to.max_prefix_len() =>
        {
            Some(to.addr())
        }
        _ => None,
    });
    let found = PodLink {
        pod: words.next()?,
        owner: Owner {
            container_id: words.next()?,
            interface: words.next()?,
        },
        network: words.next()?,
        invoked_at_ms: words.next()?.parse().ok()?,
        eni: words.next()?,
        pod_uid: words.next().unwrap_or_default(),
        addresses: routed.collect(),
    };
    (found.owner.node_mac() == veth.mac || veth.is_adopted()).then_some(found)
}

/// The pod works without it, so a failure is left to the next upkeep.
pub(super) fn write(kernel: &mut Kernel, request: &Request, links: &NodeLinks) {
    let Request {
        pod,
        owner,
        network,
        invoked_at_ms,
        eni,
        pod_uid,
        ..
    } = request;
    let short = format!(
        "{pod} {} {} {network} {invoked_at_ms} {eni}",
        owner.container_id, owner.interface
    );
    let mut aliases = [format!("{short} {pod_uid}"), short].into_iter();
    if let Some(alias) = aliases.find(|alias| alias.len() <= ALIAS_BYTES_MAX)
        && let Some(veth) = links.veth.as_ref().filter(|veth| veth.alias != alias)
        && let Err(reason) = kernel.set_alias(veth, alias)
    {
        debug!(%reason, pod, "cannot label the pod's interface; retrying");
    }
}

impl Node {
    /// For the pods that an older release has started.
    pub(super) fn keep_up_aliases(&self, kernel: &mut Kernel) {
        for request in self.requests() {
            if let Some(links) = self.links.get(&request.owner) {
                write(kernel, request, links);
            }
        }
    }
}
