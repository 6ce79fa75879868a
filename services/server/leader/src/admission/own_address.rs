//! Lets a re-created pod, claim or claim template get its previous address back without waiting for
//! the cooling period. The cooling period is the delay before a released address is reused.
//!
//! Cooling keeps traffic meant for one pod from reaching another, so it is unnecessary when the
//! same pod returns. That pod only waits for proof that its old sandbox is gone. The same rule
//! applies when a claim passes from one pod to the next.
//!
//! The ledger does not store who last used a cooling address, so this module looks that up in the
//! history.

use super::AdmissionGate;
use crate::dispatch::TakenBack;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family};
use berth_domain::apply::{ADDRESSES_MAX, SETTLE_MS, settled_at_ms};
use berth_domain::choose::addresses_in_ranges;
use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::id::{ClaimIdentity, ClaimName, Revision, WorkloadName};
use berth_domain::lending::may_belong_to;
use berth_domain::row::{
    AddressState, Allocation, Change, Claim, ClaimTemplate, Earmark, NO_NODE, Phase,
};
use berth_domain::workload::WorkloadKind;
use berthd_facts::Lookup;
use berthd_facts::annotations::{self, CLAIM_ANNOTATION};
use berthd_replica::failure::Failure;
use berthd_replica::history::{Query, Subject};
use berthd_replica::request::{Allocate, Release};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A margin added to waits that are computed from ledger time, because ledger time is rounded down
/// to whole milliseconds.
pub(super) const ROUNDING_MS: u64 = 2;
/// How many of a pod's most recent history events are searched for the deletion of its claim.
const POD_EVENTS_MAX: usize = 16;

/// The claim or claim template on whose behalf specific addresses are requested.
pub enum Requester {
    Claim(ClaimName),
    Template(Arc<ClaimTemplate>),
}

/// The last user of a released address: a sandbox, a claim, or both.
struct LastHolder {
    sandbox: Option<Arc<Allocation>>,
    claim: Option<Arc<Claim>>,
}

/// Returns true if the claim's key is derived from the address in a pod's annotation.
fn is_of_address(name: &ClaimName) -> bool {
    matches!(&name.identity, ClaimIdentity::Key(key) if key.address().is_some())
}

impl Requester {
    fn has_earmark(&self, earmark: &Earmark) -> bool {
        match self {
            Self::Claim(name) => earmark.is_for(name),
            Self::Template(row) => {
                let former = earmark.former.as_ref();
                former.and_then(|former| former.name.template()).as_ref() == Some(&row.name)
            }
        }
    }

    fn was_last_holder(&self, last: &LastHolder) -> bool {
        let claim = last.claim.as_ref().map(|row| &row.name);
        match self {
            Self::Claim(name) => {
                let is_its_pod = last.sandbox.as_ref().is_some_and(|row| {
                    row.key.cluster == name.cluster
                        && row.pod.namespace == name.namespace
                        && name.pod() == Some(&row.pod.name)
                });
                // The previous claim may have been created for an address in a pod's annotation.
                // Let a named claim in the same namespace take over that address, because the pod
                // will use the named claim from now on. A claim for an annotation's address also
                // succeeds any other claim, such as one that has ended with its pod.
                let is_successor = claim.is_some_and(|last| {
                    last.is_in_namespace_of(name)
                        && matches!(name.identity, ClaimIdentity::Key(_))
                        && (is_of_address(last) || is_of_address(name))
                });
                claim == Some(name) || is_its_pod || is_successor
            }
            Self::Template(row) => claim.and_then(ClaimName::template).as_ref() == Some(&row.name),
        }
    }
}

impl AdmissionGate {
    /// Returns the addresses in `ranges` that `requester` released recently and that are still in
    /// their cooling period (the delay before reuse). The requester may get them back before that
    /// period ends. The result also has the free addresses that are earmarked for the requester.
    pub async fn own_cooling(
        &self,
        requester: &Requester,
        ranges: &[AddressRange],
    ) -> Result<BTreeSet<IpAddr>, Failure> {
        let mut own = BTreeSet::new();
        if ranges.is_empty() {
            return Ok(own);
        }
        let ranges = ranges.to_vec();
        let query = move |ledger: &Ledger| {
            let all = Family::ALL
                .into_iter()
                .flat_map(|family| addresses_in_ranges(&ranges, family));
            let cooling = all
                .clone()
                .filter(|at| settled_at_ms(ledger, *at).is_some());
            let is_free = |at: &IpAddr| matches!(ledger.phase(*at), Phase::NeverUsed | Phase::Free);
            let earmarks = all.filter_map(|at| ledger.earmark(at).filter(|_| is_free(&at)));
            (
                cooling.take(ADDRESSES_MAX).collect::<Vec<_>>(),
                Vec::from_iter(earmarks.cloned()),
                ledger.revision(),
            )
        };
        let (cooling, earmarks, revision) = self.reads.read(query).await?;
        let earmarked = earmarks.iter().filter(|row| requester.has_earmark(row));
        own.extend(earmarked.map(|row| row.address));
        for address in cooling {
            if self
                .last_holder(address, revision)
                .await
                .is_some_and(|last| requester.was_last_holder(&last))
            {
                own.insert(address);
            }
        }
        Ok(own)
    }

