//! An in-memory timeline of the changes to address reservations and to the nodes' own addresses.
//!
//! It is needed for two reasons. The history's index cannot find these changes by address. Also, a
//! vSwitch with thousands of reservations is too slow to decode for every query.

use super::holder::{Handover, single};
use super::{Addresses, End, Holder, Holding, Period, Present};
use crate::failure::Failure;
use crate::history::lookup::registration_wall_ms;
use crate::history::vswitch_log::{VSwitchLog, reserved_only_in};
use crate::history::{Reader, blocking, posting, unreadable};
use berth_domain::address::{AddressRange, Subnet};
use berth_domain::event::EventGroup;
use berth_domain::id::{NodeId, NodeName, Revision, VSwitchId, VSwitchName};
use berth_domain::row::{Change, Node, Reservation};
use berth_store::history::{Scan, Term};
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// An address range, and the id of its holder. The holder is either the vSwitch that reserves the
/// range, or the node whose own address it is.
type HeldRange = (AddressRange, u64);

/// The changes to reservations and to nodes' own addresses, read from the history into memory. It
/// also lists the deleted vSwitches and nodes.
#[derive(Debug, Default)]
pub struct Timeline {
    floor: u64,
    through: u64,
    /// For each reserved range or node address, the events that changed its holder, oldest first.
    changes: BTreeMap<HeldRange, Vec<(Arc<End>, Handover)>>,
    pub(in crate::history) vswitches: VSwitchLog,
    pub(super) deleted_vswitches: BTreeMap<VSwitchId, VSwitchName>,
    removals: Vec<(NodeId, NodeName, Arc<End>)>,
    /// The former subnets of vSwitches that have been changed or deleted. Each is given by the
    /// numeric values of its first and last address.
    former_subnets: BTreeSet<(u128, u128)>,
}

impl Reader {
    /// Returns the names of the deleted vSwitches, by id.
    pub async fn deleted_vswitches(
        &self,
        at_least: Revision,
    ) -> Result<BTreeMap<VSwitchId, VSwitchName>, Failure> {
        // Return no names instead of an error, because a watch must keep working while older events
        // are still being fetched.
        if self.wait_for_whole_history(at_least).await.is_err() {
            return Ok(BTreeMap::new());
        }
        let reader = self.clone();
        blocking(move || {
            let timeline = reader.timeline(at_least, None)?;
            Ok(timeline
                .map(|all| all.deleted_vswitches.clone())
                .unwrap_or_default())
        })
        .await
    }

    /// Returns the nodes that existed during `period` and have since been removed, each with the
    /// time of its removal.
    pub async fn former_nodes(
        &self,
        period: Period,
        at_least: Revision,
    ) -> Result<BTreeMap<NodeName, u64>, Failure> {
        self.wait_for_whole_history(at_least).await?;
        let reader = self.clone();
        blocking(move || {
            let removals = reader
                .timeline(at_least, None)?
                .map(|all| all.removals.clone());
            let mut nodes = BTreeMap::new();
            for (id, name, end) in removals.unwrap_or_default() {
                if end.wall_ms >= period.from_wall_ms
                    && registration_wall_ms(&reader.store, id)? <= Some(period.until_wall_ms)
                {
                    nodes.insert(name, end.wall_ms);
                }
            }
            Ok(nodes)
        })
        .await
    }

    /// Returns the in-memory timeline of reservations and node addresses, after bringing it up to
    /// `revision`. That revision must already be durable.
    ///
    /// Returns `None` if the deadline passes first. The next call then continues where this one
    /// stopped.
    pub(in crate::history) fn timeline(
        &self,
        revision: Revision,
        deadline: Option<Instant>,
    ) -> Result<Option<MutexGuard<'_, Timeline>>, Failure> {
        let mut timeline = self.timeline.lock();
        if timeline.trim(self.store.floor()) {
            // Old events have been deleted, so rebuild the cache of removed nodes' names from the
            // remaining ones. Otherwise the cache would grow with every node that ever existed.
            let kept = timeline.removals.iter();
            *self.removed_nodes() = kept.map(|(id, name, _)| (*id, name.clone())).collect();
        }
        if timeline.through >= revision.0 {
            return Ok(Some(timeline));
        }
        let term = Term {
            keys: vec![posting::vswitches(), posting::node_addresses()],
            wall_ms: 0..=u64::MAX,
        };
        let mut scan = self
            .store
            .index_scan(timeline.through + 1..=revision.0, vec![term]);
        while scan.position().is_some() {
            for record in scan.step().map_err(unreadable)? {
                timeline.follow(
                    self,
                    &Self::decode_group_body(record.revision, &record.body)?,
                );
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    return Ok(None);
                }
            }
        }
        timeline.through = revision.0;
        Ok(Some(timeline))
    }
}

impl Timeline {
    /// Drops the changes before revision `floor`, because they have been deleted from the history.
    /// Returns true if `floor` has changed since the previous call.
    fn trim(&mut self, floor: u64) -> bool {
        let has_moved = std::mem::replace(&mut self.floor, floor) != floor;
        if has_moved {
            self.vswitches.drop_before(floor);
            self.removals
                .retain(|(_, _, event)| event.revision.0 >= floor);
            self.changes.retain(|_, changes| {
                changes.retain(|(event, _)| event.revision.0 >= floor);
                !changes.is_empty()
            });
        }
        has_moved
    }

