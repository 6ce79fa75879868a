//! The facts as they stand, and what has changed since somebody last looked.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{FactsBegin, FactsHeartbeat, FactsReport, NetworkPolicyMode};
use prost::Message;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{FactsSource, LeaderClock};

/// A full list. It has the facts as they are sent, which takes less memory: a large cluster has a hundred thousand.
#[derive(Debug, Default)]
pub struct Facts(BTreeMap<Key, Sent>);

/// What a source says about NetworkPolicies as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PolicyReporting {
    /// The source's list has all of the cluster's policies. Otherwise none is sent, and nodes keep their rules.
    pub is_complete: bool,
    /// The cluster's choice.
    pub mode: NetworkPolicyMode,
}

/// Which of the kinds that a list may lack are in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reporting {
    pub(super) policies: PolicyReporting,
    pub(super) has_services: bool,
}

/// What a stream leaves out, because the leader does not know it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LeftOut {
    #[default]
    Nothing,
    Services,
    ServicesAndPolicies,
}

/// The newest kinds sort first, so that a server that does not know them refuses the list at its start.
const SERVICE_KIND: &str = "+";
const POLICY_KIND: &str = "0";

/// A [`FactsReport`] without its version.
pub(super) type Sent = Arc<[u8]>;

#[derive(Debug)]
pub(super) struct List {
    state: Mutex<ListState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct ListState {
    facts: Facts,
    /// Since the stream began or caught up; none are kept while there is no stream.
    fresh: Vec<Report>,
    streaming: bool,
    confirmed_at: Option<Instant>,
    nodes_missing_for: Duration,
    changes: u64,
    epoch: u64,
    reporting: Reporting,
    left_out: LeftOut,
}

/// Which stream has been told how much.
#[derive(Debug)]
pub(super) struct Told {
    epoch: u64,
    /// All changes up to this one.
    pub(super) changes: u64,
    reporting: Reporting,
    pub(super) left_out: LeftOut,
}

/// Its kind and what it is called, in one text.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(Box<str>);

// === impl Facts ===

impl Facts {
    /// Whether this is no news.
    fn has(&self, fact: &Report) -> bool {
        let Some((key, gone)) = key(fact) else {
            return false;
        };
        match self.0.get(&key) {
            // A map has no order, so its bytes may differ.
            Some(sent) => !gone && report(sent, 0).report.as_ref() == Some(fact),
            // Services and slices that nodes do not translate are reported as gone with each change. Of a node, that is news.
            None => gone && key.0.starts_with(SERVICE_KIND),
        }
    }
}

impl Extend<Report> for Facts {
    /// In order: what is gone is taken away.
    fn extend<I: IntoIterator<Item = Report>>(&mut self, facts: I) {
        for fact in facts {
            match key(&fact) {
                Some((key, true)) => drop(self.0.remove(&key)),
                Some((key, false)) => drop(self.0.insert(key, sent(&fact))),
                None => {}
            }
        }
    }
}

fn sent(fact: &Report) -> Sent {
    let mut bytes = Vec::with_capacity(fact.encoded_len());
    fact.encode(&mut bytes);
    bytes.into()
}

/// To send it as the stream's report of this version.
pub(super) fn report(sent: &[u8], version: u64) -> FactsReport {
    let report = FactsReport::decode(sent).unwrap_or_default(); // we wrote it ourselves
    FactsReport { version, ..report }
}

// === impl LeftOut ===

impl LeftOut {
    pub(super) fn warn(self) {
        let kinds = match self {
            Self::Nothing => return,
            Self::Services => "Services",
            Self::ServicesAndPolicies => "NetworkPolicies",
        };
        tracing::warn!(
            "the Berth leader's version does not support {kinds}, so they are not reported to it; upgrade the servers"
        );
    }
}

// === impl Told ===

impl Told {
    fn has_policies(&self) -> bool {
        self.reporting.policies.is_complete && self.left_out != LeftOut::ServicesAndPolicies
    }

