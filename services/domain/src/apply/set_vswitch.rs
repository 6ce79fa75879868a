//! Changes an existing vSwitch's CIDRs, exclusions, cooling period or other settings, or adds its
//! second IP family. The change is refused if it would remove an address that is in use.

use super::create_vswitch::{quarantine_reported_addresses, with_exclusions};
use super::note_vswitch::with_reservations;
use super::{Context, Decided, Decision, invalid, outside, warm};
use crate::address::{Family, NetworkKind, Subnet, address};
use crate::command::SetVSwitch;
use crate::id::VSwitchName;
use crate::ledger::vswitches::Entry;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Lease, Phase, VSwitch};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of addresses that an error message lists.
const ADDRESSES_LISTED_MAX: usize = 3;

pub(super) fn decide(context: &Context, command: &SetVSwitch) -> Decided {
    let before = find_vswitch(context, &command.name)?;
    let mut row = VSwitch {
        ipv4: command.ipv4,
        ipv6: command.ipv6,
        cooling_ms: command.cooling_ms,
        overlay_fencing: command.overlay_fencing,
        lease: if command.lease == before.lease.is_on {
            before.lease
        } else {
            Lease {
                is_on: command.lease,
                since: context.revision,
            }
        },
        outside: outside::validated(
            command.outside.as_ref().unwrap_or(&before.outside),
            before.kind,
        )?,
        ..(**before).clone()
    };
    let may_move = before.cloud.is_none() && !legacy::never_moves_vswitches(context.ledger);
    for family in Family::ALL {
        match (before.subnet(family), row.subnet(family)) {
            (None, Some(added)) if added.family() == family => {
                check_may_add(context, before, family)?;
                row.notes.get_or_insert_default().added_family = Some(family);
            }
            (old, new) => check_family(old, new, family, may_move)?,
        }
    }
    let after = with_exclusions(context, row, &command.exclusions)?;
    replace(context, before, with_reservations(after)?)
}

pub(super) fn find_vswitch<'a>(
    context: &'a Context,
    name: &VSwitchName,
) -> Result<&'a Arc<VSwitch>, Refusal> {
    context
        .ledger
        .vswitch_named(name)
        .ok_or_else(|| Refusal::NotFound {
            what: "vSwitch",
            name: name.to_string(),
        })
}

/// Returns the changes that replace the vSwitch's row with `after`. Returns an error if that would
/// remove an address that is in use.
pub(super) fn replace(context: &Context, before: &Arc<VSwitch>, after: VSwitch) -> Decided {
    if **before == after {
        return Ok(Decision::nothing(Outcome::VSwitch(before.id)));
    }
    check_overlap(context, &after)?;
    outside::check_hosts(context, Some(before), &after)?;
    let is_removed = |at: IpAddr| !after.contains(at) || after.excludes(at);
    let warm = warm::free_warm_addresses(context, before, is_removed);
    check_use(context, before, &warm, is_removed)?;
    // A restore can bring back an old exclusion that covers a running pod's address. If this change
    // removes that exclusion, the address must be quarantined.
    let was_excluded =
        |at| before.excludes(at) && !legacy::frees_formerly_excluded_strays(context.ledger);
    let grown = quarantine_reported_addresses(context, &after)
        .into_iter()
        .filter(|change| match change {
            Change::Address { address, .. } => !before.contains(*address) || was_excluded(*address),
            _ => true,
        });
    let mut changes = warm;
    changes.push(Change::VSwitch {
        id: before.id,
        before: Some(before.clone()),
        after: Some(Arc::new(after.clone())),
    });
    changes.extend(grown);
    Ok(Decision {
        changes,
        outcome: Outcome::VSwitch(before.id),
    })
}

fn cidr_field(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4.cidr",
        Family::V6 => "ipv6.cidr",
    }
}

/// Checks that the vSwitch may get `family` as its second IP family. That is not possible in a VPC,
/// because the code that manages ENIs assumes that every IPv4 address on a dual-stack ENI is paired
/// with an IPv6 address.
fn check_may_add(context: &Context, row: &VSwitch, family: Family) -> Result<(), Refusal> {
    if row.kind == NetworkKind::Vpc {
        let reason = "a vSwitch in a VPC cannot gain an IP family; create another vSwitch";
        return Err(invalid(cidr_field(family), reason));
    }
    legacy::check_may_add_family(context.ledger)
}

