//! Plans from Terway's objects.

use serde_json::{Value, json};

use super::node::Plan;
use super::survey::Survey;
use crate::report::terway::Kind;

fn survey() -> Survey {
    let daemon = json!({
        "vswitches": {"zone-a": ["vsw-a"]}, "security_group": "sg-b", "security_groups": ["sg-a"], "max_pool_size": 5,
        "access_secret": "hush", "enable_erdma": true, "typo": 1,
    });
    let data =
        json!({"eni_conf": format!("\u{feff}{daemon}\r\n"), "disable_network_policy": "true"});
    let own = json!({"eni_conf": r#"{"security_group": null, "enable_eni_trunking": true}"#});
    let pod = |name: &str, ip: &str| json!({"metadata": {"namespace": "shop", "name": name}, "spec": {"nodeName": "n1"}, "status": {"podIPs": [{"ip": ip}]}});
    let fixed = json!({"type": "Fixed", "releaseStrategy": "TTL", "releaseAfter": "10m0s"});
    Survey {
        config_maps: vec![
            json!({"metadata": {"name": "eni-config"}, "data": data}),
            json!({"metadata": {"name": "db"}, "data": own}),
        ],
        pods: vec![pod("web", "10.0.0.5"), pod("db-0", "10.0.1.5")],
        pod_enis: vec![json!({
            "metadata": {"namespace": "shop", "name": "db-0"}, "status": {"phase": "Bind", "instanceID": "i-1"},
            "spec": {"allocations": [{"ipv4": "10.0.1.5", "eni": {"id": "eni-1", "vSwitchID": "vsw-b"}, "allocationType": fixed}]},
        })],
        ..Survey::default()
    }
}

fn plan(survey: &Survey, labels: Value) -> Plan {
    Plan::for_node(
        survey,
        &json!({"metadata": {"name": "n1", "labels": labels}, "spec": {"providerID": "cn-hangzhou.i-1"}}),
    )
}

fn messages(plan: &Plan, kind: Kind) -> String {
    let found = plan
        .findings_with(&Default::default())
        .into_iter()
        .filter(|one| one.kind == kind);
    Vec::from_iter(found.map(|one| one.message)).join("\n")
}

/// Promise: each key of eni-config shapes the pool or is listed, without its value. A node's own ConfigMap gives another pool.
#[test]
fn every_setting_is_used_or_listed() {
    let usual = plan(&survey(), json!({}));
    let listed = messages(&usual, Kind::Setting);
    assert!(
        ["access_secret", "enable_erdma", "typo"]
            .iter()
            .all(|key| listed.contains(key)),
        "{listed}"
    );
    assert!(
        !listed.contains("hush") && !listed.contains("max_pool_size"),
        "{listed}"
    );
    let pools = [usual, plan(&survey(), json!({"terway-config": "db"}))]
        .map(|plan| plan.pool.expect("planned"));
    let shown = pools.map(|pool| {
        json!([
            pool.name,
            pool.spec["mode"],
            pool.spec["securityGroupIDs"],
            pool.spec["maxIdle"]
        ])
    });
    assert_eq!(
        shown,
        [
            json!(["terway", "Shared", ["sg-a", "sg-b"], 5]),
            json!(["terway-db", "Trunk", ["sg-a"], 5])
        ]
    );
}

/// Promise: a PodENI's address becomes a claim, and only its pod needs a restart. Terway's running controller and its policy engine are
/// conflicts; without them there is none (the control).
#[test]
fn what_terway_still_manages_is_a_conflict() {
    let mut survey = survey();
    let free = plan(&survey, json!({}));
    assert_eq!(free.request.fixed[0].policy, "ttl=600s");
    assert_eq!(free.request.planned_vswitches, ["vsw-a", "vsw-b"]);
    let restarts = messages(&free, Kind::Restart);
    assert!(
        restarts.contains("shop/db-0") && !restarts.contains("shop/web"),
        "{restarts}"
    );
    assert!(free.pod_eni_conflicts.is_empty() && messages(&free, Kind::Conflict).is_empty());

    survey
        .pods
        .push(json!({"metadata": {"labels": {"k8s-app": "terway-controlplane"}}}));
    survey.config_maps[0]["data"]["disable_network_policy"] = "false".into();
    let blocked = plan(&survey, json!({}));
    assert!(blocked.pod_eni_conflicts[0].contains("--replicas 0"));
    assert!(messages(&blocked, Kind::Conflict).contains("disable_network_policy"));
}

/// Promise: a rule keeps its selector, vSwitches and groups. What needs a Helm value or a rule is listed with its values, and a bandwidth
/// limit only while it would have no effect.
#[test]
fn rules_are_carried_over_and_the_rest_is_listed() {
    let mut survey = survey();
    let selector = json!({"matchLabels": {"app": "db"}, "matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["a", "b"]}]});
    let spec = json!({"selector": {"podSelector": selector}, "vSwitchOptions": ["vsw-b"], "securityGroupIDs": ["sg-db"]});
    survey.pod_networkings = vec![json!({"metadata": {"name": "db"}, "spec": spec})];
    survey.config_maps[0]["data"]["10-terway.conf"] =
        r#"{"host_stack_cidrs": ["10.9.0.0/16"], "resource_group_id": "rg-1"}"#.into();
    survey.pods[0]["metadata"]["annotations"] = json!({
        "kubernetes.io/egress-bandwidth": "10M",
        "k8s.aliyun.com/pod-networks": r#"{"podNetworks": [{"interface": "eth0", "securityGroupIDs": ["sg-web"]}]}"#,
    });
    let planned = plan(&survey, json!({}));
    let listed = messages(&planned, Kind::Setting);
    for words in [
        "10.9.0.0/16",
        "cloud.resourceGroupID=rg-1",
        "network.chained",
    ] {
        assert!(listed.contains(words), "{listed}");
    }
    assert!(
        survey
            .findings()
            .iter()
            .any(|one| one.message.contains("sg-web"))
    );
    let rule = &planned.request.context.expect("a context").rules[0];
    assert_eq!(
        rule.pod_selector.as_deref(),
        Some("app=db,tier notin (a,b)")
    );
    assert_eq!(
        [&rule.vswitches[0], &rule.security_groups[0]],
        ["vsw-b", "sg-db"]
    );
    survey.shapes_bandwidth = true;
    assert!(!messages(&plan(&survey, json!({})), Kind::Setting).contains("bandwidth"));
}

/// Promise: a value that decides about pods' addresses is understood as Terway understands it, or
/// is a conflict. Known values are no conflict (control).
#[test]
fn unknown_values_are_conflicts() {
    for (key, value, is_conflict) in [
        ("ip_stack", json!("ipv6"), true),
        ("Enable_IP_Prefix", json!(true), true),
        ("security_groups", json!("sg-a"), true),
        ("IP_Stack", json!("dual"), false),
    ] {
        let mut survey = survey();
        let daemon = json!({"vswitches": {"zone-a": ["vsw-a"]}, key: value});
        survey.config_maps[0]["data"]["eni_conf"] = daemon.to_string().into();
        let planned = plan(&survey, json!({}));
        assert_eq!(
            planned.is_blocked(&Default::default()),
            is_conflict,
            "{key}"
        );
        assert_eq!(planned.is_dual_stack, !is_conflict);
    }
    let mut survey = survey();
    survey.pod_enis[0]["spec"]["allocations"][0]["allocationType"]["type"] = "Sticky".into();
    survey.pods[0]["metadata"]["annotations"] = json!({"k8s.aliyun.com/pod-ip-reservation": "1"});
    let planned = plan(&survey, json!({}));
    assert!(planned.pod_eni_conflicts[0].contains("Sticky"));
    assert_eq!(planned.request.fixed[0].pod, "web");
}
