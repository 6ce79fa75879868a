//! Follows the servers' stream, and opens it again whenever it ends.

use std::sync::Arc;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{NetworkUpdate, WatchNetworkRequest};
use futures::StreamExt;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::routes;
use crate::agent::Agent;
use crate::clock::boot_time_ms;
use crate::session::state::Right;

const OPENED_WITHIN: Duration = Duration::from_secs(5);
/// The servers send something at least every 15 s.
const SILENT_AT_MOST: Duration = Duration::from_secs(35);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// Updates that have queued up reach the kernel together.
const UPDATES_AT_ONCE: usize = 256;

/// For ever. `client` has a connection of its own, so that a snapshot never delays an ADD.
pub async fn run(agent: Arc<Agent>, client: Client) {
    // A new node is registered only by its first session.
    let mut session = agent.session.state.subscribe();
    let opened = session.wait_for(|state| state.right(boot_time_ms()) != Right::None);
    drop(timeout(OPENED_WITHIN, opened).await);
    let mut pause = FIRST_PAUSE;
    loop {
        let reason = follow(&agent, &client).await;
        {
            let mut error = agent.cluster.stream_error();
            if error.is_none() {
                info!(
                    reason,
                    "the cluster's stream has ended; the node keeps its routes and opens it again"
                );
                pause = FIRST_PAUSE;
            }
            let since_ms = error
                .take()
                .map_or_else(boot_time_ms, |(_, since_ms)| since_ms);
            *error = Some((reason, since_ms));
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Returns why the stream has ended.
async fn follow(agent: &Arc<Agent>, client: &Client) -> String {
    let (origin, revision) = agent.cluster.mirror().position();
    let node = agent.identity.node.clone();
    let request = WatchNetworkRequest {
        node,
        origin,
        revision,
    };
    let mut updates = match client.within(OPENED_WITHIN).watch_network(request).await {
        Ok(updates) => updates.ready_chunks(UPDATES_AT_ONCE),
        Err(error) => return error.to_string(),
    };
    // Half a snapshot is never applied.
    let mut pending: Vec<NetworkUpdate> = Vec::new();
    loop {
        let Ok(next) = timeout(SILENT_AT_MOST, updates.next()).await else {
            return "the server has fallen silent".to_owned();
        };
        match next.map(Result::<Vec<_>, _>::from_iter) {
            Some(Ok(received)) => pending.extend(received),
            Some(Err(status)) => return status.message().to_owned(),
            None => return "the server has closed it".to_owned(),
        }
        if let Some(last) = pending.iter().rposition(|update| update.synced) {
            let (complete, shared) = (pending.drain(..=last).collect(), Arc::clone(agent));
            if let Err(panic) = spawn_blocking(move || routes::update(&shared, complete)).await {
                return panic.to_string();
            }
            *agent.cluster.stream_error() = None;
        }
    }
}
