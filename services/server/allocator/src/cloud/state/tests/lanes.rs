//! Which calls go before which, and which do not go out any more.

use super::*;
use crate::term::Scope;
use berth_domain::command::Report;
use berth_domain::row::{Change, EniKind, EniState, Job, NO_NODE, Work};

const NODE: NodeId = NodeId(9);

fn eni(number: u64) -> Eni {
    Eni {
        number: EniNumber(number),
        id: Some(EniId::new(&format!("eni-{number}")).expect("a name")),
        mac: None,
        node: NODE,
        vswitch: VSwitchId(1),
        kind: EniKind::Secondary,
        security_groups: Vec::new(),
        primary: [10, 0, 0, number as u8].into(),
        state: EniState::InUse,
        late_detach: None,
        last_instance: None,
        planned_at_ms: None,
        has_own_groups: false,
        vlan: None,
    }
}

/// One address, and the ENI of the same number.
fn job(number: u64, work: Work) -> Job {
    Job {
        id: JobId(number),
        node: NODE,
        vswitch: VSwitchId(1),
        eni: EniNumber(number),
        work,
        addresses: vec![[10, 0, 1, number as u8].into()],
        step: Step::AssignIpv4,
        attempt: 0,
        began_ms: 0,
        step_since_ms: 0,
        doubt_until_ms: None,
        trouble: None,
        claim: None,
        left: Vec::new(),
        from: None,
        nonce: 0,
    }
}

/// The calls that go out.
fn sent(out: Vec<Effect>) -> Vec<String> {
    let call = |one: Effect| match one {
        Effect::Send { call, .. } => Some(match *call {
            Call::AssignPrivateIpAddresses { eni, .. } => format!("onto {eni}"),
            Call::DescribeNetworkInterfaces(look) => format!("look at {}", look.enis[0]),
            other => other.action().name().to_owned(),
        }),
        _ => None,
    };
    out.into_iter().filter_map(call).collect()
}

/// When the state is to be woken.
fn wakes(out: &[Effect]) -> Vec<u64> {
    let at = |one: &Effect| match one {
        Effect::WakeAt(at_ms) => Some(*at_ms),
        _ => None,
    };
    out.iter().filter_map(at).collect()
}

/// With one call of each action a minute.
struct Play {
    state: CloudState,
    troubles: CloudErrors,
}

// === impl Play ===

impl Play {
    /// Jobs 1 to 3 bring an address each. The first one's call is out, and the others' wait.
    fn new() -> Self {
        let ledger = ledger();
        let (cluster, view) = (ledger.cluster().clone(), LedgerView::of(&ledger));
        let clock = LedgerClock::start(0, 0);
        let provided = Provided {
            limits: Limits::new(BTreeMap::new(), 1),
            ..Provided::default()
        };
        let mut play = Self {
            state: CloudState::new(cluster, clock, &view, provided, 0),
            troubles: CloudErrors::default(),
        };
        let enis = (1..=3).map(|number| Change::Eni {
            number: EniNumber(number),
            before: None,
            after: Some(Arc::new(eni(number))),
        });
        let jobs = (1..=3).map(|number| become_of(number, Some(job(number, Work::Assign))));
        let changes: Vec<Change> = enis.chain(jobs).collect();
        assert_eq!(play.change(&changes, 0), ["onto eni-1"]);
        play
    }

    fn change(&mut self, changes: &[Change], now_ms: u64) -> Vec<String> {
        sent(self.changed(changes, now_ms))
    }

    fn changed(&mut self, changes: &[Change], now_ms: u64) -> Vec<Effect> {
        let mut out = Vec::new();
        self.state
            .on_changed(changes, now_ms, &mut self.troubles, &mut out);
        out
    }

    /// A pod waits for this job.
    fn urgent(&mut self, job: u64, is_static: bool) -> Vec<u64> {
        let (job, mut out) = (JobId(job), Vec::new());
        let urgent = Urgent { job, is_static };
        self.state
            .on_urgent(urgent, 1, &mut self.troubles, &mut out);
        wakes(&out)
    }

