//! Resolves the workloads that own pods, looks up their replica counts, and determines whether a
//! workload or namespace has been deleted.

use super::list::List;
use super::{FRESH_MS, Facts, OPERATOR_EPOCH_MIN, PodFact};
use crate::annotations;
use crate::pod::Interners;
use crate::pod::PodTemplate;
use berth_conventions::kind::Kind;
use berth_domain::command::FactsVersion;
use berth_domain::id::{ClusterName, Namespace, Owners, PodIdentity, PodName};
use berth_domain::pod_networking::Labelled;
use berth_domain::row::ClaimTemplate;
use berth_domain::workload::{self, Selection};
use berth_policy::PodLabels;
use berth_proto::v1;
use berthd_replica::failure::Failure;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

/// The label that Argo Rollouts sets on each pod. The name of the pod's ReplicaSet ends with this
/// label's value.
const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";

/// The state of a workload such as a Deployment or a Job, as reported from Kubernetes.
#[derive(Clone, Debug, Default)]
pub struct Workload {
    pub namespace: String,
    /// The workload's kind and name, such as "StatefulSet/web".
    pub name: String,
    /// The workload that created this one, such as a Job's "CronJob/export". Empty if there is
    /// none.
    pub owner: String,
    /// The desired number of pods, or `u32::MAX` if this kind of workload has no replica count.
    pub replicas: u32,
    /// The ordinal of a StatefulSet's first pod.
    pub first_ordinal: u32,
    /// True if the workload is a Deployment with the strategy Recreate.
    pub recreates: bool,
    /// The labels of the workload's pod template.
    pub pod_labels: Arc<PodLabels>,
    /// The annotations of the workload's pod template that Berth reads. Empty if the workload will
    /// start no pod that needs an address, as with a finished Job.
    pub pod_annotations: HashMap<String, String>,
    /// Berth's pod annotations that are on the workload itself, but not in its pod template.
    pub misplaced_annotations: HashMap<String, String>,
}

impl Workload {
    pub(super) fn from_report(report: v1::WorkloadFact, interners: &mut Interners) -> Self {
        Self {
            namespace: report.namespace,
            name: report.name,
            owner: report.owner,
            replicas: report.replicas,
            first_ordinal: report.first_ordinal,
            recreates: report.recreates,
            pod_labels: interners.intern_labels(report.pod_labels),
            pod_annotations: report.pod_annotations,
            misplaced_annotations: report.misplaced_annotations,
        }
    }
}

/// A selector is matched against the labels of the workload's pod template.
impl Labelled for Workload {
    fn label(&self, key: &str) -> Option<&str> {
        self.pod_labels.get(key).map(String::as_str)
    }
}

impl PodFact {
    /// Returns the pod's top-level owner, or an empty string if the pod has no owner.
    pub fn workload(&self) -> &str {
        if self.parent.is_empty() {
            &self.owner
        } else {
            &self.parent
        }
    }

    /// Returns the pod's owner, with the API group added if it is a custom resource. The format is
    /// the one that kubectl uses, such as "StatefulSet.apps.kruise.io/db".
    pub fn qualified_owner(&self) -> String {
        match self.owner_group.as_str() {
            "" => self.owner.clone(),
            group => self.owner.replacen('/', &format!(".{group}/"), 1),
        }
    }

    /// Returns true if a claim template's `selection` matches this pod's owners and labels. The
    /// template must be in the pod's namespace.
    pub fn is_selected_by(&self, selection: Selection<'_>) -> bool {
        selection.selects(&[&self.owner, &self.parent], self)
    }

