//! Records the pods' connections (flows) on the node's disk, and answers the leader's queries about
//! them. The records are stored in windows, each of which covers a few seconds.

mod coarse;
pub mod export;
mod floods;
mod offset;
pub mod queries;
mod search;
mod store;
mod sum;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use berth_address::octets;
use berth_conventions::reason::Reason;
use berth_datapath::flows::{self as tables, FlowRecorder};
use berth_datapath::{Attachment, CountedFlow, Denials, Node, Pace, Problem, Request, Settings};
use berth_proto::v1::{FlowAnswer, FlowGapCause, FlowQuery, FlowRecord, FlowStage, FlowWindow};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::Parts;
use super::policy::{Policy, report};
use crate::clock::{boot_time_ms, wall_ms};
use crate::kernel::links::Links;
use crate::pods::record::Key;
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};
use export::spool::Spool;
use offset::ClockOffset;
use parking_lot::Mutex;
use search::{LATE_MS, Search};
use store::{Compactor, Store};

/// How long a DEL, or the agent's shutdown, waits for the last flows to be read.
const READ_WITHIN: Duration = Duration::from_secs(1);
/// The longest pause between two readings of the kernel's flow counters. If a reading is expensive,
/// we pause longer before the next one. This limit ensures that the counters are read before they
/// expire.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The maximum number of NetworkPolicy denials that are buffered in memory, in case writes to the
/// disk hang.
const UNSAVED_DENIALS_MAX: usize = 32_768;

/// Records this node's flows. An ADD never takes any of its locks, so recording cannot delay a
/// pod's start.
pub struct Flows {
    folder: PathBuf,
    size_bytes: u64,
    /// Prevents a search of the flow records from running while old files are being merged. A merge
    /// deletes files that the search may be about to read.
    files: Mutex<()>,
    offset: Mutex<ClockOffset>,
    /// The flow records on disk. This lock is held from reading the kernel's counters until they
    /// have been appended. That keeps the records in chronological order.
    store: Mutex<Store>,
    recorder: Mutex<FlowRecorder>,
    denials: Mutex<UnsavedDenials>,
}

#[derive(Default)]
struct UnsavedDenials {
    flows: Vec<(FlowStage, CountedFlow)>,
    missed: u64,
    /// The time at which denials were last read from the kernel. `None` if they never were, or if
    /// NetworkPolicies are off.
    read_at: Option<Instant>,
    /// True if too much time passed between two readings of the connections that NetworkPolicies
    /// denied. Some denials may then be lost, or be stored so late that a search for their time
    /// misses them.
    is_late: bool,
}

impl UnsavedDenials {
    fn note_delay(&mut self) {
        let limit = Duration::from_millis(LATE_MS);
        self.is_late |= self.read_at.is_some_and(|at| at.elapsed() > limit);
    }

    fn take(&mut self) -> Self {
        self.note_delay();
        let taken = std::mem::take(self);
        self.read_at = taken.read_at;
        taken
    }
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
    let mut pace = Pace::default();
    let recording = Reconciler::new("record the flows of a pod", move |round| {
        let direct = links.read(direct_attachments);
        let pods = links.read(|node| node.requests().flat_map(Request::ips).collect());
        let followed = flows.recorder.lock().update_pods(pods, direct);
        if matches!(round.cause, Cause::Timer) {
            let problem = pace.run(|| flows.record()).err().map(|cause| {
                let message = format!("this node records no flows, or only some: {cause}");
                Problem::new(Reason::FlowsNotRecorded, message)
            });
            round.problems = Vec::from_iter(problem);
            // Double the usual pause, so that reading flows uses half the usual share of CPU time.
            // This makes up for the eBPF fast path, which also polls the same connections.
            let pause = 2 * (pace.pause() + flows.recorder.lock().pause());
            round.interval = Some(USUAL_INTERVAL.max(pause));
        }
        followed
    });
    let mut compactor = Compactor::new(&flows.folder, flows.size_bytes);
    let coarsening = Reconciler::new("merge older flows", move |_| {
        let _files = flows.files.lock();
        let exported_ms = Spool::new(&parts.state_dir).position_wall_ms().unwrap_or(0);
        compactor
            .run(exported_ms)
            .map_err(|source| berth_datapath::Error::System {
                step: format!("write to {}", flows.folder.display()),
                source,
            })
    });
    let recording = recording.at_least_every(PAUSE_MAX).on_damaged_tables();
    vec![recording.on(Cause::Pods, links.changed()), coarsening]
}

fn direct_attachments(node: &Node) -> Vec<Attachment> {
    let direct = node
        .attachments()
        .filter(|attachment| attachment.request.mode.direct_mac().is_some());
    direct.cloned().collect()
}

