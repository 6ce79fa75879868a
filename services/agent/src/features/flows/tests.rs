//! The store and the search, on made-up windows and on a release's.

use std::fs;
use std::path::Path;

use berth_proto::v1::{
    AddressChange, AddressSpan, FlowAnswer, FlowQuery, FlowRecord, FlowSelector, FlowStage,
    FlowWindow,
};

use super::search::Search;
use super::store::{Store, windows};

const NOW_MS: u64 = 1_000_000;
const POD: [u8; 4] = [10, 0, 0, 7];

fn call(port: u32) -> FlowRecord {
    FlowRecord {
        source: POD.to_vec().into(),
        destination: vec![192, 0, 2, 1].into(),
        protocol: "TCP".into(),
        port,
        calls: 2,
        age_ms: 1_000,
        ..FlowRecord::default()
    }
}

/// The window of the five seconds up to that second.
fn window(second: u64, records: Vec<FlowRecord>) -> FlowWindow {
    FlowWindow {
        from_wall_ms: (second - 5) * 1_000,
        until_wall_ms: second * 1_000,
        records,
        ..FlowWindow::default()
    }
}

fn query(from_second: u64, until_second: u64) -> FlowQuery {
    FlowQuery {
        selectors: vec![FlowSelector {
            from_wall_ms: from_second * 1_000,
            until_wall_ms: until_second * 1_000,
            ..FlowSelector::default()
        }],
        limit: 100,
        ..FlowQuery::default()
    }
}

fn search(query: &FlowQuery, oldest_first: &[FlowWindow]) -> FlowAnswer {
    Search::new(query, NOW_MS).run(oldest_first.iter().rev().cloned(), || NOW_MS)
}

fn gaps(answer: &FlowAnswer) -> Vec<String> {
    let gaps = answer.gaps.iter();
    gaps.map(|gap| {
        format!(
            "{} {}-{} {}",
            gap.cause,
            gap.from_wall_ms / 1_000,
            gap.until_wall_ms / 1_000,
            gap.missed
        )
    })
    .collect()
}

/// Promise: the calls of two holders of an address are summed up apart. Without the change they are one sum (control).
#[test]
fn no_sum_spans_a_hand_over() {
    let windows = [105, 110, 115].map(|second| window(second, vec![call(80)]));
    let calls = |query: &FlowQuery| {
        let mut calls = Vec::from_iter(search(query, &windows).records.iter().map(|sum| sum.calls));
        calls.sort_unstable();
        calls
    };
    let mut query = query(100, 115);
    assert_eq!(calls(&query), [6]);
    query.changes = vec![AddressChange {
        address: POD.to_vec().into(),
        wall_ms: 111_000,
    }];
    assert_eq!(calls(&query), [2, 4]);
    query.selectors[0].ends = vec![AddressSpan {
        first: vec![10, 0, 0, 8].into(),
        last: vec![10, 0, 0, 9].into(),
    }];
    assert_eq!(calls(&query), [0; 0]);
}

/// Promise: an answer names each time that was not recorded, what full sets missed, and what its limit cut. A whole period has no
/// gap (control).
#[test]
fn an_answer_says_what_it_lacks() {
    let mut windows =
        [105, 110, 115, 120, 135].map(|second| window(second, vec![call(second as u32)]));
    assert_eq!(gaps(&search(&query(101, 119), &windows)), [""; 0]);
    windows[0].is_incomplete = true;
    windows[2].missed = 3;
    windows[3].missed = 4;
    let answer = search(
        &FlowQuery {
            limit: 4,
            ..query(90, 140)
        },
        &windows,
    );
    let expected = [
        "not_recorded 135-140 0",
        "not_recorded 120-130 0",
        "full 110-120 7",
        "not_recorded 90-105 0",
        "cut 104-104 2",
    ];
    assert_eq!(gaps(&answer), expected);
}

/// Promise: the records never take more than their size, also during a scan. The newest stay, and a new run goes on behind them.
#[test]
fn the_ring_keeps_its_size() {
    const SIZE_BYTES: u64 = 1 << 18;
    let state_dir = tempfile::tempdir().expect("a folder");
    let folder = state_dir.path().join("flows");
    let mut store = Store::open(folder.clone(), SIZE_BYTES);
    for round in 1..=40 {
        let ports = if round % 4 == 0 { 3_000 } else { 60 };
        store
            .append(window(5 * round, (0..ports).map(call).collect()))
            .expect("written");
        let files = fs::read_dir(&folder).expect("a folder").flatten();
        let bytes: u64 = files
            .map(|file| file.metadata().expect("a file").len())
            .sum();
        assert!(bytes <= SIZE_BYTES, "{bytes}");
    }
    Store::open(folder.clone(), SIZE_BYTES)
        .append(window(230, Vec::new()))
        .expect("written");
    let kept = Vec::from_iter(windows(&folder, 0..=u64::MAX));
    assert!((10..40).contains(&kept.len()), "{}", kept.len());
    assert!(
        kept.windows(2)
            .all(|pair| pair[0].from_wall_ms == pair[1].until_wall_ms)
    );
    let scan = &kept[1];
    assert_eq!(2 * scan.records.len() as u64 + scan.missed, 6_000);
    assert!(windows(&folder, 181_000..=182_000).any(|one| one.until_wall_ms == 185_000));
}

/// Promise: the flows that release 0.6.0 recorded stay readable. `tests/golden/record.sh` made these calls.
#[test]
fn the_flows_of_0_6_0_are_read() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/586e021f/flows");
    let records = Vec::from_iter(windows(&folder, 0..=u64::MAX).flat_map(|one| one.records));
    let call_to = |port: u32| records.iter().find(|one| one.port == port).expect("a call");

    let masqueraded = call_to(443);
    assert_eq!(masqueraded.source[..], [10, 88, 0, 2]);
    assert_eq!(masqueraded.seen_as[..], [192, 168, 50, 11]);
    assert_eq!(masqueraded.stage(), FlowStage::Passed);

    let denied = call_to(5432);
    assert_eq!(denied.destination[..], [10, 88, 0, 50]);
    assert_eq!(denied.stage(), FlowStage::Denied);
    assert_eq!(denied.calls, 1);
}
