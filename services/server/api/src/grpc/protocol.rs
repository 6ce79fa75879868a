//! Implements the parts of the gRPC protocol that the server handles itself, such as content types,
//! deadlines and error details. Error details come in two formats, because Berth's released clients
//! expect an older, non-standard one.

use super::limits::STALL_TIMEOUT;
use berth_client::details;
use berth_client::http2::send_body_with;
use bytes::Bytes;
use h2::SendStream;
use h2::server::SendResponse;
use http::{HeaderMap, Method, Request, StatusCode, header};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;
use tonic::{Code, Status};

/// The format and the deadline for a call's reply, as determined from its request headers.
#[derive(Clone, Copy, Debug)]
pub struct CallProtocol {
    /// True if an error's details must be a plain `Refusal` message, as Berth's own clients expect,
    /// instead of one wrapped in a `google.rpc.Status`.
    is_bare: bool,
    /// The time at which the caller stops waiting, from its `grpc-timeout` header.
    pub deadline: Option<Instant>,
}

impl CallProtocol {
    /// Reads a call's deadline from its headers, and chooses the error format by its user agent.
    ///
    /// Two user agents get the plain (non-standard) format. "berth/" is Berth's own client.
    /// "tonic/" is sent by servers, the load tester and other programs built on `berth-proto`.
    pub fn of(headers: &HeaderMap, now: Instant) -> Self {
        let agent = headers.get(header::USER_AGENT);
        let agent = agent.map_or(&[][..], |agent| agent.as_bytes());
        Self {
            is_bare: agent.starts_with(b"berth/") || agent.starts_with(b"tonic/"),
            deadline: grpc_timeout(headers).and_then(|timeout| now.checked_add(timeout)),
        }
    }

    /// Returns an HTTP error status if the request is not a gRPC call with protobuf messages. A
    /// gRPC error is not suitable here, because its HTTP status is 200, which a plain HTTP client
    /// would take for success.
    pub(crate) fn unsupported<T>(self, request: &Request<T>) -> Option<StatusCode> {
        let is_grpc = match request.headers().get(header::CONTENT_TYPE) {
            None => self.is_bare,
            Some(kind) => {
                let mut parts = kind.as_bytes().split(|byte| *byte == b';');
                let kind = parts.next().unwrap_or_default().trim_ascii_end();
                kind.eq_ignore_ascii_case(b"application/grpc")
                    || kind.eq_ignore_ascii_case(b"application/grpc+proto")
            }
        };
        if is_grpc {
            (request.method() != Method::POST).then_some(StatusCode::METHOD_NOT_ALLOWED)
        } else {
            Some(StatusCode::UNSUPPORTED_MEDIA_TYPE)
        }
    }

    /// Waits until the caller's deadline, and then returns a `DEADLINE_EXCEEDED` status. Never
    /// returns if the call has no deadline.
    pub(crate) async fn expired(self) -> Status {
        match self.deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => std::future::pending().await,
        }
        deadline_exceeded()
    }

    /// Ends a call with an error status, before any part of its reply has been sent.
    pub fn refuse(self, respond: &mut SendResponse<Bytes>, status: Status) {
        if let Err(error) = respond.send_response(self.status(status).into_http(), true) {
            tracing::debug!(%error, "a caller went away before its refusal");
        }
    }

    /// Ends a streaming reply by sending `status` in the trailers. Returns `None` if the client has
    /// disconnected.
    pub fn end(self, stream: &mut SendStream<Bytes>, status: Status) -> Option<()> {
        stream.send_trailers(self.trailers(status)).ok()
    }

    /// Sends the reply body from a tonic service, and converts any error in its trailers to this
    /// caller's format. Stops at the caller's deadline.
    pub async fn send(self, body: Body, mut stream: SendStream<Bytes>) -> Option<()> {
        let edit = |trailers| match Status::from_header_map(&trailers) {
            Some(status) if status.code() != Code::Ok => self.trailers(from_tonic(status)),
            _ => trailers,
        };
        let status = tokio::select! {
            biased;
            sent = send_body_with(body, &mut stream, STALL_TIMEOUT, edit) => return sent.ok(),
            status = self.expired() => status,
        };
        self.end(&mut stream, status)
    }

    fn status(self, status: Status) -> Status {
        if self.is_bare {
            status
        } else {
            details::standard(status)
        }
    }

    fn trailers(self, status: Status) -> HeaderMap {
        let mut trailers = HeaderMap::new();
        // Adding the headers cannot fail, because the message and the details are encoded as ASCII.
        drop(self.status(status).add_header(&mut trailers));
        trailers
    }
}

/// Returns the status for a call that has passed the caller's deadline. The status has no `Refusal`
/// details, because they would make released clients keep retrying.
pub(crate) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded(
        "the request timed out before the Berth server finished it; retry with a longer timeout",
    )
}

/// Corrects the status code that tonic uses for an oversized message. tonic returns `OUT_OF_RANGE`,
/// but the gRPC protocol requires `RESOURCE_EXHAUSTED`.
pub(crate) fn from_tonic(status: Status) -> Status {
    if status.code() == Code::OutOfRange && status.message().contains("length too large") {
        Status::resource_exhausted(format!("{}; send a smaller request", status.message()))
    } else {
        status
    }
}

/// Parses the `grpc-timeout` header, which is a number followed by a unit. A malformed value is
/// ignored.
fn grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (count, unit) = text.split_at(text.len().checked_sub(1)?);
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}
