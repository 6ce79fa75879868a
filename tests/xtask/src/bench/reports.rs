//! The parts of berth-loadtest's released JSON that several benchmarks read. Linking its own types would slow every `cargo xtask`.

use std::collections::BTreeMap;

use serde::Deserialize;

pub const ROLES: [&str; 3] = ["leader", "followers", "client"];
pub const MIB: f64 = 1_048_576.0;

/// Counts by cause.
pub type Failures = BTreeMap<String, u64>;

/// The report of `run`.
#[derive(Debug, Default, Deserialize)]
pub struct Run {
    pub version: String,
    pub rounds: Vec<Round>,
    /// etcd has none.
    pub correctness: Option<Correctness>,
}

#[derive(Debug, Default, Deserialize)]
pub struct Round {
    pub in_flight: Option<u32>,
    pub offered_per_second: Option<u32>,
    pub seconds: f64,
    pub per_second: f64,
    /// By kind of request.
    pub latency: BTreeMap<String, Latency>,
    pub failed: Failures,
    pub cost: Vec<Cost>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct Latency {
    pub count: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub max_us: f64,
}

#[derive(Debug, Default, Deserialize)]
pub struct Cost {
    pub name: String,
    pub cpu_seconds: f64,
    #[serde(default)]
    pub cpu_seconds_by_thread: BTreeMap<String, f64>,
    pub cpu_percent: f64,
    pub resident_bytes: f64,
}

#[derive(Debug, Default, Deserialize)]
pub struct Correctness {
    pub holds: bool,
    pub faults: Vec<String>,
    pub allocations: u64,
    pub releases: u64,
    pub duplicates: u64,
    pub statics_recreated: u64,
    pub statics_kept: u64,
    pub audit: Audit,
}

#[derive(Debug, Default, Deserialize)]
pub struct Audit {
    pub lost: u64,
    pub left_over: u64,
    pub listed_twice: u64,
}

/// The report of `fill`.
#[derive(Debug, Default, Deserialize)]
pub struct Filled {
    pub allocations: u64,
    pub nodes: u32,
    pub per_second: f64,
    pub duplicates: u64,
}

/// The report of `ready`.
#[derive(Debug, Deserialize)]
pub struct Ready {
    pub serving_at_ns: u64,
    pub bound: u64,
}

impl Run {
    pub fn faults(&self) -> Vec<String> {
        match &self.correctness {
            Some(found) if found.holds || !found.faults.is_empty() => found.faults.clone(),
            other => vec![format!("a load was not found correct: {other:?}")],
        }
    }
}

impl Round {
    /// A quantile of a round with one kind of request.
    pub fn ms(&self, quantile_us: fn(&Latency) -> f64) -> f64 {
        self.latency.values().next().map_or(f64::NAN, quantile_us) / 1e3
    }

    pub fn failures(&self) -> f64 {
        self.failed.values().sum::<u64>() as f64
    }

    /// The sums for [`ROLES`]. The busiest server counts as the leader.
    pub fn by_role(&self, read: impl Fn(&Cost) -> f64) -> [f64; 3] {
        let (client, mut servers): (Vec<_>, Vec<_>) =
            self.cost.iter().partition(|cost| cost.name == "client");
        servers.sort_by(|cost, other| other.cpu_seconds.total_cmp(&cost.cpu_seconds));
        let (leader, followers) = servers.split_at(servers.len().min(1));
        [leader, followers, &client]
            .map(|costs| costs.iter().fold(0.0, |sum, cost| sum + read(cost)))
    }
}

impl Filled {
    pub fn fault(&self, wanted: u64) -> Option<String> {
        (self.allocations != wanted || self.duplicates > 0)
            .then(|| format!("filling went wrong: {self:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Correctness, Cost, Filled, Round, Run};

    /// Promise: a load that is wrong or unchecked is a fault, and so is a short or doubled filling; good ones are none (negative control).
    #[test]
    fn faults_are_not_overlooked() {
        let run = |holds, faults| Run {
            correctness: Some(Correctness {
                holds,
                faults,
                ..Correctness::default()
            }),
            ..Run::default()
        };
        assert!(run(true, vec![]).faults().is_empty());
        assert_eq!(run(false, vec!["twice".into()]).faults(), ["twice"]);
        assert_eq!(run(false, vec![]).faults().len(), 1);
        assert_eq!(Run::default().faults().len(), 1);
        let mut filled = Filled {
            allocations: 9,
            ..Filled::default()
        };
        assert!(filled.fault(9).is_none() && filled.fault(10).is_some());
        filled.duplicates = 1;
        assert!(filled.fault(9).is_some());
    }

    /// Promise: the busiest server counts as the leader wherever it is listed.
    #[test]
    fn time_is_shared_out_by_role() {
        let cost =
            [("a", 1.0), ("client", 9.0), ("b", 4.0), ("c", 2.0)].map(|(name, cpu_seconds)| Cost {
                name: name.into(),
                cpu_seconds,
                ..Cost::default()
            });
        let round = Round {
            cost: cost.into(),
            ..Round::default()
        };
        assert_eq!(round.by_role(|cost| cost.cpu_seconds), [4.0, 3.0, 9.0]);
    }
}
