//! Promise: reference/rights.md lists exactly the rights that the chart grants.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::Value;

use super::{PLAIN, VSWITCHES, deploy, rendered_from};

/// Each is "ACCOUNT SCOPE VERB RESOURCE NAME".
type Rights = BTreeSet<String>;

fn rights(holder: &str, verbs: &[&str], resource: &str, names: &[&str]) -> Rights {
    let of_verb = |verb| {
        names
            .iter()
            .map(move |name| format!("{holder} {verb} {resource} {name}"))
    };
    verbs.iter().flat_map(of_verb).collect()
}

fn documented(page: &str) -> Rights {
    let mut all = Rights::new();
    for row in page.lines().filter(|line| line.starts_with("| berth-")) {
        let cells: Vec<Vec<&str>> = row
            .split('|')
            .map(|cell| cell.trim().split(", ").collect())
            .collect();
        let [_, account, scope, verbs, resources, names, ..] = &cells[..] else {
            panic!("too few cells: {row}");
        };
        let holder = format!("{} {}", account[0], scope[0]);
        all.extend(
            resources
                .iter()
                .flat_map(|text| rights(&holder, verbs, text, names)),
        );
    }
    all
}

fn items(list: &Value) -> &[Value] {
    list.as_array().expect("a list")
}

fn words(list: &Value) -> Vec<&str> {
    items(list).iter().filter_map(Value::as_str).collect()
}

/// As kubectl names it. The page leaves out Kubernetes' groups and Berth's.
fn qualified(resource: &str, group: &str) -> String {
    if ["", "apps", "berth.io"].contains(&group) || group.ends_with(".k8s.io") {
        return resource.to_owned();
    }
    let (kind, subresource) = resource.split_at(resource.find('/').unwrap_or(resource.len()));
    format!("{kind}.{group}{subresource}")
}

fn of_role(holder: &str, role: &Value) -> Rights {
    let mut all = Rights::new();
    for rule in items(&role["rules"]) {
        let verbs = words(&rule["verbs"]);
        let names = rule.get("resourceNames").map_or(vec!["any"], words);
        for group in words(&rule["apiGroups"]) {
            for resource in words(&rule["resources"]) {
                all.extend(rights(holder, &verbs, &qualified(resource, group), &names));
            }
        }
    }
    all
}

fn granted(manifest: &str) -> Rights {
    let objects: Vec<Value> = manifest
        .split("\n---\n")
        .filter(|text| text.contains("apiVersion: rbac."))
        .map(|text| serde_saphyr::from_str(text).expect("YAML"))
        .collect();
    let mut all = Rights::new();
    for binding in &objects {
        let scope = match binding["kind"].as_str() {
            Some("ClusterRoleBinding") => "cluster",
            Some("RoleBinding") => "namespace",
            _ => continue,
        };
        let wanted = &binding["roleRef"];
        let role = objects
            .iter()
            .find(|value| {
                value["kind"] == wanted["kind"] && value["metadata"]["name"] == wanted["name"]
            })
            .expect("the chart binds only its own roles");
        for subject in items(&binding["subjects"]) {
            let account = subject["name"].as_str().expect("a name");
            all.extend(of_role(&format!("{account} {scope}"), role));
        }
    }
    all
}

/// With and without a cloud or subnets, and with the hooks that Helm renders only when it sees a cluster.
fn manifests() -> [String; 3] {
    let folder = tempfile::tempdir().expect("a folder");
    let chart = folder.path().join("chart");
    let copied = Command::new("cp")
        .arg("-r")
        .arg(deploy().join("chart"))
        .arg(&chart)
        .status();
    assert!(copied.expect("cp runs").success());
    let hooks = chart.join("templates/uninstall.yaml");
    let text = fs::read_to_string(&hooks).expect("readable");
    fs::write(hooks, text.replace("(lookup ", "(list ")).expect("written");
    [
        &[
            PLAIN[0],
            "network.beside.cidrs=192.168.0.0/16",
            "agent.podSource=api-server",
        ][..],
        &[
            VSWITCHES,
            "network.dataPath=v2",
            "clients.shims={other/berth-client}",
            "tracing.endpoint=otel-collector.observability",
        ],
        &[],
    ]
    .map(|values| rendered_from(&chart, &[], values).expect("it renders"))
}

/// Promise: the page omits no right, and names none that the chart lacks. One more verb is noticed (control).
#[test]
fn the_manual_lists_the_charts_rights() {
    let page = fs::read_to_string(deploy().join("docs/operate/rights.md")).expect("readable");
    let documented = documented(&page);
    let manifests = manifests();
    let all: Rights = manifests.iter().flat_map(|one| granted(one)).collect();
    assert!(
        all == documented,
        "add to reference/rights.md: {:#?}\nremove from it: {:#?}",
        &all - &documented,
        &documented - &all
    );
    let wider = manifests[0].replace("verbs: [get]", "verbs: [get, delete]");
    assert!((&granted(&wider) - &documented).contains("berth-agent cluster delete pods any"));
}
