//! Whole logs through the parser, the cache and the writer.

mod assumptions;
mod formats;
mod sessions;
mod several_times;

use berth_proto::v1;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use proptest::prelude::*;

use super::annotation::Writer;
use super::cache::HolderCache;
use super::calendar::Calendar;
use super::callers::Callers;
use super::input::take_chunk;
use super::parser::{Layout, Parser, RECORD_BYTES_MAX};
use berthctl_common::options::peer::Peer;

/// 2026-01-31T14:02:11Z
const THEN_MS: u64 = 1_769_868_131_000;
const NOW_MS: u64 = THEN_MS + 3_600_000;

fn calendar() -> Calendar {
    Calendar::new(
        Timestamp::from_millisecond(NOW_MS as i64).unwrap(),
        TimeZone::UTC,
    )
}

fn pod(name: &str, from_wall_ms: u64, until_wall_ms: u64) -> v1::Holding {
    v1::Holding {
        address: "10.0.3.7".into(),
        kind: "pod".into(),
        namespace: "shop".into(),
        pod: name.into(),
        from_wall_ms,
        until_wall_ms,
        ..Default::default()
    }
}

struct Run {
    parser: Parser,
    layout: Layout,
    cache: HolderCache,
    history: v1::ListHoldingsResponse,
    questions: usize,
    peer: Peer,
    /// The answer to every sighting.
    callers: v1::Callers,
    sightings: Vec<v1::Sighting>,
}

impl Run {
    /// `web` has 10.0.3.7 for 20 s around `THEN_MS`, between `old` and `new`.
    fn new(layout: Layout) -> Self {
        let holdings = vec![
            pod("new", THEN_MS + 10_000, 0),
            pod("old", 1, THEN_MS - 10_000),
            pod("web", THEN_MS - 10_000, THEN_MS + 10_000),
        ];
        Self {
            parser: Parser::new(layout.clone(), calendar()),
            layout,
            cache: HolderCache::new(2_000, 1 << 20),
            history: v1::ListHoldingsResponse {
                holdings,
                ..Default::default()
            },
            questions: 0,
            peer: Peer::default(),
            callers: v1::Callers::default(),
            sightings: Vec::new(),
        }
    }

    fn bytes(&mut self, log: &[u8], read_bytes: usize) -> Vec<u8> {
        let mut output = Vec::new();
        let mut pending = Vec::new();
        for piece in log.chunks(read_bytes).chain([&[][..]]) {
            pending.extend(piece);
            let batch = take_chunk(&mut self.parser, &mut pending, piece.is_empty()).unwrap();
            for asked in self.cache.pending_lookups(&batch.records).chunks_mut(1) {
                let mut page = self.history.clone();
                let period = asked[0].period;
                page.holdings.retain(|one| {
                    one.from_wall_ms <= period.until_ms
                        && !(1..=period.from_ms).contains(&one.until_wall_ms)
                });
                self.cache.add_page(asked, &page);
                self.cache.store(asked, NOW_MS);
                self.questions += 1;
            }
            let mut callers = Callers::questions(&batch, &self.cache, self.peer);
            for sighting in std::mem::take(&mut callers.sightings) {
                callers.add(self.callers.clone());
                self.sightings.push(sighting);
            }
            let mut writer = Writer {
                output: &mut output,
                address_fields: &self.layout.address_fields,
                cache: &self.cache,
                callers: &callers,
            };
            let mut start = 0;
            for record in &batch.records {
                writer.write(&batch.bytes[start..], record).unwrap();
                start += record.length;
            }
        }
        output
    }

    /// A byte at a time, as the slowest pipe would give it.
    fn text(&mut self, log: &str) -> String {
        String::from_utf8(self.bytes(log.as_bytes(), 1)).unwrap()
    }

    fn names_at(&mut self, time_ms: u64) -> String {
        let line = self.text(&format!("{time_ms} 10.0.3.7"));
        line.split(['=', ']']).nth(1).unwrap_or_default().to_owned()
    }
}

