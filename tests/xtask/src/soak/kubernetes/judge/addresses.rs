//! No address is on two live pods, and no pod loses its own. No fault excuses either.

use super::history::{History, Sandbox};
use super::{Rule, Violation};
use crate::soak::kubernetes::workload::Family;

pub fn judge(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (index, later) in history.sandboxes.iter().enumerate() {
        let earlier = &history.sandboxes[..index];
        let mut report = |rule: Rule, other: &Sandbox| {
            violations.push(rule.at(
                later.span.from_ms,
                format!("{}, and {}", describe(other), describe(later)),
            ));
        };
        for other in earlier {
            if shares_address(other, later) && other.span.overlaps(later.span) {
                report(Rule::AddressTwice, other);
            }
        }
        if let Some(other) = earlier.iter().rfind(|other| has_lost_address(other, later)) {
            report(Rule::AddressChanged, other);
        } else if !later
            .addresses
            .iter()
            .copied()
            .map(Family::of)
            .eq(Family::ALL)
        {
            let text = format!("{}, not one of each family", describe(later));
            violations.push(Rule::AddressChanged.at(later.span.from_ms, text));
        }
    }
    violations
}

pub fn shares_address(sandbox: &Sandbox, other: &Sandbox) -> bool {
    sandbox.pod != other.pod
        && sandbox
            .addresses
            .iter()
            .any(|address| other.addresses.contains(address))
}

/// A running pod has other addresses than before, or a static address has not stayed with its name.
fn has_lost_address(earlier: &Sandbox, later: &Sandbox) -> bool {
    if !earlier.pod.is_static() {
        earlier.pod == later.pod && earlier.started_ms == later.started_ms
    } else if earlier.pod.slot == later.pod.slot {
        earlier.addresses != later.addresses
    } else {
        shares_address(earlier, later)
    }
}

fn describe(sandbox: &Sandbox) -> String {
    format!(
        "{} had {:?} {}",
        sandbox.pod, sandbox.addresses, sandbox.span
    )
}
