//! The `CloudActor` itself, a thin shell around [`CloudState`]. The actor passes each message to
//! the state, which has all the logic, and then performs the effects that the state returns.

use super::compare::{self, AuditOutcome};
use super::message::{Changed, CheckMachine, End, LastAudit, LoadInstanceType, Observe, SendCall};
use super::state::{CloudState, Effect, Observation, Provided};
use super::{Provision, foreign_addresses};
use crate::term::message::{Scheduled, Survey, Surveyed, Urgent};
use crate::term::{CloudErrors, Term};
use berth_actors::{Actor, Context, Handler, OneTimer, Reply, Unanswered};
use berth_cloud::budget::Ticket;
use berth_cloud::{Call, Error, Order};
use berth_domain::command::NoteForeign;
use berth_domain::id::{ClusterId, JobId, Revision, VSwitchId};
use berthd_replica::failure::Failure;
use berthd_replica::feed;
use berthd_replica::journal::{Committed, Propose};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tracing::Span;

/// The actor that makes all cloud API calls during one leader term.
#[derive(Debug)]
pub struct CloudActor {
    cluster: ClusterId,
    provision: Provision,
    /// The actor's state, or `None` until the actor has started.
    state: Option<CloudState>,
    /// The ledger revision that `state` was created from. Changes up to this revision are already
    /// included, and are skipped.
    initial_revision: Revision,
    term: Rc<Term>,
    wake: OneTimer,
    /// The requests for instance type limits that are waiting for the cloud's answer.
    pending_type_requests: Vec<LoadInstanceType>,
}

/// A message that lists how a vSwitch's foreign addresses differ from the ledger's record. Foreign
/// addresses are those that other cloud resources use.
struct ForeignChanges(NoteForeign);

struct SurveyEnded(VSwitchId);

struct Answered {
    ticket: Ticket,
    answer: Result<berth_cloud::Reply, Error>,
}

struct ProposalFinished {
    job: JobId,
    committed: Committed,
}

/// The longest time that a cloud call may wait before it is sent. After that, the call is dropped.
/// This limit lets a new leader know when all calls of the previous leader must have ended.
const ORDER_LIFE: Duration = Duration::from_secs(60);

/// Returns a function that checks whether a call may still be sent. That is the case while this
/// server still leads, and less than `ORDER_LIFE` has passed since `granted`.
fn send_guard(leads: Arc<AtomicBool>, granted: Instant) -> Arc<dyn Fn() -> bool + Send + Sync> {
    Arc::new(move || leads.load(Ordering::Acquire) && granted.elapsed() < ORDER_LIFE)
}

// === impl CloudActor ===

impl CloudActor {
    /// Creates the actor. The term's view of the ledger must already contain all cloud jobs.
    pub fn new(cluster: ClusterId, provision: Provision, term: Rc<Term>) -> Self {
        Self {
            cluster,
            provision,
            state: None,
            initial_revision: Revision(0),
            term,
            wake: OneTimer::default(),
            pending_type_requests: Vec::new(),
        }
    }

