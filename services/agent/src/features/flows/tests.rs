//! The store and the search, on made-up windows and on a release's.

use std::fs;
use std::path::Path;
use std::time::Duration;

use berth_proto::v1::{
    AddressChange, AddressSpan, FlowAnswer, FlowQuery, FlowRecord, FlowSelector, FlowStage,
    FlowWindow,
};
use rustix::time::{ClockId, clock_gettime};

use super::coarse::{LAST_LEVEL, merge_next};
use super::offset::ClockOffset;
use super::search::Search;
use super::store::{Compactor, Store, oldest_wall_ms, windows};

const NOW_MS: u64 = 1_000_000_000;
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
        knows_open: true,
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
    Search::new(query, NOW_MS).run(oldest_first.iter().rev().cloned(), || false, || NOW_MS)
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

/// Promise: the flows that releases 0.6.0 to 0.9.0 recorded stay readable.
#[test]
fn the_flows_of_releases_are_read() {
    read_recorded_flows("586e021f", false);
    read_recorded_flows("e67d75a1", true);
    read_recorded_flows("c32fae33", true);
    read_recorded_flows("ae18d6b2", true);
}

/// `tests/golden/record.sh` made these calls.
fn read_recorded_flows(commit: &str, knows_open: bool) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/{commit}/flows"));
    let records = Vec::from_iter(windows(&folder, 0..=u64::MAX).flat_map(|one| one.records));
    let call_to = |port: u32| records.iter().find(|one| one.port == port).expect("a call");

    assert!(windows(&folder, 0..=u64::MAX).all(|window| window.knows_open == knows_open));

    let masqueraded = call_to(443);
    assert_eq!(masqueraded.source[..], [10, 88, 0, 2]);
    assert_eq!(masqueraded.seen_as[..], [192, 168, 50, 11]);
    assert_eq!(masqueraded.stage(), FlowStage::Passed);

    let denied = call_to(5432);
    assert_eq!(denied.destination[..], [10, 88, 0, 50]);
    assert_eq!(denied.stage(), FlowStage::Denied);
    assert_eq!(denied.calls, 1);
}

fn calls(answer: &FlowAnswer) -> u64 {
    answer.records.iter().map(|sum| sum.calls).sum()
}

fn merged(windows: &[FlowWindow], level: u8) -> Vec<FlowWindow> {
    let mut windows = windows.iter().cloned().peekable();
    std::iter::from_fn(|| merge_next(&mut windows, level, 0)).collect()
}

fn search_disk(folder: &Path, from_second: u64, until_second: u64) -> FlowAnswer {
    let query = FlowQuery {
        limit: 20_000,
        ..query(from_second, until_second)
    };
    let search = Search::new(&query, NOW_MS);
    let windows = windows(folder, search.from_wall_ms..=search.until_wall_ms);
    search.run(windows, || false, || NOW_MS)
}

/// Promise: a selector finds a call by its translated source, and by its verdict before the limit applies.
#[test]
fn selectors_know_translations_and_verdicts() {
    let mut records = vec![call(1), call(2), call(3)];
    records[1].seen_as = vec![192, 168, 0, 5].into();
    records[2].set_stage(FlowStage::Denied);
    let node = AddressSpan {
        first: records[1].seen_as.clone(),
        last: records[1].seen_as.clone(),
    };
    let windows = [window(105, records)];
    let mut query = FlowQuery {
        limit: 1,
        ..query(100, 105)
    };
    query.selectors[0].denied = true;
    assert_eq!(search(&query, &windows).records[0].port, 3);
    query.selectors[0].denied = false;
    query.selectors[0].ends = vec![node];
    assert_eq!(search(&query, &windows).records[0].port, 2);
}

/// Promise: a merge leaves the export exactly the calls after its position. A merge that ignores the position does not (control).
#[test]
fn a_merge_keeps_exported_calls_apart() {
    let mut fine = [105, 110, 115, 120].map(|second| window(second, vec![call(80)]));
    fine[0].records[0].calls = 100;
    let rest = |exported_ms| {
        let merged = merge_next(&mut fine.iter().cloned().peekable(), 1, exported_ms);
        calls(&search(&query(110, 120), merged.as_slice()))
    };
    assert_eq!(rest(110_000), 4);
    assert_ne!(rest(0), 4);
}

/// Promise: adjacent periods count each call once, wherever they meet, in fine records and in coarse ones.
#[test]
fn adjacent_periods_count_no_call_twice() {
    let busy = FlowRecord {
        span_ms: 4_000,
        ..call(80)
    };
    let fine = [105, 110, 115].map(|second| window(second, vec![busy.clone()]));
    for windows in [merged(&fine, 1), fine.into()] {
        for second in 100..=115 {
            let mut before = query(90, second);
            before.selectors[0].until_wall_ms -= 1;
            let after = query(second, 120);
            assert_eq!(
                calls(&search(&before, &windows)) + calls(&search(&after, &windows)),
                6
            );
        }
    }
}

