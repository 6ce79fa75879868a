//! Which vSwitch and which kind of address a pod gets by the PodNetworking that applies to it.

use super::world::{Play, told};
use crate::eni_manager::choice::FACTS_LAG_MS;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::*;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_facts::Session;
use berthd_replica::failure::Failure;
use berthd_replica::samples::*;

/// vSwitches a and b of [`Play::new`].
const A: VSwitchId = VSwitchId(1);
const B: VSwitchId = VSwitchId(2);

fn selects(pods: &str) -> PodSelector {
    PodSelector {
        pods: Some(LabelSelector::parse(pods).expect(pods)),
        ..PodSelector::default()
    }
}

/// For pods with app=db: from b, and for ten minutes.
fn db() -> PodNetworkingSpec {
    PodNetworkingSpec {
        selector: selects("app=db"),
        vswitches: vec![B],
        allocation: AllocationType::Fixed(Policy::Ttl { ttl_ms: 600_000 }),
        ..PodNetworkingSpec::default()
    }
}

fn set(play: &mut Play, name: &str, spec: PodNetworkingSpec) {
    let name = PodNetworkingName::new(name).expect("a name");
    let answer = play.apply(Command::SetPodNetworking(SetPodNetworking { name, spec }));
    assert!(answer.result.is_ok(), "{answer:?}");
}

/// Name, app, annotations.
type Pod<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

