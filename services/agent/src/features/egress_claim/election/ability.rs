//! Determines which egress addresses this node is able to announce. The servers' leader uses the
//! result when it chooses the nodes that announce each address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_datapath::Topic;

use super::is_on_link;
use crate::clock::boot_time_ms;
use crate::features::Parts;
use crate::features::egress_claim::orders;
use crate::pods::record;
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};

/// The grace period after this node's BGP sessions go down. When it ends, the node tells the leader
/// that it can no longer announce the egress address. The period is long enough to reopen the
/// sessions after a restart.
const BGP_GRACE_MS: u64 = 20_000;
/// The grace period after this node's link becomes unusable. When it ends, the node tells the
/// leader that it can no longer announce the egress address. The delay does not slow down a
/// failover, because a backup node takes over without waiting for the leader.
const LINK_GRACE_MS: u64 = 3_000;
/// How often the reconciler runs during a grace period.
const GRACE_INTERVAL: Duration = Duration::from_secs(1);

/// Creates the reconciler that updates `can_announce`, the set of egress claims that this node is
/// able to announce.
///
/// The node becomes unable to announce a claim when its link or its BGP sessions go down. If the
/// leader has chosen this node to announce that claim, the claim stays in the set for a grace
/// period.
pub fn reconciler(parts: &'static Parts) -> Reconciler {
    let egress = parts.egress_claims;
    let mut unable_since_ms = BTreeMap::new();
    let task = "find the egress claims that this node can announce";
    let reconciler = Reconciler::new(task, move |round| {
        let claims = egress.applied.borrow().claims.clone();
        let with_silent_link = egress.role.borrow().with_silent_link.clone();
        round.interval = (!claims.is_empty()).then_some(USUAL_INTERVAL);
        let before = std::mem::take(&mut unable_since_ms);
        let now_ms = boot_time_ms();
        let mut able = BTreeSet::new();
        for claim in claims {
            let addresses = record::addresses(&claim.addresses);
            if !with_silent_link.contains(&claim.claim)
                && addresses.iter().all(|at| parts.announcer.can_announce(*at))
            {
                able.insert(claim.claim);
            } else if orders::rank(&claim, &egress.node).is_some() {
                let since_ms = before.get(&claim.claim).copied().unwrap_or(now_ms);
                unable_since_ms.insert(claim.claim.clone(), since_ms);
                let grace_ms = if addresses.iter().any(|at| is_on_link(parts.cluster, *at)) {
                    LINK_GRACE_MS
                } else {
                    BGP_GRACE_MS
                };
                if now_ms < since_ms + grace_ms {
                    able.insert(claim.claim);
                    round.interval = Some(GRACE_INTERVAL);
                }
            }
        }
        egress.role.send_if_modified(|role| {
            std::mem::replace(&mut role.can_announce, able) != role.can_announce
        });
        Ok(())
    });
    reconciler
        .on(Cause::Signal, parts.bgp.sessions())
        .on(Cause::Signal, egress.role())
        .on_host(Topic::Links)
}
