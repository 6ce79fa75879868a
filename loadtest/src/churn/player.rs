//! Carries out the steps of a churn plan. Each step starts when it is due, however slowly the
//! servers answer, and its latency is measured from that time.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio::sync::Mutex;
use tokio::task::coop::consume_budget;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::plan::{Kind, Plan, Replica, Step};
use super::scheduler::Scheduler;
use super::{Driver, Pod};
use crate::report::timeline::Monitor;
use crate::report::{ADD, ADD_INITIAL, ADD_STATIC, DEL, HAND_OVER, NO_ROOM, NODE};
use crate::scenario::Churn;

/// The number of initial pods that are started concurrently.
const INITIAL_IN_FLIGHT: usize = 64;
/// The most steps that may be queued for one replica. Further moves and updates are skipped,
/// because a scenario that asks for too many would otherwise grow the queue without limit.
const STEPS_PER_REPLICA_MAX: usize = 16;

/// The state of one replica of a workload. It is kept behind a fair lock, so the replica's steps
/// run in order.
#[derive(Default)]
struct Slot {
    pod: Option<Pod>,
    /// The time at which the replica's previous pod finished stopping.
    stopped: Option<Instant>,
}

/// Runs the steps of a churn plan on a [`Driver`], and records their latencies.
pub(super) struct Player<D> {
    driver: Rc<D>,
    monitor: Rc<Monitor>,
    scheduler: RefCell<Scheduler>,
    slots: RefCell<HashMap<Replica, Rc<Mutex<Slot>>>>,
    /// True if the ADDs of the initial pods are reported separately from the other ADDs.
    counts_initial_apart: bool,
    termination: Duration,
    /// The tasks of the pods that are still terminating while their replacements run, keyed by
    /// node.
    terminating: RefCell<HashMap<usize, JoinSet<()>>>,
    end: Cell<Instant>,
    /// The number of pods that were not started, because the run had ended or too many steps were
    /// queued for their replica.
    pub(super) skipped: Cell<u64>,
}

impl<D: Driver> Player<D> {
    pub(super) fn new(churn: &Churn, driver: Rc<D>, monitor: Rc<Monitor>) -> Self {
        Self {
            driver,
            monitor,
            scheduler: RefCell::new(Scheduler::new(churn)),
            slots: RefCell::default(),
            counts_initial_apart: !churn.has_only_short_forms(),
            termination: Duration::from_secs_f64(churn.termination_seconds),
            terminating: RefCell::default(),
            end: Cell::new(Instant::now()),
            skipped: Cell::new(0),
        }
    }

    pub(super) async fn play(self: &Rc<Self>, plan: Plan<'_>) {
        stream::iter(plan.initial)
            .for_each_concurrent(INITIAL_IN_FLIGHT, |(replica, node)| {
                self.start_initial(replica, node)
            })
            .await;
        let begun = Instant::now();
        self.end.set(begun + plan.steps.length);
        let mut tasks = JoinSet::new();
        for (at, step) in plan.steps {
            let due = begun + at;
            let player = Rc::clone(self);
            if due > Instant::now() {
                sleep_until(due).await;
            }
            // Yield to the runtime regularly. If the tester has fallen behind its schedule, this
            // loop never sleeps, but answers and signals must still be processed.
            consume_budget().await;
            tasks.spawn_local(async move { player.perform(step, due).await });
            while let Some(ended) = tasks.try_join_next() {
                resume_panic(ended);
            }
        }
        sleep_until(self.end.get()).await;
        tasks.join_all().await;
        for pods in self.terminating.take().into_values() {
            pods.join_all().await;
        }
    }

    async fn perform(self: &Rc<Self>, step: Step, due: Instant) {
        match step {
            Step::Start { replica, node } => self.create(replica, node, due).await,
            Step::Stop { replica } => self.delete(replica).await,
            Step::Move { replica, home } => self.reschedule(replica, home, due).await,
            Step::Roll {
                replicas,
                surge,
                ready,
            } => self.roll(replicas, surge, ready).await,
            Step::Drain {
                nodes,
                down,
                replaces,
            } => {
                // Cordon all the nodes first, so that no pod moves from one drained node to
                // another.
                let nodes: Vec<_> = (0..nodes)
                    .filter_map(|_| self.scheduler.borrow_mut().cordon())
                    .collect();
                join_all(
                    nodes
                        .iter()
                        .map(|(node, replicas)| self.drain(*node, replicas, down, replaces)),
                )
                .await;
            }
        }
    }

