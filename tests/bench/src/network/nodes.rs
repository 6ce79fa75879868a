//! Simulates nodes. Each one reports a tunnel endpoint to the servers, and watches the network
//! state on its own connection.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use berth_client::Client;
use berth_loadtest::Error;
use berth_loadtest::setup::{self, Prepared};
use berth_proto::v1::{
    NetworkUpdate, NodeEndpoint, OpenSessionRequest, RenewSessionRequest, WatchNetworkRequest,
};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use prost::bytes::Bytes;
use tokio::sync::{Semaphore, oneshot};

use super::changes::Moment;
use super::identities::Identities;

/// The tunnel address of the first simulated node. It is in 198.18.0.0/15, which is reserved for
/// benchmarks, and no traffic is sent to it.
const FIRST_ENDPOINT: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const VXLAN_PORT: u32 = 4789;
/// The maximum number of nodes that connect, or download the initial network state, at the same
/// time. This limits the load tester's memory use.
const MAX_CONCURRENT_NODES: usize = 64;
/// The timeout for the simulated nodes' calls, and for all nodes to receive a revision. It is
/// longer than the interval between heartbeats on a watch stream. It is also longer than all nodes
/// normally need to download the initial network state.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How often to check whether all nodes have received a revision.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// A simulated node's name, and a client for its watch that has not connected yet.
pub(super) type Node = (String, Client);

/// The simulated nodes' watch streams. They are read on a separate thread until this value is
/// dropped.
pub(super) struct Watchers {
    seen: Arc<Mutex<Received>>,
    _alive: oneshot::Sender<()>,
}

/// The updates that the simulated nodes have received on their watches.
#[derive(Default)]
pub(super) struct Received {
    /// For each node, the ledger revisions that it has caught up to, each with the time at which
    /// that happened.
    pub arrivals: Vec<Vec<Moment>>,
    /// The number of pod addresses that the first node has received. Only that node decodes the
    /// addresses in the updates.
    pub address_count: Option<u64>,
    pub resumed: u64,
    failure: Option<Error>,
}

/// The first fields of a `NetworkUpdate`. Thousands of simulated nodes share this machine with the
/// servers, so they save CPU time by decoding only these.
#[derive(Message)]
struct Head {
    #[prost(string, tag = "1")]
    origin: String,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(bool, tag = "4")]
    synced: bool,
}

/// Makes every simulated node report its tunnel endpoint. Returns two clients per node, as an agent
/// has: one for ADD and DEL, and one for its watch.
pub(super) async fn join(
    prepared: &Prepared,
    identities: &Identities,
) -> Result<(Vec<Client>, Vec<Node>), Error> {
    let join_node = async |(node, number): (&setup::Node, u32)| {
        let options =
            identities.options(std::slice::from_ref(&prepared.leader), "node", &node.name)?;
        let client = || Client::new(options.clone()).map(|client| client.within(TIMEOUT));
        let joined = async {
            // Use a temporary connection for this, so that only the watches' connections are open
            // while the ADDs are measured.
            report_endpoint(&client()?, &node.name, number).await?;
            Ok((client()?, (node.name.clone(), client()?)))
        };
        joined.await.map_err(|source| {
            setup::failed(format!("connect the simulated node {}", node.name), source)
        })
    };
    let joined = stream::iter(prepared.nodes.iter().zip(0..)).map(join_node);
    joined.buffered(MAX_CONCURRENT_NODES).try_collect().await
}

async fn report_endpoint(
    client: &Client,
    node: &str,
    number: u32,
) -> Result<(), berth_client::Error> {
    let opening = OpenSessionRequest {
        node: node.into(),
        boot_id: setup::BOOT_ID.into(),
        ..Default::default()
    };
    let address = Ipv4Addr::from_bits(FIRST_ENDPOINT.to_bits() + number);
    let renewal = RenewSessionRequest {
        node: node.into(),
        boot_id: setup::BOOT_ID.into(),
        epoch: client.open_session(opening).await?.epoch,
        endpoint: Some(NodeEndpoint {
            addresses: vec![address.to_string()],
            vxlan_port: VXLAN_PORT,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: None,
        }),
        ..Default::default()
    };
    client.renew_session(renewal).await.map(drop)
}

