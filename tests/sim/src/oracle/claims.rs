//! A3 over time: a claim ends by its policy or by an administrator, and in no other way.

use super::addresses::ADOPTS;
use super::{Kept, Oracle, broken};
use crate::fleet::Fleet;
use crate::world::Violation;
use berth_domain::event::EventGroup;
use berth_domain::id::ClaimId;
use berth_domain::row::{Claim, ClaimState, Policy};

// === impl Oracle ===

impl Oracle {
    pub(super) fn claim(
        &mut self,
        group: &EventGroup,
        id: ClaimId,
        (before, after): (Option<&Claim>, Option<&Claim>),
        fleet: &Fleet,
    ) -> Result<(), Violation> {
        let is_slot = |claim: &&Claim| claim.name.template().is_some();
        let is_bound = |claim: &Claim| matches!(claim.state, ClaimState::Bound { .. });
        self.counts.slots += u64::from(after.filter(is_slot).is_some_and(is_bound));
        // The administrator moves, renames and deletes the annex's claims at will.
        if before.is_some_and(|claim| claim.name.namespace.as_str() == crate::admin::ANNEX) {
            self.claims.remove(&id);
            return after.map_or(Ok(()), |claim| self.claim_made(id, claim, group, fleet));
        }
        match (before, after) {
            (None, Some(claim)) => self.claim_made(id, claim, group, fleet),
            (Some(before), Some(claim)) => self.claim_changed(id, (before, claim), group),
            (_, None) => self.claim_ended(id, group, fleet),
        }
    }

    fn claim_made(
        &mut self,
        id: ClaimId,
        claim: &Claim,
        group: &EventGroup,
        fleet: &Fleet,
    ) -> Result<(), Violation> {
        let overlaps = |kept: &&Kept| kept.addresses.iter().any(|at| claim.addresses.contains(at));
        if let Some(other) = self.claims.values().find(overlaps) {
            return broken(
                "A3",
                format!("{:?} of {} are claimed again", claim.addresses, other.name),
            );
        }
        let kept = Kept {
            name: claim.name.clone(),
            addresses: claim.addresses.clone(),
            policy: claim.policy,
            free_since_ms: free_since(claim, group),
            // One that a report brings back began at some time before.
            began_at: if group.cause == ADOPTS { 0 } else { fleet.now },
            had_holder: free_since(claim, group).is_none(),
        };
        self.claims.insert(id, kept);
        Ok(())
    }

    fn claim_changed(
        &mut self,
        id: ClaimId,
        (before, claim): (&Claim, &Claim),
        group: &EventGroup,
    ) -> Result<(), Violation> {
        let Some(kept) = self.claims.get_mut(&id) else {
            return broken("H1", format!("claim {id} changes and was never made"));
        };
        if kept.addresses != claim.addresses || kept.name != claim.name {
            return broken(
                "A3",
                format!("claim {id} of {} had {:?}", kept.name, kept.addresses),
            );
        }
        kept.had_holder |= free_since(claim, group).is_none();
        if before.is_policy_assumed() {
            kept.policy = claim.policy;
        }
        // A claim beside which a stray ends settles later, and is free no shorter for that.
        if !held_on(before, claim) {
            kept.free_since_ms = free_since(claim, group);
        }
        Ok(())
    }

    fn claim_ended(
        &mut self,
        id: ClaimId,
        group: &EventGroup,
        fleet: &Fleet,
    ) -> Result<(), Violation> {
        let Some(kept) = self.claims.remove(&id) else {
            return broken("H1", format!("claim {id} ends and was never made"));
        };
        if self.given_up.contains(&id) || group.cause == ADOPTS && self.ended_unknown.contains(&id)
        {
            return Ok(());
        }
        let pod = { kept.name.pod() }.and_then(|pod| fleet.pod_named(pod.as_str()));
        let now_ms = group.ledger_time_ms;
        let fires = match kept.policy {
            // Nothing is scaled here.
            Policy::Never | Policy::OnScaleDown => false,
            Policy::Ttl { ttl_ms } => kept
                .free_since_ms
                .is_some_and(|since| now_ms >= since + ttl_ms),
            Policy::Delete if kept.name.has_owner() => {
                fleet.vm.as_ref().is_some_and(|vm| vm.is_deleted)
            }
            // The pod's object was gone at some time since the claim began.
            Policy::Delete => pod.is_some_and(|pod| fleet.pods[pod].absent_at >= kept.began_at),
        };
        if fires {
            Ok(())
        } else {
            broken(
                "A3",
                format!(
                    "the claim of {} ({:?}) ended by {} before its policy fired",
                    kept.name, kept.policy, group.cause
                ),
            )
        }
    }
}

/// Nobody had it before, and nobody has had it since.
fn held_on(before: &Claim, after: &Claim) -> bool {
    let since = |claim: &Claim| match claim.state {
        ClaimState::Held { since_ms, .. } => Some(since_ms),
        ClaimState::Bound { .. } => None,
    };
    since(before).is_some_and(|earlier| since(after) == Some(earlier))
}

fn free_since(claim: &Claim, group: &EventGroup) -> Option<u64> {
    matches!(claim.state, ClaimState::Held { .. }).then_some(group.ledger_time_ms)
}
