//! Fetches the events that are missing from this replica's history, from any other replica that has
//! them.

use super::{Dialer, Links, LocalMember};
use berth_domain::id::{Endpoint, MemberId, Revision};
use berth_proto::peer::v1::peer_client::PeerClient;
use berth_proto::peer::v1::{FetchHistoryRequest, HistoryPart};
use berthd_replica::codec::decode_group;
use berthd_replica::history::{Fetched, Source};
use std::error::Error as StdError;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tonic::Streaming;

/// Downloads history events from other replicas. It gets their endpoints from `Links`.
pub struct PeerHistories {
    local_member: LocalMember,
    dialer: Dialer,
    links: Links,
    /// The member that provided the last events. It is tried first next time.
    preferred: Option<MemberId>,
    /// The download stream of the previous fetch. It is kept open for the next fetch, because the
    /// other replica has already read further events for it.
    transfer: Option<Transfer>,
    /// The tokio runtime that drives the connection of the open `transfer`.
    runtime: Option<Runtime>,
}

/// An open history download that still has to deliver the revisions from `first` to `last`.
struct Transfer {
    parts: Streaming<HistoryPart>,
    first: u64,
    last: u64,
}

/// The error for when no other replica could provide the missing history events.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot fetch history revisions {first} to {last} from any other server (last error: {reason}); check that the others are running \
     (`berthctl member list`). Only the history is incomplete, not the current addresses"
)]
struct HistoryUnavailable {
    first: u64,
    last: u64,
    reason: String,
}

/// A fetch returns once it has this many event groups. They take about 1 MiB, which fits into the
/// stream's flow-control window. So the next batch can arrive while this one is being decoded.
const GROUPS_MAX: usize = 2_000;
/// How long to wait for the next message of a history download. A replica that takes longer either
/// lacks the events or is overloaded.
const PART_TIMEOUT: Duration = Duration::from_secs(10);

type Failure = Box<dyn StdError + Send + Sync>;

// === impl PeerHistories ===

impl PeerHistories {
    /// Creates the source from which the history thread fetches missing events.
    pub fn new(local_member: LocalMember, dialer: Dialer, links: Links) -> Self {
        Self {
            local_member,
            dialer,
            links,
            preferred: None,
            transfer: None,
            runtime: None,
        }
    }

    async fn fetch_batch(&mut self, first: u64, last: u64) -> Result<Fetched, Failure> {
        // Continue the previous download if it covers this range. If its stream has broken, ignore
        // the error, because all members are tried again below.
        if let Some(transfer) = self.transfer.take()
            && transfer.first == first
            && transfer.last == last
            && let Ok(fetched) = self.read(transfer).await
            && !fetched.groups.is_empty()
        {
            return Ok(fetched);
        }
        let mut reason = String::from("no other server is known");
        let mut shortened: Option<Fetched> = None;
        let others = self.links.members();
        for member in self.preferred.into_iter().chain(others) {
            let Some(endpoint) = self.links.endpoint(member) else {
                continue;
            };
            match self.fetch_from(&endpoint, first, last).await {
                // This member has already deleted the oldest of the requested events. Remember its
                // result, but first try the others, which may have kept more.
                Ok(fetched) if fetched.oldest > 0 => {
                    let is_more = |kept: &Fetched| fetched.oldest < kept.oldest;
                    if shortened.as_ref().is_none_or(is_more) {
                        shortened = Some(fetched);
                    }
                }
                Ok(fetched) if !fetched.groups.is_empty() => {
                    self.preferred = Some(member);
                    return Ok(fetched);
                }
                Ok(_) => reason = format!("member {member} does not have them"),
                Err(error) => reason = format!("member {member}: {error}"),
            }
        }
        self.preferred = None;
        if let Some(fetched) = shortened {
            return Ok(fetched);
        }
        Err(Box::new(HistoryUnavailable {
            first,
            last,
            reason,
        }))
    }

    async fn fetch_from(
        &mut self,
        endpoint: &Endpoint,
        first: u64,
        last: u64,
    ) -> Result<Fetched, Failure> {
        let channel = self.dialer.connect(endpoint).await?;
        let mut client =
            PeerClient::new(channel).max_decoding_message_size(super::MESSAGE_BYTES_MAX);
        let request = FetchHistoryRequest {
            cluster_id: self.local_member.cluster_id.clone(),
            from: self.local_member.member.0,
            after_revision: first.saturating_sub(1),
            until_revision: last,
        };
        let parts = timeout(PART_TIMEOUT, client.fetch_history(request))
            .await??
            .into_inner();
        self.read(Transfer { parts, first, last }).await
    }

    /// Reads the next batch of event groups from a download. Keeps the stream for the next fetch if
    /// more revisions are outstanding.
    async fn read(&mut self, mut transfer: Transfer) -> Result<Fetched, Failure> {
        let first = transfer.first;
        let mut fetched = Fetched::default();
        while fetched.groups.len() < GROUPS_MAX {
            let Some(part) = timeout(PART_TIMEOUT, transfer.parts.message()).await?? else {
                break;
            };
            if part.oldest_revision > first && fetched.groups.is_empty() {
                fetched.oldest = part.oldest_revision;
                continue;
            }
            let last = fetched.groups.last().map(|(revision, _)| *revision);
            let expected = last.map_or(first.max(fetched.oldest), |last| last.saturating_add(1));
            if part.first_revision != expected && !skips(&part, expected)? {
                return Err(format!(
                    "the other server sent its history out of order: expected revision {expected}, but received {}",
                    part.first_revision
                )
                .into());
            }
            fetched
                .groups
                .extend((part.first_revision..).zip(part.groups));
        }
        if let Some((newest, _)) = fetched.groups.last()
            && *newest < transfer.last
        {
            transfer.first = newest + 1;
            self.transfer = Some(transfer);
        }
        Ok(fetched)
    }
}

/// Checks whether a gap in the downloaded revisions is legitimate. Returns true if `part` starts
/// after the `expected` revision because a recovery skipped the revisions in between. The first
/// event group after such a gap records which revision it follows.
fn skips(part: &HistoryPart, expected: u64) -> Result<bool, Failure> {
    let Some(first) = part.groups.first() else {
        return Ok(false);
    };
    let group = decode_group(first)?;
    Ok(group.revision.0 == part.first_revision
        && group.follows(Revision(expected.saturating_sub(1))))
}

impl Source for PeerHistories {
    fn fetch(&mut self, first: u64, last: u64) -> Result<Fetched, Failure> {
        let runtime = match self.runtime.take() {
            Some(runtime) => runtime,
            None => Builder::new_current_thread().enable_all().build()?,
        };
        let fetched = runtime.block_on(self.fetch_batch(first, last));
        self.runtime = self.transfer.is_some().then_some(runtime);
        fetched
    }
}
