//! Collects and formats the results of the plugin benchmark, for each level of addresses in use.

use berth_loadtest::Error;
use berth_loadtest::recorder::{Latency, Recorder};
use serde::Serialize;

use super::call::Answer;
use super::resident::{self, ProcessUsage};
use super::series::Subject;
use super::{Level, Plan};

/// The complete results of the CNI plugin benchmark.
#[derive(Clone, Debug, Serialize)]
pub struct Plugins {
    /// The version of Berth's server.
    pub version: String,
    /// The number of addresses that pods can get, which is the same for both plugins.
    pub addresses: u64,
    /// The number of rounds that each plugin ran at each level.
    pub rounds: u32,
    /// The results for each level of addresses in use, in the order in which they were measured.
    pub levels: Vec<AtLevel>,
    /// Notes on the plugins that could not be measured, and why.
    pub missing: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct AtLevel {
    /// The level as the user gave it, such as "0", "1000" or "full".
    pub level: String,
    /// The number of addresses in use before each round.
    pub in_use: u64,
    pub plugins: Vec<PluginResult>,
}

/// The results of one plugin at one level of addresses in use.
#[derive(Clone, Debug, Serialize)]
pub struct PluginResult {
    /// The plugin's name, either "berth-cni" or "host-local".
    pub name: String,
    /// The run time of the ADD processes, from `exec` to exit.
    pub add: Latency,
    /// The run time of the DEL processes, from `exec` to exit.
    pub del: Latency,
    /// The number of failed calls for each error message.
    pub failed: std::collections::BTreeMap<String, u64>,
    /// The highest peak memory among a few sample ADDs and DELs.
    pub resident_bytes: u64,
    /// The lowest value that `resident_bytes` can have. A child's peak memory includes that of the
    /// process that launched it, so this is the launcher's memory.
    pub resident_floor_bytes: u64,
    /// The median CPU time of a few sample ADDs.
    pub cpu_us: u64,
}

/// Accumulates one plugin's measurements over its rounds at one level.
pub(crate) struct PluginSamples {
    name: &'static str,
    pub(crate) add: Timed,
    pub(crate) del: Timed,
    weights: Vec<(&'static str, ProcessUsage)>,
}

/// The latencies and failures of one CNI command, either ADD or DEL.
pub(crate) struct Timed(Recorder);

/// The number of extra sandboxes whose ADD and DEL are measured for memory and CPU time.
const USAGE_SAMPLES: u64 = 5;

// === impl Plugins ===

impl Plugins {
    pub(crate) fn new(plan: &Plan, version: &str, addresses: u64, host_local: bool) -> Self {
        let missing = format!(
            "host-local: {} does not exist (Debian's package containernetworking-plugins has it)",
            plan.host_local.display()
        );
        Self {
            version: version.to_owned(),
            addresses,
            rounds: plan.rounds,
            levels: Vec::new(),
            missing: if host_local {
                Vec::new()
            } else {
                vec![missing]
            },
        }
    }

    pub(crate) fn add_level(
        &mut self,
        level: &Level,
        in_use: u64,
        turns: Vec<PluginSamples>,
    ) -> String {
        let plugins: Vec<PluginResult> = turns.iter().map(PluginSamples::result).collect();
        let lines: Vec<String> = plugins.iter().map(PluginResult::line).collect();
        self.levels.push(AtLevel {
            level: level.to_string(),
            in_use,
            plugins,
        });
        format!("{in_use} in use: {}", lines.join("; "))
    }

    /// Returns true if every plugin call succeeded.
    pub fn passed(&self) -> bool {
        let mut all = self.levels.iter().flat_map(|level| &level.plugins);
        all.all(|plugin| plugin.failed.is_empty())
    }

    pub fn table(&self) -> String {
        let line = |level: &AtLevel| {
            let lines: Vec<String> = level
                .plugins
                .iter()
                .map(PluginResult::line)
                .map(|line| format!("  {line}\n"))
                .collect();
            format!("{} in use\n{}", level.in_use, lines.concat())
        };
        let missing = self.missing.iter().map(|what| format!("missing: {what}\n"));
        self.levels.iter().map(line).chain(missing).collect()
    }
}

// === impl OfPlugin ===

impl PluginResult {
    fn line(&self) -> String {
        let ms = |us: u64| us as f64 / 1_000.0;
        let failed: u64 = self.failed.values().sum();
        format!(
            "{}: ADD p50 {:.2} ms p99 {:.2} ms, DEL p50 {:.2} ms, {:.1} MiB, {failed} failed",
            self.name,
            ms(self.add.p50_us),
            ms(self.add.p99_us),
            ms(self.del.p50_us),
            self.resident_bytes as f64 / 1_048_576.0
        )
    }
}

// === impl Turns ===

impl PluginSamples {
    pub(crate) fn new(name: &'static str) -> Self {
        Self {
            name,
            add: Timed(Recorder::new()),
            del: Timed(Recorder::new()),
            weights: Vec::new(),
        }
    }

    /// Measures the memory and CPU time of the ADD and DEL for a few extra sandboxes. These calls
    /// do not count towards the latencies.
    pub(crate) fn measure_usage(
        &mut self,
        subject: &dyn Subject,
        next: &mut u64,
    ) -> Result<(), Error> {
        let ourselves = std::env::current_exe()?;
        for number in *next..*next + USAGE_SAMPLES {
            for verb in ["ADD", "DEL"] {
                let call = subject.call(verb, number);
                let weight = resident::measure_usage(&call, &ourselves, subject.program())?;
                self.weights.push((verb, weight));
            }
        }
        *next += USAGE_SAMPLES;
        Ok(())
    }

    pub(crate) fn result(&self) -> PluginResult {
        let weights = || self.weights.iter().map(|(_, weight)| weight);
        let adds = self.weights.iter().filter(|(verb, _)| *verb == "ADD");
        let mut cpu: Vec<u64> = adds.map(|(_, weight)| weight.cpu_us).collect();
        cpu.sort_unstable();
        let mut failed = self.add.0.failures();
        failed.extend(self.del.0.failures());
        let unweighed = weights().filter(|weight| !weight.success).count() as u64;
        if unweighed > 0 {
            failed.insert("failed during the memory measurement".to_owned(), unweighed);
        }
        PluginResult {
            name: self.name.to_owned(),
            add: self.add.0.latency(),
            del: self.del.0.latency(),
            failed,
            resident_bytes: weights()
                .map(|weight| weight.resident_bytes)
                .max()
                .unwrap_or(0),
            resident_floor_bytes: weights()
                .map(|weight| weight.floor_bytes)
                .max()
                .unwrap_or(0),
            cpu_us: cpu.get(cpu.len() / 2).copied().unwrap_or(0),
        }
    }
}

// === impl Timed ===

impl Timed {
    pub(crate) fn record(&mut self, answer: Answer) {
        match answer.error {
            None => self.0.succeeded(answer.took),
            Some(why) => self.0.failed(&why),
        }
    }
}
