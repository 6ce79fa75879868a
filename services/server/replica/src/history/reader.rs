//! Queries this replica's history. Every answer is complete up to the requested revision.

use super::holdings::Timeline;
use super::lookup::{find, find_first};
use super::progress::Progress;
use super::times::Clocks;
use super::who_has::{WhoHas, changes_address};
use crate::codec::decode_group;
use crate::failure::Failure;
use berth_domain::event::{Chain, EventGroup};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, Change, VSwitch};
use berth_store::history::{self, HistoryReader, Order, Record};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, OnceLock};

/// What event groups are asked about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Everything.
    All,
    /// One address's timeline.
    Address(IpAddr),
    /// The same, and the changes of its reservation. Only for [`Reader::search`], which picks them from all changes of vSwitches.
    AddressAndReservation(IpAddr),
    /// One pod's, incarnation after incarnation.
    Pod {
        namespace: Namespace,
        name: PodName,
    },
    /// One node's, by name; all nodes that ever had it, and the one that has it now.
    Node(NodeName, Option<NodeId>),
    NodeId(NodeId),
    /// One ENI's, and that of the addresses on it.
    Eni(EniId),
    Claim(ClaimName),
    /// One vSwitch's own rows (not its addresses').
    VSwitch(VSwitchName),
    /// All vSwitches' own rows.
    VSwitches,
    /// The events with any of these keys of a namespace, workload or vSwitch. All events of earlier releases count too, because they
    /// lack such keys. So this is only for [`Reader::search`].
    Tagged(Vec<Vec<u8>>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// About what.
    pub subject: Subject,
    /// Wall clock, ms since 1970, included; none = no bound.
    pub from_wall_ms: Option<u64>,
    /// Wall clock, ms since 1970, included; none = no bound.
    pub until_wall_ms: Option<u64>,
    /// Revisions after this one; if the newest come first and this is not 0, before it.
    pub after: Revision,
    /// At most so many, 1 to [`Query::LIMIT_MAX`].
    pub limit: usize,
    pub newest_first: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// In the order asked for.
    pub groups: Vec<EventGroup>,
    /// Whether there are more.
    pub more: bool,
    /// The history is complete up to here.
    pub revision: Revision,
}

/// Reads one replica's history. Cheap to clone; Send and Sync.
#[derive(Clone, Debug)]
pub struct Reader {
    pub store: HistoryReader,
    /// The size above which the writer deletes the oldest events.
    pub limit_bytes: Option<u64>,
    pub(super) progress: Arc<Progress>,
    pub(super) clocks: Arc<Mutex<Clocks>>,
    pub(super) last_untagged: Arc<OnceLock<u64>>,
    pub(super) timeline: Arc<Mutex<Timeline>>,
    pub(super) removed_nodes: Arc<Mutex<BTreeMap<NodeId, NodeName>>>,
}

// === impl Query ===

impl Query {
    /// A page that fits a gRPC message with room.
    pub const LIMIT_MAX: usize = 500;

    /// The revisions of its period. Blocks.
    pub(super) fn revisions(&self, reader: &Reader) -> Result<RangeInclusive<u64>, Failure> {
        let before = match self.from_wall_ms {
            None | Some(0) => 0,
            Some(from_ms) => reader.revision_at(from_ms - 1)?,
        };
        Ok(before + 1..=reader.revision_at(self.until_wall_ms.unwrap_or(u64::MAX))?)
    }

