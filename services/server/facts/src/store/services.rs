//! Stores one cluster's Services, EndpointSlices and nodes, already encoded for streaming to the
//! agents.
//!
//! Also stores the "opt-outs". The agents can translate Service addresses directly at a pod's
//! sockets, and an opt-out marks a pod for which they must not.
//!
//! This data is kept when a new operator sends a full list, so the nodes only receive the
//! differences. The data is stored in change logs, which watchers read without taking the store's
//! lock.

mod log;

pub(crate) use log::Log;

use super::list::{FACTS_MAX, normalize_node_name};
use super::place::ZONE_LABEL;
use super::{Facts, invalid};
use crate::annotations;
use crate::audit::ExternalAddresses;
use berth_domain::address::parse;
use berth_domain::id::ClusterName;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{PodFact, ScheduledPods, ServiceNode, ServiceOptOut, ServiceUpdate};
use berthd_replica::failure::Failure;
use bytes::Bytes;
use log::{Key, entry};
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;

/// Identifies a pod by its namespace and name.
type PodKey = (String, String);

#[derive(Default)]
pub(super) struct Services {
    incoming: Option<Listing>,
    /// The change logs that nodes watch. `None` if the last complete list did not include Services.
    /// Dropping the logs closes their channels, which makes the watchers wait for new logs.
    current: Option<Logs>,
}

/// Collects the Services and related objects of a full list while it is still being received.
#[derive(Default)]
struct Listing {
    reports_services: bool,
    objects: HashMap<Key, Bytes>,
    external: ExternalAddresses,
    opt_outs: HashMap<PodKey, OptOut>,
}

#[derive(Default)]
struct Logs {
    common: watch::Sender<Log>,
    external: ExternalAddresses,
    opt_outs: HashMap<PodKey, OptOut>,
    /// For each node, a change log of the pods for which Service addresses must not be translated
    /// at the socket. Each node has its own log, so that a change to a pod wakes only that pod's
    /// node.
    by_node: HashMap<String, watch::Sender<Log>>,
}

#[derive(PartialEq)]
struct OptOut {
    node: String,
    key: Key,
    entry: Bytes,
}

enum Change {
    Object(Key, Option<Bytes>),
    Pod(PodKey, Option<OptOut>),
}

/// The two change logs from which one node's stream of Services is read. Both channels close when
/// the cluster's Services are no longer available.
pub struct ServiceLogs {
    /// The Kubernetes cluster that the node belongs to.
    pub cluster: ClusterName,
    /// The log of Services, EndpointSlices and nodes, which all nodes of the cluster share.
    pub common: watch::Receiver<Log>,
    /// The change log of this node's pods for which Service addresses must not be translated at the
    /// socket. Its reader is also woken whenever a pod is scheduled to the node.
    pub opt_outs: watch::Receiver<Log>,
}

impl Facts {
    /// Returns the change logs from which `node` reads its Services. Exactly one cluster with
    /// usable state must contain the node, and that cluster must report Services. Otherwise returns
    /// a receiver that signals when to try again.
    pub fn service_logs(&self, node: &str) -> Result<ServiceLogs, watch::Receiver<()>> {
        let now_ms = self.now_ms();
        let state = &mut *self.state();
        let cluster = state.cluster_of(node, now_ms).map(|(name, _)| name.clone());
        let known = cluster
            .as_ref()
            .and_then(|name| state.clusters.get_mut(name));
        let logs = known.and_then(|known| known.services.current.as_mut());
        let Some((cluster, logs)) = cluster.zip(logs) else {
            return Err(state.nodes_changed.subscribe());
        };
        Ok(ServiceLogs {
            cluster,
            common: logs.common.subscribe(),
            opt_outs: logs.by_node.entry(node.to_owned()).or_default().subscribe(),
        })
    }

    /// Returns a cluster's Services and EndpointSlices, or `None` if its reporter does not send
    /// them.
    pub fn services(&self, cluster: &ClusterName) -> Option<ServiceUpdate> {
        let state = self.state();
        let entries = state
            .clusters
            .get(cluster)?
            .services
            .current
            .as_ref()?
            .common
            .borrow()
            .services();
        drop(state);
        ServiceUpdate::decode(entries.concat().as_slice()).ok()
    }

