//! Converts Terway's PodNetworking rules and the pods to API messages. The servers need them to
//! predict where each pod will get its next address. This module does no I/O.

use berth_proto::v1::{
    ImportContextRequest, NamespaceFact, PodFact, SelectorOperator, SetPodNetworkingRequest,
};
use serde_json::Value;

use super::survey::{Survey, namespace};
use berthctl_common::kubernetes::json::{items, name, text};

/// Converts each of Terway's PodNetworking rules to an API request. If Berth already has a
/// PodNetworking with the same name, Berth's version is converted instead. The operator follows the
/// same precedence.
pub fn rules(survey: &Survey) -> Vec<SetPodNetworkingRequest> {
    let originals = survey.pod_networkings.iter();
    originals
        .map(|original| {
            let copy = survey
                .copies
                .iter()
                .find(|candidate| name(candidate) == name(original));
            rule(copy.unwrap_or(original))
        })
        .collect()
}

fn rule(object: &Value) -> SetPodNetworkingRequest {
    let spec = &object["spec"];
    let allocation = &spec["allocationType"];
    let (allocation_type, release) = match (
        text(&allocation["type"]),
        text(&allocation["releaseStrategy"]),
    ) {
        ("Fixed", "TTL") => (
            "fixed",
            format!("ttl={}", text(&allocation["releaseAfter"])),
        ),
        ("Fixed", "ScaleDown") => ("fixed", "scale-down".to_owned()),
        ("Fixed", "Delete") => ("fixed", "delete".to_owned()),
        ("Fixed", _) => ("fixed", "never".to_owned()),
        ("ElasticOnly", _) => ("elastic-only", String::new()),
        _ => ("elastic", String::new()),
    };
    let choice = text(&spec["vSwitchSelectOptions"]["vSwitchSelectionPolicy"]);
    SetPodNetworkingRequest {
        name: name(object).to_owned(),
        priority: serde_json::from_value(spec["priority"].clone()).unwrap_or(0),
        pod_selector: selector(&spec["selector"]["podSelector"]),
        namespace_selector: selector(&spec["selector"]["namespaceSelector"]),
        match_all: spec["selector"]["matchAll"] == true,
        vswitches: texts(&spec["vSwitchOptions"]),
        choice: choice.replace("most", "most-free"),
        security_groups: texts(&spec["securityGroupIDs"]),
        eni_type: text(&spec["eniOptions"]["eniType"]).to_lowercase(),
        allocation_type: allocation_type.to_owned(),
        release,
        ..Default::default()
    }
}

/// Converts a label selector object to the string form that `kubectl --selector` accepts.
fn selector(object: &Value) -> Option<String> {
    object.as_object()?;
    let labels = pairs(&object["matchLabels"]).map(|(key, value)| format!("{key}={value}"));
    let expressions = items(&object["matchExpressions"]).map(|expression| {
        let key = text(&expression["key"]);
        let operator = text(&expression["operator"]);
        match SelectorOperator::from(operator) {
            SelectorOperator::Exists => key.to_owned(),
            SelectorOperator::DoesNotExist => format!("!{key}"),
            _ => format!(
                "{key} {} ({})",
                operator.to_lowercase(),
                texts(&expression["values"]).join(",")
            ),
        }
    });
    Some(Vec::from_iter(labels.chain(expressions)).join(","))
}

/// Adds `pod` to the import's `context`, and its namespace too if that is not there yet.
pub fn add_pod(context: &mut ImportContextRequest, survey: &Survey, pod: &Value) {
    let metadata = &pod["metadata"];
    let owner =
        items(&metadata["ownerReferences"]).find(|reference| reference["controller"] == true);
    let annotations = pairs(&metadata["annotations"]);
    context.pods.push(PodFact {
        namespace: namespace(pod).to_owned(),
        name: name(pod).to_owned(),
        labels: pairs(&metadata["labels"]).collect(),
        annotations: annotations
            .filter(|(key, _)| key.starts_with("berth.io/"))
            .collect(),
        owner: owner.map_or_else(String::new, |reference| {
            format!("{}/{}", text(&reference["kind"]), text(&reference["name"]))
        }),
        ..Default::default()
    });
    if context
        .namespaces
        .iter()
        .all(|known| known.name != namespace(pod))
    {
        let object = survey
            .namespaces
            .iter()
            .find(|candidate| name(candidate) == namespace(pod));
        context
            .namespaces
            .extend(object.map(|object| NamespaceFact {
                name: name(object).to_owned(),
                labels: pairs(&object["metadata"]["labels"]).collect(),
                ..Default::default()
            }));
    }
}

pub fn texts(list: &Value) -> Vec<String> {
    items(list)
        .map(|item| text(item).trim().to_owned())
        .collect()
}

fn pairs(object: &Value) -> impl Iterator<Item = (String, String)> {
    let entries = object.as_object().into_iter().flatten();
    entries.map(|(key, value)| (key.clone(), text(value).to_owned()))
}
