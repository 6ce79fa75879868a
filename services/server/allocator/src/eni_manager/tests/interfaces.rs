//! All interfaces of a pod, or none: asked for together, or listed by the pod.

use super::world::{Play, told};
use berth_domain::command::{Command, CreateClaim};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::Policy;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use berthd_replica::samples::*;

/// An ADD of another interface of the same sandbox.
fn beside(container: &str, interface: &str, vswitch: &str) -> Allocate {
    let mut request = add(container, "n1");
    request.key.interface = InterfaceName::new(interface).expect("a name");
    request.vswitch = Some(VSwitchName::new(vswitch).expect("a name"));
    request
}

/// eth0 and net1 of vSwitch a, net2 of b.
fn three(container: &str) -> Vec<Allocate> {
    [("eth0", "a"), ("net1", "a"), ("net2", "b")]
        .map(|(interface, vswitch)| beside(container, interface, vswitch))
        .into()
}

/// The pod of sandbox c1 has this annotation.
fn annotated(play: &mut Play, key: &str, value: &str) {
    let mut session = play.begin_facts();
    play.say(&mut session, pod(key, value));
    play.say(&mut session, Report::Synced(v1::FactsSynced {}));
}

fn listing(interfaces: &str) -> Report {
    pod("berth.io/interfaces", interfaces)
}

fn pod(key: &str, value: &str) -> Report {
    let mut annotations = std::collections::HashMap::new();
    annotations.insert(key.to_owned(), value.to_owned());
    Report::Pod(v1::PodFact {
        namespace: "web".into(),
        name: "c1".into(),
        uid: "uid-c1".into(),
        annotations,
        ..v1::PodFact::default()
    })
}

fn bound(play: &Play) -> usize {
    play.ledger.allocations_len()
}

/// Promise: all of them are one command, proposed when the last has its address, and one answer in their order.
#[test]
fn all_are_one_command() {
    let mut play = Play::new();
    let mut waiting = play.add_all(three("c1"));
    let asks = play.asks();
    assert_eq!(asks.iter().map(|ask| ask.2).collect::<Vec<_>>(), [2, 1]);
    play.grant(asks[0].0, &["10.0.0.1", "10.0.0.2"]);
    assert!(play.proposed().is_empty(), "net2 has none yet");
    play.grant(asks[1].0, &["10.0.1.1"]);
    assert_eq!(play.settle(), ["bind-all"]);
    let all = told(&mut waiting).expect("told").expect("bound");
    let addresses: Vec<_> = all.iter().map(address).collect();
    assert_eq!(addresses, ["10.0.0.1", "10.0.0.2", "10.0.1.1"].map(ip));
    // Each is found by its own ADD.
    let mut single = play.add(beside("c1", "net1", "a"));
    play.settle();
    assert!(!told(&mut single).expect("told").expect("bound").created);
}

/// Promise: if one cannot be had nobody gets anything, what was promised to the others goes back, and the answer names it.
#[test]
fn one_without_an_address_ends_all() {
    let mut play = Play::new();
    let mut waiting = play.add_all(three("c1"));
    let asks = play.asks();
    play.grant(asks[0].0, &["10.0.0.1", "10.0.0.2"]);
    let full = Failure::Exhausted {
        vswitch: VSwitchName::new("b").expect("a name"),
        pool: None,
        counts: "0 free".into(),
    };
    play.refuse(asks[1].0, full);
    assert_eq!(play.given_back(), [ip("10.0.0.1"), ip("10.0.0.2")]);
    let failure = told(&mut waiting).expect("told").expect_err("full");
    let said = failure.to_string();
    assert!(
        said.contains("net2") && said.contains("vSwitch b"),
        "{said}"
    );
    assert!(play.proposed().is_empty() && bound(&play) == 0);
    assert_eq!(play.in_hand(), 0);
}

/// Promise: where the ledger refuses one choice that one is made again, and the others keep theirs.
#[test]
fn one_choice_is_made_again() {
    let mut play = Play::new();
    let mut waiting = play.add_all(three("c1"));
    let asks = play.asks();
    play.grant(asks[0].0, &["10.0.0.1", "10.0.0.2"]);
    let mut thief = play.add(add("thief", "n1"));
    let other = play.asks();
    play.grant(other[0].0, &["10.0.1.1"]);
    let stolen = play.proposed();
    play.grant(asks[1].0, &["10.0.1.1"]);
    for (proposal, tag) in stolen {
        let Command::Bind(mut bind) = proposal.command else {
            panic!("a bind");
        };
        bind.vswitch = play.view.vswitch_of(ip("10.0.1.1")).expect("b").id;
        let answer = play.apply(Command::Bind(bind));
        play.answer(tag, answer);
    }
    assert!(told(&mut thief).expect("told").is_ok());
    assert_eq!(play.settle(), ["bind-all"]);
    assert!(told(&mut waiting).is_none());
    assert_eq!(bound(&play), 1, "the thief's");
    play.given_back();
    play.grant_all(&["10.0.1.2"]);
    assert_eq!(play.settle(), ["bind-all"]);
    let all = told(&mut waiting).expect("told").expect("bound");
    let addresses: Vec<_> = all.iter().map(address).collect();
    assert_eq!(addresses, ["10.0.0.1", "10.0.0.2", "10.0.1.2"].map(ip));
}

