//! Pods and the Kubernetes objects that concern them.

use super::world::{Play, told};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::invariant;
use berth_domain::row::*;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, DeclaredState, DeclaredState::*};
use berthd_facts::Session;
use berthd_replica::samples::*;
use std::time::UNIX_EPOCH;

/// The wall clock at the first ADD.
const ADDED_AT_MS: u64 = 1_000;

/// A cluster with the static pod db-0, and the ordinary pod other.
fn playing() -> (Play, Session) {
    let mut play = Play::new();
    play.clock.advance(ADDED_AT_MS);
    let mut session = play.begin_facts();
    let other = v1::PodFact {
        namespace: "web".into(),
        name: "other".into(),
        ..v1::PodFact::default()
    };
    let db = v1::PodFact {
        name: "db-0".into(),
        owner: "StatefulSet/db".into(),
        labels: [("app".into(), "db".into())].into(),
        annotations: [("berth.io/static-address".into(), "keep".into())].into(),
        ..other.clone()
    };
    for report in [
        Report::Pod(other),
        Report::Pod(db),
        Report::Synced(v1::FactsSynced {}),
    ] {
        play.say(&mut session, report);
    }
    (play, session)
}

/// That cluster after db-0 has made its claim, and its sandbox has ended.
fn restarting() -> (Play, Session) {
    let (mut play, session) = playing();
    let mut added = play.add(add_pod("c1", "n1", "db-0"));
    play.grant_all(&["10.0.0.9"]);
    play.settle();
    told(&mut added).expect("told").expect("bound");
    let _deleted = play.del(del("c1", "n1"));
    assert_eq!(play.settle(), ["release"]);
    play.clock.advance(3_000);
    (play, session)
}

/// An object of this kind for db-0.
fn object(kind: &str, state: DeclaredState, created_wall_ms: u64) -> Report {
    Report::Workload(v1::WorkloadFact {
        namespace: if kind == "PodNetworking" { "" } else { "web" }.into(),
        name: format!("{kind}/db"),
        declared: Some(v1::DeclaredFact {
            state: state.into(),
            created_wall_ms,
            claim: "db-0".into(),
            pod_selector: Some("app=db".into()),
            ..v1::DeclaredFact::default()
        }),
        ..v1::WorkloadFact::default()
    })
}

fn set_rule(play: &mut Play) {
    let spec = PodNetworkingSpec {
        selector: PodSelector {
            match_all: true,
            ..PodSelector::default()
        },
        vswitches: vec![VSwitchId(2)],
        ..PodNetworkingSpec::default()
    };
    let name = PodNetworkingName::new("db").expect("a name");
    play.apply(Command::SetPodNetworking(SetPodNetworking { name, spec }))
        .result
        .expect("set");
}

fn waits(play: &mut Play, pod: &str) -> bool {
    let sandbox = format!("{pod}-at-{}", play.now_ms());
    let mut added = play.add(add_pod(&sandbox, "n1", pod));
    assert!(told(&mut added).is_none());
    play.asks().is_empty() && play.proposed().is_empty()
}

fn now_wall_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64
}

/// Promise: a pod waits until an object that concerns it is applied. It waits at most 30 s for a
/// refused rule or for a deletion. Controls: other pods do not wait, no pod waits for a paused
/// object, and a new leader does not restart the wait for an old refused rule.
#[test]
fn a_pod_waits_for_its_object() {
    for (kind, state, age_ms, at_first, later) in [
        ("IPClaim", Pending, 0, true, true),
        ("IPClaim", Refused, 90_000, true, true),
        ("IPClaim", Terminating, 0, true, false),
        ("IPClaim", Unspecified, 0, false, false),
        ("IPClaimTemplate", Refused, 0, true, true),
        ("IPClaimTemplate", Terminating, 0, true, false),
        ("PodNetworking", Pending, 0, true, true),
        ("PodNetworking", Refused, 0, true, false),
        ("PodNetworking", Refused, 90_000, false, false),
    ] {
        for (pod, after_ms, expected) in [
            ("db-0", 0, at_first),
            ("db-0", 30_000, later),
            ("other", 0, false),
        ] {
            let (mut play, mut session) = playing();
            play.say(&mut session, object(kind, state, now_wall_ms() - age_ms));
            play.clock.advance(after_ms);
            assert_eq!(
                waits(&mut play, pod),
                expected,
                "{kind} {state:?} {pod} {after_ms}"
            );
        }
    }
}

