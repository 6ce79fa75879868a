//! Tracks which nodes watch their NetworkPolicy rules, and what each last reported. This is only
//! used for diagnostics.

use berth_proto::v1::PolicyReport;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a node's report stays valid. A node reports every 30 s.
const REPORT_LIFE: Duration = Duration::from_secs(90);
/// How long a node still counts as watching after its stream has closed. A restarting agent keeps
/// its rules, and reconnects within this time.
const RECONNECT: Duration = Duration::from_secs(30);
/// The maximum number of nodes tracked: twice the number that Kubernetes supports.
const NODES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct Nodes(HashMap<String, Entry>);

#[derive(Debug, Default)]
struct Entry {
    streams: usize,
    closed_at: Option<Instant>,
    report: Option<(Instant, Arc<PolicyReport>)>,
}

/// The current state of one node's NetworkPolicy enforcement.
#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    pub is_watching: bool,
    /// The node's latest report, if it is still valid. Its list of denied connections has been
    /// removed.
    pub report: Option<Arc<PolicyReport>>,
}

impl Nodes {
    pub fn opened(&mut self, node: &str) {
        self.0.entry(node.to_owned()).or_default().streams += 1;
    }

    pub fn closed(&mut self, node: &str, now: Instant) {
        if let Some(entry) = self.0.get_mut(node) {
            entry.streams = entry.streams.saturating_sub(1);
            entry.closed_at = Some(now);
        }
        self.make_room(now);
    }

    pub fn reported(&mut self, report: PolicyReport, now: Instant) {
        self.make_room(now);
        if self.0.len() < NODES_MAX || self.0.contains_key(&report.node) {
            let entry = self.0.entry(report.node.clone()).or_default();
            entry.report = Some((now, Arc::new(report)));
        }
    }

    /// Returns the status of every node that is watching, or that has sent a report recently.
    pub(crate) fn statuses(&self, now: Instant) -> HashMap<String, Status> {
        let all = self
            .0
            .iter()
            .map(|(node, entry)| (node.clone(), entry.status(now)));
        all.filter(|(_, status)| status.is_active()).collect()
    }

    fn make_room(&mut self, now: Instant) {
        if self.0.len() >= NODES_MAX {
            self.0.retain(|_, entry| entry.status(now).is_active());
        }
    }
}

impl Entry {
    fn status(&self, now: Instant) -> Status {
        let report = self
            .report
            .as_ref()
            .filter(|(at, _)| now < *at + REPORT_LIFE);
        Status {
            is_watching: self.streams > 0 || self.closed_at.is_some_and(|at| now < at + RECONNECT),
            report: report.map(|(_, report)| Arc::clone(report)),
        }
    }
}

impl Status {
    fn is_active(&self) -> bool {
        self.is_watching || self.report.is_some()
    }
}
