//! The invariant that protects running pods' addresses after a restore (A2).

use super::{Violation, violation};
use crate::command::CommandKind;
use crate::event::EventGroup;
use crate::ledger::Ledger;
use crate::row::{Change, Phase};

/// Checks that no new pod can get the address of a stray (invariant A2). A stray is a running
/// sandbox that a node reported after a restore, and that did not fit the ledger. Each stray must
/// also be in the index by address.
pub(super) fn stray_addresses_are_withheld(ledger: &Ledger) -> Result<(), Violation> {
    for stray in ledger.strays() {
        for address in &stray.addresses {
            if !ledger.strays_at(*address).any(|found| found == stray) {
                let key = &stray.key;
                return violation(
                    "A2",
                    format!(
                        "pod interface {key}, reported by its node after a restore, is missing from the index for {address}"
                    ),
                );
            }
            let vswitch = ledger.vswitch_containing(*address);
            let phase = ledger.phase(*address);
            let given = vswitch.is_some_and(|vswitch| !vswitch.excludes(*address));
            if given && !matches!(phase, Phase::Bound | Phase::Quarantined | Phase::Disputed) {
                let key = &stray.key;
                let phase = phase.name();
                return violation(
                    "A2",
                    format!(
                        "a node reported after a restore that pod interface {key} uses {address}, but the address is {phase}"
                    ),
                );
            }
        }
    }
    Ok(())
}

/// Checks that a command assigned no address while a recovery was open (invariant A2). The recovery
/// itself, the nodes' reports and the operator's copy are exempt. `before` is the ledger as it was
/// before the command.
pub fn nothing_assigned_during_recovery(
    before: &Ledger,
    group: &EventGroup,
) -> Result<(), Violation> {
    if !before.is_recovering()
        || matches!(
            group.cause,
            CommandKind::ConfirmNode | CommandKind::Recover | CommandKind::MergeCopy
        )
    {
        return Ok(());
    }
    for change in &group.changes {
        let Change::Address {
            address,
            before: from,
            after,
            ..
        } = change
        else {
            continue;
        };
        let from = Phase::of(from.as_ref());
        let to = Phase::of(after.as_ref());
        let given = matches!(to, Phase::Bound | Phase::Idle | Phase::Held)
            && !matches!(from, Phase::Bound | Phase::Disputed | Phase::Cooling);
        let contested = to == Phase::Bound && before.is_contested(*address);
        if given || contested {
            return violation(
                "A2",
                format!(
                    "{address} changed from {} to {} (command {}) before every node had reported its pods after the restore",
                    from.name(),
                    to.name(),
                    group.cause
                ),
            );
        }
    }
    Ok(())
}
