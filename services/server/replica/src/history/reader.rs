//! Queries on this replica's history. Each query first waits until the history is complete up to
//! the revision that the caller requires.

use super::holdings::Timeline;
use super::lookup::find_first;
use super::progress::Progress;
use super::times::Clocks;
use super::who_has::{WhoHas, changes_address};
use crate::codec::decode_group;
use crate::failure::Failure;
use berth_domain::event::{Chain, EventGroup};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::AddressState;
use berth_store::history::{self, HistoryReader, Order, Record};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

/// Selects which events a history query returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// All events.
    All,
    /// The events that concern one address.
    Address(IpAddr),
    /// The events that concern one address, plus changes to its claim and to the reservation that
    /// covers it.
    AddressAndReservation(IpAddr),
    /// The events of all pods that have had this namespace and name.
    Pod {
        namespace: Namespace,
        name: PodName,
    },
    /// The events of all nodes that have had this name. The id is that of the node that currently
    /// has the name, if any.
    Node(NodeName, Option<NodeId>),
    NodeId(NodeId),
    /// The events of one ENI, and of the addresses on it.
    Eni(EniId),
    Claim(ClaimName),
    /// The changes to one vSwitch's own row, not including changes to its addresses.
    VSwitch(VSwitchName),
    /// The events that have any of these index keys. A key stands for a namespace, a workload, a
    /// vSwitch, or one of the properties in [`super::tags`].
    ///
    /// Earlier releases did not write such keys, so all events that they stored are included too.
    /// The results must therefore be filtered, and only [`Reader::search`] does that.
    Tagged(Vec<Vec<u8>>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// Which events to return, for example those of one address or pod.
    pub subject: Subject,
    /// The earliest event time to include, in milliseconds since 1970. `None` means no lower bound.
    pub from_wall_ms: Option<u64>,
    /// The latest event time to include, in milliseconds since 1970. `None` means no upper bound.
    pub until_wall_ms: Option<u64>,
    /// The revision at which the previous page ended, or 0 for the first page. The query returns
    /// later revisions, or earlier ones if `newest_first` is set.
    pub after: Revision,
    /// The most revisions whose events are returned, from 1 to [`Query::LIMIT_MAX`].
    pub limit: usize,
    pub newest_first: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The matching event groups, in the requested order.
    pub groups: Vec<EventGroup>,
    /// True if more results may follow this page.
    pub more: bool,
    /// The revision up to which the history was complete when this page was read.
    pub revision: Revision,
}

/// Queries one replica's history. It is cheap to clone, and can be shared between threads.
#[derive(Clone, Debug)]
pub struct Reader {
    pub store: HistoryReader,
    /// The history's size limit, above which the writer deletes the oldest events. `None` means no
    /// limit.
    pub limit_bytes: Option<u64>,
    pub(super) progress: Arc<Progress>,
    pub(super) clocks: Arc<Mutex<Clocks>>,
    pub(super) last_untagged: Arc<OnceLock<u64>>,
    pub(super) last_without_filter_tags: Arc<OnceLock<u64>>,
    pub(super) last_without_mentions: Arc<OnceLock<u64>>,
    pub(super) timeline: Arc<Mutex<Timeline>>,
    pub(super) removed_nodes: Arc<Mutex<BTreeMap<NodeId, NodeName>>>,
    /// If set, replaces the store as the source of running hashes.
    #[cfg(feature = "planted")]
    chains: Option<Arc<dyn Chains>>,
}

/// A source of the history's running hashes other than the store.
#[cfg(feature = "planted")]
pub trait Chains: std::fmt::Debug + Send + Sync {
    fn chain_at(&self, revision: Revision) -> Option<Chain>;
}

// === impl Query ===

impl Query {
    /// The most revisions whose events are returned in one page.
    pub const LIMIT_MAX: usize = 500;

    /// Converts the query's time bounds to a range of revisions. May block on disk reads.
    pub(super) fn revisions(&self, reader: &Reader) -> Result<RangeInclusive<u64>, Failure> {
        let before = match self.from_wall_ms {
            None | Some(0) => 0,
            Some(from_ms) => reader.revision_at(from_ms - 1)?,
        };
        Ok(before + 1..=reader.revision_at(self.until_wall_ms.unwrap_or(u64::MAX))?)
    }

    /// Returns the store query for the next page: the part of `revisions` that comes after the
    /// previous page.
    pub(super) fn bounds(&self, revisions: &RangeInclusive<u64>) -> history::Query {
        let mut bounds = history::Query {
            first_revision: *revisions.start(),
            last_revision: *revisions.end(),
            limit: self.limit.clamp(1, Self::LIMIT_MAX),
            ..history::Query::default()
        };
        if !self.newest_first {
            bounds.order = Order::OldestFirst;
            bounds.first_revision = bounds.first_revision.max(self.after.0.saturating_add(1));
        } else if let Some(last) = self.after.0.checked_sub(1) {
            bounds.last_revision = bounds.last_revision.min(last);
        }
        bounds
    }
}

// === impl Reader ===

