//! Finds the state of an address at a past moment, even if the last change before that moment has
//! been deleted from the history. This is possible because every change also records the previous
//! state, so the next change can be used instead.

use super::reader::{Query, Reader, Subject, containing_vswitch_change};
use super::who_has::WhoHas;
use crate::failure::Failure;
use berth_domain::id::{NodeId, NodeName, Revision};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, Allocation, Change, VSwitch};
use berth_store::history::{self, Order};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, MutexGuard, PoisonError};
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
    /// state and holder at that time.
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
        let first = self
            .find_containing_vswitch(address, Some(at_wall_ms), at_least)
            .await?;
        let vswitch = match first {
            Some(known) => known,
            None if since_ms.is_none() => None,
            None => match self
                .find_containing_vswitch(address, None, at_least)
                .await?
            {
                Some(before) => before,
                None => now.vswitch.clone(),
            },
        };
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

    /// Finds the vSwitch that contained `address`, by searching the history for changes to
    /// vSwitches.
    /// - If `until_wall_ms` is given, returns the state after the last change up to that time.
    /// - Otherwise, returns the state before the oldest change in the history.
    ///
    /// Returns `None` if no change concerns the address. Returns `Some(None)` if the address was in
    /// no vSwitch.
    pub(super) async fn find_containing_vswitch(
        &self,
        address: IpAddr,
        until_wall_ms: Option<u64>,
        at_least: Revision,
    ) -> Result<Option<Option<Arc<VSwitch>>>, Failure> {
        let is_last = until_wall_ms.is_some();
        let mut query = Query {
            subject: Subject::VSwitches,
            from_wall_ms: None,
            until_wall_ms,
            after: Revision(0),
            // Start with a small page. The first changes usually give the answer, and a vSwitch
            // with thousands of reservations is slow to decode.
            limit: 2,
            newest_first: is_last,
        };
        loop {
            let page = self.list(query.clone(), at_least).await?;
            let mut groups = page.groups.iter();
            let found = groups.find_map(|group| {
                let mut changes = group.changes.iter();
                let vswitch_change = |change| containing_vswitch_change(change, address);
                // One revision can contain several changes. When searching for the latest change,
                // go through them backwards too.
                if is_last {
                    changes.rev().find_map(vswitch_change)
                } else {
                    changes.find_map(vswitch_change)
                }
            });
            if let Some((before, after)) = found {
                return Ok(Some(if is_last { after } else { before }));
            }
            match page.groups.last() {
                Some(last) if page.more => query.after = last.revision,
                _ => return Ok(None),
            }
            query.limit = (query.limit * 4).min(Query::LIMIT_MAX);
        }
    }

    /// Locks and returns the cache of removed nodes' names that have been read from the history so
    /// far.
    pub(super) fn removed_nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeName>> {
        self.removed_nodes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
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
