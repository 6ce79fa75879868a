//! Indexes the pods and pod templates whose annotations name an address or a claim's key.
//!
//! Each report updates only its own object's entries, so the cost of a report does not depend on
//! the number of other objects.

use super::Facts;
use super::list::List;
use crate::annotations::addresses::AddressList;
use crate::annotations::{self, ADDRESS_ANNOTATION, CLAIM_ANNOTATION, peers};
use crate::pod::{Interners, PodFact, PodTemplate};
use berth_conventions::kind::Kind;
use berth_domain::id::{ClaimName, ClusterName, Namespace, PodName};
use berth_domain::workload::stateful_set_of;
use berth_proto::v1::WorkloadFact;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// An unfinished pod, or a workload's pod template, that names addresses or claim keys.
#[derive(Debug)]
pub struct Namer {
    /// The object's kind and name, such as "Pod/db-0" or "StatefulSet/db".
    pub object: Arc<str>,
    /// The pod. For a workload, this has the labels, annotations and owner that its pods will get.
    pub pod: Arc<PodFact>,
    /// The number of pods that the workload should have. It is 0 for a pod.
    pub replicas: u32,
    pub lists: Vec<NamedList>,
    /// The claim keys, in lower case.
    keys: Vec<String>,
}

/// The addresses in one annotation.
#[derive(Debug)]
pub struct NamedList {
    pub addresses: AddressList,
    /// True if the annotation belongs to another IP address manager, such as Calico.
    pub is_from_peer: bool,
}

/// The objects of one namespace that name addresses. Workloads come before pods.
#[derive(Debug)]
pub struct NamespaceNamers {
    pub cluster: ClusterName,
    pub namespace: Namespace,
    pub namers: Vec<Arc<Namer>>,
}

/// A term under which a [`Namer`] is indexed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Term {
    Address(IpAddr),
    Key(String),
    /// Stands for any address list that covers several pods. Such a list's addresses are not
    /// indexed one by one, because there may be billions.
    List,
}

#[derive(Default)]
struct NamespaceIndex {
    by_object: BTreeMap<Arc<str>, Arc<Namer>>,
    by_term: BTreeSet<(Term, Arc<str>)>,
}

/// The objects of one cluster that name addresses or claim keys.
#[derive(Default)]
pub(super) struct Namers {
    namespaces: BTreeMap<Namespace, NamespaceIndex>,
    /// Counts the changes to the index.
    changes: u64,
}

fn is_annotation(name: &str, known: &str) -> bool {
    name.strip_prefix(known)
        .is_some_and(|suffix| suffix.is_empty() || suffix.starts_with('.'))
}

// === impl Namer ===

impl Namer {
    /// Reads the pod's annotations. Returns `None` if they name no address and no key.
    fn read(object: Arc<str>, pod: Arc<PodFact>, replicas: u32, takes_lists: bool) -> Option<Self> {
        let mut lists = Vec::new();
        let mut keys = Vec::new();
        for (name, value) in &pod.annotations {
            let is_from_peer = peers::is_address_annotation(name);
            if is_annotation(name, CLAIM_ANNOTATION) {
                keys.push(value.to_ascii_lowercase());
            } else if (is_from_peer || is_annotation(name, ADDRESS_ANNOTATION))
                && let Ok(addresses) = AddressList::parse(value)
                && (takes_lists || addresses.pods() == 1)
            {
                lists.push(NamedList {
                    addresses,
                    is_from_peer,
                });
            }
        }
        (!lists.is_empty() || !keys.is_empty()).then_some(Self {
            object,
            pod,
            replicas,
            lists,
            keys,
        })
    }

    pub fn is_pod(&self) -> bool {
        Kind::of(&self.object) == Kind::Pod
    }

    fn terms(&self) -> Vec<Term> {
        let mut terms = Vec::from_iter(self.keys.iter().cloned().map(Term::Key));
        for list in &self.lists {
            if list.addresses.pods() == 1 {
                let addresses = list.addresses.nth(0).into_iter().flatten();
                terms.extend(addresses.map(Term::Address));
            } else {
                terms.push(Term::List);
            }
        }
        terms
    }
}

// === impl NamespaceIndex ===

impl NamespaceIndex {
    fn find(&self, term: Term) -> impl Iterator<Item = &Arc<Namer>> {
        self.by_term
            .range((term.clone(), Arc::<str>::from(""))..)
            .take_while(move |(other, _)| *other == term)
            .filter_map(|(_, object)| self.by_object.get(object))
    }
}

// === impl Namers ===

impl Namers {
    /// Indexes a pod. `pod` is `None` if it was deleted.
    pub(super) fn record_pod(&mut self, key: &(Namespace, PodName), pod: Option<&Arc<PodFact>>) {
        let (namespace, name) = key;
        let pod = pod.filter(|pod| !pod.no_address && !pod.annotations.is_empty());
        if pod.is_none() && !self.namespaces.contains_key(namespace) {
            return;
        }
        let object = Arc::<str>::from(format!("Pod/{name}"));
        let namer = pod.and_then(|pod| {
            let takes_lists = stateful_set_of(name).is_some()
                && (pod.owner.is_empty() || Kind::of(&pod.owner) == Kind::StatefulSet);
            Namer::read(Arc::clone(&object), Arc::clone(pod), 0, takes_lists)
        });
        self.replace(namespace, &object, namer);
    }

