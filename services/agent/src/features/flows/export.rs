//! Exports the node's flows (recorded connections) to stdout as JSON lines, one period of time
//! after another. The agent requests each period from the servers' leader, which adds the pods'
//! names, as it does for `berthctl flows --node`.

pub(super) mod spool;

use std::path::Path;
use std::time::Duration;

use berth_client::{Client, fail_open_limit};
use berth_conventions::output;
use berth_proto::json::rfc3339;
use berth_proto::v1::{
    ExportFlowsRequest, Flow, FlowEndKind, FlowGapCause, FlowVerdict, ListFlowsResponse,
};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Flows;
use crate::clock::wall_ms;
use crate::session::Session;
use spool::Spool;

/// The shortest interval between two exports. In a large cluster, the leader requests a longer one.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// How far in the past an exported period must end, so that its NetworkPolicy denials have already
/// been read.
const DELAY_MS: u64 = 7_000;
/// If a period has too many flows for one response, the export halves the period, but only while it
/// is longer than this. Flows are recorded in batches of about this length, so a shorter period
/// would not have fewer flows.
const PERIOD_MIN_MS: u64 = 5_000;
/// The timeout for requesting one period's flows from the servers' leader.
const LISTING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the final export may take at shutdown. The Helm chart gives the agent only 10 s in
/// total to stop.
const STOP_WITHIN: Duration = Duration::from_secs(3);
/// The pause before each attempt at the final export during shutdown.
const STOP_PAUSE: Duration = Duration::from_millis(100);

/// A handle to the background task that exports flows.
pub struct Export {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

struct Exporter {
    client: Client,
    session: &'static Session,
    spool: Spool,
    interval: Duration,
}

impl Export {
    /// Starts the export task. It continues where an earlier run stopped, or else starts from the
    /// current time.
    pub fn start(
        flows: &'static Flows,
        state_dir: &Path,
        client: &Client,
        session: &'static Session,
    ) -> Self {
        let exporter = Exporter {
            client: client.within(LISTING_TIMEOUT),
            session,
            spool: Spool::new(state_dir),
            interval: INTERVAL_MIN,
        };
        // Save the start position immediately, so that an early crash loses no flows. If this
        // fails, the first export reports the error.
        drop(exporter.spool.begin(wall_ms()));
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(exporter.run(flows, stopped));
        Self { stop, task }
    }

    /// Deletes the saved export position. If exporting is enabled again later, it then skips the
    /// time during which it was off.
    pub fn forget(state_dir: &Path) {
        Spool::new(state_dir).remove();
    }

    /// Exports the remaining flows, and stops the task. Call this after the last flows were saved
    /// to disk.
    pub async fn stop(self) {
        drop(self.stop);
        let ended = timeout(fail_open_limit(STOP_WITHIN), self.task).await;
        if ended.is_err() {
            warn!("cannot export the last flows in time; start the agent again to get them");
        }
    }
}

impl Exporter {
    async fn run(mut self, flows: &'static Flows, mut stopped: oneshot::Receiver<()>) {
        while timeout(self.interval, &mut stopped).await.is_err() {
            // End the period within the records that are already saved, so that the query does not
            // force an extra reading of the kernel's counters.
            let saved = spawn_blocking(|| flows.store.lock().until_wall_ms).await;
            let saved_ms = saved.ok().flatten().unwrap_or(0);
            let end_wall_ms = saved_ms.min(wall_ms().saturating_sub(DELAY_MS));
            if let Err(reason) = self.export(end_wall_ms).await {
                warn!(
                    reason,
                    "cannot export flows, and will catch up later; if this lasts, see `berthctl check`"
                );
            }
        }
        loop {
            // Pause before each attempt. The leader's clock may be slightly behind ours, and the
            // pause lets it pass the time of our last records.
            sleep(STOP_PAUSE).await;
            if self.export(wall_ms()).await.is_ok() {
                return;
            }
        }
    }

