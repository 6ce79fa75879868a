//! The matcher beside a naive one that shares no code with it.

use super::*;
use crate::id::*;
use crate::row::{LabelOperator, PodNetworkingSpec, PodSelector, Policy};
use proptest::option;
use proptest::prelude::*;

const KEYS: [&str; 3] = ["app", "tier", "example.com/team"];
const VALUES: [&str; 3] = ["a", "b", ""];

fn labels(of: &[(&str, &str)]) -> Labels {
    let owned = |(key, value): &(&str, &str)| (key.to_string(), value.to_string());
    of.iter().map(owned).collect()
}

fn selector(text: &str) -> LabelSelector {
    LabelSelector::parse(text).expect(text)
}

fn rule(name: &str, priority: i32, pods: &str) -> PodNetworking {
    PodNetworking {
        id: PodNetworkingId(1),
        name: PodNetworkingName::new(name).expect("a name"),
        spec: PodNetworkingSpec {
            priority,
            selector: PodSelector {
                pods: Some(selector(pods)),
                ..PodSelector::default()
            },
            ..PodNetworkingSpec::default()
        },
    }
}

fn some_labels() -> impl Strategy<Value = Labels> {
    let label = (prop::sample::select(&KEYS), prop::sample::select(&VALUES));
    prop::collection::vec(label, 0..4).prop_map(|some| labels(&some))
}

fn some_selector() -> impl Strategy<Value = LabelSelector> {
    let requirement = (
        prop::sample::select(&KEYS),
        prop::sample::select(&LabelOperator::ALL),
        prop::collection::vec(prop::sample::select(&VALUES), 1..3),
    );
    let requirement = requirement.prop_map(|(key, operator, values)| {
        let values = values.into_iter().filter(|_| operator.has_values());
        LabelRequirement {
            key: LabelKey::new(key).expect("a key"),
            operator,
            values: values
                .map(|value| LabelValue::new(value).expect("a value"))
                .collect(),
        }
    });
    prop::collection::vec(requirement, 0..3).prop_map(LabelSelector::of)
}

fn some_rule() -> impl Strategy<Value = PodNetworking> {
    let selectors = (option::of(some_selector()), option::of(some_selector()));
    let allocation = prop_oneof![
        Just(AllocationType::Elastic),
        Just(AllocationType::Fixed(Policy::Never)),
        Just(AllocationType::ElasticOnly),
    ];
    (-1..2i32, selectors, 0..8u8, allocation).prop_map(
        |(priority, (pods, namespaces), all, allocation)| {
            let mut rule = rule("any", priority, "");
            rule.spec.allocation = allocation;
            rule.spec.selector = match all {
                0 => PodSelector {
                    match_all: true,
                    ..PodSelector::default()
                },
                _ => PodSelector {
                    pods,
                    namespaces,
                    match_all: false,
                },
            };
            rule
        },
    )
}

/// Names in no order.
fn some_rules() -> impl Strategy<Value = Vec<PodNetworking>> {
    prop::collection::vec(some_rule(), 0..6).prop_map(|mut rules| {
        for (place, rule) in rules.iter_mut().enumerate() {
            let name = format!("rule-{}", (place * 5 + 3) % 7);
            rule.name = PodNetworkingName::new(&name).expect("a name");
        }
        rules
    })
}

/// As the Kubernetes documentation says it, label by label.
fn naive_meets(one: &LabelRequirement, labels: &Labels) -> bool {
    let mut found = None;
    for (key, value) in labels {
        if key == one.key.as_str() {
            found = Some(value.clone());
        }
    }
    let values: Vec<String> = one.values.iter().map(ToString::to_string).collect();
    match (one.operator, found) {
        (LabelOperator::In, Some(value)) => values.contains(&value),
        (LabelOperator::In | LabelOperator::Exists, None) => false,
        (LabelOperator::NotIn, Some(value)) => !values.contains(&value),
        (LabelOperator::NotIn | LabelOperator::DoesNotExist, None) => true,
        (LabelOperator::Exists, Some(_)) => true,
        (LabelOperator::DoesNotExist, Some(_)) => false,
    }
}

fn naive_selects(rule: &PodNetworking, pod: &Labels, namespace: &Labels, owner: &str) -> bool {
    if matches!(rule.spec.allocation, AllocationType::Fixed(_)) && owner.starts_with("Deployment") {
        return false;
    }
    if rule.spec.selector.match_all {
        return true;
    }
    let mut is_selected = false;
    for (selector, labels) in [
        (&rule.spec.selector.pods, pod),
        (&rule.spec.selector.namespaces, namespace),
    ] {
        if let Some(selector) = selector {
            is_selected = true;
            for one in &selector.requirements {
                if !naive_meets(one, labels) {
                    return false;
                }
            }
        }
    }
    is_selected
}

