//! The outbox: DELs, and ADDs that were served without a leader, until the servers have them. Each is on disk before it is
//! acknowledged, and they are delivered in order. Its file is `releases`.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use berth_proto::v1::{AllocateRequest, AllocateResponse, ReleaseRequest};
use prost::Message;
use tokio::sync::watch;

use crate::journal::Journal;
use crate::mutex::Mutex;
use crate::pods::attachments::Attachments;
use crate::pods::record::{Allocation, Key, Record, addresses};
use crate::pods::sandbox::Sandbox;

/// Twice the pods of the largest node. A queue without an end would fill the disk.
pub const WAITING_MAX: usize = 512;

/// An ADD that the agent has answered by itself. Its bytes are on the disk: numbers of fields are never used again.
#[derive(Clone, PartialEq, Message)]
pub struct OfflineAdd {
    #[prost(message, optional, tag = "1")]
    pub request: Option<AllocateRequest>,
    #[prost(message, optional, tag = "2")]
    pub response: Option<AllocateResponse>,
    /// When, ms since 1970.
    #[prost(uint64, tag = "3")]
    pub wall_time_ms: u64,
}

/// One DEL, or one ADD, that waits. Its bytes are on the disk: numbers of fields are never used again.
#[derive(Clone, PartialEq, Message)]
pub struct Pending {
    /// What the servers will be told; none = of an ADD.
    #[prost(message, optional, tag = "1")]
    pub release: Option<ReleaseRequest>,
    /// Where somebody should look first whether the addresses are gone; none = nobody waits for them.
    #[prost(message, optional, tag = "2")]
    pub sandbox: Option<Sandbox>,
    /// The addresses to look for.
    #[prost(string, repeated, tag = "3")]
    pub addresses: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub given: Option<OfflineAdd>,
    /// The trace of the DEL; empty = it has none.
    #[prost(string, tag = "5")]
    pub traceparent: String,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "berth-agent's queue is full: {WAITING_MAX} ADD and DEL requests are waiting for the servers; the container runtime will retry this one"
    )]
    Full,
    #[error(
        "cannot save the request in berth-agent's --state-dir: {0}; check the disk that holds that directory"
    )]
    Disk(#[from] io::Error),
}

/// Those that wait, oldest first.
#[derive(Debug)]
pub struct Outbox {
    inner: Mutex<Inner>,
    count: watch::Sender<usize>,
}

#[derive(Debug)]
struct Inner {
    journal: Journal,
    waiting: VecDeque<Pending>,
    /// Delivered, and still in the file: after a crash they are told once more, which changes nothing.
    delivered: usize,
}

impl Pending {
    pub fn key(&self) -> Option<Key> {
        let released = self.release.as_ref().map(|release| &release.attachment);
        let asked = self.given.as_ref().and_then(|given| given.request.as_ref());
        let attachment = released.or(asked.map(|request| &request.attachment))?;
        attachment.as_ref().map(Key::from)
    }

    /// The addresses to look for.
    pub fn held(&self) -> Vec<IpAddr> {
        addresses(&self.addresses)
    }
}

impl OfflineAdd {
    pub fn addresses(&self) -> Vec<String> {
        let assigned = self.response.iter().flat_map(|one| &one.addresses);
        assigned.map(|one| one.address.clone()).collect()
    }
}

impl Outbox {
    /// With all that an earlier run was not rid of.
    pub fn open(path: &Path) -> io::Result<Self> {
        let (journal, records) = Journal::open(path)?;
        let decoded = records.iter().map(|record| Pending::decode(&record[..]));
        // A whole record that is not understood was written by a newer agent: the servers' own ways find that sandbox gone.
        let waiting: VecDeque<Pending> = decoded.filter_map(Result::ok).collect();
        let unread = records.len() - waiting.len();
        if unread > 0 {
            tracing::warn!(
                unread,
                "skipped queued requests that cannot be parsed; a newer version of the agent probably wrote them. If a deleted pod's \
                 address stays allocated, free it with `berthctl allocation release NAMESPACE/POD`"
            );
        }
        let (count, _) = watch::channel(waiting.len());
        let inner = Inner {
            journal,
            waiting,
            delivered: 0,
        };
        Ok(Self {
            inner: Mutex::new(inner),
            count,
        })
    }