/// Promise: a refused edit leaves the applied rule in force. One that is not answered yet holds the pod (the control).
#[test]
fn a_refused_edit_holds_no_pod() {
    for (state, expected) in [(Refused, false), (Pending, true)] {
        let (mut play, mut session) = playing();
        set_rule(&mut play);
        play.say(&mut session, object("PodNetworking", state, now_wall_ms()));
        play.clock.advance(60_000);
        assert_eq!(waits(&mut play, "db-0"), expected);
    }
}

/// Promise: a restarted pod does not take a claim that its object is to replace, also if the operator has died. It takes an older one (the control).
#[test]
fn a_young_claim_is_not_taken_again() {
    for (kind, state, later_ms, expected) in [
        ("IPClaim", Pending, 60_000, None),
        ("IPClaim", Refused, 60_000, Some("note-claim")),
        ("IPClaimTemplate", Refused, 60_000, Some("note-claim")),
        ("IPClaim", Refused, 60_001, Some("bind")),
        ("IPClaimTemplate", Refused, 60_001, Some("bind")),
    ] {
        let (mut play, mut session) = restarting();
        play.say(&mut session, object(kind, state, ADDED_AT_MS + later_ms));
        drop(session);
        play.clock.advance(3_600_000);
        let _added = play.add(add_pod("c2", "n1", "db-0"));
        assert_eq!(play.settle().pop(), expected, "{kind} {state:?}");
        play.wake();
        assert!(play.asks().is_empty() && play.proposed().is_empty());
    }
}

/// Promise: one restart brings a static pod that was faster than its rule into the rule's vSwitch. An older claim stays (the control).
#[test]
fn a_young_claim_gives_way_to_a_rule() {
    for (later_ms, command, asked) in [
        (60_000, "note-claim", Some(VSwitchId(2))),
        (60_001, "bind", None),
    ] {
        let (mut play, mut session) = restarting();
        set_rule(&mut play);
        play.say(
            &mut session,
            object("PodNetworking", Applied, ADDED_AT_MS + later_ms),
        );
        let _added = play.add(add_pod("c2", "n1", "db-0"));
        assert_eq!(play.settle(), [command]);
        assert_eq!(
            invariant::steps_allowed(play.history.last().expect("a group")),
            Ok(())
        );
        play.clock.advance(250);
        play.wake();
        assert_eq!(play.asks().first().map(|(_, vswitch, _)| *vswitch), asked);
    }
}

/// Promise: the pod of a claim that gives way keeps its address. A note about another bind ends nothing (the control).
#[test]
fn giving_way_frees_no_used_address() {
    let (mut play, _session) = restarting();
    let address = ip("10.0.0.9");
    let note = |play: &Play| {
        let claim = play.ledger.claim_with(address).expect("a claim");
        Command::NoteClaim(NoteClaim {
            claim: claim.id,
            name: claim.name.clone(),
            note: ClaimNote::GivesWay(claim.generation),
        })
    };
    let outdated = note(&play);
    let _added = play.add(add_pod("c2", "n1", "db-0"));
    assert_eq!(play.settle(), ["bind"]);
    play.apply(outdated);
    play.apply(note(&play));
    assert!(play.ledger.claim_with(address).is_none());
    assert_eq!(play.ledger.holder(address).expect("it runs").claim, None);
    assert_eq!(
        invariant::steps_allowed(play.history.last().expect("a group")),
        Ok(())
    );
    assert_eq!(invariant::check_all(&play.ledger), []);
}
