//! Holds the current list of Kubernetes objects (facts) to report, and the changes that have not
//! been sent yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{FactsBegin, FactsHeartbeat, FactsReport, NetworkPolicyMode};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{FactsSource, LeaderClock};

/// A full list of Kubernetes objects (facts). They are stored in encoded form to save memory,
/// because a large cluster has a hundred thousand.
#[derive(Debug, Default)]
pub struct Facts(BTreeMap<Key, EncodedFact>);

/// The settings for reporting a cluster's NetworkPolicies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PolicyReporting {
    /// True if the source's list has all of the cluster's policies. Otherwise none are sent, and
    /// nodes keep their current rules.
    pub is_complete: bool,
    /// The NetworkPolicy mode that is configured for the cluster.
    pub mode: NetworkPolicyMode,
}

/// Which optional kinds of objects, NetworkPolicies and Services, the list includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reporting {
    pub(super) policies: PolicyReporting,
    pub(super) has_services: bool,
}

/// An encoded [`FactsReport`], without its version number.
pub(super) type EncodedFact = Arc<[u8]>;

#[derive(Debug)]
pub(super) struct List {
    state: Mutex<ListState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct ListState {
    facts: Facts,
    /// The changes that the current stream has not sent yet. None are collected while there is no
    /// stream.
    unsent: Vec<Report>,
    streaming: bool,
    confirmed_at: Option<Instant>,
    nodes_missing_for: Duration,
    changes: u64,
    epoch: u64,
    reporting: Reporting,
}

/// Records how much of the list one stream has sent, and with which settings.
#[derive(Debug)]
pub(super) struct StreamPosition {
    epoch: u64,
    /// The number of the last change that the stream has sent.
    pub(super) changes: u64,
    reporting: Reporting,
}

/// Identifies a fact by its object's kind and name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(Kind, Box<str>);

/// The kinds of objects, in the order in which a stream sends the full list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Service,
    EndpointSlice,
    NetworkPolicy,
    Namespace,
    Node,
    Workload,
    Pod,
}

// === impl Facts ===

impl Facts {
    /// Returns true if the list already reflects this fact, so that it need not be sent.
    fn has(&self, fact: &Report) -> bool {
        let Some((key, gone)) = key(fact) else {
            return false;
        };
        match self.0.get(&key) {
            // Compare the decoded facts, because a protobuf map has no fixed order and so its bytes
            // may differ.
            Some(sent) => !gone && report(sent, 0).report.as_ref() == Some(fact),
            // The object is not in the list. If it is a deleted Service or EndpointSlice, skip it.
            // Those that nodes do not handle are reported as deleted on every change, which would
            // cause needless traffic. For other kinds, such as Nodes, a deletion is always sent.
            None => gone && matches!(key.0, Kind::Service | Kind::EndpointSlice),
        }
    }
}

impl Extend<Report> for Facts {
    /// Applies the facts in order. A fact that is marked `gone` removes its object from the list.
    fn extend<I: IntoIterator<Item = Report>>(&mut self, facts: I) {
        for fact in facts {
            match key(&fact) {
                Some((key, true)) => drop(self.0.remove(&key)),
                Some((key, false)) => drop(self.0.insert(key, encode(&fact))),
                None => {}
            }
        }
    }
}

fn encode(fact: &Report) -> EncodedFact {
    let mut bytes = Vec::with_capacity(fact.encoded_len());
    fact.encode(&mut bytes);
    bytes.into()
}

/// Decodes a stored fact into a report with the given stream version.
pub(super) fn report(sent: &[u8], version: u64) -> FactsReport {
    // We encoded these bytes ourselves, so decoding them cannot fail.
    let report = FactsReport::decode(sent).unwrap_or_default();
    FactsReport { version, ..report }
}

// === impl Reporting ===

impl Reporting {
    fn includes(self, kind: Kind) -> bool {
        match kind {
            Kind::NetworkPolicy => self.policies.is_complete,
            Kind::Service | Kind::EndpointSlice => self.has_services,
            Kind::Namespace | Kind::Node | Kind::Workload | Kind::Pod => true,
        }
    }
}

// === impl List ===

impl List {
    pub(super) fn new(facts: Facts, source: &FactsSource) -> Self {
        let state = ListState {
            facts,
            reporting: source.reporting,
            confirmed_at: source.confirmed_at,
            // Start at 1, so that even an empty list has to be acknowledged by the leader.
            changes: 1,
            ..ListState::default()
        };
        Self {
            state: Mutex::new(state),
            changed: Notify::new(),
        }
    }

