//! Builds one page of holdings (who held which address, and when). Reservations and nodes come
//! first, then the pods and claims that still hold their addresses, and then the holdings that have
//! ended.

use super::cursor::{Cursor, Stage};
use super::holder::handovers;
use super::{End, Holder, Holding, Page, Period, Present, Query, coverage};
use crate::failure::Failure;
use crate::history::lookup::{address_keys, node_ids, registration_wall_ms};
use crate::history::who_has::changes_address;
use crate::history::{Reader, posting, unreadable};
use berth_domain::address::{address, number};
use berth_domain::event::EventGroup;
use berth_domain::id::{ClaimIdentity, Namespace, NodeName, PodName};
use berth_store::history::{Scan, Term};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

struct Listing<'a> {
    reader: &'a Reader,
    query: &'a Query,
    present: &'a Present,
    deadline: Instant,
    oldest_wall_ms: u64,
    holdings: Vec<Holding>,
}

pub(super) fn page(reader: &Reader, query: &Query, present: &Present) -> Result<Page, Failure> {
    let mut listing = Listing {
        reader,
        query,
        present,
        deadline: Instant::now() + query.page_time,
        oldest_wall_ms: coverage::oldest_wall_ms(&reader.store)?,
        holdings: Vec::new(),
    };
    let revision = present.cursor.revision;
    Ok(Page {
        next: listing.fill()?.map(|stage| Cursor { revision, stage }),
        holdings: listing.holdings,
        revision,
        // Look for periods of missing history last, because old events may have been deleted while
        // the page was being built.
        gaps: coverage::gaps(reader, query.addresses.whole_period())?,
    })
}

impl<'a> Listing<'a> {
    /// Fills the page with results. Returns the position at which the next page starts, or `None`
    /// if the listing is complete.
    fn fill(&mut self) -> Result<Option<Stage>, Failure> {
        let store = &self.reader.store;
        let until_wall_ms = self
            .stored_time_range(self.query.addresses.whole_period())
            .until_wall_ms;
        if store.floor() <= 1
            && until_wall_ms < self.oldest_wall_ms
            && store
                .revision_at(until_wall_ms)
                .map_err(unreadable)?
                .is_none()
        {
            return Ok(None);
        }
        let mut stage = self.present.cursor.stage.clone();
        if let Stage::Timeline(count) = stage {
            stage = self.timeline(count)?;
        }
        if let Stage::Current(first) = stage {
            stage = self.list_current(first)?;
        }
        match stage {
            Stage::Ended {
                first_revision,
                passed,
            } => self.list_ended(first_revision, passed),
            stage => Ok(Some(stage)),
        }
    }

    /// Returns the range of stored timestamps that must be scanned to find all events in `period`,
    /// allowing for known clock errors.
    fn stored_time_range(&self, period: Period) -> Period {
        self.query.corrections.widen(period)
    }

    fn is_full(&self) -> bool {
        self.holdings.len() >= self.query.page_size.max(1)
    }

    fn is_past_deadline(&self) -> bool {
        Instant::now() >= self.deadline
    }

    fn timeline(&mut self, count: usize) -> Result<Stage, Failure> {
        if !self.query.may_match_ranges() {
            return Ok(Stage::Current(0));
        }
        let mut all = match self
            .reader
            .timeline(self.present.revision, Some(self.deadline))?
        {
            Some(timeline) => {
                timeline.holdings(&self.query.addresses, self.present, self.oldest_wall_ms)
            }
            None => return Ok(Stage::Timeline(count)),
        };
        all.extend(self.reported_nodes()?);
        // Filter before counting, because the cursor stores that count. Otherwise a node added
        // between two pages would shift the position, even in a query that excludes nodes.
        let query = self.query;
        let all = all
            .into_iter()
            .filter(|holding| query.matches(&holding.holder));
        for (count, holding) in all.enumerate().skip(count) {
            if self.is_full() {
                return Ok(Stage::Timeline(count));
            }
            self.push(holding);
        }
        Ok(Stage::Current(0))
    }

    /// Returns results for the node addresses that Kubernetes reports but the ledger does not
    /// store. No history event mentions these addresses, so a node is assumed to have held them
    /// since it was registered.
    fn reported_nodes(&self) -> Result<Vec<Holding>, Failure> {
        let mut holdings = Vec::new();
        for &(at, node) in &self.present.reported_addresses {
            let mut holding = Holding::new(at, Holder::Node(node), self.oldest_wall_ms);
            if self
                .query
                .addresses
                .periods_in(holding.range)
                .next()
                .is_some()
            {
                if let Some(wall_ms) = registration_wall_ms(&self.reader.store, node)? {
                    holding.begin_at(wall_ms);
                }
                holdings.push(holding);
            }
        }
        Ok(holdings)
    }