/// Checks the new CIDR of one IP family. Normally it must contain the old CIDR or lie within it, so
/// that pods keep their gateway and network prefix.
///
/// With `may_move`, any CIDR is accepted here. But the vSwitch then loses all its old addresses, so
/// [`check_use`] allows the move only if none of them is in use.
fn check_family(
    before: Option<&Subnet>,
    after: Option<&Subnet>,
    family: Family,
    may_move: bool,
) -> Result<(), Refusal> {
    let field = cidr_field(family);
    match (before, after) {
        (None, None) => Ok(()),
        (Some(before), Some(after)) if after.family() == family => {
            let holds = |outer: &Subnet, inner: &Subnet| outer.cidr.contains(&inner.cidr);
            if may_move || holds(before, after) || holds(after, before) {
                Ok(())
            } else {
                Err(invalid(
                    field,
                    format!(
                        "{} neither contains nor is inside the current CIDR {}; a cloud's vSwitch cannot move, \
                         so create another vSwitch for that CIDR",
                        after.cidr, before.cidr
                    ),
                ))
            }
        }
        (_, Some(after)) => Err(invalid(
            field,
            format!("{} is not an {family} CIDR", after.cidr),
        )),
        (Some(_), None) => Err(invalid(
            field,
            "cannot remove an IP family from a vSwitch; keep its CIDR, or create another vSwitch",
        )),
    }
}

fn check_overlap(context: &Context, after: &VSwitch) -> Result<(), Refusal> {
    let mut others = context
        .ledger
        .vswitches
        .iter()
        .filter(|entry: &&Entry| entry.row.id != after.id);
    let hit = others.find_map(|entry| {
        let other_subnet = entry.row.subnets();
        let mut pairs = other_subnet.flat_map(|other_subnet| {
            after
                .subnets()
                .map(move |own_subnet| (other_subnet, own_subnet))
        });
        let (other_subnet, own_subnet) = pairs.find(|(other_subnet, own_subnet)| {
            let (first, last) = other_subnet.span();
            let (start, end) = own_subnet.span();
            first <= end && start <= last
        })?;
        Some((other_subnet.cidr, own_subnet.cidr, entry.row.name.clone()))
    });
    match hit {
        None => Ok(()),
        Some((theirs, ours, vswitch)) => Err(Refusal::Overlap {
            cidr: ours.to_string(),
            other: theirs.to_string(),
            vswitch,
        }),
    }
}

/// Returns an error if the change removes an address that is or may be in use.
///
/// The predicate `is_removed` selects the addresses that the change removes. `warm` lists the
/// changes with which the same command frees pre-allocated addresses, so those do not count as in
/// use.
fn check_use(
    context: &Context,
    before: &VSwitch,
    warm: &[Change],
    is_removed: impl Fn(IpAddr) -> bool,
) -> Result<(), Refusal> {
    let freed: BTreeSet<IpAddr> = warm
        .iter()
        .filter_map(|change| match change {
            Change::Address { address, .. } => Some(*address),
            _ => None,
        })
        .collect();
    let mut used = Vec::new();
    let mut count = 0;
    for subnet in before.subnets() {
        for (number, place) in context.ledger.addresses.in_subnet(subnet) {
            let at = address(number);
            if is_removed(at) && !is_forgettable(place.phase()) && !freed.contains(&at) {
                count += 1;
                if used.len() < ADDRESSES_LISTED_MAX {
                    used.push(format!("{at} ({})", place.phase().name()));
                }
            }
        }
    }
    match count {
        0 => Ok(()),
        _ => Err(Refusal::InUse {
            what: "vSwitch",
            name: before.name.to_string(),
            by: format!(
                "the change would remove {count} address(es) still in use, including {}; release them first: cordon the nodes, delete \
                 their pods and claims (see `berthctl allocation list --vswitch {name}` and `berthctl claim list`), and uncordon the nodes \
                 once the change is applied. To keep the pods, add another vSwitch instead",
                used.join(", "),
                name = before.name
            ),
        }),
    }
}

/// Returns true if the row of an address in this state can be dropped safely, because no pod, node
/// or claim has the address.
pub(crate) fn is_forgettable(phase: Phase) -> bool {
    matches!(
        phase,
        Phase::NeverUsed | Phase::Free | Phase::Cooling | Phase::Foreign
    )
}

#[cfg(test)]
mod tests;
