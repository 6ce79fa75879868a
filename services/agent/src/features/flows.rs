//! Records who calls whom on the node's disk, and answers the leader's queries about it.

pub mod queries;
mod search;
mod store;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use berth_address::octets;
use berth_datapath::flows::{self as tables, FlowRecorder};
use berth_datapath::{Attachment, CountedFlow, Denials, Node, Problem, Settings};
use berth_proto::v1::{FlowAnswer, FlowQuery, FlowRecord, FlowStage, FlowWindow};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::Parts;
use crate::clock::wall_ms;
use crate::kernel::links::Links;
use crate::mutex::Mutex;
use crate::pods::record::Key;
use crate::runner::{Cause, Reconciler};
use search::Search;
use store::Store;

/// A DEL and the agent's stop wait no longer for the last calls.
const READ_WITHIN: Duration = Duration::from_secs(1);
/// Bounds the denials in memory while the disk hangs.
const UNSAVED_DENIALS_MAX: usize = 32_768;

/// The node's recording. No ADD takes one of its locks.
pub struct Flows {
    folder: PathBuf,
    /// Locked for a whole round, so that the windows are in order.
    store: Mutex<Store>,
    recorder: Mutex<FlowRecorder>,
    denials: Mutex<UnsavedDenials>,
}

#[derive(Default)]
struct UnsavedDenials {
    flows: Vec<(FlowStage, CountedFlow)>,
    missed: u64,
}

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let links = parts.links;
    let Some(flows) = parts.flows else {
        let removal = Reconciler::new("remove the tables that recorded flows", |_| {
            tables::remove()?;
            tables::remove_from(&links.read(direct_attachments))
        });
        return vec![removal.every(None)];
    };
    let recording = Reconciler::new("record the flows of a pod", |round| {
        let direct = links.read(direct_attachments);
        let followed = flows.recorder.lock().follow(direct);
        if matches!(round.cause, Cause::Timer) {
            let problem = flows.record().err().map(|cause| {
                let message = format!("this node records no flows, or only some: {cause}");
                Problem::new("FlowsNotRecorded", message)
            });
            round.problems = Vec::from_iter(problem);
        }
        followed
    });
    vec![recording.on(Cause::Pods, links.changed())]
}

fn direct_attachments(node: &Node) -> Vec<Attachment> {
    let direct = node
        .attachments()
        .filter(|one| one.request.mode.direct().is_some());
    direct.cloned().collect()
}

impl Flows {
    /// Goes on from an earlier run's records. This changes nothing, and a bad disk cannot make it fail.
    pub fn open(state_dir: &Path, size_bytes: u64, settings: &Settings) -> Self {
        let folder = state_dir.join("flows");
        let store = Store::open(folder.clone(), size_bytes);
        let pause_ms = store
            .until_wall_ms
            .and_then(|until_ms| wall_ms().checked_sub(until_ms));
        let resumed_at =
            pause_ms.and_then(|ms| Instant::now().checked_sub(Duration::from_millis(ms)));
        Self {
            folder,
            store: Mutex::new(store),
            recorder: Mutex::new(FlowRecorder::new(settings, resumed_at)),
            denials: Mutex::default(),
        }
    }

    /// Keeps what the NetworkPolicies have denied, for the next window.
    pub fn add_denials(&self, denials: &Denials) {
        let stage = if denials.is_audited {
            FlowStage::Audited
        } else {
            FlowStage::Denied
        };
        let mut unsaved = self.denials.lock();
        for denied in [&denials.ingress, &denials.egress] {
            if unsaved.flows.len() < UNSAVED_DENIALS_MAX {
                unsaved
                    .flows
                    .extend(denied.flows.iter().map(|flow| (stage, flow.clone())));
                unsaved.missed += denied.missed;
            } else {
                unsaved.missed += denied.total;
            }
        }
    }

    /// Reads the table inside a pod on its own ENI, before it goes with the pod.
    pub async fn read_before_del(&'static self, links: &Links, key: &Key) {
        let request = links.find(key).await;
        let Some(request) = request.filter(|one| one.mode.direct().is_some()) else {
            return;
        };
        let read = spawn_blocking(move || {
            self.recorder
                .lock()
                .read_sandbox(&request.owner.container_id)
        });
        if let Ok(Ok(Err(reason))) = timeout(READ_WITHIN, read).await {
            warn!(%reason, "cannot read a deleted pod's last flows; `berthctl flows` shows the gap");
        }
    }

    /// Saves the last window.
    pub async fn stop(&'static self) {
        if let Ok(Ok(Err(reason))) = timeout(READ_WITHIN, spawn_blocking(|| self.record())).await {
            warn!(
                reason,
                "cannot save the last flows; `berthctl flows` shows the gap"
            );
        }
    }

    /// Blocks while it reads the disk. The answer includes the calls up to this moment.
    fn answer(&self, query: &FlowQuery) -> FlowAnswer {
        let asked_ms = wall_ms();
        let search = Search::new(query, asked_ms);
        let is_recent = self
            .store
            .lock()
            .until_wall_ms
            .is_none_or(|saved_ms| saved_ms <= search.until_wall_ms);
        if is_recent && let Err(reason) = self.record() {
            debug!(
                reason,
                "cannot record the latest flows; the answer shows the gap"
            );
        }
        let windows = store::windows(&self.folder, search.from_wall_ms..=search.until_wall_ms);
        search.run(windows, wall_ms)
    }

    /// Reads the kernel's counters, and appends them as one window. The error says what is lost, and what to do.
    fn record(&self) -> Result<(), String> {
        let mut store = self.store.lock();
        // The window ends before the reading begins, so that no call is dated before the window that has it.
        let until = Instant::now();
        let until_wall_ms = wall_ms();
        let (calls, read) = self.recorder.lock().take();
        let denials = std::mem::take(&mut *self.denials.lock());
        let passed = calls
            .passed
            .into_iter()
            .map(|flow| (FlowStage::Passed, flow));
        let sent = calls.sent.into_iter().map(|flow| (FlowStage::Sent, flow));
        let all = denials.flows.into_iter().chain(passed).chain(sent);
        let saved = store.append(FlowWindow {
            from_wall_ms: 0,
            until_wall_ms,
            records: all
                .map(|(stage, flow)| record(stage, &flow, until))
                .collect(),
            is_incomplete: calls.is_incomplete,
            missed: calls.missed,
            missed_denials: denials.missed,
        });
        read.map_err(|error| error.to_string())?;
        saved.map_err(|error| {
            format!(
                "cannot write to {}: {error}; free space on that disk, or check it",
                self.folder.display()
            )
        })
    }
}

fn record(stage: FlowStage, flow: &CountedFlow, until: Instant) -> FlowRecord {
    FlowRecord {
        source: octets(flow.source).into(),
        destination: octets(flow.destination).into(),
        seen_as: flow.seen_as.map(octets).unwrap_or_default().into(),
        protocol: flow.protocol_name(),
        port: flow.port.into(),
        stage: stage.into(),
        calls: flow.packets,
        age_ms: until.duration_since(flow.last_at).as_millis() as u64,
        span_ms: flow.last_at.duration_since(flow.first_at).as_millis() as u64,
        selector: 0,
    }
}
