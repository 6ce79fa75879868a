//! Plans the jobs on detached ENIs. Pure.
//!
//! A primary address cannot leave its ENI, so a shared one has a spare address for that. In a vSwitch that has few to spare, each claim
//! gets an ENI of its own.

use crate::term::{CloudErrors, Flaw, Scope};
use berth_domain::Ledger;
use berth_domain::address::Family;
use berth_domain::apply::{DETACHED_ADDRESSES_MAX, JOB_ADDRESSES_MAX};
use berth_domain::choose::free;
use berth_domain::command::Plan;
use berth_domain::id::{ClaimId, EniId, EniNumber, SecurityGroup, VSwitchId};
use berth_domain::row::{AddressState, Claim, Eni, EniKind, EniState, NO_NODE, VSwitch};
use berth_domain::version::OWNERS;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// A vSwitch with fewer free addresses needs them for pods and claims.
const SPARE_ADDRESSES_MIN: usize = 16;
/// How long an administrator has to create lost claims again on an adopted ENI.
const ADOPTED_STAYS_MS: u64 = 600_000;

/// The claims whose addresses are on no ENI.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// Those that are to be parked now.
    pub due: Vec<ClaimId>,
    /// The vSwitches of all of them, in which an empty ENI stays.
    pub vswitches: BTreeSet<VSwitchId>,
    /// The ledger's own clock stands still between two entries.
    pub ledger_ms: u64,
}

#[derive(Debug)]
pub(super) struct Planned {
    /// Whose address the job brings.
    pub claim: Option<ClaimId>,
    pub plan: Plan,
}

/// What is on a detached ENI.
#[derive(Default)]
struct Contents {
    held: Vec<IpAddr>,
    idle: Vec<IpAddr>,
    ipv4_count: u32,
    is_cooling: bool,
}

struct Planner<'a> {
    ledger: &'a Ledger,
    errors: &'a CloudErrors,
    now_ms: u64,
    contents: BTreeMap<EniId, Contents>,
    /// ENIs that have a job, or get one now.
    busy: BTreeSet<EniNumber>,
    plans: Vec<Planned>,
}

pub(super) fn plan(
    ledger: &Ledger,
    demand: &Demand,
    errors: &CloudErrors,
    now_ms: u64,
) -> Vec<Planned> {
    if ledger.is_recovering() || ledger.cluster_row().is_released {
        return Vec::new();
    }
    let mut planner = Planner {
        ledger,
        errors,
        now_ms,
        contents: contents(ledger),
        busy: ledger.jobs_of(NO_NODE).map(|job| job.eni).collect(),
        plans: Vec::new(),
    };
    for eni in ledger.enis_of(NO_NODE) {
        let is_new = eni.planned_at_ms.unwrap_or(0) + ADOPTED_STAYS_MS > demand.ledger_ms;
        let may_be_adopted = is_new && ledger.recovery().is_some();
        if !may_be_adopted || errors.drift.enis.contains_key(&eni.number) {
            planner.tidy(eni, demand.vswitches.contains(&eni.vswitch));
        }
    }
    let may_park = ledger.version() >= OWNERS && !planner.rests(Scope::Node(NO_NODE));
    for vswitch in ledger.vswitches().filter(|_| may_park) {
        let claims = demand.due.iter().filter_map(|id| ledger.claim(*id));
        let claims = claims.filter(|claim| {
            claim.vswitch == vswitch.id && ledger.is_in_cloud(claim) == Some(false)
        });
        planner.park(vswitch, claims.map(|claim| &**claim).collect());
    }
    planner.plans
}

fn contents(ledger: &Ledger) -> BTreeMap<EniId, Contents> {
    let mut all: BTreeMap<EniId, Contents> = BTreeMap::new();
    for (address, state) in ledger.node_standing(NO_NODE) {
        let eni = match &state {
            AddressState::Held { on: Some(on), .. } => &on.eni,
            AddressState::Idle { eni: Some(eni), .. }
            | AddressState::Cooling { eni: Some(eni), .. } => eni,
            _ => continue,
        };
        let on_it = all.entry(eni.clone()).or_default();
        on_it.ipv4_count += u32::from(address.is_ipv4());
        match state {
            AddressState::Held { .. } => on_it.held.push(address),
            AddressState::Idle { .. } => on_it.idle.push(address),
            _ => on_it.is_cooling = true,
        }
    }
    all
}

