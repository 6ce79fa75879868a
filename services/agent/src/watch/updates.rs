//! Reads one open stream from the servers in batches. Each batch ends with an update that is marked
//! `synced`.

use std::time::Duration;

use berth_datapath::Encoded;
use futures::StreamExt;
use futures::stream::{Map, ReadyChunks};
use prost::Message;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::Handler;
use crate::clock::boot_time_ms;

/// How long a stream may be silent before it is reopened. The servers send something at least every
/// 15 s, and the connection's pings detect a frozen server sooner.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(35);
/// The maximum number of queued updates that are read at once, and so applied to the kernel
/// together.
const UPDATES_AT_ONCE: usize = 256;
/// If two reads from the stream are further apart than this, the updates may have been waiting in a
/// buffer, for example while the agent was frozen. Streams that report the age of their data
/// normally send an update at least every 3 s.
const GAP_MS: u64 = 5_000;
/// After a long pause in reading the stream, the next updates may be old ones from a buffer. For
/// this long, we assume that they were sent before the pause.
const BUFFERS_DRAIN_MS: u64 = 1_000;

pub struct Updates<H: Handler> {
    stream: ReadyChunks<Receiving<H::Update>>,
    /// Updates that were received but do not complete a batch yet. They are held back so that half
    /// a snapshot is never applied.
    pending: Vec<Received<H::Update>>,
    pub arrivals: Arrivals,
}

type Receiving<T> = Map<Streaming<T>, fn(Result<T, Status>) -> Result<Received<T>, String>>;

struct Received<T> {
    update: Encoded<T>,
    is_synced: bool,
    age_ms: Option<u64>,
    revision: u64,
}

/// A sequence of updates that ends with one marked `synced`, and so is safe to apply.
pub struct Batch<T>(Vec<Received<T>>);

/// Estimates when each update was sent. An update carries the age of its data, and we need the send
/// time to convert that age into a time on this node's clock.
pub struct Arrivals {
    read_at_ms: u64,
    /// The estimated time (in ms since boot) at which the most recently read updates were sent.
    pub sent_at_ms: u64,
    drained_at_ms: u64,
}

impl<T: Message + Default> Batch<T> {
    pub fn age_ms(&self) -> Option<u64> {
        self.0.last()?.age_ms
    }

    pub fn revision(&self) -> u64 {
        self.0.last().map_or(0, |last| last.revision)
    }

    /// Decodes the updates one at a time, so that a large snapshot is never fully decoded in
    /// memory.
    pub fn decode(self) -> impl Iterator<Item = T> {
        self.0.into_iter().map(|received| received.update.decode())
    }
}

fn receive<H: Handler>(next: Result<H::Update, Status>) -> Result<Received<H::Update>, String> {
    let update = next.map_err(|status| status.message().to_owned())?;
    Ok(Received {
        update: Encoded::new(&update),
        is_synced: H::is_synced(&update),
        age_ms: H::age_ms(&update),
        revision: H::revision(&update),
    })
}

impl<H: Handler> Updates<H> {
    pub fn new(stream: Streaming<H::Update>) -> Self {
        let stream: Receiving<H::Update> = stream.map(receive::<H>);
        Self {
            stream: stream.ready_chunks(UPDATES_AT_ONCE),
            pending: Vec::new(),
            arrivals: Arrivals::new(boot_time_ms()),
        }
    }

    /// Returns the next complete batch, or the reason why the stream ended.
    pub async fn next(&mut self) -> Result<Batch<H::Update>, String> {
        loop {
            let next = timeout(SILENCE_TIMEOUT, self.stream.next())
                .await
                .map_err(|_| "timed out waiting for updates from the server")?;
            self.arrivals.record(boot_time_ms());
            for received in next.ok_or("the server closed the stream")? {
                let received = received?;
                // Do not buffer empty updates. A server that is waiting for data from Kubernetes
                // may send them for days.
                self.pending
                    .extend((!received.update.is_empty()).then_some(received));
            }
            if let Some(last) = self.pending.iter().rposition(|received| received.is_synced) {
                return Ok(Batch(self.pending.drain(..=last).collect()));
            }
        }
    }
}

impl Arrivals {
    fn new(now_ms: u64) -> Self {
        Self {
            read_at_ms: now_ms,
            sent_at_ms: now_ms,
            drained_at_ms: now_ms,
        }
    }

    fn record(&mut self, now_ms: u64) {
        if now_ms > self.read_at_ms + GAP_MS {
            self.sent_at_ms = self.read_at_ms;
            self.drained_at_ms = now_ms + BUFFERS_DRAIN_MS;
        } else if now_ms >= self.drained_at_ms {
            self.sent_at_ms = now_ms;
        }
        self.read_at_ms = now_ms;
    }

    /// Returns the time (in ms since boot) at which the source last confirmed the data that was
    /// just read. `age_ms` is the age that the update reports. Returns `None` if the data was never
    /// confirmed, or only before this node booted.
    pub fn confirmed_at_ms(&self, age_ms: Option<u64>) -> Option<u64> {
        match age_ms {
            Some(age_ms) => self.sent_at_ms.checked_sub(age_ms),
            None => Some(self.read_at_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Arrivals;

    /// Promise: heartbeats that waited for a frozen agent do not make a resource young, and the next live one does.
    #[test]
    fn buffered_updates_are_as_old_as_the_gap() {
        let mut arrivals = Arrivals::new(10_000);
        let confirmed = [13_000, 90_000, 90_010, 93_000].map(|now_ms| {
            arrivals.record(now_ms);
            arrivals.confirmed_at_ms(Some(1_000))
        });
        assert_eq!(confirmed, [12_000, 12_000, 12_000, 92_000].map(Some));
        assert_eq!(arrivals.confirmed_at_ms(Some(u64::MAX)), None);
        assert_eq!(arrivals.confirmed_at_ms(None), Some(93_000));
    }
}
