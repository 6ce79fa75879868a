//! Plans the release of a node's unused ENIs and addresses. It deletes whole ENIs where possible,
//! and otherwise takes addresses from the emptiest ENI.

use super::{Action, EniDetail, Inventory, SETS_PER_JOB};
use crate::eni_model::{EniUsage, Need, NodeEnis, Status};
use berth_domain::id::VSwitchId;
use berth_domain::row::EniKind;
use std::cmp::Reverse;
use std::net::IpAddr;

/// Returns the jobs that release the ENIs and addresses which no pod in the `planned` model needs.
///
/// Warm (pre-allocated) addresses are kept only on ENIs that accept new pods and have the pool's
/// default settings. From those ENIs, only `surplus` address sets are released.
pub(super) fn unneeded(inventory: &Inventory, planned: &NodeEnis, surplus: u32) -> Vec<Action> {
    if inventory.keeps_all {
        return Vec::new();
    }
    let is_wanted = |usage: &EniUsage| {
        planned
            .enis
            .iter()
            .any(|eni| eni.number == usage.number && eni.pods > usage.pods)
    };
    let (ordinary, others): (Vec<_>, Vec<_>) = emptiest_first(inventory).partition(|(usage, _)| {
        usage.status == Status::Open && planned.spec.is_ordinary(&usage.class)
    });
    let unwanted = others.iter().filter(|(usage, _)| !is_wanted(usage));
    let actions: Vec<Action> = unwanted
        .filter_map(|(usage, eni)| drain(inventory, usage, eni))
        .collect();
    if !actions.is_empty() || surplus == 0 {
        return actions;
    }
    // Release the surplus from one ENI at a time. The next plan counts it again.
    let whole = ordinary
        .iter()
        .find(|(usage, eni)| is_unused(usage) && may_delete(eni) && usage.load() <= surplus)
        .map(|(_, eni)| Action::Delete(eni.row.number));
    let part = || ordinary.iter().find_map(|(_, eni)| unassign(eni, surplus));
    whole.or_else(part).into_iter().collect()
}

/// Handles addresses that the ledger lists on an ENI, but that are missing in the cloud. Returns
/// the jobs that remove them from the ENI in the ledger too. A static address is later assigned
/// again, as after any move.
pub(super) fn missing(inventory: &Inventory) -> Vec<Action> {
    let enis = inventory
        .enis()
        .filter(|(_, eni)| eni.is_ready && !eni.missing.is_empty());
    let actions = enis.filter_map(|(usage, eni)| {
        let is_missing = |at: &IpAddr| eni.missing.contains(at);
        let mut lost = eni.clone();
        lost.parked
            .retain(|addresses| addresses.iter().any(is_missing));
        // Sort the missing addresses to the end, because `unassign` takes the last addresses of
        // each IP family.
        lost.warm.sort_by_key(is_missing);
        let warm = eni
            .warm
            .iter()
            .filter(|at| is_missing(at) && **at != eni.row.primary);
        evict(usage, &lost).or_else(|| unassign(&lost, warm.count() as u32))
    });
    actions.collect()
}

/// Returns the jobs that give up to `sets` warm (pre-allocated) address sets back to an exhausted
/// vSwitch. `pods` is the number of pods that are waiting for that vSwitch.
///
/// A primary address can only be released by deleting its ENI. That is done last and only for a
/// waiting pod, but regardless of the ENI's age. An ENI keeps its addresses if one of this node's
/// `waiting` pods can use it.
pub(in crate::eni_manager) fn jobs_to_yield(
    inventory: &Inventory,
    waiting: &[&Need],
    vswitch: VSwitchId,
    mut sets: u32,
    mut pods: u32,
) -> Vec<Action> {
    let is_awaited = |usage: &EniUsage| {
        usage.status == Status::Open
            && waiting
                .iter()
                .any(|need| inventory.model.spec.fits(need, usage.kind, &usage.class))
    };
    let enis = emptiest_first(inventory)
        .filter(|(usage, _)| usage.class.vswitch == vswitch && !is_awaited(usage));
    let mut actions = Vec::new();
    let mut whole = Vec::new();
    for (usage, eni) in enis {
        let movable = usage.parked * u32::from(inventory.model.can_park);
        if let Some(Action::Unassign(eni, addresses)) = unassign(eni, sets) {
            let taken = addresses.iter().filter(|at| at.is_ipv4()).count() as u32;
            sets -= taken;
            pods = pods.saturating_sub(taken);
            actions.push(Action::Unassign(eni, addresses));
        } else if usage.warm == 1 && usage.load() == 1 + movable && usage.kind != EniKind::Trunk {
            whole.push(Action::Delete(eni.row.number));
        }
    }
    actions.extend(whole.into_iter().take(pods as usize));
    actions
}

