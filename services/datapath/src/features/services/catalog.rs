//! Stores the Services and EndpointSlices that the servers send. From them it computes each
//! frontend (an address and port of a Service) and its backends. An update recomputes only the
//! Services that it affects. This module does no I/O.
//!
//! When the servers restart, they send a full snapshot again. Values that have not changed are not
//! reallocated, so this does not fragment the heap.

mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use berth_proto::v1::{EndpointSliceFact, ServiceFact, ServiceNode, ServiceUpdate};
use parking_lot::{Mutex, MutexGuard};

use super::frontend::{Frontend, HealthCheck, Kind, Target};
use super::packed::PackedTarget;
use super::plan::{Topology, health_check, parse_address, plan};
use crate::Encoded;

/// The full name of a Kubernetes object as `NAMESPACE/NAME`, for example "shop/web".
type Name = Arc<str>;

/// All Services and EndpointSlices that the node has received, with the backends computed for each
/// frontend.
#[derive(Debug, Default)]
pub struct Catalog {
    topology: Topology,
    services: BTreeMap<Name, Encoded<ServiceFact>>,
    /// The Services whose frontends depend on the nodes' addresses. These have source ranges, or
    /// `externalTrafficPolicy: Local`.
    node_dependent: BTreeSet<Name>,
    /// The EndpointSlices, keyed by the name of their Service and then by their own name.
    slices: BTreeMap<(Name, Name), Encoded<EndpointSliceFact>>,
    service_of_slice: BTreeMap<Name, Name>,
    /// The backends that each Service defines for a frontend. If several Services use the same
    /// frontend, the first entry in key order wins.
    claims: BTreeMap<(Frontend, Kind, Name), PackedTarget>,
    claims_of_service: BTreeMap<Name, Vec<(Frontend, Kind)>>,
    /// The names of the pods that have opted out of socket-level Service translation.
    pub opt_outs: BTreeSet<String>,
    /// The UIDs of the pods that the servers have already checked for an opt-out. If such a pod is
    /// missing from `opt_outs`, it has not opted out.
    pub scheduled: BTreeSet<String>,
    pub has_snapshot: bool,
    /// The health checks of the Services that have a health-check port.
    pub health_checks: BTreeMap<Name, HealthCheck>,
    /// True if this node is being deleted.
    pub is_node_being_deleted: bool,
}

/// The Services and EndpointSlices that the node knew before a new snapshot began, and that have
/// not appeared in the snapshot yet. Any that are still here when the snapshot ends are deleted.
#[derive(Default)]
struct Unlisted {
    services: BTreeSet<Name>,
    slices: BTreeSet<Name>,
}

/// Summarises what a batch of Service updates has changed.
#[derive(Debug, Default)]
pub struct Changes {
    /// True if the updates included a full snapshot. Any frontend in the eBPF maps that is missing
    /// from the catalog is then stale.
    pub is_snapshot: bool,
    pub frontends: BTreeSet<Frontend>,
    pub nodes: bool,
    pub opt_outs: bool,
    /// True if a UDP socket may now be connected to a backend that is no longer serving.
    pub strands_udp: bool,
}

/// The node's one [`Catalog`], which the eBPF maps and the nftables table share.
#[derive(Debug)]
pub struct SharedCatalog(Mutex<Catalog>);

impl SharedCatalog {
    pub fn new(node: &str) -> Self {
        Self(Mutex::new(Catalog::new(node.to_owned())))
    }

    pub fn lock(&self) -> MutexGuard<'_, Catalog> {
        self.0.lock()
    }
}

impl Catalog {
    pub fn new(node: String) -> Self {
        let mut catalog = Self::default();
        catalog.topology.node = node;
        catalog
    }

