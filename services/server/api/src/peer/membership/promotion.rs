//! Automatically promotes learners that have caught up, and removes the members that they replace.
//! This runs on the leader.

use super::{Membership, Taking, is_raft_member};
use crate::peer::Vitals;
use berth_domain::command::{Command, RemoveMember};
use berth_domain::id::{MemberId, Revision};
use berth_raft::replica::input::Change;
use berth_raft::replica::output::ChangeRefused;
use berth_raft::status::Status;
use berthd_replica::ticker;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{info, warn};

/// How often the leader checks whether a learner can be promoted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Membership {
    /// Periodically promotes the learners that have caught up, and removes the members that they
    /// have replaced. Never returns.
    pub async fn supervise(&self, min_voters: u64) {
        let mut ticks = ticker::every(CHECK_INTERVAL);
        let mut was_withholding = false;
        loop {
            ticks.tick().await;
            // Take the lock before reading the raft status, so that the status includes any join
            // that was in progress.
            let _changing = self.changing.lock().await;
            let seen = self
                .backend
                .reads
                .read_stale(|ledger, status| (status.clone(), ledger.revision()));
            let Ok((status, revision)) = seen.await else {
                continue;
            };
            self.registry
                .forget_replaced(|id| is_raft_member(&status.membership, id.0));
            if status.role.leads() && status.role.ready {
                let is_withholding = self.promote_learners(&status, min_voters).await;
                if is_withholding && !was_withholding {
                    info!(
                        min_voters,
                        "the new members stay learners until enough servers have caught up; start another server"
                    );
                }
                was_withholding = is_withholding;
                self.remove_replaced_members(&status.membership).await;
            }
            self.last_checked_revision
                .store(revision.0, Ordering::Release);
        }
    }

    /// Promotes the learners that have caught up. Returns true if one of them has to wait, because
    /// the cluster would still have fewer than `min_voters` voters.
    async fn promote_learners(&self, status: &Status, min_voters: u64) -> bool {
        let voters = &status.membership.voters;
        let active = status
            .members
            .iter()
            .filter(|progress| progress.learner && progress.recent_active);
        let candidates: BTreeMap<u64, Option<u64>> = active
            .map(|progress| MemberId(progress.member))
            .filter(|id| !self.registry.stays_learner(*id) && self.has_history(*id))
            .map(|id| (id.0, self.replaced_by(id.0, voters)))
            .collect();
        let additional = candidates
            .values()
            .filter(|replaces| replaces.is_none())
            .count();
        let may_grow = (voters.len() + additional) as u64 >= min_voters;
        for (learner, replaces) in candidates {
            if replaces.is_none() && !may_grow {
                continue;
            }
            let change = Change::Promote {
                member: learner,
                replaces,
            };
            match self.change(change).await {
                Ok(_) => info!(member = learner, replaces, "promoted a learner to voter"),
                Err(ChangeRefused::NotCaughtUp { .. } | ChangeRefused::Pending) => {}
                Err(refused) => {
                    warn!(member = learner, reason = %refused, "cannot promote a learner to voter yet; retrying")
                }
            }
        }
        additional > 0 && !may_grow
    }

    /// Returns true if the learner has fetched the complete history. Only then may it become a
    /// voter. Otherwise it could not answer history queries, and the history would be lost if the
    /// other members failed.
    ///
    /// The learner's history only has to reach the leader's revision at the previous periodic
    /// check, because newer events may still be in transit.
    pub(super) fn has_history(&self, learner: MemberId) -> bool {
        let at_least = Revision(self.last_checked_revision.load(Ordering::Acquire));
        has_complete_history(self.vitals_table.of(learner), at_least)
    }

    /// Returns the voter that this learner replaces: the one it named when it joined, or else the
    /// voter with the same name.
    fn replaced_by(&self, learner: u64, voters: &[u64]) -> Option<u64> {
        let requested = self.replaces.lock().get(&learner).copied();
        let addresses = self.registry.addresses();
        let name = |id: u64| {
            addresses
                .iter()
                .find(|address| address.member.0 == id)
                .map(|address| &address.name)
        };
        let same_name = || {
            voters
                .iter()
                .copied()
                .find(|voter| name(*voter) == name(learner))
        };
        requested
            .filter(|id| voters.contains(id))
            .or_else(same_name)
    }

    /// Removes from the ledger the members that are no longer in raft because another member has
    /// replaced them.
    async fn remove_replaced_members(&self, membership: &Taking) {
        let addresses = self.registry.addresses();
        for gone in addresses
            .iter()
            .filter(|address| !is_raft_member(membership, address.member.0))
        {
            // Only remove a member if raft has another member with the same name. This avoids
            // removing a new member that is registered in the ledger but not yet added to raft.
            let replaced = addresses
                .iter()
                .any(|other| other.name == gone.name && is_raft_member(membership, other.member.0));
            if replaced {
                let command = Command::RemoveMember(RemoveMember { id: gone.member });
                match self.propose(command).await {
                    Ok(_) => {
                        info!(member = %gone.member, name = gone.name, "removed a replaced member from the member list")
                    }
                    Err(failure) => {
                        warn!(member = %gone.member, reason = %failure, "cannot remove a replaced member from the member list yet; retrying")
                    }
                }
            }
        }
    }
}

fn has_complete_history(vitals: Option<Vitals>, at_least: Revision) -> bool {
    vitals.is_some_and(|vitals| vitals.history.0 > 0 && vitals.history >= at_least)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: nobody has the whole history who said nothing, who misses a part, or who ends before the leader's last look;
    /// who has come along does (the control).
    #[test]
    fn a_part_of_the_history_is_not_enough() {
        let said = |revision| {
            Some(Vitals {
                history: Revision(revision),
                ..Vitals::default()
            })
        };
        assert!(!has_complete_history(None, Revision(0)));
        assert!(
            !has_complete_history(said(0), Revision(0)),
            "a part is missing"
        );
        assert!(!has_complete_history(said(6), Revision(7)), "it is behind");
        assert!(
            has_complete_history(said(7), Revision(7))
                && has_complete_history(said(9), Revision(7))
        );
    }
}
