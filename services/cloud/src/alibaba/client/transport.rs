//! An HTTP/1.1 client with a connection pool. When a request fails, the client always reports
//! whether it may have been sent. A request that may have been sent is never resent.
//!
//! There are two reasons for not using a library's connection pool:
//! - The caller must be able to cancel a request after the connection is established.
//! - The caller must be able to tell a request that was never sent from one that got no response.

use super::endpoints::Endpoint;
use super::proxy::Proxy;
use crate::alibaba::decode::Answer;
use crate::call::Action;
use crate::error::{Cause, Error};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

/// The timeout for establishing a connection, including the DNS lookup and the TCP and TLS
/// handshakes.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// The timeout from sending a request to receiving the last byte of its response. Some actions get
/// longer; see [`answer_limit`].
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(20);
/// The longest time for which an idle connection is reused. After that, the server may have closed
/// it.
const IDLE_LIMIT: Duration = Duration::from_secs(10);
/// The maximum number of idle connections per server. The rate limiter allows only a few concurrent
/// calls anyway.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// The maximum size of a response body, in bytes. The largest real response is about 8 MB, for 500
/// ENIs with 50 addresses of each IP family.
const BODY_MAX: usize = 16 << 20;

/// An HTTP request. Its body is empty, except in the request that carries an OIDC token.
pub(super) type Outgoing = Request<Full<Bytes>>;

/// Sends HTTP requests, and keeps idle connections for reuse.
pub(super) struct Transport {
    tls: TlsConnector,
    proxy: Option<Proxy>,
    idle: Mutex<BTreeMap<Endpoint, Vec<IdleConnection>>>,
}

struct IdleConnection {
    connection: SendRequest<Full<Bytes>>,
    since: Instant,
}

/// The reason why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// No byte of the request was sent.
    NotSent(String),
    /// The request may have reached the server.
    Unknown(String),
}

// === impl Failure ===

impl Failure {
    /// Converts the failure of a request for credentials or metadata into the error of the API call
    /// that needed them. That call was never sent, even if this request may have been.
    pub fn before_call(self, action: &'static str) -> Error {
        let (Self::NotSent(why) | Self::Unknown(why)) = self;
        Error::of(action, Cause::NotSent, why)
    }
}

/// Returns how long to wait for an action's response. The API's metadata (`timeout_ms` in
/// aliyun-openapi-meta) allows 32 s to create an ENI, 22 s to assign or unassign addresses, and
/// 17 s to attach, detach or delete. Each limit adds 3 s for the network, because a call that Berth
/// abandons has an unknown outcome, which takes much longer to resolve.
pub(super) fn answer_limit(action: Option<Action>) -> Duration {
    match action {
        Some(Action::CreateNetworkInterface) => Duration::from_secs(35),
        Some(
            Action::AssignPrivateIpAddresses
            | Action::UnassignPrivateIpAddresses
            | Action::AssignIpv6Addresses
            | Action::UnassignIpv6Addresses,
        ) => Duration::from_secs(25),
        _ => ANSWER_LIMIT,
    }
}

// === impl Transport ===

