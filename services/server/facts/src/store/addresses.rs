//! Forwards the pod addresses reported by Kubernetes to the audit. Only the changes that the audit
//! has not consumed yet are stored.

use super::{Facts, OPERATOR_EPOCH_MIN};
use crate::audit::{Audit, PodKey, PodReport, ReporterStatus, has_own_kernel};
use berth_domain::address::parse;
use berth_domain::id::{Namespace, NodeName, PodName};
use berth_proto::v1;
use std::collections::{BTreeMap, HashMap};

/// The maximum number of addresses read from a pod's status or annotation. It allows 16 interfaces
/// with an IPv4 and an IPv6 address each.
const POD_ADDRESSES_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Addresses {
    /// The pods whose addresses have changed since the audit last read them. The value is `None` if
    /// the pod no longer has addresses.
    changes: HashMap<(Namespace, PodName), Option<PodReport>>,
    /// True once the audit has read `changes` for the first time. Until then, `changes` contains
    /// all pods.
    was_read_by_audit: bool,
    is_unreported: bool,
}

impl Addresses {
    pub(super) fn record_pod(&mut self, key: (Namespace, PodName), pod: &v1::PodFact) {
        self.is_unreported |= !pod.gone && pod.addresses.is_none();
        match report(pod) {
            None if !self.was_read_by_audit => self.changes.remove(&key),
            report => self.changes.insert(key, report),
        };
    }
}

fn report(pod: &v1::PodFact) -> Option<PodReport> {
    let addresses = pod
        .addresses
        .as_ref()
        .filter(|_| !pod.gone && !pod.no_address)?;
    let parsed = |texts: &[String]| {
        texts
            .iter()
            .take(POD_ADDRESSES_MAX)
            .filter_map(|text| parse::address(text).ok())
            .collect()
    };
    Some(PodReport {
        node: NodeName::parse_lenient(&pod.node).ok()?,
        status: parsed(&addresses.status),
        annotated: parsed(&addresses.annotated),
        is_terminating: addresses.is_terminating,
        has_own_kernel: has_own_kernel(&pod.unconfined),
    })
}

impl Facts {
    /// Passes all changes since the last call to `audit`. The store's lock is released before the
    /// audit processes them.
    pub fn update_audit(&self, audit: &mut Audit) {
        let now_ms = self.now_ms();
        let mut sources = BTreeMap::new();
        let mut lists = Vec::new();
        let mut services = BTreeMap::new();
        for (name, cluster) in &mut self.state().clusters {
            if name.is_load_test() {
                continue;
            }
            services.extend(cluster.services.external().map(|all| (name.clone(), all)));
            let is_awaited = cluster.usable(now_ms).is_err();
            let Some(list) = &mut cluster.current else {
                sources.extend(is_awaited.then(|| {
                    (
                        name.clone(),
                        ReporterStatus {
                            is_expected: true,
                            ..ReporterStatus::default()
                        },
                    )
                }));
                continue;
            };
            let lacks_addresses = list.addresses.is_unreported && list.epoch >= OPERATOR_EPOCH_MIN;
            sources.insert(
                name.clone(),
                ReporterStatus {
                    heard_ms: cluster
                        .age
                        .age_ms(now_ms)
                        .map(|age_ms| now_ms.saturating_sub(age_ms)),
                    is_expected: list.epoch >= OPERATOR_EPOCH_MIN,
                    lacks_addresses,
                },
            );
            let is_whole = !std::mem::replace(&mut list.addresses.was_read_by_audit, true);
            let changes = std::mem::take(&mut list.addresses.changes);
            // If the operator is too old to report pod addresses, do not pass its list to the
            // audit. The audit would conclude that no addresses are in use, and free those that a
            // newer operator had reported.
            lists.extend((!lacks_addresses).then(|| (name.clone(), is_whole, changes)));
        }
        audit.report_services(services);
        audit.report_sources(sources);
        for (cluster, is_whole, changes) in lists {
            if is_whole {
                audit.retain_pods(&cluster, |key| {
                    changes.contains_key(&(key.namespace.clone(), key.name.clone()))
                });
            }
            for ((namespace, name), report) in changes {
                audit.report_pod(
                    PodKey {
                        cluster: cluster.clone(),
                        namespace,
                        name,
                    },
                    report,
                );
            }
        }
    }

    /// Returns true if any cluster's first list of objects is still expected or is being received.
    pub fn is_loading(&self) -> bool {
        let now_ms = self.now_ms();
        self.state()
            .real_clusters()
            .any(|(_, cluster)| cluster.current.is_none() && cluster.usable(now_ms).is_err())
    }
}
