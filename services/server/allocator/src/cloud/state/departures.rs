//! Delays detaching an ENI from the instance of a removed node, if the ENI has static addresses and
//! the instance may be hung.
//!
//! A detach needs the cooperation of the instance's operating system, so it can get stuck on a hung
//! instance. The cloud unassigns no address until the detach ends. Before the detach starts, the
//! addresses can still be moved to other ENIs.

use super::CloudState;
use crate::term::LedgerView;
use berth_cloud::conductor::Conductor;
use berth_cloud::id::InstanceId;
use berth_domain::id::{JobId, NodeId};
use berth_domain::row::{Change, Eni, NO_NODE, Step};
use std::collections::BTreeSet;

pub(super) const MAY_HANG: &str = "the ENI's node was removed, and its instance may hang; a detach could then lock the ENI's static \
    addresses, so Berth waits until they have moved. To end this sooner, stop or release the instance";

#[derive(Debug, Default)]
pub(super) struct Departures {
    /// The nodes that were removed during this leader's term, and whose instances showed no sign of
    /// being hung.
    orderly: BTreeSet<NodeId>,
    /// The delayed detach jobs that may now proceed, because they can no longer prevent a static
    /// address from moving.
    harmless: BTreeSet<JobId>,
}

impl Departures {
    /// Records whether a node was removed in an orderly way. If not, its instance may be hung.
    /// There are two signs of that: the agent's session had expired, or the node still had a pod
    /// with a static address.
    pub fn note_removal(&mut self, id: NodeId, changes: &[Change]) {
        let session = changes.iter().find_map(|change| match change {
            Change::Session {
                node,
                before,
                after: None,
            } if *node == id => before.as_ref(),
            _ => None,
        });
        let ends_pod = |change: &Change| matches!(change, Change::Allocation { before: Some(pod), after: None, .. } if pod.node == id);
        if session.is_none_or(|row| row.expired.is_none() && !changes.iter().any(ends_pod)) {
            self.orderly.insert(id);
        }
    }
}

impl CloudState {
    /// Returns the instance from which this job is about to detach an ENI, if that instance may be
    /// running but unresponsive.
    pub(super) fn possibly_hung_instance(&self, conductor: &Conductor) -> Option<InstanceId> {
        let job = conductor.job();
        if !job.only_detaches()
            || job.step != Step::Detach
            || job.attempt > 0
            || self.cluster_row.is_released
        {
            return None;
        }
        let instance = match &job.from {
            Some(from)
                if self.nodes.contains_key(&from.node)
                    || self.departures.orderly.contains(&from.node) =>
            {
                None
            }
            Some(from) => InstanceId::new(from.instance.as_str()),
            None => conductor.seen_on().cloned().filter(|id| {
                self.nodes
                    .values()
                    .all(|node| node.identity.as_str() != id.as_str())
            }),
        };
        let known = &self.inventories.known;
        instance.filter(|id| {
            !known.is_stopped(id) && !matches!(known.instances.get(id.as_str()), Some(None))
        })
    }

    pub(super) fn may_lock_addresses(&self, conductor: &Conductor) -> bool {
        !self.departures.harmless.contains(&conductor.job().id)
            && self.possibly_hung_instance(conductor).is_some()
    }

    /// Finds the delayed detach jobs that may now proceed. A job may proceed if its ENI has no
    /// static address left to move, or if the instance's agent is back. The first condition cannot
    /// become false again, because no static address is added to an ENI that is being detached.
    pub(crate) fn review_detaches(&mut self, view: &LedgerView) {
        let is_harmless = |conductor: &Conductor| {
            let instance = self.possibly_hung_instance(conductor)?;
            let eni = self.enis.get(&conductor.job().eni)?;
            let mut nodes = view
                .open_sessions()
                .filter_map(|row| view.node_by_id(row.node));
            Some(
                !has_movable_claim(eni, view)
                    || nodes.any(|node| node.identity.as_str() == instance.as_str()),
            )
        };
        let jobs = self
            .conducting
            .iter()
            .filter(|(_, running)| is_harmless(&running.conductor) == Some(true));
        self.departures.harmless = jobs.map(|(id, _)| *id).collect();
    }
}

/// Returns true if the ENI has a static address that can still be moved to another ENI. The primary
/// address does not count. It can only move together with its ENI, and for that the ENI must be
/// detached.
fn has_movable_claim(eni: &Eni, view: &LedgerView) -> bool {
    let mut parked = view.idle_claims_on(NO_NODE);
    parked.any(|(claim, on)| eni.id.as_ref() == Some(on) && !claim.addresses.contains(&eni.primary))
        || view
            .jobs()
            .any(|job| job.eni == eni.number && job.claim.is_some())
}
