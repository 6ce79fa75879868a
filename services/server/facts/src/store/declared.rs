//! Tracks Berth's own custom resources in Kubernetes: whether each has been applied to the ledger,
//! and which pods it affects.

use super::list::FACTS_MAX;
use super::{Facts, NamedPod, PodFact};
use crate::annotations::{CLAIM_ANNOTATION, VSWITCH_ANNOTATION};
use berth_conventions::kind::Kind;
use berth_domain::id::{ClaimIdentity, ClaimName, ClusterName, Namespace};
use berth_domain::pod_networking::Labelled;
use berth_domain::row::{Claim, LabelSelector};
use berth_domain::workload::Selection;
use berth_proto::v1::{DeclaredFact, DeclaredState, WorkloadFact};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// A pod that started at most this long before a custom resource was created counts as part of the
/// same installation. This is needed because Helm creates a release's custom resources last, so the
/// release's pods can start earlier.
pub const HEAD_START_MS: u64 = 60_000;

/// One of Berth's custom resources, such as an IPClaim or a VSwitch, as reported by the operator.
#[derive(Clone, Debug)]
pub struct Declared {
    pub kind: Kind,
    /// The object's namespace. Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
    pub fact: DeclaredFact,
    /// The monotonic time at which the object was first reported in its current state.
    pub since_ms: u64,
    /// The object's age at the time `since_ms`.
    pub age_ms: u64,
    /// The workloads and ownerless pods that were created while this object was terminating. They
    /// probably belong to a reinstall, and may still need the object. Each is identified by its
    /// namespace and "KIND/NAME".
    newcomers: BTreeSet<Key>,
    pub is_gone: bool,
    claim: Option<ClaimIdentity>,
    pods: Option<LabelSelector>,
    namespaces: Option<LabelSelector>,
}

/// Identifies a Kubernetes object by its namespace and "KIND/NAME".
type Key = (String, String);

/// Berth's custom resources in one cluster. The few that are pending, refused or terminating are
/// stored separately, because an ADD only has to check those.
#[derive(Default)]
pub(super) struct Objects {
    applied: BTreeMap<Key, Arc<Declared>>,
    /// The objects that are pending, refused or terminating.
    ///
    /// A workload that was created while an object was terminating may still need that object. So a
    /// deleted object stays here for as long as such a workload exists.
    unsettled: BTreeMap<Key, Arc<Declared>>,
}

/// Returns true if `claim` was created by an ADD at about the same time as a custom resource, or
/// later. `created_wall_ms` is the creation time of that resource. The ADD may be up to one minute
/// earlier.
pub fn is_created_with_resource(claim: &Claim, created_wall_ms: u64) -> bool {
    claim.first_add_wall_ms != 0
        && claim.first_add_wall_ms.saturating_add(HEAD_START_MS) >= created_wall_ms
}

/// Returns true if the pod has `annotation` with this `value`, with or without an interface suffix.
fn has_annotation_value(pod: &PodFact, annotation: &str, value: &str) -> bool {
    let mut all = pod.annotations.iter();
    all.any(|(name, actual)| {
        name.starts_with(annotation) && actual.trim().eq_ignore_ascii_case(value)
    })
}

impl Declared {
    fn new(object: WorkloadFact, now_ms: u64) -> Self {
        let fact = object.declared.unwrap_or_default();
        let (kind, name) = Kind::split(&object.name);
        let selector = |text: &Option<String>| LabelSelector::parse(text.as_ref()?).ok();
        let now_wall_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Self {
            kind,
            namespace: object.namespace,
            name: name.to_owned(),
            since_ms: now_ms,
            age_ms: now_wall_ms.saturating_sub(fact.created_wall_ms),
            newcomers: BTreeSet::new(),
            is_gone: false,
            claim: ClaimIdentity::parse(&fact.claim).ok(),
            pods: selector(&fact.pod_selector),
            namespaces: selector(&fact.namespace_selector),
            fact,
        }
    }

    /// Keeps the history of this object when it is reported again. If `before` is the same object
    /// in the same state, copies its timestamps and its list of newly created workloads.
    fn inherit_from(&mut self, before: &Self) {
        if self.fact.state == before.fact.state
            && self.fact.created_wall_ms == before.fact.created_wall_ms
        {
            self.since_ms = before.since_ms;
            self.age_ms = before.age_ms;
            self.newcomers.clone_from(&before.newcomers);
        }
    }

    /// Returns the name of the claim that this object declares, or `None` if the object is not an
    /// IPClaim.
    pub fn claim(&self, cluster: &ClusterName) -> Option<ClaimName> {
        Some(ClaimName {
            cluster: cluster.clone(),
            namespace: Namespace::new(&self.namespace).ok()?,
            identity: self.claim.clone().filter(|_| self.kind == Kind::IPClaim)?,
        })
    }

