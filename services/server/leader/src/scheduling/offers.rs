//! Computes the extended resources that each node advertises to the scheduler. This module does no
//! I/O.
//!
//! The scheduler subtracts the requests of a node's pods from the advertised amount. A node
//! therefore advertises the sum of those requests and its actual free room.
//!
//! A node must never advertise less than its pods request. The kubelet would fail pods, and after a
//! restart it would even fail running ones. The kubelet does ignore resources that the Node does
//! not list. So if a node has too little of a resource, it does not list that resource at all.

use super::burst::Order;
use super::needs::Needs;
use super::node_load::{self, NodeLoad};
use super::shares::{self, Demand, Stock};
use super::{Cluster, resource, troubles};
use crate::trouble::Trouble;
use berth_conventions::resources::{MEMBER_ENI, NEW_ADDRESS, POD, is_address};
use berth_proto::v1::{NodeResource, NodeResources};
use berthd_allocator::eni_model::AddressKind;
use berthd_facts::{NamedPod, SchedulingNode};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The amount that is advertised for a resource without a limit. It is higher than any node's
/// number of pods.
const UNLIMITED: u32 = 9_999;
/// When addresses or ENI slots are scarce, they are offered to nodes and resources in rotation.
/// This is the length of one turn.
const TURN_MS: u64 = 5_000;
/// The maximum number of problems with nodes and pods that one reply lists.
const TROUBLES_MAX: usize = 1_000;

struct Offer<'a> {
    node: &'a SchedulingNode,
    pods: Vec<&'a NamedPod>,
    /// The model of the node's ENIs and pods. `None` if the node is in no pool, so that Berth knows
    /// of no limit for it.
    load: Option<NodeLoad<'a>>,
    is_open: bool,
    /// The room that is set aside for each extended resource. A resource is missing if the node can
    /// never serve its pods.
    shares: BTreeMap<&'a str, Share>,
    resources: Vec<NodeResource>,
}

struct Share {
    order: Order,
    pods: u32,
}

/// An extended resource that pods request, together with the network requirements that it stands
/// for.
struct RequestedResource<'a> {
    name: &'a str,
    needs: Needs,
    /// The needs of the pods that request this resource and are not scheduled yet.
    pending: Vec<Needs>,
    /// True if all pods that request this resource also request a trunk member ENI.
    is_for_members: bool,
}

/// The resources that the nodes should advertise, and the reasons why some nodes offer less.
pub struct Offers {
    pub nodes: Vec<NodeResources>,
    pub troubles: Vec<Trouble>,
}

/// Returns the nodes' extended resources for use after Berth's scheduling support has been switched
/// off.
///
/// Pending pods may still request Berth's resources, and a pod's requests cannot change. To let
/// these pods be scheduled, every node offers an unlimited amount of whatever they request.
pub(super) fn for_pending_pods(nodes: &[SchedulingNode], pods: &[NamedPod]) -> Offers {
    let names = requested(pods.iter().filter(|pod| pod.fact.node.is_empty()));
    let offer = |node: &SchedulingNode| NodeResources {
        node: node.name.to_string(),
        resources: names.iter().map(|name| unlimited(name)).collect(),
        missing_zone: String::new(),
    };
    Offers {
        nodes: nodes.iter().map(offer).collect(),
        troubles: Vec::new(),
    }
}

