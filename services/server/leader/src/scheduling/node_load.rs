//! Models the load on one node of a pool, including the pods that are scheduled on it but have no
//! address yet. This module does no I/O.

use super::Cluster;
use super::burst::{Burst, Order};
use super::needs::Needs;
use super::resource;
use super::shares::{Demand, Stock};
use berth_conventions::resources::is_address;
use berth_domain::id::{NodeName, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{EniKind, Node, VSwitchChoice};
use berthd_allocator::eni_model::{AddressKind, Need, NodeEnis, Primary, Shortage, Status, Step};
use berthd_facts::NamedPod;
use std::cmp::Reverse;

/// A vSwitch with at least this many unused addresses is treated as unlimited. Kubernetes schedules
/// fewer pods than this between two updates of the nodes' extended resources.
const UNLIMITED_FROM: u32 = 500;

pub(super) struct NodeLoad<'a> {
    cluster: &'a Cluster,
    pub node: &'a Node,
    pub burst: Burst,
    pub waiting: Vec<(&'a NamedPod, Needs)>,
    /// How many more pods of any class fit on the node's shared or exclusive ENIs. Negative if the
    /// node has too many pods.
    pub free_pods: i64,
    pub free_members: i64,
}

/// Returns the number of available addresses in each vSwitch that could run out. vSwitches with
/// plenty of addresses are left out.
///
/// An address also counts as available if it was recently released and is waiting to be reused, or
/// if a node has pre-allocated it and can give it back.
pub(super) fn stock(cluster: &Cluster, loads: &[&NodeLoad<'_>]) -> Stock {
    let ledger = &cluster.ledger;
    let unused = ledger.vswitches().filter_map(|row| {
        let counts = ledger.counts(row.id)?;
        let families = counts.families().map(|(_, family)| {
            family.free + family.reserved + family.idle + family.cooling + family.releasing
        });
        Some((row.id, u32::try_from(families.min()?).unwrap_or(u32::MAX)))
    });
    let mut stock: Stock = unused.collect();
    // Subtract static addresses that are moving between ENIs. They are counted as reserved or
    // releasing, but are not available to other pods.
    let moving = ledger
        .jobs()
        .flat_map(|job| &job.addresses)
        .filter(|address| address.is_ipv4())
        .filter_map(|address| Some((ledger.claim_with(*address)?.vswitch, 1)));
    for (vswitch, count) in loads
        .iter()
        .flat_map(|load| load.own_addresses(None))
        .chain(moving)
    {
        stock
            .entry(vswitch)
            .and_modify(|left| *left = left.saturating_sub(count));
    }
    let places: i64 = loads
        .iter()
        .map(|load| load.free_pods.max(0) + load.free_members.max(0) + load.waiting.len() as i64)
        .sum();
    stock.retain(|_, left| *left < UNLIMITED_FROM && i64::from(*left) <= places);
    stock
}

/// Returns a refusal's message without the name of the refused field, which would mean nothing to
/// the pod's owner.
pub(super) fn reason(refusal: Refusal) -> String {
    match refusal {
        Refusal::Invalid { reason, .. } => reason,
        other => other.to_string(),
    }
}

impl<'a> NodeLoad<'a> {
    /// Builds the load model for a node and the pods scheduled on it. Returns `None` if the node is
    /// unknown or not in a pool.
    pub fn of(cluster: &'a Cluster, name: &NodeName, pods: &[&'a NamedPod]) -> Option<Self> {
        let node = cluster.ledger.node_named(name)?;
        let enis = NodeEnis::of(
            &cluster.ledger,
            node,
            &cluster.instance_types,
            &cluster.limits,
        )?;
        let mut free_pods = i64::from(node.pod_capacity());
        let mut free_members = i64::from(enis.spec.member_slots.unwrap_or(0));
        for eni in &enis.enis {
            if eni.kind == EniKind::Member {
                free_members -= i64::from(eni.pods);
            } else if eni.status == Status::Stuck || eni.status == Status::Closed && eni.pods > 0 {
                free_pods -= i64::from(eni.pods.max(enis.spec.addresses_per_eni));
            } else {
                free_pods -= i64::from(eni.pods);
            }
        }
        let mut load = Self {
            cluster,
            node,
            burst: Burst::new(enis),
            waiting: Vec::new(),
            free_pods,
            free_members,
        };
        pods.iter().for_each(|pod| load.count(pod));
        Some(load)
    }

    /// Subtracts a pod from the node's free room if the pod is scheduled here but has no
    /// allocation.
    ///
    /// That includes a pod whose DEL has already arrived, if the pod requests Berth's extended
    /// resources. The scheduler still counts its requests, so its place would otherwise be offered
    /// twice.
    fn count(&mut self, pod: &'a NamedPod) {
        let rows = self
            .cluster
            .ledger
            .pod_allocations(&pod.cluster, &pod.namespace, &pod.name);
        let is_of_another_plugin = pod.fact.has_address && pod.fact.requests.is_empty();
        if is_of_another_plugin || rows.iter().any(|row| row.node == self.node.id) {
            return;
        }
        let needs = self.cluster.needs(pod);
        if self.need(&needs).is_ok_and(|need| need.is_member) {
            self.free_members -= 1;
        } else {
            self.free_pods -= 1;
        }
        self.waiting.push((pod, needs));
    }

    /// Returns what the pod needs from this node, normalised so that pods which would use the same
    /// ENIs get equal results.
    fn need(&self, needs: &Needs) -> Result<Need, Refusal> {
        let spec = &self.burst.node.spec;
        let mut need =
            needs.need_within_limits(spec, &self.cluster.ledger, &self.cluster.limits)?;
        need.vswitches.sort();
        need.choice = VSwitchChoice::Ordered;
        if need
            .vswitches
            .iter()
            .all(|id| spec.is_ordinary(&spec.class_for(&need, *id)))
        {
            need.groups.clear();
        }
        Ok(need)
    }

    fn can_fetch(&self, vswitch: VSwitchId) -> bool {
        !self.burst.node.free.contains_key(&vswitch)
    }

    /// For each ENI, returns its vSwitch and the number of its unused addresses that only this node
    /// can use. If `need` is given, only includes the ENIs that fit it.
    ///
    /// Pre-allocated addresses normally don't count, because a node gives them back when their
    /// vSwitch runs out. But a node cannot give back the primary address of an ENI that is in use.
    fn own_addresses(&self, need: Option<&Need>) -> Vec<(VSwitchId, u32)> {
        let node = &self.burst.node;
        let enis = node.enis.iter().filter(|eni| {
            need.is_none_or(|need| {
                eni.status == Status::Open && node.spec.fits(need, eni.kind, &eni.class)
            })
        });
        enis.map(|eni| {
            let stays =
                eni.pods > 0 || eni.parked > 0 && !node.can_park || eni.kind == EniKind::Trunk;
            let count = if self.can_fetch(eni.class.vswitch) {
                u32::from(stays && eni.primary != Primary::Taken)
            } else {
                eni.warm + eni.pending
            };
            (eni.class.vswitch, count)
        })
        .collect()
    }

    pub fn free(&self, need: &Need) -> u32 {
        u32::try_from(if need.is_member {
            self.free_members
        } else {
            self.free_pods
        })
        .unwrap_or(0)
    }

    /// Returns true if the pod needs no additional room, because its static address is already on
    /// an ENI of this node. Either the pod can use that ENI, or a new ENI for the pod will replace
    /// it.
    pub fn has_static_address_here(&self, needs: &Needs) -> bool {
        let home = needs
            .static_address_eni(&self.cluster.ledger)
            .filter(|eni| eni.node == self.node.id);
        home.is_some_and(|eni| {
            self.need(needs)
                .is_ok_and(|need| {
                let mut node = self.burst.node.clone();
                node.unpark(&need, eni.number)
                    || matches!(node.serve(&need).as_deref(),
                        Ok([Step::Remove(index), ..]) if node.enis[*index].number == Some(eni.number))
            })
        })
    }

    /// Returns what the node lacks to serve one pod with these needs, assuming that no other pod
    /// comes first. Returns `Ok(None)` if the pod fits.
    pub fn shortage(&self, needs: &Needs, stock: &Stock) -> Result<Option<Shortage>, Refusal> {
        let need = self.need(needs)?;
        let mut node = self.burst.node.clone();
        for (id, left) in stock {
            node.free.entry(*id).or_insert(u64::from(*left));
        }
        Ok(node
            .serve(&need)
            .err()
            .filter(|_| !self.has_static_address_here(needs)))
    }

    /// Explains in a sentence why the node cannot serve a pod with these needs, and what to do.
    /// Returns `None` if it can.
    pub fn obstacle(&self, needs: &Needs, stock: &Stock) -> Option<String> {
        let shortage = match self.shortage(needs, stock) {
            Ok(shortage) => shortage?,
            Err(refusal) => return Some(reason(refusal)),
        };
        let name = &self.node.name;
        if let Some(why) = self.cloud_refusal(Some(shortage)) {
            return Some(format!(
                "node {name} gets nothing from the cloud: {why}; see `berthctl cloud status`"
            ));
        }
        let ids = self.need(needs).ok()?.vswitches;
        let rows = ids.iter().filter_map(|id| self.cluster.ledger.vswitch(*id));
        let names = Vec::from_iter(rows.map(|row| row.name.as_str())).join(" or ");
        Some(format!(
            "node {name} cannot give an address of vSwitch {names}: {shortage}"
        ))
    }

    /// Returns the reason why the cloud currently gives this node no more addresses, if there is
    /// one.
    pub fn cloud_refusal(&self, shortage: Option<Shortage>) -> Option<&'a String> {
        let limits = &self.cluster.limits;
        let no_eni = limits
            .enis
            .get(&self.node.id)
            .filter(|_| shortage == Some(Shortage::Quota));
        limits
            .outage
            .as_ref()
            .or(limits.nodes.get(&self.node.id))
            .or(no_eni)
    }

    /// Builds the `Order` for a pod with these needs, which says what the pod needs and where its
    /// addresses come from. Among the vSwitches that this node can use for the pod, picks the one
    /// with the most addresses left. Returns `None` if the node can never serve the pod.
    pub fn order(&self, needs: &Needs, stock: &Stock) -> Option<Order> {
        let need = self.need(needs).ok()?;
        let mut sources = need.vswitches.clone();
        sources.retain(|id| self.can_fetch(*id));
        sources.sort_by_key(|id| Reverse(stock.get(id).copied().unwrap_or(u32::MAX)));
        let order = |source: Option<VSwitchId>| Order {
            need: need.clone(),
            source,
            nearly_full: sources
                .iter()
                .copied()
                .filter(|id| Some(*id) != source && stock.contains_key(id))
                .collect(),
        };
        let mut orders = sources.iter().map(|id| order(Some(*id)));
        let serving = orders.find(|order| self.burst.worst_case(order).serve(&need).is_ok());
        Some(serving.unwrap_or_else(|| order(sources.first().copied())))
    }

    /// Sets room aside for the pods that are already scheduled on this node, and subtracts the
    /// addresses they will need from `left`.
    pub fn reserve(&mut self, stock: &Stock, left: &mut Stock) {
        let ledger = &self.cluster.ledger;
        let exhausted = stock.iter().filter(|(_, left)| **left == 0);
        self.burst
            .node
            .free
            .extend(exhausted.map(|(id, _)| (*id, 0)));
        for (pod, needs) in std::mem::take(&mut self.waiting) {
            let Some(order) = self
                .order(&needs, stock)
                .filter(|_| self.obstacle(&needs, stock).is_none())
            else {
                continue;
            };
            let is_home = needs
                .static_address_eni(ledger)
                .is_some_and(|eni| self.burst.node.unpark(&order.need, eni.number));
            // A pod may have a static address and still request the extended resource for new
            // addresses. Count a new address for it anyway. When the pod ends, the scheduler can
            // give its place to a pod that does need one.
            let frees_a_request = needs.address == AddressKind::Static
                && pod
                    .fact
                    .requests
                    .iter()
                    .any(|(name, _)| is_address(name) && !resource::is_static(name));
            let demand = self.cost(&order, 1, stock);
            if frees_a_request || demand.own == 0 && !is_home {
                demand.take(left);
            }
            self.burst.promise(&order, u32::from(!is_home));
        }
    }

    /// Returns how many more pods of this kind the node can take, up to `limit`, and how many
    /// addresses they would need.
    pub fn demand(&self, order: &Order, limit: u32, stock: &Stock) -> Demand {
        let room = if self.has_equal_places(order) {
            limit
        } else {
            self.burst.room(order, limit)
        };
        self.cost(order, room, stock)
    }

    /// Returns true if any free place on the node can take a pod of this order.
    ///
    /// That is the case on a node with one ENI per pod. Any free slot there can get an ENI with any
    /// vSwitch and security groups, so the slots need not be divided among different kinds of pod.
    pub fn has_equal_places(&self, order: &Order) -> bool {
        let node = &self.burst.node;
        let mut empty = node.clone();
        empty.enis.clear();
        !node.spec.pool.mode.shares_enis() && empty.serve(&order.need).is_ok()
    }

    /// Returns true if a pod of this order could take the place of any pod on this node, once that
    /// pod ends.
    pub fn is_uniform(&self, order: &Order) -> bool {
        let node = &self.burst.node;
        let mut used = node
            .enis
            .iter()
            .filter(|eni| eni.pods > 0 && eni.kind != EniKind::Member);
        let strangers = self
            .burst
            .count(|need| !need.is_member)
            .saturating_sub(self.burst.competing_pods(&order.need));
        self.has_equal_places(order)
            || strangers == 0 && used.all(|eni| node.spec.fits(&order.need, eni.kind, &eni.class))
    }

    /// Returns how many addresses `room` pods of this kind would take from their vSwitches. A new
    /// shared ENI for static pods needs a primary address in addition to the pods' addresses.
    fn cost(&self, order: &Order, room: u32, stock: &Stock) -> Demand {
        let need = &order.need;
        let mut demand = Demand {
            room,
            own: 0,
            addresses_per_pod: 1,
            source: order.source,
            others: order.nearly_full.clone(),
        };
        let rivals = self.burst.competing_pods(need);
        let on_present_enis = || {
            let mut node = self.burst.worst_case(order);
            node.can_create = false;
            node.room(need).saturating_sub(rivals)
        };
        let is_scarce = order.source.is_some_and(|id| stock.contains_key(&id));
        match (need.address, self.burst.node.spec.is_dedicated(need)) {
            _ if !is_scarce && order.nearly_full.is_empty() => demand.own = room,
            (AddressKind::Static, true) => demand.own = room,
            (AddressKind::Static, false) => demand.own = on_present_enis(),
            (AddressKind::NewStatic, false) if is_scarce => match on_present_enis() {
                0 => demand.addresses_per_pod = 2,
                pods => demand.room = room.min(pods),
            },
            (AddressKind::NewStatic, _) => {}
            (AddressKind::Dynamic, _) => {
                let own: u32 = self
                    .own_addresses(Some(need))
                    .iter()
                    .map(|(_, count)| count)
                    .sum();
                demand.own = own.saturating_sub(rivals);
            }
        }
        demand
    }
}
