use super::state::SessionsState;
use super::*;
use berth_domain::command::FactsVersion;
use berth_domain::id::*;
use berth_domain::row::Allocation;
use berthd_replica::samples::{add, ip};

const A: SessionEpoch = SessionEpoch(7);
const B: SessionEpoch = SessionEpoch(8);

/// Looks every second up to that time; which sessions are due, and when.
fn watch(
    state: &mut SessionsState,
    open: &[SessionEpoch],
    from_ms: u64,
    until_ms: u64,
) -> Vec<(u64, SessionEpoch)> {
    let looks = (from_ms..=until_ms).step_by(1_000);
    let mut due = Vec::new();
    for now_ms in looks {
        let found = state.due(open.iter().copied(), now_ms, Times::default());
        due.extend(found.into_iter().map(|session| (now_ms, session)));
    }
    due
}

/// Promise (A10): no session ends before 75 s after its agent was heard of, or after this leader began; each is ended once.
#[test]
fn a_silent_session_ends() {
    let mut state = SessionsState::leading(0);
    assert_eq!(watch(&mut state, &[A, B], 0, 30_000), []);
    assert_eq!(state.extend(A, 30_500), Some(true));
    assert_eq!(
        watch(&mut state, &[A, B], 31_000, 110_000),
        [(75_000, B), (106_000, A)]
    );
    assert_eq!(
        state.extend(A, 110_500),
        Some(false),
        "it is being ended: nothing is acknowledged"
    );
    state.keep(A);
    assert_eq!(state.extend(A, 110_600), Some(true));
}

/// Promise: expiry, a forced release and a boot without proof all wait a long lease out. A short one ends after 75 s (control).
#[test]
fn a_long_lease_is_waited_out() {
    let times = Times::default();
    let mut state = SessionsState::leading(0);
    state.set_long_lease(A, true, 0);
    state.mark_unconfirmed(A, Generation(9), 0);
    assert_eq!(watch(&mut state, &[A, B], 0, 314_000), [(75_000, B)]);
    assert!(
        state
            .unconfirmed_release(Generation(9), 314_000, times)
            .is_some()
    );
    let old = BootId::new("boot-1").expect("a name");
    let claimant = Claimant {
        boot: BootId::new("boot-2").expect("a name"),
        identity: None,
        former: Former::Boot(old.clone(), 1),
    };
    let follows = state.check_takeover(&old, Some(A), &claimant, 314_000, times);
    assert_eq!(follows, Err(Contested::For(315_000)));
    assert_eq!(watch(&mut state, &[A], 315_000, 320_000), [(315_000, A)]);
}

/// Promise: the session of a locked-out node does not end, and has its full time once the node may speak again.
#[test]
fn a_locked_out_nodes_silence_ends_nothing() {
    let mut state = SessionsState::leading(0);
    state.locked_out.insert(NodeId(1), Some(A));
    assert_eq!(watch(&mut state, &[A, B], 0, 300_000), [(75_000, B)]);
    state.locked_out.clear();
    assert_eq!(watch(&mut state, &[A], 301_000, 400_000), [(375_000, A)]);
}

/// Promise: a leader that was stopped ends no session of that time, in which nobody could renew.
#[test]
fn a_stopped_leader_ends_nobody() {
    let mut state = SessionsState::leading(0);
    assert_eq!(watch(&mut state, &[A], 0, 10_000), []);
    assert_eq!(watch(&mut state, &[A], 500_000, 560_000), []);
    assert_eq!(
        watch(&mut state, &[A], 561_000, 600_000),
        [(563_000, A)],
        "the control"
    );
}

/// Promise: a session that the view has not got yet is not forgotten, and who does not lead hears nobody.
#[test]
fn a_new_session_is_remembered() {
    let mut state = SessionsState::leading(0);
    assert_eq!(state.extend(A, 60_000), Some(true));
    assert_eq!(watch(&mut state, &[], 60_000, 61_000), []);
    let left = state.left(A, 61_500, Times::default()).expect("known");
    assert_eq!((left.renewed_ms_ago, left.expires_in_ms), (1_500, 73_500));
    assert_eq!(SessionsState::default().extend(A, 0), None);
}

fn bound(container: &str, is_static: bool) -> Arc<Allocation> {
    let request = add(container, "n1");
    Arc::new(Allocation {
        key: Arc::new(request.key),
        generation: Generation(5),
        node: NodeId(1),
        boot: request.boot,
        invoked_at_ms: 1,
        pod: request.pod,
        vswitch: VSwitchId(1),
        eni: None,
        addresses: vec![ip("10.0.0.1")],
        claim: is_static.then_some(ClaimId(3)),
        parameters: [0; 16],
        bound_at_ms: 0,
        bound_wall_ms: 0,
        is_standby: false,
        owners: None,
        machine: None,
    })
}

