//! Admits or refuses ADDs, DELs and administrators' commands, forwards the admitted ones, and waits
//! for their results.
//!
//! A call may be refused before any work starts, for these reasons:
//! - This replica is not the leader.
//! - The call's deadline is too short.
//! - The disk is nearly full.
//! - Too many changes are waiting to be written to the history.
//! - Too many calls are in flight.

mod added_family;
mod clearance;
mod defined_vswitch;
mod definitions;
mod in_use;
mod limits;
mod missing_claim;
mod moves;
mod next_address;
mod own_address;
mod ranges;
mod recall;
mod retry;
mod spare_primary;
mod take_back;
mod unconfirmed;

pub use clearance::Clearance;
pub use definitions::DefinitionKey;
pub(crate) use definitions::Definitions;
pub use in_use::in_use;
pub(crate) use limits::{DEADLINE_MS_MIN, Limiter, REQUESTS_MAX};
pub(crate) use moves::{Move, Moves, pod_names};
pub use own_address::Requester;
pub use recall::return_command;

use crate::auditor::Auditor;
use crate::disk::Disk;
use crate::dispatch::{Dispatcher, PROPOSE_TIMEOUT_MS};
use crate::reads::Reads;
use berth_domain::command::{Command, Proposal};
use berth_domain::outcome::Answer;
use berthd_allocator::sessions::Sessions;
use berthd_replica::failure::Failure;
use berthd_replica::history::Progress;
use berthd_replica::request::{
    Allocate, Allocated, Collect, Collected, Release, Released, Request,
};
use limits::{Admitted, Effort};
use std::sync::Arc;

/// The leader's entry point for ADDs, DELs and administrators' commands. It checks the load limits.
/// If a caller asks for a specific address that is not free, the gate frees that address when this
/// is safe.
pub struct AdmissionGate {
    pub(crate) reads: Reads,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) auditor: Arc<Auditor>,
    pub(crate) sessions: Sessions,
    pub(crate) limiter: Limiter,
    pub(crate) disk: Disk,
    pub(crate) progress: Arc<Progress>,
    pub(crate) definitions: Definitions,
    pub(crate) recent_ranges: ranges::RecentRanges,
    pub(crate) moves: Moves,
}

impl AdmissionGate {
    /// Handles a CNI ADD by allocating addresses for one interface of a pod. Returns before the
    /// caller's deadline.
    pub fn allocate(
        &self,
        request: impl Into<Arc<Allocate>>,
    ) -> impl Future<Output = Result<Allocated, Failure>> {
        self.allocate_shared(request.into())
    }

    /// Implements `allocate`. The request is passed in an `Arc` because it is about 500 bytes
    /// large, and every future and message along the way would otherwise copy it.
    async fn allocate_shared(&self, mut request: Arc<Allocate>) -> Result<Allocated, Failure> {
        let _admitted = self.admit(Effort::Allocate, request.deadline_ms)?;
        self.check_move(&request).await?;
        if self.auditor.must_delay(&request) {
            Box::pin(self.auditor.wait_for_round(Arc::make_mut(&mut request))).await;
        }
        if let Some(plugin) = &request.plugin {
            self.sessions.note_plugin(&request.key, plugin.is_gateway);
        }
        let allocated = match &request.definition {
            // The network's CNI configuration defines its own subnets or ranges. This case is rare
            // and its future is large, so box it to keep the future of every other ADD small.
            Some(definition) => Box::pin(self.allocate_and_store_ranges(&request, definition))
                .await
                .map(|allocated| allocated.with_links_of(&request)),
            None if !request.requested.is_empty() => {
                Box::pin(self.allocate_requested(&request)).await
            }
            None => match self.allocate_once(Arc::clone(&request)).await {
                // The first attempt failed for a reason that may be fixable. Either the pod asks
                // for an address that is taken (in its annotation or in an IPAMClaim's status), or
                // the pod's claim is missing, incomplete or about to move.
                Err(failure)
                    if failure.taken_address().is_some()
                        || failure.needed_claim().is_some()
                        || failure.needed_claim_change().is_some() =>
                {
                    Box::pin(self.allocate_requested(&request)).await
                }
                allocated => allocated,
            },
        };
        match &allocated {
            Ok(_) => self.definitions.record(&request),
            Err(failure) => {
                let facts = self.reads.facts();
                facts.record_ipam_claim_refusal(&request.key, &request.pod, failure);
                facts.record_refusal(&request.key.cluster, &request.pod, failure);
            }
        }
        allocated
    }

    async fn allocate_requested(&self, request: &Allocate) -> Result<Allocated, Failure> {
        let ask = |deadline_ms| {
            self.allocate_once(Arc::new(Allocate {
                deadline_ms,
                ..request.clone()
            }))
        };
        self.allocate_with_reclaim(std::slice::from_ref(request), request.deadline_ms, ask)
            .await
    }

    fn allocate_once(
        &self,
        request: Arc<Allocate>,
    ) -> impl Future<Output = Result<Allocated, Failure>> {
        self.dispatcher
            .send(request.deadline_ms, |caller| Request::Add {
                request,
                caller,
            })
    }

