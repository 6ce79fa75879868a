//! Finds the history records about a subject, such as an address, pod or node, through the
//! history's index.

use super::reader::{Query, Reader, Subject, decode, unreadable};
use super::{posting, tags};
use crate::failure::Failure;
use berth_domain::event::EventGroup;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::Change;
use berth_store::history::{self, HistoryReader, Order, Record};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::OnceLock;

impl Reader {
    /// Releases up to 0.7.0 did not index events by namespace, workload or vSwitch. Returns the
    /// last revision that was stored without those index keys. May block on disk reads.
    pub(super) fn last_untagged(&self) -> Result<u64, Failure> {
        self.last_without(posting::TAGGED, &self.last_untagged)
    }

    /// Returns the last revision that was stored without the index keys that the `tags` module
    /// computes. Releases up to 0.8.0 did not write those keys.
    pub(super) fn last_without_filter_tags(&self) -> Result<u64, Failure> {
        self.last_without(tags::MARKER, &self.last_without_filter_tags)
    }

    /// Returns the last revision that was stored without the index key `marker`. The result never
    /// changes while the server runs, so it is kept in `cache`.
    pub(super) fn last_without(
        &self,
        marker: &[u8],
        cache: &OnceLock<u64>,
    ) -> Result<u64, Failure> {
        if let Some(known) = cache.get() {
            return Ok(*known);
        }
        let last = self.store.last_revision_without_key(marker);
        let last = last.map_err(unreadable)?;
        Ok(*cache.get_or_init(|| last))
    }

    /// Returns a page of the records about a subject, and whether more records follow.
    pub(super) fn find(
        &self,
        subject: &Subject,
        bounds: history::Query,
    ) -> Result<(Vec<Record>, bool), Failure> {
        match subject {
            Subject::Tagged(keys) => self.find_tagged(keys, bounds),
            Subject::AddressAndReservation(at) => self.find_address_events(*at, bounds),
            _ => find(&self.store, subject, &bounds),
        }
    }

    /// Finds the records that have any of these index keys. Earlier releases did not write such
    /// keys, so their records cannot be filtered here. The result therefore includes every record
    /// that those releases stored.
    fn find_tagged(
        &self,
        keys: &[Vec<u8>],
        bounds: history::Query,
    ) -> Result<(Vec<Record>, bool), Failure> {
        let last_untagged = if keys.iter().any(|key| tags::is_tag(key)) {
            self.last_without_filter_tags()?
        } else {
            self.last_untagged()?
        };
        let older = history::Query {
            last_revision: bounds.last_revision.min(last_untagged),
            ..bounds
        };
        let newer = history::Query {
            first_revision: bounds.first_revision.max(last_untagged + 1),
            ..bounds
        };
        let mut parts = [older, newer];
        if bounds.order == Order::NewestFirst {
            parts.reverse();
        }
        let mut all = Vec::new();
        for part in parts {
            let (records, more) = if part.last_revision <= last_untagged {
                find(&self.store, &Subject::All, &part)?
            } else {
                find_by_keys(&self.store, keys.iter().cloned(), &part)?
            };
            all.extend(records);
            if more {
                return Ok((all, true));
            }
        }
        Ok((all, false))
    }
}

/// Finds records like [`Reader::find`], for the subjects that need only the index.
fn find(
    store: &HistoryReader,
    subject: &Subject,
    bounds: &history::Query,
) -> Result<(Vec<Record>, bool), Failure> {
    let result = match (posting::subject_key(subject), subject) {
        (_, Subject::Address(at @ IpAddr::V4(_))) => {
            return find_by_keys(store, address_keys(*at), bounds);
        }
        (Some(key), _) => store.by_key(&key, bounds),
        (None, Subject::Node(name, now)) => {
            let mut ids = node_ids(store, name)?;
            // Also add the node's current id. The lookup by name misses it if the node's
            // registration is so old that it has been deleted from the history.
            ids.extend(*now);
            return find_by_keys(store, ids.into_iter().map(posting::node), bounds);
        }
        (None, _) => store.range(bounds),
    };
    let page = result.map_err(unreadable)?;
    Ok((page.records, page.next.is_some()))
}

/// Returns the index keys of an address. An IPv4 address has two, because cluster versions 1 to 4
/// stored some IPv4 addresses in their IPv4-mapped IPv6 form.
pub fn address_keys(address: IpAddr) -> impl Iterator<Item = Vec<u8>> {
    let mapped = match address {
        IpAddr::V4(four) => Some(four.to_ipv6_mapped().into()),
        IpAddr::V6(_) => None,
    };
    let spellings = std::iter::once(address).chain(mapped);
    spellings.filter_map(|at| posting::subject_key(&Subject::Address(at)))
}

