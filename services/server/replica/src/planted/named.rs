//! Enables deliberate bugs for a whole process, for the fault tests. They are listed in the
//! `BERTH_PLANTED` environment variable at startup.

use super::Planted;
use berth_domain::planted::{Planted as OfLedger, plant_everywhere};
use berth_raft::options::Mutant;
use berth_store::DatabaseOptions;
use std::sync::OnceLock;

/// The environment variable that lists the bugs to enable, separated by commas.
const VARIABLE: &str = "BERTH_PLANTED";

const ALL: [(&str, Planted); 14] = [
    ("acknowledge-early", Planted::AcknowledgeEarly),
    ("read-alone", Planted::ReadAlone),
    ("read-alone-after-pause", Planted::ReadAloneAfterPause),
    ("commit-alone", Planted::CommitAlone),
    ("trust-any-store", Planted::TrustAnyStore),
    ("ignore-rollback", Planted::IgnoreRollback),
    ("no-barrier", Planted::NoBarrier),
    ("ignore-sync-errors", Planted::IgnoreSyncErrors),
    ("no-watermark", Planted::NoWatermark),
    ("wall-clock", Planted::WallClock),
    ("forget-repeats", Planted::ForgetRepeats),
    ("bear-slow-disk", Planted::BearSlowDisk),
    ("grants-after-restore", Planted::GrantsAfterRestore),
    ("next-version", Planted::NextVersion),
];

/// The deliberate bugs that are implemented in the ledger's crate. Each is paired with the
/// corresponding variant of that crate's own enum.
const OF_LEDGER: [(Planted, OfLedger); 2] = [
    (Planted::GrantsAfterRestore, OfLedger::GrantsAfterRestore),
    (Planted::NextVersion, OfLedger::NextVersion),
];

static ENABLED: OnceLock<Vec<Planted>> = OnceLock::new();

/// Returns the deliberate bugs that are enabled for the whole process. The list is empty unless the
/// program has called [`enable_from_env`].
pub(super) fn enabled_for_process() -> &'static [Planted] {
    ENABLED.get().map_or(&[], Vec::as_slice)
}

/// Enables the deliberate bugs listed in `BERTH_PLANTED` for the whole process, and returns them.
///
/// # Panics
/// Panics on an unknown name. Otherwise a misspelt name would enable no bug, and the test would not
/// check what it is meant to.
pub fn enable_from_env() -> &'static [Planted] {
    ENABLED.get_or_init(|| {
        let said = std::env::var(VARIABLE).unwrap_or_default();
        let names = said.split(',').filter(|name| !name.is_empty());
        let known = names.map(|name| {
            by_name(name).unwrap_or_else(|| panic!("{VARIABLE}: there is no {name:?}"))
        });
        let said: Vec<Planted> = known.collect();
        for (planted, ledgers) in OF_LEDGER {
            if said.contains(&planted) {
                plant_everywhere(ledgers);
            }
        }
        said
    })
}

fn by_name(name: &str) -> Option<Planted> {
    ALL.iter()
        .find(|(known, _)| *known == name)
        .map(|(_, planted)| *planted)
}

/// Returns how far the wall clock has jumped ahead of the monotonic clock since the first call of
/// this function.
pub(crate) fn wall_jump_ms(wall_ms: u64, now_ms: u64) -> u64 {
    static FIRST: OnceLock<u64> = OnceLock::new();
    let first = *FIRST.get_or_init(|| wall_ms.saturating_sub(now_ms));
    wall_ms.saturating_sub(now_ms).saturating_sub(first)
}

/// Returns the deliberate bug to enable in the raft replica, if one is enabled for this process.
pub fn mutant() -> Option<Mutant> {
    enabled_for_process()
        .iter()
        .find_map(|planted| match planted {
            Planted::AcknowledgeEarly => Some(Mutant::SendBeforePersist),
            Planted::ReadAlone => Some(Mutant::ReadWithoutQuorum),
            Planted::ReadAloneAfterPause => Some(Mutant::ReadAloneAfterPause),
            Planted::CommitAlone => Some(Mutant::CommitAlone),
            Planted::TrustAnyStore => Some(Mutant::TrustAnyStore),
            Planted::IgnoreRollback => Some(Mutant::IgnoreRollback),
            _ => None,
        })
}

/// Returns the store's options, with a safeguard disabled if this process has such a deliberate bug
/// enabled.
pub fn database() -> DatabaseOptions {
    if enabled_for_process().contains(&Planted::NoBarrier) {
        DatabaseOptions::broken_without_barrier()
    } else if enabled_for_process().contains(&Planted::IgnoreSyncErrors) {
        DatabaseOptions::broken_ignoring_sync_errors()
    } else {
        DatabaseOptions::default()
    }
}
