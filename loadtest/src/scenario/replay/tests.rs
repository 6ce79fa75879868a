//! `tests/integration/tests/whole/replay.rs` has the formats, as `berthctl` really writes them.

use super::*;

const HISTORY: &str = "\
REVISION,TIME,CAUSE,KIND,KEY,BEFORE,AFTER
7,2026-03-01T10:00:00Z,create-vswitch,vswitch,pods,,\"10.0.0.0/24 fd00::/64, zone a\"
8,2026-03-01T10:00:00Z,release,address,10.0.0.9,bound shop/old on worker-1,cooling for 1m 30s
9,2026-03-01T10:00:01Z,bind,address,10.0.0.2,free,bound shop/db-0 on worker-1
9,2026-03-01T10:00:01Z,bind,address,fd00::2,free,bound shop/db-0 on worker-1
10,2026-03-01T10:00:05Z,release,address,10.0.0.2,bound shop/db-0 on worker-1,held for claim db-0
11,2026-03-01T11:00:09+01:00,bind,address,10.0.0.2,held for claim db-0,bound shop/db-0 on worker-2
";

fn loaded(bytes: impl AsRef<[u8]>) -> Result<Churn, Error> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    load(file.path())
}

/// Promise: a history gives its settings and pods, with those from before the export, static ones and dual-stack ones.
#[test]
fn a_history_becomes_a_scenario() {
    let mut churn = loaded(HISTORY).unwrap();
    assert_eq!(
        (churn.nodes, churn.seconds, churn.cooling_ms),
        (2, 10, 90_000)
    );
    assert_eq!(churn.cidrs, ["10.0.0.0/24"]);
    let stays = churn.replay.as_ref().unwrap().trace.stays.iter();
    let stays: Vec<_> = stays
        .map(|stay| (stay.node, stay.from_ms, stay.until_ms, stay.claim))
        .collect();
    assert_eq!(
        stays,
        [
            (0, None, Some(0), None),
            (0, Some(1_000), Some(5_000), Some(0)),
            (1, Some(9_000), None, Some(0))
        ]
    );
    assert!(churn.address_warnings()[1].contains("ran all the time"));
    churn.seconds = 1;
    assert_eq!(cooling_ms(&churn), 9_000);
}

/// Promise: standing pods run from the start and count once, also if they end, have two families or stand in a later part too.
#[test]
fn standing_pods_are_replayed() {
    let standing = "\
0,2026-03-01T09:00:00Z,standing,holding,10.0.0.8,,bound shop/always on worker-1
0,2026-03-01T09:00:00Z,standing,holding,fd00::8,,bound shop/always on worker-1
0,2026-03-01T09:00:00Z,standing,holding,10.0.0.9,,bound shop/old on worker-1
0,2026-03-01T09:00:00Z,standing,holding,10.0.0.20-10.0.0.29,,reserved for printers
";
    let later_part = "\
0,2026-03-01T10:00:03Z,standing,holding,10.0.0.8,,bound shop/always on worker-1
0,2026-03-01T10:00:03Z,standing,holding,10.0.0.2,,bound shop/db-0 on worker-1
";
    let churn = loaded([HISTORY, standing, later_part].concat()).unwrap();
    assert_eq!(
        (
            crate::churn::initial_pods(&churn),
            churn.pod_starts(),
            churn.seconds
        ),
        (2, 4, 10)
    );
    assert_eq!(churn.address_warnings().len(), 1);
    assert_eq!(loaded(standing).unwrap().pod_starts(), 2);
}

/// Promise: an export means the same after a spreadsheet, PowerShell or `--sort-by`.
#[test]
fn other_forms_mean_the_same() {
    let trace = |bytes: Vec<u8>| loaded(bytes).unwrap().replay.unwrap().trace;
    let marked = format!("\u{feff}{}", HISTORY.replace('\n', "\r\n"));
    for form in [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked
            .replace(',', ";")
            .replace("; zone", ", zone")
            .into_bytes(),
        HISTORY
            .lines()
            .rev()
            .collect::<Vec<_>>()
            .join("\n")
            .into_bytes(),
    ] {
        assert_eq!(trace(form), trace(HISTORY.into()));
    }
}

/// Promise: what is no complete history is refused, with the command that exports one.
#[test]
fn other_files_are_refused() {
    for (text, word) in [
        ("", "empty"),
        ("1\n2\n", "-o name"),
        ("{\"events\": [", "complete"),
        ("events:\n- revision: 1\n", "complete"),
        ("{\"events\": []}", "no pod"),
        (&HISTORY.replace("2026-03-01T10:00:05Z", "1/3/26"), "line 6"),
    ] {
        let refusal = loaded(text).unwrap_err().to_string();
        assert!(
            refusal.contains(word) && refusal.contains("berthctl history"),
            "{refusal}"
        );
    }
}

/// Promise: an endless file is refused before it fills the memory, whether it has no line ends or too many pods.
#[test]
fn an_endless_export_is_refused() {
    let refusal = export::read(std::io::BufReader::new(std::io::repeat(b'x'))).unwrap_err();
    assert!(refusal.contains("more than 1 MiB"), "{refusal}");
    assert!(limits::check_rows(1_000_000).is_ok() && limits::check_rows(1_000_001).is_err());
}
