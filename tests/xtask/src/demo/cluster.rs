//! Three berthd as processes on free loopback ports.

use std::path::{Path, PathBuf};
use std::process::Command;

use berth_testkit_core::berthd::{Server, member_flags};
use berth_testkit_core::process::Log;

use super::control::Control;
use crate::build::Programs;
use crate::child::{self, Group};
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;

/// Enough to lose one.
const REPLICAS: usize = 3;

/// The replicas, and how to ask them.
#[derive(Debug)]
pub struct Cluster {
    replicas: Vec<Replica>,
    control: Control,
}

#[derive(Debug)]
struct Replica {
    server: Server,
    program: PathBuf,
    process: Option<(Group, Log)>,
    /// Whether it dies with us, even if we are killed.
    tethered: bool,
}

impl Cluster {
    /// Starts all three and waits until one leads. A tethered cluster dies with us, even if we are killed.
    pub fn start(
        programs: &Programs,
        folder: &Path,
        tethered: bool,
        interrupt: &Interrupt,
    ) -> Result<Self> {
        let servers = Server::on_loopback(REPLICAS, folder)?;
        let mut flags = member_flags(&servers);
        flags.push("--bootstrap".to_owned());
        let replicas = Vec::from_iter(servers.into_iter().map(|server| Replica {
            server,
            program: programs.berthd.clone(),
            process: None,
            tethered,
        }));
        let endpoints: Vec<String> = replicas.iter().map(Replica::endpoint).collect();
        let mut cluster = Self {
            replicas,
            control: Control::new(&programs.berthctl, &endpoints),
        };
        for replica in &mut cluster.replicas {
            replica.start(&flags)?;
        }
        cluster.wait_for_leader(interrupt)?;
        Ok(cluster)
    }

    /// The endpoints of all replicas, running or not.
    pub fn endpoints(&self) -> Vec<String> {
        self.replicas.iter().map(Replica::endpoint).collect()
    }

    pub fn is_tethered(&self) -> bool {
        self.replicas.iter().all(|replica| replica.tethered)
    }

    pub fn control(&self) -> &Control {
        &self.control
    }

    /// `kill -9` of the leader; its name.
    pub fn kill_leader(&mut self, interrupt: &Interrupt) -> Result<String> {
        let leader = self.wait_for_leader(interrupt)?;
        let found = self
            .replicas
            .iter_mut()
            .find(|replica| replica.endpoint() == leader);
        let replica = found.ok_or(Error::new(format!("{leader} leads, but is none of ours")))?;
        if let Some((mut process, _)) = replica.process.take() {
            process.kill();
        }
        Ok(replica.server.name.clone())
    }

    /// Waits until one of the running replicas leads; its endpoint.
    pub fn wait_for_leader(&mut self, interrupt: &Interrupt) -> Result<String> {
        let running: Vec<String> = self
            .replicas
            .iter()
            .filter(|replica| replica.process.is_some())
            .map(Replica::endpoint)
            .collect();
        let control = self.control.asking(&running);
        let replicas = &mut self.replicas;
        super::poll("a leader", interrupt, || {
            if let Some(dead) = replicas.iter_mut().find_map(Replica::died_by_itself) {
                return Some(Err(dead));
            }
            control
                .leader_endpoint()
                .filter(|leader| running.contains(leader))
                .map(Ok)
        })?
    }

    /// Starts the killed replica again on its own data.
    pub fn restart_killed(&mut self) -> Result<()> {
        for replica in self
            .replicas
            .iter_mut()
            .filter(|replica| replica.process.is_none())
        {
            replica.start(&[])?;
        }
        Ok(())
    }

    /// The last lines of those that ended by themselves.
    pub fn last_words(&mut self) -> Vec<String> {
        self.replicas
            .iter_mut()
            .filter_map(Replica::died_by_itself)
            .map(|error| error.to_string())
            .collect()
    }

    /// Lets them run on; their process ids.
    pub fn release(&mut self) -> Vec<u32> {
        let running = self
            .replicas
            .iter_mut()
            .filter_map(|replica| replica.process.take());
        running.map(|(process, _)| process.release()).collect()
    }
}

impl Replica {
    fn endpoint(&self) -> String {
        self.server.endpoint()
    }

    fn start(&mut self, flags: &[String]) -> Result<()> {
        let mut command = if self.tethered {
            child::tethered(&self.program)
        } else {
            Command::new(&self.program)
        };
        self.server.configure(&mut command).args(flags);
        // A laptop's temporary directory may be small; nothing here is worth a ballast.
        command.args(["--ballast-mib", "0", "--disk-low-mib", "16"]);
        let log = Log::attach(&mut command, &self.server.log)
            .map_err(|error| Error::system("cannot open a log file", &error))?;
        self.process = Some((Group::start(&mut command, "berthd")?, log));
        Ok(())
    }

    /// Its last lines, if it ended and nobody killed it.
    fn died_by_itself(&mut self) -> Option<Error> {
        let (process, log) = self.process.as_mut()?;
        (!process.is_running()).then(|| {
            Error::new(format!(
                "{} ended by itself:\n{}",
                self.server.name,
                log.tail()
            ))
        })
    }
}
