//! Flows on the leader. It keeps none: it asks the agents over the streams that they have opened, and names what they answer.

pub mod callers;
pub mod gaps;
pub mod holders;
pub mod summary;
#[cfg(test)]
mod tests;

use berth_domain::address::from_octets;
use berth_proto::v1::{FlowAnswer, FlowGap, FlowQuery, FlowRecord, FlowStage};
use berthd_leader::Reads;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

/// How far a node's clock may differ from the leader's.
pub const CLOCKS_DIFFER_MS: u64 = 2_000;
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// A query waits a little for an agent whose stream has ended this recently, because it is probably restarting.
const RESTARTS_WITHIN: Duration = Duration::from_secs(30);
const RESTART_PATIENCE: Duration = Duration::from_secs(3);
const QUEUED_QUERIES_MAX: usize = 8;
const PROTOCOL_LETTERS_MAX: usize = 16;

/// The agents that record flows. One per process; clones share it.
#[derive(Clone)]
pub struct Agents {
    reads: Reads,
    /// Each node's latest stream, by its name in small letters.
    streams: watch::Sender<HashMap<String, Stream>>,
    last_id: Arc<AtomicU64>,
}

#[derive(Clone)]
struct Stream {
    queries: mpsc::Sender<FlowQuery>,
    /// The queries that wait for an answer, by their ids.
    waiting: Arc<Mutex<HashMap<u64, oneshot::Sender<FlowAnswer>>>>,
    ended_at: Option<Instant>,
}

/// One agent's stream of queries.
pub struct Watcher {
    agents: Agents,
    node: String,
    queries: mpsc::Receiver<FlowQuery>,
}

/// What one node has answered.
#[derive(Debug, Default)]
pub struct NodeFlows {
    pub node: String,
    pub records: Vec<Record>,
    /// What the node's answer lacks. These gaps have no messages yet.
    pub gaps: Vec<FlowGap>,
}

/// A [`FlowRecord`] that has been checked.
#[derive(Clone, Debug)]
pub struct Record {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub seen_as: Option<IpAddr>,
    pub protocol: String,
    pub port: u32,
    pub stage: FlowStage,
    pub calls: u64,
    pub first_wall_ms: u64,
    pub last_wall_ms: u64,
    pub selector: usize,
}

impl Agents {
    pub fn new(reads: Reads) -> Self {
        Self {
            reads,
            streams: watch::Sender::default(),
            last_id: Arc::default(),
        }
    }

    /// Begins a node's stream, which replaces any earlier one.
    pub fn watch(&self, node: &str) -> Result<Watcher, Failure> {
        if !self.reads.role().leads() {
            return Err(self.reads.not_leader());
        }
        let node = node.to_ascii_lowercase();
        let (sender, queries) = mpsc::channel(QUEUED_QUERIES_MAX);
        let stream = Stream {
            queries: sender,
            waiting: Arc::default(),
            ended_at: None,
        };
        self.streams
            .send_modify(|all| drop(all.insert(node.clone(), stream)));
        Ok(Watcher {
            agents: self.clone(),
            node,
            queries,
        })
    }

    /// Hands an answer to its query, if that still waits for this very node.
    pub async fn answered(&self, node: &str, answer: FlowAnswer) {
        if let Some(stream) = self.stream(&node.to_ascii_lowercase())
            && let Some(waiting) = stream.waiting.lock().await.remove(&answer.id)
        {
            drop(waiting.send(answer));
        }
    }

    /// A node that does not answer is a gap over the query's whole period.
    pub async fn ask(&self, node: &str, query: &FlowQuery) -> NodeFlows {
        let asked_ms = now_wall_ms();
        let answer = timeout(
            ANSWER_WITHIN,
            self.exchange(&node.to_ascii_lowercase(), query),
        )
        .await;
        let possible = asked_ms.saturating_sub(CLOCKS_DIFFER_MS)..=now_wall_ms() + CLOCKS_DIFFER_MS;
        let mut flows = match answer.ok().flatten() {
            None => NodeFlows {
                gaps: vec![gaps::whole(gaps::NO_ANSWER, query)],
                ..NodeFlows::default()
            },
            Some(answer) => {
                let is_on_time = possible.contains(&answer.now_wall_ms);
                let mut flows = checked(answer, query);
                flows
                    .gaps
                    .extend((!is_on_time).then(|| gaps::whole(gaps::CLOCK, query)));
                flows
            }
        };
        node.clone_into(&mut flows.node);
        for gap in &mut flows.gaps {
            gap.nodes = vec![node.to_owned()];
        }
        flows
    }

    async fn exchange(&self, node: &str, query: &FlowQuery) -> Option<FlowAnswer> {
        if let Some(ended_at) = self.stream(node)?.ended_at {
            if ended_at.elapsed() > RESTARTS_WITHIN {
                return None;
            }
            let mut streams = self.streams.subscribe();
            let is_back =
                streams.wait_for(|all| all.get(node).is_some_and(|one| one.ended_at.is_none()));
            drop(timeout(RESTART_PATIENCE, is_back).await.ok()?);
        }
        let stream = self.stream(node)?;
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        let mut waiting = stream.waiting.lock().await;
        waiting.retain(|_, other| !other.is_closed());
        waiting.insert(id, sender);
        drop(waiting);
        stream
            .queries
            .send(FlowQuery {
                id,
                ..query.clone()
            })
            .await
            .ok()?;
        tokio::select! {
            biased;
            answer = answer => answer.ok(),
            () = stream.queries.closed() => None,
        }
    }

    fn stream(&self, node: &str) -> Option<Stream> {
        self.streams.borrow().get(node).cloned()
    }
}

impl Watcher {
    /// Waits for the next query. Fails when this replica stops leading.
    pub async fn next(&mut self) -> Result<FlowQuery, Failure> {
        tokio::select! {
            failure = self.agents.reads.deposed() => Err(failure),
            query = self.queries.recv() => query.ok_or_else(|| Failure::Unavailable {
                reason: "a newer stream of this node has replaced this one".into(),
            }),
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.queries.close();
        self.agents.streams.send_modify(|all| {
            if let Some(stream) = all
                .get_mut(&self.node)
                .filter(|one| one.queries.is_closed())
            {
                stream.ended_at.get_or_insert_with(Instant::now);
            }
        });
    }
}

/// A node's texts end up on terminals, so only plain ones pass.
fn checked(answer: FlowAnswer, query: &FlowQuery) -> NodeFlows {
    let record = |record: FlowRecord| {
        let last_wall_ms = answer.now_wall_ms.saturating_sub(record.age_ms);
        let letters = record.protocol.chars().filter(char::is_ascii_alphanumeric);
        Some(Record {
            source: from_octets(&record.source)?,
            destination: from_octets(&record.destination)?,
            seen_as: from_octets(&record.seen_as),
            protocol: letters.take(PROTOCOL_LETTERS_MAX).collect(),
            port: record.port,
            stage: record.stage(),
            calls: record.calls,
            first_wall_ms: last_wall_ms.saturating_sub(record.span_ms),
            last_wall_ms,
            selector: record.selector as usize,
        })
    };
    NodeFlows {
        node: String::new(),
        records: answer
            .records
            .into_iter()
            .take(query.limit as usize)
            .filter_map(record)
            .collect(),
        gaps: gaps::checked(answer.gaps),
    }
}
