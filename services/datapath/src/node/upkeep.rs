//! The periodic repair of the node's data path. It restores what another program has removed, and
//! removes what Berth no longer needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use tracing::{info, warn};

use super::Node;
use super::connections::delete_transit_entries;
use crate::features::guard::is_guard_item;
use crate::host::bridged::Bridges;
use crate::kernel::{Item, Kernel, Link, sysctls};
use crate::model::attachment::{Attachment, Mac, Mode, Owner, Request};
use crate::pods::plan::{self, Items, NodeLinks};
use crate::pods::survey;
use crate::{Error, Outside, PodRanges};

/// The attachments that have addresses on this node according to the servers. The value is true if
/// the attachment is allowed to send from its addresses.
pub type HeldAttachments = BTreeMap<Owner, bool>;

/// The cluster-wide subnet information that affects this node's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSubnets {
    /// The subnets that the overlay carries.
    pub overlay: Vec<IpNet>,
    /// The address ranges of pods. Packets to them are not masqueraded.
    pub ranges: PodRanges,
    /// The subnets whose pods are all behind a router. They get no direct route on the uplink.
    pub off_link: BTreeSet<IpNet>,
    /// Maps every subnet to the CNI networks that have pods in it.
    pub networks: BTreeMap<IpNet, Vec<String>>,
    /// The settings for traffic with outside hosts, for each subnet that has any.
    pub outside: BTreeMap<IpNet, Outside>,
    /// The current Service CIDRs. A pod's request has only those that existed when the pod started.
    pub services: Vec<IpNet>,
}

impl Node {
    /// Replaces the cluster's subnet information. The change reaches the kernel at the next ADD or
    /// periodic repair.
    pub fn set_cluster(&mut self, cluster: ClusterSubnets) {
        self.applied_outside
            .get_or_insert_with(|| (cluster.outside.clone(), cluster.ranges.pods.clone()));
        self.cluster = cluster;
    }

    /// Runs one round of the periodic repair.
    ///
    /// `held` lists the attachments that have addresses on this node according to the servers. It
    /// is `None` until the servers have reported them. Until then, leftover interfaces and routes
    /// are not removed.
    pub fn repair(&mut self, held: Option<&HeldAttachments>) -> Result<(), Error> {
        let kernel = &mut Kernel::open()?;
        let links = self.plan_all(kernel)?;
        sysctls::enlarge_neighbour_tables(kernel);
        self.end_vanished_attachments(kernel, &links);
        self.repair_aliases(kernel);
        let mut wanted = self.subnets.clone();
        let mut withdrawn = Items::new();
        for request in self.requests() {
            let items = self
                .planned
                .get(&request.owner)
                .into_iter()
                .flatten()
                .cloned();
            let has_left = held.is_some_and(|held| may_have_moved(request, held));
            if has_left {
                withdrawn.extend(items)
            } else if held.is_some() || !request.is_static {
                // Do not restore the routes of a static address until the servers confirm it. An
                // earlier agent process may have withdrawn them on purpose.
                wanted.extend(items)
            }
        }
        let left = self
            .requests()
            .filter(|request| held.is_some_and(|held| may_have_moved(request, held)))
            .map(|request| request.owner.clone())
            .collect();
        let were_withdrawn = std::mem::replace(&mut self.withdrawn, left);
        self.fast_path.is_confirmed = held.is_some();
        // Restore the nftables table before the interfaces' sysctls. The sysctl `route_localnet`
        // would let a pod reach the node's loopback addresses unless the table blocks that.
        let written = self.restore_table().and(self.repair_fast_path(kernel));
        let present = kernel.items()?;
        for item in wanted.iter().filter(|item| !item.is_among(&present)) {
            log_repair(kernel.add(item), "restored", item);
        }
        let arrived = were_withdrawn.difference(&self.withdrawn);
        arrived
            .filter_map(|owner| self.attachments.get(owner))
            .for_each(|attachment| delete_transit_entries(&attachment.request));
        let knows_all = held.is_some_and(|held| self.delete_orphans(kernel, &links, held));
        self.repair_guard();
        let is_pods = |item: &&Item| item.has_protocol() && !is_guard_item(item);
        let own = present.iter().rev().filter(is_pods);
        for item in own.filter(|item| !wanted.contains(item)) {
            if knows_all || withdrawn.contains(item) {
                log_repair(kernel.remove(item), "removed", item);
            }
        }
        written.and(self.repair_pod_sources())
    }

