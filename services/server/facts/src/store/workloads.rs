//! The owners of pods, their replicas, and the evidence that a workload or a namespace is gone.

use super::list::List;
use super::{FENCED, FRESH_MS, Facts, PodFact};
use berth_domain::command::FactsVersion;
use berth_domain::id::{ClusterName, Namespace, Owners, PodIdentity, PodName};
use berth_domain::pod_networking::Labels;
use berth_domain::row::ClaimTemplate;
use berth_domain::workload::{self, Selection};
use berth_proto::v1::WorkloadFact;
use std::ops::Range;
use std::sync::Arc;

/// The label on each pod of an Argo Rollout that has the last part of its ReplicaSet's name.
const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";

impl PodFact {
    /// The topmost owner; empty for a bare pod.
    pub fn workload(&self) -> &str {
        if self.parent.is_empty() {
            &self.owner
        } else {
            &self.parent
        }
    }

    /// The owner with a custom resource's API group, as kubectl writes it: "StatefulSet.apps.kruise.io/db".
    pub fn qualified_owner(&self) -> String {
        match self.owner_group.as_str() {
            "" => self.owner.clone(),
            group => self.owner.replacen('/', &format!(".{group}/"), 1),
        }
    }

    /// Whether a claim template of the pod's namespace is for it.
    pub fn is_selected_by(&self, selection: Selection<'_>) -> bool {
        selection.selects(&[&self.owner, &self.parent], &self.labels)
    }

    /// The templates of its namespace that select the pod, the most specific first.
    pub fn templates<'a>(
        &self,
        rows: impl IntoIterator<Item = &'a Arc<ClaimTemplate>>,
    ) -> Vec<&'a Arc<ClaimTemplate>> {
        let own = rows
            .into_iter()
            .filter(|row| self.is_selected_by(row.selection()));
        let mut own: Vec<_> = own.collect();
        own.sort_by_key(|row| {
            let named = row.workload.as_str();
            // Releases up to 0.5.0 matched only the exact spelling, so such a template keeps its pods.
            (
                named.is_empty(),
                named != self.owner,
                row.selector.is_none(),
            )
        });
        own
    }
}

impl List {
    fn workload(&self, namespace: &str, name: &str) -> Option<&WorkloadFact> {
        self.workloads.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// Whether the list has every workload of a kind. The operator does not run without the first two.
    fn has_all(&self, kind: &str) -> bool {
        self.epoch >= FENCED && matches!(kind, "Deployment" | "StatefulSet")
            || self.workload("", &format!("{kind}/")).is_some()
    }

    fn parent_of(&self, namespace: &str, owner: &str, labels: &Labels) -> Option<String> {
        if let Some(set) = owner.strip_prefix("ReplicaSet/") {
            let name = set.strip_suffix(labels.get(ROLLOUT_HASH)?.as_str())?;
            return Some(format!("Rollout/{}", name.strip_suffix('-')?));
        }
        if let Some(known) = self.workload(namespace, owner) {
            return Some(known.owner.clone());
        }
        // The Job's fact is late, or the operator may not read Jobs.
        let guess = format!("CronJob/{}", workload::cron_job_of(owner)?);
        (self.workload(namespace, &guess).is_some() || !self.has_all("CronJob")).then_some(guess)
    }

    /// Gives a pod's new fact its parent, before it replaces the old one.
    pub(super) fn follow_owner(
        &mut self,
        pod: &(Namespace, PodName),
        gone: bool,
        fact: &mut PodFact,
    ) {
        let namespace = pod.0.as_str();
        let job = |fact: &PodFact| {
            let is_job = fact.owner.starts_with("Job/");
            is_job.then(|| (namespace.to_owned(), fact.owner.clone()))
        };
        let before = self.pods.get(pod);
        fact.parent = match before {
            // Kubernetes deletes a Job before its pods.
            Some(before) if before.uid == fact.uid && before.owner == fact.owner => {
                before.parent.clone()
            }
            _ => self
                .parent_of(namespace, &fact.owner, &fact.labels)
                .unwrap_or_default(),
        };
        if let Some(job) = before.and_then(|before| job(before))
            && let Some(pods) = self.job_pods.get_mut(&job)
        {
            pods.remove(pod);
            if pods.is_empty() {
                self.job_pods.remove(&job);
            }
        }
        if let Some(job) = job(fact).filter(|_| !gone) {
            self.job_pods.entry(job).or_default().insert(pod.clone());
        }
    }

    /// Corrects the pods that were reported before their Job.
    pub(super) fn set_parent(&mut self, job: &(String, String), parent: &str) {
        for pod in self.job_pods.get(job).into_iter().flatten() {
            if let Some(fact) = self.pods.get_mut(pod) {
                Arc::make_mut(fact).parent = parent.to_owned();
            }
        }
    }
}

impl Facts {
    /// How many pods a workload ("Deployment/web") is to have; none = no usable facts name it.
    pub fn replicas(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        workload: &str,
    ) -> Option<(u32, FactsVersion)> {
        let (ordinals, version) = self.ordinals(cluster, namespace, workload)?;
        Some((ordinals.end - ordinals.start, version))
    }

