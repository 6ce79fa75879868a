//! Gives access to the cluster's servers and clock, for runs that call the servers directly instead
//! of through the fleet.

use super::Cluster;
use crate::server::Server;
use tokio::runtime::Runtime;

impl Cluster {
    /// Returns the runtime whose paused clock all servers use.
    pub(crate) fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    pub(crate) fn server(&self, member: u64) -> Option<&Server> {
        self.servers.get(&member)
    }

    /// Sets how much virtual time the following moments take. The servers' timers still fire within
    /// a long moment. Raft counts moments instead of time, so a long moment causes no election.
    pub(crate) fn set_moment_ms(&mut self, moment_ms: u64) {
        self.plan.moment_ms = moment_ms;
    }
}
