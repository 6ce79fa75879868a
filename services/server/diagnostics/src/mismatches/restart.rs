//! Predicts whether a running pod would get its static address if it were replaced.

use super::running::{self, FreeSlots, Running};
use berth_domain::Ledger;
use berth_domain::row::{Allocation, ClaimState};
use berthd_allocator::request::Wanted;
use berthd_facts::{Facts, NamedPod};
use std::sync::Arc;

/// Returns true if an interface of the pod lacks the claim that it should have, and a replacement
/// of the pod would get that claim without waiting.
pub(crate) fn gains_by_restart(
    ledger: &Ledger,
    facts: &Facts,
    slots: &FreeSlots<'_>,
    named: &NamedPod,
) -> bool {
    let rows = running::rows(ledger, named);
    let Some(pod) = running::started_pod(facts, named, &rows) else {
        return false;
    };
    let gains = |row: &Arc<Allocation>| {
        let request = Running { row, rows: &rows }.request(ledger, &pod, false);
        let has_slot = |wanted: Option<&Wanted>| match wanted {
            Some(Wanted::Slot(template)) => slots.has_one_for(template, named),
            _ => true,
        };
        if row.claim.is_some() {
            return request.should_end_own_claim(ledger, facts)
                && has_slot(request.asked.shared.get());
        }
        match (request.claim.get(), &request.existing) {
            (_, Some(claim)) => matches!(claim.state, ClaimState::Held { .. }),
            (wanted @ Some(Wanted::Slot(_) | Wanted::Own), None) => has_slot(wanted),
            (Some(Wanted::Key(_) | Wanted::Owned(_)) | None, None) => false,
        }
    };
    rows.iter().any(gains)
}