    async fn start_initial(&self, replica: Replica, node: usize) {
        let request = if self.counts_initial_apart || replica.kind == Kind::Job {
            ADD_INITIAL
        } else {
            request(replica)
        };
        let pod = self
            .start(request, self.place(replica, node, 0), Instant::now())
            .await;
        self.slot(replica).lock().await.pod = pod;
    }

    async fn create(&self, replica: Replica, node: usize, due: Instant) {
        let mutex = self.slot(replica);
        let mut slot = mutex.lock().await;
        let due = slot.stopped.map_or(due, |stopped| stopped.max(due));
        if self.skip_if_past_end(due) {
            return;
        }
        slot.pod = self
            .start(request(replica), self.place(replica, node, 0), due)
            .await;
        if slot.stopped.is_some() && slot.pod.is_some() {
            self.monitor.record(HAND_OVER, due, &Ok(()));
        }
    }

    async fn delete(&self, replica: Replica) {
        let slot = self.slot(replica);
        self.vacate(&mut *slot.lock().await).await;
        if replica.kind != Kind::Static {
            self.slots.borrow_mut().remove(&replica);
        }
    }

    async fn reschedule(&self, replica: Replica, home: usize, due: Instant) {
        let Some(slot) = self.slot_or_skip(replica) else {
            return;
        };
        let (mut slot, due) = match slot.try_lock() {
            Ok(free) => (free, due),
            Err(_) => (slot.lock().await, Instant::now()),
        };
        if !self.skip_if_past_end(due) {
            let near = slot.pod.map_or(home, |pod| pod.node);
            self.recreate(&mut slot, replica, near, 1).await;
        }
    }

    async fn roll(self: &Rc<Self>, mut replicas: Range<u64>, surge: u32, ready: Duration) {
        let kind = Kind::Deployment;
        while !replicas.is_empty() {
            let batch = replicas.by_ref().take(surge as usize);
            join_all(batch.map(|index| self.update(Replica { kind, index }, ready))).await;
        }
    }

    /// Replaces the replica's pod as a rolling update does. The old pod keeps running if the new
    /// one fails to start.
    async fn update(self: &Rc<Self>, replica: Replica, ready: Duration) {
        let Some(slot) = self.slot_or_skip(replica) else {
            return;
        };
        let mut slot = slot.lock().await;
        if self.skip_if_past_end(Instant::now()) {
            return;
        }
        let placed = self.place(replica, 0, replica.index as usize + 1);
        if let Some(new) = self.start(ADD, placed, Instant::now()).await {
            self.pause(ready).await;
            self.terminate(&mut slot).await;
            slot.pod = Some(new);
        }
    }

    async fn drain(
        self: &Rc<Self>,
        node: usize,
        replicas: &[Replica],
        down: Duration,
        replaces: bool,
    ) {
        join_all(replicas.iter().map(|replica| self.evict(*replica, node))).await;
        let terminating = self.terminating.borrow_mut().remove(&node);
        terminating.unwrap_or_default().join_all().await;
        let is_removed = replaces
            && self
                .timed(NODE, Instant::now(), self.driver.remove_node(node))
                .await;
        self.pause(down).await;
        if !is_removed
            || self
                .timed(NODE, Instant::now(), self.driver.add_node(node))
                .await
        {
            self.scheduler.borrow_mut().uncordon(node);
        }
    }

    async fn evict(self: &Rc<Self>, replica: Replica, node: usize) {
        let mutex = self.slot(replica);
        let mut slot = mutex.lock().await;
        if slot.pod.is_some_and(|pod| pod.node == node) {
            if replica.kind != Kind::Static {
                self.terminate(&mut slot).await;
            }
            self.recreate(&mut slot, replica, node, replica.eviction_offset(node))
                .await;
        }
    }