impl Flows {
    /// Opens the flow store, and continues from an earlier run's records. Never fails, even if the
    /// disk is broken.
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
            size_bytes,
            files: Mutex::default(),
            offset: Mutex::new(ClockOffset {
                booted_wall_ms: [None; 2],
                last_ms: store
                    .inherited
                    .as_ref()
                    .map_or(0, |last| last.clock_offset_ms),
            }),
            store: Mutex::new(store),
            recorder: Mutex::new(FlowRecorder::new(settings, resumed_at)),
            denials: Mutex::new(UnsavedDenials {
                read_at: settings.policy.and(resumed_at),
                ..UnsavedDenials::default()
            }),
        }
    }

    /// Buffers the connections that NetworkPolicies have denied, until the next batch of flow
    /// records is written to disk.
    pub fn add_denials(&self, denials: &Denials) {
        let stage = if denials.is_audited {
            FlowStage::Audited
        } else {
            FlowStage::Denied
        };
        let mut unsaved = self.denials.lock();
        unsaved.note_delay();
        unsaved.read_at = Some(Instant::now());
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

    /// Reads the last flows of a pod that has its own ENI, before its DEL. Such a pod's flows are
    /// counted in a table inside its network namespace, which disappears with the pod.
    pub async fn read_before_del(&'static self, links: &Links, key: &Key) {
        let request = links.find(key).await;
        let Some(request) = request.filter(|request| request.mode.direct_mac().is_some()) else {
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

    /// Saves the flows and denials since the last reading, before the agent exits.
    pub async fn stop(&'static self, policy: &Policy) {
        drop(timeout(READ_WITHIN, report::count_denials(policy)).await);
        if let Ok(Ok(Err(reason))) = timeout(READ_WITHIN, spawn_blocking(|| self.record())).await {
            warn!(
                reason,
                "cannot save the last flows; `berthctl flows` shows the gap"
            );
        }
    }

    /// Answers a flow query from the records on disk. If the query covers flows that are not saved
    /// yet, records them first. Blocks the thread.
    fn answer(&self, query: &FlowQuery, deadline: Instant) -> FlowAnswer {
        let asked_ms = wall_ms();
        let search = Search::new(query, asked_ms);
        if Instant::now() < deadline
            && !self.has_saved(search.needed_until_ms + search.slack_max_ms)
            && let Err(reason) = self.record()
        {
            debug!(
                reason,
                "cannot record the latest flows; the answer shows the gap"
            );
        }
        let _files = self.files.lock();
        let from_wall_ms = search.from_wall_ms.saturating_sub(search.slack_max_ms);
        let windows = store::windows(&self.folder, from_wall_ms..=search.until_wall_ms);
        FlowAnswer {
            oldest_wall_ms: store::oldest_wall_ms(&self.folder),
            ..search.run(windows, || Instant::now() >= deadline, wall_ms)
        }
    }

    /// Returns true if all flows and denials up to the given time have been written to disk.
    fn has_saved(&self, until_wall_ms: u64) -> bool {
        let saved_ms = self.store.lock().until_wall_ms;
        let age = Duration::from_millis(wall_ms().saturating_sub(until_wall_ms));
        let unsaved = self.denials.lock();
        saved_ms > Some(until_wall_ms)
            && unsaved
                .flows
                .iter()
                .all(|(_, flow)| flow.last_at.elapsed() < age)
    }

    /// Reads the kernel's flow counters, and appends them to the store as one window. The error
    /// message explains what was lost and what to do.
    fn record(&self) -> Result<(), String> {
        let mut store = self.store.lock();
        // Take the end time of this window (batch of records) before reading the counters. Any
        // connection that we miss now is then newer than that time, and so belongs to the next
        // window.
        let until = Instant::now();
        let until_wall_ms = wall_ms();
        let clock_offset_ms = self.offset.lock().end_window(until_wall_ms, boot_time_ms());
        let (calls, read) = self.recorder.lock().take(until);
        let denials = self.denials.lock().take();
        let late_from_ms = store
            .until_wall_ms
            .filter(|_| denials.is_late && !calls.is_incomplete);
        let unread = late_from_ms
            .map(|from_ms| sum::gap(FlowGapCause::DenialsFull, from_ms, until_wall_ms, 0));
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
            knows_open: !calls.lacks_open,
            clock_offset_ms,
            gaps: Vec::from_iter(unread),
        });
        read.map_err(|error| error.to_string())?;
        if let Some(error) = calls.conntrack_error {
            return Err(format!(
                "cannot list the open connections: {error}; load the kernel module nf_conntrack_netlink"
            ));
        }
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
        span_ms: flow
            .last_at
            .min(until)
            .duration_since(flow.first_at)
            .as_millis() as u64,
        selector: 0,
        open: flow.open,
        linger_ms: flow.linger.as_millis() as u64,
        is_coarse: false,
    }
}
