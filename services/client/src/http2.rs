//! The parts of gRPC over the `h2` crate that the client and the server share.
//!
//! A unary call needs only [`encode`] and [`read_message`]. All other calls go through tonic, by
//! way of [`Incoming`] and [`send_body`].

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::{HeaderMap, HeaderValue};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

/// The content type of every gRPC request and response.
pub const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
/// The size of a gRPC message's prefix: one byte for the compression flag, and four for the length.
const PREFIX_BYTES: usize = 5;

/// Wraps a connection's socket, and records when data was last read from it.
///
/// It does not offer vectored writes, because with them `h2` makes one system call for each message
/// larger than 256 bytes.
pub struct Socket<T> {
    inner: T,
    last_read: LastRead,
}

/// The time at which a [`Socket`] last read data, shared with the keepalive task.
#[derive(Clone)]
pub struct LastRead(Arc<Mutex<Instant>>);

/// Adapts the receiving side of an HTTP/2 stream into a body that tonic can read.
pub struct Incoming(pub RecvStream);

/// Encodes a gRPC message, including its length prefix.
pub fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(length as u32);
    message.encode_raw(&mut bytes);
    bytes.into()
}

/// Reads a stream to its end, and decodes the single message in it. Returns `None` if the stream is
/// empty.
pub async fn read_message<M: Message + Default>(
    stream: &mut RecvStream,
    bytes_max: usize,
) -> Result<Option<M>, Status> {
    let mut bytes = Vec::new();
    while let Some(data) = stream.data().await {
        let data = data.map_err(broken)?;
        release(stream, &data);
        bytes.extend_from_slice(&data);
        if message_length(&bytes, bytes_max)?
            .is_some_and(|length| bytes.len() > PREFIX_BYTES + length)
        {
            return Err(Status::internal(
                "received more than one message in a unary gRPC call, which allows only one; this is a bug in the sender",
            ));
        }
    }
    match message_length(&bytes, bytes_max)? {
        Some(length) if bytes.len() == PREFIX_BYTES + length => M::decode(&bytes[PREFIX_BYTES..])
            .map(Some)
            .map_err(|error| Status::internal(error.to_string())),
        _ if bytes.is_empty() => Ok(None),
        _ => Err(Status::internal("the gRPC message is truncated; try again")),
    }
}

/// Returns the message length from the gRPC prefix, or `None` if the prefix is not complete yet.
/// Fails if the message is compressed or too large.
fn message_length(bytes: &[u8], bytes_max: usize) -> Result<Option<usize>, Status> {
    let Some([flag, length @ ..]) = bytes.first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    match u32::from_be_bytes(*length) as usize {
        _ if *flag != 0 => Err(Status::internal(
            "compressed gRPC messages are not supported; turn compression off",
        )),
        length if length > bytes_max => Err(Status::resource_exhausted(format!(
            "the gRPC message is too large: {length} bytes, but the limit is {bytes_max}; send or request fewer items at once"
        ))),
        length => Ok(Some(length)),
    }
}

/// Returns flow control capacity for data that has been read. An error is ignored, because the next
/// read on a broken stream reports it.
fn release(stream: &mut RecvStream, data: &[u8]) {
    drop(stream.flow_control().release_capacity(data.len()));
}

/// Sends a body, respecting flow control, until it ends or the other side resets the stream.
pub async fn send_body(
    body: tonic::body::Body,
    mut stream: SendStream<Bytes>,
) -> Result<(), h2::Error> {
    send_body_with(body, &mut stream, Duration::MAX, |trailers| trailers).await
}

/// Sends a body like `send_body`, but resets the stream if it accepts no data for `stall_timeout`.
/// `edit` can change the trailers before they are sent.
pub async fn send_body_with(
    mut body: tonic::body::Body,
    stream: &mut SendStream<Bytes>,
    stall_timeout: Duration,
    edit: impl FnOnce(HeaderMap) -> HeaderMap,
) -> Result<(), h2::Error> {
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context)? {
            Poll::Ready(reason) => Poll::Ready(Err(h2::Error::from(reason))),
            Poll::Pending => Pin::new(&mut body).poll_frame(context).map(Ok),
        });
        let Some(frame) = next.await? else {
            return stream.send_data(Bytes::new(), true);
        };
        let Ok(frame) = frame else {
            stream.send_reset(Reason::INTERNAL_ERROR);
            return Ok(());
        };
        let sent = match frame.into_data() {
            Ok(data) => timeout(stall_timeout, send_data(stream, data)).await,
            Err(frame) => {
                return stream.send_trailers(edit(frame.into_trailers().unwrap_or_default()));
            }
        };
        let Ok(sent) = sent else {
            stream.send_reset(Reason::CANCEL);
            return Ok(());
        };
        sent?;
    }
}

/// Waits until the flow control window has room, and then sends the data. Without the wait, `h2`
/// would buffer without limit.
pub async fn send_data(stream: &mut SendStream<Bytes>, data: Bytes) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context))
            .await
            .ok_or(Reason::CANCEL)??;
    }
    stream.send_data(data, false)
}

/// Converts an HTTP/2 stream or connection error into a gRPC status, with the error as its source.
pub fn broken(error: h2::Error) -> Status {
    let mut status = match error.reason() {
        Some(Reason::CANCEL) => Status::cancelled(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    };
    status.set_source(Arc::new(error));
    status
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let stream = &mut self.0;
        let frame = match ready!(stream.poll_data(context)) {
            Some(data) => data
                .inspect(|data| release(stream, data))
                .map(|data| Some(Frame::data(data))),
            None => {
                ready!(stream.poll_trailers(context)).map(|trailers| trailers.map(Frame::trailers))
            }
        };
        Poll::Ready(match frame {
            // Treat a reset with NO_ERROR as a normal end. A server may send one after its complete
            // response (RFC 9113 §8.1).
            Err(error) if error.is_reset() && error.reason() == Some(Reason::NO_ERROR) => None,
            frame => frame.map_err(broken).transpose(),
        })
    }
}

impl LastRead {
    fn at(&self) -> parking_lot::MutexGuard<'_, Instant> {
        self.0.lock()
    }

    /// Returns when the connection is dead. If the other side has been silent for `interval`, this
    /// sends a ping. The connection counts as dead if nothing arrives within `ping_timeout` after
    /// that.
    pub async fn wait_until_dead(
        self,
        pings: Option<PingPong>,
        interval: Duration,
        ping_timeout: Duration,
    ) {
        let Some(mut pings) = pings else {
            return std::future::pending().await;
        };
        loop {
            let before = *self.at();
            sleep_until(before + interval).await;
            if *self.at() != before {
                continue;
            }
            // Sending fails while an earlier ping is unanswered. In that case, wait for the reply
            // to that ping instead.
            drop(pings.send_ping(Ping::opaque()));
            let pong = timeout(ping_timeout, poll_fn(|context| pings.poll_pong(context))).await;
            if !matches!(pong, Ok(Ok(_))) && *self.at() == before {
                return;
            }
        }
    }
}

impl<T> Socket<T> {
    /// Wraps a connected socket, and also returns the handle that shows when it last read data.
    pub fn new(inner: T) -> (Self, LastRead) {
        let last_read = LastRead(Arc::new(Mutex::new(Instant::now())));
        (
            Self {
                inner,
                last_read: last_read.clone(),
            },
            last_read,
        )
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Socket<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        *self.last_read.at() = Instant::now();
        Poll::Ready(read)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Socket<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
