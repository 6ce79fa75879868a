//! What Kubernetes itself accepts and refuses.

use serde_json::json;

use crate::world::{Api, repeated_releases};

/// Kind, name, spec, and a part of the refusal. The names of the examples make it a change.
const REFUSED: [[&str; 4]; 21] = [
    [
        "VSwitch",
        "a",
        "cidr: 10.0.0.0/8, announce: arp",
        "link or bgp",
    ],
    [
        "VSwitch",
        "a",
        "cloudID: a, announce: link",
        "remove announce",
    ],
    [
        "BGPPeer",
        "a",
        "myASN: 1, peerASN: 2, peerAddress: a, bfdProfile: a",
        "network.bgp.routeTable",
    ],
    [
        "BGPPeer",
        "a",
        "myASN: 1, peerASN: 2, peerAddress: a, localPref: 1",
        "iBGP",
    ],
    [
        "BGPPeer",
        "a",
        "myASN: 1, peerASN: 2, peerAddress: a, password: a, passwordSecret: {name: a}",
        "cannot both be set",
    ],
    ["VSwitch", "a", "zone: a", "set cidr, ipv6Cidr or both"],
    ["VSwitch", "a", "cidr: 10.0.0.0", "such as 10.144.0.0/16"],
    ["VSwitch", "a", "ipv6Cidr: 10.0.0.0/8", "an IPv6 subnet"],
    ["VSwitch", "a", "cidr: 10.0.0.0/8, exlude: []", "exlude"],
    [
        "VSwitch",
        "storage",
        "cidr: 10.5.0.0/24, zone: b",
        "cannot change",
    ],
    [
        "VSwitch",
        "storage",
        "ipv6Cidr: 'fd00::/64'",
        "cannot lose an IP family",
    ],
    [
        "IPClaim",
        "a",
        "vSwitchOptions: [a], pod: a, key: b",
        "key cannot be combined",
    ],
    [
        "IPClaim",
        "db-0",
        "vSwitchOptions: [a], pod: db-1",
        "cannot change",
    ],
    [
        "IPClaimTemplate",
        "web",
        "workload: {name: web}, vSwitch: b, slots: 3",
        "cannot change",
    ],
    [
        "IPClaimTemplate",
        "a",
        "workload: {name: a}, vSwitch: a, slots: 3, releaseAfter: 9m",
        "not allowed without it",
    ],
    [
        "NodePool",
        "a",
        "vSwitchOptions: [a], securityGroupIDs: [a], minIdle: 11, maxIdle: 10",
        "raise maxIdle",
    ],
    [
        "NodePool",
        "a",
        "vSwitchOptions: [a], securityGroupIDs: [a], draining: [b]",
        "draining",
    ],
    [
        "PodNetworking",
        "a",
        "allocationType: {type: Fixed}",
        "requires a releaseStrategy",
    ],
    [
        "PodNetworking",
        "a",
        "allocationType: {type: Fixed, releaseStrategy: TTL}",
        "requires releaseAfter",
    ],
    [
        "PodNetworking",
        "a",
        "selector: {matchAll: true, podSelector: {}}",
        "every pod",
    ],
    [
        "PodNetworking",
        "a",
        "selector: {podSelector: {matchLabels: {'a,b': c}}}",
        "a label key",
    ],
];

/// Promise: each release of Kubernetes takes the chart with every option, upgrades included, and the example objects. It refuses a field that it
/// does not know, and objects that cannot work, with the cause.
#[tokio::test(flavor = "multi_thread")]
async fn kubernetes_accepts_the_chart() {
    for release in repeated_releases() {
        println!("{}", release.display());
        let api = Api::start_with(&release, &[]).await;
        accepts_every_option(&api);
        api.apply_examples();
        for [kind, name, spec, cause] in REFUSED {
            let refusal = api.declare(kind, name, spec).expect_err(spec);
            assert!(refusal.contains(cause), "{refusal}");
        }
    }
}

/// Promise: a new install lets the role `edit` change claims, and an upgrade keeps that, but never adds it. The value decides both ways.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_does_not_widen_edit() {
    let api = Api::start().await;
    let check = |values: &[&str], expected: [bool; 2]| {
        let manifest = api.render(&[], values);
        let has_role = |name| manifest.contains(&format!("\n  name: {name}\n"));
        assert_eq!(
            ["berth-view", "berth-edit"].map(has_role),
            expected,
            "{values:?}"
        );
    };
    check(&[], [true, true]);
    check(&["teamRoles=false"], [false, false]);
    // This fails unless the install has made the role.
    api.kubectl("delete clusterrole berth-edit");
    check(&[], [true, false]);
    check(&["teamRoles=true"], [true, true]);
}

/// Promise: the chart refuses to upgrade a release before 0.9.0, and names the step. Controls: it
/// upgrades 0.9.0, and it installs once the earlier servers are gone, whatever data they have left.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_from_before_0_9_0_is_refused() {
    const SERVERS: &str = "/apis/apps/v1/namespaces/berth/statefulsets/berth";
    let api = Api::start().await;
    let state = async |version: Option<&str>| {
        let annotations = json!({"berth.io/max-cluster-version": version});
        let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
        api.kubernetes.patch(SERVERS, &patch).await;
    };
    state(Some("12")).await;
    api.render(&[], &[]);
    state(None).await;
    let refusal = api.helm(&[]).expect_err("it states no cluster version");
    assert!(refusal.contains("upgrade to 0.9.0 first"), "{refusal}");
    api.kubernetes.delete(SERVERS).await;
    api.kubectl("create configmap --namespace=berth berth-cluster");
    api.render(&[], &[]);
}

fn accepts_every_option(api: &Api) {
    let accepted = |values: &[&str]| api.helm_with(&[], values).expect("Kubernetes accepts it");
    accepted(&[
        "subnets[0].exclude={10.88.0.9-20}",
        "server.config.history_days=90",
        "server.nodeSelector.disk=ssd",
        "network.chained[0].type=portmap",
        "imagePullSecrets[0].name=registry",
        "network.dataPath=v2",
        "network.bgp.routeTable=200",
        "subnets[0].announce=bgp",
        "metrics.enabled=true",
        "networkPolicy.enabled=true",
        "operator.authoritySecrets=company",
        "server.config.cloud=alibaba",
        "cloud.credentialsSecret=alibaba",
    ]);
    let refused = api
        .helm_with(&[], &["agent.resources.limit.memory=1Gi"])
        .expect_err("there is no such field");
    assert!(refused.contains("limit"), "{refused}");
    api.kubectl("delete --namespace=berth statefulset/berth");
    accepted(&["server.storageClass=local-ssd", "replicas=1"]);
}
