//! Finds the state of an address at a past moment, even if the last change before that moment has
//! been deleted from the history. This is possible because every change also records the previous
//! state, so the next change can be used instead.

use super::reader::{Query, Reader, Subject, blocking};
use super::vswitch_log::VSwitches;
use super::who_has::WhoHas;
use crate::failure::Failure;
use berth_domain::address::number;
use berth_domain::id::{NodeId, NodeName, Revision};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, Allocation, Change, VSwitch};
use berth_store::history::{self, Order};
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The current state of an address in the ledger. It is the answer for any past moment too, if the
/// history contains no change of that address.
#[derive(Clone, Debug, Default)]
pub struct CurrentState {
    /// The vSwitch whose subnet contains the address.
    pub vswitch: Option<Arc<VSwitch>>,
    /// The address's state, or `None` if the ledger has no row for it.
    pub state: Option<AddressState>,
    /// The allocation that uses the address, if it is bound to a sandbox.
    pub allocation: Option<Arc<Allocation>>,
}

/// A removed node's name is normally read from its registration event. If that is no longer in the
/// history, this many of the node's last events are searched for the name.
const LAST_GROUPS: usize = 100;

// === impl Reader ===

impl Reader {
    /// Returns the time of the oldest event that is still kept, in milliseconds since 1970. Returns
    /// `None` if no old events have been deleted yet.
    pub async fn kept_since(&self) -> Result<Option<u64>, Failure> {
        match self.floor() {
            Revision(0 | 1) => Ok(None),
            floor => self.wall_ms(floor).await,
        }
    }

    /// Returns the vSwitch that contained `address` at the time `at_wall_ms`, and the address's
    /// state and holder at that time. `now` must be from the ledger's revision `at_least`.
    ///
    /// # Errors
    /// Returns `Refused` if that time is before the retained history.
    pub async fn address_state_at(
        &self,
        address: IpAddr,
        at_wall_ms: u64,
        at_least: Revision,
        now: CurrentState,
    ) -> Result<(Option<Arc<VSwitch>>, WhoHas), Failure> {
        let since_ms = self.kept_since().await?;
        if let Some(since_ms) = since_ms.filter(|since_ms| at_wall_ms < *since_ms) {
            return Err(before_retained_history(since_ms));
        }
        let rows = now.vswitch.iter().map(|row| (row.id, Arc::clone(row)));
        let addresses = number(address)..=number(address);
        let rows = self.vswitches_at(at_wall_ms, rows.collect(), at_least, addresses);
        let vswitch = rows.await?.into_values().find(|row| row.contains(address));
        let then = self.who_has(address, at_wall_ms, at_least).await?;
        if since_ms.is_none() || then.since_revision > Revision(0) {
            return Ok((vswitch, then));
        }
        let oldest = history::Query {
            order: Order::OldestFirst,
            ..history::Query::default()
        };
        let revision = then.revision;
        let then = match self.first_change(address, oldest).await? {
            Some(group) => WhoHas::before(&group, address),
            None => WhoHas {
                vswitch: now.vswitch.map(|row| row.id),
                state: now.state,
                allocation: now.allocation,
                ..WhoHas::default()
            },
        };
        let then = WhoHas {
            since_wall_ms: since_ms.unwrap_or(0),
            since_revision: self.floor(),
            revision,
            ..then
        };
        Ok((vswitch, then))
    }

    /// Returns the vSwitches as they were at the time `wall_ms`. `rows` has them as they are at the
    /// ledger's `revision`.
    ///
    /// The result is only complete for the `addresses`, which are given as numbers. Other vSwitches
    /// and reservations may be missing, both from `rows` and from the result.
    pub async fn vswitches_at(
        &self,
        wall_ms: u64,
        mut rows: VSwitches,
        revision: Revision,
        addresses: RangeInclusive<u128>,
    ) -> Result<VSwitches, Failure> {
        if wall_ms == u64::MAX {
            return Ok(rows);
        }
        self.wait_for_whole_history(revision).await?;
        let reader = self.clone();
        blocking(move || {
            let later = reader.revision_at(wall_ms)? + 1..=revision.0;
            if !later.is_empty()
                && let Some(timeline) = reader.timeline(revision, None)?
            {
                timeline.vswitches.undo(&later, &addresses, &mut rows);
            }
            Ok(rows)
        })
        .await
    }

    /// Locks and returns the cache of removed nodes' names that have been read from the history so
    /// far.
    pub(super) fn removed_nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeName>> {
        self.removed_nodes.lock()
    }

    /// Looks up the names of these nodes in the history, so that removed nodes are found too. A
    /// node is left out of the result if its events have been deleted from the history.
    pub async fn node_names(
        &self,
        ids: BTreeSet<NodeId>,
    ) -> Result<BTreeMap<NodeId, NodeName>, Failure> {
        let mut names = BTreeMap::new();
        for id in ids {
            if let Some(name) = self.removed_nodes().get(&id) {
                names.insert(id, name.clone());
                continue;
            }
            // A node's first event is its registration, which has its name. If that event has been
            // deleted for its age, look for the node's removal among its last events.
            for (newest_first, limit) in [(false, 1), (true, LAST_GROUPS)] {
                let query = Query {
                    subject: Subject::NodeId(id),
                    from_wall_ms: None,
                    until_wall_ms: None,
                    after: Revision(0),
                    limit,
                    newest_first,
                };
                let page = self.list(query, Revision(0)).await?;
                let changes = page.groups.iter().flat_map(|group| &group.changes);
                let name = changes.filter_map(|change| name_in(change, id)).next();
                if let Some(name) = name {
                    self.removed_nodes().insert(id, name.clone());
                    names.insert(id, name);
                    break;
                }
            }
        }
        Ok(names)
    }
}

fn name_in(change: &Change, node: NodeId) -> Option<NodeName> {
    match change {
        Change::Node { id, before, after } if *id == node => {
            let row = after.as_ref().or(before.as_ref())?;
            Some(row.name.clone())
        }
        _ => None,
    }
}

fn before_retained_history(since_ms: u64) -> Failure {
    let since = UNIX_EPOCH + Duration::from_millis(since_ms);
    let since = humantime::format_rfc3339_seconds(since);
    Failure::Refused(Refusal::Invalid {
        field: "at_wall_ms",
        reason: format!(
            "is before the retained history, which begins at {since}; choose a later time, or look in an older backup"
        ),
    })
}