    /// Applies a batch of Service updates, and returns what changed. The last update in the batch
    /// must be marked `synced`.
    pub fn apply(&mut self, updates: impl IntoIterator<Item = ServiceUpdate>) -> Changes {
        let mut changes = Changes::default();
        let mut touched = BTreeSet::new();
        let mut unlisted = Unlisted::default();
        for update in updates {
            if update.begins_snapshot {
                unlisted = self.begin_snapshot();
                changes.is_snapshot = true;
            }
            if let Some(pods) = update.scheduled {
                self.scheduled = pods.uids.into_iter().collect();
                changes.opt_outs = true;
            }
            for fact in &update.services {
                let name = full_name(&fact.namespace, &fact.name);
                unlisted.services.remove(&name);
                touched.insert(self.set_service(name, (!fact.gone).then_some(fact)));
            }
            for fact in &update.slices {
                let name = full_name(&fact.namespace, &fact.name);
                unlisted.slices.remove(&name);
                touched.extend(self.set_slice(name, (!fact.gone).then_some(fact)));
            }
            if !update.nodes.is_empty() {
                changes.nodes = true;
                touched.extend(self.set_nodes(update.nodes));
            }
            for pod in update.opt_outs {
                changes.opt_outs = true;
                let name = format!("{}/{}", pod.namespace, pod.name);
                if pod.reason.is_empty() {
                    self.opt_outs.remove(&name)
                } else {
                    self.opt_outs.insert(name)
                };
            }
        }
        let Unlisted { services, slices } = unlisted;
        touched.extend(
            services
                .into_iter()
                .map(|name| self.set_service(name, None)),
        );
        touched.extend(
            slices
                .into_iter()
                .flat_map(|name| self.set_slice(name, None)),
        );
        for service in touched {
            self.replan_service(service, &mut changes);
        }
        changes
    }

    /// Returns the name of the Service that owns `frontend`, and the frontend's backends.
    pub fn target(&self, frontend: Frontend) -> Option<(&str, Target)> {
        let mut claims = self
            .claims
            .range((frontend, Kind::ClusterIp, Name::default())..);
        let ((first, _, service), target) = claims.next()?;
        (*first == frontend).then(|| (&**service, target.unpack()))
    }

    /// Returns the kind and the backends that the nftables table should use for `frontend`.
    pub fn nat_target(&self, frontend: Frontend) -> Option<(Kind, Target)> {
        let claims = self
            .claims
            .range((frontend, Kind::ClusterIp, Name::default())..);
        let mut claims = claims.take_while(|((claimed, ..), _)| *claimed == frontend);
        let ((_, kind, _), target) =
            claims.find(|((_, kind, _), _)| *kind != Kind::NodePortOfOneNode)?;
        Some((*kind, target.unpack()))
    }

    /// Returns all frontends. A frontend that several Services use is returned once per Service.
    pub fn frontends(&self) -> impl Iterator<Item = Frontend> {
        self.claims.keys().map(|(frontend, ..)| *frontend)
    }

    /// Forgets all Services, and frees their memory.
    pub fn clear(&mut self) {
        *self = Self::new(std::mem::take(&mut self.topology.node));
    }

    /// Returns true if `backend` is still serving `frontend`, so that a UDP socket may stay
    /// connected to it.
    pub fn is_serving(&self, frontend: Frontend, backend: SocketAddr) -> bool {
        let target = self.target(frontend);
        target.is_some_and(|(_, target)| target.serving.binary_search(&backend).is_ok())
    }

    /// Returns the addresses of all endpoints of the frontend's Service, whether or not they are
    /// ready. Returns `None` before the first snapshot has arrived.
    pub fn endpoints(&self, frontend: Frontend) -> Option<BTreeSet<IpAddr>> {
        let service = self.target(frontend).map(|(name, _)| Name::from(name));
        let slices = service.iter().flat_map(|name| self.slices_of(name));
        let endpoints = slices.flat_map(|slice| slice.endpoints);
        let addresses = endpoints.filter_map(|endpoint| parse_address(&endpoint.address));
        self.has_snapshot.then(|| addresses.collect())
    }

    fn slices_of(&self, name: &Name) -> Vec<EndpointSliceFact> {
        let slices = self
            .slices
            .range((name.clone(), Name::default())..)
            .take_while(|((service, _), _)| service == name);
        slices.map(|(_, slice)| slice.decode()).collect()
    }

    pub fn node_addresses(&self) -> BTreeSet<IpAddr> {
        let all = self.topology.addresses.values();
        all.flatten().copied().collect()
    }

    fn begin_snapshot(&mut self) -> Unlisted {
        self.topology.addresses.clear();
        self.topology.zone.clear();
        self.is_node_being_deleted = false;
        self.opt_outs.clear();
        self.scheduled.clear();
        self.has_snapshot = true;
        Unlisted {
            services: self.services.keys().cloned().collect(),
            slices: self.service_of_slice.keys().cloned().collect(),
        }
    }

