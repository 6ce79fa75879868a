//! Simulates a scenario without servers, and records the peak number of addresses in each zone. The
//! simulation assumes that every request succeeds.
//!
//! Pods that arrive one by one at random times are called single pods. They are not simulated
//! individually. A formula gives their number instead.

use std::collections::{BTreeSet, HashMap};

use super::bursts::{self, ChangeKey, Changes, Counter};
use super::drains::Nodes;
use super::period::Period;
use super::to_ms;
use crate::churn::plan::{Kind, Plan, Replica, Step};
use crate::scenario::Churn;

/// A safety margin, in standard deviations. Some pods arrive at random times or run on random
/// nodes, so the forecast adds this margin to their expected number. At any one moment, the real
/// number exceeds that sum with a probability of about 0.2%.
const STANDARD_DEVIATIONS: f64 = 3.0;
/// A scenario can change the pods' arrival rate in stages. To find the peak, we compute the
/// expected number of pods at this many evenly spaced times during the stages.
const STAGE_SAMPLES: u32 = 1_000;

/// The highest numbers of addresses that were in use at one time.
pub(super) struct Peaks {
    pub(super) zones: Vec<u64>,
    pub(super) cluster: f64,
    pub(super) assumes_peaks_coincide: bool,
    /// If the simulation hit its step limit, this is the simulated time at which it stopped.
    pub(super) stopped_at_ms: Option<u64>,
}

#[derive(Clone, Default)]
struct Zone {
    /// The fraction of all nodes that are in this zone. The zone gets the same fraction of the pods
    /// that arrive one by one at random times.
    share: f64,
    /// The fraction of all Job and rollout pods that is assumed to run in this zone. It follows the
    /// zone's share of the schedulable nodes, but never decreases. For example, it rises when
    /// another zone's nodes are drained, and stays high after those nodes return.
    burst_share: f64,
    /// The number of addresses in this zone. Counts only the pods whose zone the simulation tracks,
    /// such as Deployment pods.
    addresses: f64,
    peak: f64,
}

pub(super) struct DryRun<'a> {
    churn: &'a Churn,
    cooling_ms: u64,
    nodes: Nodes,
    zones: Vec<Zone>,
    changes: Changes,
    job_addresses: f64,
    surge_addresses: f64,
    evictable_pods: f64,
    /// The number of Deployment pods that node drains have moved to random nodes.
    moved_pods: f64,
    /// The zone of each replayed pod that has an address.
    replayed: HashMap<Replica, usize>,
    /// A scenario can change the pods' arrival rate in stages. This is the time at which the last
    /// stage ends.
    stages_seconds: f64,
    /// The expected number of single pods (pods that arrive one by one at random times) in the
    /// steady state, long after the arrival rate has stopped changing.
    settled_single_pods: f64,
    cluster_peak: f64,
    steps: u64,
}

impl<'a> DryRun<'a> {
    /// Simulates the scenario. A pod's address is treated as in use until `cooling_ms` after the
    /// pod has terminated.
    pub(super) fn play(churn: &'a Churn, cooling_ms: u64, steps_max: u64) -> Peaks {
        let period = Period::new(churn, bursts::from_scenario(churn, cooling_ms), cooling_ms);
        let mut run = Self::new(churn, cooling_ms, period.changes);
        let stopped_at_ms = run.step_through(period.length_ms, steps_max);
        Peaks {
            zones: run.zone_peaks(),
            cluster: run.cluster_peak.round(),
            assumes_peaks_coincide: period.assumes_peaks_coincide,
            stopped_at_ms,
        }
    }

    fn new(churn: &'a Churn, cooling_ms: u64, mut changes: Changes) -> Self {
        let (nodes, zone_pods) = Nodes::new(churn);
        let mut zones = vec![Zone::default(); churn.cidrs.len()];
        for zone in &nodes.zones {
            zones[*zone].share += 1.0;
        }
        for (zone, pods) in zones.iter_mut().zip(zone_pods) {
            zone.share /= f64::from(churn.nodes);
            zone.burst_share = zone.share;
            zone.addresses = pods;
        }
        let stages_seconds = f64::from(churn.stages_seconds());
        let linger_seconds = churn.termination_seconds + cooling_ms as f64 / 1_000.0;
        for sample in 0..=STAGE_SAMPLES {
            // Add an empty change, because the peaks are only updated when something changes.
            let fraction = f64::from(sample) / f64::from(STAGE_SAMPLES);
            let at_ms = to_ms((stages_seconds + linger_seconds) * fraction);
            changes.add_once(at_ms, Counter::JobAddresses, 0.0);
        }
        let settled_seconds = stages_seconds + linger_seconds + 20.0 * churn.stay_seconds_mean;
        Self {
            churn,
            cooling_ms,
            nodes,
            zones,
            changes,
            job_addresses: 0.0,
            surge_addresses: 0.0,
            evictable_pods: 0.0,
            moved_pods: 0.0,
            replayed: HashMap::new(),
            stages_seconds,
            settled_single_pods: churn.mean_single_pods(settled_seconds, linger_seconds),
            cluster_peak: 0.0,
            steps: 0,
        }
    }

