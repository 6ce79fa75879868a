//! A single HTTP/2 connection to a gRPC server. Calls write to it directly, without an intermediate
//! queue or a task per call.

use std::error::Error;
use std::net::IpAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Uri, header};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};

use crate::http2::{CONTENT_TYPE, Incoming, Socket, broken, encode, read_message, send_body};
use crate::read_ahead::ReadAhead;
use crate::{Certificates, HostsFile, PeerCertificate, Pem};

/// The timeout for connecting to a host that does not respond at all. A call starts trying other
/// endpoints long before it expires.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection may be silent before a keepalive ping is sent.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for the reply to a keepalive ping before the connection counts as dead.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The HTTP/2 flow control window of one stream. It is smaller than the connection's window, so
/// that an unread stream cannot block the others.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The HTTP/2 flow control window that all streams of a connection share.
const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;
/// The maximum HTTP/2 frame size. The server makes two system calls per frame, so this is large
/// enough for even a big streamed message to fit into one frame.
const FRAME_BYTES: u32 = 128 << 10;
/// The assumed limit on concurrent streams, until the server has sent its own (RFC 9113 §6.5.2).
const FIRST_STREAMS: usize = 100;
/// The maximum size of a response message, which is the usual default of gRPC libraries.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("berth/", env!("CARGO_PKG_VERSION")));

/// The header in which a client sends the IP address of its own end of the connection. The servers
/// use it to tell a clone of a machine from a reboot, even if a proxy or NAT hides that address.
pub const LOCAL_ADDRESS_HEADER: &str = "berth-local-address";

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// A connection to a gRPC server, without any retries. Clones share the connection, and tonic's
/// generated clients can use it.
#[derive(Clone, Debug)]
pub struct Channel {
    sender: SendRequest<Bytes>,
    origin: Uri,
    /// The value of [`LOCAL_ADDRESS_HEADER`]. `None` on a Unix socket.
    local_address: Option<HeaderValue>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Returns the URI scheme and authority to use in requests to an endpoint.
pub(crate) fn origin(endpoint: &str) -> Result<Uri, Failure> {
    if endpoint.starts_with("unix://") {
        Ok(Uri::from_static("http://localhost"))
    } else {
        Ok(endpoint.parse()?)
    }
}

/// Returns the URI's host, without the brackets around an IPv6 address.
pub(crate) fn host(origin: &Uri) -> &str {
    origin.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// A connected stream, the server's certificate if the stream uses TLS, and the stream's local
/// address if it uses TCP.
type Dialled = (Box<dyn Stream>, Option<PeerCertificate>, Option<IpAddr>);

async fn dial_in_time(
    endpoint: &str,
    origin: &Uri,
    address: Option<IpAddr>,
    pem: Option<&Pem>,
) -> Result<Dialled, Failure> {
    let dialled = tokio::time::timeout(CONNECT_TIMEOUT, dial(endpoint, origin, address, pem)).await;
    dialled.map_err(|_| "timed out; check the address and the firewall")?
}

/// Opens a Unix, TCP or TLS connection to the endpoint. If `address` is given, connects to it
/// instead of resolving the host name. The server's certificate must still match the host name.
async fn dial(
    endpoint: &str,
    origin: &Uri,
    address: Option<IpAddr>,
    pem: Option<&Pem>,
) -> Result<Dialled, Failure> {
    if let Some(path) = endpoint.strip_prefix("unix://") {
        return Ok((Box::new(UnixStream::connect(path).await?), None, None));
    }
    if origin.scheme_str() != Some("https") {
        let stream = dial_tcp(origin, address, 80).await?;
        let local = stream.local_addr()?.ip();
        return Ok((Box::new(stream), None, Some(local)));
    }
    let pem = pem.ok_or("an https endpoint needs a CA certificate, but none is configured")?;
    let (connector, name) = pem.connector(host(origin))?;
    let (reader, writer) = dial_tcp(origin, address, 443).await?.into_split();
    let local = reader.local_addr()?.ip();
    let socket = tokio::io::join(ReadAhead::new(reader), writer);
    let stream = connector.connect(name, socket).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let server = pem.authorities.peer(chain.to_vec());
    Ok((Box::new(stream), server, Some(local)))
}

/// Connects over TCP. If the name has several addresses, the attempts start shortly after one
/// another, so that an unresponsive address causes no long delay (RFC 8305).
async fn dial_tcp(
    origin: &Uri,
    address: Option<IpAddr>,
    default_port: u16,
) -> Result<TcpStream, Failure> {
    /// The delay between starting connection attempts to a host's addresses.
    const HEAD_START: Duration = Duration::from_millis(25);
    let port = origin.port_u16().unwrap_or(default_port);
    let addresses: Vec<_> = match address {
        Some(address) => vec![(address, port).into()],
        None => tokio::net::lookup_host((host(origin), port))
            .await?
            .collect(),
    };
    let attempt = |(address, place)| {
        Box::pin(async move {
            if place > 0 {
                tokio::time::sleep(HEAD_START * place).await;
            }
            TcpStream::connect(address).await
        })
    };
    let attempts: Vec<_> = addresses.into_iter().zip(0_u32..).map(attempt).collect();
    if attempts.is_empty() {
        return Err("the host name resolves to no address; check the endpoint and DNS".into());
    }
    let (stream, _) = futures::future::select_ok(attempts).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

impl Channel {
    /// Connects to "http://host:port", "unix:///path" or "https://host:port". An https endpoint
    /// needs the certificates in `pem`.
    pub async fn connect(endpoint: &str, pem: Option<&Pem>) -> Result<Self, Failure> {
        Self::connect_by(&HostsFile::default(), endpoint, pem, None).await
    }

    /// Connects like `connect`, but first tries the addresses that `hosts` lists for the endpoint's
    /// host name.
    ///
    /// `files` gives access to the current CA file. If it is set, the connection is closed as soon
    /// as the server's certificate is no longer valid.
    pub(crate) async fn connect_by(
        hosts: &HostsFile,
        endpoint: &str,
        pem: Option<&Pem>,
        files: Option<Certificates>,
    ) -> Result<Self, Failure> {
        let origin = origin(endpoint)?;
        let attempt = |address| dial_in_time(endpoint, &origin, address, pem);
        let (stream, server, local) = hosts.connect(host(&origin), attempt).await?;
        let (socket, last_read) = Socket::new(stream);
        let authorities = pem.map(|pem| pem.authorities.clone());
        let invalid = async move { Some(files?.until_invalid(&server?, authorities?).await) };
        let (sender, mut connection) = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .initial_max_send_streams(FIRST_STREAMS)
            .enable_push(false)
            .handshake(socket)
            .await?;
        let gone = last_read.wait_until_dead(
            connection.ping_pong(),
            KEEPALIVE_INTERVAL,
            KEEPALIVE_TIMEOUT,
        );
        // Drive the connection in the background, and ignore why it ends. Each running call sees
        // the failure on its own stream.
        tokio::spawn(async move {
            tokio::select! {
                biased;
                Some(_) = invalid => {}
                _ = connection => {}
                () = gone => {}
            }
        });
        let local_address = local.and_then(|local| local.to_string().try_into().ok());
        Ok(Self {
            sender,
            origin,
            local_address,
        })
    }

    /// Returns false if the connection has broken, or if the server has asked for a new one.
    pub(crate) fn is_open(&mut self) -> bool {
        let ready = self
            .sender
            .poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_)))
    }

