//! Fetches event groups that this replica's history lacks, from whichever other replica has them.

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

/// Over the links' address book.
pub struct PeerHistories {
    local_member: LocalMember,
    dialer: Dialer,
    links: Links,
    /// Asked first: who answered last.
    preferred: Option<MemberId>,
    /// The last fetch's stream stays open, because its sender has read ahead.
    transfer: Option<Transfer>,
    /// The runtime that drives that stream's connection.
    runtime: Option<Runtime>,
}

/// A stream that has yet to bring the revisions from `first` to `last`.
struct Transfer {
    parts: Streaming<HistoryPart>,
    first: u64,
    last: u64,
}

/// Nobody had them.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot fetch history revisions {first} to {last} from any other server (last error: {reason}); check that the others are running \
     (`berthctl member list`). Only the history is incomplete, not the current addresses"
)]
struct NobodyHasThem {
    first: u64,
    last: u64,
    reason: String,
}

/// Groups of one fetch: about a MiB, which the stream's window holds while the previous fetch is decoded.
const GROUPS_MAX: usize = 2_000;
/// Who does not bring a part in this time has it not, or is drowning.
const PART_PATIENCE: Duration = Duration::from_secs(10);

type Failure = Box<dyn StdError + Send + Sync>;

// === impl PeerHistories ===

impl PeerHistories {
    /// For the history's thread.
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

    async fn some(&mut self, first: u64, last: u64) -> Result<Fetched, Failure> {
        // A broken stream needs no report: the members are asked again below.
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
            match self.of(&endpoint, first, last).await {
                // Another one may keep more.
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
        Err(Box::new(NobodyHasThem {
            first,
            last,
            reason,
        }))
    }

    async fn of(&mut self, endpoint: &Endpoint, first: u64, last: u64) -> Result<Fetched, Failure> {
        let channel = self.dialer.connect(endpoint).await?;
        let mut client =
            PeerClient::new(channel).max_decoding_message_size(super::MESSAGE_BYTES_MAX);
        let request = FetchHistoryRequest {
            cluster_id: self.local_member.cluster_id.clone(),
            from: self.local_member.member.0,
            after_revision: first.saturating_sub(1),
            until_revision: last,
        };
        let parts = timeout(PART_PATIENCE, client.fetch_history(request))
            .await??
            .into_inner();
        self.read(Transfer { parts, first, last }).await
    }

    /// Reads the next groups, and keeps the stream if more are due.
    async fn read(&mut self, mut transfer: Transfer) -> Result<Fetched, Failure> {
        let first = transfer.first;
        let mut fetched = Fetched::default();
        while fetched.groups.len() < GROUPS_MAX {
            let Some(part) = timeout(PART_PATIENCE, transfer.parts.message()).await?? else {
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

/// Revisions that a recovery skipped have no group; the one behind them says so.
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
        let fetched = runtime.block_on(self.some(first, last));
        self.runtime = self.transfer.is_some().then_some(runtime);
        fetched
    }
}