pub(super) fn compute<'a>(
    cluster: &'a Cluster,
    nodes: &'a [SchedulingNode],
    pods: &'a [NamedPod],
    now_ms: u64,
) -> Offers {
    let mut by_node: HashMap<&str, Vec<&NamedPod>> = HashMap::new();
    for pod in pods {
        by_node.entry(&pod.fact.node).or_default().push(pod);
    }
    let mut offers: Vec<Offer<'_>> = nodes
        .iter()
        .map(|node| {
            Offer::new(
                cluster,
                node,
                by_node.remove(node.name.as_str()).unwrap_or_default(),
            )
        })
        .collect();
    let loads = Vec::from_iter(offers.iter().filter_map(|offer| offer.load.as_ref()));
    let stock = node_load::stock(cluster, &loads);
    let troubles = offers
        .iter()
        .flat_map(|offer| troubles::of_node(cluster, &offer.node.name, offer.load.as_ref(), &stock))
        .take(TROUBLES_MAX)
        .collect();
    let all = requested_resources(cluster, pods);
    let mut left = stock.clone();
    for offer in &mut offers {
        offer.prepare(&all, &stock, &mut left);
    }
    // First set room aside for the resources that pending pods request. Rotate the order of these
    // resources over time. Otherwise, a pod that is pending for an unrelated reason could keep the
    // room from other pods forever.
    let mut urgent = Vec::from_iter(all.iter().filter(|resource| !resource.pending.is_empty()));
    let turn = (now_ms / TURN_MS) as usize;
    let count = urgent.len().max(1);
    urgent.rotate_left(turn % count);
    let rounds = urgent
        .into_iter()
        .map(|resource| (resource, Some(turn / count)));
    for (wanted, turn) in rounds.chain(all.iter().map(|resource| (resource, None))) {
        let demands = offers.iter().map(|offer| {
            offer
                .demand(wanted, turn.is_some(), &stock)
                .unwrap_or_default()
        });
        let shares = shares::divide(&mut left, &Vec::from_iter(demands), turn);
        for (offer, pods) in offers.iter_mut().zip(shares) {
            offer.promise(wanted.name, pods);
        }
    }
    for offer in &mut offers {
        all.iter().for_each(|wanted| offer.publish(wanted, &stock));
    }
    let nodes = offers.into_iter().map(|offer| NodeResources {
        node: offer.node.name.to_string(),
        missing_zone: missing_zone(cluster, offer.node).unwrap_or_default(),
        resources: offer.resources,
    });
    Offers {
        nodes: nodes.collect(),
        troubles,
    }
}

fn missing_zone(cluster: &Cluster, node: &SchedulingNode) -> Option<String> {
    let row = cluster.ledger.node_named(&node.name)?;
    (row.pool.is_some() && !node.has_zone_label).then(|| row.zone.to_string())
}

fn requested<'a>(pods: impl Iterator<Item = &'a NamedPod>) -> BTreeSet<&'a str> {
    pods.flat_map(|pod| &pod.fact.requests)
        .map(|(name, _)| name.as_str())
        .collect()
}

fn unlimited(name: &str) -> NodeResource {
    NodeResource {
        name: name.to_owned(),
        capacity: UNLIMITED,
        free: UNLIMITED,
    }
}

/// Returns the extended resources for addresses that pods request, sorted by name. The resource
/// that ordinary pods request sorts first, so it gets all spare ENI slots.
fn requested_resources<'a>(cluster: &Cluster, pods: &'a [NamedPod]) -> Vec<RequestedResource<'a>> {
    let mut by_name = BTreeMap::from([(NEW_ADDRESS, Vec::new())]);
    for pod in pods {
        for (name, _) in pod
            .fact
            .requests
            .iter()
            .filter(|(name, _)| is_address(name))
        {
            by_name.entry(name.as_str()).or_default().push(pod);
        }
    }
    let ledger = &cluster.ledger;
    let all = by_name.into_iter().filter_map(|(name, pods)| {
        let pending = pods.iter().filter(|pod| pod.fact.node.is_empty());
        let pending = Vec::from_iter(pending.map(|pod| cluster.needs(pod)));
        // Find the network requirements that this resource stands for. If its name does not tell,
        // take them from a pod that requests it. Prefer a pod whose needs still map to this name,
        // because a pod's needs can change after it is created.
        let mut of_pods = pods.iter().map(|pod| cluster.needs(pod));
        let needs = resource::needs(name, ledger)
            .or_else(|| of_pods.find(|needs| resource::name(needs, ledger, false) == name))
            .or_else(|| pending.first().cloned())?;
        let is_for_members = pods
            .iter()
            .all(|pod| pod.fact.requests.iter().any(|(name, _)| name == MEMBER_ENI));
        Some(RequestedResource {
            name,
            needs,
            pending,
            is_for_members,
        })
    });
    all.collect()
}

impl<'a> Offer<'a> {
    fn new(cluster: &'a Cluster, node: &'a SchedulingNode, pods: Vec<&'a NamedPod>) -> Self {
        let is_registered = cluster.ledger.node_named(&node.name).is_some();
        let mut offer = Self {
            node,
            load: NodeLoad::of(cluster, &node.name, &pods),
            pods,
            // A node that is ready without being registered in Berth must be using another network
            // plugin, so it accepts pods. An unregistered node that is not ready may be about to
            // join a pool, so it gets no resources yet.
            is_open: (is_registered || node.is_ready) && !cluster.closed.contains_key(&node.name),
            shares: BTreeMap::new(),
            resources: Vec::new(),
        };
        let members = offer.load.as_ref().map(|load| load.free_members);
        offer.add(POD, offer.load.as_ref().map(|load| load.free_pods));
        offer.add(MEMBER_ENI, members.or(is_registered.then_some(0)));
        offer
    }

