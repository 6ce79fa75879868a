//! Claims that several pods have, one at a time: slots of a claim template, and free keys.

use super::world::{Play, told};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::{ClaimTemplate, Overflow, Policy};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_facts::{OPERATOR_EPOCH_MIN, Session};
use berthd_replica::failure::Failure;
use berthd_replica::samples::*;
use std::net::IpAddr;

pub(super) fn template(slots: u32, overflow: Overflow) -> ClaimTemplate {
    ClaimTemplate {
        name: ClaimTemplateName {
            cluster: ClusterName::new("one").expect("a name"),
            namespace: Namespace::new("web").expect("a name"),
            name: TemplateName::new("web").expect("a name"),
        },
        workload: WorkloadName::new("Deployment/web").expect("a name"),
        vswitch: VSwitchId(1),
        slots,
        overflow,
        policy: Policy::Never,
        security_groups: Vec::new(),
        selector: None,
        ranges: Vec::new(),
    }
}

/// Name, owner, annotations.
type Pod<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

/// With slots 10.0.0.50 and on, and the facts of these pods.
fn playing(slots: u32, overflow: Overflow, pods: &[Pod<'_>]) -> (Play, Session) {
    let mut play = Play::new();
    if slots > 0 {
        let addresses: Vec<IpAddr> = (0..slots)
            .map(|slot| ip(&format!("10.0.0.{}", 50 + slot)))
            .collect();
        let set = SetClaimTemplate {
            template: template(slots, overflow),
            addresses,
            adopted: Vec::new(),
        };
        let answer = play.apply(Command::SetClaimTemplate(set));
        assert!(answer.result.is_ok(), "{answer:?}");
    }
    let mut session = play.begin_facts();
    for (name, owner, annotations) in pods {
        let owned = |(key, value): &(&str, &str)| (key.to_string(), value.to_string());
        let fact = v1::PodFact {
            namespace: "web".into(),
            name: name.to_string(),
            // Sandboxes have uids of their own in these tests.
            uid: String::new(),
            owner: owner.to_string(),
            annotations: annotations.iter().map(owned).collect(),
            ..v1::PodFact::default()
        };
        play.say(&mut session, Report::Pod(fact));
    }
    play.say(&mut session, Report::Synced(v1::FactsSynced {}));
    (play, session)
}

const WEB: &str = "Deployment/web";

/// Promise: pods that come all at once get a slot each, at the first try, the lowest numbers; one of another workload gets none.
#[test]
fn pods_take_free_slots() {
    let pods = [
        ("web-a", WEB, &[][..]),
        ("web-b", WEB, &[]),
        ("api-a", "Deployment/api", &[]),
    ];
    let (mut play, _session) = playing(3, Overflow::Wait, &pods);
    let mut first = play.add(add_pod("c1", "n1", "web-a"));
    let mut second = play.add(add_pod("c2", "n1", "web-b"));
    assert_eq!(play.settle(), ["bind", "bind"]);
    let first = told(&mut first).expect("told").expect("bound");
    let second = told(&mut second).expect("told").expect("bound");
    assert_eq!(
        [address(&first), address(&second)],
        [ip("10.0.0.50"), ip("10.0.0.51")]
    );
    assert_eq!(first.claim.expect("static").to_string(), "one/web/web#0");
    drop(play.add(add_pod("c3", "n1", "api-a")));
    assert_eq!(play.asks().len(), 1, "a dynamic address is looked for");
}

/// Promise: while the operator's watch lags, a pod of the API server waits, and then gets its slot. A kubelet's static pod starts, and so
/// does a pod that another kind of source has left out (controls).
#[test]
fn a_pod_waits_for_a_lagging_watch() {
    const UUID: &str = "0b1c6a52-7f0e-4c1d-9a57-3e2f8d9b6c44";
    const HASH: &str = "5d41402abc4b2a76b9719d911017c592";
    for (epoch, uid, waits) in [
        (OPERATOR_EPOCH_MIN, UUID, true),
        (OPERATOR_EPOCH_MIN, HASH, false),
        (2, UUID, false),
    ] {
        let (mut play, _) = playing(1, Overflow::Wait, &[]);
        let mut session = play.begin_facts_in(epoch);
        play.say(&mut session, Report::Synced(v1::FactsSynced {}));
        let mut request = add_pod("c1", "n1", "web-6d4cf-x7k2p");
        request.pod.uid = PodUid::new(uid).expect("a uid");
        request.annotations = Some(Default::default());
        let mut answer = play.add(request);
        play.clock.advance(5_000);
        play.say(
            &mut session,
            Report::Heartbeat(v1::FactsHeartbeat::default()),
        );
        play.wake();
        assert_eq!(play.asks().is_empty(), waits, "{epoch} {uid}");
        if !waits {
            continue;
        }
        let fact = v1::PodFact {
            namespace: "web".into(),
            name: "web-6d4cf-x7k2p".into(),
            uid: uid.into(),
            owner: WEB.into(),
            ..v1::PodFact::default()
        };
        play.say(&mut session, Report::Pod(fact));
        play.clock.advance(500);
        play.wake();
        assert_eq!(play.settle(), ["bind"]);
        let bound = told(&mut answer).expect("told").expect("bound");
        assert_eq!(address(&bound), ip("10.0.0.50"));
    }
}

/// Promise: a repeat of an ADD, and a newer sandbox of the same pod, get the slot that the pod has, though a lower one is free by then.
#[test]
fn a_pod_keeps_its_slot() {
    let pods = [("web-a", WEB, &[][..]), ("web-b", WEB, &[])];
    let (mut play, _session) = playing(3, Overflow::Wait, &pods);
    drop(play.add(add_pod("c1", "n1", "web-a")));
    play.settle();
    let request = add_pod("c2", "n1", "web-b");
    drop(play.add(request.clone()));
    play.settle();
    drop(play.del(del("c1", "n1")));
    play.settle();
    play.clock.advance(5_000);
    let mut again = play.add(request);
    play.settle();
    let again = told(&mut again).expect("told").expect("bound");
    assert_eq!((address(&again), again.created), (ip("10.0.0.51"), false));
    let mut newer = add_pod("c3", "n1", "web-b");
    newer.pod.uid = again.allocation.pod.uid.clone();
    newer.invoked_at_ms += 10;
    let mut newer = play.add(newer);
    assert_eq!(play.settle(), ["bind"]);
    assert_eq!(
        address(&told(&mut newer).expect("told").expect("bound")),
        ip("10.0.0.51")
    );
}

/// Promise: with no slot free a pod waits, is told who has them, and gets the one that comes free; `dynamic` gives it an address of any kind.
#[test]
fn a_pod_without_a_slot_waits() {
    let pods = [("web-a", WEB, &[][..]), ("web-b", WEB, &[])];
    let (mut play, mut session) = playing(1, Overflow::Wait, &pods);
    drop(play.add(add_pod("c1", "n1", "web-a")));
    play.settle();
    let mut waits = add_pod("c2", "n1", "web-b");
    waits.deadline_ms = 60_000;
    let mut waits = play.add(waits);
    let mut hasty = add_pod("c3", "n1", "web-b");
    hasty.deadline_ms = 1_000;
    let mut hasty = play.add(hasty);
    play.clock.advance(500);
    play.wake();
    let failure = told(&mut hasty).expect("told").expect_err("none is free");
    assert!(matches!(failure, Failure::SlotsTaken { .. }), "{failure:?}");
    let said = failure.to_string();
    assert!(
        said.contains("all 1 slots") && said.contains("sandbox c1 on node n1"),
        "{said}"
    );
    drop(play.del(del("c1", "n1")));
    let gone = v1::PodFact {
        namespace: "web".into(),
        name: "web-a".into(),
        gone: true,
        ..v1::PodFact::default()
    };
    play.say(&mut session, Report::Pod(gone));
    play.settle();
    play.wake();
    assert!(told(&mut waits).is_none(), "its link may still be there");
    play.clock.advance(2_000);
    play.wake();
    assert_eq!(play.settle(), ["bind"]);
    assert_eq!(
        address(&told(&mut waits).expect("told").expect("bound")),
        ip("10.0.0.50")
    );

    let (mut play, _session) = playing(1, Overflow::Dynamic, &pods);
    drop(play.add(add_pod("c1", "n1", "web-a")));
    play.settle();
    let mut other = play.add(add_pod("c2", "n1", "web-b"));
    play.grant_all(&["10.0.0.7"]);
    play.settle();
    let other = told(&mut other).expect("told").expect("bound");
    assert_eq!((address(&other), other.claim), (ip("10.0.0.7"), None));
}

/// Promise: a slot whose claim has ended by its policy gets another address with the next pod, in the template's vSwitch.
#[test]
fn an_ended_slot_is_made_anew() {
    let (mut play, _session) = playing(1, Overflow::Wait, &[("web-a", WEB, &[])]);
    let set = SetClaimTemplate {
        template: ClaimTemplate {
            policy: Policy::OnScaleDown,
            ..template(1, Overflow::Wait)
        },
        addresses: Vec::new(),
        adopted: Vec::new(),
    };
    assert!(play.apply(Command::SetClaimTemplate(set)).result.is_ok());
    // A policy ends only a claim that a pod has used.
    drop(play.add(add_pod("c0", "n1", "web-a")));
    play.settle();
    drop(play.del(del("c0", "n1")));
    play.settle();
    let claim = play.ledger.claims().next().expect("one").id;
    let end = DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: true,
    };
    assert!(play.apply(Command::DeleteClaim(end)).result.is_ok());
    let mut bound = play.add(add_pod("c1", "n1", "web-a"));
    play.grant_all(&["10.0.0.9"]);
    play.settle();
    let bound = told(&mut bound).expect("told").expect("bound");
    assert_eq!(bound.claim.expect("static").to_string(), "one/web/web#0");
}

