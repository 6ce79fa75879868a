//! Prepares the changes of claims that Kubernetes asks for between two ADDs. This runs on the
//! leader, and does two things:
//! - It keeps a claim's next address in line with `berth.io/vswitch` in its StatefulSet's template.
//! - It ends a claim whose deletion was requested, once the claim's pod is gone.
//!
//! A new pod's ADD makes the same changes if they are still missing. So the pod's address never
//! depends on how soon this task gets to its claim.

use crate::backend::Backend;
use berth_domain::Ledger;
use berth_domain::command::{ClaimNote, Command, NoteClaim, SetNextAddress};
use berth_domain::id::{ClaimId, ClaimIdentity};
use berth_domain::row::{Claim, ClaimState, MoveSource, NextAddress};
use berth_domain::version::V13;
use berth_domain::workload::stateful_set_of;
use berthd_facts::annotations::{ADDRESS_ANNOTATION, VSWITCH_ANNOTATION, resolve_name};
use berthd_facts::{Facts, Lookup};
use berthd_replica::failure::Failure;
use berthd_replica::versions::server_proposal;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two pages of claims.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The number of claims in a page. At this rate, 15,000 claims are checked within half a minute.
const CLAIMS_PER_PAGE: usize = 512;

/// Checks all claims again and again while this replica is the leader. Never returns.
pub async fn supervise(backend: Backend) {
    let mut from = ClaimId(0);
    loop {
        sleep(CHECK_EVERY).await;
        if backend.reads.role().leads() {
            match check_page(&backend, from).await {
                Ok(next) => from = next,
                Err(reason) => tracing::debug!(%reason, "cannot check the claims; trying again"),
            }
        }
    }
}

/// Proposes the changes that are due for one page of claims. Returns where the next page begins.
pub(crate) async fn check_page(backend: &Backend, from: ClaimId) -> Result<ClaimId, Failure> {
    let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
    if ledger.version() < V13 || ledger.is_recovering() {
        return Ok(from);
    }
    let facts = backend.reads.facts();
    let page = Vec::from_iter(ledger.claims_from(from).take(CLAIMS_PER_PAGE));
    for claim in &page {
        let (reason, command) = if has_ended(claim, facts) {
            let end = Command::NoteClaim(NoteClaim {
                claim: claim.id,
                name: claim.name.clone(),
                note: ClaimNote::GivesWay(claim.generation),
            });
            ("the claim's IPClaim was deleted, and its pod is gone", end)
        } else if let Some(set) = follow_template(&ledger, claim, facts) {
            let reason = "the vSwitch in the StatefulSet's template has changed";
            (reason, Command::SetNextAddress(set))
        } else {
            continue;
        };
        let proposal = server_proposal(reason, command);
        // A refusal concerns only this claim, so continue with the next one. If the problem
        // persists, the pod's ADD reports it.
        match backend
            .admission
            .propose_claim_change(proposal, Vec::new())
            .await
        {
            Ok(()) | Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure),
        }
    }
    let last = page.get(CLAIMS_PER_PAGE - 1);
    Ok(last.map_or(ClaimId(0), |claim| ClaimId(claim.id.0 + 1)))
}

/// Returns true if the claim's deletion was requested, and the pod that used it no longer exists.
fn has_ended(claim: &Claim, facts: &Facts) -> bool {
    if !claim.is_ending() || !matches!(claim.state, ClaimState::Held { .. }) {
        return false;
    }
    let name = &claim.name;
    let last_pod = claim
        .life_cycle
        .as_ref()
        .and_then(|row| row.last_pod.as_ref());
    // The ledger does not record generated pod names, so such a pod cannot be looked up. Treat it
    // as gone, because its sandbox has ended.
    let Some(pod) = name.pod().or(last_pod) else {
        return true;
    };
    match facts.pod(&name.cluster, &name.namespace, pod) {
        Lookup::Gone(_) => true,
        Lookup::Known(fact, _) => !claim.was_last_used_by(&fact.uid),
        Lookup::NoSource | Lookup::Missing(_) => false,
    }
}

/// Returns the command that sets or cancels the next address of a StatefulSet's pod, if the claim
/// differs from the StatefulSet's template.
fn follow_template(ledger: &Ledger, claim: &Claim, facts: &Facts) -> Option<SetNextAddress> {
    let name = &claim.name;
    let ClaimIdentity::Pod(pod) = &name.identity else {
        return None;
    };
    // Skip a claim that records a network, which is a secondary network or one with its own CNI
    // definition. That network may fix the vSwitch, which the servers learn only from an ADD.
    let may_follow = claim.follows_annotations()
        && claim.network().is_none()
        && !claim.is_ending()
        && claim.next.iter().all(|next| next.is_annotated());
    let (workload, _) = stateful_set_of(pod).filter(|_| may_follow)?;
    let template = facts.template_annotations(&name.cluster, &name.namespace, &workload)?;
    if template
        .keys()
        .any(|key| key.starts_with(ADDRESS_ANNOTATION))
    {
        return None;
    }
    let asked = template.get(&format!("{VSWITCH_ANNOTATION}.eth0"));
    let asked = asked.or(template.get(VSWITCH_ANNOTATION));
    let wanted = asked.and_then(|value| {
        let meant = resolve_name(value, ledger.vswitches().map(|row| row.name.as_str()));
        ledger.vswitches().find(|row| row.name.as_str() == meant)
    });
    let wanted = wanted.filter(|row| {
        row.id != claim.vswitch
            && row.check_namespace(&name.namespace).is_ok()
            && !facts.is_declared(name)
    });
    let next = wanted.map(|row| NextAddress {
        vswitch: row.id,
        addresses: Vec::new(),
        source: MoveSource::Annotation,
    });
    let vswitch_of = |next: &NextAddress| next.vswitch;
    let differs = next.as_ref().map(vswitch_of) != claim.next.as_deref().map(vswitch_of);
    // Only the ledger holds a next address, so another host may have taken it. Choose again then.
    let mut chosen = claim.next.iter().flat_map(|next| &next.addresses);
    let is_lost = chosen.any(|address| ledger.phase(*address).is_occupied());
    (differs || is_lost).then_some(SetNextAddress {
        claim: claim.id,
        next,
    })
}
