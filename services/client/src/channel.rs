//! One HTTP/2 connection. A call writes to it directly, without a queue or a task of its own.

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

/// A host that does not answer a SYN at all; others are tried long before.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A peer that vanished without a word is found out after both of these.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// A stream that nobody reads must leave room for the others.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;
/// The server makes two system calls for each frame, so a snapshot's message should fit one.
const FRAME_BYTES: u32 = 128 << 10;
/// Until the server has said its own limit (RFC 9113 §6.5.2).
const FIRST_STREAMS: usize = 100;
/// As in every gRPC library.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("berth/", env!("CARGO_PKG_VERSION")));

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// A connection to any gRPC server, without retries. Clones share it, and tonic's generated clients run on it.
#[derive(Clone, Debug)]
pub struct Channel {
    sender: SendRequest<Bytes>,
    origin: Uri,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Scheme and authority of an endpoint's requests.
pub(crate) fn origin(endpoint: &str) -> Result<Uri, Failure> {
    match endpoint.starts_with("unix://") {
        true => Ok(Uri::from_static("http://localhost")),
        false => Ok(endpoint.parse()?),
    }
}

/// Without the brackets of an IPv6 address.
pub(crate) fn host(origin: &Uri) -> &str {
    origin.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// With TLS also the server's certificate.
type Dialled = (Box<dyn Stream>, Option<PeerCertificate>);

async fn dial_in_time(
    endpoint: &str,
    origin: &Uri,
    address: Option<IpAddr>,
    pem: Option<&Pem>,
) -> Result<Dialled, Failure> {
    let dialled = tokio::time::timeout(CONNECT_TIMEOUT, dial(endpoint, origin, address, pem)).await;
    dialled.map_err(|_| "timed out; check the address and the firewall")?
}

/// At `address` if there is one; the certificate must name the endpoint's host all the same.
async fn dial(
    endpoint: &str,
    origin: &Uri,
    address: Option<IpAddr>,
    pem: Option<&Pem>,
) -> Result<Dialled, Failure> {
    if let Some(path) = endpoint.strip_prefix("unix://") {
        return Ok((Box::new(UnixStream::connect(path).await?), None));
    }
    if origin.scheme_str() != Some("https") {
        return Ok((Box::new(dial_tcp(origin, address, 80).await?), None));
    }
    let pem = pem.ok_or("an https endpoint needs a CA certificate, but none is configured")?;
    let (connector, name) = pem.connector(host(origin))?;
    let (reader, writer) = dial_tcp(origin, address, 443).await?.into_split();
    let socket = tokio::io::join(ReadAhead::new(reader), writer);
    let stream = connector.connect(name, socket).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let server = pem.authorities.peer(chain.to_vec());
    Ok((Box::new(stream), server))
}

/// Tries the addresses of a name one shortly after the other, so that a silent one holds nothing up (RFC 8305).
async fn dial_tcp(
    origin: &Uri,
    address: Option<IpAddr>,
    default_port: u16,
) -> Result<TcpStream, Failure> {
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
    /// Connects to "http://host:port", "unix:///path" or, with certificates, "https://host:port".
    pub async fn connect(endpoint: &str, pem: Option<&Pem>) -> Result<Self, Failure> {
        Self::connect_by(&HostsFile::default(), endpoint, pem, None).await
    }

    /// The same, first at the addresses that the hosts file has for the endpoint's host. The connection ends when `files` no
    /// longer accept the server's certificate.
    pub(crate) async fn connect_by(
        hosts: &HostsFile,
        endpoint: &str,
        pem: Option<&Pem>,
        files: Option<Certificates>,
    ) -> Result<Self, Failure> {
        let origin = origin(endpoint)?;
        let attempt = |address| dial_in_time(endpoint, &origin, address, pem);
        let (stream, server) = hosts.connect(host(&origin), attempt).await?;
        let (socket, heard) = Socket::new(stream);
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
        let gone = heard.gone(
            connection.ping_pong(),
            KEEPALIVE_INTERVAL,
            KEEPALIVE_TIMEOUT,
        );
        // However it ends, each call under way learns of it from its own stream.
        tokio::spawn(async move {
            tokio::select! {
                biased;
                Some(_) = invalid => {}
                _ = connection => {}
                () = gone => {}
            }
        });
        Ok(Self { sender, origin })
    }

    /// False once it has broken, or the server has asked for a new connection.
    pub(crate) fn is_open(&mut self) -> bool {
        let ready = self
            .sender
            .poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_)))
    }

    /// Calls a method such as "/berth.v1.Allocator/Allocate", with less work than a generated client.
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
        // If this fails, the response says why.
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

    /// Takes a clone, because `h2` lets each handle queue one request beyond the server's limit.
    fn open(
        mut self,
        path: Option<PathAndQuery>,
        mut headers: HeaderMap,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Status> {
        headers.insert(header::TE, const { HeaderValue::from_static("trailers") });
        headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
        headers.insert(header::USER_AGENT, USER_AGENT);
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

/// The gRPC status among headers or trailers, if there is one.
fn check(headers: &HeaderMap) -> Option<Result<(), Status>> {
    match headers.get(Status::GRPC_STATUS)?.as_bytes() {
        b"0" => Some(Ok(())),
        _ => Status::from_header_map(headers).map(Err),
    }
}

/// A proxy answers so; gRPC's specification gives the codes.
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
            // A call that is given up before its answer takes its request along. A request that outlasts the answer goes on.
            let response = tokio::select! {
                biased;
                _ = &mut sending => response.await,
                response = &mut response => response.inspect(|_| drop(tokio::spawn(sending))),
            };
            Ok(response.map_err(broken)?.map(Incoming))
        })
    }
}
