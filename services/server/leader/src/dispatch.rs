//! Sends requests to the leader's actors, and waits for their answers. It checks nothing: admission comes before it.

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

/// How long an administrator's command may take: an election and a half.
pub(crate) const PROPOSE_TIMEOUT_MS: u64 = 15_000;

#[derive(Clone)]
pub(crate) struct Dispatcher {
    pub reads: Reads,
    pub router: Address<Router>,
}

/// Kept from everybody else while this lives, so that it is still there for the request's next try.
pub struct TakenBack {
    router: Address<Router>,
    vswitch: VSwitchId,
    address: IpAddr,
}

impl Drop for TakenBack {
    fn drop(&mut self) {
        // If it was bound meanwhile it is no promise any more, and this does nothing.
        self.router.deliver(PutBack {
            vswitch: self.vswitch,
            address: self.address,
        });
    }
}

impl Dispatcher {
    /// Sends an ADD, DEL or GC at once, so that the future does not carry the request.
    pub fn send<T>(
        &self,
        deadline_ms: u64,
        request: impl FnOnce(Caller<Result<T, Failure>>) -> Request,
    ) -> impl Future<Output = Result<T, Failure>> {
        let (span, (reply, waiting)) = (Span::current(), berth_actors::Reply::new());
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

    /// Proposes a command right behind those that free its addresses, so that no actor hears of these in between.
    pub(crate) async fn propose_behind(
        &self,
        first: Vec<Proposal>,
        proposal: Proposal,
        timeout_ms: u64,
    ) -> Result<Answer, Failure> {
        // Their answers do not matter: the command is refused if an address has stayed taken.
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

    /// Frees the address by a `Reclaim` from this node, and keeps it for the caller.
    pub(crate) async fn reclaim(
        &self,
        address: IpAddr,
        vswitch: VSwitchId,
        node: NodeId,
        end: Instant,
    ) -> Option<TakenBack> {
        let router = &self.router;
        // Made first: whoever gives up while it is on its way back gives it back too.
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

    /// What the actors answered, or what there is to say instead.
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
