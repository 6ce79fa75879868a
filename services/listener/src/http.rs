//! Serves HTTP/1.1 and HTTP/2 for health probes, metrics scrapes and the console.
//!
//! A single timer protects against all kinds of slow clients. It runs whenever the server is
//! waiting for the client to send a request, to finish the request's headers, or to read a
//! response.

use crate::{Acceptor, Connection, Credential, Listener};
use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use berth_client::PeerCertificate;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tower::Service;

/// How long a new client may take to send the complete headers of its first request, counted from
/// when it connects.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server waits for a client before it closes the connection. It is longer than
/// Prometheus's default scrape interval of one minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The maximum size of a request's headers. It is large because browsers also send the cookies of
/// every other service on localhost.
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// The maximum number of concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 100;

/// Describes the connection that an HTTP request arrived on. It is stored in the extensions of
/// every request.
#[derive(Clone, Debug)]
pub struct ConnectInfo {
    /// The local address that the client connected to.
    pub local: SocketAddr,
    /// The client's certificate. `None` if the connection does not use TLS, or needs no client
    /// certificate.
    pub peer: Option<Arc<PeerCertificate>>,
}

/// A guard that marks the server as busy with a request. While one exists, the client is waiting
/// for the server, so the idle timeout does not apply.
struct BusyGuard(watch::Sender<usize>);

/// A response body that tells the idle timer who is being waited for. While the next chunk is not
/// ready, the server counts as busy. While the client has yet to read a chunk, the connection
/// counts as idle.
struct TrackedBody {
    body: Body,
    work: watch::Sender<usize>,
    working: Option<BusyGuard>,
}

/// Serves HTTP on the listener until `shutdown` completes and all requests in progress are
/// answered. If `acceptor` is given, it enables TLS and decides which clients are accepted.
pub async fn serve_http(
    listener: Listener,
    acceptor: Option<Acceptor>,
    router: Router,
    shutdown: impl Future<Output = ()> + Send,
) {
    serve_boxed(listener, acceptor, router, Box::pin(shutdown)).await;
}

type Task<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Implements `serve_http`. It is neither generic nor `async`, so that hyper's server is compiled
/// once in this crate instead of again in each program.
#[inline(never)]
fn serve_boxed(
    listener: Listener,
    acceptor: Option<Acceptor>,
    router: Router,
    shutdown: Task<'_>,
) -> Task<'_> {
    let handle = move |connection| serve_connection(connection, router.clone());
    Box::pin(listener.serve(acceptor.map(Acceptor::with_http1), shutdown, handle))
}

async fn serve_connection(connection: Connection, router: Router) {
    let Connection {
        socket,
        slot,
        credential,
        local,
        mut closing,
        ..
    } = connection;
    let peer = credential.as_ref().map(|own| Arc::clone(&own.certificate));
    if peer.is_some() {
        slot.keep();
    }
    let info = ConnectInfo { local, peer };
    let (work, working) = watch::channel(0);
    let service = service_fn(move |request| {
        slot.touch();
        answer(
            router.clone(),
            request,
            info.clone(),
            BusyGuard::begin(&work),
        )
    });
    let builder = builder();
    let mut served = pin!(builder.serve_connection(TokioIo::new(socket), service));
    let served = async {
        tokio::select! {
            _ = served.as_mut() => return,
            _ = closing.changed() => served.as_mut().graceful_shutdown(),
        }
        drop(served.await);
    };
    tokio::select! {
        biased;
        () = Credential::until_invalid(credential.as_ref()) => {}
        () = served => {}
        () = until_idle(working) => {}
    }
}

fn builder() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(HEADER_BYTES_MAX as usize);
    builder
        .http2()
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX);
    builder
}

async fn answer(
    mut router: Router,
    mut request: Request<Incoming>,
    info: ConnectInfo,
    working: BusyGuard,
) -> Result<Response<TrackedBody>, &'static str> {
    if info.peer.as_ref().is_some_and(|peer| peer.is_expired()) {
        return Err("the caller's certificate has expired");
    }
    request.extensions_mut().insert(info);
    // The router can be called without polling it for readiness, because it is always ready.
    let Ok(response) = router.call(request).await;
    Ok(response.map(|body| TrackedBody {
        body,
        work: working.0.clone(),
        working: None,
    }))
}

/// Returns once the server has waited too long for the client, so that the connection should be
/// closed.
async fn until_idle(mut working: watch::Receiver<usize>) {
    let mut limit = FIRST_REQUEST_TIMEOUT;
    while let Ok(Ok(())) = timeout(limit, working.changed()).await {
        limit = match *working.borrow_and_update() {
            0 => IDLE_TIMEOUT,
            _ => Duration::MAX,
        };
    }
}

impl BusyGuard {
    fn begin(work: &watch::Sender<usize>) -> Self {
        work.send_modify(|count| *count += 1);
        Self(work.clone())
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.working.is_none() {
            self.working = Some(BusyGuard::begin(&self.work));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.working = None;
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;