    /// The numbers that its pods are to have, if it is a StatefulSet; else as many from 0 on.
    pub fn ordinals(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        workload: &str,
    ) -> Option<(Range<u32>, FactsVersion)> {
        let now_ms = self.now_ms();
        let state = self.state();
        let list = state.clusters.get(cluster)?.usable(now_ms).ok()??;
        let key = (namespace.to_string(), workload::canonical(workload));
        // Kinds without replicas report the largest number.
        let fact = list
            .workloads
            .get(&key)
            .filter(|fact| fact.replicas < u32::MAX)?;
        let end = fact.first_ordinal.saturating_add(fact.replicas);
        Some((fact.first_ordinal..end, list.version()))
    }

    /// The owners of this very pod, as the ledger records them. A mirror pod's Node is no workload.
    pub fn owners(&self, cluster: &ClusterName, pod: &PodIdentity) -> Option<Owners> {
        let fact = self.last_of(cluster, pod)?;
        if fact.owner.is_empty() || fact.owner.starts_with("Node/") {
            None
        } else if fact.parent.is_empty() || !fact.owner_group.is_empty() {
            Owners::new(&fact.qualified_owner()).ok()
        } else {
            Owners::new(&format!("{},{}", fact.parent, fact.owner)).ok()
        }
    }

    /// The [`PodFact::parent`] of a pod that is not reported yet.
    pub fn parent_of(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        owner: &str,
        labels: &Labels,
    ) -> String {
        let parent = self.read_list(cluster, |list| {
            list.parent_of(namespace.as_str(), owner, labels)
        });
        parent.unwrap_or_default()
    }

    /// The age of a complete list whose source is connected; none if it is too old to show that something is missing.
    pub fn current_age_ms(&self, cluster: &ClusterName) -> Option<u64> {
        self.live_age_ms(cluster)
            .filter(|age_ms| *age_ms <= FRESH_MS && !cluster.is_load_test())
    }

    /// What current facts show to be missing: "namespace shop", or else the workload. People who report facts may leave out namespaces.
    pub fn missing_owner(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        name: &str,
    ) -> Option<String> {
        self.current_age_ms(cluster)?;
        let namespace = namespace.as_str();
        self.read_list(cluster, |list| {
            if list.workload(namespace, name).is_some() {
                None
            } else if list.epoch >= FENCED && !list.namespaces.contains_key(namespace) {
                Some(format!("namespace {namespace}"))
            } else {
                list.has_all(workload::split(name).0)
                    .then(|| name.to_owned())
            }
        })
    }

    /// Whether the facts name every workload of this kind.
    pub fn has_all(&self, cluster: &ClusterName, kind: &str) -> bool {
        self.read_list(cluster, |list| Some(list.has_all(kind))) == Some(true)
    }

    /// The cluster's workloads that fit, in no order.
    pub fn workloads(
        &self,
        cluster: &ClusterName,
        fits: impl Fn(&WorkloadFact) -> bool,
    ) -> Vec<WorkloadFact> {
        let all = self.read_list(cluster, |list| Some(list.workloads.clone()));
        let all = all.unwrap_or_default();
        all.values().filter(|one| fits(one)).cloned().collect()
    }

    fn read_list<T>(
        &self,
        cluster: &ClusterName,
        read: impl FnOnce(&List) -> Option<T>,
    ) -> Option<T> {
        let now_ms = self.now_ms();
        let state = self.state();
        read(state.clusters.get(cluster)?.usable(now_ms).ok()??)
    }
}