impl Planner<'_> {
    fn rests(&self, scope: Scope) -> bool {
        self.errors.rests(scope, self.now_ms).is_some()
    }

    fn begin(&mut self, eni: &Eni, claim: Option<ClaimId>, plan: Plan) {
        self.busy.insert(eni.number);
        self.plans.push(Planned { claim, plan });
    }

    /// Returns what no claim needs, and gives up what the cloud has lost, so that it is parked anew.
    fn tidy(&mut self, row: &Eni, is_wanted: bool) {
        let eni = row.number;
        let flaw = self.errors.drift.enis.get(&eni).copied();
        let is_ready = row.state == EniState::Kept
            && !self.busy.contains(&eni)
            && !self.errors.is_left_alone(eni);
        let on_it = row.id.as_ref().and_then(|id| self.contents.get(id));
        let Some(on_it) = on_it.filter(|_| is_ready) else {
            return;
        };
        let stays = !on_it.held.is_empty() || is_wanted && self.room(row) > 0;
        if !on_it.is_cooling && (!stays || flaw == Some(Flaw::Deleted)) {
            // A trunk that is on no node serves no pod.
            let trunk_too = true;
            return self.begin(row, None, Plan::DeleteEni { eni, trunk_too });
        }
        let mut addresses = on_it.idle.clone();
        addresses.retain(|at| *at != row.primary);
        addresses.truncate(JOB_ADDRESSES_MAX);
        let mut missing = self.errors.drift.missing_on(eni);
        if let Some(claim) = missing.find_map(|at| self.ledger.claim_with(at)) {
            addresses.clone_from(&claim.addresses);
        }
        if !addresses.is_empty()
            && !addresses.contains(&row.primary)
            && self.ledger.version() >= OWNERS
        {
            self.begin(row, None, Plan::Unassign { eni, addresses });
        }
    }

    /// How many more claims an ENI takes, now or after its job.
    fn room(&self, eni: &Eni) -> u32 {
        let is_fit = matches!(eni.state, EniState::Planned | EniState::Kept)
            && eni.kind == EniKind::Secondary
            && self.ledger.claim_with(eni.primary).is_none()
            && !self.errors.is_left_alone(eni.number)
            && !self.errors.drift.enis.contains_key(&eni.number)
            && !self.rests(Scope::Eni(NO_NODE, eni.number));
        if !is_fit {
            return 0;
        }
        let on_it = eni.id.as_ref().and_then(|id| self.contents.get(id));
        let jobs = self.ledger.jobs_of(NO_NODE);
        let moving = jobs.filter(|job| job.eni == eni.number).count() as u32;
        DETACHED_ADDRESSES_MAX.saturating_sub(on_it.map_or(0, |on_it| on_it.ipv4_count) + moving)
    }

    /// Begins one job on each ENI that has room, and creates ENIs for the claims that fit on none.
    fn park(&mut self, vswitch: &VSwitch, mut claims: Vec<&Claim>) {
        let ledger = self.ledger;
        // The last ones come first, and a lost one must not keep the others waiting.
        claims.sort_by_key(|claim| claim.lost.is_none());
        for row in ledger.enis_of(NO_NODE) {
            if row.vswitch != vswitch.id || claims.is_empty() {
                continue;
            }
            let count = claims.len().min(self.room(row) as usize);
            let theirs = claims.split_off(claims.len() - count);
            if let Some(claim) = theirs.last().filter(|_| !self.busy.contains(&row.number)) {
                let eni = row.number;
                let addresses = claim.addresses.clone();
                self.begin(row, Some(claim.id), Plan::Assign { eni, addresses });
            }
        }
        if let Some(claim) = claims.last() {
            self.create(vswitch, claim);
        }
    }

    fn create(&mut self, vswitch: &VSwitch, claim: &Claim) {
        let security_groups = self.any_groups(claim);
        if security_groups.is_empty()
            || self.rests(Scope::Enis(NO_NODE))
            || self.errors.bad_vswitch(vswitch.id).is_some()
        {
            return;
        }
        let spare = free(self.ledger, vswitch, Family::V4, SPARE_ADDRESSES_MIN);
        // The last of them is least likely to be chosen for the next claims.
        let primary = spare.get(SPARE_ADDRESSES_MIN - 1);
        let primary = primary.filter(|_| !self.rests(Scope::VSwitch(vswitch.id)));
        self.plans.push(Planned {
            claim: primary.is_none().then_some(claim.id),
            plan: Plan::CreateEni {
                vswitch: vswitch.id,
                kind: EniKind::Secondary,
                security_groups,
                addresses: primary.map_or_else(|| claim.addresses.clone(), |at| vec![*at]),
                has_own_groups: false,
            },
        });
    }

    /// No packet passes a detached ENI, so any groups that the cloud accepts will do.
    fn any_groups(&self, claim: &Claim) -> Vec<SecurityGroup> {
        let ledger = self.ledger;
        let mut pools: Vec<_> = ledger.node_pools().collect();
        pools.sort_by_key(|pool| !pool.vswitches.contains(&claim.vswitch));
        let bad = &self.errors.drift.groups;
        let mut all = (pools.iter().map(|pool| &pool.security_groups))
            .chain(ledger.nodes().map(|node| &node.security_groups))
            .chain(ledger.enis().map(|eni| &eni.security_groups))
            .chain([&claim.security_groups]);
        all.find(|groups| !groups.is_empty() && groups.iter().all(|id| !bad.contains_key(id)))
            .cloned()
            .unwrap_or_default()
    }
}
