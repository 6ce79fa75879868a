//! Sends requests to the leader's actors, and waits for their replies. It does no checks of its
//! own, because requests have already passed admission.

use crate::reads::{Reads, inbox_full, stopping};
use berth_actors::{Address, AskError};
use berth_domain::command::Proposal;
use berth_domain::id::{NodeId, VSwitchId};
use berth_domain::outcome::Answer;
use berthd_allocator::ip_allocator::message::TakeBack;
use berthd_allocator::router::{Admin, PutBack, Router};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Caller, Request};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tracing::Span;

/// How long to wait for the result of an administrator's command. This is long enough to outlast a
/// leader election.
pub(crate) const PROPOSE_TIMEOUT_MS: u64 = 15_000;

#[derive(Clone)]
pub(crate) struct Dispatcher {
    pub reads: Reads,
    pub router: Address<Router>,
}

/// A guard for an address that was reclaimed for a request. No other request can get the address
/// until the guard is dropped, so it is still free when the request is retried.
pub struct TakenBack {
    router: Address<Router>,
    vswitch: VSwitchId,
    address: IpAddr,
}

impl Drop for TakenBack {
    fn drop(&mut self) {
        // Return the address to its allocator. This does nothing if a pod has got the address in
        // the meantime.
        self.router.deliver(PutBack {
            vswitch: self.vswitch,
            address: self.address,
        });
    }
}

impl Dispatcher {
    /// Sends an ADD, DEL or GC to the router, and returns a future for the reply. The request is
    /// sent immediately, so that the future does not have to store it.
    pub fn send<T>(
        &self,
        deadline_ms: u64,
        request: impl FnOnce(Caller<Result<T, Failure>>) -> Request,
    ) -> impl Future<Output = Result<T, Failure>> {
        let span = Span::current();
        let (reply, waiting) = berth_actors::Reply::new();
        let sent = self
            .router
            .try_send(request(Caller { span, reply }))
            .map_err(AskError::from);
        self.answer(deadline_ms, async move {
            sent?;
            Ok(waiting.await?)
        })
    }

    pub(crate) async fn propose(
        &self,
        proposal: Proposal,
        timeout_ms: u64,
    ) -> Result<Answer, Failure> {
        let span = Span::current();
        let asked = self.router.ask(|reply| Admin {
            proposal,
            span,
            reply,
        });
        self.answer(timeout_ms, asked).await
    }

    /// Proposes the commands in `first`, which free addresses, and then proposes `proposal` without
    /// waiting for their results. This way, no actor can notice the free addresses and take them
    /// before `proposal` does.
    pub(crate) async fn propose_behind(
        &self,
        first: Vec<Proposal>,
        proposal: Proposal,
        timeout_ms: u64,
    ) -> Result<Answer, Failure> {
        // The results of the first commands are ignored. If an address was not freed, the ledger
        // refuses the main command anyway.
        let mut pending = Vec::new();
        for proposal in first {
            let (reply, waiting) = berth_actors::Reply::new();
            let span = Span::current();
            self.router
                .try_send(Admin {
                    proposal,
                    span,
                    reply,
                })
                .map_err(|_| inbox_full())?;
            pending.push(waiting);
        }
        self.propose(proposal, timeout_ms).await
    }

    /// Takes the address back from `node` with a `Reclaim` command, and reserves it for the caller.
    /// Returns `None` if that fails or does not finish before `end`.
    pub(crate) async fn reclaim(
        &self,
        address: IpAddr,
        vswitch: VSwitchId,
        node: NodeId,
        end: Instant,
    ) -> Option<TakenBack> {
        let router = &self.router;
        // Create the guard first, so that the address is also given back if the caller is cancelled
        // or times out while the reclaim is in progress.
        let taken = TakenBack {
            router: router.clone(),
            vswitch,
            address,
        };
        let asked = router.ask(|reply| TakeBack {
            vswitch,
            node,
            address,
            reply,
        });
        let is_back = timeout_at(end, asked).await.ok()?.ok()?;
        is_back.then_some(taken)
    }

    /// Waits for the actors' reply until the deadline. Converts a timeout, a full mailbox or a
    /// leader change into the matching `Failure`.
    async fn answer<T>(
        &self,
        deadline_ms: u64,
        asked: impl Future<Output = Result<Result<T, Failure>, AskError>>,
    ) -> Result<T, Failure> {
        let answer = tokio::time::timeout(Duration::from_millis(deadline_ms), asked).await;
        match answer {
            Ok(Ok(Err(Failure::NotLeader {
                leader_endpoint: None,
            }))) => Err(self.reads.not_leader()),
            Ok(Ok(answer)) => answer,
            Ok(Err(AskError::Busy)) => Err(inbox_full()),
            Ok(Err(AskError::Closed)) => Err(stopping()),
            Ok(Err(AskError::Unanswered(_))) => Err(Failure::Unknown {
                reason: "the leader changed during the request",
            }),
            Err(_) => Err(Failure::Unknown {
                reason: "the request timed out",
            }),
        }
    }
}
