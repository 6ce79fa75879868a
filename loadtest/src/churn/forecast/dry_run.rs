//! Simulates a plan without servers, assuming that every request succeeds, and records when pods
//! start and stop.

use std::collections::HashMap;
use std::time::Duration;

use crate::churn::Pod;
use crate::churn::agenda::Agenda;
use crate::churn::plan::{Kind, Plan, Replica, Step};
use crate::churn::scheduler::Scheduler;
use crate::scenario::Churn;

/// The assumed duration of the ADDs and DELs in one batch of a rollout.
pub(super) const BATCH_CALLS: Duration = Duration::from_millis(10);
/// The most steps to simulate. This limit keeps a forecast within about one second.
pub(super) const STEPS_MAX: usize = 2_000_000;

#[derive(Clone, Copy)]
pub(super) struct Change {
    pub(super) at_seconds: f64,
    /// The change in the number of pods that hold an address. It is negative when pods release
    /// their addresses.
    pub(super) pods: f64,
}

#[derive(Clone, Default)]
pub(super) struct Zone {
    /// The zone's share of the nodes, which is also its share of the individually arriving pods.
    pub(super) share: f64,
    pub(super) changes: Vec<Change>,
}

pub(super) struct DryRun<'a> {
    pub(super) zones: Vec<Zone>,
    churn: &'a Churn,
    node_zones: Vec<usize>,
    scheduler: Scheduler,
    pods: HashMap<Replica, Pod>,
    /// The drained nodes, each with the time at which it is uncordoned.
    cordoned: Vec<(usize, Duration)>,
    termination: Duration,
    steps: usize,
}

impl<'a> DryRun<'a> {
    pub(super) fn new(churn: &'a Churn) -> Self {
        let node_zones = churn.zones();
        let mut zones = vec![Zone::default(); churn.cidrs.len()];
        for zone in &node_zones {
            zones[*zone].share += 1.0 / f64::from(churn.nodes);
        }
        Self {
            zones,
            churn,
            node_zones,
            scheduler: Scheduler::new(&Churn {
                enis_per_node: 0,
                ..churn.clone()
            }),
            pods: HashMap::new(),
            cordoned: Vec::new(),
            termination: Duration::from_secs_f64(churn.termination_seconds),
            steps: 0,
        }
    }

    /// Simulates the workloads. If that exceeds `STEPS_MAX`, it stops early and returns the
    /// simulated second that it had reached.
    pub(super) fn play(&mut self, workloads: &Churn) -> Option<u64> {
        let mut plan = Plan::new(workloads);
        for (replica, node) in plan.initial {
            self.start(replica, node, Duration::ZERO);
        }
        while let Some((at, step)) = plan.steps.next() {
            self.steps += 1;
            if self.steps > STEPS_MAX {
                return Some(at.as_secs());
            }
            for (node, _) in self.cordoned.extract_if(.., |(_, until)| *until <= at) {
                self.scheduler.uncordon(node);
            }
            self.perform(step, at, &mut plan.steps);
        }
        None
    }

    fn perform(&mut self, step: Step, at: Duration, agenda: &mut Agenda<'_>) {
        match step {
            Step::Start { replica, node } => self.start(replica, node, at),
            Step::Stop { replica } => self.stop(replica, at),
            Step::Move { .. } => {}
            Step::Roll {
                mut replicas,
                surge,
                ready,
            } => {
                let next = at + ready + BATCH_CALLS;
                for index in replicas.by_ref().take(surge as usize) {
                    let replica = Replica {
                        kind: Kind::Deployment,
                        index,
                    };
                    self.stop(replica, next + self.termination);
                    self.start(replica, index as usize + 1, at);
                }
                if !replicas.is_empty() {
                    agenda.add_step(
                        next,
                        Step::Roll {
                            replicas,
                            surge,
                            ready,
                        },
                    );
                }
            }
            Step::Drain { nodes, down, .. } => self.drain(nodes, down, at),
        }
    }

    fn drain(&mut self, nodes: u32, down: Duration, at: Duration) {
        let emptied = at + self.termination;
        let drained: Vec<_> = (0..nodes).filter_map(|_| self.scheduler.cordon()).collect();
        let single_pods = self
            .churn
            .mean_single_pods(at.as_secs_f64(), self.churn.termination_seconds);
        let evicted = single_pods * drained.len() as f64 / f64::from(self.churn.nodes);
        for zone in &mut self.zones {
            zone.add(at, evicted * zone.share);
            zone.add(emptied, -evicted * zone.share);
        }
        for (node, replicas) in drained {
            self.cordoned.push((node, emptied + down));
            for replica in replicas {
                self.stop(replica, emptied);
                self.start(replica, node + replica.eviction_offset(node), at);
            }
        }
    }

    fn start(&mut self, replica: Replica, node: usize, at: Duration) {
        self.steps += 1;
        if !self.pods.contains_key(&replica)
            && let Some(pod) = self
                .scheduler
                .place(replica, node % self.node_zones.len(), 0)
        {
            self.pods.insert(replica, pod);
            self.zones[self.node_zones[pod.node]].add(at, 1.0);
        }
    }

    /// Stops the replica's pod at `at`. Static pods are ignored, because their claim keeps the
    /// address in use.
    fn stop(&mut self, replica: Replica, at: Duration) {
        if replica.kind != Kind::Static
            && let Some(pod) = self.pods.remove(&replica)
        {
            self.scheduler.remove(&pod);
            self.zones[self.node_zones[pod.node]].add(at, -1.0);
        }
    }
}

impl Zone {
    fn add(&mut self, at: Duration, pods: f64) {
        self.changes.push(Change {
            at_seconds: at.as_secs_f64(),
            pods,
        });
    }
}
