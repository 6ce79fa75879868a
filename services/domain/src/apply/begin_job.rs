//! Starts cloud jobs. A job is stored before its first cloud API call, so that the next leader can
//! continue it after a crash.

mod assign;
mod create_eni;
mod delete_eni;
mod detached;
mod keep_eni;
mod move_eni;
mod take_over;
mod unassign;

pub(super) use create_eni::{check_slot, check_trunk, check_zone};

pub use detached::DETACHED_ADDRESSES_MAX;

use crate::legacy;
pub(in crate::apply) use delete_eni::delete;
use delete_eni::mark_leaving;
pub(in crate::apply) use keep_eni::{detach_job, take_off_node};
pub(in crate::apply) use move_eni::origin;

use super::{Context, Decided, Decision, given, invalid, recovering};
use crate::address::{Family, NetworkKind};
use crate::command::{BeginJob, Plan};
use crate::id::{EniNumber, JobId, NodeId, VSwitchId};
use crate::ledger::nodes;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change, Eni, EniState, Job, NO_NODE, Step, VSwitch, Work};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of addresses of one IP family in a cloud job. It is the cloud's limit for one
/// API call. As an exception, a job that adds only IPv4 addresses may exceed it.
pub const JOB_ADDRESSES_MAX: usize = 10;

pub(super) fn decide(context: &Context, command: &BeginJob) -> Decided {
    let decision = decide_plan(context, command)?;
    for change in &decision.changes {
        if let Change::Job {
            before: None,
            after: Some(job),
            ..
        } = change
        {
            let source = context.ledger.eni(job.eni).map_or(job.node, |eni| eni.node);
            recovering::check_may_change_eni(context, source, Some(job.eni))?;
            recovering::check_may_change_eni(context, command.node, Some(job.eni))?;
        }
    }
    Ok(decision)
}

fn decide_plan(context: &Context, command: &BeginJob) -> Decided {
    let node = || context.node(command.node);
    match &command.plan {
        Plan::CreateEni {
            vswitch,
            kind,
            security_groups,
            addresses,
            has_own_groups,
        } => {
            let asked = create_eni::EniRequest {
                vswitch: *vswitch,
                kind: *kind,
                has_own_groups: *has_own_groups,
                security_groups,
                addresses,
            };
            match command.node {
                NO_NODE => detached::create(context, &asked),
                _ => create_eni::decide(context, node()?, &asked),
            }
        }
        Plan::Assign { eni, addresses } => match command.node {
            NO_NODE => detached::assign(context, *eni, addresses),
            _ => assign::decide(context, node()?, *eni, addresses),
        },
        Plan::Unassign { eni, addresses } => {
            unassign::decide(context, command.node, *eni, addresses)
        }
        Plan::TakeOver { claim, generation } => {
            take_over::decide(context, node()?, *claim, *generation)
        }
        Plan::MoveEni { eni, holder } => move_eni::move_to_node(context, node()?, *eni, *holder),
        // These two plans also accept `NO_NODE`, for an ENI that is detached.
        Plan::KeepEni { eni } => move_eni::detach_and_keep(context, command.node, *eni),
        Plan::DeleteEni { eni, trunk_too } => {
            delete_eni::decide(context, command.node, *eni, *trunk_too)
        }
    }
}

/// Builds the row of a new cloud job, at its first step.
pub(super) fn new_job(context: &Context, eni: &Eni, work: Work, addresses: Vec<IpAddr>) -> Job {
    Job {
        id: JobId::of(context.revision, 0),
        node: eni.node,
        vswitch: eni.vswitch,
        eni: eni.number,
        work,
        step: first_step(work, &addresses),
        claim: match work {
            Work::DeleteEni => None,
            _ => addresses
                .first()
                .and_then(|at| context.ledger.claim_with(*at))
                .map(|row| row.id),
        },
        left: Vec::new(),
        from: None,
        nonce: context.nonce(),
        addresses: sorted(addresses),
        attempt: 0,
        began_ms: context.now_ms,
        step_since_ms: context.now_ms,
        doubt_until_ms: None,
        trouble: None,
    }
}

fn first_step(work: Work, addresses: &[IpAddr]) -> Step {
    let has_ipv4 = addresses.iter().any(IpAddr::is_ipv4);
    match work {
        Work::CreateEni => Step::Create,
        Work::Assign if has_ipv4 => Step::AssignIpv4,
        Work::Assign => Step::AssignIpv6,
        Work::Unassign if has_ipv4 => Step::UnassignIpv4,
        Work::Unassign => Step::UnassignIpv6,
        Work::DeleteEni | Work::MoveEni => Step::Detach,
    }
}

/// Sorts the addresses, which puts IPv4 before IPv6.
pub(super) fn sorted(mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    addresses.sort();
    addresses
}

/// Builds the decision that stores a new job, together with the given changes to its addresses and
/// ENI.
fn start_job(job: Job, mut changes: Vec<Change>) -> Decision {
    let id = job.id;
    changes.push(Change::Job {
        id,
        before: None,
        after: Some(Arc::new(job)),
    });
    Decision {
        changes,
        outcome: Outcome::Job(id),
    }
}

