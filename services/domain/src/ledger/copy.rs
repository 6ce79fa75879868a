//! Builds and loads the copy of the ledger that the operator stores in Kubernetes.
//!
//! The copy has the claims and settings, because the nodes cannot report those after a loss of
//! data. It omits pods, so that starting and stopping pods does not change it.

use super::{Error, Ledger, Record, SnapshotHeader};
use crate::id::{Generation, NodeId, Revision, SessionEpoch};
use crate::planted::{self, Planted};
use crate::row::{
    AddressState, Allocation, Change, Claim, ClaimState, Eni, EniState, NO_NODE, Node, OnEni,
    Policy, Recovery, Session, Work,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Returns true if this change may affect the copy of the claims and settings.
pub(super) fn is_affected_by(change: &Change) -> bool {
    match change {
        Change::Address { after, .. } => matches!(after, Some(AddressState::Held { .. })),
        Change::Allocation { after, .. } => after.as_ref().is_some_and(|row| row.claim.is_some()),
        Change::Tombstone { .. } | Change::Request { .. } => false,
        _ => true,
    }
}

impl Ledger {
    /// Returns true if the copy of the claims and settings may have changed since this revision. A
    /// result of false means that it certainly has not.
    pub fn may_copy_differ_since(&self, revision: Revision) -> bool {
        self.copy_changed_at > revision
    }

    /// Returns the records of the copy of the claims and settings. The header comes first, and
    /// vSwitches come before their addresses.
    pub fn copy(&self) -> Vec<Record> {
        let mut rows = vec![Record::Header(self.header())];
        rows.extend(self.cluster_record());
        let lineage = self
            .recovery()
            .filter(|_| !planted::has(Planted::LineageForgotten));
        rows.extend(lineage.map(|row| Record::Recovery(as_closed(row))));
        rows.extend(self.vswitches().cloned().map(Record::VSwitch));
        rows.extend(self.node_pools().cloned().map(Record::NodePool));
        rows.extend(self.pod_networkings().cloned().map(Record::PodNetworking));
        rows.extend(self.claim_templates().cloned().map(Record::ClaimTemplate));
        rows.extend(self.quotas().cloned().map(Record::Quota));
        rows.extend(self.bgp_peers().cloned().map(Record::BgpPeer));
        rows.extend(self.reporters().values().cloned().map(Record::Reporter));
        rows.extend(self.identities().values().cloned().map(Record::Identity));
        rows.extend(
            self.acknowledgements()
                .values()
                .cloned()
                .map(Record::Acknowledgement),
        );
        rows.extend(self.nodes().map(|row| Record::Node(without_reports(row))));
        rows.extend(
            self.sessions_from(NodeId(0))
                .map(|row| Record::Session(without_progress(row))),
        );
        self.copy_claims(&mut rows);
        rows.extend(self.earmarks.iter().cloned().map(Record::Earmark));
        rows
    }

    /// Appends the records for the claims, their addresses, and the ENIs that carry those
    /// addresses.
    fn copy_claims(&self, rows: &mut Vec<Record>) {
        let mut enis = BTreeMap::new();
        for claim in self.claims() {
            rows.push(Record::Claim(self.without_holder(claim)));
            for &address in &claim.addresses {
                let eni = self.eni_carrying(address);
                let on = eni.as_ref().and_then(|row| {
                    Some(OnEni {
                        node: row.node,
                        eni: row.id.clone()?,
                    })
                });
                let state = AddressState::Held {
                    claim: claim.id,
                    on,
                };
                rows.push(Record::Address {
                    vswitch: claim.vswitch,
                    address,
                    state,
                });
                enis.extend(eni.map(|row| (row.number, row)));
            }
        }
        for eni in enis.into_values() {
            if self.claim_with(eni.primary).is_none() {
                let state = AddressState::Idle {
                    node: eni.node,
                    eni: eni.id.clone(),
                };
                rows.push(Record::Address {
                    vswitch: eni.vswitch,
                    address: eni.primary,
                    state,
                });
            }
            rows.push(Record::Eni(eni));
        }
    }

    /// Returns the ENI that carries a static address, as it should appear in the copy.
    ///
    /// The copy has no cloud jobs. So an ENI that is moving between nodes appears as detached. For
    /// an address that is moving between ENIs, the result is `None`.
    fn eni_carrying(&self, address: IpAddr) -> Option<Arc<Eni>> {
        let row = match self.address_state(address)? {
            AddressState::Bound { key, node, .. } => {
                self.eni_named(node, self.allocation(&key)?.eni.as_ref()?)?
            }
            AddressState::Held { on: Some(on), .. } => self.eni_named(on.node, &on.eni)?,
            AddressState::Reserved { job, .. } | AddressState::Releasing { job, .. } => {
                self.eni(self.job(job).filter(|job| job.work == Work::MoveEni)?.eni)?
            }
            _ => return None,
        };
        if matches!(row.state, EniState::InUse | EniState::Kept) {
            return Some(row.clone());
        }
        let instance = self.node(row.node).map(|node| node.identity.clone());
        let last_instance = instance.or(row.last_instance.clone());
        Some(Arc::new(Eni {
            node: NO_NODE,
            state: EniState::Kept,
            vlan: None,
            last_instance,
            ..(**row).clone()
        }))
    }

    /// Returns the claim without the fields that change when its pod restarts, so that restarts do
    /// not change the copy.
    fn without_holder(&self, claim: &Claim) -> Arc<Claim> {
        let mut row = claim.clone();
        if claim.had_a_holder() {
            row.life_cycle_mut().bound_at_ms = 0;
        }
        if let Some(life_cycle) = &mut row.life_cycle {
            Arc::make_mut(life_cycle).last_uid = None;
        }
        let release_at_ms = match &claim.state {
            ClaimState::Held { release_at_ms, .. } => *release_at_ms,
            ClaimState::Bound { key, .. } => {
                row.record_holder(self.allocation(key), self.version());
                None
            }
        };
        row.state = ClaimState::Held {
            since_ms: 0,
            settled_at_ms: 0,
            release_at_ms,
        };
        row.generation = Generation(claim.id.revision().0);
        row.migration = None;
        row.handover = 0;
        Arc::new(row)
    }

    /// Builds a ledger from a copy of the claims and settings. Claims that were in use are treated
    /// as if their pod had ended when the copy was made.
    pub fn from_copy(records: impl IntoIterator<Item = Record>) -> Result<Self, Error> {
        let mut records = records.into_iter().peekable();
        let Some(Record::Header(header)) = records.peek().cloned() else {
            return Err(Error::Header);
        };
        Self::from_records(records.map(|mut record| {
            if let Record::Claim(row) = &mut record {
                reset_claim_from_copy(Arc::make_mut(row), &header);
            }
            record
        }))
    }

    /// Returns true if both ledgers descend from the same installation, even through restores.
    pub fn is_related_to(&self, other: &Self) -> bool {
        let own = self.position();
        let other = other.position();
        own.first_cluster == other.first_cluster && own.founded_wall_ms == other.founded_wall_ms
    }

    /// Returns true if this copy has changes that the `other` ledger lacks.
    ///
    /// Comparing revisions is not enough. If `other` comes from a deposed leader, it can have a
    /// higher revision but still end at an earlier time.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        let has_forked = self.cluster == other.cluster
            && self.chain != other.chain
            && self.ledger_time_ms > other.ledger_time_ms;
        self.is_related_to(other) && (self.revision > other.revision || has_forked)
    }

    /// Adds the pods and withheld addresses of an older ledger to this copy, as far as they still
    /// fit. The copy has no pods, and machines without an agent cannot report theirs. So the older
    /// ledger is the only source for them.
    pub fn with_pods_of(mut self, older: &Self) -> Self {
        for record in older.records() {
            match &record {
                Record::Allocation(row) if self.can_hold_allocation(row) => self.install_pod(row),
                Record::Address {
                    address,
                    state: AddressState::Foreign | AddressState::Free { .. },
                    vswitch,
                } if self.is_unused(*address)
                    && self
                        .vswitch(*vswitch)
                        .is_some_and(|row| row.contains(*address)) =>
                {
                    self.install(Change::of_record(record).as_slice());
                }
                _ => {}
            }
        }
        self.revision = self.revision.max(older.revision);
        self.ledger_time_ms = self.ledger_time_ms.max(older.ledger_time_ms);
        self
    }

    fn is_unused(&self, address: IpAddr) -> bool {
        self.address_state(address).is_none()
            && self
                .vswitch_containing(address)
                .is_some_and(|row| !row.excludes(address))
    }

    /// Returns true if an allocation from an older ledger still fits into this copy. Always false
    /// for a pod on an ENI, because the copy lacks most ENIs. Such pods are reported by their
    /// node's agent instead.
    fn can_hold_allocation(&self, pod: &Allocation) -> bool {
        let has_addresses = match pod.claim {
            Some(id) => self.claim(id).is_some_and(|claim| {
                claim.addresses == pod.addresses
                    && claim.name.admits(&pod.key, &pod.pod, self.version())
            }),
            None => pod.addresses.iter().all(|at| self.is_unused(*at)),
        };
        has_addresses
            && !pod.is_standby
            && self
                .vswitch(pod.vswitch)
                .is_some_and(|row| pod.addresses.iter().all(|at| row.contains(*at)))
            && self.node(pod.node).is_some_and(|node| node.pool.is_none())
            && self
                .last_session(pod.node)
                .is_none_or(|session| session.boot == pod.boot || self.is_displaced(pod))
    }

    fn install_pod(&mut self, pod: &Arc<Allocation>) {
        self.install_bound(pod);
        if let Some(claim) = pod.claim.and_then(|id| self.claim(id)) {
            let state = ClaimState::Bound {
                key: pod.key.clone(),
                generation: pod.generation,
                node: pod.node,
            };
            let row = Claim {
                state,
                generation: pod.generation,
                ..(**claim).clone()
            };
            self.claims.set(row.id, Some(Arc::new(row)));
        }
    }
}

