//! Holdings, and how the ledger's rows and their changes are read as such.

use super::Period;
use crate::failure::Failure;
use crate::history::lookup::find_first;
use crate::history::{Corrections, Subject};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::event::EventGroup;
use berth_domain::id::*;
use berth_domain::row::{Allocation, Change, Claim, ClaimState};
use berth_store::history::{HistoryReader, Query};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// One address, unless it is a reservation.
    pub range: AddressRange,
    pub holder: Holder,
    pub from_wall_ms: u64,
    /// The beginning is not known, and `from_wall_ms` is that of the history.
    pub began_earlier: bool,
    pub end: Option<Arc<End>>,
    /// From its earliest beginning to its latest end. It is longer than the holding only where a clock was wrong.
    pub possible: Period,
    /// The event that began it; 0 = it is not known.
    from_revision: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    Pod(Arc<Allocation>, Option<Arc<Claim>>),
    /// While no pod has its addresses.
    Claim(Arc<Claim>),
    Reservation {
        vswitch: VSwitchId,
        owner: Reason,
    },
    Node(NodeId),
}

/// The event that ended a holding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    pub revision: Revision,
    pub wall_ms: u64,
    pub cause: &'static str,
    pub reason: Reason,
    pub principal: Principal,
}

/// An address' holder before and after an event.
#[derive(Debug, Default)]
pub(super) struct Handover {
    pub before: Option<Holder>,
    pub after: Option<Holder>,
}

impl End {
    pub(super) fn of(group: &EventGroup) -> Arc<Self> {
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
    /// As far as the holder's row tells.
    pub(super) fn new(address: IpAddr, holder: Holder, oldest_wall_ms: u64) -> Self {
        Self {
            range: single(address),
            from_wall_ms: holder.bound_wall_ms().unwrap_or(oldest_wall_ms),
            began_earlier: holder.bound_wall_ms().is_none(),
            from_revision: holder.bound_revision(),
            holder,
            end: None,
            possible: Period::ALWAYS,
        }
    }

    /// Adds the events that began and ended it.
    pub(super) fn set_events(&mut self, began: Option<&End>, end: Option<Arc<End>>) {
        if let Some(began) = began {
            self.begin_at(began.wall_ms);
            self.from_revision = began.revision;
        }
        self.end = end;
    }

    pub(super) fn begin_at(&mut self, wall_ms: u64) {
        self.began_earlier = false;
        self.from_wall_ms = wall_ms;
    }

    /// Replaces its events' stored times with the likely ones.
    pub(super) fn correct(&mut self, corrections: &Corrections) {
        let began = corrections.estimate(self.from_revision, self.from_wall_ms);
        self.from_wall_ms = began.likely_ms;
        if let Some(end) = &mut self.end {
            let ended = corrections.estimate(end.revision, end.wall_ms);
            if ended.likely_ms != end.wall_ms {
                Arc::make_mut(end).wall_ms = ended.likely_ms;
            }
            self.possible.until_wall_ms = ended.latest_ms;
            // A node's clock dates a pod that got a lent address.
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
    /// The pod or claim that has an address now.
    pub(super) fn of(ledger: &Ledger, address: IpAddr) -> Option<Self> {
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

    /// Cluster, namespace and pod; empty where it has none.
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

    /// The pod's owners, or those of a claim's last pod.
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

    /// A row changes without changing hands, for example by a repeated ADD or a new policy.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Pod(one, _), Self::Pod(other, _)) => {
                one.key.container == other.key.container
                    && one.bound_wall_ms == other.bound_wall_ms
                    && one.pod == other.pod
                    && one.node == other.node
            }
            (Self::Claim(one), Self::Claim(other)) => one.id == other.id && one.name == other.name,
            _ => self == other,
        }
    }

    /// The claim whose events say when the holding began, if the row does not. Under a claim that is not one pod's,
    /// a sandbox may have been bound as a migration's standby, and got the address later.
    pub(super) fn dated_by(&self) -> Option<&ClaimName> {
        self.claim()
            .filter(|name| self.allocation().is_none() || name.pod().is_none())
    }

    /// The event that gave it the address which it had at a revision. None if that is not needed, or not kept.
    pub(super) fn beginning(
        &self,
        store: &HistoryReader,
        address: IpAddr,
        last_revision: u64,
    ) -> Result<Option<EventGroup>, Failure> {
        let Some(claim) = self.dated_by() else {
            return Ok(None);
        };
        let bounds = Query {
            last_revision,
            ..Query::default()
        };
        find_first(store, &Subject::Claim(claim.clone()), bounds, |group| {
            let after = handovers(group).remove(&address).and_then(|one| one.after);
            after.is_some_and(|after| after.is_same(self))
        })
    }
}

/// The addresses that pods and claims got or lost by an event.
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
                let one = all.entry(address.to_canonical()).or_default();
                // One event may change a row twice.
                if one.after.take_if(|after| after.is_same(&holder)).is_none() {
                    one.before.get_or_insert_with(|| holder.clone());
                }
            }
        }
        for address in after.iter().flat_map(Holder::addresses) {
            let one = all.entry(address.to_canonical()).or_default();
            one.after.clone_from(&after);
        }
    }
    all.retain(|_, one| one.is_change());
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
