//! Deletes a vSwitch that is no longer in use.

use super::{Context, Decided, Decision, warm};
use crate::command::DeleteVSwitch;
use crate::ledger::FamilyCounts;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::Change;
use std::collections::BTreeMap;

/// The address states that do not prevent deleting a vSwitch, because no pod or claim has such an
/// address.
const FORGETTABLE: [&str; 3] = ["free", "cooling", "excluded"];
/// The state of addresses that are used by something outside Berth. Before cluster version 4, such
/// addresses prevented the deletion of their vSwitch.
const FOREIGN: &str = "foreign";
/// The state of addresses that are pre-allocated to nodes for their next pods.
const IDLE: &str = "idle";

pub(super) fn decide(context: &Context, command: &DeleteVSwitch) -> Decided {
    let ledger = context.ledger;
    let name = command.name.to_string();
    let Some(row) = ledger.vswitch_named(&command.name) else {
        return Err(Refusal::NotFound {
            what: "vSwitch",
            name,
        });
    };
    let is_forgettable = |state: &str| {
        FORGETTABLE.contains(&state)
            || state == FOREIGN && !legacy::keeps_vswitch_for_foreign_addresses(ledger)
    };
    let mut changes = warm::free_warm_addresses(context, row, |_| true);
    let counts = ledger.counts(row.id).unwrap_or_default();
    let idle: u128 = counts.families().map(|(_, family)| family.idle).sum();
    let all_go = idle == changes.len() as u128;
    let mut used: BTreeMap<&str, u128> = BTreeMap::new();
    for (state, count) in counts.families().flat_map(|(_, family)| family.states()) {
        if count > 0 && !is_forgettable(state) && !(state == IDLE && all_go) {
            *used.entry(state).or_default() += count;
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
fn describe_use(name: &str, used: &BTreeMap<&str, u128>) -> String {
    let mut parts = Vec::new();
    for (&state, &count) in used {
        let subject = match count {
            1 => "address is",
            _ => "addresses are",
        };
        let purpose = FamilyCounts::state_in_words(state);
        parts.push(format!("{count} {subject} {purpose}"));
    }
    let advice = if used.contains_key("bound") {
        format!("delete those pods first (`berthctl allocation list --vswitch {name}` lists them)")
    } else if used.contains_key("held") {
        "delete those claims first (see `berthctl claim list`)".to_owned()
    } else {
        format!("see `berthctl vswitch show {name}`")
    };
    format!("{}; {advice}", parts.join(", "))
}
