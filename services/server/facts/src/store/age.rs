//! Tracks how old each cluster's reported Kubernetes state is. Its age is the time since the API
//! server last confirmed that it is up to date. The calculation never compares the clocks of two
//! machines.

use super::{Cluster, Facts, OPERATOR_EPOCH_MIN};
use berth_domain::id::ClusterName;
use berth_proto::v1::facts_report::Report;
use std::time::Duration;

/// How often a node is told how old the leader's Kubernetes state is. The age is sent on the node's
/// stream of NetworkPolicies.
pub const AGE_EVERY: Duration = Duration::from_secs(3);
/// An operator counts as live if its last report is at most this old. An operator that reports the
/// age of its data does so every 2 s.
const LIVE_WITHIN_MS: u64 = 3_500;
/// The longest time that a restarted operator needs to acquire its Lease. A longer silence is not
/// treated as a restart, and the nodes then report the outdated Kubernetes state themselves.
const RESTART_MS: u64 = 40_000;
/// After the operator has sent a new full list of Kubernetes objects, the nodes need at most this
/// long to apply it and report the result.
const PROPAGATION_MS: u64 = 15_000;

/// Tracks when the API server last confirmed a cluster's reported state. The times are on this
/// server's monotonic clock, and are negative if they predate the server's start.
#[derive(Default)]
pub(super) struct Age {
    /// The latest time at which the API server confirmed the data on the currently open stream.
    /// `None` if the reporter does not send such times.
    reported_at_ms: Option<i64>,
    /// The time at which the API server confirmed the data, according to the reporter's most recent
    /// message. This can move backwards, if the reporter has lost its watch on the API server.
    latest_at_ms: Option<i64>,
    /// The time at which the API server confirmed the last complete list of objects. Queries are
    /// answered from that list.
    confirmed_at_ms: Option<i64>,
}

impl Facts {
    /// Returns true if the cluster has a reporter whose state is still loading or has become stale.
    pub fn is_awaited(&self, cluster: &ClusterName) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster);
        known.is_some_and(|known| known.usable(now_ms).is_err())
    }

    /// Returns the age of the cluster's state according to the reporter's latest message.
    ///
    /// Returns `None` unless changes are currently arriving. For that, the reporter must be
    /// connected, must have sent its full list, and must have reported recently.
    pub fn live_age_ms(&self, cluster: &ClusterName) -> Option<u64> {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster)?;
        let list = known
            .current
            .as_ref()
            .filter(|_| known.is_connected && known.incoming.is_none())?;
        let Some(at_ms) = known.age.latest_at_ms else {
            return known.age.age_ms(now_ms);
        };
        (now_ms <= list.last_report_ms + LIVE_WITHIN_MS)
            .then(|| now_ms.saturating_sub_signed(at_ms))
    }

    /// Returns true if the cluster's reported state may date from before the wall-clock time
    /// `wall_ms`. The state may then not reflect an event at that time, and must not be used to
    /// report a problem with that event.
    pub fn may_predate(&self, cluster: &ClusterName, wall_ms: u64, now_wall_ms: u64) -> bool {
        let now_ms = self.now_ms();
        // Use the absolute difference, in case `wall_ms` is in the future. That happens if it came
        // from a previous leader whose clock ran ahead. Problems would otherwise stay hidden until
        // this leader's clock had caught up.
        let ago_ms = now_wall_ms.abs_diff(wall_ms);
        let state = self.state();
        let known = state.clusters.get(cluster);
        known.is_some_and(|known| known.is_older_than(ago_ms, now_ms))
    }

    /// Returns true if any cluster's reported state may date from before `at_ms`, a time on this
    /// store's monotonic clock. Use this instead of [`Self::may_predate`] for questions about a
    /// node, because we do not know which cluster a node belongs to.
    pub fn any_may_predate(&self, at_ms: u64) -> bool {
        let now_ms = self.now_ms();
        let ago_ms = now_ms.saturating_sub(at_ms);
        self.state()
            .real_clusters()
            .any(|(_, known)| known.is_older_than(ago_ms, now_ms))
    }

    /// Returns true if an operator seems to be restarting: it stopped reporting a short time ago,
    /// or has only just sent a new full list.
    pub fn is_operator_restarting(&self) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let mut lists = state
            .real_clusters()
            .filter_map(|(_, known)| known.current.as_ref());
        lists.any(|list| {
            let is_away =
                (LIVE_WITHIN_MS..RESTART_MS).contains(&now_ms.saturating_sub(list.last_report_ms));
            list.epoch >= OPERATOR_EPOCH_MIN
                && (is_away || now_ms < list.synced_at_ms + PROPAGATION_MS)
        })
    }

    /// Returns how long a Node has been missing from Kubernetes at least, if it is not in the
    /// reported lists. The reporters measure this time themselves. With several clusters, the
    /// shortest time is returned.
    pub fn nodes_missing_ms(&self) -> u64 {
        let state = self.state();
        let lists = state.real_clusters().map(|(_, known)| &known.current);
        let times = lists.map(|list| list.as_ref().map_or(0, |list| list.nodes_missing_ms));
        times.min().unwrap_or(0)
    }

    /// Returns the time since the API server last confirmed the cluster's state. Returns `None` if
    /// the cluster has no complete list yet.
    pub fn age_ms(&self, cluster: &ClusterName) -> Option<u64> {
        self.state()
            .clusters
            .get(cluster)?
            .age
            .age_ms(self.now_ms())
    }
}

impl Cluster {
    /// Returns true if the cluster's state was last confirmed more than `ago_ms` ago, or is still
    /// loading. A complete list that a user reported manually always counts as up to date.
    fn is_older_than(&self, ago_ms: u64, now_ms: u64) -> bool {
        match (self.usable(now_ms), self.age.age_ms(now_ms)) {
            (Ok(None), _) => false,
            (_, Some(age_ms)) => self.epoch >= OPERATOR_EPOCH_MIN && age_ms > ago_ms,
            (_, None) => true,
        }
    }
}

impl Age {
    pub(super) fn begin(&mut self, age_ms: Option<u64>, now_ms: u64) {
        self.reported_at_ms = age_ms.map(|age_ms| (now_ms as i64).saturating_sub_unsigned(age_ms));
        self.latest_at_ms = self.reported_at_ms;
    }

    /// Updates the confirmation times from a report. Call this only for the report that completes
    /// the list, and for later reports.
    pub(super) fn apply_report(&mut self, report: &Report, now_ms: u64) {
        let now_ms = now_ms as i64;
        if let Report::Heartbeat(heartbeat) = report {
            let at_ms = heartbeat.confirmed_at_ms.map(|at_ms| at_ms.min(now_ms));
            self.reported_at_ms = self.reported_at_ms.max(at_ms);
            self.latest_at_ms = at_ms.or(self.latest_at_ms);
        }
        self.confirmed_at_ms = self.reported_at_ms.or(Some(now_ms));
    }

    pub(super) fn age_ms(&self, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub_signed(self.confirmed_at_ms?))
    }
}
