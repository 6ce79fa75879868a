//! Queries flows (recorded connections) on the leader. The leader stores no flows itself. It sends
//! queries to the agents over streams that they have opened, and adds pod names to their replies.

pub mod callers;
pub mod gaps;
pub mod holders;
pub mod summary;
#[cfg(test)]
mod tests;
mod verdicts;

use berth_domain::address::from_octets;
use berth_proto::v1::{FlowAnswer, FlowGap, FlowGapCause, FlowQuery, FlowRecord, FlowStage};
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

pub use berth_proto::flow_gap::CLOCKS_DIFFER_MS;

/// How long to wait for an agent's reply to a flow query.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The time limit for an agent's search of its flow records. It is shorter than `ANSWER_WITHIN`, so
/// that a partial result still arrives in time.
const SEARCH_WITHIN_MS: u64 = 8_000;
/// If an agent's stream ended less than this long ago, the agent is probably restarting, so a query
/// waits briefly for it to reconnect.
const RESTARTS_WITHIN: Duration = Duration::from_secs(30);
/// How long a query waits for a restarting agent to reconnect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the leader sends its time on an idle stream. Agents use it to record how far their
/// clocks are off.
const TIME_EVERY: Duration = Duration::from_secs(30);
/// The number of flow queries that can be queued for one agent.
const QUEUED_QUERIES_MAX: usize = 8;
/// No genuine flow record begins more than this long before the queried period, so earlier times in
/// a record are clamped. Without this limit, a node could forge a record with an old time and
/// export it, to learn which pod had an address back then.
pub const RECORD_REACH_MS: u64 = 2 * 3_600_000;
/// The length at which the protocol name in a flow record is truncated.
const PROTOCOL_LETTERS_MAX: usize = 16;

/// The query streams to the agents that record flows. There is one per process, which all clones
/// share.
#[derive(Clone)]
pub struct Agents {
    reads: Reads,
    /// The most recent stream of each node, keyed by the node's name in lower case.
    streams: watch::Sender<HashMap<String, Stream>>,
    last_id: Arc<AtomicU64>,
}

#[derive(Clone)]
struct Stream {
    queries: mpsc::Sender<FlowQuery>,
    /// The queries that are waiting for this agent's reply, keyed by query ID.
    waiting: Arc<Mutex<HashMap<u64, oneshot::Sender<FlowAnswer>>>>,
    ended_at: Option<Instant>,
}

/// The stream over which one agent receives flow queries.
pub struct Watcher {
    agents: Agents,
    node: String,
    queries: mpsc::Receiver<FlowQuery>,
    time_due_at: Instant,
}

/// One node's reply to a flow query.
#[derive(Debug, Default)]
pub struct NodeFlows {
    pub node: String,
    pub records: Vec<Record>,
    /// The periods for which the node's reply may be incomplete. Their messages are filled in
    /// later.
    pub gaps: Vec<FlowGap>,
    /// The start time of the oldest flow record that the node still has, or 0 if unknown.
    pub oldest_wall_ms: u64,
}

/// A [`FlowRecord`] from an agent, after validation and with absolute times.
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

    /// Opens the query stream for a node's agent, replacing any earlier one. Fails on a follower.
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

    /// Passes an agent's reply to the query that is waiting for it. The reply is dropped unless
    /// that query was sent to this same node.
    pub async fn deliver_answer(&self, node: &str, answer: FlowAnswer) {
        if let Some(stream) = self.stream(&node.to_ascii_lowercase())
            && let Some(waiting) = stream.waiting.lock().await.remove(&answer.id)
        {
            drop(waiting.send(answer));
        }
    }

    /// Sends a flow query to a node's agent, and returns its reply. If the agent does not reply,
    /// the result has a gap that covers the query's whole period.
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
            Err(_) => missing(FlowGapCause::Timeout),
            Ok(None) => missing(FlowGapCause::NoAnswer),
            Ok(Some(answer)) => {
                let is_on_time = possible.contains(&answer.now_wall_ms);
                let mut flows = validate_answer(answer, query);
                flows
                    .gaps
                    .extend((!is_on_time).then(|| gaps::whole(FlowGapCause::Clock, query)));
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
            let is_back = streams.wait_for(|all| {
                all.get(node)
                    .is_some_and(|stream| stream.ended_at.is_none())
            });
            drop(timeout(RECONNECT_TIMEOUT, is_back).await.ok()?);
        }
        let stream = self.stream(node)?;
        // Start the IDs at 1. The ID 0 is used for the queries that only carry the leader's time.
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
    /// Waits for the next query to send to the agent. Fails when this replica is no longer the
    /// leader.
    pub async fn next(&mut self) -> Result<FlowQuery, Failure> {
        let query = tokio::select! {
            failure = self.agents.reads.wait_until_not_leader() => return Err(failure),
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
    /// Merges a second reply from the same node into this one, skipping the flows and gaps that are
    /// already present.
    pub fn merge(&mut self, mut more: Self) {
        let key = |record: &Record| {
            (
                [record.source, record.destination],
                record.seen_as,
                record.port,
                record.stage,
            )
        };
        let known: HashSet<_> = self.records.iter().map(key).collect();
        more.records.retain(|record| !known.contains(&key(record)));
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
                .filter(|latest| latest.queries.is_closed())
            {
                stream.ended_at.get_or_insert_with(Instant::now);
            }
        });
    }
}

/// Validates an agent's reply, and converts its relative times to absolute ones. Special characters
/// are removed from its texts, because they will be shown on terminals.
fn validate_answer(answer: FlowAnswer, query: &FlowQuery) -> NodeFlows {
    let starts = query.selectors.iter().map(|selector| selector.from_wall_ms);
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
    let gaps = gaps::validate(answer.gaps);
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
