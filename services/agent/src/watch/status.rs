//! Tracks how old the node's routes, policies and Services are, and builds the problem to report
//! when they are too old.

use berth_conventions::reason::Reason;
use berth_datapath::Problem;

use crate::clock::boot_time_ms;
use parking_lot::Mutex;

/// The maximum age at which streamed data still counts as current. In a healthy cluster, the age
/// stays below half of this.
pub const CURRENT_FOR_MS: u64 = 25_000;
/// The age at which outdated data is reported as a problem. It is long enough to ride out a leader
/// election or a server's restart. It also leaves time for a dead operator's Lease to expire.
const PROBLEM_AFTER_MS: u64 = 40_000;

#[derive(Clone, Copy, Debug)]
pub enum Resource {
    Routes,
    Policies,
    Services,
}

#[derive(Default)]
pub struct Streams {
    pub routes: Status,
    pub policies: Status,
    pub services: Status,
}

#[derive(Default)]
pub struct Status(Mutex<State>);

/// The state of one stream from the servers. All times are in ms since boot.
#[derive(Default)]
struct State {
    /// The time at which the node began following this stream, or `None` if it does not follow it.
    started_at_ms: Option<u64>,
    confirmed_at_ms: Option<u64>,
    is_open: bool,
    /// The reason why the last stream ended. Cleared when the next stream delivers a batch.
    error: Option<String>,
}

impl Resource {
    pub const ALL: [Self; 3] = [Self::Routes, Self::Policies, Self::Services];

    /// Returns the resource's name as used in metric labels.
    pub fn label(self) -> &'static str {
        match self {
            Self::Routes => "routes",
            Self::Policies => "policies",
            Self::Services => "services",
        }
    }

    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Routes => "route",
            Self::Policies => "NetworkPolicy",
            Self::Services => "Service",
        }
    }
}

impl Streams {
    pub fn of(&self, resource: Resource) -> &Status {
        match resource {
            Resource::Routes => &self.routes,
            Resource::Policies => &self.policies,
            Resource::Services => &self.services,
        }
    }

    /// Returns a problem if the node's data for this resource is too old. The message omits the
    /// age, so that it stays the same and is logged only once.
    pub fn problem(&self, resource: Resource, consequence: &str) -> Option<Problem> {
        let cause = self.of(resource).0.lock().cause(boot_time_ms())?;
        let noun = resource.noun();
        let message = format!("this node receives no {noun} updates, so {consequence}: {cause}");
        Some(Problem::new(Reason::NoClusterState, message))
    }
}

impl Status {
    /// Returns the age of the stream's data, which is the time since its source last confirmed it.
    /// If it was never confirmed, the age counts from when the node began following the stream.
    /// Returns `None` if the node does not follow this stream.
    pub fn age_ms(&self) -> Option<u64> {
        self.0.lock().age_ms(boot_time_ms())
    }

    /// Returns true if the stream is open, has delivered its snapshot, and its data was confirmed
    /// recently.
    pub fn is_current(&self) -> bool {
        self.0.lock().is_current(boot_time_ms())
    }

    /// Returns the time (in ms since boot) at which the data was last confirmed at its source.
    pub fn confirmed_at_ms(&self) -> Option<u64> {
        self.0.lock().confirmed_at_ms
    }

    pub(super) fn start(&self) {
        self.0.lock().started_at_ms = Some(boot_time_ms());
    }

    /// Records that the node no longer follows this stream.
    pub fn stop(&self) {
        *self.0.lock() = State::default();
    }

    pub(super) fn open(&self) {
        self.0.lock().is_open = true;
    }

    /// Records that a batch of updates has been applied. `at_ms` is the time at which the data's
    /// source last confirmed it.
    ///
    /// The stored time never moves back. A new leader may have no data from Kubernetes yet, and
    /// that must not make the node's data look older.
    pub(super) fn confirm(&self, at_ms: Option<u64>) {
        let mut state = self.0.lock();
        state.confirmed_at_ms = state.confirmed_at_ms.max(at_ms);
        state.error = None;
    }

    /// Records why the stream ended, and returns the reason that was recorded before. Returns
    /// `None` if a stream has delivered a batch since that earlier failure.
    pub(super) fn interrupt(&self, reason: String) -> Option<String> {
        let mut state = self.0.lock();
        state.is_open = false;
        state.error.replace(reason)
    }
}

impl State {
    fn age_ms(&self, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub(self.confirmed_at_ms.or(self.started_at_ms)?))
    }

    fn is_current(&self, now_ms: u64) -> bool {
        let is_recent = |at_ms| now_ms < at_ms + CURRENT_FOR_MS;
        self.error.is_none() && self.confirmed_at_ms.is_some_and(is_recent)
    }

    fn cause(&self, now_ms: u64) -> Option<String> {
        let is_old = self.age_ms(now_ms)? > PROBLEM_AFTER_MS;
        is_old.then(|| match &self.error {
            Some(reason) if !self.is_open => format!(
                "{reason}. Run `berthctl check`, and make sure that the servers are not older than the agent"
            ),
            _ => "the servers have no current data from Kubernetes. Make sure that berth-operator runs and reaches the API server, \
                and that this node's Node object exists".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Status;

    /// Promise: a change of leader raises no alarm, and an old resource names the broken link of the chain.
    #[test]
    fn an_old_resource_names_its_cause() {
        let status = Status::default();
        let cause = |now_ms| status.0.lock().cause(now_ms);
        let is_current = |now_ms| status.0.lock().is_current(now_ms);
        assert_eq!(cause(900_000), None, "nobody follows it");
        status.confirm(Some(100_000));
        assert!(is_current(124_000) && !is_current(125_000));
        status.interrupt("no leader".into());
        assert!(!is_current(101_000));
        assert_eq!(cause(130_000), None);
        assert!(cause(141_000).is_some_and(|text| text.contains("no leader")));
        status.open();
        status.confirm(None);
        assert_eq!(cause(130_000), None);
        assert!(cause(141_000).is_some_and(|text| text.contains("berth-operator")));
    }
}