impl Reader {
    pub fn new(store: HistoryReader, progress: Arc<Progress>) -> Self {
        Self {
            store,
            limit_bytes: None,
            progress,
            clocks: Arc::default(),
            last_untagged: Arc::default(),
            last_without_filter_tags: Arc::default(),
            last_without_mentions: Arc::default(),
            timeline: Arc::default(),
            removed_nodes: Arc::default(),
            #[cfg(feature = "planted")]
            chains: None,
        }
    }

    /// Makes [`Self::chain_at`] ask `chains` instead of the store. The simulator needs this,
    /// because its histories are not on a disk.
    #[cfg(feature = "planted")]
    pub fn with_chains(mut self, chains: Arc<dyn Chains>) -> Self {
        self.chains = Some(chains);
        self
    }

    /// Returns the revision up to which this replica's history is durable.
    pub fn through(&self) -> Revision {
        self.progress.through()
    }

    /// Returns an estimate of the last applied revision, including events that are not durable yet.
    pub fn newest(&self) -> Revision {
        Revision(self.through().0 + self.progress.behind() as u64)
    }

    /// Returns the revision up to which the history is durable, or 0 if it has a gap that this
    /// replica must still fetch.
    pub fn complete_through(&self) -> Revision {
        if self.store.gaps().is_empty() {
            self.through()
        } else {
            Revision(0)
        }
    }

    /// Stops old events from being deleted until the returned guard is dropped. Use it while
    /// reading the whole history.
    pub fn suspend_retention(&self) -> Arc<()> {
        self.progress.suspend_retention()
    }

    /// Returns the oldest revision that is still kept. Older events have been deleted.
    pub fn floor(&self) -> Revision {
        Revision(self.store.floor())
    }

    /// Waits until the history is durable up to `at_least`, and returns the oldest revision that is
    /// still kept. Fails if this replica is still fetching missing events from another replica.
    pub async fn wait_for_whole_history(&self, at_least: Revision) -> Result<Revision, Failure> {
        self.wait_until_complete(at_least, Revision(0)).await?;
        Ok(self.floor())
    }

    /// Returns the history's running hash at `revision`. Returns `None` if that revision has been
    /// deleted, has not been fetched yet, or was never used.
    pub async fn chain_at(&self, revision: Revision) -> Result<Option<Chain>, Failure> {
        #[cfg(feature = "planted")]
        if let Some(chains) = &self.chains {
            return Ok(chains.chain_at(revision));
        }
        let store = self.store.clone();
        blocking(move || {
            let record = store.record(revision.0).map_err(unreadable)?;
            Ok(record.map(|record| Chain(record.chain)))
        })
        .await
    }

    /// Returns a page of the event groups that match `query`. First waits until the history is
    /// durable up to `at_least`.
    pub async fn list(&self, query: Query, at_least: Revision) -> Result<Page, Failure> {
        let revision = self.wait_until_complete(at_least, Revision(0)).await?;
        let reader = self.clone();
        blocking(move || {
            let bounds = query.bounds(&query.revisions(&reader)?);
            let (records, more) = reader.find(&query.subject, bounds)?;
            let groups = decode(&records)?;
            // The page may contain revisions that were written after the wait above. Revisions are
            // written in order, so the history is complete up to the newest one on the page too.
            let newest = groups.iter().map(|group| group.revision).max();
            Ok(Page {
                groups,
                more,
                revision: newest.map_or(revision, |newest| newest.max(revision)),
            })
        })
        .await
    }

    /// Returns the state and holder of `address` at the time `at_wall_ms`, based on its last change
    /// at or before that time.
    pub async fn who_has(
        &self,
        address: IpAddr,
        at_wall_ms: u64,
        at_least: Revision,
    ) -> Result<WhoHas, Failure> {
        let revision = self.wait_until_complete(at_least, Revision(0)).await?;
        let reader = self.clone();
        let (corrections, last_revision) =
            blocking(move || Ok((reader.read_corrections()?, reader.revision_at(at_wall_ms)?)))
                .await?;
        let bounds = history::Query {
            last_revision,
            ..history::Query::default()
        };
        let after = |group: EventGroup| WhoHas {
            since_wall_ms: corrections
                .estimate(group.revision, group.wall_time_ms)
                .likely_ms,
            ..WhoHas::after(&group, address, revision.max(group.revision))
        };
        let Some(then) = self.first_change(address, bounds).await?.map(after) else {
            return Ok(WhoHas {
                revision,
                ..WhoHas::default()
            });
        };
        // An address can be lent to a node, which may then assign it while the servers have no
        // leader. The ledger records such an allocation only later. So if the address was lent,
        // check whether its next change is an allocation that had already begun at `at_wall_ms`.
        let later = history::Query {
            first_revision: then.since_revision.0 + 1,
            order: Order::OldestFirst,
            ..history::Query::default()
        };
        if matches!(then.state, Some(AddressState::Lent { .. }))
            && let Some(next) = self.first_change(address, later).await?.map(after)
            && let Some(row) = &next.allocation
            && let since_wall_ms = corrections
                .estimate(next.since_revision, row.bound_wall_ms)
                .likely_ms
            && since_wall_ms <= at_wall_ms
        {
            return Ok(WhoHas {
                since_wall_ms,
                ..next
            });
        }
        Ok(then)
    }

