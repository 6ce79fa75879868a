//! Takes the leader's queries for flows from a stream, and answers each with a call. So the node opens no port.

use std::convert::Infallible;

use berth_client::Client;
use berth_proto::v1::{FlowAnswer, FlowQuery, WatchFlowQueriesRequest};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::Streaming;
use tracing::debug;

use super::Flows;
use crate::session::Session;
use crate::watch::{FIRST_PAUSE, LONGEST_PAUSE, OPENED_WITHIN, wait_for_session};

/// Never returns. `client` has a connection of its own, so that a long answer never delays an ADD.
pub async fn serve(flows: &'static Flows, client: Client, session: &'static Session) {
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
                let Err(reason) = answer_all(flows, &client, node, queries).await;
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

/// Answers one query at a time, which bounds their memory. Returns why the stream has ended.
async fn answer_all(
    flows: &'static Flows,
    client: &Client,
    node: &str,
    mut queries: Streaming<FlowQuery>,
) -> Result<Infallible, String> {
    loop {
        let query = queries
            .message()
            .await
            .map_err(|status| status.message().to_owned())?;
        let query = query.ok_or("the server closed the stream")?;
        let answer = spawn_blocking(move || flows.answer(&query)).await;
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
