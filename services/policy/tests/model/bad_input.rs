//! Policies that are broken, huge or restless, and the cases that a random run does not reach.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use berth_policy::{
    Binding, Connection, Direction, ENTRIES_MAX, Endpoint, NodeState, Owner, Pod, Policy, Rules,
    WatcherId, policies_over_limit,
};
use berth_proto::v1::*;
use prost::Message;

use crate::rig::{Rig, allows};

fn address(number: u32) -> IpAddr {
    Ipv4Addr::from(0x0a00_0000 + number).into()
}

fn pod(number: u32, node: &str) -> Pod {
    Pod {
        namespace: "shop".into(),
        name: number.to_string(),
        node: node.into(),
        labels: Arc::new([("app".to_owned(), "web".to_owned())].into_iter().collect()),
        ..Pod::default()
    }
}

fn start(rig: &mut Rig, number: u32, node: &str) {
    rig.model.set_pod(pod(number, node));
    let binding = Binding {
        namespace: "shop".into(),
        name: number.to_string(),
        node: node.into(),
        ..Binding::default()
    };
    rig.model.bind(address(number), binding);
}

/// Of all pods in "shop".
fn ingress(peers: Vec<PolicyPeer>, ports: Vec<PolicyPort>) -> NetworkPolicyFact {
    NetworkPolicyFact {
        namespace: "shop".into(),
        name: "policy".into(),
        ingress: Some(PolicyRules {
            rules: vec![PolicyRule { peers, ports }],
        }),
        ..Default::default()
    }
}

fn selector(operator: &str, values: &[&str]) -> Option<PolicySelector> {
    let requirement = PolicyRequirement {
        key: "app".into(),
        operator: operator.into(),
        values: values.iter().map(ToString::to_string).collect(),
    };
    Some(PolicySelector {
        requirements: vec![requirement],
    })
}

fn pods(pods: Option<PolicySelector>) -> PolicyPeer {
    PolicyPeer {
        pods,
        ..Default::default()
    }
}

fn everybody() -> Vec<PolicyPeer> {
    vec![pods(Some(PolicySelector::default()))]
}

fn block(cidr: &str, except: &[&str]) -> PolicyPeer {
    PolicyPeer {
        cidr: cidr.into(),
        except: except.iter().map(ToString::to_string).collect(),
        ..Default::default()
    }
}

fn tcp(number: u32, end: u32, name: &str) -> PolicyPort {
    PolicyPort {
        protocol: IpProtocol::Tcp.into(),
        number,
        end,
        name: name.into(),
    }
}

/// Pod 0 on the watching node, and pod 1 elsewhere.
fn two_pods(fact: &NetworkPolicyFact) -> (Rig, WatcherId) {
    let mut rig = Rig::default();
    start(&mut rig, 0, "here");
    start(&mut rig, 1, "there");
    rig.model.set_policy(Policy::new(fact));
    let id = rig.watch("here");
    rig.settle();
    (rig, id)
}

fn admits((rig, id): &(Rig, WatcherId), peer: u32, port: u16) -> bool {
    let key = ("shop".into(), "0".into());
    allows(
        &rig.nodes[id].1,
        &key,
        Direction::Ingress,
        address(peer),
        (IpProtocol::Tcp, port),
    )
}

fn rules((rig, id): &(Rig, WatcherId)) -> Option<Rules> {
    rig.nodes[id]
        .1
        .pods
        .values()
        .next()
        .expect("a pod")
        .ingress
        .clone()
}

