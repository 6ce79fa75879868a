//! The inputs from which an address request is computed: a pod, one of its interfaces, and the
//! ledger's rows.

use super::slots::last_slot;
use crate::term::LedgerView;
use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, ClaimIdentity, ClaimName, ClusterName, Namespace, PodName};
use berth_domain::pod_networking::resolve;
use berth_domain::row::{Allocation, Claim, ClaimState, ClaimTemplate, PodNetworking, VSwitch};
use berth_domain::workload::{WorkloadKind, stateful_set_of};
use berthd_facts::annotations::{self, InterfaceAnnotation, Link, peers};
use berthd_facts::{Facts, NamedPod, PodFact};
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Pod {
    pub named: NamedPod,
    /// True if the labels of the pod and its namespace are known. Without them, no PodNetworking
    /// rule applies.
    pub has_labels: bool,
    /// The ordinal of the first pod in the pod's StatefulSet, or `None` if that is unknown.
    pub first_ordinal: Option<u32>,
}

pub struct Interface<'a> {
    pub link: Link<'a>,
    /// True if the interface's network honours the annotations of other IPAM plugins.
    pub peer_annotations: bool,
    /// The existing claim that is named after the pod and belongs to this interface, if any.
    pub own_claim: Option<&'a Arc<Claim>>,
    pub placement: &'a dyn Placement,
}

/// Decides whether an interface gets a static address that is not tied to a particular interface.
/// Such an address comes from a claim key, a claim template or an annotation.
pub trait Placement {
    /// Returns how well this interface suits the static address.
    ///
    /// - `vswitch` is the address's vSwitch, if known.
    /// - `annotated` is the vSwitch that an annotation names for this specific interface.
    /// - `has_it` returns true for an allocation that already has the address.
    fn fit(
        &self,
        vswitch: Option<&VSwitch>,
        annotated: Option<&str>,
        has_it: &dyn Fn(&Allocation) -> bool,
    ) -> Fit;
}

/// How well an interface suits a static address. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    Yes,
    /// The interface's network does not use the vSwitch, but no other interface will take the
    /// address.
    LastResort,
    No,
}

/// A [`Placement`] that accepts every static address for the interface. It is for callers that know
/// nothing about the pod's other interfaces.
pub struct Unplaced;

/// Read access to the rows that an address request depends on. Both the ledger and the leader's
/// view of it implement this.
pub trait Rows {
    fn vswitch_rows(&self) -> impl Iterator<Item = &Arc<VSwitch>>;
    fn vswitch_with(&self, address: IpAddr) -> Option<&Arc<VSwitch>>;
    fn rules(&self) -> impl Iterator<Item = &Arc<PodNetworking>>;
    fn templates(&self) -> impl Iterator<Item = &Arc<ClaimTemplate>>;
    fn claim_row(&self, name: &ClaimName) -> Option<&Arc<Claim>>;
    /// Returns the claim that has this address, if any.
    fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>>;
    /// Returns claim keys that may be similar to the key in `name`, from the same namespace. The
    /// result includes at least every key that differs from it only in letter case.
    fn keys_near(&self, name: &ClaimName) -> impl Iterator<Item = &str>;
    /// Returns the allocation of the pod interface `key`, which must currently hold a claim.
    fn holder_row(&self, key: &AttachmentKey) -> Option<&Allocation>;

    /// Returns the name of the pod that holds the claim. If no pod holds it, returns the pod that
    /// the claim is named after. Failing that, returns the last pod that the claim has recorded.
    fn last_pod<'a>(&'a self, claim: &'a Claim) -> Option<&'a PodName> {
        match &claim.state {
            ClaimState::Bound { key, .. } => Some(&self.holder_row(key)?.pod.name),
            ClaimState::Held { .. } => claim
                .name
                .pod()
                .or_else(|| claim.life_cycle.as_ref()?.last_pod.as_ref()),
        }
    }
}

impl Pod {
    /// Creates a `Pod` from the Kubernetes state that the operator has reported.
    pub fn reported(named: NamedPod, facts: &Facts) -> Self {
        let mut pod = Self {
            named,
            has_labels: true,
            first_ordinal: None,
        };
        // Look up the StatefulSet only if the pod has annotations. Only an annotation can need the
        // ordinal, and most pods have none.
        if !pod.named.fact.annotations.is_empty()
            && let Some((set, _)) = pod.stateful_set()
        {
            let ordinals = facts.ordinals(&pod.named.cluster, &pod.named.namespace, &set);
            pod.first_ordinal = ordinals.map(|(all, _)| all.start);
        }
        pod
    }

    /// Creates a `Pod` from the pod's own reported state, and looks up its namespace's labels in
    /// `facts`.
    pub fn with_fact(
        cluster: &ClusterName,
        namespace: &Namespace,
        name: &PodName,
        fact: Arc<PodFact>,
        facts: &Facts,
    ) -> Self {
        let named = NamedPod {
            cluster: cluster.clone(),
            namespace: namespace.clone(),
            name: name.clone(),
            fact,
            namespace_labels: Arc::new(facts.namespace(cluster, namespace).0),
        };
        Self::reported(named, facts)
    }

    /// Assumes that ordinals start at 0 if the pod's StatefulSet has not been reported. An ADD does
    /// this once it has waited long enough for the report.
    pub fn or_counted_from_zero(mut self) -> Self {
        self.first_ordinal.get_or_insert(0);
        self
    }

    /// Returns the pod's StatefulSet and its ordinal, as derived from its name. Returns `None` if
    /// the name has no ordinal, or the pod has another kind of owner.
    pub(crate) fn stateful_set(&self) -> Option<(String, u32)> {
        let owner = &self.named.fact.owner;
        stateful_set_of(&self.named.name).filter(|_| {
            owner.is_empty() || WorkloadKind::of(owner) == Some(WorkloadKind::StatefulSet)
        })
    }

