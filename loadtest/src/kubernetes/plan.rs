//! Adapts a scenario to a cluster's real nodes, and adds a note for every setting that cannot be
//! applied as written.

use std::mem::take;

use serde::Deserialize;
use serde_json::Value;

use super::api::{items, name, string};
use crate::churn::initial_pods;
use crate::scenario::{Amount, Churn};

/// The most node names to list in the plan that the user confirms.
const NODES_SHOWN: usize = 5;

#[derive(Debug)]
pub(super) struct Plan {
    /// The scenario after it was adapted to the real nodes.
    pub(super) churn: Churn,
    pub(super) nodes: Vec<String>,
    pub(super) image: String,
    pub(super) notes: Vec<String>,
    /// The total number of pods that the nodes allow, including those that already run there.
    capacity: u64,
}

impl Plan {
    pub(super) fn new(
        scenario: &Churn,
        nodes: &[Value],
        image: Option<&str>,
    ) -> Result<Self, String> {
        let usable: Vec<_> = nodes
            .iter()
            .filter(|node| is_usable(node))
            .take(scenario.nodes as usize)
            .collect();
        if usable.is_empty() {
            return Err(format!(
                "none of the {} selected nodes is a ready Linux node without a cordon or taint; check `kubectl get nodes` and --node-selector",
                nodes.len()
            ));
        }
        let image = image.or_else(|| pause_image(&usable)).ok_or(
            "the nodes list no common pause image; name an image with --image, whose command keeps running as any user",
        )?;
        let mut churn = scenario.clone();
        let notes = [
            drop_address_keys(&mut churn),
            fit_to_nodes(&mut churn, usable.len() as u32),
        ]
        .concat();
        let limits = usable.iter().map(|node| pod_limit(node));
        let capacity = limits.sum();
        let initial = initial_pods(&churn);
        if initial > capacity {
            return Err(format!(
                "the scenario begins with {initial} pods, and its nodes take {capacity}; make it smaller with --scale"
            ));
        }
        Ok(Self {
            churn,
            nodes: usable.iter().map(|node| name(node).to_owned()).collect(),
            image: image.to_owned(),
            notes,
            capacity,
        })
    }

    pub(super) fn text(&self, cluster: &str, namespace: &str) -> String {
        let count = self.nodes.len();
        let mut nodes = self.nodes[..count.min(NODES_SHOWN)].join(", ");
        if count > NODES_SHOWN {
            nodes += &format!(" and {} more nodes", count - NODES_SHOWN);
        }
        let initial = initial_pods(&self.churn);
        let later = self.churn.pod_starts().saturating_sub(initial);
        let mut lines = vec![
            format!("This starts real pods at {cluster}. The plan:"),
            format!("Create the namespace {namespace}, and remove it afterwards."),
            format!("Start {initial} pods of {}, and about {later} more within {} s.", self.image, self.churn.seconds),
            format!("Run them on {nodes}, with room for {} pods including those that run there now.", self.capacity),
            "They take real addresses and places, so other pods may have to wait. No node is cordoned or deleted.".to_owned(),
        ];
        lines.extend(self.notes.iter().map(|note| format!("Note: {note}.")));
        lines.join("\n  ")
    }
}

/// The only type of a node's condition that the plan distinguishes.
#[derive(Deserialize)]
enum ConditionType {
    Ready,
}

/// The only status of a condition that the plan distinguishes.
#[derive(Deserialize)]
enum Status {
    True,
}

/// The only effect of a taint that still admits the test's pods.
#[derive(Deserialize)]
enum Effect {
    PreferNoSchedule,
}

fn is_ready(condition: &Value) -> bool {
    let kind = ConditionType::deserialize(&condition["type"]);
    let status = Status::deserialize(&condition["status"]);
    matches!((kind, status), (Ok(ConditionType::Ready), Ok(Status::True)))
}

fn admits_pods(taint: &Value) -> bool {
    matches!(
        Effect::deserialize(&taint["effect"]),
        Ok(Effect::PreferNoSchedule)
    )
}

