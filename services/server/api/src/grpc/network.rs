//! `Network.Watch` and `Services.Watch`, directly on HTTP/2: tonic would encode each update again for every watcher.

use super::allocator::own_node;
use super::decode::name;
use super::principal::Caller;
use super::protocol::CallProtocol;
use berth_client::http2::send_data;
use berth_domain::id::{NodeName, Revision};
use berth_proto::v1::{WatchNetworkRequest, WatchServicesRequest};
use berthd_replica::failure::Failure;
use berthd_watch::network::{self, Encoding, Network};
use berthd_watch::services::{self, Services};
use bytes::Bytes;
use h2::{Reason, SendStream};
use std::future::poll_fn;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The method's path.
pub const WATCH: &str = "/berth.v1.Network/Watch";
/// The method's path.
pub const WATCH_SERVICES: &str = "/berth.v1.Services/Watch";

/// A caller that takes nothing for this long loses its stream, and with it the messages that the server keeps for it.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// In the extensions of a node's watch. Its sender is dropped when the connection is to close, which it cannot while a stream
/// is open.
#[derive(Clone)]
pub struct Closing(pub watch::Receiver<()>);

impl Closing {
    /// Takes it from a watch that tonic serves.
    pub(super) fn of<T>(request: &mut tonic::Request<T>) -> Result<Self, tonic::Status> {
        let closing = request.extensions_mut().remove();
        closing.ok_or_else(|| {
            tonic::Status::unimplemented("nodes can watch only over gRPC, not through the HTTP API")
        })
    }

    /// Waits until the connection is to close, and returns what ends the stream.
    pub(super) async fn closed(&mut self) -> Failure {
        drop(self.0.changed().await);
        Failure::Unavailable {
            reason: "the server is closing this connection; reconnect and restart the watch".into(),
        }
    }
}

pub(super) enum Watcher {
    Network(network::Watcher),
    Services(services::Watcher),
}

impl Watcher {
    async fn next(&mut self) -> Result<Vec<Bytes>, Failure> {
        match self {
            Self::Network(watcher) => watcher.next().await,
            Self::Services(watcher) => Ok(watcher.next().await),
        }
    }
}

/// Checks the request. A node watches only as itself.
pub(super) async fn begin(
    network: &Network,
    caller: &Caller,
    request: WatchNetworkRequest,
) -> Result<Watcher, Failure> {
    let node = name("node", &request.node, NodeName::said)?;
    own_node(caller, &node)?;
    let encoding = if request.accepts_ipv4_deltas {
        Encoding::Deltas
    } else {
        Encoding::Plain
    };
    network
        .watch(node, request.origin, Revision(request.revision), encoding)
        .await
        .map(Watcher::Network)
}

/// The same for Services.
pub(super) async fn begin_services(
    services: &Services,
    caller: &Caller,
    request: WatchServicesRequest,
) -> Result<Watcher, Failure> {
    let node = name("node", &request.node, NodeName::said)?;
    own_node(caller, &node)?;
    services.watch(node).await.map(Watcher::Services)
}

/// Streams until the caller goes away, or this replica ends the stream with the reason.
pub(super) async fn stream(
    network: &Network,
    mut watcher: Watcher,
    Closing(mut closing): Closing,
    protocol: CallProtocol,
    mut stream: SendStream<Bytes>,
) -> Option<()> {
    let failure = tokio::select! {
        failure = send(&mut watcher, &mut stream) => failure?,
        failure = network.deposed() => failure,
        _ = closing.changed() => Failure::Unavailable {
            reason: "the server is closing this connection; reconnect and restart the watch".into(),
        },
        status = protocol.expired() => return protocol.end(&mut stream, status),
    };
    protocol.end(&mut stream, failure.into())
}

/// None if nobody is there to hear why it ended.
async fn send(watcher: &mut Watcher, stream: &mut SendStream<Bytes>) -> Option<Failure> {
    loop {
        let messages = tokio::select! {
            biased;
            _ = poll_fn(|context| stream.poll_reset(context)) => return None,
            messages = watcher.next() => messages,
        };
        let messages = match messages {
            Ok(messages) => messages,
            Err(failure) => return Some(failure),
        };
        for message in messages {
            let sent = timeout(SEND_TIMEOUT, send_data(stream, message)).await;
            if !matches!(sent, Ok(Ok(()))) {
                stream.send_reset(Reason::CANCEL);
                return None;
            }
        }
    }
}
