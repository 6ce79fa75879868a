//! The extended resources of all nodes. Pure.
//!
//! The scheduler subtracts the requests of a node's pods, so a node offers those plus what is really free. A kubelet fails pods
//! whose requests exceed its Node's number, also running ones when it restarts, but it ignores a resource that the Node lacks.
//! So a node with too little has no number at all.

use super::needs::{self, Slot};
use super::node_load::{Cluster, NodeLoad};
use super::shares::{self, Demand, Stock};
use berth_client::resources::{MEMBER_ENI, NEW_ADDRESS, POD, is_address};
use berth_domain::Ledger;
use berth_proto::v1::{ListNodeResourcesResponse, NodeResource, NodeResources, Trouble};
use berthd_facts::{NamedPod, SchedulingNode};
use std::collections::{BTreeSet, HashMap};

/// More than any node has pods.
const UNLIMITED: u32 = 9_999;
/// How long a node keeps its turn for the last addresses.
const TURN_MS: u64 = 5_000;
const TROUBLES_MAX: usize = 1_000;

struct Offer<'a> {
    node: &'a SchedulingNode,
    pods: Vec<&'a NamedPod>,
    /// None = Berth knows no limit of it.
    load: Option<NodeLoad<'a>>,
    is_open: bool,
    resources: Vec<NodeResource>,
}

/// After scheduling was switched off. A pod keeps its requests for life, and would never be placed without this.
pub(super) fn for_pending_pods(
    nodes: &[SchedulingNode],
    pods: &[NamedPod],
) -> ListNodeResourcesResponse {
    let names = requested(pods.iter().filter(|pod| pod.fact.node.is_empty()));
    let offer = |node: &SchedulingNode| NodeResources {
        node: node.name.to_string(),
        resources: names.iter().map(|name| unlimited(name)).collect(),
        missing_zone: String::new(),
    };
    ListNodeResourcesResponse {
        nodes: nodes.iter().map(offer).collect(),
        troubles: Vec::new(),
    }
}

pub(super) fn of<'a>(
    cluster: &'a Cluster<'a>,
    nodes: &'a [SchedulingNode],
    pods: &'a [NamedPod],
    now_ms: u64,
) -> ListNodeResourcesResponse {
    let mut by_node: HashMap<&str, Vec<&NamedPod>> = HashMap::new();
    for pod in pods {
        by_node.entry(&pod.fact.node).or_default().push(pod);
    }
    let offers = nodes.iter().map(|node| {
        Offer::new(
            cluster,
            node,
            by_node.remove(node.name.as_str()).unwrap_or_default(),
        )
    });
    let mut offers: Vec<Offer<'_>> = offers.collect();
    let mut stock = stock(cluster.ledger, &offers);
    let troubles = offers
        .iter()
        .flat_map(|offer| offer.troubles(cluster, &stock));
    let troubles = troubles.take(TROUBLES_MAX).collect();
    for load in offers.iter_mut().filter_map(|offer| offer.load.as_mut()) {
        load.reserve(&mut stock);
    }
    let pending = requested(by_node.remove("").into_iter().flatten());
    let mut names = requested(pods.iter());
    names.insert(NEW_ADDRESS);
    for name in names.into_iter().filter(|name| is_address(name)) {
        let turn = if pending.contains(name) {
            now_ms / TURN_MS
        } else {
            0
        };
        offer_addresses(&mut offers, cluster.ledger, &stock, name, turn as usize);
    }
    let nodes = offers.into_iter().map(|offer| NodeResources {
        node: offer.node.name.to_string(),
        missing_zone: missing_zone(cluster, offer.node).unwrap_or_default(),
        resources: offer.resources,
    });
    ListNodeResourcesResponse {
        nodes: nodes.collect(),
        troubles,
    }
}

