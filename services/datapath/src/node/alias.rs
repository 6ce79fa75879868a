//! Writes a pod's identity into the alias of its veth. The alias lasts as long as the pod. So the
//! pod can be identified even if both the servers and the agent lose their records.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tracing::debug;

use super::Node;
use crate::Error;
use crate::kernel::{Item, Kernel, Link};
use crate::model::attachment::{Owner, Request};
use crate::pods::plan::NodeLinks;

/// The maximum length of an interface alias. The kernel's limit `IFALIASZ` is 256 bytes. Two of
/// those go to terminating zeros: the one that we send, and another that the kernel adds.
const ALIAS_BYTES_MAX: usize = 254;

/// A pod's veth, as reconstructed from its alias and routes in the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodLink {
    pub owner: Owner,
    /// The name of the CNI network.
    pub network: String,
    /// The pod as `NAMESPACE/NAME`, such as "shop/web-0". For a container that is not a pod, this
    /// is the container ID.
    pub pod: String,
    /// The pod's UID, or an empty string if it is unknown.
    pub pod_uid: String,
    /// The time at which the runtime sent the ADD, in milliseconds since boot.
    pub invoked_at_ms: u64,
    /// The ID of the pod's ENI, or an empty string if it has none.
    pub eni: String,
    /// The addresses that the node routes to this veth.
    pub addresses: BTreeSet<IpAddr>,
}

/// Returns the pod veths in the calling thread's network namespace that have an alias written by
/// Berth. This call blocks.
pub fn pod_links() -> Result<Vec<PodLink>, Error> {
    let mut kernel = Kernel::open()?;
    let links = kernel.links()?;
    let items = kernel.items()?;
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

/// Writes the pod's identity into the alias of its veth. The pod works without the alias, so an
/// error is only logged, and the next periodic repair tries again.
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
    /// Writes any missing or outdated veth aliases. An ADD does not fail if it cannot write one.
    pub(super) fn repair_aliases(&self, kernel: &mut Kernel) {
        for request in self.requests() {
            if let Some(links) = self.links.get(&request.owner) {
                write(kernel, request, links);
            }
        }
    }
}
