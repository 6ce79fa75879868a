//! Generates the timed steps of a churn scenario. Steps are drawn lazily from the random seed, and
//! do not depend on the servers' answers.

use std::cell::Cell;
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use super::agenda::{Agenda, Entry};
use crate::random::{Random, mix};
use crate::scenario::Churn;
use crate::scenario::replay::{PodLifetime, Replay};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    Job,
    Deployment,
    Static,
}

/// One place in a workload, such as one replica of a Deployment. When its pod is replaced, the new
/// pod takes the same place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Replica {
    pub(super) kind: Kind,
    pub(super) index: u64,
}

/// One action of a churn scenario. A step's node is only a preference: the scheduler uses the next
/// node that has room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Start {
        replica: Replica,
        node: usize,
    },
    /// The replica's pod has terminated, and releases its address.
    Stop {
        replica: Replica,
    },
    /// A static pod is deleted, and recreated on another node in the same zone as the node `home`.
    Move {
        replica: Replica,
        home: usize,
    },
    Roll {
        replicas: Range<u64>,
        surge: u32,
        ready: Duration,
    },
    Drain {
        nodes: u32,
        down: Duration,
        replaces: bool,
    },
}

/// The initial pods and the timed steps of a churn scenario.
pub(super) struct Plan<'a> {
    /// The pods that are started before the timed steps begin, each with its node.
    pub(super) initial: Vec<(Replica, usize)>,
    pub(super) steps: Agenda<'a>,
    churn: &'a Churn,
    /// The generator that provides a separate random seed for each workload.
    seeds: Random,
    replicas: Replicas,
}

/// The next free replica index for each `Kind`, shared by all workloads.
#[derive(Clone, Default)]
struct Replicas(Rc<[Cell<u64>; 3]>);

impl<'a> Plan<'a> {
    pub(super) fn new(churn: &'a Churn) -> Self {
        let mut plan = Self {
            initial: Vec::new(),
            steps: Agenda::new(seconds(churn.seconds)),
            churn,
            seeds: Random::new(churn.seed),
            replicas: Replicas::default(),
        };
        plan.add_jobs();
        plan.add_stateful_sets();
        plan.add_deployments();
        plan.add_drains();
        if let Some(replay) = &churn.replay {
            let zones: Rc<[usize]> = churn.zones().into();
            for copy in 0..replay.copies.ceil() as usize {
                plan.add_copy(replay, copy, Rc::clone(&zones));
            }
        }
        // Add the pods that are already running when the run starts. Do this last, so that turning
        // them on or off does not change the other workloads' random seeds.
        plan.add_standing_pods();
        plan
    }

    fn add_standing_pods(&mut self) {
        let churn = self.churn;
        let mut random = self.random();
        let mean = Duration::from_secs_f64(churn.stay_seconds_mean);
        let termination = Duration::from_secs_f64(churn.termination_seconds);
        for _ in 0..churn.standing_single_pods() {
            // Choose the pod's remaining lifetime at random. The pod is either partway through its
            // termination, or still running. Lifetimes are exponentially distributed, so a running
            // pod's remaining lifetime can be drawn like that of a new pod.
            let mut left = (termination + mean).mul_f64(random.fraction());
            if left > termination {
                left = termination + random.exponential(mean);
            }
            self.add_standing(1, left);
        }
        for jobs in &churn.jobs {
            for left_seconds in churn.standing_bursts(jobs) {
                self.add_standing(jobs.pods, Duration::from_secs_f64(left_seconds));
            }
        }
    }

    fn add_standing(&mut self, pods: u32, left: Duration) {
        let kind = Kind::Job;
        for index in self.add_initial(kind, pods) {
            let replica = Replica { kind, index };
            self.steps.add_step(left, Step::Stop { replica });
        }
    }

    fn add_jobs(&mut self) {
        let churn = self.churn;
        let mean = Duration::from_secs_f64(churn.stay_seconds_mean);
        let times = single_arrivals(self.random(), churn);
        self.add_pods(times, move |random| random.exponential(mean));
        for jobs in &churn.jobs {
            let bursts = churn.times(jobs.at_seconds, jobs.every_seconds);
            let times = bursts.flat_map(|at| std::iter::repeat_n(seconds(at), jobs.pods as usize));
            self.add_pods(times, |_| Duration::from_secs_f64(jobs.run_seconds));
        }
    }

    fn add_pods(
        &mut self,
        times: impl Iterator<Item = Duration> + 'a,
        stay: impl Fn(&mut Random) -> Duration + 'a,
    ) {
        let mut random = self.random();
        let replicas = self.replicas.clone();
        let nodes = self.churn.nodes as usize;
        let termination = Duration::from_secs_f64(self.churn.termination_seconds);
        self.steps.add_workload(times.map(move |at| Entry {
            at,
            step: Step::Start {
                replica: replicas.next(Kind::Job),
                node: random.below(nodes),
            },
            until: Some(at + stay(&mut random) + termination),
        }));
    }

    fn add_stateful_sets(&mut self) {
        for set in self.churn.stateful_sets() {
            let first = self.initial.len();
            self.add_initial(Kind::Static, set.replicas);
            let pods = self.initial[first..].to_vec();
            let mut random = self.random();
            let times = arrivals(self.random(), set.moves_per_second);
            self.steps.add_workload(times.map(move |at| {
                let (replica, home) = pods[random.below(pods.len())];
                Entry::new(at, Step::Move { replica, home })
            }));
        }
    }