/// Renewals every 15 s, each with whether the agent misses the sandbox and whether the facts miss its pod.
fn missed(allocation: &Arc<Allocation>, looks: &[(bool, bool)]) -> Vec<bool> {
    let version = FactsVersion {
        epoch: 1,
        version: 2,
    };
    let mut state = SessionsState::leading(0);
    let mut found = Vec::new();
    for (number, (by_agent, by_facts)) in (0..).zip(looks) {
        // The leader looks every second meanwhile.
        watch(&mut state, &[A], number * 15_000, (number + 1) * 15_000 - 1);
        let missed = by_agent.then(|| Missed {
            allocation: Arc::clone(allocation),
            without_pod: by_facts.then_some(version),
        });
        state.report_missing(A, missed.into_iter().collect(), (number + 1) * 15_000);
        found.push(!state.take_gone().is_empty());
    }
    found
}

/// Promise (A14): a dynamic address is freed without a DEL only if the agent and the facts both miss its pod for thirty seconds; a
/// static one has a new holder by the agent's word of thirty seconds. Who finds it again meanwhile begins anew.
#[test]
fn two_witnesses() {
    let (dynamic, fixed) = (bound("a", false), bound("b", true));
    assert_eq!(missed(&dynamic, &[(true, true); 3]), [false, false, true]);
    assert_eq!(
        missed(&dynamic, &[(true, false); 5]),
        [false; 5],
        "one witness is none"
    );
    let late = [(true, false), (true, true), (true, true), (true, true)];
    assert_eq!(missed(&dynamic, &late), [false, false, false, true]);
    let found_again = [
        (true, true),
        (true, true),
        (false, true),
        (true, true),
        (true, true),
    ];
    assert_eq!(missed(&dynamic, &found_again), [false; 5]);
    let stale = [
        (true, true),
        (true, true),
        (true, false),
        (true, true),
        (true, true),
        (true, true),
    ];
    assert_eq!(
        missed(&dynamic, &stale),
        [false, false, false, false, false, true]
    );
    assert_eq!(missed(&fixed, &[(true, false); 3]), [false, false, true]);
}

/// Promise (A14): an address that was bound again meanwhile is another one.
#[test]
fn a_later_bind_is_another() {
    let mut state = SessionsState::leading(0);
    let first = bound("a", true);
    let mut second = (*first).clone();
    second.generation = Generation(9);
    let second = Arc::new(second);
    for (number, allocation) in [&first, &first, &second, &second, &second]
        .into_iter()
        .enumerate()
    {
        let now_ms = number as u64 * 15_000;
        watch(&mut state, &[A], now_ms.saturating_sub(14_000), now_ms);
        let missed = Missed {
            allocation: Arc::clone(allocation),
            without_pod: None,
        };
        state.report_missing(A, vec![missed], now_ms);
        assert_eq!(
            state.take_gone().len(),
            usize::from(number == 4),
            "{number}"
        );
    }
}

/// Promise: what an agent sees otherwise is known until it says something else, or its session is over; who does not lead knows nothing.
#[test]
fn an_agents_last_look_counts() {
    let seen = || {
        vec![Difference {
            allocation: bound("a", false),
            missing: vec![ip("10.0.0.1")],
            others: Vec::new(),
        }]
    };
    let mut state = SessionsState::leading(0);
    assert_eq!(state.extend(A, 0), Some(true));
    state.report_differences(A, seen());
    assert_eq!(watch(&mut state, &[A], 0, 1_000), []);
    assert_eq!(state.differences(A), seen());
    assert_eq!(state.differences(B), []);
    state.report_differences(A, Vec::new());
    assert_eq!(state.differences(A), []);
    state.report_differences(A, seen());
    assert_eq!(watch(&mut state, &[], 1_000, 80_000), []);
    assert_eq!(state.differences(A), [], "its session is over");
    let mut follower = SessionsState::default();
    follower.report_differences(A, seen());
    assert_eq!(follower.differences(A), []);
}

/// Promise: what somebody else calls gone is doubted until its agent does not keep it open any more, or has been silent for so long that it
/// cannot. Another agent's word changes nothing, and that of an agent which never says what it keeps open ends the doubt.
#[test]
fn a_word_is_doubted_until_the_agent_knows() {
    const SAID: Generation = Generation(5);
    let left = |state: &SessionsState, now_ms| {
        let doubt = state.unconfirmed_release(SAID, now_ms, Times::default());
        doubt.map(|doubt| doubt.silent_in_ms)
    };
    let doubted = || {
        let mut state = SessionsState::leading(0);
        assert_eq!(state.extend(A, 1_000), Some(true));
        state.mark_unconfirmed(A, SAID, 2_000);
        assert_eq!(left(&state, 2_000), Some(59_000));
        state
    };
    let mut told = doubted();
    told.report_open(B, Some(&[]));
    told.report_open(A, Some(&[Generation(4), SAID]));
    assert_eq!(left(&told, 2_000), Some(59_000));
    told.report_open(A, Some(&[Generation(4)]));
    assert_eq!(left(&told, 2_000), None);
    let mut unlisted = doubted();
    unlisted.report_open(A, None);
    assert_eq!(left(&unlisted, 2_000), None);
    let mut silent = doubted();
    assert_eq!(watch(&mut silent, &[A], 2_000, 60_000), []);
    assert_eq!(left(&silent, 60_000), Some(1_000));
    assert_eq!(left(&silent, 61_000), None);
}