    /// Exports all flows from the saved position up to `end_wall_ms`. If a listing is cut short or
    /// times out, the period is split.
    async fn export(&mut self, end_wall_ms: u64) -> Result<(), String> {
        let mut from_wall_ms = self.write(None).await?;
        let mut length_ms = end_wall_ms.saturating_sub(from_wall_ms);
        while from_wall_ms < end_wall_ms {
            let until_wall_ms = end_wall_ms.min(from_wall_ms + length_ms);
            let listing = self.list(from_wall_ms, until_wall_ms - 1).await?;
            let has_gap = |cause| listing.gaps.iter().any(|gap| gap.cause() == cause);
            if (has_gap(FlowGapCause::Cut) || has_gap(FlowGapCause::Timeout))
                && length_ms > PERIOD_MIN_MS
            {
                length_ms /= 2;
                continue;
            }
            if has_gap(FlowGapCause::NoAnswer) || has_gap(FlowGapCause::Timeout) {
                return Err("the leader did not get this node's records".into());
            }
            from_wall_ms = self.write(Some(listing)).await?;
            // Stop if the leader shortened the period, which it does when the requested end is in
            // the future by its own clock.
            if from_wall_ms < until_wall_ms {
                break;
            }
        }
        Ok(())
    }

    /// Requests the listing of this node's flows from the leader. Both ends of the period are
    /// inclusive here, whereas the saved position and the printed `until` are exclusive.
    async fn list(
        &mut self,
        from_wall_ms: u64,
        until_wall_ms: u64,
    ) -> Result<ListFlowsResponse, String> {
        if !self.session.outbox.wait_until_empty(LISTING_TIMEOUT).await {
            return Err("the servers do not know all of this node's pods yet".into());
        }
        let request = ExportFlowsRequest {
            node: self.session.identity.node.clone(),
            from_wall_ms,
            until_wall_ms,
        };
        let answer = self
            .client
            .export_flows(request)
            .await
            .map_err(|error| error.to_string())?;
        self.interval = INTERVAL_MIN.max(Duration::from_millis(answer.interval_ms));
        answer
            .listing
            .ok_or_else(|| "the leader's answer is empty".into())
    }

    /// Prints the flows in `listing`, and returns the time up to which flows have now been
    /// exported. If `listing` is `None`, prints any lines left over from the previous call. A
    /// blocked stdout stalls only the export task.
    async fn write(&self, listing: Option<ListFlowsResponse>) -> Result<u64, String> {
        let spool = self.spool.clone();
        let session = self.session;
        let written = spawn_blocking(move || {
            match listing {
                Some(listing) => spool.fill(
                    listing.until_wall_ms + 1,
                    lines(&session.identity.node, &listing),
                )?,
                None => spool.begin(wall_ms())?,
            }
            spool.drain(output::print)
        })
        .await
        .map_err(|panic| panic.to_string())?;
        written.map_err(|error| format!("cannot write to stdout or --state-dir: {error}"))
    }
}

/// Formats a listing as JSON lines: first the gaps in the records, then the flows, oldest first.
fn lines(node: &str, listing: &ListFlowsResponse) -> impl Iterator<Item = Value> {
    let gaps = listing.gaps.iter().map(|gap| json!({"gap": gap}));
    let flows = listing
        .flows
        .iter()
        .rev()
        .filter(|flow| flow.calls > 0 || flow.open > 0)
        .map(move |flow| json!({"flow": flow, "duplicate": is_duplicate(flow, node)}));
    gaps.chain(flows).map(move |mut line| {
        line["node"] = node.into();
        line["since"] = rfc3339(listing.from_wall_ms).into();
        line["until"] = rfc3339(listing.until_wall_ms + 1).into();
        line
    })
}

/// Returns true if another node also exports this flow. A connection to a pod on another node is
/// exported by both nodes. The destination's copy is the one that counts, because only that node
/// knows whether the connection was allowed in.
fn is_duplicate(flow: &Flow, node: &str) -> bool {
    let destination = flow.destination.as_ref();
    flow.verdict() != FlowVerdict::Denied
        && destination.is_some_and(|end| {
            end.kind() == FlowEndKind::Pod && !end.node.eq_ignore_ascii_case(node)
        })
}
