//! Notices when the servers elect a leader during a run, which explains a peak of latency.

use std::cell::RefCell;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::output::note;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

const LOOK_EVERY: Duration = Duration::from_millis(500);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A dead server must not hold up the report.
const LAST_ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// The start of a new leader's term.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Election {
    /// When the load tester saw its result, counted from the start of the run.
    pub at_seconds: f64,
    pub term: u64,
    pub leader: String,
}

pub(crate) trait Server {
    /// The term and its leader's name. None without an answer or a leader.
    async fn leader(&self) -> Option<(u64, String)>;
}

/// Runs `load`, and returns the elections after `first_term`. Each server is asked on its own, so that a dead one delays no other.
pub(crate) async fn watch<T, S: Server>(
    servers: &[S],
    first_term: u64,
    load: impl Future<Output = T>,
) -> (T, Vec<Election>) {
    let begun = Instant::now();
    let elections = RefCell::new(Vec::<Election>::new());
    let look = async |server: &S| {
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
            look(server).await;
            sleep(LOOK_EVERY).await;
        }
    };
    let outcome = tokio::select! {
        // The load comes last, because it may use up the task's budget.
        biased;
        _ = join_all(servers.iter().map(&follow)), if !servers.is_empty() => unreachable!("no server's loop ends"),
        outcome = load => outcome,
    };
    drop(timeout(LAST_ANSWER_WITHIN, join_all(servers.iter().map(&look))).await);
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
