//! Promise: `network.beside` reaches the operator and the agents, and values that would harm the other network are refused.

use super::rendered;

fn beside(more: &str) -> Result<String, String> {
    rendered(&[
        "subnets[0].cidr=10.144.0.0/16,subnets[0].ipv6Cidr=fd00:144::/64",
        "network.beside.cidrs=10.244.0.0/16 FD00:244::/56",
        more,
    ])
}

/// Promise: a new choice of pods changes one line of a ConfigMap, so it restarts nothing.
#[test]
fn a_choice_of_pods_restarts_nothing() {
    let before = beside("network.beside.serve=None").expect("it renders");
    let after = beside("network.beside.namespaces=Shop db").expect("it renders");
    let lines = before.lines().zip(after.lines());
    let changed = Vec::from_iter(lines.filter(|(old, new)| old != new));
    assert_eq!(changed.len(), 1, "{changed:?}");
    assert!(changed[0].1.contains(r#""namespaces":["shop","db"]"#));
    assert!(after.contains(r#"value: "10.244.0.0/16,fd00:244::/56""#));
}

/// Promise: the end of the setting reaches the operator and the agents.
#[test]
fn the_setting_can_be_ended() {
    beside("network.chained[0].type=bandwidth").expect("it renders");
    let ended = beside("network.beside.cidrs=none,network.beside.serve=all").expect("it renders");
    assert!(ended.contains("beside.json: |\n    null\n"));
    assert!(!ended.contains("BESIDE_CIDRS"));
}

/// Promise: a value that would do nothing or harm is refused by its cause.
#[test]
fn harmful_values_are_refused() {
    for (values, cause) in [
        (
            "network.beside.cidrs=,network.beside.serve=none",
            "is empty",
        ),
        ("network.beside.cidrs=none", "serve=all"),
        ("network.beside.cidrs=10.256.0.0/16", "no CIDR"),
        ("network.beside.cidrs=10.128.0.1/9", "overlaps"),
        ("network.beside.cidrs=fd00:144::a:0/112", "overlaps"),
        ("network.beside.namespaces=team-*", "whole names"),
        ("network.mode=bridge", "overlay or direct"),
        ("network.chained[0].type=tuning", "network.chained"),
    ] {
        let refusal = beside(values).expect_err(values);
        assert!(refusal.contains(cause), "{refusal}");
    }
}
