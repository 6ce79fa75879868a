//! A cluster of `tests/kubernetes` with Berth on it. All of it is in the run's folder, and named after that.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::api::Api;
use super::record::{Clock, Event, Writer, time_of_day};
use super::workload::{Family, HOSTS, Node};
use super::{DataPath, Options};
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::workspace;

pub const WORKLOADS: &str = "/apis/apps/v1/namespaces/berth";
pub const BACKUP_EVERY_SECONDS: u64 = 30;
/// For a rollout or a restore, which may have to outlast the other faults of its round.
const PATIENCE: Duration = Duration::from_secs(420);

#[derive(Debug, Clone, Copy)]
pub struct Release {
    pub data_path: DataPath,
    pub upgrades: u32,
}

pub struct Cluster {
    pub folder: PathBuf,
    pub options: Options,
    pub api: Api,
    pub record: Writer,
    pub interrupt: Interrupt,
    name: String,
    log: File,
    /// Runs the API's proxy. It removes the cluster when its input closes, so also if this process is killed.
    keeper: Option<Child>,
}

impl Cluster {
    /// Copies all that the run needs, so that a build or a checkout meanwhile does not change it.
    pub fn prepare(options: Options, interrupt: Interrupt) -> Result<Self> {
        let name = format!("soak-{}", std::process::id());
        let folder = std::env::temp_dir().join(&name);
        fs::create_dir(&folder).map_err(|error| {
            Error::system(format!("cannot create {}", folder.display()), &error)
        })?;
        let cluster = Self {
            api: Api {
                socket: folder.join("api.sock"),
            },
            record: Writer::open(&folder, Clock::start())?,
            log: OpenOptions::new()
                .append(true)
                .create(true)
                .open(folder.join("commands.log"))?,
            folder,
            options,
            interrupt,
            name,
            keeper: None,
        };
        fs::create_dir(cluster.folder.join("bin"))?;
        fs::copy("/proc/self/exe", cluster.folder.join("bin/xtask"))?;
        let mut copy = Command::new("cp");
        copy.arg("-r")
            .arg(workspace::root()?.join("tests/kubernetes"))
            .arg(cluster.folder.join("harness"));
        cluster.wait(&mut copy, "cp")?;
        for version in cluster.options.versions(&cluster.interrupt)? {
            let mut command = cluster.command("add_version \"$@\"");
            command
                .arg(version.tag)
                .arg(version.programs)
                .arg(version.chart);
            cluster.wait(&mut command, "add_version")?;
        }
        Ok(cluster)
    }

    pub fn start(&mut self) -> Result<()> {
        let mut keeper = self.command("keep_cluster");
        keeper
            .stdin(Stdio::piped())
            .stdout(self.log.try_clone()?)
            .stderr(self.log.try_clone()?);
        self.keeper = Some(keeper.process_group(0).spawn()?);
        self.run("harness/up.sh")?;
        self.helm(self.first_release())?;
        self.await_rollout()?;
        self.retry(|| self.run("log_in"))?;
        self.retry(|| self.run("configure"))
    }

    pub fn first_release(&self) -> Release {
        Release {
            data_path: self.options.data_path,
            upgrades: 0,
        }
    }

    pub fn helm(&self, release: Release) -> Result<()> {
        let is_old = release.upgrades == 0 && self.options.old_programs.is_some();
        let tag = if is_old { "old" } else { "new" };
        let beyond = |family: Family| {
            format!(
                "{}-{}",
                family.pod_address(HOSTS.end() + 1),
                family.pod_address(31)
            )
        };
        // An upgrade restarts every part, even if the image stays.
        let part = json!({"podAnnotations": {"upgrades": release.upgrades.to_string()}});
        let mut values = json!({
            "image": {"tag": tag},
            "replicas": self.options.servers,
            "subnets": [{"cidr": "10.88.0.0/27", "ipv6Cidr": "fd00:88::/123", "exclude": Family::ALL.map(beyond)}],
            "network": {"dataPath": release.data_path, "cgroup": format!("/{}-$(NODE)", self.name)},
            "backup": {"intervalSeconds": BACKUP_EVERY_SECONDS, "keep": 100},
            "server": part, "agent": part, "operator": part,
        });
        if self.options.servers == 1 {
            values["server"]["nodeSelector"] =
                json!({"kubernetes.io/hostname": Node::OF_SINGLE_SERVER.to_string()});
        }
        fs::write(self.folder.join("values.json"), values.to_string())?;
        self.run(&format!("helm upgrade --install berth ./chart-{tag} --namespace berth --create-namespace --values values.json"))
    }

