//! Chooses the nodes that announce an egress claim's address, and finds out which of them do so
//! now. This module does no I/O.

mod choice;

use super::ClaimPlanner;
use crate::egress::plan::{CONNECTED_FOR_MS, Input};
use berth_domain::command::EgressChange;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::Egress;
use berth_proto::v1::EgressAnnouncer;
use choice::{Candidate, choose};
use std::collections::BTreeSet;

/// How long a node stays in the list of announcers after it has stopped reporting. Announcers are
/// the nodes that are chosen to announce the egress address. This time is long enough for the
/// node's agent to restart. It does not delay failover, because the next node in the list takes
/// over sooner.
const ANNOUNCER_KEPT_FOR_MS: u64 = 45_000;

/// Returns the list of nodes that are chosen to announce the egress claim's address, as protobuf
/// messages for the agents.
pub(super) fn list(input: &Input, egress: &Egress) -> Vec<EgressAnnouncer> {
    let announcers = egress.announcers.iter().filter_map(|announcer| {
        Some(EgressAnnouncer {
            node: input.ledger.node(announcer.node)?.name.to_string(),
            handover: announcer.handover,
        })
    });
    announcers.collect()
}

impl ClaimPlanner<'_> {
    /// Returns the connected nodes that announce the address now. A node that reports a broken link
    /// or no BGP session does not count, because its announcement reaches no router.
    pub(super) fn active_announcers(&self) -> Vec<NodeName> {
        let announcers = self
            .egress
            .announcers
            .iter()
            .map(|announcer| announcer.node);
        let active = announcers.filter(|node| {
            let claim = &self.shared.claim;
            let request = self.report(*node).map(|report| &report.request);
            self.silent_ms(*node) < CONNECTED_FOR_MS
                && request.is_some_and(|it| {
                    it.announcing.contains(claim) && it.can_announce.contains(claim)
                })
        });
        active.filter_map(|node| self.name(node)).collect()
    }

    /// Records in the claim's status which nodes announce its address, or why none does.
    pub(super) fn check_announcement(&mut self) {
        self.status.announcing = self.active_announcers();
        if let Some(conflict) = self.conflict() {
            self.status.fault = Some(conflict);
            return;
        }
        if !self.status.announcing.is_empty() {
            return;
        }
        let mut reports = self.input.reports.values();
        let has_candidate =
            reports.any(|report| report.request.can_announce.contains(&self.shared.claim));
        let mut nodes = self.input.reports.keys();
        let is_new = nodes
            .any(|node| self.silent_ms(*node) < CONNECTED_FOR_MS && self.applied(*node).is_none());
        if has_candidate || is_new || self.input.now_ms < self.input.began_ms + CONNECTED_FOR_MS {
            let why = format!(
                "no node announces egress claim {} yet; if this lasts, run `berthctl check`",
                self.claim.name
            );
            self.status.pending.get_or_insert(why);
        } else {
            self.status.fault = Some(self.no_announcer_message());
        }
    }

    /// Returns a message about an address conflict, if a connected announcing node reports that
    /// another host is using the claim's address.
    pub(super) fn conflict(&self) -> Option<String> {
        let announcers = self
            .egress
            .announcers
            .iter()
            .map(|announcer| announcer.node);
        let connected = announcers.filter(|node| self.silent_ms(*node) < CONNECTED_FOR_MS);
        let reports = connected.filter_map(|node| self.report(node));
        let mut conflicts = reports.flat_map(|report| &report.request.conflicts);
        let conflict = conflicts.find(|conflict| conflict.claim == self.shared.claim)?;
        Some(conflict.message.clone())
    }

    pub(super) fn no_announcer_message(&self) -> String {
        format!(
            "no node can announce egress claim {}; its vSwitch must be announced, and a node with the overlay needs an interface on that \
             link, or a session with a BGP peer (see `berthctl bgp sessions`)",
            self.claim.name
        )
    }

    /// Returns whether the node is able to announce the address, or `None` if it has not yet
    /// reported on this claim.
    pub(super) fn can_announce(&self, node: NodeId) -> Option<bool> {
        let report = self.report(node).filter(|_| self.applied(node).is_some())?;
        Some(report.request.can_announce.contains(&self.shared.claim))
    }

    /// Chooses the nodes that announce the claim's address. Returns a change if the new list
    /// differs from the current one.
    ///
    /// Among equally good candidates, prefers nodes that have a block of the claim's source ports.
    /// Such a node runs pods that use the claim. Replies to those pods then arrive directly, and do
    /// not have to be forwarded from another node.
    pub(super) fn announcers(&self) -> Option<EgressChange> {
        let current = Vec::from_iter(
            self.egress
                .announcers
                .iter()
                .map(|announcer| announcer.node),
        );
        if self.egress.is_ending {
            // The claim is being deleted, so clear its list of announcers.
            //
            // The same command also completes the deletion, but only if `is_over` is true: no node
            // holds ports, and no recovery is still waiting for a node's report. So in that case,
            // send the command even if the list is already empty. Otherwise a deletion that had to
            // wait for a recovery would never finish.
            let is_over = self.egress.holders().next().is_none()
                && self.input.ledger.unreported_nodes().next().is_none();
            return (is_over || !current.is_empty()).then_some(EgressChange::Announce(Vec::new()));
        }
        let candidate = |node: NodeId| {
            let row = self.input.ledger.node(node)?;
            Some(Candidate {
                node,
                zone: (self.input.zone)(row),
                is_connected: self.silent_ms(node) < CONNECTED_FOR_MS,
                has_reported: self.report(node).is_some(),
                is_announcing: self.status.announcing.contains(&row.name),
            })
        };
        let kept = current.iter().copied().filter(|node| {
            self.silent_ms(*node) < ANNOUNCER_KEPT_FOR_MS && self.can_announce(*node) != Some(false)
        });
        let mut seen = BTreeSet::from_iter(current.iter().copied());
        let with_blocks = self.egress.granted().map(|block| block.node);
        let all = with_blocks.chain(self.input.reports.keys().copied());
        let spare = all.filter(|node| {
            seen.insert(*node)
                && self.silent_ms(*node) < CONNECTED_FOR_MS
                && self.can_announce(*node) == Some(true)
        });
        let mut wanted = choose(
            kept.filter_map(candidate).collect(),
            spare.filter_map(candidate).collect(),
        );
        if wanted.is_empty() {
            // No node is able to announce, for example while a switch reboots. Keep the connected
            // announcers, so that they can resume later without a leader.
            wanted.clone_from(&current);
            wanted.retain(|node| self.silent_ms(*node) < CONNECTED_FOR_MS);
        }
        (wanted != current).then_some(EgressChange::Announce(wanted))
    }
}