    fn has_services(&self) -> bool {
        self.reporting.has_services && self.left_out == LeftOut::Nothing
    }
}

// === impl List ===

impl List {
    pub(super) fn new(facts: Facts, source: &FactsSource) -> Self {
        let state = ListState {
            facts,
            reporting: source.reporting,
            confirmed_at: source.confirmed_at,
            // So that even an empty list is something to be settled.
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
        // Whoever follows Kubernetes sees an object change many times without a change of what is told of it.
        if state.facts.has(&fact) {
            return;
        }
        state.changes += 1;
        if state.streaming {
            state.fresh.push(fact.clone());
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

    /// How many changes there have been.
    pub(super) fn changes(&self) -> u64 {
        self.state().changes
    }

    /// Ready when there is something to tell.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The full list, for a stream of a newer epoch than all before.
    pub(super) fn begin(&self, source: &FactsSource) -> (FactsBegin, Vec<Sent>, Told) {
        let mut state = self.state();
        state.epoch = source.epoch_min().max(state.epoch + 1);
        state.fresh.clear();
        state.streaming = true;
        let told = Told {
            epoch: state.epoch,
            changes: state.changes,
            reporting: state.reporting,
            left_out: state.left_out,
        };
        let begin = FactsBegin {
            cluster: source.cluster.clone(),
            source: source.source.clone(),
            epoch: state.epoch,
            reports_network_policies: told.has_policies(),
            network_policy_mode: state.reporting.policies.mode.into(),
            reports_services: told.has_services(),
            age_ms: state.confirmed_at.map(|at| at.elapsed().as_millis() as u64),
        };
        let facts = { state.facts.0.iter() }
            .filter(|(key, _)| told.has_policies() || !key.0.starts_with(POLICY_KIND))
            .filter(|(key, _)| told.has_services() || !key.0.starts_with(SERVICE_KIND))
            .map(|(_, sent)| Arc::clone(sent))
            .collect();
        (begin, facts, told)
    }

    /// What changed since, in order. None = the stream's beginning is out of date, and a new stream is needed.
    pub(super) fn since(&self, told: &mut Told) -> Option<Vec<Report>> {
        let mut state = self.state();
        if told.epoch != state.epoch || told.reporting != state.reporting {
            return None;
        }
        told.changes = state.changes;
        let mut fresh = std::mem::take(&mut state.fresh);
        fresh.retain(|fact| match fact {
            Report::NetworkPolicy(_) => told.has_policies(),
            Report::Service(_) | Report::EndpointSlice(_) => told.has_services(),
            _ => true,
        });
        Some(fresh)
    }

    /// The stream is no more; the next one begins with the full list. A leader does not say which kind it does not know, so the
    /// newest is left out first.
    pub(super) fn ended(&self, is_leader_old: bool) -> LeftOut {
        let mut state = self.state();
        state.left_out = match state.left_out {
            _ if !is_leader_old => LeftOut::Nothing,
            LeftOut::Nothing if state.reporting.has_services => LeftOut::Services,
            _ => LeftOut::ServicesAndPolicies,
        };
        state.streaming = false;
        state.fresh.clear();
        state.left_out
    }

    fn state(&self) -> MutexGuard<'_, ListState> {
        // Nothing that runs under the lock can leave it half changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a fact is about, and whether that is no more. None for what is not a fact.
fn key(fact: &Report) -> Option<(Key, bool)> {
    let (parts, gone) = match fact {
        Report::Namespace(fact) => (["1", &fact.name, "", ""], fact.gone),
        Report::Node(fact) => (["2", &fact.name, "", ""], fact.gone),
        Report::Workload(fact) => (["3", &fact.namespace, &fact.name, ""], fact.gone),
        // With the uid: two pods of one name may overlap for a moment.
        Report::Pod(fact) => (["4", &fact.namespace, &fact.name, &fact.uid], fact.gone),
        Report::NetworkPolicy(fact) => ([POLICY_KIND, &fact.namespace, &fact.name, ""], fact.gone),
        Report::Service(fact) => (
            [SERVICE_KIND, "service", &fact.namespace, &fact.name],
            fact.gone,
        ),
        Report::EndpointSlice(fact) => (
            [SERVICE_KIND, "slice", &fact.namespace, &fact.name],
            fact.gone,
        ),
        Report::Begin(_) | Report::Synced(_) | Report::Heartbeat(_) => return None,
    };
    Some((Key(parts.join("\n").into()), gone))
}