    /// Runs `work` on the state, and then performs the effects that it produced. Does nothing
    /// before the actor has started.
    fn work(
        &mut self,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut CloudState, u64, &mut CloudErrors, &mut Vec<Effect>),
    ) {
        let Some(state) = &mut self.state else {
            return;
        };
        let mut out = Vec::new();
        let term = Rc::clone(&self.term);
        work(
            state,
            context.now_ms(),
            &mut term.troubles.borrow_mut(),
            &mut out,
        );
        for out in out {
            self.perform(out, context);
        }
    }

    fn perform(&mut self, out: Effect, context: &mut Context<Self>) {
        match out {
            Effect::Send { ticket, call } => self.send(ticket, *call, context),
            Effect::Propose { proposal, job } => {
                let address = context.address();
                let reply = Reply::call(move |answer: Result<Committed, Unanswered>| {
                    let committed = answer.unwrap_or(Err(Failure::Unknown {
                        reason: "the server stopped before it confirmed the change",
                    }));
                    address.deliver(ProposalFinished { job, committed });
                });
                self.propose(Propose {
                    proposal,
                    span: Span::none(),
                    until_ms: None,
                    reply,
                });
            }
            Effect::Judge(audit) => {
                let address = context.address();
                let reply = Reply::call(move |judged: Result<AuditOutcome, Unanswered>| {
                    // If the ledger could not be read, do nothing. The next audit repeats the
                    // comparison.
                    judged
                        .into_iter()
                        .for_each(|judged| address.deliver(judged));
                });
                let ledger = &self.term.ledger;
                ledger.read_frozen(reply, move |ledger, _| compare::judge(ledger, &audit));
            }
            Effect::ForeignAddresses(seen) => {
                let address = context.address();
                let reply = Reply::call(move |news: Result<NoteForeign, Unanswered>| {
                    // If the ledger could not be read, do nothing. The next scan of the vSwitch
                    // finds the same changes.
                    news.into_iter()
                        .for_each(|news| address.deliver(ForeignChanges(news)));
                });
                let ledger = &self.term.ledger;
                ledger.read_frozen(reply, move |ledger, _| {
                    foreign_addresses::changes_from_ledger(ledger, &seen)
                });
            }
            Effect::SurveyFailed(vswitch) => self.handle(SurveyEnded(vswitch), context),
            Effect::Replan(nodes) => {
                let pooled = self.term.pooled.borrow();
                let actors = nodes.iter().filter_map(|node| pooled.get(node));
                actors.for_each(|actor| actor.deliver(Scheduled));
            }
            Effect::InstanceTypesAnswered { asked, why } => {
                let is_answered = |request: &mut LoadInstanceType| asked.contains(&request.0);
                for LoadInstanceType(_, reply) in
                    self.pending_type_requests.extract_if(.., is_answered)
                {
                    reply.answer(why.clone().map_or(Ok(()), Err));
                }
            }
            Effect::WakeAt(at_ms) => self.wake.at(at_ms, context, Self::on_alarm),
        }
    }

    fn propose(&self, propose: Propose) {
        if let Err(undelivered) = self.term.journal.try_send(propose) {
            undelivered.into_message().reply.answer(Err(Failure::Busy {
                what: "too many changes are waiting to be written",
                retry_after_ms: 50,
            }));
        }
    }

    fn send(&self, ticket: Ticket, call: Call, context: &mut Context<Self>) {
        let address = context.address();
        let order = Order {
            call,
            still_wanted: send_guard(Arc::clone(&self.term.leads), Instant::now()),
        };
        (self.provision.executor)(
            order,
            Box::new(move |answer| address.deliver(Answered { ticket, answer })),
        );
    }

    fn on_alarm(&mut self, context: &mut Context<Self>) {
        self.wake.mark_fired();
        if let Some(state) = &mut self.state {
            state.review_detaches(&self.term.view.borrow());
        }
        self.work(context, CloudState::on_wake);
    }
}

impl Actor for CloudActor {
    type Observation = Observation;

    fn started(&mut self, context: &mut Context<Self>) {
        let provided = Provided {
            limits: self.provision.limits.clone(),
            makes_enis: self.provision.makes_enis,
            orphan_after_ms: self.provision.orphan_after_ms,
            instance_types: self.term.instance_types.clone(),
        };
        let view = self.term.view.borrow();
        let cluster = self.cluster.clone();
        let clock = self.term.clock;
        self.initial_revision = view.revision();
        self.state = Some(CloudState::new(
            cluster,
            clock,
            &view,
            provided,
            context.now_ms(),
        ));
        drop(view);
        self.work(context, CloudState::on_wake);
    }

    fn observe(&self) -> Observation {
        let state = self.state.as_ref();
        state.map_or_else(Observation::default, CloudState::observe)
    }
}

impl Handler<Changed> for CloudActor {
    fn handle(&mut self, Changed(changes): Changed, context: &mut Context<Self>) {
        let changes = feed::changes_after(changes, self.initial_revision);
        self.work(context, |state, now_ms, troubles, out| {
            state.on_changed(&changes, now_ms, troubles, out);
        });
    }
}

impl Handler<Urgent> for CloudActor {
    fn handle(&mut self, urgent: Urgent, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, troubles, out| {
            state.on_urgent(urgent, now_ms, troubles, out);
        });
    }
}

impl Handler<Answered> for CloudActor {
    fn handle(&mut self, Answered { ticket, answer }: Answered, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, troubles, out| {
            state.on_answer(ticket, answer, now_ms, troubles, out);
        });
    }
}

impl Handler<ForeignChanges> for CloudActor {
    fn handle(&mut self, ForeignChanges(news): ForeignChanges, context: &mut Context<Self>) {
        let vswitch = news.vswitch;
        let commands = foreign_addresses::commands(&news);
        let Some(last) = commands.len().checked_sub(1) else {
            return self.handle(SurveyEnded(vswitch), context);
        };
        tracing::info!(%vswitch, come = news.come.len(), gone = news.gone.len(), "the addresses that other cloud resources use in this vSwitch have changed");
        for (index, command) in commands.into_iter().enumerate() {
            let address = context.address();
            // Report that the vSwitch scan has ended when the last command is answered. The journal
            // answers commands in order, and answers only after it has sent the changes to the
            // actors. So by then the actors have been sent all results of the scan.
            let reply = Reply::call(move |_: Result<Committed, Unanswered>| {
                if index == last {
                    address.deliver(SurveyEnded(vswitch));
                }
            });
            self.propose(Propose {
                proposal: super::proposal(command),
                span: Span::none(),
                until_ms: None,
                reply,
            });
        }
    }
}