/// Promise: a DEL of one of them before they are proposed ends all, and nothing is kept for any.
#[test]
fn a_del_of_one_ends_all() {
    let mut play = Play::new();
    let mut waiting = play.add_all(three("c1"));
    let asks = play.asks();
    play.grant(asks[0].0, &["10.0.0.1", "10.0.0.2"]);
    drop(play.del(del("c1", "n1")));
    assert!(told(&mut waiting).expect("told").is_err());
    play.grant(asks[1].0, &["10.0.1.1"]);
    assert_eq!(play.given_back().len(), 3);
    assert_eq!(play.settle(), ["release"]);
    assert_eq!((bound(&play), play.in_hand()), (0, 0));
}

/// Promise: what certainly was not committed leaves nothing behind; a repeat of all finds what the first made.
#[test]
fn a_failure_and_a_repeat() {
    let mut play = Play::new();
    let ask = |play: &mut Play| {
        let waiting = play.add_all(three("c1"));
        let asks = play.asks();
        play.grant(asks[0].0, &["10.0.0.1", "10.0.0.2"]);
        play.grant(asks[1].0, &["10.0.1.1"]);
        waiting
    };
    let mut waiting = ask(&mut play);
    let busy = Failure::Busy {
        what: "too many changes are waiting to be written",
        retry_after_ms: 50,
    };
    play.fail(&busy);
    assert_eq!(told(&mut waiting).expect("told"), Err(busy));
    assert_eq!((play.given_back().len(), play.in_hand()), (3, 0));

    let mut waiting = ask(&mut play);
    let mut again = play.add_all(three("c1"));
    assert_eq!(play.settle(), ["bind-all"]);
    assert!(told(&mut waiting).expect("told").is_ok());
    assert_eq!(play.settle(), ["bind-all"]);
    let again = told(&mut again).expect("told").expect("bound");
    assert!(again.iter().all(|one| !one.created));
    assert_eq!(bound(&play), 3);
}

/// Promise: the first ADD of a pod that lists its interfaces binds all of them. The ADDs of the others find theirs without asking anybody, as
/// new ones, and what is never asked for ends with the sandbox's DEL.
#[test]
fn the_first_add_brings_what_the_pod_lists() {
    let mut play = Play::new();
    let text = "net@net1, net@net2=b, net@net3=b";
    annotated(&mut play, "berth.io/interfaces", text);
    let mut first = play.add(add("c1", "n1"));
    for (number, vswitch, count) in play.asks() {
        let subnet = vswitch.0 - 1;
        let sets: Vec<String> = (1..=count).map(|n| format!("10.0.{subnet}.{n}")).collect();
        let sets: Vec<&str> = sets.iter().map(String::as_str).collect();
        play.grant(number, &sets);
    }
    assert_eq!(play.settle(), ["bind-all"]);
    assert!(told(&mut first).expect("told").expect("bound").created);
    assert_eq!(bound(&play), 4);

    let mut second = play.add(beside("c1", "net2", "b"));
    assert!(play.asks().is_empty());
    assert_eq!(play.settle(), ["bind"]);
    assert!(told(&mut second).expect("told").expect("bound").created);
    let mut wrong = play.add(beside("c1", "net3", "a"));
    let wrong = told(&mut wrong).expect("told").expect_err("of b");
    assert!(wrong.to_string().contains("write net@net3=a"), "{wrong}");

    drop(play.del(del("c1", "n1")));
    play.settle();
    assert_eq!(bound(&play), 1, "net2 waits for its own DEL");
}

/// Promise: a pod's list names networks by their definitions in Kubernetes. The ADD of one comes under the name that its configuration has, finds
/// what was bound for it, and ends it by its DEL.
#[test]
fn a_network_may_have_two_names() {
    let mut play = Play::new();
    let text = "shop/main@eth0, shop/storage@net1=b, other@net2=b";
    annotated(&mut play, "berth.io/interfaces", text);
    let mut first = play.add(add("c1", "n1"));
    let asks = play.asks();
    play.grant(asks[0].0, &["10.0.0.1"]);
    play.grant(asks[1].0, &["10.0.1.1", "10.0.1.2"]);
    assert_eq!(play.settle(), ["bind-all"]);
    assert!(told(&mut first).expect("told").is_ok());

    let mut request = beside("c1", "net1", "b");
    request.key.network = NetworkName::new("by-its-configuration").expect("a name");
    let key = request.key.clone();
    for is_new in [true, false] {
        let mut second = play.add(request.clone());
        assert!(play.asks().is_empty());
        assert_eq!(play.settle(), ["bind"]);
        let second = told(&mut second).expect("told").expect("bound");
        assert_eq!((address(&second), second.created), (ip("10.0.1.1"), is_new));
    }
    assert_eq!(bound(&play), 3);
    assert_eq!(berth_domain::invariant::check_all(&play.ledger), []);
    let mut gone = del("c1", "n1");
    gone.named = key.into();
    drop(play.del(gone));
    play.settle();
    assert_eq!(bound(&play), 1, "what nobody has asked for ends with it");
}