    fn wake(&mut self, now_ms: u64) -> Vec<String> {
        let mut out = Vec::new();
        self.state.on_wake(now_ms, &mut self.troubles, &mut out);
        sent(out)
    }

    /// Whether a report comes of the cloud having done what this call asks.
    fn reports(&mut self, ticket: u64) -> bool {
        let (call, body) = (None, Body::Accepted);
        let answer = Ok(Reply { call, body });
        let mut out = Vec::new();
        self.state
            .on_answer(Ticket(ticket), answer, 2_000, &mut self.troubles, &mut out);
        out.iter().any(|one| matches!(one, Effect::Propose { .. }))
    }

    fn waiting(&self) -> Vec<(Lane, usize)> {
        self.state.observe().waiting.into_iter().collect()
    }
}

/// A job is this from now on.
fn become_of(number: u64, after: Option<Job>) -> Change {
    Change::Job {
        id: JobId(number),
        before: None,
        after: after.map(Arc::new),
    }
}

/// Promise: a claim's address and an ENI that moves go before warm addresses, whether they come or leave, and also while nothing is given back.
#[test]
fn what_is_static_goes_before_what_is_warm() {
    let lane = |work, claim| {
        RunningJob::lane(&Job {
            claim,
            ..job(1, work)
        })
    };
    for work in [Work::Assign, Work::Unassign, Work::CreateEni, Work::MoveEni] {
        assert_eq!(lane(work, Some(ClaimId(5))), Lane::StaticMove);
    }
    assert_eq!(lane(Work::MoveEni, None), Lane::StaticMove);
    assert_eq!(lane(Work::Assign, None), Lane::Refill);
    assert_eq!(lane(Work::Unassign, None), Lane::Reclaim);
    let served = [Lane::StaticMove, Lane::Reclaim].map(|lane| Level::Careful.serves(lane));
    assert_eq!(served, [true, false]);
}

/// Promise: a call that waits already goes first as soon as pods wait for it.
#[test]
fn what_waits_becomes_urgent_too() {
    let mut play = Play::new();
    play.urgent(3, false);
    assert_eq!(play.waiting(), [(Lane::WaitingPod, 1), (Lane::Refill, 1)]);
    assert_eq!(play.wake(60_000), ["onto eni-3"]);
    assert_eq!(play.wake(120_000), ["onto eni-2"]);
}

/// Promise: an ENI that goes because a static pod waits for its address goes with what is static, also while nothing is given back.
#[test]
fn an_eni_goes_for_a_static_pod() {
    let mut play = Play::new();
    let goes = Job {
        step: Step::Detach,
        ..job(4, Work::DeleteEni)
    };
    let there = Change::Eni {
        number: EniNumber(4),
        before: None,
        after: Some(Arc::new(eni(4))),
    };
    play.change(&[there, become_of(4, Some(goes))], 1);
    let lane = |play: &Play| play.state.conducting[&JobId(4)].lane;
    assert_eq!(lane(&play), Lane::Reclaim);
    play.urgent(4, true);
    assert_eq!(lane(&play), Lane::StaticMove);
}

/// Promise: an ENI that a static pod needs is looked at after half a second, though its job knows of no claim, and also if the word came before the job.
#[test]
fn an_eni_for_a_static_pod_is_looked_at_soon() {
    let coming = Job {
        step: Step::AwaitAttached,
        ..job(4, Work::CreateEni)
    };
    let there = Change::Eni {
        number: EniNumber(4),
        before: None,
        after: Some(Arc::new(eni(4))),
    };
    let changes = [there, become_of(4, Some(coming))];
    let mut play = Play::new();
    assert!(wakes(&play.changed(&changes, 1)).contains(&3_001));
    assert!(!play.urgent(4, false).contains(&501));
    assert!(play.urgent(4, true).contains(&501));

    let mut play = Play::new();
    assert!(!play.urgent(4, true).contains(&501));
    assert!(wakes(&play.changed(&changes, 1)).contains(&501));
}