    /// Indexes the pod template of a workload or a virtual machine.
    pub(super) fn record_workload(&mut self, workload: &WorkloadFact, interners: &mut Interners) {
        let Ok(namespace) = Namespace::new(&workload.namespace) else {
            return;
        };
        let object = Arc::<str>::from(workload.name.as_str());
        if workload.gone || workload.pod_annotations.is_empty() {
            return self.replace(&namespace, &object, None);
        }
        let pod = PodFact {
            labels: interners.intern_labels(workload.pod_labels.clone()),
            template: Arc::new(PodTemplate {
                annotations: annotations::normalize(workload.pod_annotations.clone()),
                owner: pod_owner(&workload.name),
                ..PodTemplate::default()
            }),
            ..PodFact::default()
        };
        let takes_lists = Kind::of(&workload.name) == Kind::StatefulSet;
        let namer = Namer::read(
            Arc::clone(&object),
            Arc::new(pod),
            workload.replicas,
            takes_lists,
        );
        self.replace(&namespace, &object, namer);
    }

    fn replace(&mut self, namespace: &Namespace, object: &Arc<str>, namer: Option<Namer>) {
        let index = self.namespaces.entry(namespace.clone()).or_default();
        let before = index.by_object.remove(object);
        let is_changed = before.as_ref().map(|before| &before.pod.template)
            != namer.as_ref().map(|namer| &namer.pod.template);
        self.changes += u64::from(is_changed);
        for term in before.iter().flat_map(|before| before.terms()) {
            index.by_term.remove(&(term, Arc::clone(object)));
        }
        if let Some(namer) = namer {
            let terms = namer.terms().into_iter();
            index
                .by_term
                .extend(terms.map(|term| (term, Arc::clone(object))));
            index.by_object.insert(Arc::clone(object), Arc::new(namer));
        } else if index.by_object.is_empty() {
            self.namespaces.remove(namespace);
        }
    }
}

/// Returns the owner that the workload's pods will have. Only the owner's kind is exact, which is
/// enough because rules match owners only by kind.
fn pod_owner(workload: &str) -> String {
    match Kind::split(workload) {
        (Kind::CronJob, name) => format!("Job/{name}"),
        (Kind::Rollout, name) => format!("ReplicaSet/{name}"),
        (Kind::VirtualMachine, name) => format!("VirtualMachineInstance/{name}"),
        _ => workload.to_owned(),
    }
}

// === impl Facts ===

impl Facts {
    /// Returns true if a pod or pod template in the claim's namespace names the claim's key.
    pub fn is_key_named(&self, claim: &ClaimName) -> bool {
        annotations::claim_key(claim).is_some_and(|key| {
            let term = Term::Key(key.to_ascii_lowercase());
            self.ask_index(claim, |index| index.find(term).next().is_some())
        })
    }

    /// Returns true if a pod or pod template in the claim's namespace names one of `addresses`, and
    /// `fits` accepts that object and its list. `fits` runs under the store's lock.
    pub fn is_address_named(
        &self,
        claim: &ClaimName,
        addresses: &[IpAddr],
        fits: impl Fn(&Namer, &AddressList) -> bool,
    ) -> bool {
        self.ask_index(claim, |index| {
            let terms = addresses.iter().copied().map(Term::Address);
            let mut namers = terms.chain([Term::List]).flat_map(|term| index.find(term));
            namers.any(|namer| {
                let mut lists = namer.lists.iter().map(|list| &list.addresses);
                lists.any(|list| {
                    addresses.iter().any(|at| list.position(*at).is_some()) && fits(namer, list)
                })
            })
        })
    }

    fn ask_index(&self, claim: &ClaimName, ask: impl FnOnce(&NamespaceIndex) -> bool) -> bool {
        let read = |list: &List| list.namers.namespaces.get(&claim.namespace).map(ask);
        self.read_list(&claim.cluster, read) == Some(true)
    }

    /// Returns all pods and pod templates that name addresses, in the clusters whose state is
    /// usable. They are sorted by cluster and namespace.
    pub fn namers(&self) -> Vec<NamespaceNamers> {
        let mut found = Vec::new();
        for cluster in self.clusters_with_source() {
            self.read_list(&cluster, |list| {
                for (namespace, index) in &list.namers.namespaces {
                    let all = index.by_object.values();
                    let with_addresses = all.filter(|namer| !namer.lists.is_empty());
                    found.push(NamespaceNamers {
                        cluster: cluster.clone(),
                        namespace: namespace.clone(),
                        namers: with_addresses.cloned().collect(),
                    });
                }
                Some(())
            });
        }
        found.retain(|namespace| !namespace.namers.is_empty());
        for namespace in &mut found {
            namespace.namers.sort_by_key(|namer| namer.is_pod());
        }
        found
    }

    /// Returns a number that changes when an object begins or ceases to name an address.
    pub fn namers_version(&self) -> u64 {
        let state = self.state();
        let lists = state.real_clusters().flat_map(|(_, known)| &known.current);
        lists
            .map(|list| list.synced_at_ms + list.namers.changes)
            .sum()
    }
}
