use super::{Pods, lent_sets_of_node, pods_needing_leader};
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::row::{
    AllocationType, ClaimTemplate, LabelOperator, LabelRequirement, LabelSelector, Overflow,
    PodNetworkingSpec, PodSelector, Policy,
};
use std::collections::BTreeSet;

/// worker-1 keeps two sets warm, and its agent has these.
fn lent(addresses: &[&str]) -> World {
    let mut world = World::new();
    world.warm_target(2);
    world.lend(addresses);
    world
}

/// Promise: an agent is told of all that it has, and to return what is more than the node keeps.
#[test]
fn what_is_too_much_is_wanted_back() {
    let world = lent(&["10.0.0.5", "10.0.0.6", "10.0.0.7"]);
    let sets = lent_sets_of_node(&world.ledger, world.nodes[0]);
    let told: Vec<_> = sets
        .iter()
        .map(|set| (set.addresses[0], set.is_wanted_back))
        .collect();
    let expected = [
        (ip("10.0.0.5"), false),
        (ip("10.0.0.6"), false),
        (ip("10.0.0.7"), true),
    ];
    assert_eq!(told, expected);
    assert_eq!(lent_sets_of_node(&world.ledger, world.nodes[1]), []);
}

/// A rule for the pods of namespaces with this name, or with this label.
fn rule(key: &str, allocation: AllocationType, vswitches: Vec<VSwitchId>) -> Command {
    let requirement = LabelRequirement {
        key: name(key, LabelKey::new),
        operator: LabelOperator::In,
        values: vec![name("bank", LabelValue::new)],
    };
    Command::SetPodNetworking(SetPodNetworking {
        name: name("rule", PodNetworkingName::new),
        spec: PodNetworkingSpec {
            selector: PodSelector {
                namespaces: Some(LabelSelector {
                    requirements: vec![requirement],
                }),
                ..PodSelector::default()
            },
            vswitches,
            allocation,
            ..PodNetworkingSpec::default()
        },
    })
}

/// Promise: pods that have a static address or may get one are the leader's: those with a claim, of a workload with a template, and of rules that
/// give some, all of them where the rule looks at labels that a node does not know. A rule that changes nothing for what is lent stops nobody.
#[test]
fn pods_that_may_be_static_are_named() {
    let mut world = lent(&["10.0.0.5"]);
    let own = BTreeSet::from([world.vswitch]);
    let named = |world: &World| {
        let found = pods_needing_leader(&world.ledger, &own);
        let names = found.namespaces.into_iter();
        let names = names.map(|((_, namespace), pods)| match pods {
            Pods::All => namespace,
            Pods::Named(pods) => {
                let pods: Vec<String> = pods.into_iter().collect();
                format!("{namespace}/{}", pods.join(","))
            }
        });
        (names.collect::<Vec<String>>(), found.everywhere)
    };
    assert_eq!(named(&world), (vec![], false));
    let claim = world.claim("10.0.0.9", Policy::Never);
    assert_eq!(named(&world), (vec!["default/web-0".to_owned()], false));
    world.done(Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: false,
    }));
    assert_eq!(named(&world), (vec![], false));
    let by_name = "kubernetes.io/metadata.name";
    world.done(rule(by_name, AllocationType::Fixed(Policy::Never), vec![]));
    assert_eq!(named(&world), (vec!["bank".to_owned()], false));
    world.done(rule("team", AllocationType::Fixed(Policy::Never), vec![]));
    assert_eq!(named(&world), (vec![], true));
    world.done(rule("team", AllocationType::Elastic, vec![world.vswitch]));
    assert_eq!(named(&world), (vec![], false));
}

/// Promise: pods of a workload with a template are known by how their names begin, as Kubernetes makes them; where that is not known, all are meant.
#[test]
fn pods_with_a_template_are_known_by_their_names() {
    let mut world = lent(&["10.0.0.5"]);
    let own = BTreeSet::from([world.vswitch]);
    let long = "w".repeat(70);
    for (address, workload, expected) in [
        ("10.0.0.9", "Deployment/web", Some("web-*".to_owned())),
        (
            "10.0.0.10",
            &format!("Deployment/{long}"),
            Some(format!("{}*", &long[..58])),
        ),
        ("10.0.0.11", "Workflow/web", None),
    ] {
        let row = ClaimTemplate {
            name: ClaimTemplateName {
                cluster: name("one", ClusterName::new),
                namespace: name("shop", Namespace::new),
                name: name("web", TemplateName::new),
            },
            workload: name(workload, WorkloadName::new),
            vswitch: world.vswitch,
            slots: 1,
            overflow: Overflow::Wait,
            policy: Policy::Never,
            security_groups: Vec::new(),
            selector: None,
            ranges: Vec::new(),
        };
        let name = row.name.clone();
        world.done(Command::SetClaimTemplate(SetClaimTemplate {
            template: row,
            addresses: vec![ip(address)],
            adopted: Vec::new(),
        }));
        let found: Vec<Pods> = pods_needing_leader(&world.ledger, &own)
            .namespaces
            .into_values()
            .collect();
        let expected = expected.map_or(Pods::All, |pods| Pods::Named(BTreeSet::from([pods])));
        assert_eq!(found, [expected], "{workload}");
        world.done(Command::DeleteClaimTemplate(DeleteClaimTemplate { name }));
    }
}
