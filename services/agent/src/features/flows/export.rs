//! Writes the node's flows to stdout as JSON lines, period after period. The leader names them, as for `berthctl flows --node`.

pub(super) mod spool;

use std::path::Path;
use std::time::Duration;

use berth_client::{Client, fail_open_limit};
use berth_conventions::output;
use berth_proto::flow_gap;
use berth_proto::json::rfc3339;
use berth_proto::v1::{ExportFlowsRequest, Flow, ListFlowsResponse};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Flows;
use crate::clock::wall_ms;
use crate::session::Session;
use spool::Spool;

/// The leader asks for a longer interval in a large cluster.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// A period ends so long ago that its denials have been read.
const DELAY_MS: u64 = 7_000;
/// Halving a shorter period does not shrink its answer, because one window has all of it.
const PERIOD_MIN_MS: u64 = 5_000;
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The chart gives a stopping agent 10 s in all.
const STOP_WITHIN: Duration = Duration::from_secs(3);
const STOP_PAUSE: Duration = Duration::from_millis(100);

/// The running export.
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
    /// Goes on where an earlier run has stopped, or else begins now.
    pub fn start(
        flows: &'static Flows,
        state_dir: &Path,
        client: &Client,
        session: &'static Session,
    ) -> Self {
        let exporter = Exporter {
            client: client.within(ANSWER_WITHIN),
            session,
            spool: Spool::new(state_dir),
            interval: INTERVAL_MIN,
        };
        // The position is saved at once, so that an early crash loses no call. The first round reports a failure.
        drop(exporter.spool.begin(wall_ms()));
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(exporter.run(flows, stopped));
        Self { stop, task }
    }

    /// Removes an earlier export's position, so that a later one does not write the time between them.
    pub fn forget(state_dir: &Path) {
        Spool::new(state_dir).remove();
    }

    /// Writes the flows up to this moment. The last window must be saved first.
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
            // A period that ends within the saved windows forces no reading.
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
            // The pause also lets a leader's clock that is a little late pass the last window.
            sleep(STOP_PAUSE).await;
            if self.export(wall_ms()).await.is_ok() {
                return;
            }
        }
    }

    /// Writes all periods from the saved position to this end.
    async fn export(&mut self, end_wall_ms: u64) -> Result<(), String> {
        let mut from_wall_ms = self.write(None).await?;
        let mut length_ms = end_wall_ms.saturating_sub(from_wall_ms);
        while from_wall_ms < end_wall_ms {
            let until_wall_ms = end_wall_ms.min(from_wall_ms + length_ms);
            let listing = self.list(from_wall_ms, until_wall_ms - 1).await?;
            let has_gap = |cause: &str| listing.gaps.iter().any(|gap| gap.cause == cause);
            if (has_gap(flow_gap::CUT) || has_gap(flow_gap::TIMEOUT)) && length_ms > PERIOD_MIN_MS {
                length_ms /= 2;
                continue;
            }
            if has_gap(flow_gap::NO_ANSWER) || has_gap(flow_gap::TIMEOUT) {
                return Err("the leader did not get this node's records".into());
            }
            from_wall_ms = self.write(Some(listing)).await?;
            // The leader ends a period at its own present.
            if from_wall_ms < until_wall_ms {
                break;
            }
        }
        Ok(())
    }

    /// The period includes both its ends here, while positions and lines exclude the last.
    async fn list(
        &mut self,
        from_wall_ms: u64,
        until_wall_ms: u64,
    ) -> Result<ListFlowsResponse, String> {
        if !self.session.outbox.none_within(ANSWER_WITHIN).await {
            return Err("the servers do not know all of this node's pods yet".into());
        }
        let request = ExportFlowsRequest {
            node: self.session.identity.node.clone(),
            from_wall_ms,
            until_wall_ms,
        };
        let answer = self.client.export_flows(request).await;
        let answer = answer.map_err(|error| error.to_string())?;
        self.interval = INTERVAL_MIN.max(Duration::from_millis(answer.interval_ms));
        answer
            .listing
            .ok_or_else(|| "the leader's answer is empty".into())
    }

    /// Prints the listing, or else the rest of the last one, and returns the position. A blocked reader holds up only this task.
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
        });
        let written = written.await.map_err(|panic| panic.to_string())?;
        written.map_err(|error| format!("cannot write to stdout or --state-dir: {error}"))
    }
}

/// The gaps, and then the flows with the oldest first.
fn lines(node: &str, listing: &ListFlowsResponse) -> impl Iterator<Item = Value> {
    let gaps = listing.gaps.iter().map(|gap| json!({"gap": gap}));
    let flows = listing.flows.iter().rev();
    let flows = flows
        .filter(|flow| flow.calls > 0 || flow.open > 0)
        .map(move |flow| json!({"flow": flow, "duplicate": is_duplicate(flow, node)}));
    gaps.chain(flows).map(move |mut line| {
        line["node"] = node.into();
        line["since"] = rfc3339(listing.from_wall_ms).into();
        line["until"] = rfc3339(listing.until_wall_ms + 1).into();
        line
    })
}

/// A call that has left for another node's pod counts on that node, which knows its verdict.
fn is_duplicate(flow: &Flow, node: &str) -> bool {
    let destination = flow.destination.as_ref();
    flow.verdict != "denied"
        && destination.is_some_and(|end| end.kind == "pod" && !end.node.eq_ignore_ascii_case(node))
}