    /// Returns true if this object can affect the pod's addresses.
    ///
    /// `is_reported` is false if Kubernetes has not reported the pod yet. Its labels and owners are
    /// then unknown, so we assume that they might match.
    pub fn concerns(&self, pod: &NamedPod, is_reported: bool) -> bool {
        if !self.namespace.is_empty() && self.namespace != pod.namespace.as_str() {
            return false;
        }
        let selection = Selection {
            workload: &self.fact.workload,
            selector: self.pods.as_ref(),
        };
        match (&self.kind, &self.claim) {
            (Kind::IPClaim, Some(ClaimIdentity::Pod(name))) => *name == pod.name,
            (Kind::IPClaim, Some(ClaimIdentity::Interface(interface))) => interface.pod == pod.name,
            (Kind::IPClaim, Some(ClaimIdentity::Key(key))) => {
                has_annotation_value(&pod.fact, CLAIM_ANNOTATION, key.as_str())
            }
            (Kind::IPClaim, Some(ClaimIdentity::Egress(_))) => {
                let mut selector = self.pods.iter();
                !is_reported || selector.all(|own| own.mismatch(&*pod.fact).is_none())
            }
            (Kind::IPClaimTemplate, _) if is_reported => pod.fact.is_selected_by(selection),
            (Kind::IPClaimTemplate, _) => selection.may_select(&pod.name),
            (Kind::PodNetworking, _) if self.pods.is_some() || self.namespaces.is_some() => {
                let fits = |selector: &Option<LabelSelector>, labels: &dyn Labelled| {
                    selector
                        .iter()
                        .all(|selector| selector.mismatch(labels).is_none())
                };
                !is_reported
                    || fits(&self.pods, &*pod.fact)
                        && fits(&self.namespaces, &*pod.namespace_labels)
            }
            (Kind::VSwitch, _) => has_annotation_value(&pod.fact, VSWITCH_ANNOTATION, &self.name),
            _ => false,
        }
    }

    /// Returns true if the pod or its workload was created while this object was terminating.
    pub fn is_newcomer(&self, pod: &NamedPod) -> bool {
        let workload = match pod.fact.workload() {
            "" => format!("Pod/{}", pod.name),
            workload => workload.to_owned(),
        };
        self.newcomers
            .contains(&(pod.namespace.to_string(), workload))
    }

    /// Returns a message that explains why this object is not in effect in the ledger, and how to
    /// fix that.
    pub fn describe_problem(&self) -> String {
        let mut object = format!("{}.berth.io {}", self.kind.name().to_lowercase(), self.name);
        if !self.namespace.is_empty() {
            object += &format!(" --namespace {}", self.namespace);
        }
        match self.fact.state() {
            DeclaredState::Refused => format!(
                "{self} is refused: {}. Remove that cause, or run `kubectl edit {object}`",
                self.fact.problem
            ),
            DeclaredState::Terminating => format!(
                "{self} is being deleted, and goes once nothing uses it (see `kubectl describe {object}`). An install cannot stop that: \
                 if you still need it, apply it again when it is gone, for instance with `helm upgrade`"
            ),
            _ => format!(
                "{self} is not applied yet; if this lasts, see `kubectl describe {object}`, and check that berth-operator runs"
            ),
        }
    }
}

impl fmt::Display for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{slash}{}", self.kind, self.namespace, self.name)
    }
}

impl Objects {
    pub(super) fn apply_report(&mut self, object: WorkloadFact, now_ms: u64) {
        let key = (object.namespace.clone(), object.name.clone());
        self.applied.remove(&key);
        let before = self.unsettled.remove(&key);
        if !object.gone && self.applied.len() + self.unsettled.len() < FACTS_MAX {
            let object = Arc::new(Declared::new(object, now_ms));
            match object.fact.state() {
                DeclaredState::Unspecified => None,
                DeclaredState::Applied => self.applied.insert(key.clone(), object),
                _ => self.unsettled.insert(key.clone(), object),
            };
        }
        if let Some(before) = before {
            self.inherit(key, before);
        }
    }

    /// Called when this list replaces the previous one (`before`). Carries over what was known
    /// about the objects that are pending, refused or terminating.
    pub(super) fn inherit_from(&mut self, before: Self) {
        for (key, object) in before.unsettled {
            self.inherit(key, object);
        }
    }

