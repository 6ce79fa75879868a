//! Holdings against `WhoHas`, and against the ledger as it was, on random histories.

use super::random::{HOSTS, command, host, node_address};
use super::*;
use crate::history::holdings::{
    Addresses, Cursor, GapCause, Holder, Holding, Pattern, Period, Present, Query,
};
use berth_domain::command::SetClusterVersion;
use berth_store::history::HistoryWriter;
use berth_testkit_core::{is_long_run, repetitions};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

const STEP_MS: u64 = 3_000;
const DAY_MS: i64 = 86_400_000;

struct Past {
    /// After each step that changed something.
    ledgers: Vec<Ledger>,
    writer: HistoryWriter,
    reader: Reader,
    _directory: tempfile::TempDir,
}

impl Past {
    /// During some steps the clock is wrong by so much.
    fn random(runner: &mut TestRunner, wrong: Range<u64>, by_ms: i64) -> Self {
        let histories = proptest::collection::vec(any::<[u8; 3]>(), 200);
        let steps = histories.new_tree(runner).expect("drawn").current();
        let (_directory, path) = store();
        let options = DatabaseOptions::default().with_volume_blocks(1);
        let (mut writer, store) = berth_store::history::open(&path, options).expect("opened");
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let to = berth_domain::version::supported_versions().highest;
        let raise = proposal(Command::SetClusterVersion(SetClusterVersion { to }));
        let mut due = vec![raise, create_vswitch("a", "10.0.0.0/28", 1_000)];
        let mut ledgers = Vec::new();
        for (step, bytes) in (1..).zip(steps) {
            due.extend(command(&ledger, step, bytes).map(proposal));
            let header = Header {
                ledger_time_ms: step * STEP_MS,
                wall_time_ms: true_ms(step)
                    .saturating_add_signed(by_ms * i64::from(wrong.contains(&step))),
            };
            let groups = ledger.apply(&header, std::mem::take(&mut due)).groups;
            for group in &groups {
                if group.skipped_after().is_some() {
                    writer.commit().expect("stored");
                    writer.skip_to(group.revision.0).expect("skipped");
                }
                writer.append(vec![record(step, group)]).expect("stored");
            }
            if writer.buffered() >= 10 {
                writer.commit().expect("stored");
            }
            ledgers.extend(groups.first().map(|_| ledger.clone()));
        }
        writer.commit().expect("stored");
        let reader = Reader::new(store, Arc::new(Progress::new(ledger.revision())));
        Self {
            ledgers,
            writer,
            reader,
            _directory,
        }
    }

    /// Each page meets the next of these ledgers, as if the cluster went on meanwhile.
    async fn list(&self, mut query: Query, ledgers: &[Ledger]) -> Vec<Holding> {
        query.corrections = self.reader.read_corrections().expect("read");
        let query = Arc::new(query);
        let mut all = Vec::new();
        let mut cursor = None;
        for ledger in ledgers.iter().chain(ledgers.last().into_iter().cycle()) {
            let present = Present::from_ledger(ledger, &query, cursor).expect("its own token");
            let page = self
                .reader
                .holdings(query.clone(), present)
                .await
                .expect("read");
            all.extend(page.holdings);
            let Some(next) = page.next else { break };
            cursor = Some(Cursor::parse(&next.token()).expect("a token"));
        }
        all
    }

    /// Who had an address by `WhoHas`. A claim's name is from the ledger of that time.
    async fn who_had(&self, address: IpAddr, then: &Ledger) -> Option<String> {
        let ledger = self.ledgers.last()?;
        let now = CurrentState {
            vswitch: ledger.vswitch_containing(address).cloned(),
            state: ledger.address_state(address),
            allocation: ledger.holder(address).cloned(),
        };
        let answer =
            self.reader
                .address_state_at(address, then.wall_time_ms(), ledger.revision(), now);
        let (vswitch, who) = answer.await.expect("read");
        // A reservation drops the rows of free and cooling addresses without an event.
        if let Some(state) = then.address_state(address)
            && !matches!(
                state,
                AddressState::Free { .. } | AddressState::Cooling { .. }
            )
        {
            assert_eq!(who.state, Some(state));
        }
        Some(match who.state {
            Some(AddressState::Bound { .. }) => who.allocation?.key.to_string(),
            Some(AddressState::Held { claim, .. } | AddressState::Disputed { claim }) => {
                then.claim(claim)?.name.to_string()
            }
            _ => vswitch?.reservation_of(address)?.owner.to_string(),
        })
    }

