//! The shared client code for the servers' streams of routes, policies and Services. It reconnects,
//! passes complete batches of updates to each stream's [`Handler`], and tracks how old the node's
//! data is.

mod status;
mod updates;

pub use status::{CURRENT_FOR_MS, Resource, Streams};
pub use updates::Batch;

use std::convert::Infallible;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use berth_client::Client;
use berth_proto::v1::RefusalCode;
use prost::Message;
use tokio::task::JoinError;
use tokio::time::{Instant, timeout};
use tonic::Streaming;
use tracing::info;

use crate::session::Session;
use status::Status;
use updates::Updates;

/// The timeout for opening a stream. It also limits the wait for the first session.
pub const OPENED_WITHIN: Duration = Duration::from_secs(5);
/// The first pause before reopening a stream.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause before reopening a stream.
pub const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// Returns the pauses between attempts to reopen a stream, which double up to [`LONGEST_PAUSE`].
pub fn pauses() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::new()
        .with_min_delay(FIRST_PAUSE)
        .with_max_delay(LONGEST_PAUSE)
        .without_max_times()
        .build()
}

/// The behaviour that is specific to one stream from the servers: routes, policies or Services.
pub trait Handler {
    type Update: Message + Default + 'static;
    const RESOURCE: Resource;

    async fn open(
        &self,
        client: &Client,
        node: String,
    ) -> Result<Streaming<Self::Update>, berth_client::Error>;

    /// Returns true if the agent expects the servers to send data on this stream. For example, a
    /// cluster without Kubernetes might never have Services. If this returns false, missing data is
    /// not reported as a problem.
    fn is_expected(&self) -> bool {
        true
    }

    /// Returns true if this update is the last one of a batch.
    fn is_synced(update: &Self::Update) -> bool;

    /// Returns how old the server's own data was when it sent this update. `None` is treated as an
    /// age of 0.
    fn age_ms(_: &Self::Update) -> Option<u64> {
        None
    }

    /// Returns the revision of the servers' database (the ledger) that this update reflects.
    /// Returns 0 if the stream's data comes from elsewhere.
    fn revision(_: &Self::Update) -> u64 {
        0
    }

    /// Called when the node has switched to a different copy of the servers' database (the ledger),
    /// as after a restore from a backup. The next stream cannot resume from the previous position.
    fn switched(&self) {}

    /// Applies a batch of updates to the kernel.
    async fn apply(&self, updates: Batch<Self::Update>) -> Result<(), JoinError>;

    /// Called after a batch of updates has been applied. The arguments are:
    /// - the time at which the server sent the batch,
    /// - the time at which the data's source, such as the Kubernetes API server, last confirmed the
    ///   data. `None` if the server has no source.
    fn confirmed(&self, _sent_at_ms: u64, _confirmed_at_ms: Option<u64>) {}

    /// Called when the stream has ended or could not be opened.
    fn interrupted(&self) {}
}

/// Follows one stream from the servers forever, and reconnects when it breaks. `client` has its own
/// connection, so that a large snapshot never delays an ADD.
pub async fn run<H: Handler>(
    handler: H,
    client: Client,
    session: &'static Session,
    streams: &Streams,
) {
    let status = streams.of(H::RESOURCE);
    if handler.is_expected() {
        status.start();
    }
    wait_for_session(session).await;
    let client = client
        .tracking(session.ledger.clone())
        .within(OPENED_WITHIN);
    let mut backoff = pauses();
    let mut switches = *session.ledger.switches.borrow();
    loop {
        let before = std::mem::replace(&mut switches, *session.ledger.switches.borrow());
        if before != switches {
            handler.switched();
        }
        let Err(reason) = follow(&handler, &client, session, status).await;
        handler.interrupted();
        let previous = status.interrupt(reason.clone());
        if previous.is_none() {
            backoff = pauses();
        }
        if previous.as_ref() != Some(&reason) {
            let noun = H::RESOURCE.noun();
            info!(
                reason,
                "{noun} updates from the servers were interrupted; reconnecting"
            );
        }
        let mut later = session.ledger.switches.subscribe();
        let pause = backoff.next().unwrap_or(LONGEST_PAUSE);
        drop(timeout(pause, later.wait_for(|now| *now != switches)).await);
    }
}

/// Waits a few seconds for the node's session. A new node cannot open a stream before then, because
/// its first session is what registers it.
pub async fn wait_for_session(session: &Session) {
    session.epoch_by(Instant::now() + OPENED_WITHIN).await;
}

/// Opens the stream, and applies its batches until it ends. Returns the reason why it ended.
async fn follow<H: Handler>(
    handler: &H,
    client: &Client,
    session: &'static Session,
    status: &Status,
) -> Result<Infallible, String> {
    let mut switches = session.ledger.switches.subscribe();
    let opened = handler.open(client, session.identity.node.clone()).await;
    let stream = opened.map_err(|error| {
        if error.code() == RefusalCode::Recovering {
            // The servers are recovering and waiting for this node's report of its pods. Renew now,
            // which triggers that report.
            session.renew_soon();
        }
        error.to_string()
    })?;
    status.open();
    let mut updates = Updates::<H>::new(stream);
    loop {
        let batch = tokio::select! {
            biased;
            _ = switches.changed() => return Err("this node now follows another ledger".to_owned()),
            batch = updates.next() => batch?,
        };
        session.ledger.streamed(batch.revision());
        let confirmed_at_ms = updates.arrivals.confirmed_at_ms(batch.age_ms());
        handler
            .apply(batch)
            .await
            .map_err(|panic| panic.to_string())?;
        handler.confirmed(updates.arrivals.sent_at_ms, confirmed_at_ms);
        status.confirm(confirmed_at_ms);
    }
}
