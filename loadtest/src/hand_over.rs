//! Measures how long clients wait while the leading server changes. The leader is either asked to
//! transfer its leadership, or killed.
//!
//! A few clients send one ADD after another, as agents do, and retry within their deadline. Only
//! the clients' waiting time is measured, not the election itself.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::v1::{AllocateResponse, ClusterStatusResponse, TransferLeadershipRequest};
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::book::AddressBook;
use crate::setup::{self, Keep, Prepared, Requirements, failed};
use crate::target;
use crate::{Cluster, Error};

/// The number of concurrent clients. Each client has one ADD in flight and is timed separately, so
/// the wait of one client does not hide the wait of another.
const CALLERS: usize = 4;
/// The pause between two ADDs of one client. It limits the resolution of the measurement.
const PAUSE: Duration = Duration::from_millis(2);
/// The deadline of each ADD, as a container runtime would set it. Clients retry until it expires.
const DEADLINE: Duration = Duration::from_secs(15);
/// Answers that arrive within this time after the leader is killed are ignored. No election
/// finishes this quickly, so they must have been sent by the old leader.
const IN_FLIGHT_GRACE: Duration = Duration::from_millis(5);
/// ADDs that start within this time after a leadership transfer has completed still count toward
/// its measurement. Later ADDs are no longer affected by the transfer.
const MEASURE_AFTER_TRANSFER: Duration = Duration::from_millis(500);
/// The pause before each leader change, so that it starts in a settled cluster.
const SETTLE_PAUSE: Duration = Duration::from_millis(500);
/// How long to wait for all servers to be back, or for an ADD to succeed after a kill. A cluster
/// that takes longer is considered broken.
const RECOVERED_WITHIN: Duration = Duration::from_secs(60);
/// How often the leader is asked whether all servers are back.
const POLL_EVERY: Duration = Duration::from_millis(20);
/// The estimated number of calls per leader change: two seconds of ADDs, and their DELs. The
/// estimate is shown in the plan that the user confirms.
const CALLS_PER_CYCLE: u64 = 8_000;
const CIDR: &str = "10.0.0.0/12";

/// The method by which the leader is changed.
#[derive(Clone, Debug)]
pub enum ChangeMethod {
    /// The leader is asked to transfer its leadership.
    Asked,
    /// The leader's process is killed with SIGKILL. The map gives the process id for each server's
    /// endpoint.
    Killed(BTreeMap<String, i32>),
}

#[derive(Clone, Debug)]
pub struct HandOver {
    pub cluster: Cluster,
    pub way: ChangeMethod,
    /// The number of leader changes.
    pub cycles: u32,
}

