//! Detects leader elections among the servers during a run, which can explain a latency spike.

use std::cell::RefCell;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::output::note;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

/// How often each server is asked for its current leader.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The timeout for asking one server for its leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The timeout of the final check after the run. It is short so that a dead server does not delay
/// the report.
const LAST_ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// A leader election that was observed during a run.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Election {
    /// The time at which the load tester first saw the new leader, in seconds since the start of
    /// the run.
    pub at_seconds: f64,
    pub term: u64,
    pub leader: String,
}

pub trait Server {
    /// Returns the current raft term and the leader's name, or `None` if the server does not answer
    /// or has no leader.
    fn leader(&self) -> impl Future<Output = Option<(u64, String)>>;
}

/// Runs `load`, and returns its result with the elections that happened after `first_term`. The
/// servers are polled independently, so that a dead one does not delay the others.
pub async fn watch<T, S: Server>(
    servers: &[S],
    first_term: u64,
    load: impl Future<Output = T>,
) -> (T, Vec<Election>) {
    let begun = Instant::now();
    let elections = RefCell::new(Vec::<Election>::new());
    let check_leader = async |server: &S| {
        let Some((term, leader)) = server.leader().await else {
            return;
        };
        let mut elections = elections.borrow_mut();
        if term > elections.last().map_or(first_term, |last| last.term) {
            let election = Election {
                at_seconds: begun.elapsed().as_secs_f64(),
                term,
                leader,
            };
            note(&election.line());
            elections.push(election);
        }
    };
    let follow = async |server: &S| {
        loop {
            check_leader(server).await;
            sleep(POLL_EVERY).await;
        }
    };
    let outcome = tokio::select! {
        // Poll the load last. It may use up tokio's cooperative scheduling budget for this task,
        // which would keep the other futures from making progress.
        biased;
        _ = join_all(servers.iter().map(&follow)), if !servers.is_empty() => unreachable!("no server's loop ends"),
        outcome = load => outcome,
    };
    drop(
        timeout(
            LAST_ANSWER_WITHIN,
            join_all(servers.iter().map(&check_leader)),
        )
        .await,
    );
    (outcome, elections.take())
}

impl Election {
    pub fn line(&self) -> String {
        format!(
            "election at {:.1} s: {} is the leader in term {}",
            self.at_seconds, self.leader, self.term
        )
    }
}

impl Server for Client {
    async fn leader(&self) -> Option<(u64, String)> {
        let status = self
            .within(ANSWER_WITHIN)
            .cluster_status(Default::default())
            .await
            .ok()?;
        let leader = status
            .members
            .into_iter()
            .find(|member| member.id == status.leader_id)?;
        Some((status.term, leader.name))
    }
}