fn boot(name: &str) -> BootId {
    BootId::new(name).expect("a name")
}

fn claimant(name: &str, former: Former) -> Claimant {
    Claimant {
        boot: boot(name),
        identity: None,
        former,
    }
}

/// A leader that heard the renewals of a session in boot "one", the last at 30 s, written down then.
fn renewed() -> SessionsState {
    let mut state = SessionsState::leading(0);
    for at_ms in [0, 15_000, 30_000] {
        watch(&mut state, &[A], at_ms.max(15_000) - 15_000, at_ms);
        assert_eq!(state.record_renewal(A, at_ms + 5, at_ms), Some(true));
    }
    state
}

fn follow(state: &mut SessionsState, claimant: &Claimant, now_ms: u64) -> Result<(), Contested> {
    state.check_takeover(&boot("one"), Some(A), claimant, now_ms, Times::default())
}

/// Promise: a machine that reboots is its node again at once, by what it wrote down. Without that it waits until the old boot has certainly ended: a short
/// time if the request names no former boot, and the session's whole time for a folder that is new.
#[test]
fn a_reboot_is_known_at_once() {
    let next = claimant("two", Former::Boot(boot("one"), 30_005));
    assert_eq!(follow(&mut renewed(), &next, 30_100), Ok(()));
    let waits = [
        (Former::Boot(boot("one"), 15_005), 20_000),
        (Former::Unreported, 20_000),
        (Former::None, 75_000),
        (Former::Boot(boot("other"), 90_000), 75_000),
    ];
    for (former, silence_ms) in waits {
        let mut state = renewed();
        let next = claimant("two", former);
        let early = follow(&mut state, &next, 30_100).expect_err("it may live");
        assert_eq!(early, Contested::For(silence_ms), "{next:?}");
        for now_ms in (31_000..30_000 + silence_ms).step_by(1_000) {
            state.due([A].into_iter(), now_ms, Times::default());
            assert!(follow(&mut state, &next, now_ms).is_err());
        }
        assert_eq!(follow(&mut state, &next, 30_000 + silence_ms), Ok(()));
    }
}

/// Promise: who asks for a node whose own boot is heard of afterwards is another machine, and stays it, however silent the node becomes: also with a copy of
/// the node's disk. A renewal that the old boot sent before its end, and that comes late, is no such word (the control).
#[test]
fn a_clone_is_never_the_node() {
    let copies = [
        Former::None,
        Former::Unreported,
        Former::Boot(boot("one"), 15_005),
    ];
    for former in copies {
        let mut state = renewed();
        let clone = claimant("two", former);
        assert!(follow(&mut state, &clone, 31_000).is_err());
        assert_eq!(state.rivals(&boot("one"), 31_000), [], "it may be a reboot");
        watch(&mut state, &[A], 32_000, 45_000);
        state.record_renewal(A, 45_005, 45_000);
        state.renewed(&boot("one"), 45_005);
        let refused = follow(&mut state, &clone, 46_000).expect_err("it is another one");
        assert_eq!(refused, Contested::ForEver);
        assert_eq!(state.rivals(&boot("one"), 47_000)[0].heard_ms_ago, 1_000);
        let over = state.check_takeover(&boot("one"), None, &clone, 900_000, Times::default());
        assert!(over.is_err(), "the session has ended, and it asks on");
    }
    let mut state = renewed();
    watch(&mut state, &[A], 31_000, 45_000);
    state.record_renewal(A, 45_005, 45_000);
    let rebooted = claimant("two", Former::Boot(boot("one"), 44_000));
    assert!(
        follow(&mut state, &rebooted, 46_000).is_err(),
        "not written yet"
    );
    state.renewed(&boot("one"), 30_005);
    let wait = follow(&mut state, &rebooted, 46_000).expect_err("it waits");
    assert_eq!(wait, Contested::For(20_000));
}

/// Promise: an agent that names its machine in several ways is not held to the first, which the node does not have; it is shown as long as it has none that fits.
#[test]
fn a_second_word_counts() {
    let mut state = renewed();
    let next = claimant("two", Former::Boot(boot("one"), 30_005));
    state.refuse(&boot("one"), &next, 30_100);
    assert_eq!(state.rivals(&boot("one"), 30_100).len(), 1);
    assert_eq!(follow(&mut state, &next, 30_200), Ok(()));
    state.forget_rivals(&boot("one"));
    assert_eq!(state.rivals(&boot("one"), 30_300), []);
}