    fn follow(&mut self, reader: &Reader, group: &EventGroup) {
        let event = End::from_group(group);
        for change in &group.changes {
            let [before, after]: [Vec<_>; 2] = match change {
                Change::VSwitch { id, before, after } => {
                    let subnets = before.iter().flat_map(|row| row.subnets());
                    self.former_subnets.extend(subnets.map(Subnet::span));
                    if let (Some(row), None) = (before, after) {
                        self.deleted_vswitches.insert(*id, row.name.clone());
                    }
                    let before = before.as_deref();
                    let after = after.as_deref();
                    self.vswitches.push(group.revision.0, *id, before, after);
                    [(before, after), (after, before)].map(|(row, other)| {
                        let changed = reserved_only_in(row, other).into_iter();
                        Vec::from_iter(changed.map(|changed| reservation_holder(*id, changed)))
                    })
                }
                Change::Node { id, before, after } => {
                    if let (Some(row), None) = (before, after) {
                        reader.removed_nodes().insert(*id, row.name.clone());
                        self.removals
                            .push((*id, row.name.clone(), Arc::clone(&event)));
                    }
                    [before, after]
                        .map(|side| side.iter().flat_map(|row| node_holders(row)).collect())
                }
                _ => continue,
            };
            let mut handovers = BTreeMap::<HeldRange, Handover>::new();
            for (place, holder) in before {
                handovers.entry(place).or_default().before = Some(holder);
            }
            for (place, holder) in after {
                handovers.entry(place).or_default().after = Some(holder);
            }
            for (place, handover) in handovers.into_iter().filter(|entry| entry.1.is_change()) {
                let changes = self.changes.entry(place).or_default();
                changes.push((Arc::clone(&event), handover));
            }
        }
        self.through = group.revision.0;
    }

    /// Returns, for each queried address, whether it has been in one of our subnets at any time
    /// that the history covers. An address that never was has no events.
    pub(super) fn in_subnets(&self, addresses: &Addresses, present: &Present) -> Vec<bool> {
        let spans = &addresses.spans;
        let mut found = vec![false; spans.len()];
        let subnets = present.vswitches.values().flat_map(|row| row.subnets());
        for (first, last) in subnets
            .map(Subnet::span)
            .chain(self.former_subnets.iter().copied())
        {
            let start = spans.partition_point(|span| span.last < first);
            let count = spans[start..].partition_point(|span| span.first <= last);
            found[start..][..count].fill(true);
        }
        found
    }

    /// Returns the periods during which reservations and nodes held the queried addresses, as of
    /// the cursor's revision. Later changes do not affect the order of the results, so all pages
    /// see the same order.
    pub(super) fn holdings(
        &self,
        addresses: &Addresses,
        present: &Present,
        oldest_wall_ms: u64,
    ) -> Vec<Holding> {
        let is_asked = |range| addresses.periods_in(range).next().is_some();
        let mut all = Vec::new();
        let mut add = |place: HeldRange, holder, began: Option<&End>, end| {
            let mut holding = Holding::new(place.0.first, holder, oldest_wall_ms);
            holding.range = place.0;
            holding.set_events(began, end);
            all.push((place, holding));
        };
        for (place, changes) in self.changes.iter().filter(|(place, _)| is_asked(place.0)) {
            let mut holder = changes.first().and_then(|(_, first)| first.before.clone());
            let mut began = None;
            for (event, handover) in changes {
                if event.revision > present.cursor.revision {
                    break;
                }
                if let Some(ended) = std::mem::replace(&mut holder, handover.after.clone()) {
                    add(*place, ended, began, Some(Arc::clone(event)));
                }
                began = Some(&**event);
            }
            if let Some(holder) = holder {
                add(*place, holder, began, None);
            }
        }
        let reserved = present.vswitches.values().flat_map(|row| {
            let asked = row
                .reservations()
                .iter()
                .filter(|reservation| is_asked(reservation.range));
            asked.map(|reservation| reservation_holder(row.id, reservation))
        });
        for (place, holder) in
            reserved.chain(present.nodes.values().flat_map(|row| node_holders(row)))
        {
            if is_asked(place.0) && !self.changes.contains_key(&place) {
                add(place, holder, None, None);
            }
        }
        all.sort_by_key(|(place, _)| *place);
        all.into_iter().map(|(_, holding)| holding).collect()
    }
}

fn reservation_holder(vswitch: VSwitchId, reservation: &Reservation) -> (HeldRange, Holder) {
    let holder = Holder::Reservation {
        vswitch,
        owner: reservation.owner.clone(),
    };
    ((reservation.range, vswitch.0), holder)
}

fn node_holders(row: &Node) -> impl Iterator<Item = (HeldRange, Holder)> {
    let addresses = row.endpoint.iter().flat_map(|endpoint| &endpoint.addresses);
    addresses.map(|address| ((single(*address), row.id.0), Holder::Node(row.id)))
}