/// Promise: near a hand-over both holders are named, and elsewhere one (control). Lost events make
/// a name uncertain.
#[test]
fn a_hand_over_names_both() {
    let mut run = Run::new(Layout::default());
    run.history.gaps = vec![v1::HistoryGap {
        from_wall_ms: THEN_MS + 20_000,
        until_wall_ms: THEN_MS + 30_000,
        cause: "recovery".into(),
        ..Default::default()
    }];
    for (after_ms, names) in [
        (7_999, "shop/web"),
        (9_999, "shop/web|shop/new?"),
        (10_000, "shop/web?|shop/new"),
        (12_000, "shop/new"),
        (25_000, "shop/new?"),
    ] {
        assert_eq!(run.names_at(THEN_MS + after_ms), names);
    }
    assert_eq!(run.questions, 2);
    let flow =
        run.text("2 176986813100 eni-1 10.0.3.7 - 1 2 6 1 9 1769868131 1769868146 ACCEPT OK");
    assert!(flow.ends_with("=shop/web|shop/new]"), "{flow}");
}

/// Promise: a followed log sees a hand-over that comes after its first question, and a line of the
/// future gets no name.
#[test]
fn the_present_is_not_cached() {
    let mut run = Run::new(Layout::default());
    assert_eq!(run.names_at(NOW_MS), "shop/new");
    run.history.holdings = vec![pod("newer", NOW_MS + 1, 0)];
    assert_eq!(run.names_at(NOW_MS + 5_000), "shop/newer");
    assert_eq!(run.names_at(NOW_MS + 3_600_000), "");
}

/// Promise: a node is named as a node, also inside a reservation, and an owner's text cannot break
/// the log's format.
#[test]
fn other_holders_say_their_kind() {
    let mut run = Run::new(Layout::default());
    run.history.holdings = vec![
        v1::Holding {
            kind: "node".into(),
            node: "worker-1".into(),
            ..pod("", 1, THEN_MS)
        },
        v1::Holding {
            kind: "reservation".into(),
            address: "10.0.3.1-10.0.3.20".into(),
            owner: "a\"b,\tc".into(),
            ..pod("", 1, 0)
        },
    ];
    assert_eq!(run.names_at(THEN_MS - 5_000), "node:worker-1");
    assert_eq!(run.names_at(THEN_MS + 5_000), "reservation:a_b__c");
}

/// Promise: bad UTF-8 and a line that is too long to keep pass as they are, and the next line is
/// read.
#[test]
fn odd_lines_pass() {
    let mut log = vec![b'x'; 2 * RECORD_BYTES_MAX];
    log.extend(b" 1769868131 10.0.3.7\n1769868131 \xff\x00 10.0.3.7\xe9");
    let output = Run::new(Layout::default()).bytes(&log, RECORD_BYTES_MAX + 1);
    assert_eq!(
        output.strip_prefix(&log[..]),
        Some(&b" [berth 10.0.3.7=shop/web]"[..])
    );
}

proptest! {
    /// Promise: any input keeps all its bytes in order, wherever the reads cut it.
    #[test]
    fn fuzz_logs(log in r##"(time|srcaddr|#fields|10\.0\.3\.7|1769868131|2026-01-31 14:02|Jan 31 |\{"ts":|[-+0-9:/.]{1,6}|[\[\]{}",= \t\r\n\\]{1,3}|\PC){0,30}"##) {
        let output = Run::new(Layout::default()).text(&log);
        prop_assert_eq!(output.as_bytes(), Run::new(Layout::default()).bytes(log.as_bytes(), 4_096));
        let mut rest = output.bytes();
        prop_assert!(log.bytes().all(|byte| rest.any(|kept| kept == byte)));
    }

    /// Promise: the names depend neither on the lines' order nor on the cache's budget.
    #[test]
    fn the_cache_changes_no_answer(slots in prop::collection::vec(0..40_u64, 1..12), budget_bytes in 0..3_000_usize, read_bytes in 1..100_usize) {
        let start_ms = |slot| THEN_MS + slot * 10_000;
        let line = |slot: &u64| format!("{} 10.0.3.7", start_ms(*slot) + 5_000);
        let mut run = Run::new(Layout::default());
        run.cache = HolderCache::new(2_000, budget_bytes);
        run.history.holdings = (0..40_u64).map(|slot| pod(&slot.to_string(), start_ms(slot), start_ms(slot + 1))).collect();
        let log = Vec::from_iter(slots.iter().map(line)).join("\n");
        let named = slots.iter().map(|slot| format!("{} [berth 10.0.3.7=shop/{slot}]", line(slot)));
        prop_assert_eq!(run.bytes(log.as_bytes(), read_bytes), Vec::from_iter(named).join("\n").into_bytes());
    }
}