    async fn recreate(&self, slot: &mut Slot, replica: Replica, near: usize, offset: usize) {
        let hands_over = slot.pod.is_some_and(|pod| pod.is_static());
        if hands_over && !self.termination.is_zero() {
            self.pause(self.termination).await;
        }
        let begun = Instant::now();
        self.vacate(slot).await;
        slot.pod = self
            .start(
                request(replica),
                self.place(replica, near, offset),
                Instant::now(),
            )
            .await;
        if hands_over && slot.pod.is_some() {
            self.monitor.record(HAND_OVER, begun, &Ok(()));
        }
    }

    /// Takes the pod out of its slot, and terminates it in the background, so that its replacement
    /// can start at once. In Kubernetes, only a StatefulSet waits for the old pod to end.
    async fn terminate(self: &Rc<Self>, slot: &mut Slot) {
        let Some(pod) = slot.pod.filter(|_| !self.termination.is_zero()) else {
            return self.vacate(slot).await;
        };
        let mut old = std::mem::take(slot);
        let player = Rc::clone(self);
        let mut terminating = self.terminating.borrow_mut();
        let tasks = terminating.entry(pod.node).or_default();
        tasks.spawn_local(async move {
            player.pause(player.termination).await;
            player.vacate(&mut old).await;
        });
        while let Some(ended) = tasks.try_join_next() {
            resume_panic(ended);
        }
    }

    async fn vacate(&self, slot: &mut Slot) {
        if let Some(pod) = slot.pod.take() {
            self.monitor.count_pods(-1);
            self.stop(&pod).await;
            slot.stopped = Some(Instant::now());
        }
    }

    async fn start(&self, request: &'static str, placed: Option<Pod>, due: Instant) -> Option<Pod> {
        let Some(pod) = placed else {
            self.monitor.record(request, due, &Err(NO_ROOM.to_owned()));
            return None;
        };
        if self.timed(request, due, self.driver.start(&pod)).await {
            self.monitor.count_pods(1);
            return Some(pod);
        }
        // Send a DEL after the failed ADD, as a container runtime does.
        self.stop(&pod).await;
        None
    }

    async fn stop(&self, pod: &Pod) {
        self.timed(DEL, Instant::now(), self.driver.stop(pod)).await;
        self.scheduler.borrow_mut().remove(pod);
    }

    async fn timed(
        &self,
        request: &'static str,
        due: Instant,
        call: impl Future<Output = Result<(), String>>,
    ) -> bool {
        self.monitor.time(request, due, call).await.is_ok()
    }

    async fn pause(&self, time: Duration) {
        sleep_until(self.end.get().min(Instant::now() + time)).await;
    }

    fn skip_if_past_end(&self, due: Instant) -> bool {
        let is_late = due >= self.end.get();
        self.skipped.set(self.skipped.get() + u64::from(is_late));
        is_late
    }

    fn place(&self, replica: Replica, near: usize, offset: usize) -> Option<Pod> {
        self.scheduler.borrow_mut().place(replica, near, offset)
    }

    fn slot_or_skip(&self, replica: Replica) -> Option<Rc<Mutex<Slot>>> {
        let slot = self.slot(replica);
        // Count the queued steps by their references to the slot. Each step holds one, and the map
        // holds one more.
        if Rc::strong_count(&slot) - 1 > STEPS_PER_REPLICA_MAX {
            self.skipped.set(self.skipped.get() + 1);
            return None;
        }
        Some(slot)
    }

    fn slot(&self, replica: Replica) -> Rc<Mutex<Slot>> {
        Rc::clone(self.slots.borrow_mut().entry(replica).or_default())
    }
}

fn request(replica: Replica) -> &'static str {
    match replica.kind {
        Kind::Static => ADD_STATIC,
        Kind::Job | Kind::Deployment => ADD,
    }
}

/// Propagates a panic from a step's task, so that the step is not silently missing from the
/// results.
fn resume_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        std::panic::resume_unwind(error.into_panic());
    }
}
