//! Real `berthd` processes on free loopback ports, their data in a temporary folder. Nothing of them outlives its value.

mod binary;
mod error;
mod member;
mod ready;
mod setup;

pub use berth_testkit_core::port::reserve_port;
pub use berth_testkit_core::process::{Log, Process, Signal};
pub use binary::{binary, program};
pub use error::Error;
pub use member::Member;
pub use setup::{PeersThrough, Setup};

use std::path::Path;

use berth_testkit_core::berthd::{member_flags, test_defaults};
use tempfile::TempDir;

/// One replica, or several of one cluster, as processes.
#[derive(Debug)]
pub struct Cluster {
    // Before the folder, so that the processes are gone when it goes.
    members: Vec<Member>,
    setup: Setup,
    folder: TempDir,
}

// === impl Cluster ===

impl Cluster {
    /// `berthd --dev`, ready to serve.
    pub fn dev() -> Result<Self, Error> {
        Self::start(1)
    }

    /// This many replicas of a new cluster, with a leader that serves. 1 = `--dev`.
    pub fn start(replicas: usize) -> Result<Self, Error> {
        Self::start_with(replicas, &Setup::default())
    }

    /// The same, with more to say to the replicas.
    pub fn start_with(replicas: usize, setup: &Setup) -> Result<Self, Error> {
        let folder = TempDir::with_prefix("berth-").map_err(Error::Folder)?;
        let mut setup = setup.clone();
        let defaults = test_defaults(replicas).map(|(name, value)| (name.into(), value.into()));
        setup.variables.splice(..0, defaults);
        let servers = (0..replicas).map(|at| setup.server(at, folder.path()));
        let servers = servers.collect::<Result<Vec<_>, _>>()?;
        let mut members = Vec::new();
        for (at, mut server) in servers.iter().cloned().enumerate() {
            let mut own = setup.of(at);
            let mut once = Vec::new();
            if let Some(made) = &setup.made {
                server.data.clone_from(made);
            } else if replicas == 1 {
                own.flags.push("--dev".to_owned());
            } else {
                once.push("--bootstrap".to_owned());
                once.extend(member_flags(&servers));
            }
            members.push(Member::start(server, own, &once)?);
        }
        let mut cluster = Self {
            members,
            setup,
            folder,
        };
        cluster.wait_until_ready()?;
        Ok(cluster)
    }

    /// Until every replica knows a leader and the leader serves; after a restart of some.
    pub fn wait_until_ready(&mut self) -> Result<(), Error> {
        ready::wait(&mut self.members, &self.setup)
    }

    /// One more replica, which joins beside the first and gets its vote by itself. It must lead or know who does.
    pub fn join(&mut self) -> Result<(), Error> {
        let server = self.setup.server(self.members.len(), self.folder.path())?;
        let once = ["--join".to_owned(), self.members[0].server.peer_endpoint()];
        let member = Member::start(server, self.setup.clone(), &once)?;
        self.members.push(member);
        self.wait_until_ready()
    }

    /// The client endpoints, in order: "http://127.0.0.1:40123".
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Member::endpoint).collect()
    }

    /// The replicas.
    pub fn members(&mut self) -> &mut [Member] {
        &mut self.members
    }

    /// Where data and logs are.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}