/// With these rules, and the facts of these pods.
fn playing(rules: &[(&str, PodNetworkingSpec)], pods: &[Pod<'_>]) -> (Play, Session) {
    let mut play = Play::new();
    for (name, spec) in rules {
        set(&mut play, name, spec.clone());
    }
    let mut session = play.begin_facts();
    let owned = |(key, value): &(&str, &str)| (key.to_string(), value.to_string());
    for (name, app, annotations) in pods {
        let fact = v1::PodFact {
            namespace: "web".into(),
            name: name.to_string(),
            // Sandboxes have uids of their own in these tests.
            uid: String::new(),
            labels: [("app".to_owned(), app.to_string())].into(),
            annotations: annotations.iter().map(owned).collect(),
            owner: "StatefulSet/db".into(),
            ..v1::PodFact::default()
        };
        play.say(&mut session, Report::Pod(fact));
    }
    play.say(&mut session, Report::Synced(v1::FactsSynced {}));
    (play, session)
}

/// Why a pod gets nothing. Nobody was asked for anything, and nothing was proposed.
fn refused(play: &mut Play, pod: &str) -> String {
    let mut waiting = play.add(add_pod(&format!("of-{pod}"), "n1", pod));
    assert!(play.asks().is_empty() && play.proposed().is_empty());
    let failure = told(&mut waiting).expect("at once").expect_err("refused");
    assert!(matches!(failure, Failure::Refused(_)), "{failure:?}");
    failure.to_string()
}

/// Promise: the rule says from where, and that the address is static; the pod's annotation counts before it, and a CNI argument before both.
#[test]
fn a_rule_decides_what_nobody_else_does() {
    let own = [
        ("berth.io/vswitch", "a"),
        ("berth.io/static-address", "never"),
    ];
    let pods = [
        ("db-0", "db", &[] as &[_]),
        ("db-1", "db", &own),
        ("web-0", "web", &[]),
    ];
    let (mut play, _session) = playing(&[("db", db())], &pods);
    let ttl = Policy::Ttl { ttl_ms: 600_000 };
    for (pod, asked, vswitch, policy) in [
        ("db-0", None, B, Some(ttl)),
        ("db-1", None, A, Some(Policy::Never)),
        ("db-1", Some("b"), B, Some(Policy::Never)),
        ("web-0", None, A, None),
    ] {
        let mut request = add_pod("c1", "n1", pod);
        request.vswitch = asked.map(|name| VSwitchName::new(name).expect("a name"));
        let waiting = play.add(request);
        let asks = play.asks();
        assert_eq!(asks[0].1, vswitch, "{pod}");
        let address = if vswitch == A { "10.0.0.7" } else { "10.0.1.7" };
        play.grant(asks[0].0, &[address]);
        let proposed = play.proposed();
        let Command::Bind(bind) = &proposed[0].0.command else {
            panic!("{proposed:?}");
        };
        let made = match &bind.claim {
            BindClaim::New { policy, .. } => Some(*policy),
            _ => None,
        };
        assert_eq!(made, policy, "{pod}");
        // Not applied: the next one begins as this one did.
        let failure = Failure::Unavailable {
            reason: "a test".into(),
        };
        let tag = proposed[0].1.clone();
        play.fail_one(tag, failure);
        drop(waiting);
    }
}

/// Promise: whose rule has no vSwitch in the node's zone is refused at once, with the zones that would do; so is the pod of a claim from
/// another zone.
#[test]
fn a_zone_pins() {
    let may_leave: &[_] = &[("berth.io/other-zone", "new-address")];
    let misspelt: &[_] = &[("berth.io/other-zone", "new")];
    let pods = [
        ("db-0", "db", &[] as &[_]),
        ("db-1", "web", &[]),
        ("db-2", "web", may_leave),
        ("db-3", "web", misspelt),
    ];
    let (mut play, _session) = playing(&[], &pods);
    let zone = |name: &str| Zone::new(name).expect("a name");
    for (name, cidr, of) in [
        ("h", "10.0.2.0/24", "zone-h"),
        ("i", "10.0.3.0/24", "zone-i"),
    ] {
        let mut create = create_vswitch(name, cidr, 1_000).command;
        if let Command::CreateVSwitch(create) = &mut create {
            create.zone = zone(of);
        }
        assert!(play.apply(create).result.is_ok());
    }
    let mut register = register_node("n1", 0).command;
    if let Command::RegisterNode(register) = &mut register {
        register.zone = zone("zone-j");
    }
    assert!(play.apply(register).result.is_ok());
    let ids: Vec<VSwitchId> = play.ledger.vswitches().map(|row| row.id).collect();
    let spec = PodNetworkingSpec {
        vswitches: ids[2..].to_vec(),
        ..db()
    };
    set(&mut play, "db", spec);
    let said = refused(&mut play, "db-0");
    let expected = "has no vSwitch in zone zone-j, where node n1 is; schedule the pod in zone zone-h or zone-i";
    assert!(said.contains(expected), "{said}");

    for (place, pod) in ["db-1", "db-2", "db-3"].into_iter().enumerate() {
        let claim = CreateClaim {
            name: ClaimName {
                cluster: ClusterName::new("one").expect("a name"),
                namespace: Namespace::new("web").expect("a name"),
                identity: ClaimIdentity::Pod(PodName::new(pod).expect("a name")),
            },
            vswitch: ids[3],
            addresses: vec![ip(&format!("10.0.3.{}", 9 + place))],
            policy: Policy::Never,
            security_groups: Vec::new(),
        };
        assert!(play.apply(Command::CreateClaim(claim)).result.is_ok());
    }
    let pinned = "is in zone zone-i, but node n1 is in zone zone-j";
    // Where there is no vSwitch for another address the pod may not leave either.
    for pod in ["db-1", "db-2"] {
        let said = refused(&mut play, pod);
        assert!(said.contains(pinned), "{said}");
    }
    let said = refused(&mut play, "db-3");
    assert!(said.contains("must be wait or new-address"), "{said}");
}

/// Promise: what a rule forbids, or wants of ENIs that the node does not have, is refused before anything is made.
#[test]
fn what_cannot_be_is_refused_first() {
    let of = |app: &str, change: &dyn Fn(&mut PodNetworkingSpec)| {
        let mut spec = PodNetworkingSpec {
            selector: selects(&format!("app={app}")),
            ..PodNetworkingSpec::default()
        };
        change(&mut spec);
        spec
    };
    let groups = vec![SecurityGroup::new("sg-1").expect("a name")];
    let rules = [
        (
            "plain",
            of("plain", &|spec| {
                spec.allocation = AllocationType::ElasticOnly
            }),
        ),
        ("own", of("own", &|spec| spec.eni_type = EniType::Eni)),
        (
            "grouped",
            of("grouped", &|spec| spec.security_groups = groups.clone()),
        ),
    ];
    let asks = [("berth.io/static-address", "never")];
    let pods = [
        ("a", "plain", &asks as &[_]),
        ("b", "own", &[]),
        ("c", "grouped", &[]),
    ];
    let (mut play, _session) = playing(&rules, &pods);
    for (pod, expected) in [
        ("a", "PodNetworking plain does not allow"),
        ("b", "requires ENI type eni, but node n1 is in no pool"),
        (
            "c",
            "requires security groups sg-1, but node n1 is in no pool",
        ),
    ] {
        let said = refused(&mut play, pod);
        assert!(said.contains(expected), "{said}");
    }
}

/// Promise: of several vSwitches the rule's choice is tried first: the order given, or the one with most free; any, but one pod's stays.
#[test]
fn a_choice_is_kept() {
    let chosen = |choice, pod: &str| {
        let spec = PodNetworkingSpec {
            vswitches: vec![B, A],
            choice,
            ..db()
        };
        let (mut play, _session) = playing(&[("db", spec)], &[(pod, "db", &[])]);
        play.free = [(A, 9), (B, 8)].into();
        drop(play.add(add_pod("c1", "n1", pod)));
        play.asks()[0].1
    };
    assert_eq!(chosen(VSwitchChoice::Ordered, "db-0"), B);
    assert_eq!(chosen(VSwitchChoice::MostFree, "db-0"), A);
    let of_pods = || (0..20).map(|n| chosen(VSwitchChoice::Random, &format!("db-{n}")));
    let first: Vec<VSwitchId> = of_pods().collect();
    assert!(first.contains(&A) && first.contains(&B));
    assert!(of_pods().eq(first));
}

/// Promise: a pod that is heard of before its namespace waits for it, if a rule asks for namespaces, but not for long.
#[test]
fn a_namespace_is_waited_for() {
    let spec = PodNetworkingSpec {
        selector: PodSelector {
            namespaces: Some(LabelSelector::parse("team=x").expect("one")),
            ..PodSelector::default()
        },
        ..db()
    };
    let pods = [("db-0", "db", &[] as &[_]), ("db-1", "db", &[])];
    let (mut play, mut session) = playing(&[("db", spec)], &pods);
    drop(play.add(add_pod("c0", "n1", "db-0")));
    assert!(play.asks().is_empty());
    play.clock.advance(FACTS_LAG_MS);
    play.wake();
    assert_eq!(
        play.asks()[0].1,
        A,
        "it has no such label, as far as is known"
    );

    drop(play.add(add_pod("c1", "n1", "db-1")));
    assert!(play.asks().is_empty());
    let namespace = v1::NamespaceFact {
        name: "web".into(),
        labels: [("team".to_owned(), "x".to_owned())].into(),
        ..v1::NamespaceFact::default()
    };
    play.say(&mut session, Report::Namespace(namespace));
    play.wake();
    assert_eq!(play.asks()[0].1, B);
}