/// Promise: a part that cannot be understood allows nothing, still isolates the pod, and is named on the policy.
#[test]
fn what_is_not_understood_fails_closed() {
    let peer = |peer| ingress(vec![peer], vec![]);
    let port = |port| ingress(vec![], vec![port]);
    let broken = [
        (
            peer(PolicyPeer::default()),
            "either selectors or an ipBlock",
        ),
        (
            peer(PolicyPeer {
                pods: selector("Exists", &[]),
                ..block("10.0.0.0/8", &[])
            }),
            "either selectors",
        ),
        (peer(pods(selector("Gt", &["1"]))), "\"Gt\""),
        (peer(pods(selector("NotIn", &[]))), "needs values"),
        (peer(pods(selector("Exists", &["web"]))), "takes no values"),
        (peer(block("10.0.0.0/33", &[])), "not a CIDR"),
        (peer(block("10.0.0.0/8", &["10.9.0.0"])), "not a CIDR"),
        (
            peer(block("10.0.0.0/8", &["::ffff:10.0.0.1/128"])),
            "family",
        ),
        (
            port(PolicyPort {
                protocol: 0,
                ..tcp(80, 0, "")
            }),
            "protocol",
        ),
        (port(tcp(65_536 + 80, 0, "")), "above 65535"),
        (port(tcp(80, 79, "")), "endPort 79"),
        (port(tcp(0, 90, "")), "endPort 90"),
        (port(tcp(80, 0, "http")), "both a name and a number"),
        (
            NetworkPolicyFact {
                pods: selector("Gt", &["1"]),
                ..ingress(vec![], vec![])
            },
            "podSelector",
        ),
    ];
    for (fact, problem) in broken {
        assert_eq!(rules(&two_pods(&fact)), Some(Rules::default()), "{problem}");
        let problems = Policy::new(&fact).problems;
        assert!(problems.concat().contains(problem), "{problems:?}");
    }
    let partly = two_pods(&ingress(
        vec![block("junk", &[]), block("10.0.0.1/32", &[])],
        vec![],
    ));
    assert!(admits(&partly, 1, 80) && !admits(&partly, 2, 80));
}

/// Promise: a port name that no pod has opens no port, in either direction, until a pod has it.
#[test]
fn an_unknown_port_name_opens_nothing() {
    let mut fact = ingress(vec![], vec![tcp(0, 0, "http")]);
    fact.egress = fact.ingress.clone();
    let mut both = two_pods(&fact);
    let reaches = |(rig, id): &(Rig, WatcherId)| {
        allows(
            &rig.nodes[id].1,
            &("shop".into(), "0".into()),
            Direction::Egress,
            address(1),
            (IpProtocol::Tcp, 81),
        )
    };
    assert!(!admits(&both, 1, 80) && !reaches(&both));
    for (number, node) in [(0, "here"), (1, "there")] {
        let ports = vec![NamedPort {
            name: "http".into(),
            protocol: IpProtocol::Tcp.into(),
            number: 80 + number,
        }];
        both.0.model.set_pod(Pod {
            ports,
            ..pod(number, node)
        });
    }
    both.0.settle();
    assert!(admits(&both, 1, 80) && !admits(&both, 1, 81) && reaches(&both));
}

/// Promise: overlapping blocks add up, an exception holds only for its own block, and repeated peers and ports become one rule.
#[test]
fn overlaps_add_up_and_repeats_merge() {
    let wide = block("10.0.0.0/24", &["10.0.0.0/28", "10.0.0.4/30"]);
    let peers = vec![wide.clone(), block("10.0.0.4/31", &[]), wide];
    let both = two_pods(&ingress(
        peers,
        vec![tcp(80, 85, ""), tcp(82, 0, ""), tcp(86, 0, "")],
    ));
    assert_eq!(
        [3, 4, 6, 16, 256].map(|peer| admits(&both, peer, 86)),
        [false, true, false, true, false]
    );
    let rules = rules(&both).expect("selected");
    assert_eq!(
        rules
            .iter()
            .map(|rule| rule.ports.len())
            .collect::<Vec<_>>(),
        [1]
    );
}

/// Promise: a namespace whose labels are unknown matches no `NotIn`, and a sandbox without a uid counts only on its pod's node.
#[test]
fn the_unknown_gets_no_right() {
    let peer = PolicyPeer {
        namespaces: selector("NotIn", &["evil"]),
        ..Default::default()
    };
    let mut both = two_pods(&ingress(vec![peer], vec![]));
    assert!(!admits(&both, 1, 80));
    both.0.model.set_namespace("shop", Some(Default::default()));
    both.0.settle();
    assert!(admits(&both, 1, 80));
    both.0.model.set_pod(pod(1, "elsewhere"));
    both.0.settle();
    assert!(!admits(&both, 1, 80));
}

/// Promise: a thousand edits between two looks are one update, leave no set behind, and reach a starting pod at once.
#[test]
fn edits_coalesce() {
    let mut both = two_pods(&ingress(everybody(), vec![]));
    for number in 1..=1_000 {
        let peer = pods(selector("In", &["web", &number.to_string()]));
        both.0
            .model
            .set_policy(Policy::new(&ingress(vec![peer], vec![tcp(number, 0, "")])));
    }
    assert!(both.0.model.take_urgent().is_empty());
    assert_eq!(both.0.pull(both.1).len(), 1);
    assert!(admits(&both, 1, 1_000) && !admits(&both, 1, 999));
    assert_eq!((both.0.settle(), both.0.model.sets_len()), (vec![], 1));
}

