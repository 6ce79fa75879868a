//! Creates a PodNetworking rule, or changes the settings of an existing rule.

pub(super) mod selector;

use super::{Context, Decided, Decision, invalid, security_groups};
use crate::address::NetworkKind;
use crate::command::SetPodNetworking;
use crate::id::{PodNetworkingId, SecurityGroup};
use crate::outcome::{Outcome, Refusal};
use crate::row::{
    AllocationType, Change, EniType, PodNetworking, PodNetworkingSpec, Policy, VSwitch,
};
use std::sync::Arc;

/// The maximum number of PodNetworking rules. It is limited because every ADD evaluates all of
/// them.
const RULES_MAX: usize = 256;
/// The maximum number of vSwitches in a PodNetworking rule. It equals the limit for a node pool.
const VSWITCHES_MAX: usize = 64;
/// The shortest TTL that a PodNetworking rule may give its claims. The claim must survive while an
/// evicted pod is rescheduled, which can take minutes if the new node has to pull the image.
/// Alibaba Cloud's Kubernetes service (ACK) has the same minimum.
const TTL_MIN_MS: u64 = 300_000;

pub(super) fn decide(context: &Context, command: &SetPodNetworking) -> Decided {
    let ledger = context.ledger;
    let known = ledger.pod_networking_named(&command.name);
    if known.is_none() && ledger.pod_networkings().len() >= RULES_MAX {
        let reason = format!("at most {RULES_MAX} PodNetworkings can exist; delete one first");
        return Err(invalid("name", reason));
    }
    let spec = &command.spec;
    let after = PodNetworking {
        id: known.map_or(PodNetworkingId(context.revision.0), |row| row.id),
        name: command.name.clone(),
        spec: PodNetworkingSpec {
            selector: selector::validated(&spec.selector)?,
            security_groups: validated_groups(&spec.security_groups)?,
            ..spec.clone()
        },
    };
    check_vswitches(context, spec)?;
    check_allocation(spec.allocation)?;
    if known.is_some_and(|before| **before == after) {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let change = Change::PodNetworking {
        id: after.id,
        before: known.cloned(),
        after: Some(Arc::new(after)),
    };
    Ok(Decision {
        changes: vec![change],
        outcome: Outcome::Done,
    })
}

/// Validates and sorts the rule's security groups. An empty list means that the node pool's groups
/// apply.
fn validated_groups(given: &[SecurityGroup]) -> Result<Vec<SecurityGroup>, Refusal> {
    match given {
        [] => Ok(Vec::new()),
        some => security_groups::sorted(some),
    }
}

/// Checks that the rule's vSwitches exist and are distinct, and that either all or none of them
/// have a zone. If the rule has ENI settings, they must all be in a VPC.
fn check_vswitches(context: &Context, spec: &PodNetworkingSpec) -> Result<(), Refusal> {
    let count = spec.vswitches.len();
    if count > VSWITCHES_MAX {
        let reason = format!("has {count} entries, at most {VSWITCHES_MAX} are allowed");
        return Err(invalid("vswitches", reason));
    }
    let rows: Vec<&Arc<VSwitch>> = spec
        .vswitches
        .iter()
        .map(|id| context.vswitch(*id))
        .map(|entry| entry.map(|entry| &entry.row))
        .collect::<Result<_, _>>()?;
    if let Some((_, row)) = rows.iter().enumerate().find(|(place, row)| {
        let before = &rows[..*place];
        before.iter().any(|other| other.id == row.id)
    }) {
        return Err(invalid(
            "vswitches",
            format!("{} is listed twice", row.name),
        ));
    }
    let is_nowhere = |row: &&&Arc<VSwitch>| row.zone.as_str().is_empty();
    if let Some(row) = rows.iter().find(is_nowhere)
        && rows.iter().any(|row| !is_nowhere(&row))
    {
        let reason = format!(
            "{} has no zone, but other vSwitches in the list do; either all must have a zone, or none",
            row.name
        );
        return Err(invalid("vswitches", reason));
    }
    let needs_enis = spec.eni_type != EniType::Default || !spec.security_groups.is_empty();
    let is_routed = |row: &&&Arc<VSwitch>| row.kind == NetworkKind::Routed;
    match rows.iter().find(is_routed).filter(|_| needs_enis) {
        None => Ok(()),
        Some(row) => {
            let reason = format!(
                "{} is a routed network without ENIs, so the rule cannot set an ENI type or security groups",
                row.name
            );
            Err(invalid("vswitches", reason))
        }
    }
}

fn check_allocation(allocation: AllocationType) -> Result<(), Refusal> {
    match allocation {
        AllocationType::Fixed(Policy::Ttl { ttl_ms }) if ttl_ms < TTL_MIN_MS => {
            let reason = format!(
                "a TTL of {} s is below the minimum of {} s; a pod could lose its address while it is rescheduled",
                ttl_ms / 1_000,
                TTL_MIN_MS / 1_000
            );
            Err(invalid("release", reason))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
