//! Flows on the leader. It keeps none: it asks the agents over the streams that they have opened, and names what they answer.

pub mod callers;
pub mod gaps;
pub mod holders;
pub mod summary;
#[cfg(test)]
mod tests;
mod verdicts;

use berth_domain::address::from_octets;
use berth_proto::v1::{FlowAnswer, FlowGap, FlowQuery, FlowRecord, FlowStage};
use berthd_leader::Reads;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

pub use gaps::CLOCKS_DIFFER_MS;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// An agent stops searching earlier, so that its partial answer still arrives.
const SEARCH_WITHIN_MS: u64 = 8_000;
/// A query waits a little for an agent whose stream has ended this recently, because it is probably restarting.
const RESTARTS_WITHIN: Duration = Duration::from_secs(30);
const RESTART_PATIENCE: Duration = Duration::from_secs(3);
/// Agents store how far their clocks are off, so they hear the leader's time this often.
const TIME_EVERY: Duration = Duration::from_secs(30);
const QUEUED_QUERIES_MAX: usize = 8;
/// No true record begins so long before its query's period. A forged one would tell an exporting node older holders.
pub const RECORD_REACH_MS: u64 = 2 * 3_600_000;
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
    time_due_at: Instant,
}

/// What one node has answered.
#[derive(Debug, Default)]
pub struct NodeFlows {
    pub node: String,
    pub records: Vec<Record>,
    /// What the node's answer lacks. These gaps have no messages yet.
    pub gaps: Vec<FlowGap>,
    /// The beginning of the node's oldest record; 0 = unknown.
    pub oldest_wall_ms: u64,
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
    pub open: u64,
    pub is_coarse: bool,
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
            time_due_at: Instant::now(),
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
        let missing = |cause| NodeFlows {
            gaps: vec![gaps::whole(cause, query)],
            ..NodeFlows::default()
        };
        let mut flows = match answer {
            Err(_) => missing(gaps::TIMEOUT),
            Ok(None) => missing(gaps::NO_ANSWER),
            Ok(Some(answer)) => {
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
        // The id 0 is left to the queries that only tell the time, which older agents answer.
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, answer) = oneshot::channel();
        let mut waiting = stream.waiting.lock().await;
        waiting.retain(|_, other| !other.is_closed());
        waiting.insert(id, sender);
        drop(waiting);
        stream
            .queries
            .send(FlowQuery {
                id,
                timeout_ms: SEARCH_WITHIN_MS,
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
        let query = tokio::select! {
            failure = self.agents.reads.deposed() => return Err(failure),
            () = sleep_until(self.time_due_at) => FlowQuery::default(),
            query = self.queries.recv() => query.ok_or_else(|| Failure::Unavailable {
                reason: "a newer stream of this node has replaced this one".into(),
            })?,
        };
        self.time_due_at = Instant::now() + TIME_EVERY;
        Ok(FlowQuery {
            now_wall_ms: now_wall_ms(),
            ..query
        })
    }
}

impl NodeFlows {
    /// Adds a second answer of the node, without the flows that the first one has.
    pub fn complete(&mut self, mut more: Self) {
        let key = |one: &Record| {
            (
                [one.source, one.destination],
                one.seen_as,
                one.port,
                one.stage,
            )
        };
        let known: HashSet<_> = self.records.iter().map(key).collect();
        more.records.retain(|one| !known.contains(&key(one)));
        more.gaps.retain(|gap| !self.gaps.contains(gap));
        self.records.extend(more.records);
        self.gaps.extend(more.gaps);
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
    let starts = query.selectors.iter().map(|one| one.from_wall_ms);
    let earliest_ms = starts.min().unwrap_or(0).saturating_sub(RECORD_REACH_MS);
    let record = |record: FlowRecord| {
        let last_wall_ms = earliest_ms.max(answer.now_wall_ms.saturating_sub(record.age_ms));
        let letters = record.protocol.chars().filter(char::is_ascii_alphanumeric);
        Some(Record {
            source: from_octets(&record.source)?,
            destination: from_octets(&record.destination)?,
            seen_as: from_octets(&record.seen_as),
            protocol: letters.take(PROTOCOL_LETTERS_MAX).collect(),
            port: record.port,
            stage: record.stage(),
            calls: record.calls,
            open: record.open,
            is_coarse: record.is_coarse,
            first_wall_ms: earliest_ms.max(last_wall_ms.saturating_sub(record.span_ms)),
            last_wall_ms,
            selector: record.selector as usize,
        })
    };
    let mut gaps = gaps::checked(answer.gaps);
    gaps.extend((!answer.knows_open).then(|| gaps::whole(gaps::OPEN_UNKNOWN, query)));
    NodeFlows {
        node: String::new(),
        records: answer
            .records
            .into_iter()
            .take(query.limit as usize)
            .filter_map(record)
            .collect(),
        gaps,
        oldest_wall_ms: answer.oldest_wall_ms,
    }
}