    fn set_service(&mut self, name: Name, fact: Option<&ServiceFact>) -> Name {
        let balancer = fact.and_then(|fact| fact.load_balancer.as_ref());
        let has_ranges = balancer.is_some_and(|balancer| !balancer.source_ranges.is_empty());
        if has_ranges || fact.is_some_and(|fact| fact.external_local) {
            self.node_dependent.insert(name.clone())
        } else {
            self.node_dependent.remove(&name)
        };
        store(&mut self.services, name.clone(), fact.map(Encoded::new));
        name
    }

    /// Stores an EndpointSlice, or removes it if `fact` is `None`. Returns the affected Services:
    /// the slice's previous owner and its new one.
    fn set_slice(&mut self, name: Name, fact: Option<&EndpointSliceFact>) -> Vec<Name> {
        let service = fact.map(|fact| full_name(&fact.namespace, &fact.service));
        let former = self.service_of_slice.get(&name).cloned();
        // Ignore an update that removes all endpoints of the `kubernetes` Service. This happens
        // when a cluster has only one API server, and that server stops. Berth's operator reaches
        // the API server through this Service. Without the old endpoint, the operator could never
        // reconnect, so we would never learn of the new endpoint.
        let is_emptied = fact.is_some_and(|fact| fact.endpoints.is_empty());
        if is_emptied && former == service && service.as_deref() == Some("default/kubernetes") {
            return Vec::new();
        }
        if let Some(left) = former.clone().filter(|_| former != service) {
            self.slices.remove(&(left, name.clone()));
        }
        if let Some(service) = service.clone() {
            store(
                &mut self.slices,
                (service, name.clone()),
                fact.map(Encoded::new),
            );
        }
        store(&mut self.service_of_slice, name, service.clone());
        former.into_iter().chain(service).collect()
    }

    /// Updates the nodes' addresses and this node's zone. Returns the Services whose frontends or
    /// backends may change as a result.
    fn set_nodes(&mut self, nodes: Vec<ServiceNode>) -> Vec<Name> {
        let topology = &mut self.topology;
        let former_zone = topology.zone.clone();
        for node in nodes {
            if node.name == topology.node {
                self.is_node_being_deleted = node.gone || node.being_deleted;
            }
            if node.gone {
                topology.addresses.remove(&node.name);
                continue;
            }
            if node.name == topology.node {
                topology.zone = node.zone;
            }
            let addresses = node.addresses.iter().filter_map(|text| parse_address(text));
            topology.addresses.insert(node.name, addresses.collect());
        }
        if topology.zone == former_zone {
            self.node_dependent.iter().cloned().collect()
        } else {
            self.services.keys().cloned().collect()
        }
    }

    fn replan_service(&mut self, name: Name, changes: &mut Changes) {
        let slices = self.slices_of(&name);
        let slices = Vec::from_iter(&slices);
        let service = self.services.get(&name).map(Encoded::decode);
        let check = service
            .as_ref()
            .and_then(|service| health_check(service, &slices, &self.topology.node));
        store(&mut self.health_checks, name.clone(), check);
        let planned = service
            .map(|service| plan(&service, &slices, &self.topology))
            .unwrap_or_default();
        for &(frontend, kind) in self.claims_of_service.get(&name).into_iter().flatten() {
            let claim = (frontend, kind, name.clone());
            let next = planned.get(&(frontend, kind));
            let still_serves =
                |backend| next.is_some_and(|next| next.serving.binary_search(&backend).is_ok());
            changes.strands_udp |= self
                .claims
                .get(&claim)
                .is_some_and(|former| !former.serving().all(still_serves));
            if next.is_none() {
                self.claims.remove(&claim);
                changes.frontends.insert(frontend);
            }
        }
        let claims = (!planned.is_empty()).then(|| planned.keys().copied().collect());
        store(&mut self.claims_of_service, name.clone(), claims);
        for ((frontend, kind), target) in planned {
            let claim = (frontend, kind, name.clone());
            store(&mut self.claims, claim, Some(PackedTarget::new(&target)));
            changes.frontends.insert(frontend);
        }
    }
}

fn full_name(namespace: &str, name: &str) -> Name {
    format!("{namespace}/{name}").into()
}

/// Inserts `value`, or removes the key if `value` is `None`. An existing equal value is kept, which
/// avoids fragmenting the heap.
fn store<K: Ord, V: PartialEq>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) if map.get(&key) == Some(&value) => {}
        Some(value) => drop(map.insert(key, value)),
        None => drop(map.remove(&key)),
    }
}

#[cfg(test)]
mod tests;
