//! The adapter that runs actors on actix. This is the only file that uses actix. It needs no actix
//! `System`, and runs on any tokio `LocalSet`.

use std::sync::Arc;

use actix::{ActorContext, AsyncContext};
use tokio::time::Instant;

use crate::address::{Core, Job, Mailbox};
use crate::body::Body;
use crate::{Actor, Address, Clock};

struct Shell<A: Actor> {
    /// The actor and its context. They are boxed so that actors need not be `Unpin`.
    body: Box<Body<A>>,
    /// The due time and handle of the pending actix timer. A single actix timer serves all of the
    /// actor's timers, because actix polls every one of its timers each time it wakes up.
    armed: Option<(Instant, actix::SpawnHandle)>,
}

struct Work<A: Actor>(Job<A>);

struct Queue<A: Actor>(actix::Addr<Shell<A>>);

pub(crate) fn spawn<A: Actor>(actor: A, capacity: usize, clock: Arc<dyn Clock>) -> Address<A> {
    let context = actix::Context::<Shell<A>>::new();
    let core = Core::new(Box::new(Queue(context.address())), capacity);
    let address = Address::from_core(&core);
    let body = Box::new(Body::new(actor, core, clock));
    context.run(Shell { body, armed: None });
    address
}

// === impl Shell ===

impl<A: Actor> Shell<A> {
    /// Stops the actix actor if our actor has stopped, and otherwise arms the actix timer for the
    /// next due time. Called after every message and timer.
    fn stop_or_arm_timer(&mut self, context: &mut actix::Context<Self>) {
        if self.body.is_stopped() {
            context.stop();
            return;
        }
        let due = self.body.next_due();
        if due == self.armed.map(|(due, _)| due) {
            return;
        }
        if let Some((_, handle)) = self.armed.take() {
            context.cancel_future(handle);
        }
        self.armed = due.map(|due| {
            let after = due.saturating_duration_since(Instant::now());
            (due, context.run_later(after, Self::wake))
        });
    }

    fn wake(&mut self, context: &mut actix::Context<Self>) {
        self.armed = None;
        self.body.run_due(Instant::now());
        self.stop_or_arm_timer(context);
    }
}

impl<A: Actor> actix::Actor for Shell<A> {
    type Context = actix::Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        self.body.start();
        self.stop_or_arm_timer(context);
    }
}

impl<A: Actor> actix::Message for Work<A> {
    type Result = ();
}

impl<A: Actor> actix::Handler<Work<A>> for Shell<A> {
    type Result = ();

    fn handle(&mut self, work: Work<A>, context: &mut Self::Context) {
        self.body.run(work.0);
        self.stop_or_arm_timer(context);
    }
}

// === impl Queue ===

impl<A: Actor> Mailbox<A> for Queue<A> {
    fn is_open(&self) -> bool {
        self.0.connected()
    }

    fn push(&self, job: Job<A>) {
        // Use `do_send`, which ignores actix's mailbox limit. `Core` enforces the limit, so that it
        // is the same for every adapter.
        self.0.do_send(Work(job));
    }
}
