//! Serves the HTTP/2 connections of a gRPC listener. It applies their limits, identifies the
//! callers, and closes the connections gracefully.

use super::local_users;
use berth_client::PeerCertificate;
use berth_client::http2::Socket;
use berth_listener::{Acceptor, Connection, Credential, Listener, Slot};
use berthd_api::grpc::entry::Entry;
use berthd_api::grpc::limits::{
    HANDSHAKE_TIMEOUT, HEADER_BYTES_MAX, IDLE_TIMEOUT, RESET_STREAMS_MAX,
};
use berthd_api::grpc::network::{Closing, WATCH, WATCH_SERVICES};
use berthd_api::grpc::principal::Caller;
use berthd_api::grpc::{WATCH_FLOWS, WATCH_POLICIES};
use futures::FutureExt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

/// The gRPC methods for the long-lived streams that nodes' agents open.
const WATCHES: [&str; 4] = [WATCH, WATCH_POLICIES, WATCH_SERVICES, WATCH_FLOWS];

/// The HTTP/2 flow-control window: how much data a client may send ahead, both on one stream and on
/// the whole connection.
const WINDOW_BYTES: u32 = 1 << 20;

/// The largest HTTP/2 frame accepted. A typical raft entry fits into one frame, which matters
/// because the sender makes a system call per frame.
const FRAME_BYTES: u32 = 128 << 10;

/// The connection limits that differ between the client port and the peer port.
#[derive(Clone, Copy)]
pub struct Limits {
    pub streams: u32,
    pub keepalive_interval: Duration,
    pub keepalive_timeout: Duration,
    /// The maximum age of a connection. After that, the server closes it gracefully, so that the
    /// client reconnects.
    pub age: Duration,
}

/// The state for serving the calls on one connection.
struct Server {
    entry: Arc<Entry>,
    limits: Limits,
    closing: watch::Receiver<()>,
    /// The authenticated caller, or the reason why its certificate names no valid identity.
    caller: Result<Caller, String>,
    certificate: Option<Arc<PeerCertificate>>,
    slot: Slot,
    /// A channel for moving the connection to another Tokio runtime. The connection's first call
    /// decides whether it moves, and takes this value.
    move_to: Option<oneshot::Sender<Handle>>,
}

/// Accepts and serves connections until `shutdown` completes and the calls in progress have been
/// answered.
pub async fn serve(
    listener: Listener,
    acceptor: Option<Acceptor>,
    limits: Limits,
    entry: Entry,
    shutdown: impl Future<Output = ()>,
) {
    let entry = Arc::new(entry);
    let handle = move |connection| serve_connection(connection, Arc::clone(&entry), limits);
    listener.serve(acceptor, shutdown, handle).await;
}

/// Serves one connection until it closes or its certificate becomes invalid.
///
/// If the first call opens a node's watch stream, the connection moves to the thread that serves
/// watches. That thread then also does the connection's HTTP/2 framing, encryption and writes.
async fn serve_connection(connection: Connection, entry: Arc<Entry>, limits: Limits) {
    let credential = connection.credential;
    let socket = connection.socket;
    let certificate = credential.as_ref().map(|own| Arc::clone(&own.certificate));
    let (move_to, moved) = oneshot::channel();
    let caller = match &certificate {
        Some(peer) => Caller::from_peer(peer).map_err(|error| error.to_string()),
        None if local_users::may_change(connection.remote, connection.local).await => {
            Ok(entry.without_certificate.clone())
        }
        None => Ok(Caller::anonymous()),
    };
    let address = Some(connection.remote.ip());
    let server = Server {
        caller: caller.map(|caller| Caller { address, ..caller }),
        certificate,
        entry,
        limits,
        closing: connection.closing,
        slot: connection.slot,
        move_to: Some(move_to),
    };
    let mut run = Box::pin(async move {
        // Check the certificate first on every poll. Otherwise a client with a revoked certificate
        // could keep its connection open by sending a flood of calls.
        tokio::select! {
            biased;
            () = Credential::until_invalid(credential.as_ref()) => {}
            ended = server.run(socket) => if let Err(error) = ended {
                debug!(%error, "a connection broke");
            },
        }
    });
    tokio::select! {
        biased;
        Ok(runtime) = moved => drop(runtime.spawn(run)),
        () = &mut run => {}
    }
}

