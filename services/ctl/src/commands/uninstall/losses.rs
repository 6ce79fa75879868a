//! Lists what an uninstall would destroy or end, so that the user can be asked first. This module
//! does no I/O.

use super::facts::{Dependants, Facts, Step};
use super::inventory::Inventory;
use super::names::Part;
use super::nodes;
use super::object::{Body, Object, lookup};
use super::ownership::VERSION_ANNOTATION;

/// Returns the step that looks for nodes without kube-proxy and for BGP peers, as far as this
/// uninstall can affect them.
pub fn inspection(facts: &Facts) -> Step {
    let inventory = &facts.inventory;
    let has_agents = inventory.agents().is_some();
    // The nodes keep their rules for Services after the agents are gone, until a clean-up starts.
    let starts_clean_up = facts.record.container.image.is_some()
        && (has_agents || nodes::working_clean_up(inventory).is_none());
    let mut kept = inventory.own(&[Part::Kept]);
    Step::Inspect {
        proxies: starts_clean_up && may_replace_kube_proxy(inventory),
        bgp_peers: has_agents && kept.any(|object| object.id.name == "bgppeers.berth.io"),
    }
}

/// Returns true if the agents' settings let them take over Services on a node without kube-proxy.
fn may_replace_kube_proxy(inventory: &Inventory) -> bool {
    let is_set = |name| !["", "false"].contains(&setting(inventory, name));
    let others_provide_network = is_set("BERTH_AGENT_IPAM_ONLY")
        || is_set("BERTH_AGENT_SECONDARY_ONLY")
        || is_set("BERTH_AGENT_BESIDE_CIDRS");
    match setting(inventory, "BERTH_AGENT_REPLACE_KUBE_PROXY") {
        "off" => false,
        "" | "auto" => !others_provide_network,
        _ => true,
    }
}

/// Returns one of the agents' environment variables, or an empty string if it is unset. The value
/// is either in their DaemonSet or in the ConfigMap `berth-node`.
fn setting<'a>(inventory: &'a Inventory, name: &str) -> &'a str {
    let pod = inventory.agents().and_then(Object::pod_spec);
    let containers = pod.into_iter().flat_map(|pod| &pod.containers);
    let variables = containers.flat_map(|container| &container.env).flatten();
    let mut named = variables.filter(|variable| variable.name == name);
    let value = named.find_map(|variable| variable.value.as_deref());
    value
        .or_else(|| inventory.config_map("berth-node")?.entry(name))
        .unwrap_or_default()
}

/// Returns one sentence for each loss. An empty list means that the user need not be asked.
pub fn list(facts: &Facts, dependants: &Dependants) -> Vec<String> {
    let mut losses = Vec::new();
    if let Some(node) = &dependants.node_without_proxy {
        losses.push(format!(
            "All Services, including the cluster's DNS, stop working on each node where Berth replaces kube-proxy. No \
             kube-proxy was found on {node}. To keep the Services, first start kube-proxy on all nodes."
        ));
    }
    if !dependants.bgp_peers.is_empty() {
        losses.push(format!(
            "The BGP sessions with {} end, so these routers lose their routes to the pods' addresses.",
            dependants.bgp_peers.join(", ")
        ));
    }
    if facts.purges {
        losses.extend(list_data(facts));
    }
    losses
}

fn list_data(facts: &Facts) -> Vec<String> {
    let mut losses = vec![
        "The ledger is deleted for good, with all static addresses and their history.".to_owned(),
    ];
    let mut add = |what: &str, is_selected: fn(&Body) -> bool| {
        let own = facts.inventory.own(&[Part::Kept, Part::Data]);
        let selected = own.filter(|object| is_selected(&object.body));
        let names = Vec::from_iter(selected.map(|object| object.id.name.as_str()));
        if !names.is_empty() {
            losses.push(format!("{what} are deleted: {}.", names.join(", ")));
        }
    };
    add("These PersistentVolumeClaims", |body| {
        matches!(body, Body::VolumeClaim { .. })
    });
    add("These PersistentVolumes", |body| {
        matches!(body, Body::Volume(_))
    });
    add("These Secrets", |body| matches!(body, Body::Secret(_)));
    add("These ConfigMaps", |body| {
        matches!(body, Body::ConfigMap(_))
    });
    add("All objects of these kinds", |body| {
        matches!(body, Body::Definition)
    });
    let record = &facts.record;
    if record.container.image.is_some() {
        // Cluster version 13 came with the first image that deletes only Berth's own files.
        let version = lookup(&record.pod_metadata.annotations, VERSION_ANNOTATION);
        let what = if version.and_then(|text| text.parse::<u32>().ok()) >= Some(13) {
            "Berth's files and backups in these folders are deleted"
        } else {
            "These folders may be deleted with all that they contain"
        };
        let folders = record.folders().purged.join(", ");
        losses.push(format!("{what}, on every node: {folders}."));
    }
    losses
}