fn as_closed(row: &Recovery) -> Arc<Recovery> {
    Arc::new(Recovery {
        waiting: BTreeSet::new(),
        closed: Some(row.began),
        ..row.clone()
    })
}

fn without_reports(node: &Node) -> Arc<Node> {
    let mut row = node.clone();
    row.fences.tunnelled.clear();
    Arc::new(row)
}

/// Returns the session as it is stored in the copy, without the fields that change in normal
/// operation. Those fields are not needed, because a recovery ends every session. The row still
/// shows that the node has an agent, and whether that agent can block static addresses.
fn without_progress(session: &Session) -> Arc<Session> {
    Arc::new(Session {
        epoch: SessionEpoch(session.node.0),
        fenced: Revision(0),
        expired: None,
        ended_boots: Vec::new(),
        long_lease: None,
        ..session.clone()
    })
}

fn reset_claim_from_copy(claim: &mut Claim, header: &SnapshotHeader) {
    // Raise the claim's generation to the copy's revision, to show that the claim was still current
    // then. Otherwise it could be mistaken for outdated, and be deleted because of an old sandbox's
    // report or a newer claim template.
    if claim.was_ever_used() {
        claim.generation = Generation(header.revision.0);
    }
    let now_ms = header.ledger_time_ms;
    let due_ms = match claim.policy {
        Policy::Ttl { ttl_ms } if claim.had_a_holder() => Some(now_ms.saturating_add(ttl_ms)),
        _ => None,
    };
    if let ClaimState::Held { release_at_ms, .. } = claim.state {
        claim.state = ClaimState::Held {
            since_ms: now_ms,
            settled_at_ms: now_ms,
            release_at_ms: release_at_ms.or(due_ms),
        };
    }
}