impl Server {
    async fn run(mut self, socket: impl AsyncRead + AsyncWrite + Unpin) -> Result<(), h2::Error> {
        let limits = self.limits;
        let mut closing = self.closing.clone();
        let (socket, heard) = Socket::new(socket);
        let mut closing = pin!(timeout(limits.age, closing.changed()).fuse());
        let handshake = timeout(HANDSHAKE_TIMEOUT, limits.builder().handshake(socket));
        let mut connection = tokio::select! {
            made = handshake => made.map_err(|_| h2::Reason::SETTINGS_TIMEOUT)??,
            _ = &mut closing => return Ok(()),
        };
        let gone = heard.wait_until_dead(
            connection.ping_pong(),
            limits.keepalive_interval,
            limits.keepalive_timeout,
        );
        let mut gone = pin!(gone);
        let (open, is_open) = watch::channel(());
        let mut open = Some(open);
        // Record activity in the flag `was_used`. That is cheaper than resetting the idle timer on
        // every call.
        let mut idle = pin!(sleep(IDLE_TIMEOUT));
        let mut was_used = false;
        loop {
            let call = tokio::select! {
                biased;
                _ = &mut closing => {
                    connection.graceful_shutdown();
                    drop(open.take());
                    continue;
                }
                call = connection.accept() => call.transpose()?,
                () = &mut gone => None,
                () = &mut idle => {
                    idle.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
                    if std::mem::take(&mut was_used) || connection.has_streams() {
                        continue;
                    }
                    // Close an idle connection gracefully first, so that a call that is already on
                    // its way is still served. If the connection is still idle at the next timeout,
                    // drop it.
                    connection.graceful_shutdown();
                    match open.take() {
                        Some(_) => continue,
                        None => None,
                    }
                }
            };
            // Close the connection if its certificate has expired. The caller then learns the
            // reason from its next TLS handshake.
            let is_valid = || {
                !self
                    .certificate
                    .as_ref()
                    .is_some_and(|own| own.is_expired())
            };
            let Some((mut request, respond)) = call.filter(|_| is_valid()) else {
                return Ok(());
            };
            was_used = true;
            if let Some(move_to) = self.move_to.take() {
                self.first_call(request.uri().path(), move_to);
            }
            if WATCHES.contains(&request.uri().path()) {
                request.extensions_mut().insert(Closing(is_open.clone()));
            }
            self.entry.serve(&self.caller, request, respond);
        }
    }

    fn first_call(&self, method: &str, move_to: oneshot::Sender<Handle>) {
        let Ok(caller) = &self.caller else {
            return;
        };
        self.slot.keep();
        self.entry.first_call(caller, method);
        if let Some(network) = self
            .entry
            .network
            .as_ref()
            .filter(|_| WATCHES.contains(&method))
        {
            drop(move_to.send(network.runtime().clone()));
        }
    }
}

impl Limits {
    fn builder(&self) -> h2::server::Builder {
        let mut builder = h2::server::Builder::new();
        builder
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .max_concurrent_streams(self.streams)
            .max_header_list_size(HEADER_BYTES_MAX)
            .max_pending_accept_reset_streams(RESET_STREAMS_MAX)
            .max_local_error_reset_streams(Some(RESET_STREAMS_MAX));
        builder
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_listener::Port;
    use berthd_api::grpc::Calls;
    use std::future::pending;

    /// Whether a connection that answers pings is still open after a simulated hour, with or without a call under way.
    async fn lasts(has_call: bool) -> bool {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), Port::Peers);
        let listener = listener.await.expect("a port");
        let socket = tokio::net::TcpStream::connect(listener.address).await;
        let (called, mut is_called) = watch::channel(false);
        let hang = async move || {
            called.send_replace(true);
            pending::<()>().await;
        };
        let entry = Entry {
            without_certificate: Caller::unnamed_member(),
            calls: Calls::register(&berth_telemetry::Registry::new()),
            routes: axum::Router::new().fallback(hang).into(),
            allocator: None,
            queries: None,
            network: None,
            services: None,
            policies: None,
        };
        let limits = Limits {
            streams: 1,
            keepalive_interval: IDLE_TIMEOUT * 100,
            keepalive_timeout: IDLE_TIMEOUT,
            age: Duration::MAX,
        };
        tokio::spawn(serve(listener, None, limits, entry, pending()));
        let handshake = h2::client::handshake(socket.expect("connected"));
        let (mut sender, connection) = handshake.await.expect("HTTP/2");
        let connection = tokio::spawn(connection);
        let request = http::Request::post("http://berth/berth.peer.v1.Peer/Exchange");
        let request = request.header("content-type", "application/grpc").body(());
        let mut call = Some(sender.send_request(request.expect("a request"), true));
        is_called.changed().await.expect("it arrives");
        call.take_if(|_| !has_call);
        tokio::time::pause();
        let ended = timeout(Duration::from_secs(3_600), connection).await;
        tokio::time::resume();
        ended.is_err()
    }

    /// Promise: a connection without calls is closed, and one with a lasting call is not.
    #[tokio::test]
    async fn an_idle_connection_is_closed() {
        assert_eq!([lasts(false).await, lasts(true).await], [false, true]);
    }
}
