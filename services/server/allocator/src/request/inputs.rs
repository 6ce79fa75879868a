//! What a request is computed from: a pod, one of its interfaces, and rows.

use super::slots::last_slot;
use crate::term::LedgerView;
use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, ClaimIdentity, ClaimName, ClusterName, Namespace, PodName};
use berth_domain::pod_networking::resolve;
use berth_domain::row::{Allocation, Claim, ClaimState, ClaimTemplate, PodNetworking, VSwitch};
use berth_domain::workload::stateful_set_of;
use berthd_facts::annotations::{self, Link, Said, peers};
use berthd_facts::{Facts, NamedPod, PodFact};
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Pod {
    pub named: NamedPod,
    /// Whether its labels and its namespace's are known. Without them no rule applies.
    pub has_labels: bool,
    /// The number of its StatefulSet's first pod; none = unknown.
    pub first_ordinal: Option<u32>,
}

pub struct Interface<'a> {
    pub link: Link<'a>,
    /// Whether its network honours other address managers' annotations.
    pub peer_annotations: bool,
    /// The existing claim with the pod's name that is for this interface.
    pub own_claim: Option<&'a Arc<Claim>>,
    pub placement: &'a dyn Placement,
}

/// Decides whether an interface gets a static address that names no interface: a key's, a template's, or an annotated one.
pub trait Placement {
    /// `vswitch` is the address', if that is known. `annotated` is the vSwitch that an annotation names for this very interface.
    /// `has_it` tells an interface that has the address already.
    fn fit(
        &self,
        vswitch: Option<&VSwitch>,
        annotated: Option<&str>,
        has_it: &dyn Fn(&Allocation) -> bool,
    ) -> Fit;
}

/// The best fit comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    Yes,
    /// The interface's network does not use the vSwitch, but no other interface will take the address.
    LastResort,
    No,
}

/// The placement for callers that do not know the pod's other interfaces: this one takes everything.
pub struct Unplaced;

/// The rows that a request depends on. The ledger and the leader's view of it both have them.
pub trait Rows {
    fn vswitch_rows(&self) -> impl Iterator<Item = &Arc<VSwitch>>;
    fn vswitch_with(&self, address: IpAddr) -> Option<&Arc<VSwitch>>;
    fn rules(&self) -> impl Iterator<Item = &Arc<PodNetworking>>;
    fn templates(&self) -> impl Iterator<Item = &Arc<ClaimTemplate>>;
    fn claim_row(&self, name: &ClaimName) -> Option<&Arc<Claim>>;
    /// The claim that has an address.
    fn claim_with(&self, address: IpAddr) -> Option<&Arc<Claim>>;
    /// The keys of the namespace's claims: at least those that differ from this name's only in letter case.
    fn keys_near(&self, name: &ClaimName) -> impl Iterator<Item = &str>;
    /// The allocation of a claim's holder.
    fn holder_row(&self, key: &AttachmentKey) -> Option<&Allocation>;

    /// The pod that has a claim, or else the one that it is named after or remembers.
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
    /// A pod as the facts report it.
    pub fn reported(named: NamedPod, facts: &Facts) -> Self {
        let mut pod = Self {
            named,
            has_labels: true,
            first_ordinal: None,
        };
        // Only an annotation can need the ordinal, and most pods have none.
        if !pod.named.fact.annotations.is_empty()
            && let Some((set, _)) = pod.stateful_set()
        {
            let ordinals = facts.ordinals(&pod.named.cluster, &pod.named.namespace, &set);
            pod.first_ordinal = ordinals.map(|(all, _)| all.start);
        }
        pod
    }

    /// A reported pod, for a caller that has only the pod's own fact.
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

    /// Counts ordinals from 0 if the facts lack the StatefulSet, as an ADD does once it has waited for them.
    pub fn or_counted_from_zero(mut self) -> Self {
        self.first_ordinal.get_or_insert(0);
        self
    }

    /// The pod's StatefulSet and its number there, if it can have one.
    pub(crate) fn stateful_set(&self) -> Option<(String, u32)> {
        let owner = &self.named.fact.owner;
        stateful_set_of(&self.named.name)
            .filter(|_| owner.is_empty() || owner.starts_with("StatefulSet/"))
    }

    /// The PodNetworking that applies.
    pub fn rule(&self, rows: &impl Rows) -> Option<Arc<PodNetworking>> {
        // A rule for all pods would send a load test's to real vSwitches.
        if !self.has_labels || self.named.cluster.is_load_test() {
            return None;
        }
        let id = resolve(rows.rules().map(|rule| &**rule), self.named.subject())
            .applies?
            .id;
        rows.rules().find(|rule| rule.id == id).cloned()
    }

    /// The claim templates that select the pod, the most specific first.
    pub fn templates<'a>(&self, rows: &'a impl Rows) -> Vec<&'a Arc<ClaimTemplate>> {
        let pod = &self.named;
        // Unknown labels would pass a selector that only excludes.
        if !self.has_labels && pod.fact.owner.is_empty() && pod.fact.labels.is_empty() {
            return Vec::new();
        }
        let near = || {
            rows.templates().filter(|row| {
                row.name.namespace == pod.namespace && row.name.cluster == pod.cluster
            })
        };
        let mut selecting = pod.fact.templates(near());
        // Velero restores pods without their owner, which adopts them only later.
        if selecting.is_empty() && pod.fact.owner.is_empty() {
            selecting.extend(near().filter(|row| {
                row.selection()
                    .selects(&[row.workload.as_str()], &pod.fact.labels)
                    && last_slot(row, &pod.name, rows).is_some()
            }));
        }
        selecting
    }

    /// The name of a claim in the pod's namespace.
    pub fn claim_name(&self, identity: ClaimIdentity) -> ClaimName {
        ClaimName {
            cluster: self.named.cluster.clone(),
            namespace: self.named.namespace.clone(),
            identity,
        }
    }
}

impl<'a> Interface<'a> {
    /// An interface of which only the names are known.
    pub fn named(link: Link<'a>) -> Self {
        Self {
            link,
            peer_annotations: false,
            own_claim: None,
            placement: &Unplaced,
        }
    }

    /// Berth's annotation for this interface, else a peer's.
    pub(crate) fn said(&self, fact: &PodFact, known: &str) -> Option<Said> {
        if fact.annotations.is_empty() {
            return None;
        }
        let of_peers = || peers::of_interface(&fact.annotations, known, self.link, &fact.owner);
        annotations::of_interface(&fact.annotations, known, self.link)
            .or_else(|| self.peer_annotations.then(of_peers)?)
    }

    /// The pod network's interface, in a network of unknown name.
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
