//! Answers a question about a moment whose last change was already deleted: the next change has the state before it.

use super::reader::{Query, Reader, Subject, lay_in};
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

/// How an address stands now: so it has been since before the history's beginning, if no change of it is kept.
#[derive(Clone, Debug, Default)]
pub struct Now {
    /// In which vSwitch it lies.
    pub vswitch: Option<Arc<VSwitch>>,
    /// Its state; none = never used.
    pub state: Option<AddressState>,
    /// Set if it is bound.
    pub allocation: Option<Arc<Allocation>>,
}

/// Where a node that is gone is looked for behind its first group.
const LAST_GROUPS: usize = 100;

// === impl Reader ===

impl Reader {
    /// Since when the history is kept, ms since 1970; none = from the beginning.
    pub async fn kept_since(&self) -> Result<Option<u64>, Failure> {
        match self.floor() {
            Revision(0 | 1) => Ok(None),
            floor => self.wall_ms(floor).await,
        }
    }

    /// In which vSwitch an address lay at that wall time, and who had it.
    ///
    /// # Errors
    /// `Refused` for a time before what is kept.
    pub async fn at(
        &self,
        (address, at_wall_ms): (IpAddr, u64),
        at_least: Revision,
        now: Now,
    ) -> Result<(Option<Arc<VSwitch>>, WhoHas), Failure> {
        let since_ms = self.kept_since().await?;
        if let Some(since_ms) = since_ms.filter(|since_ms| at_wall_ms < *since_ms) {
            return Err(before_what_is_kept(since_ms));
        }
        let first = self.lay(address, Some(at_wall_ms), at_least).await?;
        let vswitch = match first {
            Some(known) => known,
            None if since_ms.is_none() => None,
            None => match self.lay(address, None, at_least).await? {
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

    /// Where an address lay by the last change of a vSwitch up to that time; without one by what was before the first that is kept.
    /// None = no such change says it.
    pub(super) async fn lay(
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
            // The first changes usually answer, and one with thousands of reservations is slow to decode.
            limit: 2,
            newest_first: is_last,
        };
        loop {
            let page = self.list(query.clone(), at_least).await?;
            let mut groups = page.groups.iter();
            let found = groups.find_map(|group| {
                let mut changes = group.changes.iter();
                let says = |change| lay_in(change, address);
                // Of one group's changes the last one counts, if the last of all is wanted.
                match is_last {
                    true => changes.rev().find_map(says),
                    false => changes.find_map(says),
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

    /// The names of removed nodes that have been read so far.
    pub(super) fn removed_nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeName>> {
        self.removed_nodes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// What these nodes were called, as far as it is kept: also of those that are gone.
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
            // Its first group is its registration. If that was dropped, its removal is among the last.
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

fn before_what_is_kept(since_ms: u64) -> Failure {
    let since = UNIX_EPOCH + Duration::from_millis(since_ms);
    let since = humantime::format_rfc3339_seconds(since);
    Failure::Refused(Refusal::Invalid {
        field: "at_wall_ms",
        reason: format!(
            "is before the retained history, which begins at {since}; choose a later time, or look in an older backup"
        ),
    })
}
