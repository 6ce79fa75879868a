//! Scenarios on a driver in memory, in simulated time.

mod schedules;
mod sizing;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use tokio::time::sleep;

use super::*;
use crate::report::LimitKind;
use crate::search::search;

#[derive(Default)]
struct Memory {
    addresses: Option<usize>,
    start_ms: u64,
    running: RefCell<BTreeMap<u64, Pod>>,
    started: RefCell<Vec<Pod>>,
    peak: Cell<usize>,
    /// The times of the releases whose addresses still cool, for the default period.
    cooling: RefCell<VecDeque<Instant>>,
    peak_with_cooling: Cell<usize>,
    absent: RefCell<Vec<usize>>,
}

impl Driver for Memory {
    async fn start(&self, pod: &Pod) -> Result<(), String> {
        sleep(Duration::from_millis(self.start_ms)).await;
        let mut running = self.running.borrow_mut();
        assert!(!self.absent.borrow().contains(&pod.node), "{pod:?}");
        assert!(!pod.is_static() || running.values().all(|other| other.replica != pod.replica));
        if Some(running.len()) == self.addresses {
            return Err("REFUSAL_CODE_EXHAUSTED".to_owned());
        }
        running.insert(pod.number, *pod);
        self.started.borrow_mut().push(*pod);
        self.peak.set(self.peak.get().max(running.len()));
        let mut cooling = self.cooling.borrow_mut();
        let cooled = cooling.partition_point(|released| released.elapsed().as_secs() >= 30);
        cooling.drain(..cooled);
        self.peak_with_cooling.set(
            self.peak_with_cooling
                .get()
                .max(running.len() + cooling.len()),
        );
        Ok(())
    }

    async fn stop(&self, pod: &Pod) -> Result<(), String> {
        self.running.borrow_mut().remove(&pod.number);
        if !pod.is_static() {
            self.cooling.borrow_mut().push_back(Instant::now());
        }
        Ok(())
    }

    async fn remove_node(&self, node: usize) -> Result<(), String> {
        assert!(self.running.borrow().values().all(|pod| pod.node != node));
        self.absent.borrow_mut().push(node);
        Ok(())
    }

    async fn add_node(&self, node: usize) -> Result<(), String> {
        self.absent.borrow_mut().retain(|other| *other != node);
        Ok(())
    }
}

fn scenario(workloads: &str) -> Scenario {
    let cluster = "kind = 'churn'\nseconds = 10\nnodes = 4\ncidrs = ['10.0.0.0/24', '10.0.1.0/24']";
    Scenario::parse(&format!("{cluster}\n{workloads}")).unwrap()
}