/// Promise: 5,000 nodes share one set of 100,000 pods in small messages. A new pod costs each four bytes of members, and a node that
/// lags far behind gets the set again.
#[test]
fn a_huge_set_is_shared() {
    let mut both = two_pods(&ingress(everybody(), vec![]));
    // The short run's 25,000 addresses still exceed both the change log and one message.
    let nodes: u32 = berth_testkit_core::repetitions(1_250, 5_000);
    let count = 20 * nodes;
    (2..count).for_each(|number| start(&mut both.0, number, &format!("n{}", number % nodes)));
    let again = both.0.settle();
    assert!(again[0].sets[0].reset && again.iter().all(|update| update.encoded_len() < 80_000));
    assert!(admits(&both, count - 1, 80) && !admits(&both, count, 80));
    let model = &mut both.0.model;
    let ids = (0..u64::from(nodes)).map(|number| (WatcherId(100 + number), format!("n{number}")));
    for (id, node) in ids.clone() {
        model.watch(id, &node);
        let bytes = model.updates(id, 1)[0].sets[0].added_ipv4.as_ptr();
        assert_eq!(bytes, again[0].sets[0].added_ipv4.as_ptr());
    }
    both.0.take_woken();
    start(&mut both.0, count, "there");
    let woken = both.0.take_woken();
    assert_eq!(
        (woken.len(), both.0.model.sets_len()),
        (nodes as usize + 1, 1)
    );
    for id in woken {
        let updates = both.0.model.updates(id, 2);
        assert!(
            updates.len() == 1
                && updates[0].sets[0].added_ipv4.len() == 4
                && updates[0].encoded_len() < 32
        );
    }
    ids.for_each(|(id, _)| both.0.model.unwatch(id));
    both.0.unwatch(both.1);
    assert_eq!(both.0.model.sets_len(), 0);
}

/// Promise: rules beyond a pod's limit allow nothing, and are named.
#[test]
fn too_many_rules_fail_closed() {
    let hosts = |from: usize, count: usize| {
        (from..from + count).map(|host| block(&format!("{}/32", address(host as u32)), &[]))
    };
    let fact = |name: &str, from, count| NetworkPolicyFact {
        name: name.into(),
        ..ingress(hosts(from, count).collect(), vec![])
    };
    // The rule's ports count once.
    let fitting = ENTRIES_MAX - 1;
    let (first, second) = (
        fact("a", 0, fitting + 1),
        Policy::new(&fact("b", 50_000, 1)),
    );
    let mut both = two_pods(&first);
    both.0.model.set_policy(second.clone());
    both.0.settle();
    assert_eq!(
        [fitting - 1, fitting, 50_000].map(|peer| admits(&both, peer as u32, 80)),
        [true, false, false]
    );
    let policies = [second, Policy::new(&first)];
    assert!(policies[1].problems[0].contains("more than 20000"));
    assert_eq!(
        policies_over_limit(&policies, &pod(0, "here"), Direction::Ingress),
        [&policies[0]]
    );
}

