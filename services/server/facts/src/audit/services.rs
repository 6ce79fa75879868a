//! Finds Services that use an address from one of Berth's subnets, as a load balancer address or in
//! externalIPs. Only subnets that Berth announces to the outside network are checked.
//!
//! The agents cannot detect these conflicts. They look for unknown hosts that answer for an
//! address, but a Service's address is answered by one of the cluster's own nodes.

use super::findings::{self, Finding};
use super::reports::PodKey;
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Namespace, PodName};
use berth_domain::row::VSwitch;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The most addresses per vSwitch that are kept from pods because Services use them. A limit is
/// needed because tenants can list arbitrary externalIPs. The general limit of half the subnet
/// would be far too high for IPv6.
const WITHHELD_MAX: usize = 1_024;

/// Maps the namespace and name of each Service in one cluster to its load balancer addresses and
/// externalIPs.
pub type ExternalAddresses = Arc<BTreeMap<(String, String), Vec<IpAddr>>>;

/// Identifies a Service by its cluster, namespace and name, in the same way as a pod.
pub(super) type ServiceKey = PodKey;

#[derive(Debug, Default)]
pub(super) struct Services {
    reported: BTreeMap<ClusterName, ExternalAddresses>,
    by_address: BTreeMap<IpAddr, Arc<ServiceKey>>,
    /// The Service addresses that lie in a vSwitch which Berth announces to the outside network.
    /// This is updated in each audit round.
    in_range: BTreeMap<IpAddr, Arc<ServiceKey>>,
}

impl Services {
    pub fn set(&mut self, reported: BTreeMap<ClusterName, ExternalAddresses>) {
        if reported == self.reported {
            return;
        }
        self.by_address.clear();
        for (cluster, services) in &reported {
            for ((namespace, name), addresses) in services.iter() {
                if let Some(key) = key(cluster, namespace, name).map(Arc::new) {
                    self.by_address
                        .extend(addresses.iter().map(|at| (*at, Arc::clone(&key))));
                }
            }
        }
        self.reported = reported;
    }

    pub fn is_empty(&self) -> bool {
        self.by_address.is_empty() && self.in_range.is_empty()
    }

    /// Recomputes which Service addresses lie in a vSwitch that Berth announces to the outside
    /// network. Returns all addresses that did so before this update or do so now. This audit round
    /// must compare all of them with the ledger.
    pub fn refresh(&mut self, ledger: &Ledger) -> Vec<IpAddr> {
        let all = announced(ledger).flat_map(|row| self.inside(row).take(WITHHELD_MAX));
        let now = all
            .map(|(address, key)| (*address, Arc::clone(key)))
            .collect();
        let before = std::mem::replace(&mut self.in_range, now);
        before.keys().chain(self.in_range.keys()).copied().collect()
    }

    pub fn user(&self, address: IpAddr) -> Option<Arc<ServiceKey>> {
        self.in_range.get(&address).cloned()
    }

    pub fn findings(&self, ledger: &Ledger) -> Vec<Finding> {
        let mut all = Vec::new();
        for vswitch in announced(ledger) {
            let mut free = Vec::new();
            for (&address, service) in self.inside(vswitch) {
                if let Some(conflict) = findings::service_conflict(ledger, address, service) {
                    all.extend(conflict);
                } else if !vswitch.excludes(address) {
                    free.push((address, service));
                }
            }
            if let Some(&(address, service)) = free.first() {
                all.push(findings::service_in_range(
                    vswitch,
                    address,
                    service,
                    free.len(),
                ));
            }
        }
        all
    }

    fn inside(&self, vswitch: &VSwitch) -> impl Iterator<Item = (&IpAddr, &Arc<ServiceKey>)> {
        vswitch.subnets().flat_map(|subnet| {
            self.by_address
                .range(subnet.cidr.network()..=subnet.cidr.broadcast())
        })
    }
}

fn announced(ledger: &Ledger) -> impl Iterator<Item = &VSwitch> {
    let all = ledger.vswitches().map(|row| &**row);
    all.filter(|row| row.outside.is_announced())
}

fn key(cluster: &ClusterName, namespace: &str, name: &str) -> Option<ServiceKey> {
    Some(ServiceKey {
        cluster: cluster.clone(),
        namespace: Namespace::new(namespace).ok()?,
        name: PodName::new(name).ok()?,
    })
}