    fn prepare(&mut self, all: &[RequestedResource<'a>], stock: &Stock, left: &mut Stock) {
        let Some(load) = &mut self.load else { return };
        load.reserve(stock, left);
        for wanted in all {
            if let Some(order) = load.order(&wanted.needs, stock) {
                self.shares.insert(wanted.name, Share { order, pods: 0 });
            }
        }
    }

    fn demand(
        &self,
        wanted: &RequestedResource<'_>,
        is_for_pending: bool,
        stock: &Stock,
    ) -> Option<Demand> {
        let load = self.load.as_ref().filter(|_| self.is_open)?;
        let share = self.shares.get(wanted.name)?;
        let need = &share.order.need;
        let mut limit = load.free(need).saturating_sub(share.pods);
        if is_for_pending {
            limit = limit.min(u32::try_from(wanted.pending.len()).unwrap_or(u32::MAX));
            // Every node sets this room aside for the same pending pods, so limit it to the size of
            // one shared ENI.
            let spec = &load.burst.node.spec;
            if !spec.is_dedicated(need) {
                limit = limit.min(spec.addresses_per_eni);
            }
        }
        (self.node.is_ready || share.has_plenty(stock))
            .then(|| load.demand(&share.order, limit, stock))
    }

    fn promise(&mut self, name: &str, pods: u32) {
        if let (Some(load), Some(share)) = (&mut self.load, self.shares.get_mut(name)) {
            share.pods += pods;
            load.burst.promise(&share.order, pods);
        }
    }

    fn publish(&mut self, wanted: &RequestedResource<'_>, stock: &Stock) {
        let Some(load) = &self.load else {
            return self.add(wanted.name, None);
        };
        let Some(share) = self.shares.get(wanted.name) else {
            return;
        };
        let need = &share.order.need;
        let is_static = need.address == AddressKind::Static;
        let has_plenty = share.has_plenty(stock);
        let alike = self
            .shares
            .values()
            .filter(|other| other.order == share.order);
        let covered = if has_plenty {
            alike.map(|other| other.pods).sum()
        } else {
            share.pods
        };
        let is_counted = if need.is_member {
            wanted.is_for_members
        } else {
            load.is_uniform(&share.order)
        };
        // Advertise this resource as unlimited if the resource that counts the node's pods (or
        // trunk members) is already a sufficient limit. An autoscaler uses an existing, full node
        // as the template for a new one, so an unnecessary limit would mislead it.
        if is_counted && covered >= load.free(need) && (is_static || share.order.source.is_some()) {
            return self.add(wanted.name, None);
        }
        let mut pods = i64::from(share.pods);
        if wanted
            .pending
            .iter()
            .all(|needs| load.has_static_address_here(needs))
        {
            pods = pods.max(wanted.pending.len() as i64);
        }
        // If there is no free room, list the resource only if a pod that ends really frees its
        // room. A pod with a static address does not, because the address stays on the node. The
        // scheduler would assume that it does, and send another pod.
        if pods > 0 || has_plenty && (need.is_member || need.address == AddressKind::Dynamic) {
            self.add(wanted.name, Some(pods));
        }
    }

    /// Adds a resource to those that the node advertises. `free` is the number of additional pods
    /// that fit, or `None` for no limit. A resource is left out if `free` is negative.
    fn add(&mut self, name: &str, free: Option<i64>) {
        let requests = self
            .pods
            .iter()
            .flat_map(|pod| &pod.fact.requests)
            .filter(|(requested, _)| requested == name)
            .map(|(_, count)| *count);
        let resource = match free.map(u32::try_from) {
            None => unlimited(name),
            Some(Ok(free)) => NodeResource {
                name: name.to_owned(),
                capacity: requests.fold(free, u32::saturating_add),
                free,
            },
            Some(Err(_)) => return,
        };
        if self.is_open && resource.capacity > 0 {
            self.resources.push(resource);
        }
    }
}

impl Share {
    fn has_plenty(&self, stock: &Stock) -> bool {
        self.order.source.is_some_and(|id| !stock.contains_key(&id))
    }
}
