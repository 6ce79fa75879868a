//! Sends commands of every kind to a copy of the cluster's ledger. Whatever it accepts must keep the rules, and load again.

use super::rows::Rows;
use super::settings::SETTINGS;
use super::statements::{STATEMENTS, remove_node, report};
use crate::world::Violation;
use berth_domain::command::Header;
use berth_domain::ledger::Chunk;
use berth_domain::{Ledger, invariant};
use berth_testkit_core::random::Random;
use berthd_replica::codec::SnapshotChunks;
use std::collections::BTreeSet;

const COMMANDS: usize = 60;

/// Adds the commands' names to `sent`.
pub fn on_copy(
    ledger: &Ledger,
    random: &mut Random,
    sent: &mut BTreeSet<&'static str>,
) -> Result<(), Violation> {
    let mut copy = reloaded(ledger)?;
    let mut accepted = Vec::new();
    for _ in 0..COMMANDS {
        let mut rows = Rows {
            ledger: &copy,
            random,
            is_annex: false,
        };
        // Without many reports and removals, no recovery would close.
        let command = if copy.is_recovering() && rows.random.chance(300) {
            rows.pick([report, report, remove_node])
                .and_then(|draw| draw(&mut rows))
        } else {
            rows.pick(SETTINGS.iter().chain(STATEMENTS))
                .and_then(|draw| draw(&mut rows))
        };
        let Some(command) = command else { continue };
        sent.insert(command.name());
        let header = Header {
            ledger_time_ms: copy.ledger_time_ms() + random.below(100),
            wall_time_ms: copy.wall_time_ms(),
        };
        if copy
            .apply(&header, vec![super::proposal("", command.clone())])
            .groups
            .is_empty()
        {
            continue;
        }
        if let Some(wrong) = invariant::check_all(&copy).pop() {
            return Err(Violation::new(
                wrong.id,
                format!(
                    "on a copy: {}, after {command:?}, which followed {accepted:?}",
                    wrong.what
                ),
            ));
        }
        accepted.push(command.name());
    }
    reloaded(&copy).map(drop)
}

/// H2: a ledger's snapshot loads, and gives the same ledger.
fn reloaded(ledger: &Ledger) -> Result<Ledger, Violation> {
    let decoded = |bytes: Vec<u8>| {
        Chunk::from_bytes(&bytes)
            .expect("a chunk that was just written")
            .records
    }; // a panic is a violation
    match Ledger::from_records(SnapshotChunks::new(ledger.compact_records()).flat_map(decoded)) {
        Ok(loaded) if loaded.digest() == ledger.digest() => Ok(loaded),
        Ok(_) => Err(Violation::new("H2", "a snapshot gives another ledger")),
        Err(error) => Err(Violation::new("H2", error.to_string())),
    }
}
