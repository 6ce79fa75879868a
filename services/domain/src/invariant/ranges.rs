//! Invariants about the address ranges of vSwitches (A16 and A17).

use super::{Violation, violation};
use crate::address::{Family, address};
use crate::ledger::Ledger;
use crate::row::Allocation;

/// Checks that every recorded address is inside a vSwitch and not excluded (invariant A16). Each
/// allocation must also have one address for each IP family of its vSwitch, with IPv4 first. It
/// may lack only a family that was added to the vSwitch later.
pub(super) fn in_range(ledger: &Ledger) -> Result<(), Violation> {
    for (number, _) in ledger.addresses.span(0, u128::MAX) {
        let address = address(number);
        let vswitch = ledger.vswitch_containing(address);
        if vswitch.is_none_or(|vswitch| vswitch.excludes(address)) {
            return violation(
                "A16",
                format!("{address} has been assigned, but is excluded or outside every vSwitch"),
            );
        }
    }
    for node in ledger.nodes() {
        ledger
            .node_allocations(node.id)
            .try_for_each(|row| has_all_families(ledger, row))?;
    }
    Ok(())
}

fn has_all_families(ledger: &Ledger, row: &Allocation) -> Result<(), Violation> {
    let families = row.addresses.iter().map(|address| Family::of(*address));
    let own = ledger.vswitch(row.vswitch);
    let whole = own.is_some_and(|vswitch| {
        (families.eq(vswitch.families()) || vswitch.is_missing_added_family(&row.addresses))
            && row
                .addresses
                .iter()
                .all(|address| vswitch.contains(*address))
    });
    if whole {
        Ok(())
    } else {
        violation(
            "A16",
            format!(
                "allocation {} has the addresses {:?}, instead of one for each IP family of its vSwitch",
                row.key, row.addresses
            ),
        )
    }
}

/// Checks that no two subnets overlap, and that the index by address finds each of them (invariant
/// A17).
pub(super) fn disjoint(ledger: &Ledger) -> Result<(), Violation> {
    let subnets = ledger
        .vswitches()
        .flat_map(|row| row.subnets().map(move |subnet| (subnet, row)));
    let mut spans: Vec<_> = subnets
        .map(|(subnet, row)| (subnet.span(), subnet.cidr, row))
        .collect();
    spans.sort_by_key(|(span, ..)| *span);
    for pair in spans.windows(2) {
        if pair[0].0.1 >= pair[1].0.0 {
            return violation(
                "A17",
                format!("the vSwitch CIDRs {} and {} overlap", pair[0].1, pair[1].1),
            );
        }
    }
    for ((first, last), cidr, row) in spans {
        let found = [first, last].map(|number| ledger.vswitches.containing(number));
        if found != [Some(row.id); 2] {
            return violation(
                "A17",
                format!(
                    "{cidr} of vSwitch {} is missing from the index of address ranges",
                    row.name
                ),
            );
        }
    }
    Ok(())
}