    fn list_current(&mut self, first: u128) -> Result<Stage, Failure> {
        let present = self.present;
        let mut holders = self.changed_since_first_page(first)?;
        for (at, holder) in &present.current_holders {
            let unchanged = || (Some(holder.clone()), present.revision.0);
            holders.entry(*at).or_insert_with(unchanged);
        }
        for (at, (holder, revision)) in holders {
            let Some(holder) = holder else { continue };
            let reads_disk = holder.claim_with_start_event().is_some();
            if self.is_full() || reads_disk && at > first && self.is_past_deadline() {
                return Ok(Stage::Current(at));
            }
            self.add(address(at), holder, revision, None)?;
        }
        let ended = Stage::Ended {
            first_revision: 1,
            passed: Vec::new(),
        };
        Ok(present.first_unexamined.map_or(ended, Stage::Current))
    }

    /// Finds the addresses on this page whose holder has changed since the first page was read. All
    /// pages must show the state at that time. Maps each such address to its earlier holder and to
    /// the last revision before the change.
    fn changed_since_first_page(
        &self,
        first: u128,
    ) -> Result<BTreeMap<u128, (Option<Holder>, u64)>, Failure> {
        let present = self.present;
        let mut holders = BTreeMap::new();
        if present.cursor.revision == present.revision {
            return Ok(holders);
        }
        let mut scan = self.scan(present.cursor.revision.0 + 1..=present.revision.0, 0)?;
        while scan.position().is_some() {
            for record in scan.step().map_err(unreadable)? {
                for (at, handover) in
                    handovers(&Reader::decode_group_body(record.revision, &record.body)?)
                {
                    let at = number(at);
                    if at >= first && present.first_unexamined.is_none_or(|rest| at < rest) {
                        holders
                            .entry(at)
                            .or_insert((handover.before, record.revision - 1));
                    }
                }
            }
        }
        Ok(holders)
    }

    fn list_ended(&mut self, first: u64, mut passed: Vec<u8>) -> Result<Option<Stage>, Failure> {
        let addresses = &self.query.addresses;
        let end = self.present.cursor.revision.0;
        // Scan the events stored by earlier releases separately, because they have fewer index
        // keys.
        let old_parts = [
            self.reader.last_untagged()?,
            self.reader.last_without_filter_tags()?,
        ];
        let last = old_parts
            .into_iter()
            .filter(|last| first <= *last)
            .fold(end, u64::min);
        let mut scan = self.scan(first..=last, u64::MAX)?;
        if addresses.is_indexed {
            passed.resize(addresses.spans.len().div_ceil(8), 0);
            for (place, span) in addresses.spans.iter().enumerate() {
                if passed[place / 8] & 1 << (place % 8) != 0 {
                    scan.set_last_wall_ms(place, self.stored_time_range(span.period).until_wall_ms);
                }
            }
        }
        let resume = |first_revision, passed| {
            Ok(Some(Stage::Ended {
                first_revision,
                passed,
            }))
        };
        while let Some(position) = scan.position() {
            if position > first && self.is_past_deadline() {
                return resume(position, passed);
            }
            for record in scan.step().map_err(unreadable)? {
                if self.is_full() {
                    return resume(record.revision, passed);
                }
                let group = Reader::decode_group_body(record.revision, &record.body)?;
                for (at, handover) in handovers(&group) {
                    let Some(place) = addresses.position(at) else {
                        continue;
                    };
                    let period = self.stored_time_range(addresses.spans[place].period);
                    if addresses.is_indexed {
                        if !changes_address(&group, at) {
                            // This event transferred a claim without changing the address's own
                            // row, so skip it. The holder before the transfer is not lost: `add`
                            // finds it by going back from the next holder.
                            continue;
                        }
                        // Prefer the start time in the pod's allocation to the event's time. If the
                        // node assigned the address while the servers were down, the event was only
                        // recorded later.
                        let bound = handover.after.as_ref().and_then(Holder::bound_wall_ms);
                        if bound.unwrap_or(group.wall_time_ms) > period.until_wall_ms {
                            // The scan has passed the period for which this address is queried, so
                            // stop looking for its later events. Still accept events with a time
                            // inside that period, in case the clock was set back.
                            scan.set_last_wall_ms(place, period.until_wall_ms);
                            passed[place / 8] |= 1 << (place % 8);
                        } else {
                            scan.set_last_wall_ms(place, u64::MAX);
                            passed[place / 8] &= !(1 << (place % 8));
                        }
                    }
                    if let Some(holder) = handover.before
                        && group.wall_time_ms > period.from_wall_ms
                    {
                        self.add(
                            at,
                            holder,
                            group.revision.0 - 1,
                            Some(End::from_group(&group)),
                        )?;
                    }
                }
            }
        }
        if last < end {
            return self.list_ended(last + 1, passed);
        }
        Ok(None)
    }