    /// Returns the UIDs of the pods that are scheduled to `node` and need an address. Stale data is
    /// used too.
    pub fn scheduled_pods(&self, cluster: &ClusterName, node: &str) -> Option<ScheduledPods> {
        let state = self.state();
        let list = state.clusters.get(cluster)?.current.as_ref()?;
        let keys = list.scheduled.get(node).into_iter().flatten();
        let uids = keys
            .filter_map(|key| Some(list.pods.get(key)?.uid.clone()))
            .collect();
        Some(ScheduledPods { uids })
    }
}

impl Services {
    pub(super) fn begin(&mut self, reports_services: bool) {
        self.incoming = Some(Listing {
            reports_services,
            ..Listing::default()
        });
    }

    /// Returns the Services' load balancer addresses and externalIPs, which the audit checks for
    /// conflicts.
    pub(super) fn external(&self) -> Option<ExternalAddresses> {
        Some(Arc::clone(&self.current.as_ref()?.external))
    }

    /// Wakes all watchers without changing the log, so that they check again whether the reporter
    /// is connected.
    pub(super) fn wake(&self) {
        if let Some(logs) = &self.current {
            logs.common.send_modify(|_| ());
        }
    }

    pub(super) fn apply_report(&mut self, report: &Report) -> Result<(), Failure> {
        let count = match (&mut self.incoming, &mut self.current) {
            (Some(_), _) if matches!(report, Report::Synced(_)) => {
                let listing = self.incoming.take();
                match listing.filter(|listing| listing.reports_services) {
                    Some(listing) => self.current.get_or_insert_default().replace(listing),
                    None => self.current = None,
                }
                return Ok(());
            }
            (Some(listing), _) if listing.reports_services => {
                Change::from_report(report)
                    .into_iter()
                    .for_each(|change| listing.apply(change));
                update_external_addresses(&mut listing.external, report);
                listing.objects.len()
            }
            (None, Some(logs)) => {
                Change::from_report(report)
                    .into_iter()
                    .for_each(|change| logs.apply(change));
                update_external_addresses(&mut logs.external, report);
                if let Report::Pod(pod) = report
                    && let Some(log) = logs.by_node.get(&normalize_node_name(&pod.node))
                {
                    log.send_modify(|_| ());
                }
                logs.common.borrow().count()
            }
            _ => return Ok(()),
        };
        if count > FACTS_MAX {
            let reason =
                format!("exceeds the limit of {FACTS_MAX} Services, EndpointSlices and Nodes");
            return Err(invalid("report", reason));
        }
        Ok(())
    }
}

fn update_external_addresses(all: &mut ExternalAddresses, report: &Report) {
    let Report::Service(service) = report else {
        return;
    };
    let key = (service.namespace.clone(), service.name.clone());
    let texts = service.external_ips.iter().filter(|_| !service.gone);
    let addresses = Vec::from_iter(texts.filter_map(|text| parse::address(text).ok()));
    // Return early if nothing has changed. The map is shared with the audit, so any modification
    // copies it.
    if all.get(&key).map_or(&[][..], Vec::as_slice) == addresses {
        return;
    }
    if addresses.is_empty() {
        Arc::make_mut(all).remove(&key);
    } else {
        Arc::make_mut(all).insert(key, addresses);
    }
}

impl Listing {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Object(key, Some(entry)) => drop(self.objects.insert(key, entry)),
            Change::Object(key, None) => drop(self.objects.remove(&key)),
            Change::Pod(pod, Some(opt_out)) => drop(self.opt_outs.insert(pod, opt_out)),
            Change::Pod(pod, None) => drop(self.opt_outs.remove(&pod)),
        }
    }
}