    /// One more: on the disk when this returns. Blocks for as long as the disk does.
    pub fn push(&self, waiting: Pending) -> Result<(), Error> {
        let mut inner = self.inner.lock();
        if inner.waiting.len() >= WAITING_MAX {
            return Err(Error::Full);
        }
        inner.journal.append(&waiting.encode_to_vec())?;
        inner.waiting.push_back(waiting);
        self.count.send_replace(inner.waiting.len());
        Ok(())
    }

    pub fn first(&self) -> Option<Pending> {
        self.inner.lock().waiting.front().cloned()
    }

    /// The oldest was delivered. The file is made small again when the last one is, and when half of a full queue is.
    pub fn delivered(&self) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.waiting.pop_front();
        inner.delivered += 1;
        let rewritten = if inner.waiting.is_empty() || inner.delivered >= WAITING_MAX / 2 {
            inner.rewrite()
        } else {
            Ok(())
        };
        self.count.send_replace(inner.waiting.len());
        rewritten
    }

    pub fn len(&self) -> usize {
        self.inner.lock().waiting.len()
    }

    /// Whether one of this attachment waits.
    pub fn has(&self, key: &Key) -> bool {
        let inner = self.inner.lock();
        inner
            .waiting
            .iter()
            .any(|waiting| waiting.key().as_ref() == Some(key))
    }

    /// Whether one that waits says more of the attachment that was invoked then than the servers know.
    pub fn concern(&self, key: &Key, invoked_at_ms: u64) -> bool {
        let concerns = |waiting: &Pending| {
            let release = waiting.release.as_ref();
            let is_earlier = release.is_some_and(|release| release.invoked_at_ms < invoked_at_ms);
            waiting.key().as_ref() == Some(key) && !is_earlier
        };
        self.inner.lock().waiting.iter().any(concerns)
    }

    /// Applies the queue to the attachments. Their file is not synced, so after a crash it may lag behind this one.
    pub fn replay(&self, boot_id: &str, attachments: &mut Attachments) {
        for pending in &self.inner.lock().waiting {
            let Some(key) = pending.key() else { continue };
            if let Some(release) = pending
                .release
                .as_ref()
                .filter(|one| one.boot_id == boot_id)
            {
                attachments.release(&key, release.invoked_at_ms);
            }
            if let Some(OfflineAdd {
                request: Some(request),
                response: Some(response),
                ..
            }) = &pending.given
                && request.boot_id == boot_id
            {
                let known = attachments.get(&key);
                if known.is_none_or(|known| known.invoked_at_ms <= request.invoked_at_ms) {
                    let allocation = Allocation {
                        sandbox: attachments
                            .records()
                            .get(&key)
                            .and_then(Record::sandbox)
                            .cloned(),
                        ..Allocation::offline(request, response)
                    };
                    attachments.insert(key, allocation);
                }
            }
        }
    }

    /// The addresses of all ADDs that wait, also of sandboxes that have ended since.
    pub fn addresses(&self) -> Vec<String> {
        let inner = self.inner.lock();
        let adds = inner.waiting.iter().filter_map(|one| one.given.as_ref());
        adds.flat_map(OfflineAdd::addresses).collect()
    }

    /// Until one waits.
    pub async fn some(&self) {
        // The sender lives as long as this, so the wait cannot fail.
        let _ = self.count.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Until none waits, or for so long at most; whether none does.
    pub async fn none_within(&self, patience: Duration) -> bool {
        let mut count = self.count.subscribe();
        let empty = count.wait_for(|count| *count == 0);
        tokio::time::timeout(patience, empty).await.is_ok()
    }
}

impl Inner {
    fn rewrite(&mut self) -> io::Result<()> {
        let records: Vec<Vec<u8>> = self.waiting.iter().map(Message::encode_to_vec).collect();
        self.journal.replace(records)?;
        self.delivered = 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