/// Promise: a merge moves no call into another hour.
#[test]
fn whole_hours_keep_their_calls() {
    let busy = FlowRecord {
        span_ms: 4_000,
        ..call(80)
    };
    let fine = [3_592, 3_597, 3_602, 3_607].map(|second| window(second, vec![busy.clone(); 2]));
    let coarse = merged(&merged(&fine, 1), 2);
    assert_eq!(calls(&search(&query(3_600, 7_200), &coarse)), 8);
}

/// Promise: a clock that is slightly off rules no caller out, also after a merge. With a right clock the call is too early (control).
#[test]
fn a_small_offset_hides_no_caller() {
    let mut query = query(105, 105);
    query.selectors[0].seen_as = vec![POD.to_vec().into()];
    let found = [-1_500, 0].map(|clock_offset_ms| {
        let window = FlowWindow {
            clock_offset_ms,
            ..window(105, vec![call(80)])
        };
        search(&query, &merged(&[window], 1)).records.len()
    });
    assert_eq!(found, [1, 0]);
}

/// Promise: a past skew of the clock and a time without open connections stay gaps, also in merged windows. So is a search's rest.
#[test]
fn doubtful_times_stay_gaps() {
    let mut offset = ClockOffset {
        booted_wall_ms: [Some(0); 2],
        last_ms: 0,
    };
    let mut windows = [105, 110, 115, 120, 125].map(|second| window(second, Vec::new()));
    for (window, skew_ms) in windows.iter_mut().zip([0, 0, 3_000, 0, 1_000]) {
        window.clock_offset_ms = offset.end_window(50_000 - skew_ms, 50_000);
    }
    windows[0].knows_open = false;
    let query = query(100, 125);
    let expected = ["clock 110-120 0", "open_unknown 100-105 0"];
    assert_eq!(gaps(&search(&query, &windows)), expected);
    assert_eq!(gaps(&search(&query, &merged(&windows, 1))), expected);
    let overdue = Search::new(&query, NOW_MS).run(windows.into_iter().rev(), || true, || NOW_MS);
    assert_eq!(gaps(&overdue), ["timeout 100-125 0"]);
}

/// Promise: no merged record spans an address's silence or joins masqueraded calls, until the room runs out (control).
#[test]
fn merging_keeps_what_names_a_caller() {
    let masqueraded = FlowRecord {
        seen_as: vec![192, 168, 0, 5].into(),
        ..call(443)
    };
    let mut windows = Vec::from_iter((21..=30).map(|round| window(5 * round, Vec::new())));
    for place in [0, 1, 8, 9] {
        windows[place].records = vec![call(80), masqueraded.clone()];
    }
    let counts = |level| {
        let records = merged(&windows, level).remove(0).records;
        [80, 443].map(|port| records.iter().filter(|one| one.port == port).count())
    };
    assert_eq!(counts(2), [2, 4]);
    assert_eq!(counts(LAST_LEVEL), [1, 1]);
}

/// Promise: a connection that ends while the agent restarts stays a candidate for that time, and no longer (control).
#[test]
fn a_connection_lingers_through_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let pooled = FlowRecord {
        calls: 0,
        open: 1,
        ..call(5432)
    };
    for window in [
        window(105, vec![pooled]),
        window(130, Vec::new()),
        window(135, Vec::new()),
    ] {
        Store::open(folder.path().into(), 1 << 20)
            .append(window)
            .expect("written");
    }
    let kept = Vec::from_iter(windows(folder.path(), 0..=u64::MAX));
    let found = [120, 132].map(|second| {
        let mut query = query(second, second);
        query.selectors[0].with_lingering = true;
        search(&query, &kept).records.len()
    });
    assert_eq!(found, [1, 0]);
}

/// Promise: a crash before or after a merge's rename neither loses a call nor counts one twice.
#[test]
fn a_merge_survives_a_crash() {
    const SIZE_BYTES: u64 = 1 << 18;
    let state_dir = tempfile::tempdir().expect("a folder");
    let folder = state_dir.path();
    let mut store = Store::open(folder.into(), SIZE_BYTES);
    for round in 1..=12 {
        store
            .append(window(5 * round, (0..50).map(call).collect()))
            .expect("written");
    }
    let oldest = folder.join("5000");
    let bytes = fs::read(&oldest).expect("a segment");
    let drafts = ["merging", "5000_9000_1.new"].map(|name| folder.join(name));
    for draft in &drafts {
        fs::write(draft, &bytes).expect("written");
    }
    assert_eq!(calls(&search_disk(folder, 0, 60)), 1_200);
    Compactor::new(folder, SIZE_BYTES).run(0).expect("merged");
    assert!(!oldest.exists() && !drafts.iter().any(|draft| draft.exists()));
    fs::write(&oldest, bytes).expect("written");
    assert_eq!(calls(&search_disk(folder, 0, 60)), 1_200);
}

