//! The age of a cluster's facts: the time since the API server last confirmed them. No two machines' clocks are compared.

use super::{Cluster, FENCED, Facts};
use berth_domain::id::ClusterName;
use berth_proto::v1::facts_report::Report;
use std::time::Duration;

/// How often a stream of policies tells its node the age.
pub const AGE_EVERY: Duration = Duration::from_secs(3);
/// A source that says ages does so every 2 s.
const SILENT_AT_MOST_MS: u64 = 3_500;
/// A restarted operator has its Lease by then. Nodes report older facts themselves.
const RESTART_MS: u64 = 40_000;
/// The nodes have reported the effect of a new list by then.
const SPREAD_MS: u64 = 15_000;

/// Times are on this server's monotonic clock, and may lie before its start.
#[derive(Default)]
pub(super) struct Age {
    /// Of the list that the open stream reports. None = its source says no ages.
    reported_at_ms: Option<i64>,
    /// What the source said last. It goes back when the source has lost its watch.
    latest_at_ms: Option<i64>,
    /// Of the list that decides.
    confirmed_at_ms: Option<i64>,
}

impl Facts {
    /// Whether the cluster has a source that has not synced yet, or has been silent too long.
    pub fn is_awaited(&self, cluster: &ClusterName) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster);
        known.is_some_and(|known| known.usable(now_ms).is_err())
    }

    /// The age by the source's latest word. None unless a change would arrive now: the source is connected, synced and not silent.
    pub fn live_age_ms(&self, cluster: &ClusterName) -> Option<u64> {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster)?;
        let list = known
            .current
            .as_ref()
            .filter(|_| known.speaks && known.coming.is_none())?;
        let Some(at_ms) = known.age.latest_at_ms else {
            return known.age.ms(now_ms);
        };
        (now_ms <= list.heard_at_ms + SILENT_AT_MOST_MS)
            .then(|| now_ms.saturating_sub_signed(at_ms))
    }

    /// Whether the cluster's facts may not show yet what happened at this wall time. No finding about it may rest on them then.
    pub fn predate(&self, cluster: &ClusterName, wall_ms: u64, now_wall_ms: u64) -> bool {
        let now_ms = self.now_ms();
        // A former leader's fast clock must not hide findings until this one has caught up.
        let ago_ms = now_wall_ms.abs_diff(wall_ms);
        let state = self.state();
        let known = state.clusters.get(cluster);
        known.is_some_and(|known| known.is_older_than(ago_ms, now_ms))
    }

    /// [`Self::predate`] for a node, whose cluster is not known, and for a time on the facts' own clock.
    pub fn any_predate(&self, at_ms: u64) -> bool {
        let now_ms = self.now_ms();
        let ago_ms = now_ms.saturating_sub(at_ms);
        self.state()
            .real_clusters()
            .any(|(_, known)| known.is_older_than(ago_ms, now_ms))
    }

    /// Whether an operator has just fallen silent, or has just come back.
    pub fn is_operator_restarting(&self) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let mut lists = state
            .real_clusters()
            .filter_map(|(_, known)| known.current.as_ref());
        lists.any(|list| {
            let is_away =
                (SILENT_AT_MOST_MS..RESTART_MS).contains(&now_ms.saturating_sub(list.heard_at_ms));
            list.epoch >= FENCED && (is_away || now_ms < list.synced_at_ms + SPREAD_MS)
        })
    }

    /// For how long every source has itself seen the Nodes missing that its list lacks.
    pub fn nodes_missing_ms(&self) -> u64 {
        let state = self.state();
        let lists = state.real_clusters().map(|(_, known)| &known.current);
        let times = lists.map(|list| list.as_ref().map_or(0, |list| list.nodes_missing_ms));
        times.min().unwrap_or(0)
    }

    /// None while the cluster has no complete list.
    pub fn age_ms(&self, cluster: &ClusterName) -> Option<u64> {
        self.state().clusters.get(cluster)?.age.ms(self.now_ms())
    }
}

impl Cluster {
    /// A list that a person reports is current by that person's word.
    fn is_older_than(&self, ago_ms: u64, now_ms: u64) -> bool {
        match (self.usable(now_ms), self.age.ms(now_ms)) {
            (Ok(None), _) => false,
            (_, Some(age_ms)) => self.epoch >= FENCED && age_ms > ago_ms,
            (_, None) => true,
        }
    }
}

impl Age {
    pub(super) fn begin(&mut self, age_ms: Option<u64>, now_ms: u64) {
        self.reported_at_ms = age_ms.map(|age_ms| (now_ms as i64).saturating_sub_unsigned(age_ms));
        self.latest_at_ms = self.reported_at_ms;
    }

    /// Takes a report that completes the list, or follows its completion.
    pub(super) fn take(&mut self, report: &Report, now_ms: u64) {
        let now_ms = now_ms as i64;
        if let Report::Heartbeat(heartbeat) = report {
            let at_ms = heartbeat.confirmed_at_ms.map(|at_ms| at_ms.min(now_ms));
            self.reported_at_ms = self.reported_at_ms.max(at_ms);
            self.latest_at_ms = at_ms.or(self.latest_at_ms);
        }
        self.confirmed_at_ms = self.reported_at_ms.or(Some(now_ms));
    }

    pub(super) fn ms(&self, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub_signed(self.confirmed_at_ms?))
    }
}