/// The measurements for one change of the leader.
#[derive(Clone, Debug, Serialize)]
pub struct Cycle {
    /// The endpoint of the previous leader.
    pub from: String,
    /// How long clients waited. If the leader was killed, this is the time from the signal to the
    /// next successful ADD. For a transfer, it is the latency of the slowest ADD during or just
    /// after the transfer.
    pub wait_ms: f64,
    /// For a leadership transfer, the time from sending the request until the servers confirmed
    /// that another server leads.
    pub answered_ms: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct HandOverReport {
    /// The method of the leader change, either "asked" or "killed".
    pub way: &'static str,
    /// The measurements for each leader change, in order.
    pub cycles: Vec<Cycle>,
    /// The number of ADDs that succeeded.
    pub allocations: u64,
    /// The number of ADDs that did not succeed within their deadline, keyed by their last error.
    /// Must be empty.
    pub failed: BTreeMap<String, u64>,
    /// The number of addresses that were assigned twice. Must be 0.
    pub duplicates: u64,
}

/// The results of all clients' ADDs.
#[derive(Default)]
struct AddResults {
    /// For each successful ADD, the time when it was first sent and the time when it was answered.
    /// The list is in the order of the answers.
    succeeded: Vec<(Instant, Instant)>,
    failed: BTreeMap<String, u64>,
    book: AddressBook,
}

#[derive(Clone)]
struct Callers {
    prepared: Arc<Prepared>,
    seen: Rc<RefCell<AddResults>>,
    next: Rc<Cell<u64>>,
}

/// Changes the leader `plan.cycles` times under load, and measures the clients' waits. Before each
/// change, it waits until all servers are back.
pub fn measure(plan: &HandOver) -> Result<HandOverReport, Error> {
    plan.cluster.run(run_cycles(plan))
}

async fn run_cycles(plan: &HandOver) -> Result<HandOverReport, Error> {
    let wanted = Requirements {
        prefix: setup::PREFIX,
        cidrs: &[CIDR.to_owned()],
        nodes: CALLERS as u32,
        warm_target: 0,
        cooling_ms: 0,
        seed: 1,
        calls: CALLS_PER_CYCLE * u64::from(plan.cycles),
        keep: Keep::OnOwnCluster,
        facts: None,
    };
    let mut cluster = plan.cluster.clone();
    let action = match plan.way {
        ChangeMethod::Asked => "Change the leader",
        ChangeMethod::Killed(_) => "Kill the leader, without restarting it,",
    };
    cluster.warning = Some(format!(
        "{action} {} time(s). Real ADDs wait each time.",
        plan.cycles
    ));
    let callers = Callers {
        prepared: Arc::new(setup::prepare(&cluster, wanted).await?),
        seen: Rc::default(),
        next: Rc::default(),
    };
    let mut calling = JoinSet::new();
    for _ in 0..CALLERS {
        calling.spawn_local(callers.clone().call());
    }
    let mut cycles = Vec::new();
    for _ in 0..plan.cycles {
        let leader = callers.wait_for_all_members().await?;
        sleep(SETTLE_PAUSE).await;
        cycles.push(match &plan.way {
            ChangeMethod::Asked => callers.transfer_leadership(leader).await?,
            ChangeMethod::Killed(victims) => callers.kill_leader(leader, victims).await?,
        });
    }
    calling.shutdown().await;
    let seen = callers.seen.borrow();
    Ok(HandOverReport {
        way: match plan.way {
            ChangeMethod::Asked => "asked",
            ChangeMethod::Killed(_) => "killed",
        },
        cycles,
        allocations: seen.book.counts().allocations,
        failed: seen.failed.clone(),
        duplicates: seen.book.counts().duplicates,
    })
}

// === impl Seen ===

impl AddResults {
    fn record_answer(
        &mut self,
        holder: &str,
        begun: Instant,
        answer: Result<AllocateResponse, berth_client::Error>,
    ) {
        match answer {
            Ok(answer) => {
                let addresses: Vec<_> = answer
                    .addresses
                    .into_iter()
                    .map(|given| given.address)
                    .collect();
                self.book.record_add(holder, &addresses);
                self.succeeded.push((begun, Instant::now()));
            }
            Err(error) => *self.failed.entry(error.to_string()).or_default() += 1,
        }
    }
}

// === impl Callers ===

impl Callers {
    /// Runs one client, which sends ADDs until its task is aborted.
    async fn call(self) {
        let client = self.prepared.client.within(DEADLINE);
        loop {
            let number = self.next.replace(self.next.get() + 1);
            let request = target::request(&self.prepared, number);
            let holder = target::container_id(self.prepared.run, number);
            let begun = Instant::now();
            let answer = client.allocate(request).await;
            self.seen.borrow_mut().record_answer(&holder, begun, answer);
            sleep(PAUSE).await;
        }
    }

    /// Waits until all servers are in contact with the leader and have caught up with its log, and
    /// returns the leader's endpoint.
    async fn wait_for_all_members(&self) -> Result<String, Error> {
        let Prepared {
            client,
            options,
            members,
            ..
        } = &*self.prepared;
        let until = Instant::now() + RECOVERED_WITHIN;
        while Instant::now() < until {
            let (endpoint, status) = setup::leader(client, &options.endpoints).await?;
            if has_all_members(&status, *members) {
                return Ok(endpoint);
            }
            sleep(POLL_EVERY).await;
        }
        let reason =
            format!("timed out waiting for all {members} servers; see `berthctl raft status`");
        let endpoints = self.prepared.leader.clone();
        Err(Error::Unreachable { endpoints, reason })
    }

