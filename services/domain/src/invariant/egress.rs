//! The invariant for the source ports of egress claims (A21).

use super::{Violation, violation};
use crate::ledger::Ledger;
use crate::row::ClaimState;

/// Checks that no two port blocks of an egress claim overlap, and that no pod is assigned its
/// address (invariant A21).
pub(super) fn one_holder_per_port(ledger: &Ledger) -> Result<(), Violation> {
    for (claim, egress) in ledger.egress_claims() {
        let name = &claim.name;
        if matches!(claim.state, ClaimState::Bound { .. }) {
            return violation("A21", format!("a pod holds egress claim {name}"));
        }
        let mut neighbours = egress.blocks.windows(2);
        if let Some(pair) = neighbours.find(|pair| pair[0].ports.last >= pair[1].ports.first) {
            let what = format!(
                "the blocks {} and {} of claim {name} overlap",
                pair[0].ports, pair[1].ports
            );
            return violation("A21", what);
        }
    }
    Ok(())
}
