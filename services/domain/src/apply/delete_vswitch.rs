//! Deletes a vSwitch that is no longer in use.

use super::{Context, Decided, Decision, warm};
use crate::command::DeleteVSwitch;
use crate::ledger::FamilyCounts;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Phase};
use std::collections::BTreeMap;

pub(super) fn decide(context: &Context, command: &DeleteVSwitch) -> Decided {
    let ledger = context.ledger;
    let name = command.name.to_string();
    let Some(row) = ledger.vswitch_named(&command.name) else {
        return Err(Refusal::NotFound {
            what: "vSwitch",
            name,
        });
    };
    let mut changes = warm::free_warm_addresses(context, row, |_| true);
    let counts = ledger.counts(row.id).unwrap_or_default();
    let idle: u128 = counts.families().map(|(_, family)| family.idle).sum();
    let all_go = idle == changes.len() as u128;
    let prevents_deletion = |phase| match phase {
        Phase::Free | Phase::Cooling | Phase::Excluded => false,
        Phase::Idle => !all_go,
        Phase::Foreign => legacy::keeps_vswitch_for_foreign_addresses(ledger),
        _ => true,
    };
    let mut used: BTreeMap<Phase, u128> = BTreeMap::new();
    for (phase, count) in counts.families().flat_map(|(_, family)| family.phases()) {
        if count > 0 && prevents_deletion(phase) {
            *used.entry(phase).or_default() += count;
        }
    }
    if !used.is_empty() {
        let by = describe_use(&name, &used);
        return Err(Refusal::InUse {
            what: "vSwitch",
            name,
            by,
        });
    }
    changes.push(Change::VSwitch {
        id: row.id,
        before: Some(row.clone()),
        after: None,
    });
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Builds the message that explains why a vSwitch cannot be deleted. It counts the addresses in use
/// by state, and suggests what to do.
fn describe_use(name: &str, used: &BTreeMap<Phase, u128>) -> String {
    let mut parts = Vec::new();
    let mut by_name = Vec::from_iter(used);
    by_name.sort_by_key(|(phase, _)| phase.name());
    for (&phase, &count) in by_name {
        let subject = match count {
            1 => "address is",
            _ => "addresses are",
        };
        let purpose = FamilyCounts::phase_in_words(phase);
        parts.push(format!("{count} {subject} {purpose}"));
    }
    let advice = if used.contains_key(&Phase::Bound) {
        format!("delete those pods first (`berthctl allocation list --vswitch {name}` lists them)")
    } else if used.contains_key(&Phase::Held) {
        "delete those claims first (see `berthctl claim list`)".to_owned()
    } else {
        format!("see `berthctl vswitch show {name}`")
    };
    format!("{}; {advice}", parts.join(", "))
}