/// Promise: of a job that is gone no call goes out any more; the others' do.
#[test]
fn a_job_that_is_gone_calls_nobody() {
    let mut play = Play::new();
    assert!(play.change(&[become_of(2, None)], 1).is_empty());
    assert_eq!(play.waiting(), [(Lane::Refill, 1)]);
    assert_eq!(play.wake(60_000), ["onto eni-3"]);
    assert!(play.wake(120_000).is_empty());
    assert_eq!(play.state.observe().jobs, 2);
}

/// Promise: a job that the ledger has taken to another step while its call waited does not make that call, and does not wait for it.
#[test]
fn a_job_that_has_moved_on_asks_anew() {
    let mut play = Play::new();
    let again = Job {
        attempt: 1,
        ..job(2, Work::Assign)
    };
    assert!(play.change(&[become_of(2, Some(again))], 1).is_empty());
    assert_eq!(play.waiting(), [(Lane::Refill, 1)]);
    assert_eq!(play.wake(60_000), ["onto eni-3"]);
    assert_eq!(play.wake(61_000), ["look at eni-2"]);
}

/// Promise: what is answered to a job's earlier step says nothing of the one at which it is by then.
#[test]
fn an_earlier_steps_answer_is_not_the_later_ones() {
    let mut play = Play::new();
    let back = Job {
        step: Step::UnassignIpv4,
        ..job(1, Work::Assign)
    };
    let calls = play.change(&[become_of(1, Some(back))], 1_000);
    assert_eq!(calls, ["UnassignPrivateIpAddresses"]);
    assert!(!play.reports(1));
    assert!(play.reports(4), "its own");
}

/// Promise: why a job does not get on is not said of a node that it has left.
#[test]
fn a_job_takes_its_trouble_along() {
    let mut play = Play::new();
    let cause = berth_cloud::error::Cause::WrongState;
    let error = berth_cloud::Error::of("assign", cause, "it is being moved");
    let mut out = Vec::new();
    let answer = Err(error);
    play.state
        .on_answer(Ticket(1), answer, 1_000, &mut play.troubles, &mut out);
    assert!(play.troubles.why(NODE, VSwitchId(1)).is_some());
    let left = Job {
        node: NO_NODE,
        step: Step::Detach,
        ..job(1, Work::Assign)
    };
    play.change(&[become_of(1, Some(left))], 1_000);
    assert_eq!(play.troubles.why(NODE, VSwitchId(1)), None);
}

/// Promise: an ENI that the cloud calls full rests, also when the refused job has to take back what had come before it ends.
#[test]
fn a_refusal_is_not_forgotten_on_the_way_back() {
    let mut play = Play::new();
    let cause = berth_cloud::error::Cause::EniAddressLimit;
    let full = berth_cloud::Error::of("assign", cause, "it is full");
    let mut out = Vec::new();
    let answer = Err(full);
    play.state
        .on_answer(Ticket(1), answer, 1_000, &mut play.troubles, &mut out);
    assert!(out.iter().any(|one| matches!(one, Effect::Propose { .. })));
    let back = Job {
        step: Step::UnassignIpv4,
        ..job(1, Work::Assign)
    };
    play.change(&[become_of(1, Some(back))], 1_000);
    play.change(&[become_of(1, None)], 1_500);
    let rests = |scope| play.troubles.pause_of(scope, 2_000).is_some();
    assert!(rests(Scope::Eni(NODE, EniNumber(1))));
    assert!(!rests(Scope::Node(NODE)));
}

