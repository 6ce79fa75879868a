//! Tracks whether reports are expected for each Kubernetes cluster.
//!
//! While reports are expected but missing, pods that may be static wait. No timer ends that wait.
//! It ends with the next report, or when an administrator dismisses the operator.
//!
//! The ledger records which reporter is expected, so that the wait survives a change of leader. A
//! new leader uses that record until it receives a report or a dismissal itself. From then on, the
//! leader's own state counts, and the leader updates the record to match.

use super::{Cluster, FRESH_MS, Facts, OPERATOR_EPOCH_MIN, invalid};
use berth_domain::command::Command;
use berth_domain::id::{ClusterName, Namespace, PodIdentity};
use berth_domain::row::{Reporter, ReporterKind};
use berthd_replica::failure::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[cfg(test)]
mod tests;

/// The most namespaces of admission webhooks that are recorded for one cluster.
const NEEDED_NAMESPACES_MAX: usize = 64;

/// Records which kind of reporter is expected to report one Kubernetes cluster's state.
#[derive(Default)]
pub(super) struct Expectation {
    kind: Option<ReporterKind>,
    /// See [`Reporter::needed_namespaces`].
    needed_namespaces: Vec<Namespace>,
    origin: Origin,
    /// The monotonic time at which this leader began to wait for a first report.
    since_ms: u64,
}

/// The origin of an [`Expectation`]. It determines whether the expectation overrides
/// the ledger's record.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Origin {
    /// The expectation is a copy of the ledger's record.
    #[default]
    Ledger,
    /// The cluster had a reporter before cluster version 13, when the ledger could not record that.
    /// The expectation applies unless the ledger has a record.
    Inherited,
    /// This leader has received a report or a dismissal, which overrides the ledger's record.
    ThisLeader,
}

// === impl Expectation ===

impl Expectation {
    pub(super) fn inherited(now_ms: u64) -> Self {
        Self {
            kind: Some(ReporterKind::Manual),
            needed_namespaces: Vec::new(),
            origin: Origin::Inherited,
            since_ms: now_ms,
        }
    }

    pub(super) fn of_ended_load_test(now_ms: u64) -> Self {
        Self {
            origin: Origin::ThisLeader,
            ..Self::inherited(now_ms)
        }
    }

    pub(super) fn expects_reports(&self) -> bool {
        self.kind.is_some() && !self.is_dismissed()
    }

    pub(super) fn is_dismissed(&self) -> bool {
        self.kind == Some(ReporterKind::Dismissed)
    }

    fn expects_operator(&self) -> bool {
        self.kind == Some(ReporterKind::Operator)
    }

    /// Records a report from a stream with this epoch. An operator stays expected even if someone
    /// reports manually during its absence.
    pub(super) fn record_report(&mut self, epoch: u64) {
        self.origin = Origin::ThisLeader;
        self.kind = Some(if epoch >= OPERATOR_EPOCH_MIN || self.expects_operator() {
            ReporterKind::Operator
        } else {
            ReporterKind::Manual
        });
    }

    /// Records that the reporter closed its stream cleanly. Returns true if that ends the
    /// expectation.
    pub(super) fn record_end(&mut self) -> bool {
        let ended = self.kind.take_if(|kind| *kind == ReporterKind::Manual);
        ended.is_some()
    }

    fn follow(&mut self, row: Option<&Arc<Reporter>>) {
        self.origin = Origin::Ledger;
        self.kind = row.map(|row| row.kind);
        self.needed_namespaces = row.map_or_else(Vec::new, |row| row.needed_namespaces.clone());
    }

    /// Returns the record that the ledger should have.
    fn to_row(&self, cluster: &ClusterName) -> Option<Arc<Reporter>> {
        let kind = self.kind?;
        Some(Arc::new(Reporter {
            cluster: cluster.clone(),
            kind,
            needed_namespaces: self.needed_namespaces.clone(),
        }))
    }
}

// === impl Cluster ===

impl Cluster {
    /// Returns the time since the last report, or since this leader began to wait for the first.
    fn silent_ms(&self, now_ms: u64) -> u64 {
        let lists = self.current.iter().chain(&self.incoming);
        let last_ms = lists.map(|list| list.last_report_ms).max();
        now_ms.saturating_sub(last_ms.unwrap_or(self.expected.since_ms))
    }

    /// Takes the namespaces of the blocking admission webhooks from the operator's findings.
    fn update_needed_namespaces(&mut self) {
        let list = self.current.as_ref();
        if let Some(list) = list.filter(|list| list.epoch >= OPERATOR_EPOCH_MIN) {
            let names = list.findings.values().map(|fact| &fact.needed_namespace);
            let names = BTreeSet::from_iter(names.filter(|name| !name.is_empty()));
            let valid = names.into_iter().flat_map(|name| Namespace::new(name));
            self.expected.needed_namespaces = valid.take(NEEDED_NAMESPACES_MAX).collect();
        }
    }
}

// === impl Facts ===

