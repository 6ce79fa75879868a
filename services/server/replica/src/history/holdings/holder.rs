//! The types that describe who held an address and when, and how they are derived from ledger rows
//! and history events.

use super::Period;
use crate::failure::Failure;
use crate::history::lookup::find_first;
use crate::history::{Corrections, Subject};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::id::*;
use berth_domain::row::{Allocation, Change, Claim, ClaimState};
use berth_store::history::{HistoryReader, Query};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// A period during which a pod, claim, node or reservation held an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The addresses held. This is a single address, except for a reservation.
    pub range: AddressRange,
    pub holder: Holder,
    pub from_wall_ms: u64,
    /// True if it is unknown since when the address was held. `from_wall_ms` is then the time of
    /// the oldest event in the history.
    pub is_start_unknown: bool,
    pub end: Option<Arc<End>>,
    /// The period during which the address may have been held, from the earliest possible start to
    /// the latest possible end. It differs from the recorded start and end only if a clock was
    /// wrong.
    pub possible: Period,
    /// The revision of the event that gave the address to this holder, or 0 if it is unknown.
    from_revision: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    Pod(Arc<Allocation>, Option<Arc<Claim>>),
    /// A claim (a reservation of static addresses) that keeps its addresses while no pod uses them.
    Claim(Arc<Claim>),
    Reservation {
        vswitch: VSwitchId,
        owner: Reason,
    },
    Node(NodeId),
}

/// The history event with which a holder lost its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    pub revision: Revision,
    pub wall_ms: u64,
    pub cause: CommandKind,
    pub reason: Reason,
    pub principal: Principal,
}

/// The pod or claim that held an address before an event, and the one that holds it afterwards.
#[derive(Debug, Default)]
pub(super) struct Handover {
    pub before: Option<Holder>,
    pub after: Option<Holder>,
}

impl End {
    pub(super) fn from_group(group: &EventGroup) -> Arc<Self> {
        Arc::new(Self {
            revision: group.revision,
            wall_ms: group.wall_time_ms,
            cause: group.cause,
            reason: group.reason.clone(),
            principal: group.principal.clone(),
        })
    }
}

impl Holding {
    /// Creates a record that `holder` holds `address`, with no end time. For a pod, the start time
    /// is taken from its allocation. For other holders, the start is not known yet, and
    /// `oldest_wall_ms` is used.
    pub(super) fn new(address: IpAddr, holder: Holder, oldest_wall_ms: u64) -> Self {
        Self {
            range: single(address),
            from_wall_ms: holder.bound_wall_ms().unwrap_or(oldest_wall_ms),
            is_start_unknown: holder.bound_wall_ms().is_none(),
            from_revision: holder.bound_revision(),
            holder,
            end: None,
            possible: Period::ALWAYS,
        }
    }

    /// Sets the start and end times from the events with which the holder got the address and lost
    /// it.
    pub(super) fn set_events(&mut self, began: Option<&End>, end: Option<Arc<End>>) {
        if let Some(began) = began {
            self.begin_at(began.wall_ms);
            self.from_revision = began.revision;
        }
        self.end = end;
    }

    pub(super) fn begin_at(&mut self, wall_ms: u64) {
        self.is_start_unknown = false;
        self.from_wall_ms = wall_ms;
    }

    /// Replaces the holding's start and end times with estimates that account for known clock
    /// errors.
    pub(super) fn correct(&mut self, corrections: &Corrections) {
        let began = corrections.estimate(self.from_revision, self.from_wall_ms);
        self.from_wall_ms = began.likely_ms;
        if let Some(end) = &mut self.end {
            let ended = corrections.estimate(end.revision, end.wall_ms);
            if ended.likely_ms != end.wall_ms {
                Arc::make_mut(end).wall_ms = ended.likely_ms;
            }
            self.possible.until_wall_ms = ended.latest_ms;
            // Make sure that the start is not after the end. A node can assign an address while the
            // servers have no leader. The start time then comes from the node's clock, which may
            // differ from the servers' clocks.
            self.from_wall_ms = self.from_wall_ms.min(ended.likely_ms);
        }
        self.possible.from_wall_ms = began.earliest_ms.min(self.from_wall_ms);
    }
}

pub(super) fn single(address: IpAddr) -> AddressRange {
    AddressRange {
        first: address,
        last: address,
    }
}

impl Holder {
    /// Returns the pod or claim that currently holds `address` in the ledger.
    pub(super) fn current(ledger: &Ledger, address: IpAddr) -> Option<Self> {
        let Some(row) = ledger.holder(address) else {
            return Self::held(ledger.claim_with(address)?);
        };
        let claim = row.claim.and_then(|id| ledger.claim(id));
        Some(Self::Pod(Arc::clone(row), claim.cloned()))
    }

    fn held(row: &Arc<Claim>) -> Option<Self> {
        matches!(row.state, ClaimState::Held { .. }).then(|| Self::Claim(Arc::clone(row)))
    }

    pub fn allocation(&self) -> Option<&Allocation> {
        match self {
            Self::Pod(row, _) => Some(row),
            _ => None,
        }
    }

    pub fn claim(&self) -> Option<&ClaimName> {
        match self {
            Self::Pod(_, Some(claim)) | Self::Claim(claim) => Some(&claim.name),
            _ => None,
        }
    }

    pub fn node(&self) -> Option<NodeId> {
        match self {
            Self::Node(id) => Some(*id),
            _ => self.allocation().map(|row| row.node),
        }
    }