    /// Returns the PodNetworking rule that applies to the pod, if any.
    pub fn rule(&self, rows: &impl Rows) -> Option<Arc<PodNetworking>> {
        // No rule applies if the pod's labels are unknown, or if the pod belongs to a load test.
        // Otherwise a rule that selects all pods would give a load test's pods addresses from real
        // vSwitches.
        if !self.has_labels || self.named.cluster.is_load_test() {
            return None;
        }
        let id = resolve(rows.rules().map(|rule| &**rule), self.named.subject())
            .applies?
            .id;
        rows.rules().find(|rule| rule.id == id).cloned()
    }

    /// Returns the claim templates that select the pod, with the most specific first.
    pub fn templates<'a>(&self, rows: &'a impl Rows) -> Vec<&'a Arc<ClaimTemplate>> {
        let pod = &self.named;
        // Select nothing if the pod's labels are unknown. Empty labels would wrongly match a
        // selector that has only exclusions.
        if !self.has_labels && pod.fact.owner.is_empty() && pod.fact.labels.is_empty() {
            return Vec::new();
        }
        let near = || {
            rows.templates().filter(|row| {
                row.name.namespace == pod.namespace && row.name.cluster == pod.cluster
            })
        };
        let mut selecting = pod.fact.templates(near());
        // If the pod has no owner, also accept templates in which a pod with the same name once had
        // a slot. Velero restores pods without their owner reference, and the owner adopts them
        // only later.
        if selecting.is_empty() && pod.fact.owner.is_empty() {
            selecting.extend(near().filter(|row| {
                row.selection()
                    .selects(&[row.workload.as_str()], &*pod.fact)
                    && last_slot(row, &pod.name, rows).is_some()
            }));
        }
        selecting
    }

    /// Returns the full name of the claim with this identity in the pod's namespace.
    pub fn claim_name(&self, identity: ClaimIdentity) -> ClaimName {
        ClaimName {
            cluster: self.named.cluster.clone(),
            namespace: self.named.namespace.clone(),
            identity,
        }
    }
}

impl<'a> Interface<'a> {
    /// Creates an interface of which only the interface name and network name are known.
    pub fn named(link: Link<'a>) -> Self {
        Self {
            link,
            peer_annotations: false,
            own_claim: None,
            placement: &Unplaced,
        }
    }

    /// Returns the value of the Berth annotation named `known` for this interface. If it is not
    /// set, this falls back to the equivalent annotation of another IPAM plugin. The fallback
    /// applies only if the network honours such annotations.
    pub(crate) fn annotation(&self, fact: &PodFact, known: &str) -> Option<InterfaceAnnotation> {
        if fact.annotations.is_empty() {
            return None;
        }
        let of_peers =
            || peers::find_for_interface(&fact.annotations, known, self.link, &fact.owner);
        annotations::find_for_interface(&fact.annotations, known, self.link)
            .or_else(|| self.peer_annotations.then(of_peers)?)
    }

    /// Creates the pod's `eth0` interface in the cluster network, for callers that do not have the
    /// network's name.
    pub fn eth0(pod: &Pod, rows: &'a impl Rows) -> Self {
        let own = pod.claim_name(ClaimIdentity::Pod(pod.named.name.clone()));
        Self {
            own_claim: rows.claim_row(&own),
            ..Self::named(Link::ETH0)
        }
    }
}

impl Placement for Unplaced {
    fn fit(&self, _: Option<&VSwitch>, _: Option<&str>, _: &dyn Fn(&Allocation) -> bool) -> Fit {
        Fit::Yes
    }
}

impl Rows for Ledger {
    fn vswitch_rows(&self) -> impl Iterator<Item = &Arc<VSwitch>> {
        self.vswitches()
    }

    fn vswitch_with(&self, address: IpAddr) -> Option<&Arc<VSwitch>> {
        self.vswitch_containing(address)
    }

    fn rules(&self) -> impl Iterator<Item = &Arc<PodNetworking>> {
        self.pod_networkings()
    }

    fn templates(&self) -> impl Iterator<Item = &Arc<ClaimTemplate>> {
        self.claim_templates()
    }

    fn claim_row(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.claim_named(name)
    }

    fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>> {
        self.claim_with(address)
    }

    fn holder_row(&self, key: &AttachmentKey) -> Option<&Allocation> {
        self.allocation(key).map(|row| &**row)
    }

    fn keys_near(&self, name: &ClaimName) -> impl Iterator<Item = &str> {
        let claims = self.claims_of(&name.cluster, &name.namespace);
        claims.filter_map(|claim| annotations::claim_key(&claim.name))
    }
}

impl Rows for LedgerView {
    fn vswitch_rows(&self) -> impl Iterator<Item = &Arc<VSwitch>> {
        self.vswitches()
    }

    fn vswitch_with(&self, address: IpAddr) -> Option<&Arc<VSwitch>> {
        self.vswitch_of(address)
    }

    fn rules(&self) -> impl Iterator<Item = &Arc<PodNetworking>> {
        self.pod_networkings()
    }

    fn templates(&self) -> impl Iterator<Item = &Arc<ClaimTemplate>> {
        self.claim_templates()
    }

    fn claim_row(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.claim(name)
    }

    fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>> {
        self.claim_with(address)
    }

    fn holder_row(&self, key: &AttachmentKey) -> Option<&Allocation> {
        self.static_sandbox(key)
    }

    fn keys_near(&self, name: &ClaimName) -> impl Iterator<Item = &str> {
        self.keys_like(name)
    }
}