    /// Recomputes the desired kernel state of all attachments from the node's current interfaces,
    /// and returns those interfaces.
    pub(super) fn plan_all(&mut self, kernel: &mut Kernel) -> Result<Arc<Vec<Link>>, Error> {
        let links = self.host.links()?;
        let mut planned = BTreeMap::new();
        let mut found = BTreeMap::new();
        let mut uplinks = BTreeMap::new();
        let addresses = self.host.addresses()?.to_vec();
        let mut subnets = BTreeSet::new();
        let has_ipv6 = super::has_ipv6();
        for attachment in self.attachments() {
            let request = &attachment.request;
            if !uplinks.contains_key(&attachment.uplink) {
                uplinks.insert(&attachment.uplink, self.uplink_of(kernel, attachment)?);
            }
            let eni = request.mode.eni_on_node();
            let veth = request.veth();
            let own = NodeLinks {
                veth: veth.and_then(|veth| {
                    links
                        .iter()
                        .find(|link| link.name == veth.node_name)
                        .cloned()
                }),
                eni: eni.and_then(|mac| links.iter().find(|link| link.is_eni(mac)).cloned()),
                uplink: uplinks[&attachment.uplink].clone(),
                has_ipv6,
                enforces_policies: self.settings.enforces_policies(),
            };
            subnets.extend(on_link(request, &own, &addresses));
            planned.insert(request.owner.clone(), plan::on_node(attachment, &own));
            found.insert(request.owner.clone(), own);
        }
        self.planned = planned;
        self.on_link = subnets;
        self.links = found;
        self.addresses = addresses;
        self.foreign_marks = self
            .host
            .routing_rules()?
            .iter()
            .map(|rule| rule.mark)
            .collect();
        self.ipvs_link = self.host.ipvs_link()?;
        self.enis
            .retain(|mac, _| links.iter().any(|link| link.is_eni(*mac)));
        let recorded: BTreeSet<Mac> = self.attachments.keys().map(Owner::node_mac).collect();
        self.has_unrecorded = links
            .iter()
            .any(|link| link.mac.matches_veth_name(&link.name) && !recorded.contains(&link.mac));
        if let Err(reason) = self.plan_subnets(kernel, &links) {
            warn!(%reason, "cannot set up the node's routes to the pod subnets in berth-agent's --pod-cidr; retrying");
        }
        let has_pods = |link: &&Link| {
            self.on_link
                .union(&self.in_lan)
                .any(|(name, _)| *name == link.name)
        };
        self.bridges = Bridges::among(links.iter().filter(has_pods));
        Ok(links)
    }

    /// Removes the attachments of sandboxes that disappeared without a CNI DEL. A sandbox counts as
    /// gone only if its veth is gone too, because a namespace can lose its path and still exist.
    fn end_vanished_attachments(&mut self, kernel: &mut Kernel, links: &[Link]) {
        let macs: BTreeSet<Mac> = links.iter().map(|link| link.mac).collect();
        let is_lost = |attachment: &&Attachment| {
            attachment.ended_at_ms.is_some()
                || !macs.contains(&attachment.request.node_mac())
                    && attachment.namespace().is_none()
        };
        let lost: Vec<Owner> = self
            .attachments
            .values()
            .filter(is_lost)
            .map(|attachment| attachment.request.owner.clone())
            .collect();
        for owner in lost {
            if let Err(reason) = self.end_attachment(kernel, &owner) {
                warn!(%reason, container = owner.container_id, "cannot remove the interfaces of a pod that is gone; retrying");
            }
        }
    }

    /// Deletes orphaned veths. These are veths that Berth created, but that neither the agent's
    /// records nor the servers know of.
    ///
    /// Returns false if a pod is running whose record was lost. The caller must then not remove any
    /// orphaned routes or rules, because they might belong to that pod.
    fn delete_orphans(&self, kernel: &mut Kernel, links: &[Link], held: &HeldAttachments) -> bool {
        let recorded: BTreeSet<Mac> = self.attachments.keys().map(Owner::node_mac).collect();
        let is_recorded = |link: &Link| {
            self.requests()
                .any(|request| request.node_mac() == link.mac)
        };
        let mut knows_all = links
            .iter()
            .filter(|link| link.is_adopted())
            .all(is_recorded);
        for link in links
            .iter()
            .filter(|link| link.mac.matches_veth_name(&link.name) && !recorded.contains(&link.mac))
        {
            if held.keys().any(|owner| owner.node_mac() == link.mac) {
                knows_all = false;
            } else {
                log_repair(kernel.delete_link(link), "removed", &link.name)
            }
        }
        knows_all
    }
}

/// Returns true if the pod's static address may have moved to another node. This node must then
/// stop attracting the address's traffic.
fn may_have_moved(request: &Request, held: &HeldAttachments) -> bool {
    request.is_static && held.get(&request.owner) != Some(&true)
}

/// Returns the subnets of a routed pod, each with the name of the pod's uplink. The node disables
/// conntrack for packets that it only forwards to other nodes in these subnets.
///
/// Subnets that overlap the node's own networks are left out. No router sends the traffic of such a
/// subnet to a node. The subnet may also contain a load balancer's address, whose connections must
/// stay tracked.
pub(super) fn on_link(
    request: &Request,
    links: &NodeLinks,
    own: &[(u32, IpNet)],
) -> Vec<(String, IpNet)> {
    let Some(uplink) = links
        .uplink
        .as_ref()
        .filter(|_| request.mode == Mode::Routed)
    else {
        return Vec::new();
    };
    let subnets = request
        .addresses
        .iter()
        .map(|assigned| assigned.address.trunc());
    let apart = subnets.filter(|subnet| !own.iter().any(|(_, own)| survey::overlap(*own, *subnet)));
    apart.map(|subnet| (uplink.name.clone(), subnet)).collect()
}

fn log_repair(outcome: Result<(), Error>, action: &str, what: &impl std::fmt::Display) {
    match outcome {
        Ok(()) => info!("{action} {what}"),
        Err(reason) => {
            warn!(%reason, "cannot repair a route, rule or interface of the pod network; retrying")
        }
    }
}
