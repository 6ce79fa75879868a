//! Counts the ADDs that this replica refused, by pod, node and reason, so that they can be found afterwards.
//!
//! A kubelet retries for as long as the cause lasts, so none of this goes through raft. Each replica keeps what it refused while
//! it led, and saves it beside its stores. Nothing is decided by it.

use berth_proto::v1;
use berth_store::directory::Note;
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// In the data directory.
pub const FILE: &str = "refusals";
/// All of them fit into one gRPC message.
const ENTRIES_MAX: usize = 4_000;
const MESSAGE_BYTES_MAX: usize = 500;
/// A crash loses the counts of at most this time.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct Refusals {
    state: Arc<Mutex<State>>,
    /// Held while the file is written.
    saving: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Key, Tries>,
    dropped_until_wall_ms: u64,
    is_unsaved: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Key {
    cluster: String,
    namespace: String,
    pod: String,
    node: String,
    reason: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Tries {
    message: String,
    count: u64,
    first_wall_ms: u64,
    last_wall_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    entries: Vec<(Key, Tries)>,
    dropped_until_wall_ms: u64,
}

impl Refusals {
    /// Counts a failed ADD, unless the client only has to send it again.
    pub fn count(&self, request: &Allocate, failure: &Failure, wall_ms: u64) {
        // They would push the real pods off the list.
        if request.key.cluster.is_load_test() {
            return;
        }
        let reason = match (failure.event_reason(), failure) {
            (Some(reason), _) => reason.name().to_owned(),
            (None, Failure::Unavailable { .. }) => "Unavailable".to_owned(),
            (None, _) => return,
        };
        let key = Key {
            cluster: request.key.cluster.to_string(),
            namespace: request.pod.namespace.to_string(),
            pod: match request.pod.name.as_str() {
                "" => request.key.container.to_string(),
                name => name.to_owned(),
            },
            node: request.node.to_string(),
            reason,
        };
        let message = failure.to_string();
        self.state().count(key, message, wall_ms);
    }

    /// Those that the request asks for, newest first.
    pub fn list(&self, asked: &v1::ListRefusedPodsRequest) -> v1::ListRefusedPodsResponse {
        let is = |wanted: &str, name: &str| {
            wanted.trim().is_empty() || wanted.trim().eq_ignore_ascii_case(name)
        };
        let saved = self.state().saved();
        let found = saved.entries.into_iter().filter(|(key, _)| {
            is(&asked.namespace, &key.namespace)
                && is(&asked.pod, &key.pod)
                && is(&asked.node, &key.node)
        });
        let mut pods: Vec<_> = found.map(refused_pod).collect();
        pods.sort_by_key(|pod| std::cmp::Reverse(pod.last_wall_ms));
        v1::ListRefusedPodsResponse {
            pods,
            dropped_until_wall_ms: saved.dropped_until_wall_ms,
        }
    }

    /// Goes on from what an earlier run saved. A damaged file counts as none.
    pub fn load(&self, note: &Note) {
        let saved = note
            .read()
            .and_then(|text| serde_json::from_str::<Saved>(&text).ok());
        if let Some(saved) = saved {
            let mut state = self.state();
            state.entries.extend(saved.entries);
            state.dropped_until_wall_ms = saved.dropped_until_wall_ms;
        }
    }

    /// Saves now and then, for ever.
    pub async fn keep_saving(self, note: Note) {
        loop {
            tokio::time::sleep(SAVE_EVERY).await;
            self.save(&note).await;
        }
    }

    /// Writes the file, if anything has changed.
    pub async fn save(&self, note: &Note) {
        let (refusals, note) = (self.clone(), note.clone());
        let written = tokio::task::spawn_blocking(move || refusals.write(&note)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(%error, "the list of refused pods could not be saved, and a restart would lose its newest entries; check the data directory's disk");
        }
    }

    fn write(&self, note: &Note) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let _turn = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        if !std::mem::take(&mut self.state().is_unsaved) {
            return Ok(());
        }
        let saved = self.state().saved();
        let written = note.write(&serde_json::to_string(&saved)?);
        self.state().is_unsaved |= written.is_err();
        Ok(written?)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn count(&mut self, key: Key, mut message: String, wall_ms: u64) {
        if self.entries.len() >= ENTRIES_MAX && !self.entries.contains_key(&key) {
            self.drop_oldest();
        }
        if message.len() > MESSAGE_BYTES_MAX {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message.push('…');
        }
        let tries = self.entries.entry(key).or_insert(Tries {
            first_wall_ms: wall_ms,
            ..Tries::default()
        });
        tries.count += 1;
        (tries.message, tries.last_wall_ms) = (message, wall_ms);
        self.is_unsaved = true;
    }

    /// A tenth at once, so that a storm of refusals does not sort for each one.
    fn drop_oldest(&mut self) {
        let mut times: Vec<u64> = self.entries.values().map(|one| one.last_wall_ms).collect();
        let until = *times.select_nth_unstable(ENTRIES_MAX / 10).1;
        self.entries.retain(|_, one| one.last_wall_ms > until);
        self.dropped_until_wall_ms = until;
    }

    fn saved(&self) -> Saved {
        Saved {
            entries: self.entries.clone().into_iter().collect(),
            dropped_until_wall_ms: self.dropped_until_wall_ms,
        }
    }
}

fn refused_pod((key, tries): (Key, Tries)) -> v1::RefusedPod {
    v1::RefusedPod {
        cluster: key.cluster,
        namespace: key.namespace,
        pod: key.pod,
        node: key.node,
        reason: key.reason,
        message: tries.message,
        count: tries.count,
        first_wall_ms: tries.first_wall_ms,
        last_wall_ms: tries.last_wall_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: retries take no room, and a full list drops its oldest entries and says up to when.
    #[test]
    fn refusals_are_bounded() {
        let key = |pod: u64| Key {
            cluster: "default".into(),
            namespace: "shop".into(),
            pod: format!("web-{pod}"),
            node: "worker-1".into(),
            reason: "SubnetFull".into(),
        };
        let (mut state, full) = (State::default(), ENTRIES_MAX as u64);
        (1..=full).for_each(|pod| state.count(key(pod), String::new(), pod));
        state.count(key(1), String::new(), full + 1);
        assert_eq!(
            (state.entries.len(), state.dropped_until_wall_ms),
            (ENTRIES_MAX, 0)
        );
        state.count(key(0), String::new(), full + 2);
        assert!(state.entries.len() < ENTRIES_MAX && !state.entries.contains_key(&key(2)));
        assert_eq!(state.dropped_until_wall_ms, full / 10 + 2);
        let retried = &state.entries[&key(1)];
        assert_eq!((retried.count, retried.first_wall_ms), (2, 1));
    }
}