    /// Returns the first event that changed `address`, searching within `bounds` in the order that
    /// they specify.
    pub(super) async fn first_change(
        &self,
        address: IpAddr,
        bounds: history::Query,
    ) -> Result<Option<EventGroup>, Failure> {
        let store = self.store.clone();
        let is_wanted = move |group: &EventGroup| changes_address(group, address);
        blocking(move || find_first(&store, &Subject::Address(address), bounds, is_wanted)).await
    }

    /// Returns the time of the first event group at or after revision `from`, or `None` if there is
    /// none.
    pub async fn wall_ms(&self, from: Revision) -> Result<Option<u64>, Failure> {
        let store = self.store.clone();
        let first = history::Query {
            first_revision: from.0,
            order: Order::OldestFirst,
            limit: 1,
            ..history::Query::default()
        };
        blocking(move || {
            let page = store.range(&first).map_err(unreadable)?;
            Ok(page.records.first().map(|record| record.wall_ms))
        })
        .await
    }

    /// Decodes the stored body of an event group.
    ///
    /// # Errors
    /// Returns `Unavailable` if this version of the program cannot decode it.
    pub fn decode_group_body(revision: u64, body: &Bytes) -> Result<EventGroup, Failure> {
        group(revision, body)
    }

    /// Returns the events of up to `limit` consecutive revisions after revision `after`. Waits
    /// until there is at least one. Fails if the next revision has already been deleted from the
    /// history.
    pub async fn after(&self, after: Revision, limit: usize) -> Result<Vec<EventGroup>, Failure> {
        let bodies = self.encoded_after(after, Revision(u64::MAX), limit).await?;
        let groups = bodies.iter().map(|(revision, body)| group(*revision, body));
        groups.collect()
    }

    /// Returns events like [`Reader::after`], but only up to revision `until`, and without decoding
    /// them. Each item is a revision number with its encoded events. Used to send history to
    /// another replica, or to write it into a backup.
    pub async fn encoded_after(
        &self,
        after: Revision,
        until: Revision,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, Failure> {
        let first = after.0.saturating_add(1);
        self.wait_until_complete(Revision(first), Revision(first))
            .await?;
        let floor = self.store.floor();
        if first < floor {
            return Err(Failure::Refused(Refusal::Invalid {
                field: "after_revision",
                reason: format!(
                    "{after} is before the retained history; the oldest revision is {floor}, so start from there"
                ),
            }));
        }
        let store = self.store.clone();
        let bounds = history::Query {
            first_revision: first,
            last_revision: until.0,
            order: Order::OldestFirst,
            limit: limit.clamp(1, Query::LIMIT_MAX),
            ..history::Query::default()
        };
        blocking(move || {
            let records = store.range(&bounds).map_err(unreadable)?.records;
            let group = |record: Record| (record.revision, record.body);
            Ok(records.into_iter().map(group).collect())
        })
        .await
    }

    /// Waits until revision `at_least` is durable, and returns the newest durable revision. Fails
    /// if the history has a gap at or after revision `from`.
    pub(super) async fn wait_until_complete(
        &self,
        at_least: Revision,
        from: Revision,
    ) -> Result<Revision, Failure> {
        if !self.progress.wait_until_durable(at_least).await {
            return Err(unavailable("this server has stopped recording its history, because it is shutting down or hit an error; try another server".into()));
        }
        match self.store.gaps().iter().find(|gap| gap.last >= from.0) {
            Some(gap) => Err(unavailable(format!(
                "revisions {} to {} of the history are still being fetched from another server; try again later",
                gap.first, gap.last
            ))),
            None => Ok(self.progress.through()),
        }
    }
}

pub(super) fn decode(records: &[Record]) -> Result<Vec<EventGroup>, Failure> {
    records
        .iter()
        .map(|record| group(record.revision, &record.body))
        .collect()
}

fn group(revision: u64, body: &[u8]) -> Result<EventGroup, Failure> {
    decode_group(body).map_err(|error| {
        unavailable(format!(
            "cannot decode the history event at revision {revision}: {error}; this server's copy is damaged or was written by a newer \
             berthd, so try another server"
        ))
    })
}

/// Runs a disk read on Tokio's blocking pool, so that it does not block the thread that serves
/// requests.
pub async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let meter = crate::costs::Meter::of_task();
    let result = tokio::task::spawn_blocking(move || meter.measure(read)).await;
    result.unwrap_or_else(|error| {
        Err(unavailable(format!(
            "reading the history failed: {error}; try again, and report a bug if it recurs"
        )))
    })
}

pub fn unreadable(error: berth_store::Error) -> Failure {
    unavailable(format!(
        "the history cannot be read: {error}; try another server, and check this server's disk"
    ))
}

fn unavailable(reason: String) -> Failure {
    Failure::Unavailable { reason }
}
