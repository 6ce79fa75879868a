use super::*;

/// The file of that name beside this one says the same. `BERTH_REGENERATE=1` writes it anew.
fn is_committed(name: &str, table: &str) {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/row/transition/");
    let path = format!("{folder}{name}");
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        std::fs::write(&path, table).expect("written");
    }
    let committed = std::fs::read_to_string(&path).expect("the table");
    assert_eq!(
        committed, table,
        "cargo xtask regenerate, and read the difference"
    );
}

/// Promise: the whole table of transitions, as committed in `table.txt`. `BERTH_REGENERATE=1` writes it anew.
#[test]
fn the_table() {
    let name = |phase: &Phase| phase.name();
    let mut table = format!("{:12}", "from \\ to");
    table.extend(Phase::ALL.iter().map(|to| format!(" {:>11}", name(to))));
    for from in Phase::ALL {
        table.push_str(&format!("\n{:12}", from.name()));
        for to in Phase::ALL {
            let known = TRANSITIONS.iter().any(|(a, b, _)| (*a, *b) == (from, to));
            table.push_str(&format!(" {:>11}", if known { "yes" } else { "." }));
        }
    }
    table.push_str("\n\n");
    for (from, to, by) in TRANSITIONS {
        table.push_str(&format!("{} -> {}: {by}\n", from.name(), to.name()));
    }
    is_committed("table.txt", &table);
}

/// Promise: the whole table of a claim's states, as committed in `claims.txt`; no step is in it twice.
#[test]
fn the_table_of_claims() {
    let row = |(from, to, by): &(ClaimPhase, ClaimPhase, &[crate::command::CommandKind])| {
        let by = Vec::from_iter(by.iter().map(|kind| kind.as_str()));
        format!("{} -> {}: {}\n", from.name(), to.name(), by.join(", "))
    };
    let table: String = CLAIM_TRANSITIONS.iter().map(row).collect();
    is_committed("claims.txt", &table);
    let steps = CLAIM_TRANSITIONS.iter().map(|(from, to, _)| (from, to));
    let different: std::collections::BTreeSet<_> = steps.clone().collect();
    assert_eq!(different.len(), steps.count());
}

/// Promise: nothing is in the table twice, and only a free address loses its row.
#[test]
fn the_table_is_sound() {
    for (place, (from, to, _)) in TRANSITIONS.iter().enumerate() {
        let again = TRANSITIONS[place + 1..]
            .iter()
            .any(|(a, b, _)| (a, b) == (from, to));
        assert!(!again, "{} -> {}", from.name(), to.name());
        assert!(*to != Phase::NeverUsed || *from == Phase::Free);
        // A held or bound address is never simply free: it rests first.
        assert!(!matches!(
            (from, to),
            (Phase::Bound | Phase::Held, Phase::Free | Phase::Idle)
        ));
    }
}
