//! Indexes all reports of addresses in use by address, and tracks which addresses the next audit
//! round must compare with the ledger.

mod pod;

pub(super) use pod::Pod;

use super::reports::{Kind, PodKey, Sighting};
use crate::pod::PodFact;
use berth_domain::id::{ClaimName, NodeName};
use berth_domain::row::VSwitch;
use pod::ByKey;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

/// The maximum number of audit rounds that it takes to compare all addresses in `Index::unsettled`
/// with the ledger. There is one round per second.
///
/// This also limits the delay after the audit has missed a ledger revision, because all addresses
/// are then added to `unsettled`. Suppose that the missed revision released an address that is
/// still in use. The audit notices that long before the address can be assigned again.
const SWEEP_ROUNDS: usize = 10;
/// Each audit round compares the next slice of the addresses in `Index::unsettled` with the ledger.
/// This is the minimum size of that slice. If the set is smaller, every round compares all of it.
const SWEEP_MIN: usize = 2_000;
/// The most reported addresses that are stored per node. An incomplete report adds to the previous
/// one, so the list could otherwise grow without limit. The limit is higher than what an agent can
/// send in one report.
const NODE_SIGHTINGS_MAX: usize = 8_192;

/// All reports of addresses in use, from nodes and from Kubernetes, indexed by address.
#[derive(Debug, Default)]
pub(super) struct Index {
    uses: BTreeMap<IpAddr, Vec<Use>>,
    scans: Scans,
    pods: BTreeSet<ByKey>,
    due: BTreeSet<IpAddr>,
    /// The addresses that the audit compares with the ledger periodically. For these addresses, a
    /// mismatch can appear or disappear without any event that would trigger a new comparison.
    unsettled: BTreeSet<IpAddr>,
    swept_to: Option<IpAddr>,
}

/// Maps each node to the addresses that it has reported as in use, sorted by address and sandbox.
#[derive(Debug, Default)]
pub(super) struct Scans(BTreeMap<NodeName, Vec<Arc<OnNode>>>);

#[derive(Debug)]
pub(super) struct OnNode {
    pub node: NodeName,
    pub sighting: Sighting,
}

/// The origin of a report that an address is in use: a node's scan, a pod's status, or a pod's
/// Multus annotation.
#[derive(Clone, Debug)]
pub(super) enum Source {
    Node(Arc<OnNode>),
    Status(Arc<Pod>),
    Annotation(Arc<Pod>),
}

/// One report that an address is in use, together with the results of comparing it with the ledger.
#[derive(Debug)]
pub(super) struct Use {
    pub source: Source,
    /// True if the ledger has recorded this use of the address at some point. If the ledger no
    /// longer does, the report may simply be older than the pod's DEL.
    pub was_recorded: bool,
    pub differs_since_ms: Option<u64>,
    /// Whether the ledger most recently assigned the address to the pod in this report. `None` if
    /// the address has not been assigned since this report arrived.
    pub is_last_holder: Option<bool>,
    pub credibility: Credibility,
}

/// How much the audit trusts a report that an address is in use. Reports from nodes are always
/// `Believed`. Only reports from Kubernetes can have a lower level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Credibility {
    Believed,
    /// Kubernetes reports the use, but the agent on the pod's node has not confirmed it. No other
    /// pod may get the address, but the use is not reported as a duplicate address.
    Doubted,
    /// The report comes from a pod annotation, and the pod's namespace is not allowed to get that
    /// address.
    Barred,
    /// A later scan of the node shows that no sandbox has the address.
    Refuted,
}

impl Scans {
    pub fn has_sandbox_with(&self, node: &NodeName, address: IpAddr) -> bool {
        let all = self.0.get(node).map_or(&[][..], Vec::as_slice);
        let first = all.partition_point(|on_node| on_node.sighting.address < address);
        all[first..]
            .iter()
            .take_while(|on_node| on_node.sighting.address == address)
            .any(|on_node| !matches!(on_node.sighting.kind, Kind::Host | Kind::Lease))
    }
}

impl Source {
    pub fn node(&self) -> &NodeName {
        match self {
            Self::Node(on_node) => &on_node.node,
            Self::Status(pod) | Self::Annotation(pod) => &pod.node,
        }
    }

    pub fn sighting(&self) -> Option<&Sighting> {
        match self {
            Self::Node(on_node) => Some(&on_node.sighting),
            _ => None,
        }
    }

    pub fn kind(&self) -> Option<Kind> {
        Some(self.sighting()?.kind)
    }

    pub fn pod(&self) -> Option<&Pod> {
        match self {
            Self::Node(_) => None,
            Self::Status(pod) | Self::Annotation(pod) => Some(pod),
        }
    }