/// Returns the change that deletes a job's row.
pub(super) fn job_removal(job: &Arc<Job>) -> Change {
    Change::Job {
        id: job.id,
        before: Some(job.clone()),
        after: None,
    }
}

/// Returns the ENI with this number, or an error unless it is attached to this node.
fn attached_eni<'a>(
    context: &Context<'a>,
    node: NodeId,
    number: EniNumber,
) -> Result<&'a Arc<Eni>, Refusal> {
    let found = context.ledger.eni(number).filter(|row| row.node == node);
    let eni = found.ok_or_else(|| Refusal::NotFound {
        what: "ENI",
        name: number.to_string(),
    })?;
    match eni.state {
        EniState::InUse => Ok(eni),
        other => Err(Refusal::InUse {
            what: "ENI",
            name: number.to_string(),
            by: format!(
                "a cloud job is still working on it (ENI state: {}); Berth retries by itself",
                other.name()
            ),
        }),
    }
}

/// Returns the ENI with this number, or an error if a cloud job is still working on it. The ENI may
/// be attached or detached.
fn eni_without_job<'a>(context: &Context<'a>, number: EniNumber) -> Result<&'a Arc<Eni>, Refusal> {
    let missing = || Refusal::NotFound {
        what: "ENI",
        name: number.to_string(),
    };
    let eni = context.ledger.eni(number).ok_or_else(missing)?;
    let mut jobs = context.ledger.jobs_of(eni.node);
    let by = match (jobs.find(|job| job.eni == number), eni.state) {
        (None, EniState::InUse | EniState::Kept) => return Ok(eni),
        (Some(job), _) => format!(
            "cloud job {} ({}) is still working on it; Berth retries by itself",
            job.id,
            job.work.name()
        ),
        (None, other) => format!(
            "an earlier operation on the ENI has not finished (ENI state: {}); Berth retries by itself",
            other.name()
        ),
    };
    Err(Refusal::InUse {
        what: "ENI",
        name: number.to_string(),
        by,
    })
}

/// Checks that the addresses are distinct, and that each IP family fits into one cloud API call.
fn check_fits_one_call(addresses: &[IpAddr]) -> Result<(), Refusal> {
    given::check_distinct(addresses)?;
    for family in Family::ALL {
        let named = addresses.iter().filter(|at| Family::of(**at) == family);
        let count = named.count();
        if count > JOB_ADDRESSES_MAX {
            let reason = format!(
                "one cloud job can handle at most {JOB_ADDRESSES_MAX} {family} addresses, but {count} were given"
            );
            return Err(invalid("addresses", reason));
        }
    }
    Ok(())
}

/// Checks that the addresses match the vSwitch's IP families. With dual stack, there must be
/// equally many of each family, because a pod needs both addresses on the same ENI.
fn check_paired(vswitch: &VSwitch, addresses: &[IpAddr]) -> Result<(), Refusal> {
    let count_of = |family| {
        addresses
            .iter()
            .filter(|at| Family::of(**at) == family)
            .count()
    };
    let ipv4 = count_of(Family::V4);
    let ipv6 = count_of(Family::V6);
    let is_balanced = match (vswitch.ipv4.is_some(), vswitch.ipv6.is_some()) {
        (true, true) => ipv4 == ipv6,
        (true, false) => ipv6 == 0,
        (false, _) => ipv4 == 0,
    };
    if is_balanced {
        Ok(())
    } else {
        Err(invalid(
            "addresses",
            format!(
                "cannot request {ipv4} IPv4 and {ipv6} IPv6 addresses from vSwitch {}: request only IP families that the vSwitch has, \
                 and with dual stack the same number of each; Berth retries by itself, but please report this if it persists",
                vswitch.name
            ),
        ))
    }
}

/// Returns the vSwitch, or an error unless it is in a VPC. Only such vSwitches can have ENIs.
fn vpc_vswitch<'a>(context: &Context<'a>, id: VSwitchId) -> Result<&'a Arc<VSwitch>, Refusal> {
    let vswitch = &context.vswitch(id)?.row;
    match vswitch.kind {
        NetworkKind::Vpc => Ok(vswitch),
        NetworkKind::Routed => Err(invalid(
            "vswitch",
            format!(
                "vSwitch {} is a routed network, not a VPC, so it cannot have ENIs; list only VPC vSwitches in the node's pool",
                vswitch.name
            ),
        )),
    }
}

/// Checks that a claim's addresses always move together. If the list contains a static address, it
/// must consist of exactly the addresses of that claim.
fn check_whole_claim(context: &Context, addresses: &[IpAddr]) -> Result<(), Refusal> {
    let claims = addresses
        .iter()
        .filter_map(|at| context.ledger.claim_with(*at));
    for claim in claims {
        let same = claim.addresses.len() == addresses.len();
        if !same || !claim.addresses.iter().all(|at| addresses.contains(at)) {
            let reason = format!(
                "the addresses of claim {} must be moved together, and without any other address",
                claim.name
            );
            return Err(invalid("addresses", reason));
        }
    }
    Ok(())
}

