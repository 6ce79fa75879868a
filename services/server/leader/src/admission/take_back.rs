//! Takes a warm (pre-allocated) address back from its node when a caller requests exactly that
//! address.
//!
//! On a node without an agent this needs no confirmation from the node, because only the servers
//! assign addresses there.

use super::{AdmissionGate, clearance, in_use};
use crate::dispatch::TakenBack;
use berth_domain::Ledger;
use berth_domain::apply::find_provisional_claim;
use berth_domain::command::{Command, Proposal};
use berth_domain::id::ClaimName;
use berth_domain::outcome::{Answer, Refusal};
use berth_domain::row::{AddressState, Phase};
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use std::collections::BTreeSet;
use std::future::Future;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The maximum number of addresses reclaimed for one request: one per IP family, plus one retry
/// each in case another request takes the address first.
const TAKEN_BACK_MAX: usize = 4;

impl AdmissionGate {
    /// Runs an allocation by calling `attempt` with the remaining time in milliseconds. If it fails
    /// because a requested address is taken or a claim is missing, reclaims the address or creates
    /// the claim, and tries again.
    pub(super) async fn allocate_with_reclaim<T, F>(
        &self,
        requests: &[Allocate],
        mut deadline_ms: u64,
        attempt: impl Fn(u64) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let end = Instant::now() + Duration::from_millis(deadline_ms);
        let mut kept = Vec::new();
        let mut provisional = BTreeSet::new();
        loop {
            let mut answer = attempt(deadline_ms).await;
            let needs_claim = |failure: &&Failure| {
                failure.needed_claim().is_some() || failure.needed_claim_change().is_some()
            };
            if let Some(failure) = answer.as_ref().err().filter(needs_claim).cloned() {
                let prepared = Box::pin(self.prepare_claim(&failure, requests, deadline_ms));
                match timeout_at(end, prepared).await {
                    Err(_) => return answer,
                    Ok(Err(failure)) => answer = Err(failure),
                    Ok(Ok(())) => {
                        deadline_ms = remaining_ms(end);
                        continue;
                    }
                }
            }
            // Check whether the ADD failed because an address is taken. This only happens for an
            // address named by the request or the pod's annotation; otherwise the node's actor
            // picks another address itself.
            let address = answer.as_ref().err().and_then(Failure::taken_address);
            let Some((address, request)) = address.zip(requests.first()) else {
                return answer;
            };
            if kept.len() >= TAKEN_BACK_MAX {
                return Err(self.address_in_use_error(address, request).await);
            }
            self.recall_addresses(vec![address]).await?;
            let mut taken = self.take_back(address, end).await;
            if taken.is_none() {
                taken = self.reclaim_own_address(address, requests, end).await;
            }
            if taken.is_none() {
                taken = self.auditor.free_for_pod(address, request, end).await;
            }
            match taken {
                Some(taken) => kept.push(taken),
                // The leader has meanwhile created a provisional claim for the address in this
                // pod's namespace. Retry once, because the pod can take over that claim.
                None if self.is_held_for(address, request).await && provisional.insert(address) => {
                }
                None => return Err(self.address_in_use_error(address, request).await),
            }
            deadline_ms = remaining_ms(end);
        }
    }

    /// Creates, completes, moves or ends the claim that made these ADDs fail with `failure`.
    async fn prepare_claim(
        &self,
        failure: &Failure,
        adds: &[Allocate],
        timeout_ms: u64,
    ) -> Result<(), Failure> {
        match (
            failure.needed_claim(),
            failure.needed_claim_change(),
            adds.first(),
        ) {
            (Some(claim), _, Some(add)) => {
                if self.complete_claim(claim, adds, timeout_ms).await? {
                    return Ok(());
                }
                self.create_missing(claim, add, timeout_ms).await
            }
            (_, Some(command), Some(add)) => self.change_claim(command.clone(), add).await,
            _ => Err(failure.clone()),
        }
    }

    /// Returns true if a provisional claim of the request's namespace holds `address`.
    async fn is_held_for(&self, address: IpAddr, request: &Allocate) -> bool {
        let pod = request.pod.clone();
        let name = ClaimName::of_pod(request.key.cluster.clone(), pod.namespace, pod.name);
        let query = move |ledger: &Ledger| find_provisional_claim(ledger, &name, address).is_some();
        self.reads.read(query).await.unwrap_or(false)
    }

    /// Proposes an administrator's command. Some commands ask for specific addresses, for example a
    /// new claim or an import. If those addresses are not free, tries to reclaim them first, as an
    /// ADD does.
    pub(super) async fn propose_requested(
        &self,
        proposal: Proposal,
        timeout_ms: u64,
    ) -> Result<Answer, Failure> {
        let end = Instant::now() + Duration::from_millis(timeout_ms);
        let names_addresses = !clearance::requested_addresses(&proposal.command).is_empty();
        let mut kept = Vec::new();
        let mut tries = 0;
        loop {
            let mut answer = self.propose_cleared(proposal.clone(), timeout_ms).await?;
            if let Err(refusal) = &mut answer.result {
                self.vacate_addresses(&proposal.command, refusal).await?;
            }
            tries += 1;
            let (address, state) = match answer.result {
                Err(Refusal::AddressInUse { address, state, .. })
                    if names_addresses && tries <= TAKEN_BACK_MAX =>
                {
                    (address, state)
                }
                _ => return Ok(answer),
            };
            let taken = match &proposal.command {
                // A node pre-allocated the address after we checked it. The next attempt will take
                // it back from that node.
                _ if state == Phase::Idle.name() => continue,
                Command::CreateClaim(claim) if self.auditor.state().is_running => {
                    self.auditor
                        .take_withheld(address, end, |audit, now_ms| {
                            audit.allow_claim(address, &claim.name, now_ms)
                        })
                        .await
                }
                _ => None,
            };
            match taken {
                Some(taken) => kept.push(taken),
                None => return Ok(answer),
            }
        }
    }

    /// Reclaims a warm (pre-allocated) address from its node. Returns `None` if the address is not
    /// warm, or if a pod got it in the meantime.
    pub(super) async fn take_back(&self, address: IpAddr, end: Instant) -> Option<TakenBack> {
        let warm = move |ledger: &Ledger| match ledger.address_state(address) {
            Some(AddressState::Idle { node, .. }) => {
                let vswitch = ledger.vswitch_containing(address)?.id;
                Some((vswitch, node))
            }
            _ => None,
        };
        let (vswitch, node) = self.reads.read(warm).await.ok()??;
        self.dispatcher.reclaim(address, vswitch, node, end).await
    }

    /// Returns the error that explains why the request could not get `address`.
    async fn address_in_use_error(&self, address: IpAddr, request: &Allocate) -> Failure {
        let request = request.clone();
        match self
            .reads
            .read(move |ledger| in_use(ledger, address, &request))
            .await
        {
            Ok(Some(refusal)) => Failure::Refused(refusal),
            Ok(None) => Failure::Unavailable {
                reason: format!("{address} was in use but has just been released; try again"),
            },
            Err(failure) => failure,
        }
    }
}

fn remaining_ms(end: Instant) -> u64 {
    let left = end.saturating_duration_since(Instant::now());
    u64::try_from(left.as_millis()).unwrap_or(u64::MAX)
}