    pub(crate) fn is_annotation(&self) -> bool {
        matches!(self, Self::Annotation(_))
    }

    pub(crate) fn is_host(&self) -> bool {
        self.kind() == Some(Kind::Host)
    }

    /// Returns the annotated pod if this report comes from a pod annotation, and `None` otherwise.
    pub(crate) fn annotated_pod(&self) -> Option<&PodKey> {
        Some(&self.pod().filter(|_| self.is_annotation())?.key)
    }

    /// Returns true if this report comes from the status of the pod that `claim` is for.
    ///
    /// Only the status is trusted, because the kubelet writes it. Users can write annotations, and
    /// a forged annotation must not let a claim take another pod's address.
    pub(crate) fn is_pod_of(&self, claim: &ClaimName) -> bool {
        matches!(self, Self::Status(pod)
            if claim.pod() == Some(&pod.key.name) && claim.namespace == pod.key.namespace && claim.cluster == pod.key.cluster)
    }

    /// Returns true if both reports are about the same user of the address: the same sandbox on the
    /// same node, or the same pod in Kubernetes.
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Node(this), Self::Node(other)) => {
                this.node == other.node && this.sighting.sandbox == other.sighting.sandbox
            }
            _ => self.pod().map(|pod| &pod.key) == other.pod().map(|pod| &pod.key),
        }
    }
}

impl Index {
    pub fn is_empty(&self) -> bool {
        self.uses.is_empty() && self.due.is_empty()
    }

    /// Returns the reports of everything that may be using `address`, as of the last round. Two
    /// kinds of report are left out: those that a node's scan has disproved, and annotations with
    /// an address that their namespace may not use.
    pub fn users(&self, address: IpAddr) -> impl Iterator<Item = &Source> {
        let uses = self.uses.get(&address).into_iter().flatten();
        uses.filter(|usage| {
            matches!(
                usage.credibility,
                Credibility::Believed | Credibility::Doubted
            )
        })
        .map(|usage| &usage.source)
    }

    pub fn is_last_holder(&self, address: IpAddr, key: &PodKey) -> bool {
        let mut uses = self.uses.get(&address).into_iter().flatten();
        uses.any(|usage| {
            usage.is_last_holder == Some(true)
                && usage.source.pod().is_some_and(|pod| pod.key == *key)
        })
    }

    /// Returns the reports for `address`, together with the nodes' scans against which they are
    /// checked.
    pub(crate) fn uses_mut(&mut self, address: IpAddr) -> (&mut [Use], &Scans) {
        let uses = self.uses.get_mut(&address);
        (uses.map_or(&mut [], Vec::as_mut_slice), &self.scans)
    }

    /// Replaces the addresses that `node` has reported, but keeps the earlier entries for which
    /// `should_keep` returns true. An unchanged entry costs only a comparison.
    pub fn set_node(
        &mut self,
        node: NodeName,
        mut sightings: Vec<Sighting>,
        should_keep: impl Fn(&Sighting) -> bool,
    ) {
        let sort_key = |sighting: &Sighting| (sighting.address, sighting.sandbox);
        let before = self.scans.0.remove(&node).unwrap_or_default();
        sightings.extend(
            before
                .iter()
                .map(|on_node| &on_node.sighting)
                .filter(|earlier| should_keep(earlier))
                .cloned(),
        );
        sightings.truncate(NODE_SIGHTINGS_MAX);
        sightings.sort_by_key(sort_key);
        sightings.dedup_by_key(|sighting| sort_key(sighting));
        let mut before = before.into_iter().peekable();
        let mut after = Vec::with_capacity(sightings.len());
        let mut ended = Vec::new();
        for sighting in sightings {
            while let Some(gone) =
                before.next_if(|on_node| sort_key(&on_node.sighting) < sort_key(&sighting))
            {
                ended.push(gone);
            }
            let earlier =
                before.next_if(|on_node| sort_key(&on_node.sighting) == sort_key(&sighting));
            after.push(
                earlier
                    .filter(|on_node| on_node.sighting == sighting)
                    .unwrap_or_else(|| {
                        let new = Arc::new(OnNode {
                            node: node.clone(),
                            sighting,
                        });
                        self.put(new.sighting.address, Source::Node(Arc::clone(&new)));
                        new
                    }),
            );
        }
        // Remove the old entries only after adding the new ones. A new entry may describe the same
        // user as an old one, and must then inherit what the audit knows about that user.
        for gone in ended.into_iter().chain(before) {
            self.remove(gone.sighting.address, &Source::Node(gone));
        }
        if !after.is_empty() {
            self.scans.0.insert(node, after);
        }
    }