    /// Gives a recently released address back to the pod that last used it, without the usual delay
    /// before reuse.
    ///
    /// Returns `None` if:
    /// - another pod used the address last,
    /// - the pod's old sandbox may still be running, or
    /// - waiting for the old sandbox's interface to disappear would take until after `end`.
    pub(super) async fn reclaim_own_address(
        &self,
        address: IpAddr,
        requests: &[Allocate],
        end: Instant,
    ) -> Option<TakenBack> {
        for request in requests {
            self.end_superseded(address, request).await;
        }
        let cooling = self.reads.read(move |ledger| {
            let at_ms = settled_at_ms(ledger, address)?;
            let wait_ms = at_ms.saturating_sub(ledger.ledger_time_ms());
            Some((
                ledger.vswitch_containing(address)?.id,
                wait_ms,
                ledger.revision(),
            ))
        });
        let (vswitch, wait_ms, revision) = cooling.await.ok()??;
        let settled = Instant::now() + Duration::from_millis(wait_ms + ROUNDING_MS);
        let last = timeout_at(end, self.last_holder(address, revision))
            .await
            .ok()??;
        if settled >= end || !requests.iter().any(|request| self.is_own(request, &last)) {
            return None;
        }
        sleep_until(settled).await;
        self.dispatcher
            .reclaim(address, vswitch, NO_NODE, end)
            .await
    }

    /// Releases `address` from an older sandbox of the requesting pod, if the request proves that
    /// this sandbox is gone. This makes up for a DEL that was lost.
    async fn end_superseded(&self, address: IpAddr, request: &Allocate) {
        let asked = request.clone();
        let holder = self
            .reads
            .read(move |ledger| superseded_allocation(ledger, address, &asked))
            .await;
        let Ok(Some(holder)) = holder else {
            return;
        };
        let released = self.release(Release {
            principal: request.principal.clone(),
            trace_id: request.trace_id,
            named: (*holder.key).clone().into(),
            node: Some(request.node.clone()),
            anywhere: false,
            boot: request.boot.clone(),
            invoked_at_ms: request.invoked_at_ms,
            generation: Some(holder.generation),
            deadline_ms: request.deadline_ms,
            link_gone: None,
            stranger: None,
            machine: request.machine.clone(),
        });
        if let Err(failure) = released.await {
            tracing::info!(%address, %failure, "cannot release the address of the pod's previous sandbox yet; no action is needed");
        }
    }

    /// Looks up in the history which sandbox or claim last released `address`. Returns `None` if
    /// that is unknown, or if the sandbox may still be running. In that case only the full cooling
    /// period protects the next user of the address.
    async fn last_holder(&self, address: IpAddr, revision: Revision) -> Option<LastHolder> {
        let end = self
            .newest_events(Subject::Address(address), 1, revision)
            .await?
            .pop()?;
        let sandbox = end.changes.iter().find_map(|change| match change {
            Change::Allocation { before, .. } => before
                .clone()
                .filter(|row| row.addresses.contains(&address)),
            _ => None,
        });
        // If the sandbox had no claim, also search the pod's earlier events. Its claim may have
        // been deleted while the pod was still terminating.
        let mut earlier = Vec::new();
        if let Some(row) = sandbox.as_ref().filter(|row| row.claim.is_none()) {
            let pod = Subject::Pod {
                namespace: row.pod.namespace.clone(),
                name: row.pod.name.clone(),
            };
            earlier = self.newest_events(pod, POD_EVENTS_MAX, revision).await?;
        }
        let mut changes = end
            .changes
            .iter()
            .chain(earlier.iter().flat_map(|group| &group.changes));
        let claim = changes.find_map(|change| match change {
            Change::Claim { before, .. } => before.clone().filter(|row| {
                row.addresses.contains(&address)
                    && sandbox
                        .as_ref()
                        .is_none_or(|its| its.generation == row.generation)
            }),
            _ => None,
        });
        // Detect a shortened cooling period (the delay before an address is reused). A full node
        // with one ENI per pod shortens this delay to the time for which the old interface may
        // still exist. No part of that shorter delay may be skipped.
        let is_short = end.changes.iter().any(|change| {
            matches!(change, Change::Address { after: Some(AddressState::Cooling { until_ms, eni: Some(_), .. }), .. }
                if *until_ms <= end.ledger_time_ms + SETTLE_MS)
        });
        let is_overridden = sandbox.is_some() && end.cause == CommandKind::DeleteClaim;
        let is_unconfirmed = claim
            .as_ref()
            .is_some_and(|row| self.sessions.unconfirmed_release(row.generation).is_some());
        (!is_short && !is_overridden && !is_unconfirmed).then_some(LastHolder { sandbox, claim })
    }

