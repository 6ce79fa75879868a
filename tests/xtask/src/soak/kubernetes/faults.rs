//! Brings about the schedule's faults, and ends them.

use std::fs;
use std::thread;
use std::time::{Duration, SystemTime};

use parking_lot::RwLock;
use serde_json::json;

use super::DataPath;
use super::cluster::{Cluster, Release, WORKLOADS};
use super::record::Event;
use super::schedule::{Kind, Planned};
use super::workload::Node;
use crate::error::{Error, Result};

/// Pods have come and gone since a backup of this age.
const BACKUP_AGE: Duration = Duration::from_secs(60);

pub struct Faults<'a> {
    cluster: &'a Cluster,
    /// Helm runs under the write lock, and the faults that would leave its release pending or in conflict hold a read
    /// lock. The rollout itself overlaps with them.
    release: RwLock<Release>,
    /// An older backup may lack the static addresses, which could then change.
    backups_from: SystemTime,
}

impl<'a> Faults<'a> {
    /// Call it when the first pods run.
    pub fn new(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            release: RwLock::new(cluster.first_release()),
            backups_from: SystemTime::now(),
        }
    }

    /// Returns when all have ended. One that fails is recorded, and the run goes on.
    pub fn play(&self, round: &[Planned]) -> Result<()> {
        thread::scope(|scope| {
            let threads: Vec<_> = round
                .iter()
                .map(|planned| scope.spawn(|| self.play_one(*planned)))
                .collect();
            threads.into_iter().try_for_each(super::join)
        })
    }

    fn play_one(&self, planned: Planned) -> Result<()> {
        let (cluster, fault) = (self.cluster, planned.fault);
        cluster.pause(planned.after_seconds)?;
        let _no_helm = matches!(fault.kind, Kind::OperatorAway | Kind::ApiServerAway)
            .then(|| self.release.read());
        cluster.say(&format!("{fault} begins"))?;
        cluster.record.add(Event::FaultBegan(fault))?;
        let result = self.inject(planned);
        cluster.interrupt.check()?;
        if let Err(error) = result {
            cluster
                .record
                .add(Event::Failed(format!("{fault}: {error}")))?;
        }
        cluster.record.add(Event::FaultEnded(fault))?;
        cluster.say(&format!("{fault} has ended"))
    }

    fn inject(
        &self,
        Planned {
            fault,
            lasts_seconds,
            ..
        }: Planned,
    ) -> Result<()> {
        let nodes = match fault.node {
            Some(node) => node.to_string(),
            None if fault.kind == Kind::KillMajority => "n1 n2".to_owned(),
            None => "cp n1 n2".to_owned(),
        };
        let function = match fault.kind {
            Kind::Restore => return self.restore(),
            Kind::Upgrade => return self.roll_out(|release| release.upgrades += 1),
            Kind::SwitchDataPath => return self.switch().and_then(|()| self.switch()),
            Kind::OperatorAway => return self.remove_operator(lasts_seconds),
            Kind::KillServer | Kind::KillMajority | Kind::KillAllServers => "kill_program berthd",
            Kind::KillAgent => "kill_program berth-agent",
            Kind::KillOperator => "kill_program berth-operator",
            Kind::FreezeServer => "freeze_program berthd",
            Kind::FreezeAgent => "freeze_program berth-agent",
            Kind::FreezeOperator => "freeze_program berth-operator",
            Kind::Reboot => "power_cycle",
            Kind::Partition => "partition",
            Kind::CutOff => "cut_off",
            Kind::ApiServerAway => "stop_api_server",
        };
        self.cluster
            .run(&format!("{function} {lasts_seconds} {nodes}"))
    }

    fn switch(&self) -> Result<()> {
        self.roll_out(|release| {
            release.data_path = match release.data_path {
                DataPath::V1 => DataPath::V2,
                DataPath::V2 => DataPath::V1,
            }
        })
    }

    fn roll_out(&self, change: impl FnOnce(&mut Release)) -> Result<()> {
        let mut release = self.release.write();
        change(&mut release);
        self.cluster.helm(*release)?;
        drop(release);
        self.cluster.await_rollout()
    }

    fn remove_operator(&self, seconds: u64) -> Result<()> {
        let cluster = self.cluster;
        let path = format!("{WORKLOADS}/deployments/berth-operator/scale");
        let scale = |replicas: u8| {
            cluster.retry(|| {
                cluster
                    .api
                    .patch(&path, &json!({"spec": {"replicas": replicas}}))
            })
        };
        scale(0)?;
        cluster.pause(seconds)?;
        scale(cluster.options.servers.min(2))
    }

    /// Repeats the command if another fault interrupts it, as the manual says.
    fn restore(&self) -> Result<()> {
        let backup = self.cluster.retry(|| self.choose_backup())?;
        self.cluster
            .retry(|| self.cluster.run(&format!("restore_backup {backup}")))
    }

    fn choose_backup(&self) -> Result<String> {
        let folders =
            Node::ALL.map(|node| fs::read_dir(self.cluster.var(node).join("lib/berth-backups")));
        let files = folders.into_iter().flatten().flatten().flatten();
        files
            .filter_map(|file| {
                Some((
                    file.metadata().ok()?.modified().ok()?,
                    file.file_name().into_string().ok()?,
                ))
            })
            .filter(|(made, name)| *made > self.backups_from && name.ends_with(".snapshot"))
            .min_by_key(|(made, _)| made.elapsed().unwrap_or_default().abs_diff(BACKUP_AGE))
            .map(|(_, name)| name)
            .ok_or_else(|| Error::new("the servers make no backup; read their logs"))
    }
}