/// Promise: two interfaces of a pod that are asked for at once, and wait for what it lists, do not wait for each other.
#[test]
fn two_that_come_at_once_do_not_block_each_other() {
    let mut play = Play::new();
    let mut session = play.begin_facts();
    let mut both = ["eth0", "net1"].map(|interface| play.add(beside("c1", interface, "a")));
    assert!(play.asks().is_empty(), "the facts have not synced");
    play.say(&mut session, listing("net@eth0, net@net1, net@net2=b"));
    play.say(&mut session, Report::Synced(v1::FactsSynced {}));
    play.wake();
    let asks = play.asks();
    play.grant(asks[0].0, &["10.0.0.1", "10.0.0.2"]);
    play.grant(asks[1].0, &["10.0.1.1"]);
    let mut commands = play.settle();
    commands.sort_unstable();
    assert_eq!(commands, ["bind", "bind-all"]);
    assert!(both.iter_mut().all(|one| told(one).expect("told").is_ok()));
    assert_eq!((bound(&play), play.in_hand()), (3, 0));
}

/// Promise: who asks anew while the first still waits gets all or none too, also when the first finds nothing.
#[test]
fn whoever_comes_after_a_failure_begins_anew() {
    let mut play = Play::new();
    annotated(&mut play, "berth.io/interfaces", "net@net1=b");
    let mut later = beside("c1", "eth0", "a");
    let mut first = play.add(later.clone());
    later.invoked_at_ms += 10;
    let mut second = play.add(later);
    for fails in [true, false] {
        let asks = play.asks();
        assert_eq!(asks.len(), 2, "both interfaces are wanted");
        play.grant(asks[1].0, &["10.0.1.1"]);
        if fails {
            play.refuse(asks[0].0, Failure::Unknown { reason: "a test" })
        } else {
            play.grant(asks[0].0, &["10.0.0.1"])
        }
    }
    assert!(told(&mut first).expect("told").is_err());
    assert_eq!(play.settle(), ["bind-all"]);
    assert!(told(&mut second).expect("told").is_ok());
    assert_eq!((bound(&play), play.in_hand()), (2, 0));
}

/// Promise: each interface of a static pod has a claim of its own, and all are bound by one command.
#[test]
fn a_static_pod_keeps_an_address_for_each() {
    let mut play = Play::new();
    annotated(&mut play, "berth.io/static-address", "never");
    let mut waiting = play.add_all(three("c1"));
    let asks = play.asks();
    play.grant(asks[0].0, &["10.0.0.1", "10.0.0.2"]);
    play.grant(asks[1].0, &["10.0.1.1"]);
    assert_eq!(play.settle(), ["bind-all"]);
    let all = told(&mut waiting).expect("told").expect("bound");
    let names = all.iter().map(|one| one.claim.as_ref().expect("static"));
    let names: Vec<String> = names.map(|name| name.identity.to_string()).collect();
    assert_eq!(names, ["c1", "c1@net1", "c1@net2"]);
}

/// Promise: where the cluster network is another's, an interface has what is kept for its pod; beside eth0 it has not.
#[test]
fn a_pods_claim_is_its_first_interfaces() {
    for with_eth0 in [false, true] {
        let mut play = Play::new();
        let request = beside("c1", "net1", "a");
        let (cluster, pod) = (request.key.cluster.clone(), request.pod.clone());
        let create = Command::CreateClaim(CreateClaim {
            name: ClaimName::of_pod(cluster, pod.namespace, pod.name),
            vswitch: VSwitchId(1),
            addresses: vec![ip("10.0.0.50")],
            policy: Policy::Never,
            security_groups: Vec::new(),
        });
        assert!(play.apply(create).result.is_ok());
        if with_eth0 {
            drop(play.add(beside("c1", "eth0", "a")));
            play.settle();
        }
        let mut waiting = play.add(request);
        if with_eth0 {
            play.grant_all(&["10.0.0.1"]);
        }
        play.settle();
        let bound = told(&mut waiting).expect("told").expect("bound");
        let expected = ["10.0.0.50", "10.0.0.1"][usize::from(with_eth0)];
        assert_eq!(address(&bound), ip(expected));
    }
}

/// Promise: a list that makes no sense is refused with the reason, and nothing is kept.
#[test]
fn what_a_pod_cannot_have_is_refused() {
    let mut play = Play::new();
    annotated(&mut play, "berth.io/interfaces", "net@net1, other@net1");
    let mut waiting = play.add(add("c1", "n1"));
    let refused = told(&mut waiting).expect("told").expect_err("twice");
    assert!(
        refused.to_string().contains("net1 is listed twice"),
        "{refused}"
    );

    let twice = vec![add("c1", "n1"), add("c1", "n1")];
    let refused = told(&mut play.add_all(twice))
        .expect("told")
        .expect_err("twice");
    assert!(matches!(refused, Failure::Refused(Refusal::Invalid { .. })));
    assert_eq!((play.given_back().len(), play.in_hand()), (0, 0));
}
