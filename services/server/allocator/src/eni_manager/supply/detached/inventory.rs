//! Builds the planner's input for the detached ENIs of one vSwitch.

use super::Demand;
use crate::eni_manager::supply::{CREATES_MAX, EniDetail, Inventory, is_stuck, sets};
use crate::eni_model::{Class, EniUsage, NodeEnis, NodeSpec, Primary, Status, named_groups};
use crate::term::Scope;
use berth_cloud::budget::Level;
use berth_domain::Ledger;
use berth_domain::id::{EniId, VSwitchId};
use berth_domain::row::{AddressState, Eni, EniKind, EniState, NO_NODE};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// How long a detached ENI is kept if it survived a recovery, or was adopted after one. The ENI may
/// have the addresses of claims that were lost. The delay gives an administrator time to recreate
/// those claims.
const ADOPTED_STAYS_MS: u64 = 600_000;

pub(super) fn of(ledger: &Ledger, demand: &Demand, vswitch: VSwitchId) -> Inventory {
    let errors = &demand.errors;
    let mut contents: BTreeMap<Option<EniId>, Vec<(IpAddr, AddressState)>> = BTreeMap::new();
    for (address, state) in ledger.node_unbound_addresses(NO_NODE) {
        if let Some((_, eni)) = state.on_eni() {
            contents
                .entry(Some(eni.clone()))
                .or_default()
                .push((address, state));
        }
    }
    // Use any security groups that the cloud accepts. They do not matter, because a detached ENI
    // carries no traffic.
    let mut groups =
        named_groups(ledger, vswitch).chain(ledger.enis().map(|eni| &eni.security_groups[..]));
    let groups = groups.find(|groups| {
        groups
            .iter()
            .all(|id| !errors.drift.groups.contains_key(id))
    });
    let spec = NodeSpec::detached(groups.unwrap_or_default().to_vec());
    let rows = ledger.enis_of(NO_NODE).filter(|row| row.vswitch == vswitch);
    let (enis, details): (Vec<_>, Vec<_>) = rows
        .map(|row| {
            eni(
                ledger,
                demand,
                &spec,
                row,
                contents.remove(&row.id).unwrap_or_default(),
            )
        })
        .unzip();
    let creates = details
        .iter()
        .filter(|eni| eni.row.state == EniState::Planned)
        .count();
    let can_create = groups.is_some()
        && creates < CREATES_MAX
        && !demand.is_paused(Scope::Enis(NO_NODE))
        && errors.bad_vswitch(vswitch).is_none();
    Inventory {
        details,
        dry: BTreeSet::new(),
        tight: BTreeSet::from_iter(errors.is_tight(NO_NODE, vswitch).then_some(vswitch)),
        bulk: BTreeSet::new(),
        member_creates: 0,
        is_blocked: ledger.cluster_row().is_released
            || !ledger.may_change(NO_NODE, None)
            || demand.is_paused(Scope::Node(NO_NODE)),
        keeps_all: errors.level() != Level::Normal,
        model: NodeEnis {
            enis,
            can_create,
            can_park: false,
            ..NodeEnis::new(spec)
        },
    }
}

fn eni(
    ledger: &Ledger,
    demand: &Demand,
    spec: &NodeSpec,
    row: &Arc<Eni>,
    contents: Vec<(IpAddr, AddressState)>,
) -> (EniUsage, EniDetail) {
    let errors = &demand.errors;
    let is_released = ledger.cluster_row().is_released;
    let mut eni = EniDetail::new(row, errors);
    let mut cooling = Vec::new();
    for (address, state) in contents {
        match state {
            AddressState::Held { claim, .. } if address.is_ipv4() => eni
                .parked
                .extend(ledger.claim(claim).map(|row| row.addresses.clone())),
            AddressState::Held { .. } => {}
            AddressState::Cooling { .. } if !errors.eips.contains_key(&address) => {
                cooling.push(address)
            }
            _ => eni.warm.push(address),
        }
    }
    let class = Class {
        vswitch: row.vswitch,
        groups: Vec::new(),
    };
    let mut usage = EniUsage {
        number: Some(row.number),
        pods: if is_released {
            0
        } else {
            eni.set_eips_aside(errors)
        },
        warm: sets(&eni.warm),
        pending: sets(&cooling),
        parked: eni.parked.len() as u32,
        primary: if cooling.contains(&row.primary) {
            Primary::Pending
        } else {
            Primary::Warm
        },
        ..EniUsage::new(row.kind, class)
    };
    let mut is_slow = false;
    for job in ledger.jobs_of(NO_NODE).filter(|job| job.eni == row.number) {
        eni.count_job(&mut usage, job, demand.ledger_ms);
        is_slow |= !eni.is_ready && is_stuck(job, demand.ledger_ms);
    }
    usage.limit = eni.limit(&usage, spec, errors, demand.now_ms);
    let is_ours = ledger.may_change(NO_NODE, Some(row.number)) && !errors.is_left_alone(row.number);
    eni.is_ready &= is_ours;
    let has_pod = ledger.has_unlisted_pod(row);
    let takes_claims = matches!(row.state, EniState::Planned | EniState::Kept)
        && row.kind == EniKind::Secondary
        && ledger.claim_with(row.primary).is_none()
        && !demand.wants(row.primary)
        && !errors.drift.enis.contains_key(&row.number);
    if !takes_claims || !is_ours || is_slow || has_pod {
        usage.status = Status::Stuck;
    }
    if row.last_instance.is_some() && usage.parked == 0 {
        // This ENI came from a removed node, and holds no static address. Do not wait for its
        // recently released addresses to finish their cooling period, so that the ENI can be
        // deleted sooner.
        usage.pending -= sets(&cooling);
    }
    let is_spared = has_pod || is_adopted(ledger, row, demand);
    if is_spared {
        eni.warm.retain(|at| eni.missing.contains(at));
    }
    let is_awaited = usage.status == Status::Open && demand.vswitches.contains(&row.vswitch);
    let may_hold_lost_claim =
        errors.drift.has_unknown(row) || ledger.last_loss().is_some() && errors.unaudited.is_none();
    eni.is_dispensable = !is_spared && !is_awaited && !may_hold_lost_claim;
    (usage, eni)
}

/// Returns true if the ENI survived a recent recovery, or was recently adopted after one. Such an
/// ENI may still have the addresses of claims that were lost.
fn is_adopted(ledger: &Ledger, eni: &Eni, demand: &Demand) -> bool {
    let recovery = ledger
        .recovery()
        .filter(|_| eni.last_instance.is_none() && !demand.wants(eni.primary));
    recovery.is_some_and(|row| {
        eni.planned_at_ms.unwrap_or(0).max(row.began_ms) + ADOPTED_STAYS_MS > demand.ledger_ms
    })
}