impl Facts {
    /// Compares the expected reporters with the ledger's records. If this leader has received
    /// neither a report nor a dismissal for a cluster, it adopts the ledger's record. For the other
    /// clusters, returns the commands that bring the ledger up to date.
    pub fn sync_reporters(&self, recorded: &BTreeMap<ClusterName, Arc<Reporter>>) -> Vec<Command> {
        let now_ms = self.now_ms();
        let mut state = self.state();
        let stale_after_ms = state.stale_after_ms;
        for name in recorded.keys() {
            state.clusters.entry(name.clone()).or_insert_with(|| {
                let mut known = Cluster::new(stale_after_ms);
                known.expected.since_ms = now_ms;
                known
            });
        }
        let mut commands = Vec::new();
        state.clusters.retain(|name, known| {
            let row = recorded.get(name);
            // Each load test has a new cluster name, so the names of dead tests would pile up.
            if name.is_load_test()
                && !known.is_connected
                && known.silent_ms(now_ms) > stale_after_ms
            {
                commands.extend(row.map(|_| Command::DeleteReporter(name.clone())));
                return row.is_some();
            }
            match (known.expected.origin, row) {
                (Origin::Ledger, _) | (Origin::Inherited, Some(_)) => known.expected.follow(row),
                // The administrator's call writes the dismissal to the ledger itself, so that the
                // history shows who dismissed the operator.
                _ if known.expected.is_dismissed() => {}
                _ => {
                    known.update_needed_namespaces();
                    match known.expected.to_row(name) {
                        wanted if wanted.as_ref() == row => {}
                        Some(wanted) => commands.push(Command::SetReporter(wanted)),
                        None => commands.push(Command::DeleteReporter(name.clone())),
                    }
                }
            }
            true
        });
        commands
    }

    /// Stops waiting for the cluster's reports, until the next one arrives. Returns the record that
    /// the caller must write to the ledger. Fails if reports are arriving, or if the cluster has
    /// neither a reporter nor a waiting pod.
    pub fn dismiss(&self, cluster: &ClusterName) -> Result<Arc<Reporter>, Failure> {
        let now_ms = self.now_ms();
        let state = &mut *self.state();
        let has_waiting_pod = (state.observed.waiting(0, now_ms)).any(|(pod, _)| pod.0 == *cluster);
        if !state.clusters.contains_key(cluster) && !has_waiting_pod {
            let reason = format!(
                "no pod of Kubernetes cluster {cluster} waits for berth-operator; take the cluster's name from `berthctl check`"
            );
            return Err(invalid("cluster", reason));
        }
        let stale_after_ms = state.stale_after_ms;
        let known = state.clusters.entry(cluster.clone());
        let known = known.or_insert_with(|| Cluster::new(stale_after_ms));
        let silent_ms = known.silent_ms(now_ms);
        if known.is_connected && silent_ms <= FRESH_MS {
            let reason = format!(
                "a report on Kubernetes cluster {cluster} arrived {} s ago, and the next one would undo the dismissal; stop \
                 berth-operator, and try again in {} s",
                silent_ms / 1_000,
                FRESH_MS / 1_000
            );
            return Err(invalid("cluster", reason));
        }
        known.expected.kind = Some(ReporterKind::Dismissed);
        known.expected.origin = Origin::ThisLeader;
        state.changes += 1;
        if let Some(call) = &state.on_usable {
            call(cluster);
        }
        Ok(Arc::new(Reporter {
            cluster: cluster.clone(),
            kind: ReporterKind::Dismissed,
            needed_namespaces: Vec::new(),
        }))
    }

    /// Returns true if an administrator has stated that the cluster's pods must not wait for
    /// reports.
    pub fn is_dismissed(&self, cluster: &ClusterName) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        known.is_some_and(|known| known.expected.is_dismissed())
    }

    /// Returns a lower bound for how long the cluster's reporter has been silent. Returns `None` if
    /// a restart or a change of leader could explain the silence. A manual reporter counts as away
    /// only once its last report is stale.
    pub fn away_ms(&self, cluster: &ClusterName) -> Option<u64> {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster)?;
        let is_missed = known.expected.expects_operator() || known.usable(now_ms).is_err();
        Some(known.silent_ms(now_ms)).filter(|silent_ms| is_missed && *silent_ms > FRESH_MS)
    }

    /// Returns true if Kubernetes may have changed without a report: the reports are loading or
    /// stale, or the expected operator is not sending changes right now. No claim may end then,
    /// because a pod for it may have been created.
    pub fn may_miss_changes(&self, cluster: &ClusterName) -> bool {
        let expects_operator = {
            let state = self.state();
            let known = state.clusters.get(cluster);
            known.is_some_and(|known| known.expected.expects_operator())
        };
        let is_live = || {
            self.live_age_ms(cluster)
                .is_some_and(|age_ms| age_ms <= FRESH_MS)
        };
        self.is_awaited(cluster) || expects_operator && !is_live()
    }

    /// Returns true if Kubernetes may name an address without the servers knowing. Unlike
    /// [`Self::may_miss_changes`], this also holds after a dismissal, which only lets pods start.
    pub fn may_miss_names(&self, cluster: &ClusterName) -> bool {
        self.may_miss_changes(cluster) || self.is_dismissed(cluster)
    }

    /// Returns true if the operator may be unable to start without this pod. There are two kinds of
    /// such pods: the cluster's DNS pods, which the operator may need to find the servers, and the
    /// pods in the namespace of an admission webhook that must admit the operator's pod.
    pub fn is_needed_by_operator(&self, cluster: &ClusterName, pod: &PodIdentity) -> bool {
        let is_dns = pod.namespace.as_str() == "kube-system" && pod.name.as_str().contains("dns");
        let state = self.state();
        let known = state.clusters.get(cluster);
        is_dns
            || known.is_some_and(|known| known.expected.needed_namespaces.contains(&pod.namespace))
    }
}
