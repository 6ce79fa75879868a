//! Pods with bandwidth annotations.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::node::{Running, succeeded};
use serde_json::json;

const INGRESS: &str = "kubernetes.io/ingress-bandwidth";
const EGRESS: &str = "kubernetes.io/egress-bandwidth";

/// Promise: an annotation without effect is a finding that says what to do. A pod that the advised plugin limits has none (control).
#[test]
fn an_annotation_without_effect_is_reported() {
    let world = World::in_vpc(&["--mode shared", "--mode exclusive"]);
    let run = |node: usize, name, annotations| {
        let keys = json!({"runtimeConfig": {"io.kubernetes.cri.pod-annotations": annotations}});
        world.nodes[node].add(Pod::new(name), &keys)
    };
    let chain = |node: usize, pod: &Running| {
        let limits = json!({"ingressRate": 1_000_000, "ingressBurst": 100_000, "egressRate": 1_000_000, "egressBurst": 100_000});
        let keys = json!({"type": "bandwidth", "prevResult": pod.result, "runtimeConfig": {"bandwidth": limits}});
        world.nodes[node].cni(&keys, |network| network.add(&pod.pod))
    };
    let limited = run(0, "limited", json!({INGRESS: "1M", EGRESS: "1M"}));
    succeeded(chain(0, &limited));
    let _others = [
        run(0, "plain", json!({})),
        run(0, "unchained", json!({EGRESS: "1M"})),
        run(0, "old", json!({"k8s.aliyun.com/ingress-bandwidth": "1m"})),
    ];
    let own = run(1, "own", json!({INGRESS: "1M"}));
    assert_ne!(chain(1, &own).exit, 0, "the finding says that it fails");

    let expected = [
        ("unchained", "network.chained"),
        ("old", INGRESS),
        ("own", "bypass the node"),
    ];
    let mut listed = String::new();
    until("each pod has its advice", || {
        listed = format!("{:#}", world.berthctl("finding list"));
        expected.iter().all(|(pod, advice)| {
            listed.lines().any(|line| {
                line.contains(&format!("shop/{pod} is annotated")) && line.contains(advice)
            })
        })
    });
    assert!(
        !listed.contains("shop/limited") && !listed.contains("shop/plain"),
        "{listed}"
    );
}