    pub(super) fn change(&self, fact: Report) {
        let mut state = self.state();
        // Skip a fact that has not changed. Kubernetes objects are often updated in fields that we
        // do not report.
        if state.facts.has(&fact) {
            return;
        }
        state.changes += 1;
        if state.streaming {
            state.unsent.push(fact.clone());
        }
        state.facts.extend([fact]);
        drop(state);
        self.changed.notify_one();
    }

    pub(super) fn change_reporting(&self, change: impl FnOnce(&mut Reporting)) {
        let mut state = self.state();
        let before = state.reporting;
        change(&mut state.reporting);
        if state.reporting != before {
            state.changes += 1;
            self.changed.notify_one();
        }
    }

    pub(super) fn confirm(&self, at: Instant, nodes_missing_for: Duration) {
        let mut state = self.state();
        state.confirmed_at = Some(at);
        state.nodes_missing_for = nodes_missing_for;
    }

    pub(super) fn heartbeat(&self, clock: &LeaderClock) -> FactsHeartbeat {
        let state = self.state();
        FactsHeartbeat {
            confirmed_at_ms: clock.time_ms(state.confirmed_at),
            nodes_missing_ms: state.nodes_missing_for.as_millis() as u64,
        }
    }

    pub(super) fn confirmed_at(&self) -> Option<Instant> {
        self.state().confirmed_at
    }

    /// Returns the total number of changes made to the list.
    pub(super) fn changes(&self) -> u64 {
        self.state().changes
    }

    /// Waits until there is a change to send.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Starts a new stream, with a higher epoch than any before. Returns its first message, the
    /// full list of facts, and its position.
    pub(super) fn begin(
        &self,
        source: &FactsSource,
    ) -> (FactsBegin, Vec<EncodedFact>, StreamPosition) {
        let mut state = self.state();
        state.epoch = source.epoch_min().max(state.epoch + 1);
        state.unsent.clear();
        state.streaming = true;
        let position = StreamPosition {
            epoch: state.epoch,
            changes: state.changes,
            reporting: state.reporting,
        };
        let begin = FactsBegin {
            cluster: source.cluster.clone(),
            source: source.source.clone(),
            epoch: state.epoch,
            reports_network_policies: state.reporting.policies.is_complete,
            network_policy_mode: state.reporting.policies.mode.into(),
            reports_services: state.reporting.has_services,
            age_ms: state.confirmed_at.map(|at| at.elapsed().as_millis() as u64),
        };
        let facts = { state.facts.0.iter() }
            .filter(|(key, _)| state.reporting.includes(key.0))
            .map(|(_, sent)| Arc::clone(sent))
            .collect();
        (begin, facts, position)
    }

    /// Returns the changes since the stream's last call, in order. Returns `None` if the stream's
    /// epoch or settings are outdated, so that a new stream is needed.
    pub(super) fn since(&self, position: &mut StreamPosition) -> Option<Vec<Report>> {
        let mut state = self.state();
        if position.epoch != state.epoch || position.reporting != state.reporting {
            return None;
        }
        position.changes = state.changes;
        let mut fresh = std::mem::take(&mut state.unsent);
        fresh.retain(|fact| key(fact).is_none_or(|(key, _)| state.reporting.includes(key.0)));
        Some(fresh)
    }

    /// Records that the stream has ended.
    pub(super) fn ended(&self) {
        let mut state = self.state();
        state.streaming = false;
        state.unsent.clear();
    }

    fn state(&self) -> MutexGuard<'_, ListState> {
        self.state.lock()
    }
}

/// Returns the key of the object that a fact describes, and whether that object was deleted.
/// Returns `None` for control messages such as heartbeats.
fn key(fact: &Report) -> Option<(Key, bool)> {
    let (kind, names, gone): (Kind, &[&str], bool) = match fact {
        Report::Namespace(fact) => (Kind::Namespace, &[&fact.name], fact.gone),
        Report::Node(fact) => (Kind::Node, &[&fact.name], fact.gone),
        Report::Workload(fact) => (Kind::Workload, &[&fact.namespace, &fact.name], fact.gone),
        // Include the UID in a pod's key, because two pods with the same name can briefly coexist.
        Report::Pod(fact) => (
            Kind::Pod,
            &[&fact.namespace, &fact.name, &fact.uid],
            fact.gone,
        ),
        Report::NetworkPolicy(fact) => (
            Kind::NetworkPolicy,
            &[&fact.namespace, &fact.name],
            fact.gone,
        ),
        Report::Service(fact) => (Kind::Service, &[&fact.namespace, &fact.name], fact.gone),
        Report::EndpointSlice(fact) => (
            Kind::EndpointSlice,
            &[&fact.namespace, &fact.name],
            fact.gone,
        ),
        Report::Begin(_) | Report::Synced(_) | Report::Heartbeat(_) => return None,
    };
    Some((Key(kind, names.join("\n").into()), gone))
}