    pub fn vswitch(&self) -> Option<VSwitchId> {
        match self {
            Self::Pod(row, _) => Some(row.vswitch),
            Self::Claim(row) => Some(row.vswitch),
            Self::Reservation { vswitch, .. } => Some(*vswitch),
            Self::Node(_) => None,
        }
    }

    /// Returns the holder's cluster, namespace and pod name. A name that the holder does not have
    /// is empty.
    pub fn names(&self) -> [&str; 3] {
        match self {
            Self::Pod(row, _) => [
                row.key.cluster.as_str(),
                row.pod.namespace.as_str(),
                row.pod.name.as_str(),
            ],
            Self::Claim(row) => [
                row.name.cluster.as_str(),
                row.name.namespace.as_str(),
                row.name.pod().map_or("", |pod| pod.as_str()),
            ],
            _ => [""; 3],
        }
    }

    /// Returns the Kubernetes owners of the pod. If the holder is a claim, returns the owners of
    /// the last pod that used the claim.
    pub fn owners(&self) -> Option<&Owners> {
        match self {
            Self::Pod(row, _) => row.owners.as_ref(),
            Self::Claim(row) => row.owners(),
            _ => None,
        }
    }

    pub(super) fn bound_wall_ms(&self) -> Option<u64> {
        self.allocation().map(|row| row.bound_wall_ms)
    }

    fn bound_revision(&self) -> Revision {
        Revision(self.allocation().map_or(0, |row| row.generation.0))
    }

    pub fn addresses(&self) -> &[IpAddr] {
        match self {
            Self::Pod(row, _) => &row.addresses,
            Self::Claim(row) => &row.addresses,
            _ => &[],
        }
    }

    /// Returns true if both values describe the same holder. Their ledger rows may still differ.
    /// For example, a repeated ADD or a new policy changes a row without changing who holds the
    /// address.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Pod(this, _), Self::Pod(other, _)) => {
                this.key.container == other.key.container
                    && this.bound_wall_ms == other.bound_wall_ms
                    && this.pod == other.pod
                    && this.node == other.node
            }
            (Self::Claim(this), Self::Claim(other)) => {
                this.id == other.id && this.name == other.name
            }
            _ => self == other,
        }
    }

    /// Returns the claim whose events must be read to find out when this holder got its address.
    /// Returns `None` if the holder's ledger row already has that time.
    ///
    /// The events are needed in two cases:
    /// - The holder is a claim that no pod uses.
    /// - The holder is a pod whose claim is not tied to one pod name. Such a pod may have started
    ///   as the standby in a migration, and received the address later.
    pub(super) fn claim_with_start_event(&self) -> Option<&ClaimName> {
        self.claim()
            .filter(|name| self.allocation().is_none() || name.pod().is_none())
    }

    /// Finds the event that gave `address` to this holder, searching back from `last_revision`.
    /// Returns `None` if the holder's row already has the start time, or if the event is no longer
    /// stored.
    pub(super) fn find_start_event(
        &self,
        store: &HistoryReader,
        address: IpAddr,
        last_revision: u64,
    ) -> Result<Option<EventGroup>, Failure> {
        let Some(claim) = self.claim_with_start_event() else {
            return Ok(None);
        };
        let bounds = Query {
            last_revision,
            ..Query::default()
        };
        find_first(store, &Subject::Claim(claim.clone()), bounds, |group| {
            let after = handovers(group)
                .remove(&address)
                .and_then(|handover| handover.after);
            after.is_some_and(|after| after.is_same(self))
        })
    }
}

/// Returns the addresses that got a different holder (pod or claim) in this revision's events. Each
/// is returned with its old and its new holder.
pub(super) fn handovers(group: &EventGroup) -> BTreeMap<IpAddr, Handover> {
    let claim = |wanted: ClaimId| {
        group.changes.iter().find_map(|change| match change {
            Change::Claim { id, before, after } if *id == wanted => {
                before.as_ref().or(after.as_ref()).cloned()
            }
            _ => None,
        })
    };
    let pod = |side: &Option<Arc<Allocation>>| {
        let row = side.as_ref().filter(|row| !row.is_standby)?;
        Some(Holder::Pod(Arc::clone(row), row.claim.and_then(claim)))
    };
    let mut all = BTreeMap::<IpAddr, Handover>::new();
    for change in &group.changes {
        let [before, after] = match change {
            Change::Allocation { before, after, .. } => [before, after].map(pod),
            Change::Claim { before, after, .. } => {
                [before, after].map(|side| Holder::held(side.as_ref()?))
            }
            _ => continue,
        };
        if let Some(holder) = before {
            for address in holder.addresses() {
                let handover = all.entry(address.to_canonical()).or_default();
                // One revision may change the same row twice. If an earlier change in this revision
                // set this holder, it was only an intermediate state. Do not record it as the old
                // holder.
                if handover
                    .after
                    .take_if(|after| after.is_same(&holder))
                    .is_none()
                {
                    handover.before.get_or_insert_with(|| holder.clone());
                }
            }
        }
        for address in after.iter().flat_map(Holder::addresses) {
            let handover = all.entry(address.to_canonical()).or_default();
            handover.after.clone_from(&after);
        }
    }
    all.retain(|_, handover| handover.is_change());
    all
}

impl Handover {
    pub(super) fn is_change(&self) -> bool {
        match (&self.before, &self.after) {
            (Some(before), Some(after)) => !before.is_same(after),
            (before, after) => before.is_some() || after.is_some(),
        }
    }
}
