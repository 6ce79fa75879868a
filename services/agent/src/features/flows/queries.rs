//! Takes the leader's queries for flows from a stream, and answers each with a call. So the node opens no port.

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
use crate::watch::{FIRST_PAUSE, LONGEST_PAUSE, OPENED_WITHIN, wait_for_session};

/// A query without a time-out gets this one.
const USUAL_TIMEOUT_MS: u64 = 8_000;
/// Further queries get no answer, and the leader reports that.
const WAITING_MAX: usize = 64;

struct Waiting {
    query: FlowQuery,
    deadline: Instant,
}

/// Never returns. `client` has a connection of its own, so that a long answer never delays an ADD.
pub async fn serve(
    flows: &'static Flows,
    policy: &Policy,
    client: Client,
    session: &'static Session,
) {
    wait_for_session(session).await;
    let client = client.within(OPENED_WITHIN);
    let node = &session.identity.node;
    let mut pause = FIRST_PAUSE;
    loop {
        let reason = match client
            .watch_flow_queries(WatchFlowQueriesRequest { node: node.clone() })
            .await
        {
            Ok(queries) => {
                pause = FIRST_PAUSE;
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
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Takes each query as it arrives, because one that waited would tell a wrong time. Returns why the stream has ended.
async fn receive_all(
    flows: &Flows,
    mut queries: Streaming<FlowQuery>,
    waiting: &mpsc::Sender<Waiting>,
) -> Result<Infallible, String> {
    loop {
        let query = queries
            .message()
            .await
            .map_err(|status| status.message().to_owned())?;
        let query = query.ok_or("the server closed the stream")?;
        if query.now_wall_ms > 0 {
            flows.offset.lock().hear(query.now_wall_ms, boot_time_ms());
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

/// Answers one query at a time, which bounds their memory. Returns why an answer has failed.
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
            .any(|one| one.until_wall_ms > settled_ms)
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