    pub fn set_pod(&mut self, key: PodKey, fact: Option<Arc<PodFact>>) {
        let known = self.pods.get(&key).map(|ByKey(pod)| Arc::as_ptr(&pod.fact));
        if known == fact.as_ref().map(Arc::as_ptr) {
            return;
        }
        let before = self.pods.take(&key).map(|ByKey(pod)| pod.sources());
        let pod = fact.and_then(|fact| Pod::new(key, fact)).map(Arc::new);
        let after = pod.as_ref().map(Pod::sources).unwrap_or_default();
        for (address, source) in before.unwrap_or_default() {
            if !after
                .iter()
                .any(|(kept, new)| *kept == address && new.node() == source.node())
            {
                self.remove(address, &source);
            }
        }
        after
            .into_iter()
            .for_each(|(address, source)| self.put(address, source));
        self.pods.extend(pod.map(ByKey));
    }

    pub(crate) fn retain_pods(&mut self, exists: impl Fn(&PodKey) -> bool) {
        let gone: Vec<PodKey> = self
            .pods
            .iter()
            .map(|ByKey(pod)| &pod.key)
            .filter(|key| !exists(key))
            .cloned()
            .collect();
        gone.into_iter().for_each(|key| self.set_pod(key, None));
    }

    /// Schedules `address` to be compared with the ledger in the next round.
    pub(crate) fn schedule_comparison(&mut self, address: IpAddr) {
        self.due.insert(address);
    }

    /// Schedules a comparison of `address` if a node or Kubernetes has reported it as in use.
    pub(crate) fn schedule_comparison_if_reported(&mut self, address: IpAddr) {
        if self.uses.contains_key(&address) {
            self.schedule_comparison(address);
        }
    }

    /// Records whether the periodic comparison with the ledger may skip `address`. An address that
    /// neither a node nor Kubernetes reports as in use is always skipped.
    pub(crate) fn set_settled(&mut self, address: IpAddr, is_settled: bool) {
        if is_settled || !self.uses.contains_key(&address) {
            self.unsettled.remove(&address);
        } else {
            self.unsettled.insert(address);
        }
    }

    /// Makes the periodic sweep compare every address at least once more.
    pub(crate) fn unsettle_all(&mut self) {
        self.unsettled = self.uses.keys().copied().collect();
    }

    pub(crate) fn schedule_vswitch_comparison(&mut self, vswitch: &VSwitch) {
        for subnet in vswitch.subnets() {
            let inside = self
                .uses
                .range(subnet.cidr.network()..=subnet.cidr.broadcast());
            self.due.extend(inside.map(|(address, _)| *address));
        }
    }

    /// Returns the addresses to compare in this round: those that were marked, plus the next slice
    /// of the periodic sweep over the unsettled addresses.
    pub fn take_due(&mut self) -> Vec<IpAddr> {
        let count = (self.uses.len() / SWEEP_ROUNDS + 1).max(SWEEP_MIN);
        let from = self.swept_to.map_or(Bound::Unbounded, Bound::Excluded);
        let part = self.unsettled.range((from, Bound::Unbounded)).take(count);
        let mut due: Vec<IpAddr> = part.copied().collect();
        self.swept_to = due.last().copied().filter(|_| due.len() == count);
        due.extend(std::mem::take(&mut self.due));
        due.sort();
        due.dedup();
        due
    }

    fn put(&mut self, address: IpAddr, source: Source) {
        let uses = self.uses.entry(address).or_default();
        let was_recorded = matches!(source.kind(), Some(Kind::Assigned | Kind::Released));
        // If the node itself has the address, match the reports by node name, not by network
        // namespace ID. The ID under which the host's namespace is reported differs for each pod's
        // link.
        let is_same_host =
            |known: &Source| known.is_host() && source.is_host() && known.node() == source.node();
        match uses
            .iter_mut()
            .find(|usage| usage.source.is_same(&source) || is_same_host(&usage.source))
        {
            Some(known) => {
                known.source = source;
                known.was_recorded |= was_recorded;
            }
            None => {
                // Nearly every address has only one or two reports, so reserve no spare capacity.
                uses.reserve_exact(1);
                uses.push(Use {
                    source,
                    was_recorded,
                    differs_since_ms: None,
                    is_last_holder: None,
                    credibility: Credibility::Believed,
                });
            }
        }
        self.schedule_comparison(address);
    }

    fn remove(&mut self, address: IpAddr, source: &Source) {
        if let Some(uses) = self.uses.get_mut(&address) {
            uses.retain(|usage| !usage.source.is_same(source));
            if uses.is_empty() {
                self.uses.remove(&address);
            }
        }
        self.schedule_comparison(address);
    }
}
