//! Counts the ADDs that this replica refused, by pod, node and reason, so that an administrator can
//! list them later.
//!
//! The counts do not go through raft, because a kubelet keeps retrying and every retry would cause
//! a write. Each replica keeps the refusals from its own time as leader, and saves them in its data
//! directory. They are only informational, and no decision depends on them.

use berth_proto::v1;
use berth_store::directory::Note;
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The name of the file in the data directory that stores the counts of refused ADDs.
pub const FILE: &str = "refusals";
/// The maximum number of stored refusals, chosen so that the whole list fits into one gRPC message.
const ENTRIES_MAX: usize = 4_000;
/// The length at which a stored error message is truncated.
const MESSAGE_BYTES_MAX: usize = 500;
/// How often the counts are saved to disk. A crash loses at most the refusals of this period.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The counts of refused ADDs. Clones share the same counts.
#[derive(Clone, Debug, Default)]
pub struct Refusals {
    state: Arc<Mutex<State>>,
    /// Held while the file is written, so that two saves cannot overlap.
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
    /// Records a failed ADD. Failures that only require the client to send the request again, such
    /// as a leader change, are not recorded.
    pub fn count(&self, request: &Allocate, failure: &Failure, wall_ms: u64) {
        // Skip the pods of load tests, because they would push the real pods off the list.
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

    /// Returns the recorded refusals that match the request's namespace, pod and node filters,
    /// newest first.
    pub fn list(&self, request: &v1::ListRefusedPodsRequest) -> v1::ListRefusedPodsResponse {
        let matches_filter = |wanted: &str, name: &str| {
            wanted.trim().is_empty() || wanted.trim().eq_ignore_ascii_case(name)
        };
        let saved = self.state().saved();
        let found = saved.entries.into_iter().filter(|(key, _)| {
            matches_filter(&request.namespace, &key.namespace)
                && matches_filter(&request.pod, &key.pod)
                && matches_filter(&request.node, &key.node)
        });
        let mut pods: Vec<_> = found.map(refused_pod).collect();
        pods.sort_by_key(|pod| std::cmp::Reverse(pod.last_wall_ms));
        v1::ListRefusedPodsResponse {
            pods,
            dropped_until_wall_ms: saved.dropped_until_wall_ms,
        }
    }

    /// Loads the counts that an earlier run of the server saved. A damaged file is ignored.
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

    /// Saves the counts every `SAVE_EVERY`. Never returns.
    pub async fn keep_saving(self, note: Note) {
        loop {
            tokio::time::sleep(SAVE_EVERY).await;
            self.save(&note).await;
        }
    }

    /// Writes the counts to their file, if they have changed since the last save.
    pub async fn save(&self, note: &Note) {
        let refusals = self.clone();
        let note = note.clone();
        let written = tokio::task::spawn_blocking(move || refusals.write(&note)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(%error, "the list of refused pods could not be saved, and a restart would lose its newest entries; check the data directory's disk");
        }
    }

    fn write(&self, note: &Note) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let _turn = self.saving.lock();
        if !std::mem::take(&mut self.state().is_unsaved) {
            return Ok(());
        }
        let saved = self.state().saved();
        let written = note.write(&serde_json::to_string(&saved)?);
        self.state().is_unsaved |= written.is_err();
        Ok(written?)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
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
        tries.message = message;
        tries.last_wall_ms = wall_ms;
        self.is_unsaved = true;
    }

    /// Removes the oldest tenth of the entries. Removing many at once avoids searching the list for
    /// every new entry during a flood of refusals.
    fn drop_oldest(&mut self) {
        let mut times: Vec<u64> = self
            .entries
            .values()
            .map(|tries| tries.last_wall_ms)
            .collect();
        let until = *times.select_nth_unstable(ENTRIES_MAX / 10).1;
        self.entries.retain(|_, tries| tries.last_wall_ms > until);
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
