//! Checks that a command's changes keep [the references between rows](crate::reference) valid. The
//! check runs for all commands, so a new command cannot bypass it.

use super::Context;
use crate::ledger::Ledger;
use crate::legacy;
use crate::outcome::Refusal;
use crate::planted::{self, Planted};
use crate::reference::{self, Target};
use crate::repair::unprotected_addresses;
use crate::row::{AddressState, Change, Record, VSwitch};

const AWAIT_THE_CLOUD: &str = "Berth returns the addresses and ENIs that no pod, claim or pool needs, so try again in ten minutes \
    (see `berthctl eni list`)";

/// Refuses changes that would leave a row referring to something that no longer exists. If the
/// ledger is already inconsistent, this also quarantines addresses that could otherwise be assigned
/// twice.
///
/// The check skips deletions of allocations, claims, ENIs and jobs, because they are too frequent.
/// The commands that delete those rows update the references themselves, and invariant A20 verifies
/// that.
pub(super) fn enforce(context: &Context, changes: &mut Vec<Change>) -> Result<(), Refusal> {
    let subject = changes.iter().find_map(affected_row);
    let inherits = changes.iter().any(inherits_state);
    if subject.is_none() && !inherits {
        return Ok(());
    }
    let mut after = context.ledger.clone();
    after.install(changes);
    let is_strict = !legacy::checks_only_references_of_settings(context.ledger)
        && !planted::has(Planted::ReferencesIgnored);
    if let Some((what, name)) = subject {
        let forgotten = || {
            changes
                .iter()
                .filter(|_| is_strict)
                .find_map(|change| forgotten_on_eni(context.ledger, &after, change))
        };
        if let Some(by) =
            describe_dangling_reference(context.ledger, &after, is_strict).or_else(forgotten)
        {
            return Err(Refusal::InUse { what, name, by });
        }
    }
    if legacy::checks_only_references_of_settings(&after) {
        return Ok(());
    }
    let addresses = if inherits {
        unprotected_addresses(&after, reference::all_tables(&after))
    } else {
        unprotected_addresses(&after, after.enis().cloned().map(Record::Eni))
    };
    for (address, vswitch) in addresses {
        let state = AddressState::Quarantined {
            since: context.revision,
        };
        changes.push(Change::address(
            vswitch,
            address,
            after.address_state(address),
            Some(state),
        ));
    }
    Ok(())
}

/// Returns the kind and name of the affected row if the change could break a reference. That is the
/// case if it removes a vSwitch, pool, node or claim template, or changes a vSwitch's address
/// ranges.
fn affected_row(change: &Change) -> Option<(&'static str, String)> {
    let is_same = |old: &VSwitch, new: &VSwitch| {
        old.subnets().eq(new.subnets()) && old.excluded == new.excluded
    };
    Some(match change {
        Change::VSwitch {
            before: Some(old),
            after: Some(new),
            ..
        } if is_same(old, new) => return None,
        Change::VSwitch { before, after, .. } => (
            "vSwitch",
            before.as_ref().or(after.as_ref())?.name.to_string(),
        ),
        Change::NodePool {
            before,
            after: None,
            ..
        } => ("node pool", before.as_ref()?.name.to_string()),
        Change::Node {
            before,
            after: None,
            ..
        } => ("node", before.as_ref()?.name.to_string()),
        Change::ClaimTemplate {
            name, after: None, ..
        } => ("claim template", name.to_string()),
        _ => return None,
    })
}

/// Returns true if the change raises the cluster version or begins a recovery. In both cases, the
/// ledger's rows may be inconsistent, because they come from an older release or from a backup.
fn inherits_state(change: &Change) -> bool {
    match change {
        Change::Cluster { before, after } => before.version != after.version,
        Change::Recovery { before, after } => {
            before.as_ref().map(|row| row.began) != after.as_ref().map(|row| row.began)
        }
        _ => false,
    }
}

/// Describes the first row whose reference would break, or returns `None`. Unless `is_strict` is
/// set, only pools, PodNetworking rules, claim templates and nodes are checked.
fn describe_dangling_reference(before: &Ledger, after: &Ledger, is_strict: bool) -> Option<String> {
    reference::small_tables(after).find_map(|row| {
        let target = reference::missing(after, &row).find(|target| target.exists(before))?;
        let (name, remedy) = reference::describe(&row);
        match (row, target) {
            (Record::NodePool(_) | Record::PodNetworking(_), _) => {
                Some(format!("{name} lists it; {remedy} first"))
            }
            (Record::ClaimTemplate(_) | Record::Node(_), _) => {
                Some(format!("{name} uses it; {remedy} first"))
            }
            _ if !is_strict => None,
            (Record::Claim(_), Target::Address(_, address)) => Some(format!(
                "{address} is the next address of {name}; revert the edit that asked for it, or run `berthctl claim move` with the \
                 claim's present vSwitch and address"
            )),
            (_, Target::Address(_, address)) => {
                Some(format!("{name} still has {address}; {AWAIT_THE_CLOUD}"))
            }
            (Record::Eni(_), _) => Some(format!("{name} still uses it; {AWAIT_THE_CLOUD}")),
            _ => Some(format!("{name} uses it; {remedy} first")),
        }
    })
}

/// Checks whether a change of a vSwitch would lose track of an address that is still on an ENI. If
/// so, returns a message for the user.
///
/// Such a change normally drops the rows of recently released addresses. But those rows are the
/// only record that an ENI still has the addresses.
fn forgotten_on_eni(before: &Ledger, after: &Ledger, change: &Change) -> Option<String> {
    let Change::VSwitch { id, .. } = change else {
        return None;
    };
    before.addresses(*id).find_map(|(address, state)| {
        let (node, eni) = state.on_eni()?;
        let is_forgotten =
            !Target::Address(*id, address).exists(after) && after.eni_named(node, eni).is_some();
        is_forgotten.then(|| format!("ENI {eni} still has {address}; {AWAIT_THE_CLOUD}"))
    })
}

#[cfg(test)]
mod tests;
