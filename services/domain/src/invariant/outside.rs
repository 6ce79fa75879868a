//! The invariant for masquerading and BGP settings (A19).

use super::{Violation, violation};
use crate::address::NetworkKind;
use crate::ledger::Ledger;

/// Checks that only routed vSwitches are masqueraded or announced, and that no node has two BGP
/// sessions with the same router (invariant A19).
pub(super) fn can_be_announced(ledger: &Ledger) -> Result<(), Violation> {
    if let Some(row) = ledger
        .vswitches()
        .find(|row| row.kind != NetworkKind::Routed && row.outside.is_set())
    {
        return violation(
            "A19",
            format!(
                "vSwitch {} is in a VPC, but is masqueraded or announced",
                row.name
            ),
        );
    }
    for row in ledger.bgp_peers() {
        if let Some(other) = ledger.bgp_peers().find(|other| row.conflicts_with(other)) {
            return violation(
                "A19",
                format!(
                    "the BGP peers {} and {} share an address, a port and a node",
                    row.name, other.name
                ),
            );
        }
    }
    Ok(())
}