    /// Returns the claim templates in `rows` that select this pod, with the most specific first.
    /// `rows` must be the templates of the pod's namespace.
    pub fn templates<'a>(
        &self,
        rows: impl IntoIterator<Item = &'a Arc<ClaimTemplate>>,
    ) -> Vec<&'a Arc<ClaimTemplate>> {
        let mut own: Vec<_> = rows
            .into_iter()
            .filter(|row| self.is_selected_by(row.selection()))
            .collect();
        own.sort_by_key(|row| {
            let named = row.workload.as_str();
            // Prefer a template that names the pod's owner with exactly the same spelling. Releases
            // up to 0.5.0 accepted only that spelling. With this preference, pods keep their
            // template after an upgrade.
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
    fn workload(&self, namespace: &str, name: &str) -> Option<&Arc<Workload>> {
        self.workloads.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// Returns true if this list contains every workload of `kind`. A list from an operator always
    /// contains all Deployments and StatefulSets, because the operator cannot run without
    /// permission to read them.
    fn has_all(&self, kind: &Kind) -> bool {
        self.epoch >= OPERATOR_EPOCH_MIN && matches!(kind, Kind::Deployment | Kind::StatefulSet)
            || self.workload("", &format!("{kind}/")).is_some()
    }

    fn parent_of(&self, namespace: &str, owner: &str, labels: &PodLabels) -> Option<String> {
        if let (Kind::ReplicaSet, set) = Kind::split(owner) {
            let name = set.strip_suffix(labels.get(ROLLOUT_HASH)?.as_str())?;
            return Some(format!("Rollout/{}", name.strip_suffix('-')?));
        }
        if let Some(known) = self.workload(namespace, owner) {
            return Some(known.owner.clone());
        }
        // The Job has not been reported yet, or the operator is not allowed to read Jobs. Guess the
        // CronJob from the Job's name.
        let guess = format!("CronJob/{}", workload::cron_job_of(owner)?);
        (self.workload(namespace, &guess).is_some() || !self.has_all(&Kind::CronJob))
            .then_some(guess)
    }

    /// Returns the owner of the pod's owner, or an empty string if there is none. This method reads
    /// the pod's previous state, so call it before storing the new report `pod`.
    pub(super) fn resolve_parent(
        &self,
        key: &(Namespace, PodName),
        pod: &v1::PodFact,
        labels: &PodLabels,
    ) -> String {
        match self.pods.get(key) {
            // Keep the parent that is already known. It may be impossible to look up again, because
            // Kubernetes deletes a Job before its pods.
            Some(before) if before.uid == pod.uid && before.owner == pod.owner => {
                before.parent.clone()
            }
            _ => self
                .parent_of(key.0.as_str(), &pod.owner, labels)
                .unwrap_or_default(),
        }
    }

    /// Updates the index that maps each Job to its pods. This method reads the pod's previous
    /// state, so call it before storing `fact`.
    pub(super) fn index_job_pod(&mut self, pod: &(Namespace, PodName), gone: bool, fact: &PodFact) {
        let job = |fact: &PodFact| {
            let is_job = Kind::of(&fact.owner) == Kind::Job;
            is_job.then(|| (pod.0.to_string(), fact.owner.clone()))
        };
        if let Some(job) = self.pods.get(pod).and_then(|before| job(before))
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

    /// Sets the parent (the Job's owner) on all pods of `job`. This corrects pods that were
    /// reported before their Job.
    pub(super) fn set_parent(
        &mut self,
        job: &(String, String),
        parent: &str,
        interners: &mut Interners,
    ) -> Result<(), Failure> {
        let keys = self.job_pods.get(job).into_iter().flatten();
        let outdated: Vec<_> = keys
            .filter_map(|key| self.pods.get_key_value(key))
            .filter(|(_, fact)| fact.parent != parent)
            .map(|(key, fact)| (key.clone(), PodFact::clone(fact)))
            .collect();
        for (key, mut fact) in outdated {
            fact.template = interners.templates.intern(PodTemplate {
                parent: parent.to_owned(),
                ..PodTemplate::clone(&fact.template)
            });
            self.store_pod(key, false, Arc::new(fact))?;
        }
        Ok(())
    }
}

impl Facts {
    /// Returns the desired number of replicas of a workload such as "Deployment/web". Returns
    /// `None` if the workload is unknown or the cluster's reported state is not usable.
    pub fn replicas(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        workload: &str,
    ) -> Option<(u32, FactsVersion)> {
        let (ordinals, version) = self.ordinals(cluster, namespace, workload)?;
        Some((ordinals.end - ordinals.start, version))
    }

    /// Returns the range of ordinals that a StatefulSet's pods should have. For other workloads,
    /// the range starts at 0 and has one number per replica.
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
        // Skip workload kinds that have no replica count. They are reported with `u32::MAX`
        // replicas.
        let fact = list
            .workloads
            .get(&key)
            .filter(|fact| fact.replicas < u32::MAX)?;
        let end = fact.first_ordinal.saturating_add(fact.replicas);
        Some((fact.first_ordinal..end, list.version()))
    }

    /// Returns the owners of the pod with exactly this UID, in the form that the ledger stores.
    /// Returns `None` for a mirror pod, whose owner is a Node rather than a workload.
    pub fn owners(&self, cluster: &ClusterName, pod: &PodIdentity) -> Option<Owners> {
        let fact = self.last_known_pod(cluster, pod)?;
        if fact.owner.is_empty() || Kind::of(&fact.owner) == Kind::Node {
            None
        } else if fact.parent.is_empty() || !fact.owner_group.is_empty() {
            Owners::new(&fact.qualified_owner()).ok()
        } else {
            Owners::new(&format!("{},{}", fact.parent, fact.owner)).ok()
        }
    }

    /// Computes [`PodTemplate::parent`] (the owner of the pod's owner) for a pod that has not been
    /// reported yet.
    pub fn parent_of(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        owner: &str,
        labels: &PodLabels,
    ) -> String {
        let parent = self.read_list(cluster, |list| {
            list.parent_of(namespace.as_str(), owner, labels)
        });
        parent.unwrap_or_default()
    }

    /// Returns the age of the cluster's reported state, if the reporter is connected and has sent
    /// its full list. Returns `None` if the state is too old to prove that an object does not
    /// exist.
    pub fn current_age_ms(&self, cluster: &ClusterName) -> Option<u64> {
        self.live_age_ms(cluster)
            .filter(|age_ms| *age_ms <= FRESH_MS && !cluster.is_load_test())
    }

    /// Checks whether the workload `name` has been deleted, according to up-to-date Kubernetes
    /// state. If so, returns the name of what is missing. That is the workload's namespace (as
    /// "namespace shop") if that is gone too, and otherwise the workload itself.
    ///
    /// Only an operator's list can prove that a namespace is gone, because manual reports may omit
    /// namespaces.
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
            } else if list.epoch >= OPERATOR_EPOCH_MIN && !list.namespaces.contains_key(namespace) {
                Some(format!("namespace {namespace}"))
            } else {
                list.has_all(&Kind::of(name)).then(|| name.to_owned())
            }
        })
    }

    /// Returns true if the cluster's reported state includes every workload of this `kind`.
    pub fn has_all(&self, cluster: &ClusterName, kind: &Kind) -> bool {
        self.read_list(cluster, |list| Some(list.has_all(kind))) == Some(true)
    }

    /// Returns the cluster's workloads for which `fits` returns true, in no particular order.
    pub fn workloads(
        &self,
        cluster: &ClusterName,
        fits: impl Fn(&Workload) -> bool,
    ) -> Vec<Workload> {
        let all = self
            .read_list(cluster, |list| Some(list.workloads.clone()))
            .unwrap_or_default();
        all.values()
            .filter(|workload| fits(workload))
            .map(|workload| Workload::clone(workload))
            .collect()
    }

    /// Returns the annotations that Berth reads in a workload's current pod template, with their
    /// spelling normalized. Returns `None` if the workload is unknown.
    pub fn template_annotations(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        workload: &str,
    ) -> Option<BTreeMap<String, String>> {
        let found = self.read_list(cluster, |list| {
            list.workload(namespace.as_str(), workload).cloned()
        })?;
        Some(annotations::normalize(found.pod_annotations.clone()))
    }

    pub(super) fn read_list<T>(
        &self,
        cluster: &ClusterName,
        read: impl FnOnce(&List) -> Option<T>,
    ) -> Option<T> {
        let now_ms = self.now_ms();
        let state = self.state();
        read(state.clusters.get(cluster)?.usable(now_ms).ok()??)
    }
}