impl Transport {
    /// Creates a transport that trusts the given certificate authorities.
    ///
    /// # Errors
    /// Returns the TLS library's error message if it cannot be configured.
    pub fn new(roots: RootCertStore, proxy: Option<Proxy>) -> Result<Self, String> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            tls: TlsConnector::from(Arc::new(config)),
            proxy,
            idle: Mutex::default(),
        })
    }

    /// Sends a request, and waits for the complete response. `still_wanted` is called once the
    /// connection is ready, and the request is cancelled if it returns false.
    pub async fn send(
        &self,
        endpoint: &Endpoint,
        mut request: Outgoing,
        limit: Duration,
        still_wanted: &(dyn Fn() -> bool + Send + Sync),
    ) -> Result<Answer, Failure> {
        loop {
            let (mut connection, is_new) = self.connection(endpoint).await?;
            if connection.ready().await.is_err() {
                if is_new {
                    return Err(Failure::NotSent(format!(
                        "{endpoint} closed the connection"
                    )));
                }
                continue;
            }
            if !still_wanted() {
                self.keep_idle(endpoint, connection);
                return Err(Failure::NotSent(
                    "Berth cancelled the cloud API call because it is no longer needed; you can ignore this".to_owned(),
                ));
            }
            let exchange = exchange(&mut connection, request);
            match timeout(limit, exchange).await {
                Err(_) => {
                    let seconds = limit.as_secs();
                    return Err(Failure::Unknown(format!("no response within {seconds} s")));
                }
                Ok(Ok(answer)) => {
                    self.keep_idle(endpoint, connection);
                    return Ok(answer);
                }
                Ok(Err((Some(unsent), _))) if !is_new => request = *unsent,
                Ok(Err((Some(_), why))) => return Err(Failure::NotSent(why)),
                Ok(Err((None, why))) => return Err(Failure::Unknown(why)),
            }
        }
    }

    /// Returns an idle or a new connection to the endpoint, and true if it is new.
    async fn connection(
        &self,
        endpoint: &Endpoint,
    ) -> Result<(SendRequest<Full<Bytes>>, bool), Failure> {
        if let Some(connection) = self.take_idle(endpoint) {
            return Ok((connection, false));
        }
        let proxy = self.proxy.as_ref();
        let proxy = proxy.filter(|proxy| proxy.is_used_for(endpoint));
        let not_sent = |why: String| {
            Failure::NotSent(match proxy {
                Some(proxy) => format!(
                    "cannot reach {endpoint} through the proxy {}: {why}; check HTTPS_PROXY, or add the host to NO_PROXY",
                    proxy.endpoint
                ),
                None => format!(
                    "cannot reach {endpoint}: {why}; if this persists, check DNS and the firewall"
                ),
            })
        };
        let connected = timeout(CONNECT_LIMIT, self.connect(endpoint, proxy))
            .await
            .unwrap_or_else(|_| {
                let seconds = CONNECT_LIMIT.as_secs();
                Err(format!("the connection timed out after {seconds} s"))
            });
        Ok((connected.map_err(not_sent)?, true))
    }

    fn take_idle(&self, endpoint: &Endpoint) -> Option<SendRequest<Full<Bytes>>> {
        let mut resting = self.idle.lock();
        let kept = resting.get_mut(endpoint)?;
        kept.retain(|kept| !kept.connection.is_closed() && kept.since.elapsed() < IDLE_LIMIT);
        kept.pop().map(|kept| kept.connection)
    }

    fn keep_idle(&self, endpoint: &Endpoint, connection: SendRequest<Full<Bytes>>) {
        let mut resting = self.idle.lock();
        let kept = resting.entry(endpoint.clone()).or_default();
        if kept.len() < IDLE_CONNECTIONS_MAX && !connection.is_closed() {
            let since = Instant::now();
            kept.push(IdleConnection { connection, since });
        }
    }

    async fn connect(
        &self,
        endpoint: &Endpoint,
        proxy: Option<&Proxy>,
    ) -> Result<SendRequest<Full<Bytes>>, String> {
        let first_hop = proxy.map_or(endpoint, |proxy| &proxy.endpoint);
        let describe = |error: std::io::Error| error.to_string();
        let stream = TcpStream::connect((first_hop.host(), first_hop.port()))
            .await
            .map_err(describe)?;
        stream.set_nodelay(true).map_err(describe)?;
        let mut stream = self.secure(Box::new(stream), first_hop).await?;
        if let Some(proxy) = proxy {
            let tunnel = open_tunnel(stream, proxy, endpoint).await?;
            stream = self.secure(tunnel, endpoint).await?;
        }
        handshake(stream).await
    }

    /// Starts TLS on the stream if the endpoint uses it.
    async fn secure(
        &self,
        stream: Box<dyn Stream>,
        endpoint: &Endpoint,
    ) -> Result<Box<dyn Stream>, String> {
        if !endpoint.is_tls() {
            return Ok(stream);
        }
        let name =
            ServerName::try_from(endpoint.host().to_owned()).map_err(|error| error.to_string())?;
        let secured = self.tls.connect(name, stream).await;
        Ok(Box::new(secured.map_err(|error| error.to_string())?))
    }
}

/// Asks the proxy at the other end of `stream` for a tunnel to the endpoint.
async fn open_tunnel(
    stream: Box<dyn Stream>,
    proxy: &Proxy,
    endpoint: &Endpoint,
) -> Result<Box<dyn Stream>, String> {
    let mut request = Request::connect(endpoint.authority()).header("host", endpoint.authority());
    if let Some(authorization) = &proxy.authorization {
        request = request.header("proxy-authorization", authorization);
    }
    let request = request.body(Full::default());
    let request = request.map_err(|error| error.to_string())?;
    let mut connection = handshake(stream).await?;
    let response = connection.send_request(request).await;
    let response = response.map_err(|error| chain(&error))?;
    if !response.status().is_success() {
        return Err(format!("it returned HTTP status {}", response.status()));
    }
    let tunnel = hyper::upgrade::on(response).await;
    Ok(Box::new(TokioIo::new(
        tunnel.map_err(|error| chain(&error))?,
    )))
}

/// A plain TCP or TLS stream. One boxed type covers both, so that hyper's client code is compiled
/// only once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

async fn handshake(stream: Box<dyn Stream>) -> Result<SendRequest<Full<Bytes>>, String> {
    let shaken = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) = shaken.map_err(|error| error.to_string())?;
    tokio::spawn(async move {
        // Ignore the connection's error here. Any request that is using the connection fails too,
        // and reports the error to its caller.
        let _ = connection.with_upgrades().await;
    });
    Ok(sender)
}

/// Sends the request on this connection, and reads the whole response. On failure, the error
/// includes the request if none of it was sent.
async fn exchange(
    connection: &mut SendRequest<Full<Bytes>>,
    request: Outgoing,
) -> Result<Answer, (Option<Box<Outgoing>>, String)> {
    let sent = connection.try_send_request(request).await;
    let response = sent.map_err(|mut error| {
        let unsent = error.take_message().map(Box::new);
        (unsent, chain(&error.into_error()))
    })?;
    let status = response.status().as_u16();
    match read_body(response.into_body()).await {
        Ok(body) => Ok(Answer { status, body }),
        Err(why) => Err((None, why)),
    }
}

async fn read_body(body: Incoming) -> Result<Vec<u8>, String> {
    let body = Limited::new(body, BODY_MAX)
        .collect()
        .await
        .map_err(|error| chain(error.as_ref()))?;
    Ok(body.to_bytes().to_vec())
}

/// Formats an error together with all its sources.
fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let messages: Vec<String> = causes.map(ToString::to_string).collect();
    messages.join(": ")
}