/// Plays ledger and cloud for five minutes, for an ENI that moves and is detaching until then. Returns when Berth called to detach it,
/// and when it first named the remedy.
fn detach_until(end_ms: u64) -> (Vec<u64>, Option<u64>) {
    let ledger = ledger();
    let view = LedgerView::of(&ledger);
    let clock = LedgerClock::start(0, 0);
    let mut state = CloudState::new(
        ledger.cluster().clone(),
        clock,
        &view,
        Provided::default(),
        0,
    );
    let mut troubles = CloudErrors::default();
    let mut moving = Job {
        step: Step::Detach,
        ..job(1, Work::MoveEni)
    };
    let row = Change::Eni {
        number: EniNumber(1),
        before: None,
        after: Some(Arc::new(eni(1))),
    };
    let mut out = Vec::new();
    state.on_changed(
        &[row, become_of(1, Some(moving.clone()))],
        0,
        &mut troubles,
        &mut out,
    );
    let mut calls = Vec::new();
    let mut said_ms = None;
    for now_ms in (0..300_000).step_by(1_000) {
        state.on_wake(now_ms, &mut troubles, &mut out);
        while let Some(effect) = out.pop() {
            match effect {
                Effect::Send { ticket, call } => {
                    let status = match calls.first() {
                        None => EniStatus::InUse,
                        Some(_) if now_ms < end_ms => EniStatus::Detaching,
                        Some(_) => EniStatus::Available,
                    };
                    let instance = InstanceId::new("i-old").expect("a name");
                    let shown = CloudEni {
                        id: CloudEniId::new("eni-1").expect("a name"),
                        attachment: Some(EniAttachment {
                            instance,
                            trunk: None,
                            vlan: None,
                        }),
                        ..orphan(status)
                    };
                    let body = if call.action() == Action::DetachNetworkInterface {
                        calls.push(now_ms);
                        Body::Accepted
                    } else {
                        Body::Enis(EniPage {
                            items: vec![shown],
                            ..EniPage::default()
                        })
                    };
                    let answer = Ok(Reply { call: None, body });
                    state.on_answer(ticket, answer, now_ms, &mut troubles, &mut out);
                }
                Effect::Propose { proposal, .. } => {
                    let Command::AdvanceJob(advance) = proposal.command else {
                        continue;
                    };
                    (moving.step, moving.attempt) = match advance.report {
                        Report::Accepted => (Step::AwaitDetached, 0),
                        Report::Refused { .. } => (Step::Detach, moving.attempt + 1),
                        _ => return (calls, said_ms),
                    };
                    state.on_changed(
                        &[become_of(1, Some(moving.clone()))],
                        now_ms,
                        &mut troubles,
                        &mut out,
                    );
                }
                _ => {}
            }
        }
        assert!(!troubles.was_refused(Scope::Node(NODE)));
        let is_said = troubles
            .why_slow(JobId(1))
            .is_some_and(|why| why.contains("restart its instance i-old"))
            && state
                .slow_jobs(now_ms)
                .iter()
                .any(|slow| slow.stuck_on.is_some());
        assert!(is_said || said_ms.is_none(), "it is said without a gap");
        said_ms = said_ms.or(is_said.then_some(now_ms));
    }
    (calls, said_ms)
}

/// Promise: a detach that does not end is repeated, and then reported with the remedy. The ENI's next node does not rest for it.
/// Control: one that ends is neither repeated nor reported.
#[test]
fn a_stuck_detach_is_repeated_and_reported() {
    let (calls, said_ms) = detach_until(u64::MAX);
    assert_eq!(calls.len(), 3, "{calls:?}");
    assert!(said_ms.is_some_and(|at_ms| calls[1] < at_ms && at_ms < calls[2]));
    let (calls, said_ms) = detach_until(100_000);
    assert_eq!((calls.len(), said_ms), (1, None));
}

/// Promise: no static address leaves its ENI while another's assign is throttled. The control: a conflict holds nothing back.
#[test]
fn throttled_assigns_hold_unassigns_back() {
    for (cause, calls) in [(error::Cause::Throttled, 0), (error::Cause::Conflict, 1)] {
        let mut play = Play::new();
        let of_claim = |number, work, step| {
            let job = Job {
                claim: Some(ClaimId(number)),
                eni: EniNumber(1),
                step,
                ..job(number, work)
            };
            [become_of(number, Some(job))]
        };
        play.change(&of_claim(4, Work::Assign, Step::AssignIpv4), 0);
        assert_eq!(play.wake(60_000), ["onto eni-1"]);
        let answer = Err(Error::of("AssignPrivateIpAddresses", cause, "no"));
        play.state.on_answer(
            Ticket(4),
            answer,
            60_000,
            &mut play.troubles,
            &mut Vec::new(),
        );
        let sent = play.change(&of_claim(5, Work::Unassign, Step::UnassignIpv4), 60_000);
        assert_eq!(sent.len(), calls, "{sent:?}");
    }
}