impl Handler<Survey> for CloudActor {
    fn handle(&mut self, Survey(vswitch): Survey, context: &mut Context<Self>) {
        let row = self.term.view.borrow().vswitch_by_id(vswitch).cloned();
        if let Some(row) = row {
            self.work(context, |state, now_ms, troubles, out| {
                state.on_survey_wanted(&row, now_ms, troubles, out)
            });
        }
    }
}

impl Handler<SurveyEnded> for CloudActor {
    fn handle(&mut self, SurveyEnded(vswitch): SurveyEnded, _: &mut Context<Self>) {
        if let Some(actor) = self.term.vswitches.borrow().get(&vswitch) {
            actor.deliver(Surveyed);
        }
    }
}

impl Handler<AuditOutcome> for CloudActor {
    fn handle(&mut self, judged: AuditOutcome, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, troubles, out| {
            state.on_judged(&judged, now_ms, troubles, out);
        });
    }
}

impl Handler<ProposalFinished> for CloudActor {
    fn handle(
        &mut self,
        ProposalFinished { job, committed }: ProposalFinished,
        context: &mut Context<Self>,
    ) {
        self.work(context, |state, now_ms, troubles, out| {
            state.on_committed(job, &committed, now_ms, troubles, out);
        });
    }
}

impl Handler<Observe> for CloudActor {
    fn handle(&mut self, Observe(reply): Observe, context: &mut Context<Self>) {
        let troubles = self.term.troubles.borrow().all(context.now_ms());
        let observed = self.state.as_mut().map(|state| Observation {
            troubles,
            slow_jobs: state.slow_jobs(context.now_ms()),
            eips: self.term.troubles.borrow().eips.clone(),
            ..state.observe_in_detail()
        });
        reply.answer(Ok(observed));
    }
}

impl Handler<LastAudit> for CloudActor {
    fn handle(&mut self, LastAudit(reply): LastAudit, context: &mut Context<Self>) {
        let now_ms = context.now_ms();
        let troubles = self.term.troubles.borrow();
        let audit = self
            .state
            .as_ref()
            .and_then(|state| state.last_audit(&troubles));
        let aged = audit.map(|audit| {
            let age_ms = now_ms.saturating_sub(audit.began_ms);
            (audit, age_ms)
        });
        reply.answer(Ok(aged));
    }
}

impl Handler<LoadInstanceType> for CloudActor {
    fn handle(&mut self, ask: LoadInstanceType, context: &mut Context<Self>) {
        let now_ms = context.now_ms();
        let state = self.state.as_mut();
        let wanted = state.map_or(Ok(false), |state| state.on_type_wanted(&ask.0, now_ms));
        match wanted {
            Ok(true) => {
                self.pending_type_requests.push(ask);
                self.work(context, CloudState::on_wake);
            }
            Ok(false) => ask.1.answer(Ok(())),
            Err(why) => ask.1.answer(Err(why)),
        }
    }
}

impl Handler<SendCall> for CloudActor {
    fn handle(&mut self, ask: SendCall, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, troubles, out| {
            state.queue_call(ask);
            state.on_wake(now_ms, troubles, out);
        });
    }
}

impl Handler<CheckMachine> for CloudActor {
    fn handle(&mut self, CheckMachine(bind): CheckMachine, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, troubles, out| {
            state.watch_holder_instance(bind, now_ms, troubles, out);
        });
    }
}

impl Handler<End> for CloudActor {
    fn handle(&mut self, _: End, context: &mut Context<Self>) {
        context.stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a call does not leave after its term, nor long after it was granted, as when its process was stopped in between.
    #[test]
    fn a_late_call_does_not_leave() {
        let leads = Arc::new(AtomicBool::new(true));
        let now = Instant::now();
        let before = now
            .checked_sub(ORDER_LIFE)
            .expect("the machine is up for longer");
        let [fresh, late] = [now, before].map(|at| send_guard(Arc::clone(&leads), at));
        assert_eq!([fresh(), late()], [true, false]);
        leads.store(false, Ordering::Release);
        assert!(!fresh());
    }
}
