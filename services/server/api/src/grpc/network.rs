//! Implements the streams `Network.Watch` and `Services.Watch` directly on HTTP/2. With tonic, each
//! update would be encoded again for every watcher.

use super::allocator::require_own_node;
use super::decode::name;
use super::principal::Caller;
use super::protocol::CallProtocol;
use berth_client::http2::send_data;
use berth_domain::id::{NodeName, Revision};
use berth_proto::v1::{WatchNetworkRequest, WatchServicesRequest};
use berthd_replica::failure::Failure;
use berthd_watch::network::{self, Network};
use berthd_watch::services::{self, Services};
use bytes::Bytes;
use h2::{Reason, SendStream};
use std::future::poll_fn;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The gRPC path of the stream that tells each node on which node every pod address is.
pub const WATCH: &str = "/berth.v1.Network/Watch";
/// The gRPC path of the stream from which nodes learn about Kubernetes Services.
pub const WATCH_SERVICES: &str = "/berth.v1.Services/Watch";

/// A stream is cancelled if its client accepts no data for this long. This frees the messages that
/// the server has buffered for it.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Tells a node's watch stream that its connection is about to close. The stream must then end,
/// because an open stream keeps the connection from closing.
///
/// This receiver is stored in the request's extensions. The signal is given by dropping its sender.
#[derive(Clone)]
pub struct Closing(pub watch::Receiver<()>);

impl Closing {
    /// Takes the signal out of the extensions of a watch request that tonic handles.
    pub fn of<T>(request: &mut tonic::Request<T>) -> Result<Self, tonic::Status> {
        let closing = request.extensions_mut().remove();
        closing.ok_or_else(|| {
            tonic::Status::unimplemented("nodes can watch only over gRPC, not through the HTTP API")
        })
    }

    /// Waits until the connection is about to close, and returns the error with which the stream
    /// should end.
    pub async fn closed(&mut self) -> Failure {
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

/// Validates a `Network.Watch` request, and starts the watch. A node may only watch under its own
/// name.
pub(super) async fn begin(
    network: &Network,
    caller: &Caller,
    request: WatchNetworkRequest,
) -> Result<Watcher, Failure> {
    let node = name("node", &request.node, NodeName::parse_lenient)?;
    require_own_node(caller, &node)?;
    network
        .watch(node, request.origin, Revision(request.revision))
        .await
        .map(Watcher::Network)
}

/// Validates a `Services.Watch` request, and starts the watch. A node may only watch under its own
/// name.
pub(super) async fn begin_services(
    services: &Services,
    caller: &Caller,
    request: WatchServicesRequest,
) -> Result<Watcher, Failure> {
    let node = name("node", &request.node, NodeName::parse_lenient)?;
    require_own_node(caller, &node)?;
    services.watch(node).await.map(Watcher::Services)
}

/// Sends the watcher's updates to the client until the client disconnects. If this replica has to
/// end the stream first, it sends the reason as the gRPC status.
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

/// Sends updates until the watcher fails, and returns that failure. Returns `None` if the client
/// has disconnected or stopped reading.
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
