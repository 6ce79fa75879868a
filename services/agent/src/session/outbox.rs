//! The outbox is the agent's queue of requests that the servers have not received yet. It holds
//! DELs, and ADDs that the agent served while the servers had no leader.
//!
//! Each request is written to the file `releases` before the agent replies to the CNI plugin. The
//! requests are delivered in order.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use berth_proto::v1::{AllocateRequest, AllocateResponse, ReleaseRequest};
use prost::Message;
use tokio::sync::watch;

use crate::journal::Journal;
use crate::pods::attachments::Attachments;
use crate::pods::record::{Allocation, Key, Record, addresses};
use crate::pods::sandbox::Sandbox;
use parking_lot::Mutex;

/// The maximum number of queued requests, which is twice the number of pods on the largest node. An
/// unlimited queue could fill the disk.
pub const WAITING_MAX: usize = 512;

/// An ADD that the agent served without the servers. This message is stored on disk, so never reuse
/// a field number.
#[derive(Clone, PartialEq, Message)]
pub struct OfflineAdd {
    #[prost(message, optional, tag = "1")]
    pub request: Option<AllocateRequest>,
    #[prost(message, optional, tag = "2")]
    pub response: Option<AllocateResponse>,
    /// The time at which the ADD was served, in ms since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub wall_time_ms: u64,
}

/// A queued DEL or ADD that has not reached the servers yet. This message is stored on disk, so
/// never reuse a field number.
#[derive(Clone, PartialEq, Message)]
pub struct Pending {
    /// The release to send to the servers. `None` if this entry is an ADD.
    #[prost(message, optional, tag = "1")]
    pub release: Option<ReleaseRequest>,
    /// The sandbox to check before sending the release, to see whether the addresses are gone from
    /// it. Set only for static addresses, because only those can have another pod waiting for them.
    #[prost(message, optional, tag = "2")]
    pub sandbox: Option<Sandbox>,
    /// The static addresses that must be gone from `sandbox`.
    #[prost(string, repeated, tag = "3")]
    pub addresses: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub given: Option<OfflineAdd>,
    /// The DEL's W3C trace context, or empty if it has none.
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

/// The on-disk queue of DELs and ADDs that have not reached the servers yet, oldest first.
#[derive(Debug)]
pub struct Outbox {
    inner: Mutex<Inner>,
    count: watch::Sender<usize>,
}

#[derive(Debug)]
struct Inner {
    journal: Journal,
    waiting: VecDeque<Pending>,
    /// The number of delivered requests that are still in the file. After a crash they are sent
    /// again, which is harmless.
    delivered: usize,
}

impl Pending {
    pub fn key(&self) -> Option<Key> {
        let released = self.release.as_ref().map(|release| &release.attachment);
        let asked = self.given.as_ref().and_then(|given| given.request.as_ref());
        let attachment = released.or(asked.map(|request| &request.attachment))?;
        attachment.as_ref().map(Key::from)
    }

    /// Returns the static addresses that must be gone from the sandbox before the release is sent.
    pub fn static_addresses(&self) -> Vec<IpAddr> {
        addresses(&self.addresses)
    }
}

impl OfflineAdd {
    pub fn addresses(&self) -> Vec<String> {
        let assigned = self
            .response
            .iter()
            .flat_map(|response| &response.addresses);
        assigned.map(|assigned| assigned.address.clone()).collect()
    }
}

impl Outbox {
    /// Opens the queue's file, and loads the requests that an earlier run did not deliver.
    pub fn open(path: &Path) -> io::Result<Self> {
        let (journal, records) = Journal::open(path)?;
        let decoded = records.iter().map(|record| Pending::decode(&record[..]));
        // Skip a record that cannot be decoded, which a newer agent must have written. The servers
        // eventually detect by other means that its sandbox is gone.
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

    /// Appends a request to the queue, and blocks until it is synced to disk.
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

    /// Removes the oldest request from the queue, after it has been delivered. Delivered requests
    /// stay in the file until it is rewritten. That happens when the queue becomes empty, or when
    /// they add up to half its capacity.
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

    /// Returns true if a request for this attachment is queued.
    pub fn has(&self, key: &Key) -> bool {
        let inner = self.inner.lock();
        inner
            .waiting
            .iter()
            .any(|waiting| waiting.key().as_ref() == Some(key))
    }

    /// Returns true if a request for this attachment is still queued, so that the servers' record
    /// of the attachment is outdated.
    ///
    /// `invoked_at_ms` is the start time of the attachment's ADD. A queued DEL that started before
    /// that ADD does not count.
    pub fn affects(&self, key: &Key, invoked_at_ms: u64) -> bool {
        let concerns = |waiting: &Pending| {
            let release = waiting.release.as_ref();
            let is_earlier = release.is_some_and(|release| release.invoked_at_ms < invoked_at_ms);
            waiting.key().as_ref() == Some(key) && !is_earlier
        };
        self.inner.lock().waiting.iter().any(concerns)
    }

    /// Applies the queued requests to the table of attachments. This is needed after a crash. The
    /// queue is synced to disk but the table is not, so the table may lack the latest changes.
    pub fn replay(&self, boot_id: &str, attachments: &mut Attachments) {
        for pending in &self.inner.lock().waiting {
            let Some(key) = pending.key() else { continue };
            if let Some(release) = pending
                .release
                .as_ref()
                .filter(|release| release.boot_id == boot_id)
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

    /// Returns the addresses of all queued ADDs, including those whose sandbox has ended since.
    pub fn addresses(&self) -> Vec<String> {
        let inner = self.inner.lock();
        let adds = inner
            .waiting
            .iter()
            .filter_map(|pending| pending.given.as_ref());
        adds.flat_map(OfflineAdd::addresses).collect()
    }

    /// Waits until the queue has at least one request.
    pub async fn wait_until_not_empty(&self) {
        // The wait cannot fail, because the sender lives as long as `self`.
        let _ = self.count.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Waits until the queue is empty, for at most `limit`. Returns true if it is empty.
    pub async fn wait_until_empty(&self, limit: Duration) -> bool {
        let mut count = self.count.subscribe();
        let empty = count.wait_for(|count| *count == 0);
        tokio::time::timeout(limit, empty).await.is_ok()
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