    pub fn await_rollout(&self) -> Result<()> {
        for workload in [
            "daemonsets/berth-agent",
            "deployments/berth-operator",
            "statefulsets/berth",
        ] {
            self.retry(|| {
                let object = self.api.get(&format!("{WORKLOADS}/{workload}"))?;
                if is_rolled_out(&object) {
                    Ok(())
                } else {
                    Err(Error::new(format!(
                        "{workload} is not rolled out: {}",
                        object["status"]
                    )))
                }
            })?;
        }
        Ok(())
    }

    pub fn check(&self) -> Result<()> {
        let began_ms = self.record.clock.now_ms();
        let result = self.command("berthctl check 2>&1").output()?;
        let output = String::from_utf8_lossy(&result.stdout).into_owned();
        Ok(self.record.add(Event::Check {
            began_ms,
            is_green: result.status.success(),
            output,
        })?)
    }

    pub fn var(&self, node: Node) -> PathBuf {
        self.folder
            .join(format!("{}/nodes/{node}/disk/own/var", self.name))
    }

    /// Runs a line of bash that may use the functions of `soak.sh`.
    pub fn run(&self, script: &str) -> Result<()> {
        self.wait(&mut self.command(script), script)
    }

    pub fn log(&self, text: &str) -> Result<()> {
        let line = format!("{} {text}\n", time_of_day(self.record.clock.now_ms()));
        Ok((&self.log).write_all(line.as_bytes())?)
    }

    pub fn say(&self, text: &str) -> Result<()> {
        println!("{} {text}", time_of_day(self.record.clock.now_ms()));
        self.log(text)
    }

    pub fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            match attempt() {
                Err(Error::Failed(_)) if began.elapsed() < PATIENCE => self.pause(3)?,
                result => return result,
            }
        }
    }

    pub fn pause(&self, seconds: u64) -> Result<()> {
        for _ in 0..seconds {
            self.interrupt.check()?;
            thread::sleep(Duration::from_secs(1));
        }
        Ok(())
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command
            .arg("-c")
            .arg(format!("set -e; . harness/soak.sh; {script}"))
            .arg("soak");
        command.current_dir(&self.folder).stdin(Stdio::null());
        command
    }

    fn wait(&self, command: &mut Command, what: &str) -> Result<()> {
        self.log(&format!("$ {what}"))?;
        if command
            .stdout(self.log.try_clone()?)
            .stderr(self.log.try_clone()?)
            .status()?
            .success()
        {
            Ok(())
        } else {
            Err(Error::new(format!(
                "`{what}` failed; see {}/commands.log",
                self.folder.display()
            )))
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Waiting closes its input.
        if self
            .keeper
            .as_mut()
            .is_some_and(|keeper| !keeper.wait().is_ok_and(|status| status.success()))
        {
            eprintln!(
                "xtask: the cluster may still run; remove it with: cd {} && . harness/soak.sh && harness/down.sh --wipe",
                self.folder.display()
            );
        }
    }
}

fn is_rolled_out(object: &Value) -> bool {
    let status = &object["status"];
    let (wanted, counts) = if object["kind"] == "DaemonSet" {
        (
            &status["desiredNumberScheduled"],
            ["updatedNumberScheduled", "numberReady"],
        )
    } else {
        (
            &object["spec"]["replicas"],
            ["updatedReplicas", "readyReplicas"],
        )
    };
    status["observedGeneration"] == object["metadata"]["generation"]
        && counts.iter().all(|count| status[count] == *wanted)
}