/// Stores one ordinary call, and then a flood of several times the store's size. `flood` makes the
/// flood's record with a given number. Returns all stored records and gaps.
fn after_a_flood(flood: impl Fn(u32) -> FlowRecord, compacts: bool) -> FlowAnswer {
    const SIZE_BYTES: u64 = 1 << 17;
    const ROUNDS: u32 = 25;
    let state_dir = tempfile::tempdir().expect("a folder");
    let folder = state_dir.path();
    let mut store = Store::open(folder.into(), SIZE_BYTES);
    let mut compactor = Compactor::new(folder, SIZE_BYTES);
    for round in 1..=ROUNDS {
        let mut records = Vec::from_iter((1_000 * round..1_000 * round + 700).map(&flood));
        records.extend((round == 1).then(|| call(443)));
        let window = window(5 * u64::from(round), records);
        store.append(window).expect("written");
        if compacts {
            compactor.run(0).expect("compacted");
        }
    }
    search_disk(folder, 0, 5 * u64::from(ROUNDS))
}

/// Promise: neither a scanning pod nor a pod with very many callers erases another pod's records,
/// and the answer says that calls are missing. Without compaction, the record is lost (control).
#[test]
fn a_flood_erases_only_its_own_records() {
    let scan = |port| FlowRecord {
        source: vec![10, 0, 0, 8].into(),
        ..call(port)
    };
    let crowd = |number: u32| FlowRecord {
        source: number.to_be_bytes().to_vec().into(),
        destination: vec![10, 0, 0, 8].into(),
        ..call(80)
    };
    let has_call = |answer: &FlowAnswer| answer.records.iter().any(|record| record.port == 443);
    for answer in [after_a_flood(scan, true), after_a_flood(crowd, true)] {
        assert!(has_call(&answer));
        let missed: u64 = answer.gaps.iter().map(|gap| gap.missed).sum();
        assert_eq!(calls(&answer) + missed, 2 * (25 * 700 + 1));
    }
    assert!(!has_call(&after_a_flood(scan, false)));
}

/// Five seconds of a node with every second one of 60 pods. Each pod looks three Services of ten backends up and calls them, once a second.
fn busy_records(random: &mut u64) -> Vec<FlowRecord> {
    let mut below = |limit: u64| {
        *random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (*random >> 33) % limit
    };
    let mut counts = std::collections::BTreeMap::new();
    for turn in 0..60 * 15 {
        let pod = turn / 15;
        let backend = (pod / 10 + 1 + turn % 3) % 6 * 10 + below(10);
        for (peer, port) in [(below(2), 53), (backend, 8080)] {
            if pod % 2 == 1 || peer % 2 == 1 {
                *counts.entry((pod as u8, peer as u8, port)).or_insert(0) += 1;
            }
        }
    }
    let records = counts.into_iter().map(|((pod, peer, port), calls)| {
        let age_ms = below(5_000);
        FlowRecord {
            source: vec![10, 0, 0, pod].into(),
            destination: vec![10, 0, 0, peer].into(),
            calls,
            age_ms,
            span_ms: if calls > 1 { 5_000 - age_ms } else { 0 },
            linger_ms: age_ms,
            ..call(port)
        }
    });
    records.collect()
}

/// Promise: 64 MiB hold two days of a busy node; the test also prints a day's query time. The short run keeps three pods' lookups for
/// two hours in 128 KiB. Unmerged records would not fit (control).
#[test]
fn two_days_of_a_busy_node_fit() {
    let is_long = std::env::var_os("BERTH_LONG").is_some();
    let size_bytes: u64 = if is_long { 64 << 20 } else { 128 << 10 };
    let rounds = if is_long { 48 * 720 } else { 2 * 720 };
    let mut random = 1;
    let mut samples = Vec::from_iter((0..37).map(|_| busy_records(&mut random)));
    for records in &mut samples {
        records.retain(|one| is_long || one.port == 53 && one.source[3] < 3);
    }
    let state_dir = tempfile::tempdir().expect("a folder");
    let folder = state_dir.path();
    let mut store = Store::open(folder.into(), size_bytes);
    let mut compactor = Compactor::new(folder, size_bytes);
    let mut made = 0;
    let mut unmerged_bytes = 0;
    for (round, records) in (1..=rounds).zip(samples.iter().cycle()) {
        made += records.iter().map(|one| one.calls).sum::<u64>();
        unmerged_bytes += 25 * records.len() as u64;
        store
            .append(window(5 * round, records.clone()))
            .expect("written");
        if round % 6 == 0 {
            compactor.run(0).expect("merged");
        }
    }
    assert!(unmerged_bytes > size_bytes);
    assert_eq!(oldest_wall_ms(folder), 5_000);
    assert_eq!(calls(&search_disk(folder, 0, 5 * rounds)), made);

    let spent = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("a time");
    let before = spent();
    let answer = search_disk(folder, 5 * rounds / 2, 5 * rounds);
    let cost = spent() - before;
    let files = fs::read_dir(folder).expect("a folder").flatten();
    let bytes: u64 = files
        .map(|file| file.metadata().expect("a file").len())
        .sum();
    println!("the records take {bytes} bytes, and a query of their newer half {cost:?}");
    assert_eq!(gaps(&answer), [""; 0]);
}