proptest! {
    /// Promise: the rule that applies is the one that a naive search finds, in whatever order the rules come, and every other one
    /// has a reason.
    #[test]
    fn applies_as_a_naive_search_says(rules in some_rules(), pod in some_labels(), namespace in some_labels(), deployed in any::<bool>()) {
        let owner = if deployed { "Deployment/web" } else { "StatefulSet/web" };
        let subject = Subject { labels: &pod, namespace: &namespace, owner };
        let mut best: Option<&PodNetworking> = None;
        for rule in &rules {
            let is_better = best.is_none_or(|best| {
                let (one, other) = (rule.spec.priority, best.spec.priority);
                one > other || (one == other && rule.name < best.name)
            });
            if is_better && naive_selects(rule, &pod, &namespace, owner) {
                best = Some(rule);
            }
        }
        let found = resolve(&rules, subject);
        prop_assert_eq!(found.applies, best);
        prop_assert_eq!(found.others.len() + usize::from(best.is_some()), rules.len());
        for (rule, mismatch) in &found.others {
            let is_outranked = matches!(mismatch, Mismatch::Outranked(..));
            prop_assert_eq!(naive_selects(rule, &pod, &namespace, owner), is_outranked, "{} {}", &rule.name, mismatch);
        }
        let backwards = resolve(rules.iter().rev(), subject);
        prop_assert_eq!(backwards.applies, best);
    }

    /// Promise: what is said of a whole namespace is true of each pod in it.
    #[test]
    fn a_whole_namespace_is_each_of_its_pods(rules in some_rules(), pod in some_labels(), namespace in some_labels()) {
        if let Some(rule) = rule_for_whole_namespace(&rules, &namespace) {
            let subject = Subject { labels: &pod, namespace: &namespace, owner: "" };
            prop_assert_eq!(resolve(&rules, subject).applies, Some(rule));
        }
    }

    /// Promise: a selector is read back as it was written.
    #[test]
    fn written_and_read(selector in some_selector()) {
        prop_assert_eq!(LabelSelector::parse(&selector.to_string()), Ok(selector));
    }
}

/// Promise: everything that `kubectl --selector` takes is read, and means what it means there.
#[test]
fn selectors_are_kubectls() {
    let pod = labels(&[("app", "web"), ("tier", "b")]);
    for (text, selects) in [
        ("", true),
        ("app=web", true),
        ("app==web , tier in (a, b)", true),
        ("app!=web", false),
        ("team!=x", true),
        ("tier notin (a,c)", true),
        ("tier notin (a,b),app", false),
        ("app", true),
        ("team", false),
        ("!team,!app", false),
        ("! team", true),
    ] {
        let is_selected = selector(text).mismatch(&pod).is_none();
        assert_eq!(is_selected, selects, "{text}");
    }
    for text in [
        "app=web,",
        ",",
        "app within (a)",
        "in (a)",
        "app in a)",
        "a b",
        "app=ü",
    ] {
        let said = LabelSelector::parse(text).expect_err(text);
        assert!(said.contains("tier in (a,b)"), "{text}: {said}");
    }
}

/// Promise: why a rule does not apply is a sentence that names the label, the owner or the rule that does.
#[test]
fn the_reasons_are_said() {
    let mut fixed = rule("fixed", 9, "app");
    fixed.spec.allocation = AllocationType::Fixed(Policy::Never);
    let mut abroad = rule("abroad", 8, "app");
    abroad.spec.selector.namespaces = Some(selector("team=x"));
    let mut idle = rule("idle", 7, "");
    idle.spec.selector = PodSelector::default();
    let (other, wins, late) = (
        rule("db", 6, "app in (db,queue)"),
        rule("a", 5, "app"),
        rule("b", 5, "!x"),
    );
    let pod = labels(&[("app", "web")]);
    let subject = Subject {
        labels: &pod,
        namespace: &labels(&[]),
        owner: "Deployment/web",
    };
    let rules = [&late, &wins, &other, &idle, &abroad, &fixed];
    let found = resolve(rules, subject);
    assert_eq!(found.applies, Some(&wins));
    let said = found.others.iter();
    let said: Vec<String> = said
        .map(|(rule, why)| format!("{} {why}", rule.name))
        .collect();
    assert_eq!(
        said,
        [
            "fixed assigns fixed addresses, which need stable pod names, but the pods of Deployment/web get new names when they are \
         re-created",
            "abroad selects namespaces with team=x, but the namespace has no label team",
            "idle has no selector, so it matches no pod",
            "db selects pods with app in (db,queue), but the pod has app=web",
            "b also matches, but a takes precedence (priority 5)",
        ]
    );
}