/// Returns the ids of all nodes that have had this name, as far back as the history goes.
///
/// Older releases registered names with capital letters, so this tries the exact spelling first. If
/// that finds nothing, it tries the name in lower case.
pub(super) fn node_ids(
    store: &HistoryReader,
    name: &NodeName,
) -> Result<BTreeSet<NodeId>, Failure> {
    let everything = history::Query {
        limit: Query::LIMIT_MAX,
        ..history::Query::default()
    };
    let called = |name: &NodeName| store.by_key(&posting::node_name(name), &everything);
    let mut name = name.clone();
    let mut named = called(&name).map_err(unreadable)?;
    if named.records.is_empty() {
        name = name.to_lowercase();
        named = called(&name).map_err(unreadable)?;
    }
    let mut ids = BTreeSet::new();
    for group in decode(&named.records)? {
        ids.extend(group.changes.iter().filter_map(|change| match change {
            Change::Node { id, before, after } => {
                let rows = [before, after].into_iter().flatten();
                rows.into_iter().any(|row| row.name == name).then_some(*id)
            }
            _ => None,
        }));
    }
    Ok(ids)
}

/// Returns the time at which the node was registered, or `None` if that event is no longer in the
/// history.
pub(super) fn registration_wall_ms(
    store: &HistoryReader,
    node: NodeId,
) -> Result<Option<u64>, Failure> {
    let oldest = history::Query {
        order: Order::OldestFirst,
        limit: 1,
        ..history::Query::default()
    };
    let page = store
        .by_key(&posting::node(node), &oldest)
        .map_err(unreadable)?;
    let registers = |change: &Change| matches!(change, Change::Node { before: None, .. });
    let first = decode(&page.records)?.pop();
    Ok(first
        .filter(|group| group.changes.iter().any(registers))
        .map(|group| group.wall_time_ms))
}

/// Returns the first event about `subject`, in the order given by `bounds`, for which `is_wanted`
/// is true.
pub(super) fn find_first(
    store: &HistoryReader,
    subject: &Subject,
    mut bounds: history::Query,
    is_wanted: impl Fn(&EventGroup) -> bool,
) -> Result<Option<EventGroup>, Failure> {
    bounds.limit = 1;
    loop {
        let (records, more) = find(store, subject, &bounds)?;
        let found = decode(&records)?.into_iter().find(&is_wanted);
        let Some(last) = records.last().filter(|_| more && found.is_none()) else {
            return Ok(found);
        };
        match bounds.order {
            Order::OldestFirst => bounds.first_revision = last.revision + 1,
            Order::NewestFirst => bounds.last_revision = last.revision - 1,
        }
        bounds.limit = (bounds.limit * 2).min(Query::LIMIT_MAX);
    }
}

/// Returns a page of the records that have any of these index keys, without duplicates, and whether
/// more records follow.
pub(super) fn find_by_keys(
    store: &HistoryReader,
    keys: impl Iterator<Item = Vec<u8>>,
    bounds: &history::Query,
) -> Result<(Vec<Record>, bool), Failure> {
    let mut found: BTreeMap<u64, Record> = BTreeMap::new();
    let mut more = false;
    let mut bounds = *bounds;
    for key in keys {
        let page = store.by_key(&key, &bounds).map_err(unreadable)?;
        // This key alone may have more records than fit on the page. Later records of the other
        // keys then cannot be on the page either. Narrow the bounds, so that those keys need fewer
        // index lookups.
        match (page.next, bounds.order) {
            (Some(next), Order::OldestFirst) => bounds.last_revision = next - 1,
            (Some(next), Order::NewestFirst) => bounds.first_revision = next + 1,
            (None, _) => {}
        }
        more |= page.next.is_some();
        found.extend(
            page.records
                .into_iter()
                .map(|record| (record.revision, record)),
        );
    }
    found.retain(|revision, _| (bounds.first_revision..=bounds.last_revision).contains(revision));
    let mut records: Vec<Record> = found.into_values().collect();
    if bounds.order == Order::NewestFirst {
        records.reverse();
    }
    more |= records.len() > bounds.limit;
    records.truncate(bounds.limit);
    Ok((records, more))
}
