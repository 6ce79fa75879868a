//! Plans the jobs on detached ENIs, which hold idle static addresses. Pure.
//!
//! The detached ENIs of one vSwitch count as a node without an instance, so the nodes' [`Planner`] decides for them too.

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

/// A vSwitch with fewer free addresses needs them for pods and claims, so each claim gets an ENI of its own.
const SPARE_ADDRESSES_MIN: usize = 16;
/// After a conflict with a holder that no list shows, the next primary address is so much further on.
const CONFLICT_STRIDE: usize = 37;
/// The claims of one vSwitch in one plan.
const CLAIMS_MAX: usize = 512;

/// What the router knows beyond the ledger.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    /// The claims that are on no ENI, and are to be parked now.
    pub due: Vec<ClaimId>,
    /// The vSwitches of all claims that are on no ENI. An empty ENI stays there.
    pub vswitches: BTreeSet<VSwitchId>,
    pub errors: CloudErrors,
    /// Monotonic.
    pub now_ms: u64,
    /// The ledger's own clock stands still between two entries.
    pub ledger_ms: u64,
}

impl Demand {
    fn rests(&self, scope: Scope) -> bool {
        self.errors.rests(scope, self.now_ms).is_some()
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
    // A trunk that is on no node serves no pod.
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
        match planner.arriving(&need, &claim.addresses).as_deref() {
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

/// The due claims, and those on an ENI whose primary address is wanted. Lost ones come last, and so keep no others waiting.
fn claims_to_park<'a>(
    ledger: &'a Ledger,
    demand: &Demand,
    inventory: &Inventory,
    vswitch: VSwitchId,
) -> Vec<&'a Claim> {
    if inventory.is_blocked {
        return Vec::new();
    }
    let due = demand.due.iter().filter_map(|id| ledger.claim(*id));
    let due =
        due.filter(|claim| claim.vswitch == vswitch && ledger.is_in_cloud(claim) == Some(false));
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

/// The jobs for claims that have their room on this ENI. One that is still parked leaves its old ENI only now.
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

/// Addresses for new shared ENIs, because a primary address cannot leave its ENI. The first free ones are left for the next claims.
fn spare_primaries(ledger: &Ledger, demand: &Demand, id: VSwitchId) -> Vec<IpAddr> {
    let conflicts = demand
        .errors
        .hidden_conflicts
        .get(&id)
        .map_or(0, |count| *count as usize);
    let is_refused =
        demand.rests(Scope::VSwitch(id)) || conflicts > 0 && demand.rests(Scope::Pair(NO_NODE, id));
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
