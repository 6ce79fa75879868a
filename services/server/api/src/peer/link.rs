//! The outgoing stream of raft messages to one other replica. If the stream breaks, it is opened
//! again after a pause.

use super::links::{Context, QUEUE_BATCHES_MAX};
use super::{Address, Greeting, MESSAGE_BYTES_MAX, Unreachable};
use backon::{BackoffBuilder, ExponentialBuilder};
use berth_proto::peer::v1::peer_client::PeerClient;
use berth_proto::peer::v1::{ExchangeEnd, Frame};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status};
use tracing::{debug, warn};

/// The pauses before reconnecting, which double with each failure.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(BACKOFF_LONGEST)
    .without_max_times();
/// The longest pause before reconnecting to another replica.
const BACKOFF_LONGEST: Duration = Duration::from_secs(1);
/// No more messages are added to a frame once it has this size. The gRPC message limit leaves room
/// for one more raft message of the maximum size.
const FRAME_BYTES: usize = 1024 * 1024;
/// The number of frames that may be queued for the HTTP/2 stream. A longer queue would only deliver
/// outdated raft messages.
const FRAMES_UNDER_WAY: usize = 4;

pub(super) struct Link {
    context: Context,
    address: Address,
    batches: mpsc::Receiver<Vec<Bytes>>,
    /// Raft messages that were taken from the queue, but are not in a frame yet.
    pending: VecDeque<Bytes>,
}

/// The reason why the stream to another replica ended.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot connect: {0}")]
    Endpoint(#[from] Unreachable),
    #[error("{}", describe_status(.0))]
    Refused(Status),
    #[error("the other server closed the connection")]
    Ended,
}

// === impl Error ===

impl Error {
    /// Returns true if the other replica has explicitly rejected this one. Any other error may be
    /// temporary.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code() == Code::PermissionDenied)
    }
}

/// Returns the message of a failed call. If a certificate problem caused the failure, describes
/// that problem instead. Such problems can show up here because TLS 1.3 reports a rejected client
/// certificate on the first request, not in the handshake.
fn describe_status(status: &Status) -> String {
    let source = std::error::Error::source(status);
    let distrust = source.and_then(|source| berth_client::explain_tls_failure(source, None));
    distrust.unwrap_or_else(|| status.message().to_owned())
}

fn stream_end_error(ended: Result<Response<ExchangeEnd>, Status>) -> Error {
    match ended {
        Ok(_) => Error::Ended,
        Err(status) => Error::Refused(status),
    }
}

/// The error for when the link's queue has been closed, which means that the link is no longer
/// needed.
struct Closed;

// === impl Link ===

impl Link {
    pub(super) fn new(
        context: Context,
        address: Address,
        batches: mpsc::Receiver<Vec<Bytes>>,
    ) -> Self {
        Self {
            context,
            address,
            batches,
            pending: VecDeque::new(),
        }
    }

    /// Sends queued raft messages to the other replica, and reconnects after failures. Returns when
    /// the queue is closed.
    pub(super) async fn run(mut self) {
        let mut pauses = BACKOFF.build();
        let mut last_logged = String::new();
        loop {
            let begun = Instant::now();
            let Some(error) = self.stream().await else {
                return;
            };
            self.context.replica.unreachable(self.address.member);
            if error.is_refusal() {
                self.context.replica.report_membership_conflict();
            }
            if begun.elapsed() > BACKOFF_LONGEST {
                pauses = BACKOFF.build();
                last_logged = String::new();
            }
            self.log_failure(&error, &mut last_logged);
            let pause = pauses.next().unwrap_or(BACKOFF_LONGEST);
            if self.discard_for(pause).await.is_err() {
                return;
            }
        }
    }

    /// Logs why the connection failed, unless the reason is the same as last time.
    fn log_failure(&self, error: &Error, last_logged: &mut String) {
        let text = error.to_string();
        if text != *last_logged {
            let Address {
                member,
                name,
                endpoint,
            } = &self.address;
            warn!(%member, name, %endpoint, reason = %text, "no connection to another server; retrying");
            *last_logged = text;
        }
    }

    /// Opens one stream and sends frames until it fails, then returns the error. Returns `None` if
    /// the link's queue was closed.
    async fn stream(&mut self) -> Option<Error> {
        let channel = self.context.dialer.connect(&self.address.endpoint).await;
        let mut client = match channel {
            Ok(channel) => PeerClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX),
            Err(error) => return Some(error.into()),
        };
        let (frames, body) = mpsc::channel(FRAMES_UNDER_WAY);
        let greeting = Greeting::frame(&self.context.local_member, self.address.member);
        // Queueing the greeting cannot fail, because the channel is new and empty.
        frames.try_send(greeting).ok()?;
        let mut call = std::pin::pin!(client.exchange(ReceiverStream::new(body)));
        debug!(member = %self.address.member, endpoint = %self.address.endpoint, "link to a replica");
        loop {
            if self.pending.is_empty() {
                tokio::select! {
                    ended = &mut call => return Some(stream_end_error(ended)),
                    batch = self.batches.recv() => self.pending.extend(batch?),
                }
            }
            let frame = self.pack();
            tokio::select! {
                ended = &mut call => return Some(stream_end_error(ended)),
                sent = frames.send(frame) => if sent.is_err() {
                    return Some(Error::Ended);
                },
            }
        }
    }

    /// Builds a frame from the queued raft messages, in order, until it reaches `FRAME_BYTES`. The
    /// frame also carries this replica's health data.
    fn pack(&mut self) -> Frame {
        let mut messages = Vec::new();
        let mut bytes = 0;
        while bytes < FRAME_BYTES {
            if self.pending.is_empty() {
                let Ok(more) = self.batches.try_recv() else {
                    break;
                };
                self.pending.extend(more);
                continue;
            }
            let Some(message) = self.pending.pop_front() else {
                break;
            };
            bytes += message.len();
            messages.push(message);
        }
        Frame {
            messages,
            vitals: Some(self.context.replica.vitals().into()),
            ..Frame::default()
        }
    }

    /// Waits for `time`, and drops all raft messages that are queued meanwhile. Delivering outdated
    /// messages after reconnecting would be worse than losing them.
    async fn discard_for(&mut self, time: Duration) -> Result<(), Closed> {
        self.pending.clear();
        let end = tokio::time::sleep(time);
        tokio::pin!(end);
        let mut dropped = Vec::with_capacity(QUEUE_BATCHES_MAX);
        loop {
            tokio::select! {
                () = &mut end => return Ok(()),
                count = self.batches.recv_many(&mut dropped, QUEUE_BATCHES_MAX) => {
                    if count == 0 {
                        return Err(Closed);
                    }
                    dropped.clear();
                }
            }
        }
    }
}