/// Promise: a free claim goes from pod to pod that names its key, one at a time; a key that nobody has made needs a policy, and one that
/// cannot be is refused.
#[test]
fn a_key_names_a_free_claim() {
    let keyed: &[(&str, &str)] = &[("berth.io/claim", "vip")];
    let made: &[(&str, &str)] = &[
        ("berth.io/claim", "mail"),
        ("berth.io/static-address", "never"),
    ];
    let pods = [
        ("a", "", keyed),
        ("b", "", keyed),
        ("c", "", made),
        ("d", "", &[("berth.io/claim", "v i p")]),
    ];
    let (mut play, _session) = playing(0, Overflow::Wait, &pods);
    let mut missing = play.add(add_pod("c0", "n1", "a"));
    let said = told(&mut missing)
        .expect("told")
        .expect_err("nobody made it")
        .to_string();
    assert!(
        said.contains("one/web/key=vip") && said.contains("berthctl claim create"),
        "{said}"
    );
    let key = ClaimIdentity::Key(ClaimKey::new("vip").expect("a name"));
    let create = CreateClaim {
        name: ClaimName {
            identity: key,
            ..template(1, Overflow::Wait).name.slot(0)
        },
        vswitch: VSwitchId(1),
        addresses: vec![ip("10.0.0.60")],
        policy: Policy::Never,
        security_groups: Vec::new(),
    };
    assert!(play.apply(Command::CreateClaim(create)).result.is_ok());
    let mut first = play.add(add_pod("c1", "n1", "a"));
    assert_eq!(play.settle(), ["bind"]);
    assert_eq!(
        address(&told(&mut first).expect("told").expect("bound")),
        ip("10.0.0.60")
    );
    let mut next = add_pod("c2", "n1", "b");
    next.deadline_ms = 60_000;
    let mut next = play.add(next);
    assert!(
        play.proposed().is_empty() && told(&mut next).is_none(),
        "it waits for proof"
    );
    drop(play.del(del("c1", "n1")));
    play.settle();
    play.clock.advance(2_000);
    play.wake();
    assert_eq!(play.settle(), ["bind"]);
    assert_eq!(
        address(&told(&mut next).expect("told").expect("bound")),
        ip("10.0.0.60")
    );

    let mut made = play.add(add_pod("c3", "n1", "c"));
    play.grant_all(&["10.0.0.9"]);
    play.settle();
    let made = told(&mut made).expect("told").expect("bound");
    assert_eq!(made.claim.expect("static").to_string(), "one/web/key=mail");
    let mut wrong = play.add(add_pod("c4", "n1", "d"));
    let said = told(&mut wrong)
        .expect("told")
        .expect_err("no key")
        .to_string();
    assert!(
        said.contains("berth.io/claim") && said.contains("' '"),
        "{said}"
    );
}