    async fn kill_leader(
        &self,
        from: String,
        victims: &BTreeMap<String, i32>,
    ) -> Result<Cycle, Error> {
        let unknown = |reason: &str| Error::Unreachable {
            endpoints: from.clone(),
            reason: reason.to_owned(),
        };
        let process = victims
            .get(&from)
            .copied()
            .and_then(Pid::from_raw)
            .ok_or_else(|| unknown("this server is the leader, but no --kill option names it"))?;
        let at = Instant::now();
        let killed = kill_process(process, Signal::KILL);
        killed.map_err(|error| unknown(&format!("cannot kill this server: {error}")))?;
        let until = at + RECOVERED_WITHIN;
        while Instant::now() < until {
            if let Some(answered) = first_after(&self.seen.borrow().succeeded, at + IN_FLIGHT_GRACE)
            {
                let wait_ms = milliseconds(answered - at);
                return Ok(Cycle {
                    from,
                    wait_ms,
                    answered_ms: None,
                });
            }
            sleep(PAUSE).await;
        }
        Err(unknown("no ADD succeeded after this server was killed"))
    }

    async fn transfer_leadership(&self, from: String) -> Result<Cycle, Error> {
        let request = TransferLeadershipRequest {
            to_member_id: 0,
            reason: "load test".to_owned(),
        };
        let at = Instant::now();
        let client = self.prepared.client.within(DEADLINE);
        client
            .transfer_leadership(request)
            .await
            .map_err(|source| failed("transfer leadership", source))?;
        let answered = Instant::now();
        sleep(MEASURE_AFTER_TRANSFER + DEADLINE.min(MEASURE_AFTER_TRANSFER)).await;
        let slowest = slowest_between(
            &self.seen.borrow().succeeded,
            at,
            answered + MEASURE_AFTER_TRANSFER,
        );
        Ok(Cycle {
            from,
            wait_ms: milliseconds(slowest),
            answered_ms: Some(milliseconds(answered - at)),
        })
    }
}

fn has_all_members(status: &ClusterStatusResponse, members: usize) -> bool {
    let is_there = |member: &berth_proto::v1::Member| {
        member.recently_active && member.matched_index + CALLERS as u64 * 2 >= status.commit_index
    };
    status.members.len() == members && status.members.iter().all(is_there)
}

/// Returns the time of the first successful answer after `at`.
fn first_after(succeeded: &[(Instant, Instant)], at: Instant) -> Option<Instant> {
    let answered = succeeded.iter().map(|(_, answered)| *answered);
    answered.filter(|answered| *answered > at).min()
}

/// Returns the highest latency among the ADDs that were in flight at some time between `from` and
/// `until`.
fn slowest_between(succeeded: &[(Instant, Instant)], from: Instant, until: Instant) -> Duration {
    let under_way = |(begun, answered): &&(Instant, Instant)| *answered >= from && *begun <= until;
    let took = succeeded.iter().filter(under_way);
    took.map(|(begun, answered)| *answered - *begun)
        .max()
        .unwrap_or_default()
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

// === impl HandedOver ===

impl HandOverReport {
    /// Returns true if at least one ADD succeeded, none failed, and no address was assigned twice.
    pub fn passed(&self) -> bool {
        self.failed.is_empty() && self.duplicates == 0 && self.allocations > 0
    }

    pub fn text(&self) -> String {
        let cycle = |cycle: &Cycle| format!("{:.0} ms from {}\n", cycle.wait_ms, cycle.from);
        let cycles: String = self.cycles.iter().map(cycle).collect();
        format!(
            "{}, waited:\n{cycles}{} ADDs, failed {:?}, duplicates {}\n",
            self.way, self.allocations, self.failed, self.duplicates
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: an answer that was on its way when the leader died does not end the wait; one that began before and was
    /// answered long after counts for a hand-over.
    #[tokio::test(start_paused = true)]
    async fn waits_are_found() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let succeeded = [
            (at(0), at(10)),
            (at(95), at(103)),
            (at(99), at(950)),
            (at(952), at(954)),
        ];
        assert_eq!(
            first_after(&succeeded, at(100) + IN_FLIGHT_GRACE),
            Some(at(950))
        );
        assert_eq!(first_after(&succeeded, at(960)), None);
        let slowest = |from, until| slowest_between(&succeeded, at(from), at(until));
        assert_eq!(slowest(100, 200), Duration::from_millis(851));
        assert_eq!(slowest(951, 960), Duration::from_millis(2));
        assert_eq!(slowest(20, 30), Duration::ZERO);
    }
}
