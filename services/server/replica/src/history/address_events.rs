//! Finds everything that happened to one address: the changes of its state, of its claim, and of
//! the reservation that covers it.

use super::lookup::{address_keys, find_by_keys};
use super::posting;
use super::reader::{Query, Reader, decode, unreadable};
use crate::failure::Failure;
use berth_domain::event::EventGroup;
use berth_domain::id::Revision;
use berth_domain::row::Change;
use berth_store::history::{self, Order, Record};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// How many of an address's records on each side of a page are searched for its claim. One is not
/// enough, because the steps of a move between ENIs do not change the claim's row.
const NEAREST_RECORDS: usize = 8;

impl Reader {
    /// Returns a page of the records about an address, and whether more records follow.
    pub(super) fn find_address_events(
        &self,
        address: IpAddr,
        mut bounds: history::Query,
    ) -> Result<(Vec<Record>, bool), Failure> {
        let through = self.store.through().revision;
        bounds.last_revision = bounds.last_revision.min(through);
        let keys = address_keys(address).chain([posting::mention(address)]);
        let (mut records, mut more) = find_by_keys(&self.store, keys, &bounds)?;
        // If more records of the address follow, end the page at the last record that was read.
        // Other changes beyond that record belong to a later page.
        match (records.last().filter(|_| more), bounds.order) {
            (Some(last), Order::OldestFirst) => bounds.last_revision = last.revision,
            (Some(last), Order::NewestFirst) => bounds.first_revision = last.revision,
            (None, _) => {}
        }
        let timeline = self.timeline(Revision(through), None)?;
        let reserved = timeline.map(|all| all.vswitches.reservation_revisions(address));
        let mut revisions = reserved.unwrap_or_default();
        revisions
            .retain(|revision| (bounds.first_revision..=bounds.last_revision).contains(revision));
        revisions.extend(self.unindexed_mentions(address, &records, bounds)?);
        let rank = |revision: u64| match bounds.order {
            Order::OldestFirst => revision,
            Order::NewestFirst => u64::MAX - revision,
        };
        revisions.sort_unstable_by_key(|revision| rank(*revision));
        revisions.dedup();
        for revision in revisions.into_iter().take(bounds.limit + 1) {
            records.extend(self.store.record(revision).map_err(unreadable)?);
        }
        records.sort_by_key(|record| rank(record.revision));
        records.dedup_by_key(|record| record.revision);
        more |= records.len() > bounds.limit;
        records.truncate(bounds.limit);
        Ok((records, more))
    }

    /// Returns the revisions within `bounds` that mention `address`, and that a release up to 0.9.0
    /// stored without [`posting::mention`].
    ///
    /// Those releases did index such events by their claim. A claim that had the address within
    /// `bounds` appears in the address's records on this `page`, or in the nearest ones
    /// outside it.
    fn unindexed_mentions(
        &self,
        address: IpAddr,
        page: &[Record],
        mut bounds: history::Query,
    ) -> Result<Vec<u64>, Failure> {
        let last_unindexed =
            self.last_without(posting::HAS_MENTIONS, &self.last_without_mentions)?;
        if bounds.first_revision > last_unindexed.min(bounds.last_revision) {
            return Ok(Vec::new());
        }
        let nearest = history::Query {
            limit: NEAREST_RECORDS,
            ..history::Query::default()
        };
        let earlier = history::Query {
            last_revision: bounds.first_revision.saturating_sub(1),
            order: Order::NewestFirst,
            ..nearest
        };
        let later = history::Query {
            first_revision: bounds.last_revision + 1,
            order: Order::OldestFirst,
            ..nearest
        };
        let mut groups = decode(page)?;
        for outside in [earlier, later] {
            groups.extend(decode(
                &find_by_keys(&self.store, address_keys(address), &outside)?.0,
            )?);
        }
        bounds.last_revision = bounds.last_revision.min(last_unindexed);
        let mut pending =
            Vec::from_iter(groups.iter().flat_map(|group| claim_keys(group, address)));
        let mut searched = BTreeSet::new();
        let mut revisions = Vec::new();
        while let Some(key) = pending.pop() {
            if searched.insert(key.clone()) {
                for group in self.mentions_under(&key, address, bounds)? {
                    // A transfer renames the claim, so the event may lead to another key.
                    pending.extend(claim_keys(&group, address));
                    revisions.push(group.revision.0);
                }
            }
        }
        Ok(revisions)
    }

    /// Returns the events with the index key `key` that mention `address`. Stops once they are more
    /// than a page.
    fn mentions_under(
        &self,
        key: &[u8],
        address: IpAddr,
        mut bounds: history::Query,
    ) -> Result<Vec<EventGroup>, Failure> {
        let page_size = std::mem::replace(&mut bounds.limit, Query::LIMIT_MAX);
        let mut found = Vec::new();
        while found.len() <= page_size {
            let page = self.store.by_key(key, &bounds).map_err(unreadable)?;
            let groups = decode(&page.records)?.into_iter();
            found.extend(groups.filter(|group| posting::mentions(group).contains(&address)));
            match (page.next, bounds.order) {
                (Some(next), Order::OldestFirst) => bounds.first_revision = next,
                (Some(next), Order::NewestFirst) => bounds.last_revision = next,
                (None, _) => break,
            }
        }
        Ok(found)
    }
}

/// Returns the index keys of the claims that have `address` before or after an event.
fn claim_keys(group: &EventGroup, address: IpAddr) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    for change in &group.changes {
        if let Change::Claim { before, after, .. } = change {
            let rows = before.iter().chain(after);
            let holders = rows.filter(|row| row.addresses.contains(&address));
            keys.extend(holders.map(|row| posting::claim(&row.name)));
        }
    }
    keys
}