fn played(scenario: Scenario, start_ms: u64, addresses: Option<usize>) -> (Report, Rc<Memory>) {
    let Scenario::Churn(churn) = scenario else {
        panic!("not churn")
    };
    let driver = Rc::new(Memory {
        addresses,
        start_ms,
        ..Memory::default()
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let report = runtime.block_on(play(&churn, Rc::clone(&driver), System::Berth, &[]));
    (report.unwrap(), driver)
}

/// Promise: a seed gives one plan, at the rates that were asked for.
#[test]
fn a_seed_gives_one_plan() {
    let Ok(Scenario::Churn(mut churn)) = Scenario::load("churn") else {
        panic!("built in")
    };
    let steps = |churn: &Churn| Vec::from_iter(Plan::new(churn).steps);
    let plan = steps(&churn);
    assert!(plan == steps(&churn) && plan.is_sorted_by_key(|(at, _)| *at));
    let count =
        |wanted: fn(&plan::Step) -> bool| plan.iter().filter(|(_, step)| wanted(step)).count();
    assert!((11_500..=12_500).contains(&count(|step| matches!(step, plan::Step::Start { .. }))));
    assert!((180..=300).contains(&count(|step| matches!(step, plan::Step::Move { .. }))));
    churn.seed += 1;
    assert!(plan != steps(&churn));
}

/// Promise: a year of any workload may run, and its plan holds only the pods that run at once.
#[test]
fn a_long_plan_stays_small() {
    let mut year = Scenario::load("mixed").unwrap();
    for setting in [
        "seconds=365d",
        "drain.0.every_seconds=5",
        "deployment.0.rolling_update.every_seconds=1m",
    ] {
        year.set(setting).unwrap();
    }
    year.check().unwrap();
    let Scenario::Churn(churn) = year else {
        panic!("not churn")
    };
    let mut steps = Plan::new(&churn).steps;
    for _ in 0..50_000 {
        assert!(steps.next().is_some() && steps.pending_steps() < 200);
    }
}

/// Promise: moves that cannot keep up are skipped during the run, and do not pile up.
#[tokio::test(start_paused = true)]
async fn waiting_moves_are_limited() {
    let Scenario::Churn(churn) =
        scenario("stateful_set = [{ replicas = 1, moves_per_second = 100 }]")
    else {
        panic!("not churn")
    };
    for (start_ms, skipped) in [(1, 0..1), (1_000, 300..500)] {
        let driver = Rc::new(Memory {
            start_ms,
            ..Memory::default()
        });
        let player = Rc::new(Player::new(
            &churn,
            driver,
            Rc::new(Monitor::new(Duration::ZERO)),
        ));
        let half = tokio::time::timeout(Duration::from_secs(5), player.play(Plan::new(&churn)));
        assert!(LocalSet::new().run_until(half).await.is_err());
        assert!(skipped.contains(&player.skipped.get()));
    }
}

/// Promise: a surge in percent is rounded up, and follows a later change of the replicas.
#[test]
fn a_surge_may_be_a_percentage() {
    let mut update = scenario(
        "deployment = [{ replicas = 10, rolling_update = { surge = '25%', ready_seconds = '500ms' } }]",
    );
    assert_eq!(played(update.clone(), 10, None).1.peak.get(), 13);
    update.set("deployment.0.replicas=40").unwrap();
    let (report, driver) = played(update.clone(), 10, None);
    assert_eq!(driver.peak.get(), 50);
    let read: Report = serde_json::from_str(&serde_json::to_string(&report).unwrap()).unwrap();
    assert_eq!(read.scenario, update);
}

/// Promise: a search that is interrupted, in a trial or between two, reports its best whole trial
/// and does not pass.
#[test]
fn an_interrupted_search_keeps_its_trials() {
    for is_between in [false, true] {
        let report = search(
            &scenario("jobs = [{ pods = 10, run_seconds = 1 }]"),
            8,
            |trial| {
                let (mut report, driver) = played(trial, 10, None);
                if driver.peak.get() > 20 {
                    if is_between {
                        return Err(Error::Interrupted);
                    }
                    report.set_interrupted(0);
                }
                Ok(report)
            },
        );
        let report = report.unwrap();
        assert!(report.interrupted && !report.passed);
        assert_eq!(
            (report.search.len(), report.rounds[0].latency[ADD].count),
            (2, 20)
        );
    }
}

/// Promise: the small built-in scenarios pass in full, and the timeline has every request.
#[test]
fn the_built_in_scenarios_pass() {
    for name in [
        "mixed",
        "rolling-update",
        "job-bursts",
        "stateful-moves",
        "node-upgrade",
    ] {
        let (report, driver) = played(Scenario::load(name).unwrap(), 10, None);
        assert!(
            report.passed && report.notes.is_empty(),
            "{name}: {}",
            report.table()
        );
        for (request, total) in &report.rounds[0].latency {
            let points = report
                .timeline
                .iter()
                .filter_map(|point| point.latency.get(request));
            assert_eq!(
                points.map(|latency| latency.count).sum::<u64>(),
                total.count
            );
        }
        assert_eq!(
            report.timeline.last().unwrap().pods,
            driver.running.borrow().len() as u64
        );
    }
}

/// Promise: a rolling update needs exactly its surge in spare addresses. With one less it fails,
/// and the old pods stay.
#[test]
fn a_rolling_update_needs_its_surge() {
    let update =
        "deployment = [{ replicas = 20, rolling_update = { surge = 5, ready_seconds = 1 } }]";
    let (report, driver) = played(scenario(update), 10, None);
    assert_eq!(
        (
            report.passed,
            driver.peak.get(),
            driver.started.borrow().len()
        ),
        (true, 25, 40)
    );
    let (report, driver) = played(scenario(update), 10, Some(24));
    assert_eq!((report.passed, driver.running.borrow().len()), (false, 20));
    assert!(!report.table().contains("correct"));
    assert_eq!(report.limit.unwrap().kind, LimitKind::Addresses);
    let tolerant = scenario(&format!("{update}\nthresholds.failed_percent = 20"));
    assert!(played(tolerant, 10, Some(24)).0.passed);
    let (slow, _) = played(scenario(update), 5_000, None);
    assert!(slow.notes[0].contains("before 10 of"), "{:?}", slow.notes);
}

/// Promise: a static pod moves to another node of its zone, and a slow hand-over misses its
/// threshold.
#[test]
fn static_pods_move_within_their_zone() {
    let moves = scenario(
        "stateful_set = [{ replicas = 1, moves_per_second = 2 }]\nthresholds.hand_over_p99_ms = 100",
    );
    let (report, driver) = played(moves.clone(), 90, None);
    let nodes: Vec<_> = driver.started.borrow().iter().map(|pod| pod.node).collect();
    assert!(
        report.passed && nodes.starts_with(&[0, 2, 0, 2]),
        "{nodes:?}"
    );
    assert!(!played(moves, 110, None).0.passed);
}

/// Promise: a drain passes if the other nodes have room for its pods, and names the nodes' room if
/// not.
#[test]
fn a_drain_needs_room() {
    let drained = |replicas| {
        let limits = "enis_per_node = 3\naddresses_per_eni = 5\ndrain = [{ nodes = 1, down_seconds = 1, every_seconds = 2 }]";
        played(
            scenario(&format!(
                "{limits}\ndeployment = [{{ replicas = {replicas} }}]"
            )),
            10,
            None,
        )
        .0
    };
    assert!(drained(30).passed);
    assert_eq!(drained(31).limit.unwrap().kind, LimitKind::NodeRoom);
}

/// Promise: a search ends within a tenth below the real limit, from above and from below, and says
/// if it found none.
#[test]
fn a_search_finds_the_limit() {
    let burst = scenario("jobs = [{ pods = 100, run_seconds = 1 }]");
    let searched = |addresses, trials| {
        search(&burst, trials, |trial| {
            Ok(played(trial, 10, Some(addresses)).0)
        })
        .unwrap()
    };
    for addresses in [30, 330] {
        let report = searched(addresses, 8);
        let pods = report.rounds[0].latency[ADD].count as usize;
        assert!(
            report.passed && pods <= addresses && pods * 11 >= addresses * 10,
            "{}",
            report.table()
        );
        assert_eq!(report.limit.unwrap().kind, LimitKind::Addresses);
    }
    assert!(!searched(0, 2).passed);
    assert!(searched(330, 2).table().contains("raise --trials"));
}

/// Promise: drains that overlap leave one node open.
#[test]
fn the_last_open_node_is_not_drained() {
    let mut scheduler = super::scheduler::Scheduler::new(&Churn {
        nodes: 2,
        ..Churn::default()
    });
    let (first, _) = scheduler.cordon().unwrap();
    assert!(scheduler.cordon().is_none());
    scheduler.uncordon(first);
    assert!(scheduler.cordon().is_some());
}

/// Promise: a run that drops much of its load fails, unless it allows that, drops only a few pods,
/// or has only short forms.
#[test]
fn skipped_pods_miss_a_threshold() {
    let slow = |workloads: &str| played(scenario(workloads), 5_000, None).0;
    let update = "deployment = [{ replicas = 20, rolling_update = { surge = 5 } }]";
    assert_eq!(slow(update).result(), "FAILED: missed skipped_percent");
    assert_eq!(slow(update).limit.unwrap().kind, LimitKind::Time);
    assert!(slow(&format!("{update}\nthresholds.skipped_percent = 50")).passed);
    assert!(!slow(&format!("{update}\nthresholds.skipped_percent = 49")).passed);
    assert!(slow(&update.replace("20", "15")).passed);
    assert!(slow("rolling_update = { pods = 20, surge = 5, at_seconds = 0 }").passed);
}

fn counts(bound: u64, cooling: u64, free: u64) -> berth_proto::v1::StateCounts {
    berth_proto::v1::StateCounts {
        bound: bound.to_string(),
        cooling: cooling.to_string(),
        free: free.to_string(),
        held: "0".into(),
        idle: "0".into(),
        ..Default::default()
    }
}

/// Promise: of a dual-stack subnet, the family that runs out first counts.
#[test]
fn the_fuller_family_counts() {
    for (ipv4, ipv6, free) in [(248, 1, 1), (248, u64::MAX, 248)] {
        let states = usage::fuller_family(&[counts(5, 0, ipv4), counts(5, 0, ipv6)]);
        assert_eq!(states.unwrap()["free"], free);
    }
}

/// Promise: a burst between two samples shows in the next one only, and its cooling addresses do
/// not count twice.
#[test]
fn a_burst_between_samples_counts() {
    let mut occupancy = usage::Occupancy::default();
    (0..10).for_each(|pod| occupancy.insert(pod));
    (0..10).for_each(|pod| occupancy.remove(pod));
    for expected in [counts(10, 0, 3), counts(0, 4, 9)] {
        let mut states = usage::fuller_family(&[counts(0, 4, 9)]).unwrap();
        occupancy.apply_peak(&mut states);
        assert_eq!(Some(states), usage::fuller_family(&[expected]));
    }
}

/// Promise: a peak of one second shows in the timeline of a day's run, whose intervals begin short.
#[tokio::test(start_paused = true)]
async fn a_long_interval_keeps_its_peak() {
    let (monitor, begun) = (Monitor::new(Duration::from_secs(86_400)), Instant::now());
    let sample = || async move {
        let bound = if begun.elapsed().as_secs() == 300 {
            9
        } else {
            1
        };
        let states = usage::fuller_family(&[counts(bound, 0, 10 - bound)]).unwrap();
        AddressStates::from([("a".to_owned(), states)])
    };
    monitor.watch(sleep(Duration::from_secs(310)), sample).await;
    let points = monitor.finish().timeline;
    let peak = points
        .iter()
        .find(|point| point.addresses["a"]["bound"] == 9);
    assert!(points[0].seconds < 1.1 && peak.unwrap().seconds > 4.0);
}