    fn add_deployments(&mut self) {
        for deployment in self.churn.deployments() {
            let replicas = self.add_initial(Kind::Deployment, deployment.replicas);
            let Some(update) = deployment.rolling_update else {
                continue;
            };
            let step = Step::Roll {
                replicas,
                surge: update.surge.of(deployment.replicas).max(1),
                ready: Duration::from_secs_f64(update.ready_seconds),
            };
            self.repeat(step, update.at_seconds, update.every_seconds);
        }
    }

    fn add_drains(&mut self) {
        let churn = self.churn;
        for (drains, replaces) in [(&churn.drain, false), (&churn.node_replacement, true)] {
            for drain in drains {
                let step = Step::Drain {
                    nodes: drain.nodes.of(churn.nodes),
                    down: Duration::from_secs_f64(drain.down_seconds),
                    replaces,
                };
                self.repeat(step, drain.at_seconds, drain.every_seconds);
            }
        }
    }

    fn repeat(&mut self, step: Step, at_seconds: u32, every_seconds: Option<u32>) {
        let times = self.churn.times(at_seconds, every_seconds);
        self.steps
            .add_workload(times.map(move |at| Entry::new(seconds(at), step.clone())));
    }

    /// Adds the pods of the replayed history once. A scaled-up replay adds several copies, each on
    /// its own group of nodes. If the scale is not a whole number, the last copy includes only a
    /// fraction of the pods.
    fn add_copy(&mut self, replay: &'a Replay, copy: usize, zones: Rc<[usize]>) {
        let churn = self.churn;
        let trace = &*replay.trace;
        let share = replay.copies - copy as f64;
        let stays = trace
            .stays
            .iter()
            .enumerate()
            .filter_map(move |(at, stay)| {
                let lot = mix(mix(churn.seed) ^ stay.claim.map_or(at, |claim| !claim) as u64);
                (lot as f64 / u64::MAX as f64 <= share).then_some(stay)
            });
        let time = move |ms| Duration::from_millis(ms).div_f64(replay.speed(churn));
        let has_same_zones = trace.zones(churn.cidrs.len()).is_some();
        let replicas = self.replicas.clone();
        let mut claims = HashMap::new();
        let mut start = move |stay: &PodLifetime| {
            let wish = (stay.node + copy * trace.node_subnets.len()) % zones.len();
            let zone = if has_same_zones {
                trace.node_subnets[stay.node]
            } else {
                zones[wish]
            };
            let (replica, zone) = match stay.claim {
                Some(claim) => *claims
                    .entry(claim)
                    .or_insert_with(|| (replicas.next(Kind::Static), zone)),
                None => (replicas.next(Kind::Job), zone),
            };
            let node = (wish..zones.len())
                .chain(0..wish)
                .find(|node| zones[*node] == zone)
                .unwrap_or(wish);
            Entry {
                at: time(stay.from_ms.unwrap_or(0)),
                step: Step::Start { replica, node },
                until: stay.until_ms.map(time),
            }
        };
        for stay in stays.clone().filter(|stay| stay.from_ms.is_none()) {
            let entry = start(stay);
            if let Step::Start { replica, node } = entry.step {
                self.initial.push((replica, node));
            }
            self.steps.add_stop(&entry);
        }
        self.steps
            .add_workload(stays.filter(|stay| stay.from_ms.is_some()).map(start));
    }

    fn add_initial(&mut self, kind: Kind, pods: u32) -> Range<u64> {
        let first = self.replicas.0[kind as usize].get();
        for _ in 0..pods {
            let node = self.initial.len() % self.churn.nodes as usize;
            self.initial.push((self.replicas.next(kind), node));
        }
        first..first + u64::from(pods)
    }

    fn random(&mut self) -> Random {
        Random::new(self.seeds.number())
    }
}

impl Replica {
    /// Returns a pseudo-random node offset, which spreads the pods of a drained node over the other
    /// nodes.
    pub(super) fn eviction_offset(self, node: usize) -> usize {
        (mix(self.index << 32 | node as u64) >> 40) as usize
    }
}

impl Replicas {
    fn next(&self, kind: Kind) -> Replica {
        let count = &self.0[kind as usize];
        Replica {
            kind,
            index: count.replace(count.get() + 1),
        }
    }
}

fn seconds(seconds: u32) -> Duration {
    Duration::from_secs(seconds.into())
}

/// Returns the exact number of pods that arrive one by one during the run. It generates the same
/// random arrival times as `Plan`, which uses its first seed for them.
pub(crate) fn drawn_arrivals(churn: &Churn) -> u64 {
    let random = Random::new(Random::new(churn.seed).number());
    single_arrivals(random, churn)
        .take_while(|at| *at < seconds(churn.seconds))
        .count() as u64
}

/// Returns the arrival times of the pods that arrive one by one. If the scenario's rate changes in
/// stages, arrivals are first generated at one per second. Their times are then stretched or
/// compressed to follow the changing rate.
fn single_arrivals(random: Random, churn: &Churn) -> Box<dyn Iterator<Item = Duration> + '_> {
    if churn.stages.is_empty() {
        return Box::new(arrivals(random, churn.arrivals_per_second));
    }
    let times =
        arrivals(random, 1.0).map_while(|count| churn.seconds_until_arrival(count.as_secs_f64()));
    Box::new(times.map(Duration::from_secs_f64))
}

/// Returns the arrival times of a Poisson process with the given rate.
fn arrivals(mut random: Random, per_second: f64) -> impl Iterator<Item = Duration> {
    let mean = (per_second >= 1e-12).then(|| Duration::from_secs_f64(1.0 / per_second));
    let mut at = Duration::ZERO;
    std::iter::from_fn(move || {
        at += random.exponential(mean?);
        Some(at)
    })
}