fn missing_zone(cluster: &Cluster<'_>, node: &SchedulingNode) -> Option<String> {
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

/// The addresses that any node of a vSwitch can get, now or once they have cooled or come back from another node.
fn stock(ledger: &Ledger, offers: &[Offer<'_>]) -> Stock {
    let unused = ledger.vswitches().filter_map(|row| {
        let counts = ledger.counts(row.id)?;
        let families = counts
            .families()
            .map(|(_, of)| of.free + of.reserved + of.idle + of.cooling + of.releasing);
        Some((row.id, u32::try_from(families.min()?).unwrap_or(u32::MAX)))
    });
    let mut stock: Stock = unused.collect();
    let loads = offers.iter().filter_map(|offer| offer.load.as_ref());
    let own = loads.flat_map(|load| load.own.clone());
    // A static address counts as reserved or releasing while it moves.
    let moving = ledger
        .jobs()
        .flat_map(|job| &job.addresses)
        .filter(|address| address.is_ipv4());
    let moving = moving.filter_map(|address| Some((ledger.claim_with(*address)?.vswitch, 1)));
    for (vswitch, count) in own.chain(moving) {
        stock
            .entry(vswitch)
            .and_modify(|left| *left = left.saturating_sub(count));
    }
    stock
}

fn offer_addresses(
    offers: &mut [Offer<'_>],
    ledger: &Ledger,
    stock: &Stock,
    name: &str,
    turn: usize,
) {
    let vswitches = needs::counted_by(ledger, name);
    let demand = |offer: &Offer<'_>| {
        let load = offer.load.as_ref().filter(|_| offer.is_open)?;
        let demand = load.demand(|id| vswitches.is_empty() || vswitches.contains(&id));
        let room = if offer.node.is_ready { demand.room } else { 0 };
        Some(Demand { room, ..demand })
    };
    let demands: Vec<Demand> = offers
        .iter()
        .map(|offer| demand(offer).unwrap_or_default())
        .collect();
    for (offer, share) in offers.iter_mut().zip(shares::divide(stock, &demands, turn)) {
        match share.filter(|_| offer.load.is_some()) {
            // With a number, a pod that ends would make room for another, even if it keeps its address.
            Some(0) => {}
            share => offer.add(name, share.map(i64::from)),
        }
    }
}

impl<'a> Offer<'a> {
    fn new(cluster: &'a Cluster<'a>, node: &'a SchedulingNode, pods: Vec<&'a NamedPod>) -> Self {
        let is_registered = cluster.ledger.node_named(&node.name).is_some();
        let mut offer = Self {
            node,
            load: NodeLoad::of(cluster, &node.name, &pods),
            pods,
            // A node that is ready without Berth has another plugin. One that is not may be about to join a pool.
            is_open: (is_registered || node.is_ready) && !cluster.closed.contains_key(&node.name),
            resources: Vec::new(),
        };
        let free = |slot| offer.load.as_ref().map(|load| load.free(slot));
        let (pods, members) = (free(Slot::Pod), free(Slot::Member));
        offer.add(POD, pods);
        offer.add(MEMBER_ENI, members.or(is_registered.then_some(0)));
        offer
    }

    /// `free`: none = no limit.
    fn add(&mut self, name: &str, free: Option<i64>) {
        let requests = self.pods.iter().flat_map(|pod| &pod.fact.requests);
        let requests = requests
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

    fn troubles(&self, cluster: &Cluster<'_>, stock: &Stock) -> Vec<Trouble> {
        let name = &self.node.name;
        let of_node = self.limit(cluster, stock).map(|(reason, rest)| Trouble {
            kind: "Node".into(),
            name: name.to_string(),
            reason: reason.into(),
            message: format!("node {name} {rest}"),
            ..Trouble::default()
        });
        let pods = self.load.iter().flat_map(|load| load.stuck(stock));
        of_node
            .into_iter()
            .chain(pods.map(|(pod, why)| stuck(pod, why)))
            .collect()
    }

    /// Why it offers less than its ENIs carry.
    fn limit(&self, cluster: &Cluster<'_>, stock: &Stock) -> Option<(&'static str, String)> {
        if let Some(why) = cluster.closed.get(&self.node.name) {
            return Some(("NoNewPods", format!("takes no new pods: {why}")));
        }
        let load = self.load.as_ref()?;
        if let Some(why) = load.cut_off {
            return Some((
                "CloudUnavailable",
                format!(
                    "takes new pods only for its warm addresses: {why}; see `berthctl cloud status`"
                ),
            ));
        }
        let zone = &load.node.zone;
        let rest = || {
            format!(
                "takes only pods that have a static address: its pool has no usable address in zone {zone}; add a vSwitch to the pool, or see `berthctl check --cloud`"
            )
        };
        (!load.has_addresses(stock, |_| true)).then(|| ("AddressesExhausted", rest()))
    }
}

fn stuck(pod: &NamedPod, why: &str) -> Trouble {
    let (namespace, name, node) = (&pod.namespace, &pod.name, &pod.fact.node);
    let cause = match pod.fact.requests.is_empty() {
        true => "was created while Berth's admission webhook was unavailable, or with a nodeName",
        false => "was placed before Berth could tell the scheduler",
    };
    Trouble {
        cluster: pod.cluster.to_string(),
        kind: "Pod".into(),
        namespace: namespace.to_string(),
        name: name.to_string(),
        reason: "StuckOnNode".into(),
        message: format!(
            "pod {namespace}/{name} cannot start on node {node}: {why}. The pod {cause}. To have it scheduled again, run `kubectl \
             --namespace {namespace} delete pod {name}`"
        ),
        ..Trouble::default()
    }
}