    /// The rest of these revisions, after the last page.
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
            timeline: Arc::default(),
            removed_nodes: Arc::default(),
        }
    }

    /// Durable up to here on this replica.
    pub fn through(&self) -> Revision {
        self.progress.through()
    }

    /// About the last revision that was applied, also if it is not durable yet.
    pub fn newest(&self) -> Revision {
        Revision(self.through().0 + self.progress.behind() as u64)
    }

    /// Durable up to here without a gap; 0 = this replica still has to fetch a part.
    pub fn whole_through(&self) -> Revision {
        match self.store.gaps().is_empty() {
            true => self.through(),
            false => Revision(0),
        }
    }

    /// Suspends retention until the guard is dropped, for a reader of the whole history.
    pub fn keep_whole(&self) -> Arc<()> {
        self.progress.keep_whole()
    }

    /// The oldest revision that is kept.
    pub fn floor(&self) -> Revision {
        Revision(self.store.floor())
    }

    /// Waits until everything up to `at_least` is durable here; the oldest revision that is kept. Refused while anything is
    /// still being fetched.
    pub async fn whole_from(&self, at_least: Revision) -> Result<Revision, Failure> {
        self.complete(at_least, Revision(0)).await?;
        Ok(self.floor())
    }

    /// The chain after a revision; none = it is not kept here, is still to be fetched, or never was.
    pub async fn chain_at(&self, revision: Revision) -> Result<Option<Chain>, Failure> {
        let store = self.store.clone();
        blocking(move || {
            let record = store.record(revision.0).map_err(unreadable)?;
            Ok(record.map(|record| Chain(record.chain)))
        })
        .await
    }

    /// Matching groups, complete up to `at_least`; the writer is waited for.
    pub async fn list(&self, query: Query, at_least: Revision) -> Result<Page, Failure> {
        let revision = self.complete(at_least, Revision(0)).await?;
        let reader = self.clone();
        blocking(move || {
            let bounds = query.bounds(&query.revisions(&reader)?);
            let (records, more) = find(&reader.store, &query.subject, &bounds)?;
            let groups = decode(&records)?;
            // Groups are written in order: whoever reads one that has come since has all before it.
            let newest = groups.iter().map(|group| group.revision).max();
            Ok(Page {
                groups,
                more,
                revision: newest.map_or(revision, |newest| newest.max(revision)),
            })
        })
        .await
    }

    /// Who held an address at that wall time (ms since 1970): by its last change at or before it.
    pub async fn who_has(
        &self,
        address: IpAddr,
        at_wall_ms: u64,
        at_least: Revision,
    ) -> Result<WhoHas, Failure> {
        let revision = self.complete(at_least, Revision(0)).await?;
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
        // A pod that got a lent address during an outage began before its event.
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

    /// The first event within bounds, in their order, that changed an address.
    pub(super) async fn first_change(
        &self,
        address: IpAddr,
        bounds: history::Query,
    ) -> Result<Option<EventGroup>, Failure> {
        let store = self.store.clone();
        let is_wanted = move |group: &EventGroup| changes_address(group, address);
        blocking(move || find_first(&store, &Subject::Address(address), bounds, is_wanted)).await
    }

    /// In which vSwitch's CIDR an address lay at that wall time (ms since 1970), also one that is gone by now.
    #[cfg(test)]
    pub async fn vswitch_of(
        &self,
        address: IpAddr,
        at_wall_ms: u64,
        at_least: Revision,
    ) -> Result<Option<Arc<VSwitch>>, Failure> {
        let known = self.lay(address, Some(at_wall_ms), at_least).await?;
        Ok(known.flatten())
    }

    /// When the first group from a revision on was made, by the wall clock; none = there is none.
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

    /// A group as it is stored, decoded.
    ///
    /// # Errors
    /// `Unavailable` if this version cannot read it.
    pub fn decoded(revision: u64, body: &Bytes) -> Result<EventGroup, Failure> {
        group(revision, body)
    }

    /// Up to `limit` groups after a revision, gap-free; waits until there is one. A revision below the floor is refused.
    pub async fn after(&self, after: Revision, limit: usize) -> Result<Vec<EventGroup>, Failure> {
        let bodies = self.encoded_after(after, Revision(u64::MAX), limit).await?;
        let groups = bodies.iter().map(|(revision, body)| group(*revision, body));
        groups.collect()
    }

    /// As [`Reader::after`], each with its revision, encoded as it is stored, and up to `until`: for sending them to another
    /// replica.
    pub async fn encoded_after(
        &self,
        after: Revision,
        until: Revision,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, Failure> {
        let first = after.0.saturating_add(1);
        self.complete(Revision(first), Revision(first)).await?;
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

    /// Waits until a revision is durable here; how far the history is complete then. What lies before `from` may be missing.
    pub(super) async fn complete(
        &self,
        at_least: Revision,
        from: Revision,
    ) -> Result<Revision, Failure> {
        if !self.progress.reached(at_least).await {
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

/// Where an address lay.
type Place = Option<Arc<VSwitch>>;

/// What a change says of where an address lay before it, and lies from then on; none = nothing.
pub(super) fn lay_in(change: &Change, address: IpAddr) -> Option<(Place, Place)> {
    let Change::VSwitch { before, after, .. } = change else {
        return None;
    };
    let has = |row: &&Arc<VSwitch>| row.contains(address);
    match (before.as_ref().filter(has), after.as_ref().filter(has)) {
        (None, None) => None,
        (before, after) => Some((before.cloned(), after.cloned())),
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

/// Reading the disk blocks; the thread that serves calls must not.
pub async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let result = tokio::task::spawn_blocking(read).await;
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
