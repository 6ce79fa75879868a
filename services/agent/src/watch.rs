//! The one client for the servers' streams of routes, policies and Services. It reconnects, hands complete batches to the resource's
//! [`Handler`], and records how old the resource is.

mod status;
mod updates;

pub use status::{CURRENT_FOR_MS, Resource, Streams};
pub use updates::Batch;

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::RefusalCode;
use prost::Message;
use tokio::task::JoinError;
use tokio::time::timeout;
use tonic::Streaming;
use tracing::info;

use crate::clock::boot_time_ms;
use crate::session::Session;
use crate::session::state::Right;
use status::Status;
use updates::Updates;

pub const OPENED_WITHIN: Duration = Duration::from_secs(5);
/// Between two tries to open a stream.
pub const FIRST_PAUSE: Duration = Duration::from_millis(100);
pub const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// What differs between the resources.
pub trait Handler {
    type Update: Message + Default + 'static;
    const RESOURCE: Resource;

    async fn open(
        &self,
        client: &Client,
        node: String,
    ) -> Result<Streaming<Self::Update>, berth_client::Error>;

    /// Whether the update completes a batch.
    fn is_synced(update: &Self::Update) -> bool;

    /// The resource's age when the server sent this synced update. None counts as 0.
    fn age_ms(_: &Self::Update) -> Option<u64> {
        None
    }

    /// The ledger's revision in this synced update; 0 = the resource does not come from the ledger.
    fn revision(_: &Self::Update) -> u64 {
        0
    }

    /// The node has switched to another history, so the next stream cannot resume the last.
    fn switched(&self) {}

    /// Brings a batch into the kernel.
    async fn apply(&self, updates: Batch<Self::Update>) -> Result<(), JoinError>;

    /// A batch is in the kernel: when the server sent it, and when its source last confirmed it. None = the server has no source.
    fn confirmed(&self, _sent_at_ms: u64, _confirmed_at_ms: Option<u64>) {}

    /// The stream has ended, or could not be opened.
    fn interrupted(&self) {}
}

/// Never returns. `client` has a connection of its own, so that a snapshot never delays an ADD.
pub async fn run<H: Handler>(
    handler: H,
    client: Client,
    session: &'static Session,
    streams: &Streams,
) {
    let status = streams.of(H::RESOURCE);
    status.start();
    wait_for_session(session).await;
    let client = client
        .tracking(session.ledger.clone())
        .within(OPENED_WITHIN);
    let mut pause = FIRST_PAUSE;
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
            pause = FIRST_PAUSE;
        }
        if previous.as_ref() != Some(&reason) {
            let noun = H::RESOURCE.noun();
            info!(
                reason,
                "{noun} updates from the servers were interrupted; reconnecting"
            );
        }
        let mut later = session.ledger.switches.subscribe();
        drop(timeout(pause, later.wait_for(|now| *now != switches)).await);
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// A new node is registered only by its first session.
pub async fn wait_for_session(session: &Session) {
    let mut state = session.state.subscribe();
    let opened = state.wait_for(|state| state.right(boot_time_ms()) != Right::None);
    drop(timeout(OPENED_WITHIN, opened).await);
}

/// Returns why the stream has ended.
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
            // The renewal leads to the report that the servers wait for.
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