    /// The first moment from a ledger on at which holdings are wrong.
    async fn difference(&self, all: &[Holding], first: usize) -> Option<String> {
        for then in &self.ledgers[first..] {
            let at = then.wall_time_ms();
            for address in addresses() {
                let mut expected = Vec::new();
                if then.vswitch_containing(address).is_some() {
                    expected.extend(self.who_had(address, then).await);
                }
                let nodes = then
                    .nodes()
                    .filter(|row| row.endpoint.iter().any(|one| one.addresses == [address]));
                expected.extend(nodes.map(|row| row.id.to_string()));
                let found = all
                    .iter()
                    .filter(|one| one.range.contains(address) && overlaps(one, at, at));
                let found: Vec<String> = found.map(name).collect();
                if found != expected {
                    return Some(format!("{address} at {at}: {found:?} for {expected:?}"));
                }
            }
        }
        None
    }

    /// Narrow queries in the shortest pages give their part of the whole list.
    async fn check_parts(&self, from_wall_ms: u64, ledgers: &[Ledger]) {
        let all = self.list(everything(), &ledgers[..1]).await;
        let until_wall_ms = from_wall_ms + 20 * STEP_MS;
        let period = Period {
            from_wall_ms,
            until_wall_ms,
        };
        let check = async |narrow: &dyn Fn(&mut Query), is_wanted: &dyn Fn(&Holding) -> bool| {
            let mut query = Query {
                addresses: Addresses::all(period),
                page_size: 1,
                with_nodes: true,
                ..Query::default()
            };
            narrow(&mut query);
            let found = self.list(query.clone(), ledgers).await;
            let expected = all
                .iter()
                .filter(|one| overlaps(one, from_wall_ms, until_wall_ms) && is_wanted(one));
            assert_eq!(lines(found.iter()), lines(expected), "{query:?}");
        };
        check(&|_| (), &|_| true).await;
        let listed = Addresses::listed(addresses().map(|at| (at, period)).collect());
        check(&|query| query.addresses = listed.clone(), &|_| true).await;
        for text in ["10.0.0.3", "10.0.0.4/30", "10.0.0.5-10.9.0.0"] {
            let ranges = berth_domain::address::parse::ranges(text).expect("a range");
            let narrow =
                |query: &mut Query| query.addresses = Addresses::ranges(ranges.clone(), period);
            check(&narrow, &|one| one.range.overlaps(&ranges[0])).await;
        }
        let one_pod = |query: &mut Query| {
            query.namespaces = vec![Pattern::new("Web")];
            query.pod = Pattern::new("DB-1");
        };
        check(&one_pod, &|one| one.holder.names()[2] == "db-1").await;
        let is_db = |one: &Holding| one.holder.names()[2].starts_with("db-");
        check(&|query| query.workload = Pattern::new("db"), &is_db).await;
        let is_static = |one: &Holding| one.holder.claim().is_some();
        check(&|query| query.claim = Pattern::new("*"), &is_static).await;
        // With long pages, the current holders come from the ledger's indexes however many there
        // are.
        let by_index: [fn(&mut Query); 6] = [
            |query| query.namespaces = vec![Pattern::new("WEB")],
            |query| query.pod = Pattern::new("App-1*"),
            |query| query.pod = Pattern::new("db-0"),
            |query| query.workload = Pattern::new("train"),
            |query| query.claim = Pattern::new("vm=one"),
            |query| {
                query.namespaces = vec![Pattern::new("web")];
                query.claim = Pattern::new("DB-1");
            },
        ];
        for narrow in by_index {
            let mut filter = everything();
            narrow(&mut filter);
            let in_long_pages = |query: &mut Query| {
                narrow(query);
                query.page_size = filter.page_size;
            };
            check(&in_long_pages, &|holding| filter.matches(&holding.holder)).await;
        }
    }
}

/// When a step really happens.
fn true_ms(step: u64) -> u64 {
    10 * DAY_MS as u64 + step * STEP_MS
}

fn addresses() -> impl Iterator<Item = IpAddr> {
    (0..HOSTS).map(host).chain((0..4).map(node_address))
}

fn everything() -> Query {
    Query {
        with_nodes: true,
        page_size: 1_000,
        page_time: Duration::from_secs(60),
        ..Query::default()
    }
}

fn overlaps(one: &Holding, from_ms: u64, until_ms: u64) -> bool {
    one.possible.from_wall_ms <= until_ms && one.possible.until_wall_ms > from_ms
}

