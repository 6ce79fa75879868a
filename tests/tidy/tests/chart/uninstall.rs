//! Promise: `kubectl berth uninstall` knows every object of the chart, and runs the chart's clean-up.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::{PLAIN, VSWITCHES, deploy, rendered_from};

const EVERYTHING: &str = "metrics.enabled=true,metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true,\
    networkPolicy.enabled=true,teamRoles=true,clients.shims={other/client}";

/// Renders the chart with all optional objects, and with the hooks that only Helm gets.
fn manifests() -> [String; 2] {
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
    let flags = ["--api-versions=monitoring.coreos.com/v1"];
    [&PLAIN[..], &[VSWITCHES, EVERYTHING]]
        .map(|values| rendered_from(&chart, &flags, values).expect("it renders"))
}

fn objects(manifest: &str) -> Vec<Value> {
    let documents = manifest.split("\n---\n");
    let documents = documents.filter(|text| text.contains("apiVersion: "));
    documents
        .map(|text| serde_saphyr::from_str(text).expect("YAML"))
        .collect()
}

/// Returns `KIND.GROUP/NAME`, with `*` for the release and `$` for the namespace.
fn pattern(object: &Value) -> String {
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let kind = text(&object["kind"]).to_lowercase();
    let group = text(&object["apiVersion"]);
    let group = group.split_once('/').map(|(group, _)| format!(".{group}"));
    let mut name = text(&object["metadata"]["name"]);
    if let Some(rest) = name.strip_prefix("berth-")
        && let Some(middle) = rest.strip_suffix(".berth")
    {
        name = format!("*-{middle}.$");
    }
    format!("{kind}{}/{name}", group.unwrap_or_default())
}

/// Promise: the command's description of the chart is current, no template is missing from it, and
/// every object has the label by which the command recognizes it.
#[test]
fn the_command_knows_the_chart() {
    let manifests = manifests();
    for file in fs::read_dir(deploy().join("chart/templates")).expect("readable") {
        let name = file.expect("readable").file_name();
        let name = name.to_string_lossy();
        let is_rendered = manifests
            .iter()
            .any(|text| text.contains(&format!("templates/{name}")));
        assert!(
            is_rendered || !name.ends_with(".yaml"),
            "add the values of {name} to EVERYTHING"
        );
    }
    let mut deleted = BTreeSet::new();
    let mut kept = BTreeSet::new();
    for object in manifests.iter().flat_map(|text| objects(text)) {
        assert!(
            object["metadata"]["labels"]["berth.io/owned"] == "true",
            "give {} the label berth.io/owned: \"true\", or an uninstall may leave it behind",
            pattern(&object)
        );
        let annotations = &object["metadata"]["annotations"];
        if annotations["helm.sh/resource-policy"] == "keep" {
            kept.insert(pattern(&object));
        } else if annotations["helm.sh/hook"].is_null() {
            deleted.insert(pattern(&object));
        }
    }
    let mut clean_up = objects(&manifests[0]);
    clean_up.retain(|object| object["metadata"]["name"] == "berth-cleanup");
    clean_up.sort_by_key(|object| object["kind"] == "DaemonSet");
    let made = json!({"deleted": deleted, "kept": kept, "clean_up": clean_up});
    let path = deploy().join("../services/ctl/src/commands/uninstall/chart.json");
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        fs::write(&path, format!("{made:#}\n")).expect("written");
    }
    let there: Value = serde_json::from_slice(&fs::read(&path).expect("readable")).expect("JSON");
    assert!(there == made, "chart.json is stale: cargo xtask regenerate");
}
