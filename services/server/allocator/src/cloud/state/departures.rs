//! Delays detaching an ENI with static addresses from a removed node's instance, if that instance
//! may be hung.
//!
//! A detach needs the cooperation of the instance's operating system, and the cloud unassigns no
//! address until the detach ends. As long as no detach has started, the addresses can still be
//! moved to other ENIs.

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
    /// The nodes that this leader has seen being removed without any sign that their instance is
    /// hung.
    orderly: BTreeSet<NodeId>,
    /// The delayed detach jobs that may proceed, because they cannot block a static address from
    /// moving.
    harmless: BTreeSet<JobId>,
}

impl Departures {
    /// Records whether a node's removal was orderly. A node with an agent may be hung if its
    /// session had expired, or if the removal ended a static pod that was still on it.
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
    pub(super) fn silent_instance(&self, conductor: &Conductor) -> Option<InstanceId> {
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
            && self.silent_instance(conductor).is_some()
    }

    /// Finds the delayed detach jobs that may now proceed: no static address is left to move, or
    /// the instance's agent is back. The first condition stays true, because no static address is
    /// added to an ENI that is being detached.
    pub(crate) fn review_detaches(&mut self, view: &LedgerView) {
        let is_harmless = |conductor: &Conductor| {
            let instance = self.silent_instance(conductor)?;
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
/// address does not count, because it can only move with its ENI, which requires the detach.
fn has_movable_claim(eni: &Eni, view: &LedgerView) -> bool {
    let mut parked = view.standing_on(NO_NODE);
    parked.any(|(claim, on)| eni.id.as_ref() == Some(on) && !claim.addresses.contains(&eni.primary))
        || view
            .jobs()
            .any(|job| job.eni == eni.number && job.claim.is_some())
}