    /// Adds a result for the holder that the address `at` had at `revision`.
    ///
    /// In a search by address, the scan misses transfers from one claim to another. So if this
    /// holder got the address through such a transfer, the earlier holders are added too.
    fn add(
        &mut self,
        at: IpAddr,
        mut holder: Holder,
        mut revision: u64,
        mut end: Option<Arc<End>>,
    ) -> Result<(), Failure> {
        while self.present.is_relevant(self.query, &holder) {
            let began = holder.find_start_event(&self.reader.store, at, revision)?;
            let first_page = self.present.cursor.revision;
            let is_listed = began
                .as_ref()
                .is_none_or(|group| group.revision <= first_page);
            if is_listed {
                let mut holding = Holding::new(at, holder, self.oldest_wall_ms);
                holding.set_events(began.as_ref().map(End::from_group).as_deref(), end);
                self.push(holding);
            }
            // Transferring a claim that has no pod does not change the address's row, so a scan by
            // address misses that event. If this holder got the address that way, continue with the
            // holder before the transfer.
            let is_missed =
                |group: &EventGroup| self.query.addresses.is_indexed && !changes_address(group, at);
            let Some(transfer) = began.filter(is_missed) else {
                break;
            };
            let Some(former) = handovers(&transfer)
                .remove(&at)
                .and_then(|handover| handover.before)
            else {
                break;
            };
            holder = former;
            revision = transfer.revision.0 - 1;
            end = is_listed.then(|| End::from_group(&transfer));
        }
        Ok(())
    }

    fn push(&mut self, mut holding: Holding) {
        holding.correct(&self.query.corrections);
        let mut periods = self.query.addresses.periods_in(holding.range);
        if periods.any(|period| period.overlaps(&holding))
            && self.present.matches(self.query, &holding.holder)
        {
            self.holdings.push(holding);
        }
    }

    /// Starts a scan for the events in which a matching holder may get or lose an address. The scan
    /// begins at the start of the queried period, or at `from_wall_ms` if that is earlier.
    fn scan(
        &self,
        revisions: RangeInclusive<u64>,
        from_wall_ms: u64,
    ) -> Result<Box<dyn Scan + 'a>, Failure> {
        let query = self.query;
        let store = &self.reader.store;
        if query.addresses.is_indexed {
            // Skip addresses that were never in any of our subnets. The queried addresses may come
            // from a traffic log, in which most are on the internet. Each of those would otherwise
            // be looked up in every index file up to the present.
            let in_subnets = match self
                .reader
                .timeline(self.present.revision, Some(self.deadline))?
            {
                Some(timeline) => timeline.in_subnets(&query.addresses, self.present),
                None => vec![true; query.addresses.spans.len()],
            };
            let spans = query.addresses.spans.iter().zip(in_subnets);
            let terms = spans.map(|(span, is_in_subnet)| Term {
                keys: if is_in_subnet {
                    address_keys(address(span.first)).collect()
                } else {
                    Vec::new()
                },
                wall_ms: from_wall_ms.min(self.stored_time_range(span.period).from_wall_ms)
                    ..=u64::MAX,
            });
            return Ok(Box::new(store.index_scan(revisions, terms.collect())));
        }
        let period = self.stored_time_range(query.addresses.whole_period());
        let from_wall_ms = from_wall_ms.min(period.from_wall_ms);
        let wall_ms = from_wall_ms..=u64::MAX;
        let mut keys = self.keys()?;
        if keys.is_none() && *revisions.start() > self.reader.last_untagged()? {
            keys = self.tags()?;
        }
        if keys.is_none() && *revisions.start() > self.reader.last_without_filter_tags()? {
            keys = query.filter_tags();
        }
        Ok(match keys {
            Some(keys) => Box::new(store.index_scan(revisions, vec![Term { keys, wall_ms }])),
            None => Box::new(store.full_scan(revisions, from_wall_ms, |key| query.wants_key(key))),
        })
    }

    /// Returns the index keys to search if the query names exactly one workload, namespace or
    /// vSwitch, and `None` otherwise.
    fn tags(&self) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let present = self.present;
        let Some(timeline) = self
            .reader
            .timeline(present.revision, Some(self.deadline))?
        else {
            return Ok(None);
        };
        let deleted = timeline
            .deleted_vswitches
            .iter()
            .map(|(id, name)| (*id, name));
        let existing = present.vswitches.values().map(|row| (row.id, &row.name));
        Ok(self.query.tags(existing.chain(deleted)))
    }

    /// Returns the index keys to search if the query names exactly one pod, claim or node, and
    /// `None` otherwise.
    fn keys(&self) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let query = self.query;
        // The events of a pod's claim are also indexed under the pod's name.
        let identity = query.claim_identity();
        let pod = match &identity {
            Some(ClaimIdentity::Pod(pod)) => Some(pod.as_str()),
            _ => query.pod.literal(),
        };
        if let Some((namespace, pod)) = query.namespace().zip(pod) {
            let key = |namespace: &str, pod: &str| {
                Some(posting::pod(
                    &Namespace::new(namespace).ok()?,
                    &PodName::new(pod).ok()?,
                ))
            };
            let lowercase = key(&namespace.to_lowercase(), &pod.to_lowercase());
            return Ok(Some(
                key(namespace, pod).into_iter().chain(lowercase).collect(),
            ));
        }
        let Some(name) = query
            .node
            .literal()
            .and_then(|name| NodeName::new(name).ok())
        else {
            return Ok(None);
        };
        let mut ids = node_ids(&self.reader.store, &name)?;
        let nodes = self.present.nodes.values();
        ids.extend(
            nodes
                .filter(|row| query.node.matches(row.name.as_str()))
                .map(|row| row.id),
        );
        Ok(Some(ids.into_iter().map(posting::node).collect()))
    }
}
