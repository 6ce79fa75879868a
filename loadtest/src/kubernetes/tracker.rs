//! Tracks the last state that the API server reported for each of the run's pods. Pod names are
//! never reused within a run.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch;

use super::api::{name, string};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum State {
    /// The pod's creation was requested, but the pod may not exist yet.
    #[default]
    Requested,
    Waiting,
    HasAddress,
    /// The pod has failed, with the reason that the kubelet gave.
    Failed(String),
    Gone,
}

/// The only phase of a pod that the tracker distinguishes.
#[derive(Deserialize)]
enum Phase {
    Failed,
}

#[derive(Default)]
pub(super) struct Tracker(RefCell<HashMap<String, watch::Sender<State>>>);

impl Tracker {
    /// Returns a receiver for the pod's state. Call this before creating the pod, so that no event
    /// is missed.
    pub(super) fn subscribe(&self, pod: &str) -> watch::Receiver<State> {
        self.0
            .borrow_mut()
            .entry(pod.to_owned())
            .or_default()
            .subscribe()
    }

    pub(super) fn forget(&self, pod: &str) {
        self.0.borrow_mut().remove(pod);
    }

    /// Records that the pod exists, because the API server has answered a request for it. If the
    /// watch has already delivered a later state, that state is kept.
    pub(super) fn confirm(&self, pod: &str) {
        let is_requested = *self.subscribe(pod).borrow() == State::Requested;
        if is_requested {
            self.set(pod, State::Waiting);
        }
    }

    pub(super) fn observe(&self, pod: &Value, is_deleted: bool) {
        let status = &pod["status"];
        let state = if is_deleted {
            State::Gone
        } else if matches!(Phase::deserialize(&status["phase"]), Ok(Phase::Failed)) {
            State::Failed(
                status["reason"]
                    .as_str()
                    .unwrap_or("no reason given")
                    .to_owned(),
            )
        } else if string(&status["podIP"]).is_empty() {
            State::Waiting
        } else {
            State::HasAddress
        };
        self.set(name(pod), state);
    }

    /// Returns the pods that are known to have been created. Call this just before listing the
    /// pods. Any of these pods that is missing from the list has been deleted.
    pub(super) fn created(&self) -> HashSet<String> {
        let pods = self.0.borrow();
        let created = pods
            .iter()
            .filter(|(_, state)| *state.borrow() != State::Requested);
        created.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn observe_list(&self, mut created_before: HashSet<String>, pods: &[Value]) {
        for pod in pods {
            created_before.remove(name(pod));
            self.observe(pod, false);
        }
        for pod in created_before {
            self.set(&pod, State::Gone);
        }
    }

    fn set(&self, pod: &str, state: State) {
        if let Some(sender) = self.0.borrow().get(pod) {
            sender.send_replace(state);
        }
    }
}
