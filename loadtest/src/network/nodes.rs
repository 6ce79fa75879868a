//! Simulated nodes: each reports an endpoint, and watches on a connection of its own.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use berth_client::Client;
use berth_proto::v1::{
    NetworkUpdate, NodeEndpoint, OpenSessionRequest, RenewSessionRequest, WatchNetworkRequest,
};
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use prost::bytes::Bytes;
use tokio::sync::{Semaphore, oneshot};

use super::changes::Moment;
use super::identities::Identities;
use crate::Error;
use crate::setup::{self, Prepared};

/// 198.18.0.0/15 is reserved for benchmarks. Nothing is sent there.
const FIRST_ENDPOINT: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const VXLAN_PORT: u32 = 4789;
/// Nodes that connect, or read a snapshot, at the same time. It bounds this process's memory.
const TOGETHER: usize = 64;
/// Longer than a heartbeat of the stream, and than all snapshots of a run that goes well.
const PATIENCE: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A node's name, and a client that has no connection yet.
pub(super) type Node = (String, Client);

/// The nodes' streams, read on a thread of their own until this is dropped.
pub(super) struct Watchers {
    seen: Arc<Mutex<Seen>>,
    _alive: oneshot::Sender<()>,
}

#[derive(Default)]
pub(super) struct Seen {
    /// Each node's synced updates.
    pub arrivals: Vec<Vec<Moment>>,
    /// How many addresses the first node knows; it alone applies the locations.
    pub located: Option<u64>,
    pub resumed: u64,
    failure: Option<Error>,
}

/// The first fields of a `NetworkUpdate`. Thousands of nodes share this machine with the servers, so they skip the rest.
#[derive(Message)]
struct Head {
    #[prost(string, tag = "1")]
    origin: String,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(bool, tag = "4")]
    synced: bool,
}

/// Lets every node report its endpoint. Returns a client of each for ADD and DEL, and another for its watch, as an agent has.
pub(super) async fn join(
    prepared: &Prepared,
    identities: &Identities,
) -> Result<(Vec<Client>, Vec<Node>), Error> {
    let one = async |(node, number): (&setup::Node, u32)| {
        let options =
            identities.options(std::slice::from_ref(&prepared.leader), "node", &node.name)?;
        let client = || Client::new(options.clone()).map(|client| client.within(PATIENCE));
        let joined = async {
            // This connection is closed again, so that only the watches are open while ADDs are counted.
            report_endpoint(&client()?, &node.name, number).await?;
            Ok((client()?, (node.name.clone(), client()?)))
        };
        joined.await.map_err(|source| {
            setup::failed(format!("connect the simulated node {}", node.name), source)
        })
    };
    let joined = stream::iter(prepared.nodes.iter().zip(0..)).map(one);
    joined.buffered(TOGETHER).try_collect().await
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
    /// Returns when every node has its snapshot.
    pub async fn start(nodes: Vec<Node>) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let arrivals = vec![Vec::new(); nodes.len()];
        let seen = Arc::new(Mutex::new(Seen {
            arrivals,
            ..Seen::default()
        }));
        let turns = Arc::new(Semaphore::new(TOGETHER));
        for (place, node) in nodes.into_iter().enumerate() {
            let (seen, turns) = (Arc::clone(&seen), Arc::clone(&turns));
            runtime.spawn(async move {
                let source = watch(&node, place, &seen, &turns).await;
                lock(&seen).failure = Some(setup::failed(
                    format!("open the watch of the simulated node {}", node.0),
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

    /// What the nodes have seen, once all have this revision.
    pub async fn until(self, revision: u64) -> Result<Seen, Error> {
        self.wait_for(revision).await?;
        let seen = lock(&self.seen);
        Ok(Seen {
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
            if begun.elapsed() > PATIENCE {
                let reason = format!(
                    "{behind} nodes did not receive revision {revision} in time; check the servers' logs"
                );
                return Err(Error::Unreachable {
                    endpoints: "the servers' watch streams".into(),
                    reason,
                });
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Watches and resumes, until no server gives a stream.
async fn watch(
    (node, client): &Node,
    place: usize,
    seen: &Mutex<Seen>,
    turns: &Semaphore,
) -> berth_client::Error {
    let mut request = WatchNetworkRequest {
        node: node.clone(),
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
                lock(seen).located = Some(located.len() as u64);
            }
            if head.synced {
                lock(seen).arrivals[place].push((head.revision, Instant::now()));
                (request.origin, request.revision) = (head.origin, head.revision);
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
