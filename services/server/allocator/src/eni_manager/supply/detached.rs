//! Plans the cloud jobs for detached ENIs. These ENIs store ("park") static addresses that no pod
//! is using, so that no other cloud resource can take them. This code does no I/O.
//!
//! The detached ENIs of one vSwitch are modelled as a node without an instance, so that the nodes'
//! [`Planner`] can be reused.

mod inventory;

use super::{Action, CREATES_MAX, Intent, Inventory, Planner};
use crate::eni_model::{AddressKind, Need, Step};
use crate::term::{CloudErrors, Flaw, Scope};
use berth_domain::Ledger;
use berth_domain::address::Family;
use berth_domain::choose::all_free;
use berth_domain::command::Plan;
use berth_domain::id::{ClaimId, VSwitchId};
use berth_domain::row::{Claim, EniKind, NO_NODE};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// A shared detached ENI stores the addresses of many claims, but uses up one extra address as its
/// primary. It is created only if the vSwitch has at least this many free addresses. Otherwise the
/// free addresses are saved for pods and claims, and each claim gets its own ENI.
const SPARE_ADDRESSES_MIN: usize = 16;
/// A primary address that Berth chooses may turn out to be used by a resource that the cloud does
/// not list. After each such conflict, the search for a primary address skips this many more free
/// addresses.
const CONFLICT_STRIDE: usize = 37;
/// The maximum number of claims per vSwitch that one plan handles.
const CLAIMS_MAX: usize = 512;

/// The inputs for planning detached ENIs that do not come from the ledger. The router supplies
/// them.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    /// The claims whose addresses are on no ENI, and should now be stored on a detached one.
    pub due: Vec<ClaimId>,
    /// The vSwitches in which some claim's address is on no ENI. Empty detached ENIs in these
    /// vSwitches are kept, because they may be needed for that address.
    pub vswitches: BTreeSet<VSwitchId>,
    pub errors: CloudErrors,
    /// The current monotonic time, in ms.
    pub now_ms: u64,
    /// The current ledger time. It is passed in because the ledger's own clock only advances with
    /// each log entry.
    pub ledger_ms: u64,
}

impl Demand {
    fn is_paused(&self, scope: Scope) -> bool {
        self.errors.pause_of(scope, self.now_ms).is_some()
    }

    fn wants(&self, address: IpAddr) -> bool {
        self.errors.is_wanted(address)
    }
}

pub(crate) fn plan(ledger: &Ledger, demand: &Demand) -> Vec<Plan> {
    if ledger.is_recovering() {
        return Vec::new();
    }
    let mut vswitches = demand.vswitches.clone();
    vswitches.extend(ledger.enis_of(NO_NODE).map(|eni| eni.vswitch));
    vswitches
        .into_iter()
        .flat_map(|id| plan_vswitch(ledger, demand, id))
        .collect()
}

fn plan_vswitch(ledger: &Ledger, demand: &Demand, vswitch: VSwitchId) -> Vec<Plan> {
    // Delete a trunk ENI too, because a detached trunk serves no pod.
    let delete = |eni| Plan::DeleteEni {
        eni,
        trunk_too: true,
    };
    let mut inventory = inventory::of(ledger, demand, vswitch);
    let mut plans = Vec::new();
    for (usage, eni) in inventory.model.enis.iter().zip(&mut inventory.details) {
        let must_go = ledger.cluster_row().is_released
            || demand.errors.drift.enis.get(&eni.row.number) == Some(&Flaw::Deleted);
        if must_go && eni.is_deletable(usage) {
            plans.push(delete(eni.row.number));
            eni.is_ready = false;
        }
    }
    let claims = claims_to_park(ledger, demand, &inventory, vswitch);
    let mut primaries = if claims.is_empty() {
        Vec::new()
    } else {
        spare_primaries(ledger, demand, vswitch)
    };
    inventory.model.free.insert(vswitch, primaries.len() as u64);
    let spec = &inventory.model.spec;
    let need = Need {
        address: AddressKind::Static,
        vswitches: vec![vswitch],
        ..Need::default()
    };
    let create = Intent::Create {
        kind: EniKind::Secondary,
        class: spec.class_for(&need, vswitch),
    };
    let mut planner = Planner::new(&inventory);
    let mut arrivals: BTreeMap<usize, Vec<&Claim>> = BTreeMap::new();
    let mut unplaced = None;
    for claim in claims {
        match planner.plan_static_move(&need, &claim.addresses).as_deref() {
            Ok([Step::Assign(index)]) => arrivals.entry(*index).or_default().push(claim),
            Err(_) if ledger.is_in_cloud(claim) == Some(false) => {
                unplaced = unplaced.or(Some(claim))
            }
            _ => {}
        }
    }
    if primaries.is_empty() && inventory.model.can_create {
        plans.extend(unplaced.map(|claim| create.plan(claim.addresses.clone(), spec)));
    }
    for (index, claims) in arrivals {
        plans.extend(moves(ledger, &inventory, index, claims));
    }
    plans.extend(
        planner
            .finish(0)
            .into_iter()
            .filter_map(|action| match action {
                Action::Fetch { .. } => Some(create.plan(vec![primaries.pop()?], spec)),
                Action::Unassign(eni, addresses) => Some(Plan::Unassign { eni, addresses }),
                Action::Delete(eni) | Action::Detach(eni) => Some(delete(eni)),
            }),
    );
    plans
}