    async fn newest_events(
        &self,
        subject: Subject,
        limit: usize,
        revision: Revision,
    ) -> Option<Vec<EventGroup>> {
        let query = Query {
            subject,
            from_wall_ms: None,
            until_wall_ms: None,
            after: Revision(0),
            limit,
            newest_first: true,
        };
        Some(
            self.reads
                .history()
                .list(query, revision)
                .await
                .ok()?
                .groups,
        )
    }

    /// Returns true if the address was last used by the requesting pod, or by a claim that this
    /// request would create again.
    fn is_own(&self, request: &Allocate, last: &LastHolder) -> bool {
        let is_its_claim = |name: &ClaimName| {
            let claim_annotation = request.annotations.as_ref().and_then(|all| {
                annotations::find_for_interface(
                    all,
                    CLAIM_ANNOTATION,
                    annotations::Link::from_attachment(&request.key),
                )
            });
            let is_named = match &name.identity {
                ClaimIdentity::Key(key) => {
                    key.address().is_some()
                        || claim_annotation.is_some_and(|claim_annotation| {
                            claim_annotation.value.eq_ignore_ascii_case(key.as_str())
                        })
                }
                _ => name.pod() == Some(&request.pod.name),
            };
            is_named
                && name.cluster == request.key.cluster
                && name.namespace == request.pod.namespace
        };
        last.sandbox
            .as_ref()
            .is_some_and(|row| self.is_same_pod(request, row))
            || last
                .claim
                .as_ref()
                .is_some_and(|row| is_its_claim(&row.name))
    }

    /// Returns true if the request comes from the pod that had the allocation `last`, or from its
    /// replacement. A replacement has the same name, except in a Deployment, where it only has the
    /// same owner.
    fn is_same_pod(&self, request: &Allocate, last: &Allocation) -> bool {
        let cluster = &request.key.cluster;
        let pod = &request.pod;
        let is_same_namespace = *cluster == last.key.cluster && pod.namespace == last.pod.namespace;
        let is_replaced = || match self.reads.pod_facts(cluster, &pod.namespace, &pod.name) {
            Lookup::Known(fact, _)
                if WorkloadKind::of(&fact.owner) == Some(WorkloadKind::Deployment) =>
            {
                WorkloadName::new(&fact.owner)
                    .is_ok_and(|owner| may_belong_to(&owner, &last.pod.name))
            }
            _ => false,
        };
        is_same_namespace
            && !pod.name.as_str().is_empty()
            && (pod.name == last.pod.name || is_replaced())
    }
}

/// Returns the allocation that holds `address` if the request replaces it. For that, the allocation
/// must belong to an older sandbox of the same pod, on the same node and interface. It must also
/// have no claim.
fn superseded_allocation(
    ledger: &Ledger,
    address: IpAddr,
    request: &Allocate,
) -> Option<Arc<Allocation>> {
    let holder = ledger.holder(address)?;
    let request_key = &request.key;
    let holder_key = &*holder.key;
    let node = ledger.node_named(&request.node)?;
    let is_same_place = node.id == holder.node
        && !node.may_run_side_by_side(&holder.boot, &request.boot)
        && (
            &request_key.cluster,
            &request_key.network,
            &request_key.interface,
        ) == (
            &holder_key.cluster,
            &holder_key.network,
            &holder_key.interface,
        );
    let is_same_pod = !request.pod.uid.as_str().is_empty() && request.pod == holder.pod;
    let is_older = holder.boot != request.boot || holder.invoked_at_ms < request.invoked_at_ms;
    let is_gone =
        is_same_place && is_same_pod && is_older && request_key.container != holder_key.container;
    (is_gone && holder.claim.is_none()).then(|| Arc::clone(holder))
}