    fn inherit(&mut self, key: Key, mut before: Arc<Declared>) {
        if let Some(object) = self.unsettled.get_mut(&key) {
            Arc::make_mut(object).inherit_from(&before);
        } else if !before.newcomers.is_empty() && !self.applied.contains_key(&key) {
            Arc::make_mut(&mut before).is_gone = true;
            self.unsettled.insert(key, before);
        }
    }

    /// Records that a workload or an ownerless pod was created or deleted. It is recorded on each
    /// custom resource that is terminating at the time.
    ///
    /// This detects a reinstall that will lose such a resource. Helm sees that the terminating
    /// object still exists, and so does not create it again.
    pub(super) fn record_workload_change(&mut self, workload: &Key, is_deleted: bool) {
        self.unsettled.retain(|(namespace, _), object| {
            let is_near = namespace.is_empty() || *namespace == workload.0;
            if is_near && object.fact.state() == DeclaredState::Terminating {
                let object = Arc::make_mut(object);
                if is_deleted {
                    object.newcomers.remove(workload);
                } else if !object.is_gone {
                    object.newcomers.insert(workload.clone());
                }
            }
            !object.is_gone || !object.newcomers.is_empty()
        });
    }

    fn unsettled_in(&self, namespace: &str) -> impl Iterator<Item = &Arc<Declared>> {
        let from = self
            .unsettled
            .range((namespace.to_owned(), String::new())..);
        from.map(|(_, object)| object)
            .take_while(move |object| object.namespace == namespace)
    }
}

impl Facts {
    /// Calls `read` with Berth's custom resources in `cluster`, even if the data is stale.
    /// Otherwise, if the operator crashed, a pod could start before its custom resource has been
    /// applied.
    fn objects<T>(&self, cluster: &ClusterName, read: impl FnOnce(&Objects) -> T) -> Option<T> {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster)?;
        let list = known.usable(now_ms).unwrap_or(known.current.as_ref())?;
        Some(read(&list.declared))
    }

    /// Returns Berth's custom resources that are pending, refused or terminating, and are either in
    /// `namespace` or cluster-scoped.
    pub fn unsettled_in(&self, cluster: &ClusterName, namespace: &Namespace) -> Vec<Arc<Declared>> {
        let found = self.objects(cluster, |objects| {
            let all = objects
                .unsettled_in(namespace.as_str())
                .chain(objects.unsettled_in(""));
            all.filter(|object| !object.is_gone).cloned().collect()
        });
        found.unwrap_or_default()
    }

    /// Returns Berth's custom resources in all namespaces that are pending, refused or terminating.
    /// Also includes deleted ones that a newly created workload may still need.
    pub fn unsettled(&self, cluster: &ClusterName) -> Vec<Arc<Declared>> {
        let found = self.objects(cluster, |objects| {
            objects.unsettled.values().cloned().collect()
        });
        found.unwrap_or_default()
    }

    /// Returns true if the claim comes from an object in Kubernetes. That is the case if an IPClaim
    /// declares it, or if it is a slot of an existing IPClaimTemplate.
    pub fn is_declared(&self, claim: &ClaimName) -> bool {
        let namespace = claim.namespace.as_str();
        let declares = |object: &Declared| match &claim.identity {
            ClaimIdentity::Slot { template, .. } => {
                object.kind == Kind::IPClaimTemplate && object.name == template.as_str()
            }
            identity => object.claim.as_ref() == Some(identity),
        };
        let found = self.objects(&claim.cluster, |objects| {
            let from = objects
                .applied
                .range((namespace.to_owned(), String::new())..);
            let applied = from
                .map(|(_, object)| object)
                .take_while(|object| object.namespace == namespace);
            applied
                .chain(objects.unsettled_in(namespace))
                .any(|object| !object.is_gone && declares(object))
        });
        found == Some(true)
    }

    /// Returns the custom resources that were created after `since_wall_ms`, and have been applied
    /// to the ledger.
    pub fn applied_since(&self, cluster: &ClusterName, since_wall_ms: u64) -> Vec<Arc<Declared>> {
        let found = self.objects(cluster, |objects| {
            let applied = objects.applied.values();
            let recent = applied.filter(|object| object.fact.created_wall_ms > since_wall_ms);
            recent.cloned().collect()
        });
        found.unwrap_or_default()
    }

    /// Returns the custom resource with this kind and name, if it has been applied to the ledger.
    pub fn applied(
        &self,
        cluster: &ClusterName,
        namespace: &str,
        kind: Kind,
        name: &str,
    ) -> Option<Arc<Declared>> {
        let key = (namespace.to_owned(), format!("{kind}/{name}"));
        self.objects(cluster, |objects| objects.applied.get(&key).cloned())?
    }
}