impl Watchers {
    /// Starts a watch for each node, and returns once every node has received the initial network
    /// state.
    pub async fn start(nodes: Vec<Node>) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let arrivals = vec![Vec::new(); nodes.len()];
        let seen = Arc::new(Mutex::new(Received {
            arrivals,
            ..Received::default()
        }));
        let turns = Arc::new(Semaphore::new(MAX_CONCURRENT_NODES));
        for (place, (node, client)) in nodes.into_iter().enumerate() {
            let seen = Arc::clone(&seen);
            let turns = Arc::clone(&turns);
            runtime.spawn(async move {
                let source = watch(&node, &client, place, &seen, &turns).await;
                lock(&seen).failure = Some(setup::failed(
                    format!("open the watch of the simulated node {node}"),
                    source,
                ));
            });
        }
        let (_alive, dropped) = oneshot::channel();
        std::thread::Builder::new()
            .name("nodes".into())
            .spawn(move || drop(runtime.block_on(dropped)))?;
        let watchers = Self { seen, _alive };
        watchers.wait_for(0).await?;
        Ok(watchers)
    }

    /// Waits until all nodes have received `revision`, and returns what they have received.
    pub async fn until(self, revision: u64) -> Result<Received, Error> {
        self.wait_for(revision).await?;
        let seen = lock(&self.seen);
        Ok(Received {
            arrivals: seen.arrivals.clone(),
            failure: None,
            ..*seen
        })
    }

    async fn wait_for(&self, revision: u64) -> Result<(), Error> {
        let begun = Instant::now();
        let lacks = |node: &&Vec<Moment>| node.last().is_none_or(|(has, _)| *has < revision);
        loop {
            let behind = {
                let mut seen = lock(&self.seen);
                seen.failure.take().map_or(Ok(()), Err)?;
                seen.arrivals.iter().filter(lacks).count()
            };
            if behind == 0 {
                return Ok(());
            }
            if begun.elapsed() > TIMEOUT {
                let reason = format!(
                    "{behind} nodes did not receive revision {revision} in time; check the servers' logs"
                );
                return Err(Error::Unreachable {
                    endpoints: "the servers' watch streams".into(),
                    reason,
                });
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

fn lock(seen: &Mutex<Received>) -> MutexGuard<'_, Received> {
    seen.lock()
}

/// Runs one node's watch, and resumes it whenever the stream ends. Returns only when a new stream
/// cannot be opened.
async fn watch(
    node: &str,
    client: &Client,
    place: usize,
    seen: &Mutex<Received>,
    turns: &Semaphore,
) -> berth_client::Error {
    let mut request = WatchNetworkRequest {
        node: node.to_owned(),
        accepts_ipv4_deltas: true,
        ..Default::default()
    };
    let mut located = (place == 0).then(HashSet::new);
    let mut turn = turns.acquire().await.ok();
    loop {
        let path = tonic::codegen::http::uri::PathAndQuery::from_static("/berth.v1.Network/Watch");
        let mut stream = match client
            .forward_stream(path, request.encode_to_vec().into())
            .await
        {
            Ok(stream) => stream,
            Err(error) => return error,
        };
        while let Ok(Some(message)) = stream.message().await {
            let head = Head::decode(message.clone()).unwrap_or_default();
            if let Some(located) = &mut located {
                apply(located, message);
                lock(seen).address_count = Some(located.len() as u64);
            }
            if head.synced {
                lock(seen).arrivals[place].push((head.revision, Instant::now()));
                request.origin = head.origin;
                request.revision = head.revision;
                drop(turn.take());
            }
        }
        lock(seen).resumed += 1;
    }
}

fn apply(located: &mut HashSet<IpAddr>, message: Bytes) {
    let update = NetworkUpdate::decode(message).unwrap_or_default();
    if update.begins_snapshot {
        located.clear();
    }
    for at in &update.locations {
        for address in at.addresses() {
            match at.node {
                0 => located.remove(&address),
                _ => located.insert(address),
            };
        }
    }
}