/// Promise: a long policy is sent and kept once, also for pods whose other policies differ.
/// Control: the first update does contain the long policy.
#[test]
fn a_policys_rules_are_sent_and_kept_once() {
    let hosts = (100..1_100).map(|host| block(&format!("{}/32", address(host)), &[]));
    let mut rig = Rig::default();
    let long = ingress(hosts.collect(), vec![]);
    rig.model.set_policy(Policy::new(&long));
    let add_pod = |rig: &mut Rig, number: u32| {
        let mut pod = pod(number, "here");
        let own = format!("own-{number}");
        pod.labels = Arc::new([(own.clone(), String::new())].into_iter().collect());
        let mut short = ingress(vec![block(&format!("{}/32", address(number)), &[])], vec![]);
        short.pods = Some(PolicySelector {
            requirements: vec![PolicyRequirement {
                key: own.clone(),
                operator: "Exists".into(),
                values: Vec::new(),
            }],
        });
        short.name = own;
        rig.model.set_policy(Policy::new(&short));
        rig.model.set_pod(pod);
    };
    (0..20).for_each(|number| add_pod(&mut rig, number));
    let new = rig.watch("here");
    let once: usize = rig.pull(new).iter().map(Message::encoded_len).sum();
    let first_pod = rig.nodes[&new].1.pods.values().next().expect("a pod");
    let pod_rules = first_pod.groups().flat_map(|group| &group.rules);
    let copy_bytes: usize = pod_rules.map(Message::encoded_len).sum();
    assert!((copy_bytes..3 * copy_bytes).contains(&once), "{once}");
    add_pod(&mut rig, 20);
    let another: usize = rig.pull(new).iter().map(Message::encoded_len).sum();
    assert!(another < 1_000, "{another}");

    let mut restored = NodeState::default();
    restored.apply(&rig.nodes[&new].1.snapshot());
    for state in [&rig.nodes[&new].1, &restored] {
        let groups = state.pods.values().flat_map(|pod| pod.groups());
        let copies = std::collections::BTreeSet::from_iter(groups.map(Arc::as_ptr));
        assert_eq!(copies.len(), 1 + 21);
        for rules in state.pods.values().flat_map(|pod| &pod.ingress) {
            assert!(state.allows(rules, address(1_099), 6, 80));
            assert!(!state.allows(rules, address(1_100), 6, 80));
        }
    }
}

/// Promise: a bind gives its node an update even if no rule changes, and an exempt node gets its pods without rules or sets.
#[test]
fn revisions_and_exemptions_reach_the_node() {
    let mut both = two_pods(&ingress(everybody(), vec![]));
    both.0.model.announce_revision("there");
    assert_eq!(both.0.settle(), []);
    both.0.model.announce_revision("here");
    assert_eq!(both.0.settle().len(), 1);
    both.0.model.set_exempt(both.1, true);
    assert!(
        both.0.settle()[0]
            .settings
            .as_ref()
            .is_some_and(|settings| settings.exempt)
    );
    assert_eq!((rules(&both), both.0.model.sets_len()), (None, 0));
    both.0.model.set_exempt(both.1, false);
    both.0.settle();
    assert!(admits(&both, 1, 80) && !admits(&both, 2, 80));
}

/// Promise: a trace names the rule or what is missing. A node reaches its own pods, but they do not reach it.
#[test]
fn a_trace_says_why() {
    let mut fact = ingress(everybody(), vec![tcp(80, 0, "")]);
    fact.egress = Some(PolicyRules::default());
    let policies = [Policy::new(&fact)];
    let end = |number, owner| Endpoint {
        address: Some(address(number)),
        owner,
    };
    let [own, other] = [0, 1].map(|number| end(number, Owner::Pod(pod(number, "here"), None)));
    let [node, far] = ["here", "there"].map(|name| end(9, Owner::Node(name.into())));
    let deleted = end(
        2,
        Owner::UnknownPod {
            namespace: "shop".into(),
            name: "2".into(),
        },
    );
    let (ingress, egress) = (Direction::Ingress, Direction::Egress);
    let cases = [
        (
            &other,
            &own,
            80,
            ingress,
            true,
            "shop/policy allows TCP/80 from shop/1 (10.0.0.1) by its ingress rule 1.",
        ),
        (
            &other,
            &own,
            81,
            ingress,
            false,
            "rule 1 of shop/policy matches shop/1 (10.0.0.1), but not TCP/81",
        ),
        (
            &own,
            &other,
            80,
            egress,
            false,
            "add one for TCP/80 to pods with labels app=web in namespace shop",
        ),
        (&own, &own, 81, egress, true, "itself"),
        (&node, &own, 81, ingress, true, "its own pods"),
        (&far, &own, 80, ingress, false, "an ipBlock"),
        (&own, &node, 80, egress, false, "an ipBlock"),
        (&deleted, &own, 80, ingress, false, "No ingress rule"),
        (&own, &deleted, 80, ingress, false, "not known yet"),
    ];
    for (from, to, port, direction, allowed, reason) in cases {
        let step = Connection {
            from,
            to,
            protocol: IpProtocol::Tcp,
            port,
        }
        .trace(&policies, direction);
        assert!(
            step.allowed == allowed && step.reason.contains(reason),
            "{step:?}"
        );
    }
}
