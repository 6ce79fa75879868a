//! Passes the pods' rows to the audit, which compares their addresses with the ledger.

use super::{Facts, OPERATOR_EPOCH_MIN, PodFact};
use crate::audit::{Audit, PodKey, ReporterStatus};
use berth_domain::id::{Namespace, PodName};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Tracks the pod changes that the address audit has not read yet, for one Kubernetes cluster.
#[derive(Default)]
pub(super) struct Addresses {
    /// The pods that have changed since the audit last read the list. The value is `None` if the
    /// pod is gone.
    changes: HashMap<(Namespace, PodName), Option<Arc<PodFact>>>,
    /// True once the audit has read the whole list. Changes are only recorded from then on.
    was_read_by_audit: bool,
}

impl Addresses {
    pub(super) fn record_pod(&mut self, key: &(Namespace, PodName), fact: Option<&Arc<PodFact>>) {
        if self.was_read_by_audit {
            self.changes.insert(key.clone(), fact.cloned());
        }
    }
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
            sources.insert(
                name.clone(),
                ReporterStatus {
                    heard_ms: cluster
                        .age
                        .age_ms(now_ms)
                        .map(|age_ms| now_ms.saturating_sub(age_ms)),
                    is_expected: list.epoch >= OPERATOR_EPOCH_MIN,
                },
            );
            let is_whole = !std::mem::replace(&mut list.addresses.was_read_by_audit, true);
            let whole = is_whole.then(|| list.pods.clone());
            let changes = std::mem::take(&mut list.addresses.changes);
            lists.push((name.clone(), whole, changes));
        }
        audit.report_services(services);
        audit.report_sources(sources);
        for (cluster, whole, changes) in lists {
            let audit_key = |(namespace, name)| PodKey {
                cluster: cluster.clone(),
                namespace,
                name,
            };
            if let Some(pods) = whole {
                audit.retain_pods(&cluster, |key| {
                    pods.contains_key(&(key.namespace.clone(), key.name.clone()))
                });
                for (key, fact) in pods.iter() {
                    audit.report_pod(audit_key(key.clone()), Some(Arc::clone(fact)));
                }
            }
            for (key, fact) in changes {
                audit.report_pod(audit_key(key), fact);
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