/// Returns the ENIs that have only warm (pre-allocated) addresses, except for the trunk ENI.
pub(in crate::eni_manager) fn unused(inventory: &Inventory) -> impl Iterator<Item = &EniUsage> {
    let unused = emptiest_first(inventory)
        .filter(|(usage, _)| is_unused(usage) && usage.kind != EniKind::Trunk);
    unused.map(|(usage, _)| usage)
}

/// Returns the ENIs on which a job may start, sorted by their number of addresses, lowest first.
fn emptiest_first(inventory: &Inventory) -> impl Iterator<Item = (&EniUsage, &EniDetail)> {
    let mut enis: Vec<_> = inventory.enis().filter(|(_, eni)| eni.is_ready).collect();
    enis.sort_by_key(|(usage, _)| (usage.load(), Reverse(usage.number)));
    enis.into_iter()
}

/// Returns the next job for emptying an ENI that is no longer needed. The job releases warm
/// (pre-allocated) addresses. If the ENI is closed to new pods, unused static addresses are moved
/// off it too. A recently created ENI is not deleted until a pod needs its slot.
fn drain(inventory: &Inventory, usage: &EniUsage, eni: &EniDetail) -> Option<Action> {
    if usage.status == Status::Closed
        && usage.pods == 0
        && inventory.detaches(eni)
        && may_delete(eni)
    {
        return (usage.pending == 0).then_some(Action::Detach(eni.row.number));
    }
    let only_doubts = usage.parked == 0 && eni.is_deletable(usage);
    if (is_unused(usage) || only_doubts) && may_delete(eni) {
        return Some(Action::Delete(eni.row.number));
    }
    let parked = || evict(usage, eni).filter(|_| usage.status == Status::Closed);
    let action = unassign(eni, u32::MAX).or_else(parked);
    action.filter(|action| may_delete(eni) || !matches!(action, Action::Delete(_)))
}

/// Returns the job that removes one idle static address from the ENI, and so from the node.
pub(super) fn evict(usage: &EniUsage, eni: &EniDetail) -> Option<Action> {
    let addresses = eni.parked.first()?;
    Some(if addresses.contains(&eni.row.primary) {
        remove(usage, eni)
    } else {
        Action::Unassign(eni.row.number, addresses.clone())
    })
}

/// Returns the job that frees an ENI's slot on the node. A claim's dedicated ENI is detached and
/// kept if it is still usable. Any other ENI is deleted.
pub(super) fn remove(usage: &EniUsage, eni: &EniDetail) -> Action {
    let is_a_claims = eni.parked.iter().flatten().any(|at| *at == eni.row.primary);
    if is_a_claims && usage.status == Status::Open && eni.missing.is_empty() {
        Action::Detach(eni.row.number)
    } else {
        Action::Delete(eni.row.number)
    }
}

fn is_unused(usage: &EniUsage) -> bool {
    usage.load() == usage.warm
}

fn may_delete(eni: &EniDetail) -> bool {
    eni.is_dispensable || eni.is_old && eni.row.kind != EniKind::Trunk
}

/// Returns the job that unassigns up to `sets` warm (pre-allocated) address sets, keeping IPv4 and
/// IPv6 addresses paired. It takes the last addresses, because pods take the first ones.
pub(super) fn unassign(eni: &EniDetail, sets: u32) -> Option<Action> {
    let removable = eni.warm.iter().copied().filter(|at| *at != eni.row.primary);
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = removable.partition(IpAddr::is_ipv4);
    let mut sets = ipv4.len().min(sets.min(SETS_PER_JOB) as usize);
    if !ipv6.is_empty() {
        sets = sets.min(ipv6.len());
    }
    let addresses = [
        &ipv4[ipv4.len() - sets..],
        &ipv6[ipv6.len().saturating_sub(sets)..],
    ]
    .concat();
    (sets > 0).then_some(Action::Unassign(eni.row.number, addresses))
}