    /// Allocates addresses for several interfaces of one pod atomically: either all succeed or none
    /// does. Returns the results in the order of the requests, before the shortest of their
    /// deadlines.
    pub async fn allocate_all(
        &self,
        mut requests: Vec<Allocate>,
    ) -> Result<Vec<Allocated>, Failure> {
        for request in requests
            .iter_mut()
            .filter(|request| self.auditor.must_delay(request))
        {
            self.auditor.wait_for_round(request).await;
        }
        let deadlines = requests.iter().map(|request| request.deadline_ms);
        let deadline_ms = deadlines.min().unwrap_or_default();
        // Count each request against the in-flight limit, because each is as much work as a
        // separate ADD.
        let admitted = requests
            .iter()
            .map(|_| self.admit(Effort::Allocate, deadline_ms));
        let _admitted = admitted.collect::<Result<Vec<_>, Failure>>()?;
        if let Some(first) = requests.first() {
            self.check_move(first).await?;
        }
        let send_requests = |deadline_ms| {
            let mut requests = requests.clone();
            requests
                .iter_mut()
                .for_each(|request| request.deadline_ms = deadline_ms);
            self.dispatcher
                .send(deadline_ms, |caller| Request::AddAll { requests, caller })
        };
        let allocated = self
            .allocate_with_reclaim(&requests, deadline_ms, send_requests)
            .await;
        if let (Err(failure), Some(first)) = (&allocated, requests.first()) {
            let facts = self.reads.facts();
            facts.record_refusal(&first.key.cluster, &first.pod, failure);
        }
        let answers = allocated?.into_iter().zip(&requests);
        Ok(answers
            .map(|(allocation, request)| allocation.with_links_of(request))
            .collect())
    }

    /// Handles a CNI DEL by releasing the attachment's addresses. Also succeeds if the attachment
    /// is unknown.
    pub async fn release(&self, request: Release) -> Result<Released, Failure> {
        let _admitted = self.admit(Effort::Release, request.deadline_ms)?;
        let is_search = request.named.key().is_none();
        let sent = self
            .dispatcher
            .send(request.deadline_ms, |caller| Request::Del {
                request,
                caller,
            });
        let answer: Released = sent.await?;
        if is_search && !answer.released {
            self.confirm_leadership().await?;
        }
        Ok(answer)
    }

    /// Handles a CNI GC by releasing the node's attachments in one network, except for those that
    /// the request lists.
    pub async fn collect(&self, request: Collect) -> Result<Collected, Failure> {
        let _admitted = self.admit(Effort::Release, request.deadline_ms)?;
        let sent = self
            .dispatcher
            .send(request.deadline_ms, |caller| Request::Gc {
                request,
                caller,
            });
        let answer: Collected = sent.await?;
        if answer.released == 0 {
            self.confirm_leadership().await?;
        }
        Ok(answer)
    }

    /// Checks with a quorum that this replica is still the leader.
    ///
    /// A "nothing to release" reply does not go through the raft log. Without this check, a replica
    /// that has lost its leadership could give that reply from outdated data.
    async fn confirm_leadership(&self) -> Result<(), Failure> {
        self.reads.read(|_| ()).await
    }

    fn admit(&self, effort: Effort, deadline_ms: u64) -> Result<Admitted<'_>, Failure> {
        self.reads.require_leader()?;
        self.limiter
            .admit(effort, deadline_ms, &self.disk, &self.progress)
    }

    /// Proposes an administrator's command, and returns the result once it is committed. If a
    /// `CreateClaim` names no addresses, the leader chooses them.
    pub async fn propose(&self, proposal: Proposal) -> Result<Answer, Failure> {
        let effort = match &proposal.command {
            // Admit membership changes at the same priority as DELs, so that they still work when
            // the disk is full.
            Command::RegisterMember(_) | Command::RemoveMember(_) => Effort::Release,
            // Admit new agent sessions even when the disk is full. A node without a session may
            // have to stop using its static addresses.
            Command::OpenSession(_) | Command::NoteBoot(_) => Effort::Release,
            // Admit these commands even when the disk is full. They concern addresses lent to
            // agents, which assign them to pods on their own. The ledger must be able to record
            // those pods, and to take back the unused addresses.
            Command::Lend(_) | Command::BindLent(_) => Effort::Release,
            // Also admit certificate changes, because revoking a stolen certificate cannot wait for
            // free disk space.
            Command::SetRevoked(_) | Command::SetNodeCertificate(_) => Effort::Release,
            _ => Effort::Allocate,
        };
        let _admitted = self.admit(effort, PROPOSE_TIMEOUT_MS)?;
        let held = self.hold_unconfirmed(&proposal.command).await?;
        let paused = self
            .auditor
            .pause_for_new_addresses(&proposal.command)
            .await;
        let answer = self.propose_repeatable(proposal, PROPOSE_TIMEOUT_MS).await;
        if let Some(term) = paused {
            self.auditor.run_round(term).await;
        }
        if matches!(&answer, Ok(Answer { result: Err(_), .. })) {
            self.release_unconfirmed(&held);
        }
        answer
    }
}
