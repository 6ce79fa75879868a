//! The course of a run: rounds of faults and calm, while pods churn and `check` is asked.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Instant;

use super::churn::Churn;
use super::cluster::{BACKUP_EVERY_SECONDS, Cluster};
use super::faults::Faults;
use super::judge::{self, Rule};
use super::logs::Logs;
use super::probe::PORT;
use super::record::{Event, Reader};
use super::schedule::{Changes, Round};
use super::workload::{BUSY_SLOTS, SLOTS};
use crate::error::{Error, Result};

/// How long the cluster is watched after its time to heal.
const SETTLED_SECONDS: u64 = 30;
const CHECK_EVERY_SECONDS: u64 = 8;
const SAVE_EVERY_SECONDS: u64 = 30;
const CHURN_DURING_FAULTS_SECONDS: u64 = 5;
const CHURN_DURING_CALM_SECONDS: u64 = 20;

struct Driver<'a> {
    cluster: &'a Cluster,
    during_faults: AtomicBool,
    is_over: AtomicBool,
}

/// Plays all rounds, and lasts at least so many minutes.
pub fn drive(cluster: &Cluster, seed: u64, rounds: &[Round], minutes: u64) -> Result<()> {
    cluster.record.add(Event::Began {
        heal_ms: cluster.options.heal_seconds * 1_000,
    })?;
    let driver = Driver {
        cluster,
        during_faults: AtomicBool::new(false),
        is_over: AtomicBool::new(false),
    };
    let mut logs = Logs::default();
    thread::scope(|scope| {
        let threads = [
            scope.spawn(|| driver.churn(seed)),
            scope.spawn(|| driver.every(CHECK_EVERY_SECONDS, || cluster.check())),
            scope.spawn(|| driver.every(SAVE_EVERY_SECONDS, || cluster.run("save_nodes"))),
            scope.spawn(|| driver.every(2, || logs.collect(cluster))),
        ];
        let result = scope.spawn(|| driver.play(rounds, minutes)).join();
        driver.is_over.store(true, Relaxed);
        threads.into_iter().try_for_each(super::join)?;
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

impl Driver<'_> {
    fn play(&self, rounds: &[Round], minutes: u64) -> Result<()> {
        let cluster = self.cluster;
        let mut reader = Reader::open(&cluster.folder)?;
        cluster.retry(|| first_pods_run(&mut reader))?;
        let began = Instant::now();
        let faults = Faults::new(cluster);
        cluster.pause(BACKUP_EVERY_SECONDS)?;
        for (round, number) in rounds.iter().zip(1..) {
            cluster.say(&format!("round {number} of {}", rounds.len()))?;
            self.during_faults.store(true, Relaxed);
            faults.play(round)?;
            self.during_faults.store(false, Relaxed);
            cluster.pause(cluster.options.heal_seconds + SETTLED_SECONDS)?;
            cluster.run("save_cluster")?;
            cluster.record.add(Event::RoundEnded)?;
            if let Err(error) = cluster.run(&format!("check_outside {PORT} {}", BUSY_SLOTS.start)) {
                cluster.record.add(Event::Failed(error.to_string()))?;
            }
            let violations = judge::judge(reader.entries()?).violations;
            let count = violations
                .iter()
                .filter(|violation| violation.rule != Rule::TooLittleTested)
                .count();
            cluster.say(&format!("{count} violations so far"))?;
        }
        cluster.pause((minutes * 60).saturating_sub(began.elapsed().as_secs()))
    }

    fn churn(&self, seed: u64) -> Result<()> {
        let mut changes = Changes::new(seed);
        let mut churn = Churn::new(self.cluster);
        churn.ask(changes.initial())?;
        let mut last_step = Instant::now();
        self.every(1, || {
            let during_faults = self.during_faults.load(Relaxed);
            let seconds = if during_faults {
                CHURN_DURING_FAULTS_SECONDS
            } else {
                CHURN_DURING_CALM_SECONDS
            };
            churn.retry()?;
            if last_step.elapsed().as_secs() >= seconds {
                last_step = Instant::now();
                churn.ask(changes.step(during_faults))?;
            }
            Ok(())
        })
    }

    fn every(&self, seconds: u64, mut work: impl FnMut() -> Result<()>) -> Result<()> {
        for second in (0..seconds)
            .cycle()
            .take_while(|_| !self.is_over.load(Relaxed))
        {
            if second == 0 {
                work()?;
            }
            self.cluster.pause(1)?;
        }
        Ok(())
    }
}

fn first_pods_run(reader: &mut Reader) -> Result<()> {
    let pods = reader
        .entries()?
        .iter()
        .filter_map(|entry| match &entry.event {
            Event::Report(report) => Some(report.pod),
            _ => None,
        });
    if pods.collect::<BTreeSet<_>>().len() >= SLOTS.len() {
        Ok(())
    } else {
        Err(Error::new(
            "the first pods do not start; read the saved events",
        ))
    }
}