/// Returns the claims whose addresses need a place on a detached ENI. These are:
/// - the claims in `demand.due`, and
/// - the claims on an ENI that must be emptied, because an administrator wants its primary address
///   freed.
///
/// If another cloud resource has taken a claim's address, that claim comes last, so that it does
/// not delay the others.
fn claims_to_park<'a>(
    ledger: &'a Ledger,
    demand: &Demand,
    inventory: &Inventory,
    vswitch: VSwitchId,
) -> Vec<&'a Claim> {
    if inventory.is_blocked {
        return Vec::new();
    }
    let due = demand
        .due
        .iter()
        .filter_map(|id| ledger.claim(*id))
        .filter(|claim| claim.vswitch == vswitch && ledger.is_in_cloud(claim) == Some(false));
    let vacated = inventory.details.iter().filter(|eni| {
        eni.is_ready
            && demand.wants(eni.row.primary)
            && ledger.claim_with(eni.row.primary).is_none()
    });
    let moving = vacated
        .flat_map(|eni| &eni.parked)
        .filter_map(|addresses| ledger.claim_with(addresses[0]));
    let mut claims: Vec<&Claim> = due.chain(moving).map(|claim| &**claim).collect();
    claims.sort_by_key(|claim| claim.lost.is_some());
    claims.truncate(CLAIMS_MAX);
    claims
}

/// Returns the jobs that move these claims' addresses to the ENI at `index`. Returns no jobs until
/// that ENI is ready, so that no address leaves its old ENI before it has a new place.
fn moves(
    ledger: &Ledger,
    inventory: &Inventory,
    index: usize,
    mut claims: Vec<&Claim>,
) -> Vec<Plan> {
    let Some(target) = inventory.details.get(index).filter(|eni| eni.is_ready) else {
        return Vec::new();
    };
    let mut plans = Vec::new();
    for claim in claims.extract_if(.., |claim| ledger.is_in_cloud(claim) == Some(true)) {
        let source = inventory
            .details
            .iter()
            .find(|eni| eni.parked.contains(&claim.addresses));
        plans.extend(source.map(|eni| Plan::Unassign {
            eni: eni.row.number,
            addresses: claim.addresses.clone(),
        }));
    }
    if let Some((first, others)) = claims.split_first() {
        let batch = inventory.batch(first, others.iter().copied());
        let addresses = batch
            .iter()
            .flat_map(|claim| claim.addresses.clone())
            .collect();
        plans.push(Plan::Assign {
            eni: target.row.number,
            addresses,
        });
    }
    plans
}

/// Returns free addresses to use as the primary addresses of new shared ENIs. A static address is
/// unsuitable, because a primary address can never leave its ENI. The vSwitch's first few free
/// addresses are skipped, to leave them for future claims.
fn spare_primaries(ledger: &Ledger, demand: &Demand, id: VSwitchId) -> Vec<IpAddr> {
    let conflicts = demand
        .errors
        .hidden_conflicts
        .get(&id)
        .map_or(0, |count| *count as usize);
    let is_refused = demand.is_paused(Scope::VSwitch(id))
        || conflicts > 0 && demand.is_paused(Scope::Pair(NO_NODE, id));
    let Some(vswitch) = ledger.vswitch(id).filter(|_| !is_refused) else {
        return Vec::new();
    };
    let offset = conflicts * CONFLICT_STRIDE;
    let free = all_free(ledger, vswitch, Family::V4).filter(|at| !demand.wants(*at));
    let spare = Vec::from_iter(
        free.skip(SPARE_ADDRESSES_MIN - 1)
            .take(offset + CREATES_MAX),
    );
    let rest = &spare[offset % spare.len().max(1)..];
    rest.iter().take(CREATES_MAX).rev().copied().collect()
}
