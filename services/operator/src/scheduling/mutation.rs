//! Builds the JSON patch that adds Berth's resource requests and node affinity to a new pod. This
//! module does no I/O.
//!
//! The pod may be a copy of one that was already patched, for example from a backup or
//! `kubectl debug`. So the patch first undoes what Berth added to the original.

use berth_conventions::resources;
use berth_proto::v1::GetPodPlacementResponse;
use k8s_openapi::api::core::v1::{
    NodeAffinity, NodeSelectorRequirement, NodeSelectorTerm, PreferredSchedulingTerm,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The pod annotation that records what Berth added to the pod's node affinity, so that this can be
/// undone in a copy of the pod.
const ADDED_AFFINITY: &str = "scheduling.berth.io/affinity";
pub(super) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The Node label that names the Berth pool that the node joins. You set it; Berth never does.
const POOL_LABEL: &str = "berth.io/pool";
/// Terway's extended resources. They are removed from pods, because no node offers them without
/// Terway.
const TERWAY_RESOURCES: [&str; 2] = ["aliyun/eni", "aliyun/member-eni"];
/// The two lists in a container's `resources`. Kubernetes requires an extended resource to appear
/// in both.
const LISTS: [&str; 2] = ["requests", "limits"];

/// The requirements and preference that Berth adds to a pod's node affinity.
#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
struct AddedAffinity {
    required: Vec<NodeSelectorRequirement>,
    #[serde(skip_serializing_if = "Option::is_none")]
    preferred: Option<PreferredSchedulingTerm>,
}

/// Returns true if the pod is the mirror of a static pod, which a kubelet runs from a file.
pub fn is_mirror(pod: &Value) -> bool {
    pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_string()
}

pub fn asks_for_terway(pod: &Value) -> bool {
    let mut containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    containers.any(|container| {
        TERWAY_RESOURCES
            .iter()
            .any(|name| !container["resources"]["limits"][name].is_null())
    })
}

/// Returns the JSON patch operations that apply `placement` to the pod, or `None` if the JSON is
/// not a valid pod.
pub fn patch(pod: &Value, placement: &GetPodPlacementResponse) -> Option<Vec<Value>> {
    let mut changes = affinity(pod, &AddedAffinity::from_placement(placement))?;
    for (at, container) in pod["spec"]["containers"].as_array()?.iter().enumerate() {
        let names = if at == 0 {
            placement.resources.as_slice()
        } else {
            &[]
        };
        let changed = with_requests(&container["resources"], names);
        changes.extend(changed.map(|value| (format!("/spec/containers/{at}/resources"), value)));
    }
    let operation =
        |(path, value): (String, Value)| json!({"op": "add", "path": path, "value": value});
    Some(changes.into_iter().map(operation).collect())
}

/// Removes Berth's and Terway's extended resources from a container's `resources`, and adds one
/// unit of each resource in `names`. Returns the result, or `None` if nothing changed.
fn with_requests(before: &Value, names: &[String]) -> Option<Value> {
    let mut after = before.clone();
    for key in LISTS {
        let old = before[key].as_object().cloned().unwrap_or_default();
        let mut list = old.clone();
        list.retain(|name, _| {
            !resources::is_own(name) && !TERWAY_RESOURCES.contains(&name.as_str())
        });
        list.extend(names.iter().map(|name| (name.clone(), "1".into())));
        if list != old {
            after = with_key(&after, key, Some(list.into()));
        }
    }
    (after != *before).then_some(after)
}

fn with_key(object: &Value, key: &str, value: Option<Value>) -> Value {
    let mut object = object.as_object().cloned().unwrap_or_default();
    object.remove(key);
    object.extend(value.map(|value| (key.to_owned(), value)));
    object.into()
}

fn affinity(pod: &Value, added: &AddedAffinity) -> Option<Vec<(String, Value)>> {
    let annotations = &pod["metadata"]["annotations"];
    let all = &pod["spec"]["affinity"];
    let earlier = annotations[ADDED_AFFINITY]
        .as_str()
        .and_then(|text| serde_json::from_str::<AddedAffinity>(text).ok());
    let note = (*added != AddedAffinity::default()).then(|| Value::from(json!(added).to_string()));
    if earlier.is_none() && note.is_none() {
        return Some(Vec::new());
    }
    let mut affinity = Option::<NodeAffinity>::deserialize(&all["nodeAffinity"])
        .ok()?
        .unwrap_or_default();
    earlier.unwrap_or_default().remove_from(&mut affinity);
    added.add_to(&mut affinity);
    let affinity = (affinity != NodeAffinity::default()).then(|| json!(affinity));
    Some(vec![
        (
            "/spec/affinity".into(),
            with_key(all, "nodeAffinity", affinity),
        ),
        (
            "/metadata/annotations".into(),
            with_key(annotations, ADDED_AFFINITY, note),
        ),
    ])
}

/// Removes the last occurrence of `item`, and sets an emptied list to `None`. Earlier occurrences
/// stay, because the pod's author may have written the same entry.
fn remove_last<T: PartialEq>(list: &mut Option<Vec<T>>, item: &T) {
    if let Some(items) = list
        && let Some(at) = items.iter().rposition(|entry| entry == item)
    {
        items.remove(at);
    }
    list.take_if(|items| items.is_empty());
}

impl AddedAffinity {
    fn from_placement(placement: &GetPodPlacementResponse) -> Self {
        let requirement = |key: &str, operator: &str, values: &[String]| NodeSelectorRequirement {
            key: key.to_owned(),
            operator: operator.to_owned(),
            values: (!values.is_empty()).then(|| values.to_vec()),
        };
        // Skip pool names that are not valid label values, because Kubernetes would reject the pod.
        let mut pools = placement.excluded_pools.clone();
        pools.retain(|name| resources::is_label_value(name));
        let lists = [
            requirement(ZONE_LABEL, "In", &placement.zones),
            requirement(POOL_LABEL, "NotIn", &pools),
        ];
        let labelled = placement
            .needs_pool_label
            .then(|| requirement(POOL_LABEL, "Exists", &[]));
        let zone = &placement.preferred_zone;
        Self {
            required: lists
                .into_iter()
                .filter(|list| list.values.is_some())
                .chain(labelled)
                .collect(),
            preferred: (!zone.is_empty()).then(|| PreferredSchedulingTerm {
                weight: 100,
                preference: NodeSelectorTerm {
                    match_expressions: Some(vec![requirement(
                        ZONE_LABEL,
                        "In",
                        std::slice::from_ref(zone),
                    )]),
                    match_fields: None,
                },
            }),
        }
    }

    /// Adds Berth's requirements and preference to `affinity`.
    ///
    /// A node only has to match one of the node selector terms, so the requirements are added to
    /// every term. An empty term is left alone: it matches no node, and adding requirements would
    /// make it match some.
    fn add_to(&self, affinity: &mut NodeAffinity) {
        if let Some(term) = &self.preferred {
            affinity
                .preferred_during_scheduling_ignored_during_execution
                .get_or_insert_default()
                .push(term.clone());
        }
        if self.required.is_empty() {
            return;
        }
        let terms = &mut affinity
            .required_during_scheduling_ignored_during_execution
            .get_or_insert_default()
            .node_selector_terms;
        for term in terms
            .iter_mut()
            .filter(|term| **term != NodeSelectorTerm::default())
        {
            term.match_expressions
                .get_or_insert_default()
                .extend_from_slice(&self.required);
        }
        if terms.is_empty() {
            terms.push(NodeSelectorTerm {
                match_expressions: Some(self.required.clone()),
                match_fields: None,
            });
        }
    }

    fn remove_from(&self, affinity: &mut NodeAffinity) {
        if let Some(term) = &self.preferred {
            remove_last(
                &mut affinity.preferred_during_scheduling_ignored_during_execution,
                term,
            );
        }
        let required = &mut affinity.required_during_scheduling_ignored_during_execution;
        required.take_if(|selector| {
            matches!(&selector.node_selector_terms[..], [only] if only.match_fields.is_none() && only.match_expressions.as_ref() == Some(&self.required))
        });
        for term in required
            .iter_mut()
            .flat_map(|selector| &mut selector.node_selector_terms)
        {
            self.required
                .iter()
                .for_each(|requirement| remove_last(&mut term.match_expressions, requirement));
        }
    }
}

#[cfg(test)]
mod tests;