    /// Calls a unary gRPC method such as "/berth.v1.Allocator/Allocate", with less overhead than a
    /// generated client.
    pub async fn unary<S: Message + Default>(
        self,
        method: &'static str,
        request: Request<impl Message>,
    ) -> Result<Response<S>, Status> {
        let (metadata, _, message) = request.into_parts();
        let (response, mut stream) = self.open(
            Some(PathAndQuery::from_static(method)),
            metadata.into_headers(),
        )?;
        // Ignore a send error, because waiting for the response reports it.
        drop(stream.send_data(encode(&message), true));
        drop((stream, message));
        let (head, mut body) = response.await.map_err(broken)?.into_parts();
        check(&head.headers).unwrap_or_else(|| check_http(head.status))?;
        let message = read_message(&mut body, RESPONSE_BYTES_MAX).await?;
        let trailers = body.trailers().await.map_err(broken)?;
        let status = trailers.as_ref().and_then(check).transpose()?;
        let message = status.and(message).ok_or_else(|| {
            Status::internal(
                "incomplete gRPC response; check that the endpoint is a Berth server's client port",
            )
        })?;
        Ok(Response::from_parts(
            MetadataMap::from_headers(head.headers),
            message,
            Default::default(),
        ))
    }

    /// Starts a request on a new HTTP/2 stream.
    ///
    /// This takes `self` by value, so each request needs its own clone of the channel. When the
    /// server's limit on streams is reached, `h2` lets each handle queue only one more request.
    fn open(
        mut self,
        path: Option<PathAndQuery>,
        mut headers: HeaderMap,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Status> {
        headers.insert(header::TE, const { HeaderValue::from_static("trailers") });
        headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
        headers.insert(header::USER_AGENT, USER_AGENT);
        if let Some(address) = self.local_address.take() {
            headers.entry(LOCAL_ADDRESS_HEADER).or_insert(address);
        }
        let mut uri = self.origin.into_parts();
        uri.path_and_query = path;
        let mut request = http::Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() =
            Uri::from_parts(uri).map_err(|error| Status::internal(error.to_string()))?;
        *request.headers_mut() = headers;
        self.sender.send_request(request, false).map_err(broken)
    }
}

/// Returns the gRPC status in these headers or trailers, or `None` if they have none.
fn check(headers: &HeaderMap) -> Option<Result<(), Status>> {
    match headers.get(Status::GRPC_STATUS)?.as_bytes() {
        b"0" => Some(Ok(())),
        _ => Status::from_header_map(headers).map(Err),
    }
}

/// Maps an HTTP error status, which usually comes from a proxy, to the code that the gRPC
/// specification prescribes.
fn check_http(status: http::StatusCode) -> Result<(), Status> {
    let code = match status.as_u16() {
        200 => return Ok(()),
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    Err(Status::new(
        code,
        format!(
            "unexpected HTTP status {status}; check that the endpoint is a Berth server's client port"
        ),
    ))
}

impl tonic::codegen::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Incoming>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (head, body) = request.into_parts();
        let opened = self
            .clone()
            .open(head.uri.into_parts().path_and_query, head.headers);
        Box::pin(async move {
            let (response, stream) = opened?;
            let mut sending = Box::pin(send_body(body, stream));
            let mut response = std::pin::pin!(response);
            // Send the request's body while waiting for the response. If the call is cancelled
            // before the response arrives, the body is dropped too. Once the response has arrived,
            // a background task sends the rest of the body.
            let response = tokio::select! {
                biased;
                _ = &mut sending => response.await,
                response = &mut response => response.inspect(|_| drop(tokio::spawn(sending))),
            };
            Ok(response.map_err(broken)?.map(Incoming))
        })
    }
}
