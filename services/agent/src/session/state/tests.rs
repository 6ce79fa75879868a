use proptest::prelude::*;

use super::{Grant, RenewalOutcome, State, Step};

const GRANT: Grant = Grant {
    epoch: 7,
    ttl_ms: 60_000,
    fence_after_ms: 45_000,
};

fn open(sent_ms: u64) -> State {
    let mut session = State::default();
    assert_eq!(session.step(false, sent_ms), Step::Open(0));
    session.opened(GRANT, sent_ms, 100, false);
    session
}

/// Promise: a session is opened at once, renewed at once, and then three times before the fence would fire.
#[test]
fn it_is_kept_by_renewals() {
    let mut session = open(1_000);
    assert_eq!(session.step(false, 1_002), Step::Renew(GRANT));
    session.renewed(1_002, RenewalOutcome::default());
    assert_eq!(session.step(false, 1_003), Step::Wait(14_999));
    assert_eq!(session.step(false, 16_002), Step::Renew(GRANT));
    assert_eq!(
        session.step(true, 1_003),
        Step::Renew(GRANT),
        "somebody waits for it"
    );
}

/// Promise: a renewal for a new pod does not delay the other pods' next one. A scheduled renewal does (control).
#[test]
fn an_extra_renewal_keeps_the_schedule() {
    for (is_extra, wait_ms) in [(true, 4_000), (false, 15_000)] {
        let mut session = open(0);
        assert!(!session.is_early(0));
        session.renewed(0, RenewalOutcome::default());
        assert!(session.is_early(11_000) && !session.is_early(15_000));
        session.renewed(
            11_000,
            RenewalOutcome {
                is_extra,
                ..RenewalOutcome::default()
            },
        );
        assert_eq!(session.step(false, 11_000), Step::Wait(wait_ms));
    }
}

/// Promise: a `fenced_revision` that the servers refused is not sent again, and the next list's is. Control: an unanswered one is.
#[test]
fn a_refused_revision_is_dropped() {
    let fenced = RenewalOutcome {
        all_fenced: true,
        ..RenewalOutcome::default()
    };
    let mut session = State::default();
    session.opened(GRANT, 0, 900, true);
    session.renewed(0, fenced);
    session.unanswered(String::new(), 0);
    assert_eq!(session.step(false, 1_000), Step::Open(900));
    session.refused(String::new(), 1_000);
    assert_eq!(session.step(false, 6_000), Step::Open(0));
    session.opened(GRANT, 6_000, 40, true);
    session.renewed(6_000, fenced);
    assert_eq!(session.step(false, 6_000), Step::Open(40));
}

/// Promise: it counts from when a renewal was sent, however late the answer came, and ends by itself.
#[test]
fn it_counts_from_the_sending() {
    let mut session = open(1_000);
    session.renewed(5_000, RenewalOutcome::default()); // answered at 9,000, say
    assert_eq!(session.epoch(64_999), Some(7));
    assert_eq!(session.epoch(65_000), None);
    assert_eq!(session.step(false, 65_000), Step::Open(0));
}

/// Promise: an unanswered renewal takes nothing away before its time, is tried again after a second, and says why.
#[test]
fn what_is_granted_outlives_a_lost_renewal() {
    let mut session = open(0);
    session.renewed(0, RenewalOutcome::default());
    session.unanswered("nobody".into(), 15_000);
    assert_eq!(session.epoch(59_999), Some(7));
    assert_eq!(session.step(true, 15_100), Step::Wait(900));
    assert_eq!(session.last_error(), Some("nobody"));
    assert!(session.is_leader_unreachable());
    session.ended(6, "an older one".into(), 20_000);
    assert_eq!(session.epoch(20_000), Some(7));
    session.ended(7, "another boot".into(), 20_000);
    assert!(!session.is_leader_unreachable(), "a leader has said so");
    assert_eq!(session.epoch(20_000), None);
    assert_eq!(session.step(false, 21_000), Step::Open(0));
}

/// Promise: once all that the servers listed is fenced they are told so, once; when networks change their fencing the new list is asked
/// for and answered in the same way, and a list that cannot be dealt with is no reason to ask without a pause.
#[test]
fn the_servers_hear_what_is_fenced() {
    let news = |open_again, all_fenced| RenewalOutcome {
        open_again,
        all_fenced,
        has_reply: false,
        is_extra: false,
    };
    let mut session = State::default();
    session.opened(GRANT, 1_000, 100, true);
    session.renewed(1_001, news(false, false));
    assert_eq!(session.step(false, 1_002), Step::Wait(14_999));
    session.renewed(16_001, news(false, true));
    assert_eq!(session.step(false, 16_002), Step::Open(100));
    session.opened(GRANT, 16_002, 101, true);
    session.renewed(16_003, news(false, true));
    assert_eq!(session.step(false, 16_004), Step::Wait(14_999));
    // A network changes.
    session.renewed(31_003, news(true, true));
    assert_eq!(session.step(false, 31_004), Step::Open(0));
    session.opened(GRANT, 31_004, 200, false);
    session.renewed(31_005, news(true, false));
    assert_eq!(session.step(false, 31_006), Step::Wait(14_999));
    assert_eq!(session.step(false, 46_005), Step::Open(0));
    session.opened(GRANT, 46_005, 201, false);
    session.renewed(46_006, news(true, true));
    assert_eq!(session.step(false, 46_007), Step::Open(201));
}

#[derive(Clone, Debug)]
enum Event {
    Opened,
    Renewed { took_ms: u64 },
    Unanswered,
    Ended,
}

fn event() -> impl Strategy<Value = (u64, Event)> {
    let kinds = prop_oneof![
        Just(Event::Opened),
        (0..90_000_u64).prop_map(|took_ms| Event::Renewed { took_ms }),
        Just(Event::Unanswered),
        Just(Event::Ended),
    ];
    (0..40_000_u64, kinds)
}

proptest! {
    /// Promise: whatever happens in whatever order, the agent never speaks for the node later than the granted time after the last
    /// sending that was confirmed. Checked against the plain maximum.
    #[test]
    fn it_never_believes_for_too_long(events in prop::collection::vec(event(), 1..40)) {
        let (mut session, mut now_ms, mut last_confirmed) = (State::default(), 0, None::<u64>);
        for (pause_ms, event) in events {
            now_ms += pause_ms;
            match event {
                Event::Opened => {
                    session.opened(GRANT, now_ms, 100, false);
                    last_confirmed = Some(now_ms);
                }
                Event::Renewed { took_ms } => {
                    let sent_ms = now_ms;
                    now_ms += took_ms;
                    session.renewed(sent_ms, RenewalOutcome::default());
                    last_confirmed = last_confirmed.map(|last| last.max(sent_ms));
                }
                Event::Unanswered => session.unanswered(String::new(), now_ms),
                Event::Ended => {
                    session.ended(7, String::new(), now_ms);
                    last_confirmed = None;
                }
            }
            let granted = last_confirmed.is_some_and(|last| now_ms < last + GRANT.ttl_ms);
            prop_assert_eq!(session.epoch(now_ms) == Some(7), granted);
        }
    }
}