/// Checks that a claim's addresses are added to an ENI together. The list may contain several
/// claims, each with all of its addresses. Otherwise this is the same as `check_whole_claim`.
fn check_whole_claims(context: &Context, addresses: &[IpAddr]) -> Result<(), Refusal> {
    let is_whole = |at: &IpAddr| {
        context
            .ledger
            .claim_with(*at)
            .is_some_and(|claim| claim.addresses.iter().all(|at| addresses.contains(at)))
    };
    if addresses.iter().all(is_whole) && !legacy::assigns_one_claim_per_job(context.ledger) {
        return given::check_distinct(addresses);
    }
    check_whole_claim(context, addresses)
}

/// Checks that the address can be added to an ENI, and returns its current state. The address must
/// be free, or be a static address that is on no ENI.
fn check_assignable(context: &Context, address: IpAddr) -> Result<Option<AddressState>, Refusal> {
    match context.ledger.address_state(address) {
        Some(held @ AddressState::Held { on: None, .. })
            if !legacy::keeps_claims_off_enis(context.ledger) =>
        {
            recovering::check_not_recovering(context)?;
            Ok(Some(held))
        }
        _ => given::check_free(context, address),
    }
}

/// Checks that the addresses fit within the node's total capacity.
///
/// Nodes in pools skip this check, and only the limit of each ENI applies. The total includes the
/// addresses of trunk member ENIs, so it could reject a pod although the pod's ENI had room.
fn check_total(
    context: &Context,
    node: &nodes::Entry,
    addresses: &[IpAddr],
) -> Result<(), Refusal> {
    if node.row.pool.is_some() && !legacy::limits_total_of_pool_nodes(context.ledger) {
        return Ok(());
    }
    for family in Family::ALL {
        let incoming = addresses.iter().filter(|at| Family::of(**at) == family);
        given::check_node_room(node, family, incoming.count() as u32, 0)?;
    }
    Ok(())
}

/// Returns the changes that reserve the job's addresses for it. Each must be free, or static and on
/// no ENI.
fn reserve(context: &Context, vswitch: &VSwitch, job: &Job) -> Result<Vec<Change>, Refusal> {
    if job.node != NO_NODE {
        check_total(context, context.node(job.node)?, &job.addresses)?;
    }
    let after = AddressState::Reserved {
        node: job.node,
        job: job.id,
    };
    let reserved = |address: &IpAddr| {
        given::check_in_range(vswitch, *address)?;
        let before = check_assignable(context, *address)?;
        Ok(Change::address(
            vswitch.id,
            *address,
            before,
            Some(after.clone()),
        ))
    };
    job.addresses.iter().map(reserved).collect()
}

/// Returns the changes that mark the job's addresses as being removed from the ENI. Each must be on
/// that ENI, and not used by a pod.
fn mark_releasing(context: &Context, eni: &Eni, job: &Job) -> Result<Vec<Change>, Refusal> {
    let after = AddressState::Releasing {
        node: Some(eni.node).filter(|node| *node != NO_NODE),
        job: job.id,
    };
    let released = |address: &IpAddr| {
        let before = context.ledger.address_state(*address);
        match &before {
            Some(AddressState::Idle { node, eni: on }) if *node == eni.node && *on == eni.id => {}
            Some(AddressState::Held { on: Some(on), .. })
                if on.node == eni.node && Some(&on.eni) == eni.id.as_ref() => {}
            // The address belongs to another job. Deleting the ENI cancels that job.
            Some(AddressState::Reserved { .. } | AddressState::Releasing { .. })
                if job.work == Work::DeleteEni => {}
            // The address was released recently, and its ENI belonged to a node that has been
            // removed. The ENI can be deleted at once, because the address gets a new cooling
            // period afterwards.
            Some(AddressState::Cooling {
                node: Some(NO_NODE),
                ..
            }) if job.work == Work::DeleteEni && eni.last_instance.is_some() => {}
            _ => return Err(Refusal::Taken { address: *address }),
        }
        Ok(Change::address(
            eni.vswitch,
            *address,
            before,
            Some(after.clone()),
        ))
    };
    job.addresses.iter().map(released).collect()
}

/// Returns a copy of the ENI's row that is marked as detached. It records the instance that the
/// ENI was on.
pub(super) fn as_detached(context: &Context, eni: &Eni) -> Eni {
    let node = context
        .ledger
        .node(eni.node)
        .filter(|_| !legacy::omits_last_instance(context.ledger));
    Eni {
        node: NO_NODE,
        state: EniState::Kept,
        vlan: None,
        last_instance: node
            .map(|node| node.identity.clone())
            .or(eni.last_instance.clone()),
        ..eni.clone()
    }
}

#[cfg(test)]
mod tests;