impl Logs {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Object(key, entry) => {
                self.common.send_if_modified(|log| log.set(key, entry));
            }
            Change::Pod(pod, opt_out) => self.set_opt_out(pod, opt_out),
        }
    }

    fn replace(&mut self, listing: Listing) {
        self.external = listing.external;
        self.common
            .send_if_modified(|log| log.replace(listing.objects));
        let pods = self.opt_outs.keys();
        let gone = pods.filter(|pod| !listing.opt_outs.contains_key(pod));
        for pod in gone.cloned().collect::<Vec<_>>() {
            self.set_opt_out(pod, None);
        }
        for (pod, opt_out) in listing.opt_outs {
            self.set_opt_out(pod, Some(opt_out));
        }
        // Drop the logs that are empty and have no watcher. They belong to nodes that have left.
        self.by_node
            .retain(|_, log| log.receiver_count() > 0 || log.borrow().count() > 0);
        self.by_node
            .values()
            .for_each(|log| log.send_modify(|_| ()));
    }

    fn set_opt_out(&mut self, pod: PodKey, opt_out: Option<OptOut>) {
        if self.opt_outs.get(&pod) == opt_out.as_ref() {
            return;
        }
        let is_same_pod = |before: &OptOut| {
            let now = opt_out.as_ref();
            now.is_some_and(|now| (&now.node, &now.key) == (&before.node, &before.key))
        };
        if let Some(before) = self
            .opt_outs
            .remove(&pod)
            .filter(|before| !is_same_pod(before))
        {
            let log = self.by_node.entry(before.node).or_default();
            log.send_if_modified(|log| log.set(before.key, None));
        }
        if let Some(now) = opt_out {
            let log = self.by_node.entry(now.node.clone()).or_default();
            log.send_if_modified(|log| log.set(now.key.clone(), Some(now.entry.clone())));
            self.opt_outs.insert(pod, now);
        }
    }
}

impl Change {
    fn from_report(report: &Report) -> Option<Self> {
        let (key, gone, entry) = match report {
            Report::Service(service) => (
                Key::Service(service.namespace.clone(), service.name.clone()),
                service.gone,
                entry(|update| update.services.push(service.clone())),
            ),
            Report::EndpointSlice(slice) => (
                Key::Slice(slice.namespace.clone(), slice.name.clone()),
                slice.gone,
                entry(|update| update.slices.push(slice.clone())),
            ),
            Report::Node(fact) => {
                let node = ServiceNode {
                    name: normalize_node_name(&fact.name),
                    gone: false,
                    addresses: fact.addresses.clone(),
                    zone: fact.labels.get(ZONE_LABEL).cloned().unwrap_or_default(),
                    being_deleted: fact.being_deleted,
                };
                let key = Key::Node(node.name.clone());
                (key, fact.gone, entry(|update| update.nodes.push(node)))
            }
            Report::Pod(pod) => {
                let key = (pod.namespace.clone(), pod.name.clone());
                return Some(Self::Pod(key, OptOut::from_pod(pod)));
            }
            _ => return None,
        };
        Some(Self::Object(key, (!gone).then_some(entry)))
    }
}

impl OptOut {
    /// Returns an opt-out if Service addresses must not be translated at this pod's sockets, and
    /// `None` otherwise.
    ///
    /// A pod on the host network cannot opt out. It shares the node's network namespace, so the
    /// node's translation always applies to it.
    fn from_pod(pod: &PodFact) -> Option<Self> {
        if pod.gone || pod.no_address || pod.node.is_empty() {
            return None;
        }
        let annotations = annotations::normalize(pod.annotations.clone());
        let reason = match annotations::socket_services(&annotations) {
            Ok(Some(true)) => return None,
            Ok(Some(false)) => format!(
                "its annotation {} turns it off",
                annotations::SOCKET_SERVICES_ANNOTATION
            ),
            // An invalid annotation value is treated as absent here. `diagnostics::mismatches`
            // reports it.
            Ok(None) | Err(_) if pod.socket_opt_out.is_empty() => return None,
            Ok(None) | Err(_) => pod.socket_opt_out.clone(),
        };
        let message = ServiceOptOut {
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            reason,
        };
        Some(Self {
            node: normalize_node_name(&pod.node),
            key: Key::OptOut(pod.namespace.clone(), pod.name.clone(), pod.uid.clone()),
            entry: entry(|update| update.opt_outs.push(message)),
        })
    }
}