fn is_usable(node: &Value) -> bool {
    let spec = &node["spec"];
    let status = &node["status"];
    items(&status["conditions"]).any(is_ready)
        && status["nodeInfo"]["operatingSystem"] != "windows"
        && spec["unschedulable"] != true
        && items(&spec["taints"]).all(admits_pods)
}

/// Returns the number of pods that the node allows. Kubernetes writes 1000 as "1k", so such
/// suffixes are expanded.
fn pod_limit(node: &Value) -> u64 {
    let quantity = string(&node["status"]["allocatable"]["pods"]);
    quantity
        .replace('k', "000")
        .replace('M', "000000")
        .parse()
        .unwrap_or(0)
}

/// Returns a pause image that all the nodes already have. Using it avoids an image pull, which
/// would be measured as time spent waiting for an address.
fn pause_image<'a>(nodes: &[&'a Value]) -> Option<&'a str> {
    let images = |node: &'a Value| {
        items(&node["status"]["images"])
            .flat_map(|image| items(&image["names"]))
            .map(string)
    };
    images(nodes.first()?).find(|image| {
        image.contains("/pause:")
            && nodes
                .iter()
                .all(|node| images(node).any(|other| other == *image))
    })
}

fn drop_address_keys(churn: &mut Churn) -> Vec<String> {
    let keys = [
        ("cidrs", !take(&mut churn.cidrs).is_empty()),
        ("cooling_ms", take(&mut churn.cooling_ms) > 0),
        ("warm_target", take(&mut churn.warm_target) > 0),
        ("enis_per_node", take(&mut churn.enis_per_node) > 0),
        ("addresses_per_eni", take(&mut churn.addresses_per_eni) > 0),
    ];
    let set: Vec<_> = keys
        .into_iter()
        .filter_map(|(key, is_set)| is_set.then_some(key))
        .collect();
    let mut notes = Vec::new();
    if !set.is_empty() {
        notes.push(format!(
            "the cluster's own network settings apply in place of {}",
            set.join(", ")
        ));
    }
    for (key, limit) in [
        (
            "subnet_used_percent",
            churn.thresholds.subnet_used_percent.take(),
        ),
        (
            "forecast_used_percent",
            churn.thresholds.forecast_used_percent.take(),
        ),
    ] {
        if limit.is_some() {
            notes.push(format!(
                "thresholds.{key} is not checked, because Kubernetes does not know the subnets"
            ));
        }
    }
    if churn.termination_seconds > 0.0 {
        notes.push(
            "termination_seconds delays each pod's deletion, and the grace period stays 1 s"
                .to_owned(),
        );
    }
    let mut stays = churn.replay.iter().flat_map(|replay| &replay.trace.stays);
    if !churn.stateful_sets().is_empty() || stays.any(|stay| stay.claim.is_some()) {
        notes.push("pods of stateful_set and statics ask for no static address, so a hand-over ends when the new pod has any address".to_owned());
    }
    notes
}

fn fit_to_nodes(churn: &mut Churn, nodes: u32) -> Vec<String> {
    let mut notes = Vec::new();
    if nodes < churn.nodes {
        notes.push(format!(
            "nodes is {}, but all pods run on the {nodes} that can be used",
            churn.nodes
        ));
        churn.nodes = nodes;
    }
    if !churn.node_replacement.is_empty() {
        notes.push(
            "node_replacement is played as a drain, because real nodes are never removed"
                .to_owned(),
        );
        churn.drain.append(&mut churn.node_replacement);
    }
    if nodes == 1 && !take(&mut churn.drain).is_empty() {
        notes.push("drain is left out, because it needs a second node".to_owned());
    }
    for drain in churn
        .drain
        .iter_mut()
        .filter(|drain| drain.nodes.of(nodes) >= nodes)
    {
        notes.push(format!(
            "a drain of {} nodes takes {}, so that one is left",
            drain.nodes.of(nodes),
            nodes - 1
        ));
        drain.nodes = Amount::Count(nodes - 1);
    }
    if !churn.drain.is_empty() {
        notes.push("a drain moves only this run's pods, and skips the last open node".to_owned());
    }
    notes
}