    /// Runs the simulation up to `length_ms`, applying counter changes, node drains and the events
    /// of a replayed recording.
    ///
    /// If the number of steps exceeds `steps_max`, stops early and returns the simulated time at
    /// that point. Replayed events do not count as steps. They need no limit, because simulating
    /// them takes very little time compared with the real load test.
    fn step_through(&mut self, length_ms: u64, steps_max: u64) -> Option<u64> {
        let churn = self.churn;
        let only_replay = Churn {
            seed: churn.seed,
            nodes: churn.nodes,
            cidrs: churn.cidrs.clone(),
            seconds: churn.seconds,
            replay: churn.replay.clone(),
            ..Churn::default()
        };
        let plan = Plan::new(&only_replay);
        for (replica, node) in plan.initial {
            self.replay(&Step::Start { replica, node }, 0);
        }
        let replay = plan.steps.map(|(at, step)| (at.as_millis() as u64, step));
        let mut replay = replay.peekable();
        let drains = Vec::from_iter(churn.drains());
        let first_times_ms = drains.iter().map(|drain| to_ms(drain.at_seconds));
        let mut due_drains = BTreeSet::from_iter(first_times_ms.zip(0..));
        loop {
            let next_times_ms = [
                self.changes.0.first_key_value().map(|(key, _)| key.at_ms),
                replay.peek().map(|(at_ms, _)| *at_ms),
                due_drains.first().map(|(at_ms, _)| *at_ms),
            ];
            let next_ms = next_times_ms.into_iter().flatten().min();
            let now_ms = next_ms.filter(|next_ms| *next_ms <= length_ms)?;
            if self.steps > steps_max {
                return Some(now_ms);
            }
            while let Some((_, step)) = replay.next_if(|(at_ms, _)| *at_ms == now_ms) {
                self.replay(&step, now_ms);
            }
            self.apply_changes(now_ms);
            while let Some(&(at_ms, index)) = due_drains.first()
                && at_ms == now_ms
            {
                due_drains.pop_first();
                let drain = drains[index];
                self.drain(drain.nodes.of(churn.nodes), drain.down_seconds, now_ms);
                let every_ms = drain.every_seconds.map(to_ms);
                let next_ms = every_ms.and_then(|every_ms| now_ms.checked_add(every_ms));
                due_drains.extend(next_ms.map(|next_ms| (next_ms, index)));
            }
            // Apply the changes again. If the termination and cooling times are both zero, the pods
            // that were just evicted release their addresses at this same instant.
            self.apply_changes(now_ms);
            self.update_peaks(now_ms);
        }
    }

    fn apply_changes(&mut self, now_ms: u64) {
        while let Some(next) = self.changes.0.first_entry()
            && next.key().at_ms <= now_ms
        {
            let (key, amount) = next.remove_entry();
            match key.counter {
                Counter::JobAddresses => self.job_addresses += amount,
                Counter::EvictablePods => self.evictable_pods += amount,
                Counter::SurgeAddresses => self.surge_addresses += amount,
                Counter::ZoneAddresses(zone) => self.zones[zone].addresses += amount,
            }
            if let Some(at_ms) = key.every_ms.and_then(|ms| key.at_ms.checked_add(ms)) {
                self.steps += 1;
                self.changes.add(ChangeKey { at_ms, ..key }, amount);
            }
        }
    }

    /// Starts or stops a pod from a replayed recording. A pod with a static address keeps that
    /// address while it is stopped, so we ignore everything after its first start.
    fn replay(&mut self, step: &Step, now_ms: u64) {
        match *step {
            Step::Start { replica, node } if !self.replayed.contains_key(&replica) => {
                let zone = self.nodes.zones[node % self.nodes.zones.len()];
                self.replayed.insert(replica, zone);
                self.zones[zone].addresses += 1.0;
                self.evictable_pods += f64::from(replica.kind != Kind::Static);
            }
            Step::Stop { replica } if replica.kind != Kind::Static => {
                if let Some(zone) = self.replayed.remove(&replica) {
                    self.evictable_pods -= 1.0;
                    self.release(zone, 1.0, now_ms);
                }
            }
            _ => {}
        }
    }

