//! Keeps the cluster version from rising until this server has a backup at the current version.
//! After the rise, such a backup is the only way back to the older release.

use berth_domain::version::ClusterVersion;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Tells the leader at which cluster version this server's scheduler has stored a backup.
#[derive(Debug, Default)]
pub struct BackupGate {
    state: watch::Sender<State>,
    requests: Notify,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The administrator has switched backups off, so the version does not wait for one.
    #[default]
    NotRequired,
    Missing,
    Saved(ClusterVersion),
}

impl State {
    fn allows_leaving(self, current: ClusterVersion) -> bool {
        self == Self::NotRequired || self == Self::Saved(current)
    }
}

impl BackupGate {
    /// Closes the gate until a backup is recorded. The scheduler calls this when it starts.
    pub fn require_backup(&self) {
        self.state.send_replace(State::Missing);
    }

    /// Records that a recent backup has this cluster version.
    pub fn record_backup(&self, version: ClusterVersion) {
        self.state.send_replace(State::Saved(version));
    }

    /// Returns true if the cluster version may rise above `current`.
    pub fn is_open(&self, current: ClusterVersion) -> bool {
        self.state.borrow().allows_leaving(current)
    }

    /// Wakes the scheduler, and waits up to `limit` for the gate to open. Returns true if it is
    /// open.
    pub async fn try_open(&self, current: ClusterVersion, limit: Duration) -> bool {
        self.requests.notify_one();
        let mut state = self.state.subscribe();
        let opened = async {
            let is_open = |state: &State| state.allows_leaving(current);
            state.wait_for(is_open).await.is_ok()
        };
        tokio::time::timeout(limit, opened).await.unwrap_or(false)
    }

    /// Waits until [`Self::try_open`] is called.
    pub async fn wait_for_request(&self) {
        self.requests.notified().await;
    }
}
