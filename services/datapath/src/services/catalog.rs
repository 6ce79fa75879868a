//! All that the servers have said about Services, and the plans that follow from it. An update plans only the Services that it names. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use berth_proto::v1::{EndpointSliceFact, ServiceFact, ServiceNode, ServiceUpdate};

use super::plan::{Frontend, Kind, Target, Topology, parse_address, plan};

/// "shop/web"
type Name = String;

#[derive(Debug, Default)]
pub struct Catalog {
    topology: Topology,
    services: BTreeMap<Name, ServiceFact>,
    /// By the Service's name and their own.
    slices: BTreeMap<(Name, Name), EndpointSliceFact>,
    service_of_slice: BTreeMap<Name, Name>,
    /// The first claim to a frontend wins.
    claims: BTreeMap<(Frontend, Kind, Name), Target>,
    claims_of_service: BTreeMap<Name, Vec<(Frontend, Kind)>>,
    /// Pods whose sockets are left alone.
    pub opt_outs: BTreeSet<Name>,
    /// The uids of the pods that `opt_outs` covers. None = the server is older, and does not say.
    pub scheduled: Option<BTreeSet<String>>,
    pub has_snapshot: bool,
}

/// What updates have touched.
#[derive(Debug, Default)]
pub struct Changes {
    /// Whatever the catalog lacks now is stale.
    pub is_snapshot: bool,
    pub frontends: BTreeSet<Frontend>,
    pub nodes: bool,
    pub opt_outs: bool,
    /// A UDP socket may be connected to a backend that no longer serves.
    pub strands_udp: bool,
}

impl Catalog {
    pub fn new(node: String) -> Self {
        let mut catalog = Self::default();
        catalog.topology.node = node;
        catalog
    }

    /// Updates up to a `synced` one.
    pub fn apply(&mut self, updates: Vec<ServiceUpdate>) -> Changes {
        let (mut changes, mut touched) = (Changes::default(), BTreeSet::new());
        for update in updates {
            if update.begins_snapshot {
                *self = Self::new(self.topology.node.clone());
                (self.has_snapshot, changes.is_snapshot) = (true, true);
            }
            if let Some(pods) = update.scheduled {
                self.scheduled = Some(pods.uids.into_iter().collect());
                changes.opt_outs = true;
            }
            let services = update.services.into_iter();
            touched.extend(services.map(|fact| self.set_service(fact)));
            let slices = update.slices.into_iter();
            touched.extend(slices.flat_map(|fact| self.set_slice(fact)));
            if !update.nodes.is_empty() {
                changes.nodes = true;
                touched.extend(self.set_nodes(update.nodes));
            }
            for pod in update.opt_outs {
                changes.opt_outs = true;
                let name = format!("{}/{}", pod.namespace, pod.name);
                match pod.reason.is_empty() {
                    true => self.opt_outs.remove(&name),
                    false => self.opt_outs.insert(name),
                };
            }
        }
        for service in touched {
            self.plan_again(service, &mut changes);
        }
        changes
    }

    /// With the name of its Service.
    pub fn target(&self, frontend: Frontend) -> Option<(&str, &Target)> {
        let mut claims = self
            .claims
            .range((frontend, Kind::ClusterIp, Name::new())..);
        let ((first, _, service), target) = claims.next()?;
        (*first == frontend).then_some((service, target))
    }

    /// Whether a connected UDP socket may keep this backend.
    pub fn is_serving(&self, frontend: Frontend, backend: SocketAddr) -> bool {
        let target = self.target(frontend);
        target.is_some_and(|(_, target)| target.serving.binary_search(&backend).is_ok())
    }

    pub fn node_addresses(&self) -> BTreeSet<IpAddr> {
        let all = self.topology.addresses.values();
        all.flatten().copied().collect()
    }

    fn set_service(&mut self, fact: ServiceFact) -> Name {
        let name = format!("{}/{}", fact.namespace, fact.name);
        match fact.gone {
            true => self.services.remove(&name),
            false => self.services.insert(name.clone(), fact),
        };
        name
    }

    /// Returns the Service that had the slice, and the one that has it.
    fn set_slice(&mut self, fact: EndpointSliceFact) -> Vec<Name> {
        let name = format!("{}/{}", fact.namespace, fact.name);
        let mut touched = Vec::from_iter(self.service_of_slice.remove(&name));
        if let Some(former) = touched.first() {
            self.slices.remove(&(former.clone(), name.clone()));
        }
        if !fact.gone {
            let service = format!("{}/{}", fact.namespace, fact.service);
            self.service_of_slice.insert(name.clone(), service.clone());
            self.slices.insert((service.clone(), name), fact);
            touched.push(service);
        }
        touched
    }

    /// Returns the Services whose plans may depend on the change.
    fn set_nodes(&mut self, nodes: Vec<ServiceNode>) -> Vec<Name> {
        let topology = &mut self.topology;
        let former_zone = topology.zone.clone();
        for node in nodes {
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
        let services = self.services.iter();
        let touched =
            services.filter(|(_, one)| one.external_local || topology.zone != former_zone);
        touched.map(|(name, _)| name.clone()).collect()
    }

    fn plan_again(&mut self, name: Name, changes: &mut Changes) {
        let slices = self.slices.range((name.clone(), Name::new())..);
        let slices = slices.take_while(|((service, _), _)| *service == name);
        let slices = Vec::from_iter(slices.map(|(_, slice)| slice));
        let service = self.services.get(&name);
        let planned = service.map(|service| plan(service, &slices, &self.topology));
        let planned = planned.unwrap_or_default();
        for (frontend, kind) in self.claims_of_service.remove(&name).unwrap_or_default() {
            let former = self.claims.remove(&(frontend, kind, name.clone()));
            let next = planned.get(&(frontend, kind));
            let stays = |one| next.is_some_and(|next| next.serving.binary_search(one).is_ok());
            changes.strands_udp |= !former.iter().flat_map(|one| &one.serving).all(stays);
            changes.frontends.insert(frontend);
        }
        if !planned.is_empty() {
            let claims = planned.keys().copied().collect();
            self.claims_of_service.insert(name.clone(), claims);
        }
        for ((frontend, kind), target) in planned {
            self.claims.insert((frontend, kind, name.clone()), target);
            changes.frontends.insert(frontend);
        }
    }
}

#[cfg(test)]
mod tests;