fn name(one: &Holding) -> String {
    match &one.holder {
        Holder::Pod(row, _) => row.key.to_string(),
        Holder::Claim(row) => row.name.to_string(),
        Holder::Reservation { owner, .. } => owner.to_string(),
        Holder::Node(id) => id.to_string(),
    }
}

fn lines<'a>(all: impl Iterator<Item = &'a Holding>) -> Vec<String> {
    let line = |one: &Holding| {
        let until = one.end.as_ref().map(|end| end.wall_ms);
        format!("{} {} {} {until:?}", one.range, name(one), one.from_wall_ms)
    };
    let mut lines: Vec<_> = all.map(line).collect();
    lines.sort();
    lines
}

/// Promise: at every kept moment holdings name whom `WhoHas` names, also after restores and trimming. Every filter
/// gives each of its holdings once, while the ledger changes between pages.
#[tokio::test]
async fn holdings_agree_with_who_has() {
    let mut runner = TestRunner::deterministic();
    let causes = [
        "release",
        "bind",
        "transfer-claim",
        "switch-sandbox",
        "remove-node",
        "confirm-node",
        "note-vswitch",
    ];
    let mut ends = BTreeSet::new();
    let mut has_restored = false;
    for case in 0..repetitions(4, 30) {
        println!("history {case}");
        let mut past = Past::random(&mut runner, 0..0, 0);
        let count = past.ledgers.len();
        for first in [0, count / 2] {
            if first > 0 {
                let floor = past.ledgers[first].revision().0;
                past.writer.drop_before(floor).expect("trimmed");
            }
            let all = past.list(everything(), &past.ledgers[count - 1..]).await;
            assert_eq!(past.difference(&all, first).await, None);
            assert!(past.difference(&[], first).await.is_some(), "the control");
            ends.extend(
                all.iter()
                    .filter_map(|holding| Some(holding.end.as_ref()?.cause.as_str())),
            );
            let later = count * 2 / 3;
            for from in [first + 5, later] {
                let from_wall_ms = past.ledgers[from].wall_time_ms();
                past.check_parts(from_wall_ms, &past.ledgers[later..]).await;
            }

            let present = Present::from_ledger(&past.ledgers[count - 1], &everything(), None);
            let page = past
                .reader
                .holdings(everything().into(), present.expect("read"));
            let gaps = page.await.expect("read").gaps;
            let of = |cause| gaps.iter().filter(|gap| gap.cause == cause).count() as u64;
            let restores = |at: usize| past.ledgers[at].recovery().map_or(0, |row| row.number);
            assert_eq!(of(GapCause::Retention), u64::from(first > 0));
            assert_eq!(
                of(GapCause::Recovery),
                restores(count - 1) - restores(first)
            );
            has_restored |= of(GapCause::Recovery) > 0;
        }
        // The short run ends as soon as it has seen a restore and every cause.
        if !is_long_run() && has_restored && causes.iter().all(|cause| ends.contains(*cause)) {
            break;
        }
    }
    for cause in causes {
        assert!(ends.contains(cause), "no {cause} among {ends:?}");
    }
}

/// Promise: after a clock was ahead or behind for a while, the answer for each true moment has the true holder, and a gap says why it
/// has others. The control: the stored times alone miss some.
#[tokio::test]
async fn a_wrong_clock_hides_no_holder() {
    for by_ms in [DAY_MS, -DAY_MS] {
        let past = Past::random(&mut TestRunner::deterministic(), 40..70, by_ms);
        let now = &past.ledgers[past.ledgers.len() - 1..];
        for step in [30, 50, 100, 150] {
            past.check_parts(true_ms(step), now).await;
        }
        let all = past.list(everything(), now).await;
        let mut is_misdated = false;
        for then in &past.ledgers {
            let at = true_ms(then.ledger_time_ms() / STEP_MS);
            for row in addresses().filter_map(|address| then.holder(address)) {
                let is_it = |one: &Holding| name(one) == row.key.to_string();
                assert!(
                    all.iter().any(|one| is_it(one) && overlaps(one, at, at)),
                    "{row:?} at {at}"
                );
                is_misdated |= row.bound_wall_ms.abs_diff(at) > DAY_MS as u64 / 2;
            }
        }
        assert!(is_misdated, "the control");
        let gaps = past.reader.uncertain_times(Period::at(true_ms(50))).await;
        let is_clock = |cause| matches!(cause, GapCause::Clock { .. });
        assert!(gaps.expect("read").iter().any(|gap| is_clock(gap.cause)));
    }
}
