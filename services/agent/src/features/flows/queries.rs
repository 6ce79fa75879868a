//! Answers the leader's flow queries. The agent receives them on a stream that it opens, and sends
//! each answer as a separate call, so the node needs no listening port.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use berth_client::Client;
use berth_proto::v1::{FlowAnswer, FlowQuery, WatchFlowQueriesRequest};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::Streaming;
use tracing::debug;

use super::Flows;
use super::search::LATE_MS;
use crate::clock::{boot_time_ms, wall_ms};
use crate::features::policy::{Policy, report};
use crate::session::Session;
use crate::watch::{LONGEST_PAUSE, OPENED_WITHIN, pauses, wait_for_session};

/// The timeout for a flow query that does not specify one.
const USUAL_TIMEOUT_MS: u64 = 8_000;
/// The maximum number of flow queries that can wait for an answer. Further ones are dropped, and
/// the leader reports that this node did not answer.
const WAITING_MAX: usize = 64;

struct Waiting {
    query: FlowQuery,
    deadline: Instant,
}

/// Answers the leader's flow queries forever, and reconnects when the stream breaks. `client` has
/// its own connection, so that a large answer never delays an ADD.
pub async fn serve(
    flows: &'static Flows,
    policy: &Policy,
    client: Client,
    session: &'static Session,
) {
    wait_for_session(session).await;
    let client = client.within(OPENED_WITHIN);
    let node = &session.identity.node;
    let mut backoff = pauses();
    loop {
        let reason = match client
            .watch_flow_queries(WatchFlowQueriesRequest { node: node.clone() })
            .await
        {
            Ok(queries) => {
                backoff = pauses();
                let (sender, waiting) = mpsc::channel(WAITING_MAX);
                let Err(reason) = tokio::select! {
                    ended = receive_all(flows, queries, &sender) => ended,
                    ended = answer_all(flows, policy, &client, node, waiting) => ended,
                };
                reason
            }
            Err(error) => error.to_string(),
        };
        debug!(
            reason,
            "the leader's queries for flows were interrupted; reconnecting"
        );
        sleep(backoff.next().unwrap_or(LONGEST_PAUSE)).await;
    }
}

/// Receives queries and queues them for answering, until the stream ends. Returns the reason why it
/// ended.
///
/// Each query carries the leader's current time, which we use to measure our clock's offset. So we
/// read each query immediately, even if earlier ones are still being answered.
async fn receive_all(
    flows: &Flows,
    mut queries: Streaming<FlowQuery>,
    waiting: &mpsc::Sender<Waiting>,
) -> Result<Infallible, String> {
    loop {
        let query = queries
            .message()
            .await
            .map_err(|status| status.message().to_owned())?
            .ok_or("the server closed the stream")?;
        if query.now_wall_ms > 0 {
            flows
                .offset
                .lock()
                .record_leader_time(query.now_wall_ms, boot_time_ms());
        }
        let timeout_ms = match query.timeout_ms {
            0 => USUAL_TIMEOUT_MS,
            given => given,
        };
        let deadline = Instant::now() + Duration::from_millis(timeout_ms);
        if !query.selectors.is_empty() {
            drop(waiting.try_send(Waiting { query, deadline }));
        }
    }
}

/// Answers the queued queries one at a time, which limits their memory use. Returns only on
/// failure, with the reason.
async fn answer_all(
    flows: &'static Flows,
    policy: &Policy,
    client: &Client,
    node: &str,
    mut waiting: mpsc::Receiver<Waiting>,
) -> Result<Infallible, String> {
    loop {
        let Waiting { query, deadline } = waiting.recv().await.ok_or("the stream has ended")?;
        let settled_ms = wall_ms().saturating_sub(LATE_MS);
        if query
            .selectors
            .iter()
            .any(|selector| selector.until_wall_ms > settled_ms)
        {
            report::count_denials(policy).await;
        }
        let answer = spawn_blocking(move || flows.answer(&query, deadline)).await;
        let answer = FlowAnswer {
            node: node.to_owned(),
            ..answer.map_err(|panic| panic.to_string())?
        };
        client
            .answer_flow_query(answer)
            .await
            .map_err(|error| error.to_string())?;
    }
}