    /// Drains nodes. Each replacement pod gets an address at once. Each evicted pod keeps its own
    /// address until it has terminated.
    fn drain(&mut self, count: u32, down_seconds: f64, now_ms: u64) {
        let churn = self.churn;
        self.steps += u64::from(count) + self.zones.len() as u64;
        let emptied_ms = now_ms.saturating_add(to_ms(churn.termination_seconds));
        let until_ms = emptied_ms.saturating_add(to_ms(down_seconds));
        let evictions = self.nodes.drain(count as usize, now_ms, until_ms);
        let replicas: f64 = evictions.iter().map(|eviction| eviction.pods).sum();
        let drained: f64 = evictions
            .iter()
            .map(|eviction| eviction.drained_nodes)
            .sum();
        let single_pods = churn.mean_single_pods(now_ms as f64 / 1e3, churn.termination_seconds);
        let others = (self.evictable_pods + single_pods) * drained / f64::from(churn.nodes);
        self.moved_pods += replicas;
        for (index, eviction) in evictions.into_iter().enumerate() {
            let zone = &mut self.zones[index];
            zone.burst_share = zone.burst_share.max(eviction.remaining_share);
            zone.addresses += eviction.arriving_pods + others * eviction.remaining_share;
            let released = eviction.pods + others * eviction.remaining_share;
            self.release(index, released, emptied_ms);
        }
    }

    fn release(&mut self, zone: usize, addresses: f64, at_ms: u64) {
        let cooled_ms = at_ms.saturating_add(self.cooling_ms);
        self.changes
            .add_once(cooled_ms, Counter::ZoneAddresses(zone), -addresses);
    }

    fn update_peaks(&mut self, now_ms: u64) {
        let single_pods = self.single_pods(now_ms as f64 / 1_000.0);
        let burst_addresses = self.job_addresses + self.surge_addresses;
        let known_addresses: f64 = self.zones.iter().map(|zone| zone.addresses).sum();
        // The number of single pods has a Poisson distribution, whose variance equals its mean.
        let cluster = known_addresses + burst_addresses + single_pods;
        let cluster = cluster + STANDARD_DEVIATIONS * single_pods.sqrt();
        self.cluster_peak = self.cluster_peak.max(cluster);
        // If pods run on random nodes, their number in one zone has a binomial distribution.
        let scattered = self.job_addresses + self.moved_pods.min(known_addresses);
        for zone in &mut self.zones {
            let mean =
                zone.addresses + burst_addresses * zone.burst_share + single_pods * zone.share;
            let variance = single_pods * zone.share + scattered * zone.share * (1.0 - zone.share);
            let addresses = mean + STANDARD_DEVIATIONS * variance.max(0.0).sqrt();
            zone.peak = zone.peak.max(addresses.min(cluster));
        }
    }

    /// Returns the expected number of single pods (pods that arrive one by one at random times)
    /// that have an address at `at_seconds`. Once the arrival rate has stopped changing, the result
    /// is never below the steady-state number.
    fn single_pods(&self, at_seconds: f64) -> f64 {
        let churn = self.churn;
        if churn.stages.is_empty() {
            return self.settled_single_pods;
        }
        let linger_seconds = churn.termination_seconds + self.cooling_ms as f64 / 1_000.0;
        let pods = churn.mean_single_pods(at_seconds, linger_seconds);
        if at_seconds < self.stages_seconds {
            pods
        } else {
            pods.max(self.settled_single_pods)
        }
    }

    /// Returns each zone's peak number of addresses.
    ///
    /// If two zones have the same number of nodes, their peaks differ only by chance. For example,
    /// one zone happens to be drained first. So zones of equal size all get the highest peak among
    /// them. A replay is the exception: the recording fixes each pod's zone, so each zone keeps its
    /// own peak.
    fn zone_peaks(&self) -> Vec<u64> {
        let highest = |zone: &Zone| {
            let is_alike = |other: &&Zone| self.churn.replay.is_none() && other.share == zone.share;
            let peaks = self.zones.iter().filter(is_alike).map(|other| other.peak);
            peaks.fold(zone.peak, f64::max).round() as u64
        };
        self.zones.iter().map(highest).collect()
    }
}
