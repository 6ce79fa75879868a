//! Finds out what an administrator must do so that a server can run.

use std::time::Duration;

use crate::data::Data;
use crate::facts::{Facts, Server};
use crate::finding::{Fix, Obstacle};
use crate::record::ordinal;

/// How long a pod may take to start before it counts as failed.
pub const STARTED_WITHIN: Duration = Duration::from_secs(60);

pub fn has_failed(server: &Server) -> bool {
    let mut pods = server.live_pod().into_iter();
    pods.any(|pod| pod.has_failed || pod.failure.is_some() && pod.age > STARTED_WITHIN)
}

/// Returns [`Fix::RollBack`] if a server's pod has failed to start with the current pod template.
pub fn fixes_for_template(facts: &Facts) -> Option<Fix> {
    let mut pods = facts.servers.iter().filter_map(Server::live_pod);
    pods.any(|pod| pod.has_failed && !pod.is_outdated)
        .then_some(Fix::RollBack)
}

/// Returns the fixes for all obstacles of the named node.
pub fn fixes_for_node(facts: &Facts, name: &str) -> Vec<Fix> {
    let obstacles = facts
        .nodes
        .get(name)
        .into_iter()
        .flat_map(|node| &node.obstacles);
    obstacles
        .map(|own| Fix::Node(name.to_owned(), own.clone()))
        .collect()
}

/// Returns the fixes that make one more node usable for a server. Among the nodes that have no
/// server, it picks the one that is easiest to fix. If every node has a server, the fix is to add a
/// node.
pub fn fixes_for_any_free_node(facts: &Facts) -> Vec<Fix> {
    let is_free = |name: &str| facts.servers.iter().all(|own| own.pod_node() != Some(name));
    let free = facts.nodes.iter().filter(|(name, _)| is_free(name));
    let best = free.min_by_key(|(_, node)| (node.is_silent(), node.obstacles.len()));
    best.map_or(vec![Fix::AddNode], |(name, _)| fixes_for_node(facts, name))
}

/// Returns the fixes that the StatefulSet needs before it can create a new pod for this server. The
/// old pod must not be stuck on an unreachable node, and the replica count must be high enough to
/// include the server's ordinal.
pub fn fixes_for_pod_name(facts: &Facts, server: &Server) -> Vec<Fix> {
    let settings = &facts.settings;
    let silent = facts.silent_node_of(server);
    let mut fixes = Vec::from_iter(silent.map(|node| Fix::Node(node.to_owned(), Obstacle::Silent)));
    let at = ordinal(&server.name).unwrap_or_default();
    if at >= settings.wanted.max(settings.size) {
        fixes.push(Fix::RaiseReplicas);
    } else if at >= settings.size && (settings.size == 0 || !settings.follows_nodes) {
        fixes.push(Fix::Scale(settings.wanted));
    }
    fixes
}

/// Returns the fixes that the server needs in order to run on `node`. If `node` is `None`, any node
/// will do. The list is empty if the server already runs there, or will start without help.
pub fn fixes_for_server(facts: &Facts, server: &Server, node: Option<&str>) -> Vec<Fix> {
    let mut fixes = fixes_for_pod_name(facts, server);
    let is_there = server.pod_node().is_some() && server.pod_node() == node;
    match node {
        Some(node) => fixes.extend(fixes_for_node(facts, node)),
        None => fixes.extend(fixes_for_any_free_node(facts)),
    }
    // Obstacles that only affect scheduling, such as a cordon or a taint, do not stop a pod that is
    // already on the node. So drop their fixes, unless the pod has failed or is being deleted.
    fixes.retain(|fix| match fix {
        Fix::Node(_, Obstacle::Silent | Obstacle::ReadOnly(_)) => true,
        Fix::Node(..) => !is_there || server.live_pod().is_none() || has_failed(server),
        _ => true,
    });
    let volume = server
        .claim
        .as_ref()
        .and_then(|claim| claim.volume.as_ref());
    if let Some(volume) =
        volume.filter(|own| own.is_unbindable && !own.is_missing && !facts.settings.makes_volumes)
    {
        fixes.push(Fix::FreeVolume(volume.name.clone()));
    }
    if has_failed(server) && server.node() == node && (is_there || fixes.is_empty()) {
        fixes.push(Fix::InspectServer(server.name.clone()));
    }
    if !server.is_running() {
        fixes.splice(0..0, fixes_for_template(facts));
    }
    fixes
}

/// Returns text such as "berth-0 on node n1", for use in a message to administrators.
pub fn place(server: &Server) -> String {
    match server.node() {
        Some(node) => format!("{} on node {node}", server.name),
        None => format!("{}, which has no node,", server.name),
    }
}

/// Returns text such as "berth-0 on node n1 has no pod", for use in a message to administrators.
pub fn describe(server: &Server) -> String {
    let failure = server.pod.as_ref().map(|pod| pod.failure.as_deref());
    let state = match (failure, &server.disk) {
        (None, _) => "has no pod".to_owned(),
        (Some(Some(failure)), _) => format!("does not run ({failure})"),
        (Some(None), None) => "does not answer".to_owned(),
        (Some(None), Some(disk)) if disk.cause.is_empty() => "runs".to_owned(),
        (Some(None), Some(disk)) => format!("cannot use its data ({})", disk.cause),
    };
    format!("{} {state}", place(server))
}

/// Returns the fixes that are needed before the server can run on the node and folder that hold
/// `data`.
pub fn fixes_for_data(facts: &Facts, server: &Server, data: &Data) -> Vec<Fix> {
    let mut fixes = fixes_for_server(facts, server, Some(data.node));
    if !data.placement(server).is_met() {
        // The server must switch to another volume, which requires a new pod. This is so even if
        // the current pod is already on the right node. The node must therefore accept new pods,
        // and the pod template must work.
        fixes.extend(
            fixes_for_node(facts, data.node)
                .into_iter()
                .chain(fixes_for_template(facts)),
        );
    }
    fixes
}

/// Returns the fixes that an administrator must make before running `kubectl berth recover` or
/// `kubectl berth restore`. Both commands stop all servers, read the data on the nodes in
/// `sources`, and wait for a report from every node.
pub fn before_a_command<'a>(facts: &'a Facts, sources: impl Iterator<Item = &'a str>) -> Vec<Fix> {
    let mut fixes = Vec::from_iter(silent_nodes(facts).chain(fixes_for_template(facts)));
    let mut sources = sources.peekable();
    if sources.peek().is_none() {
        let nodes = facts.nodes.iter();
        let best = nodes.min_by_key(|(_, node)| (node.is_silent(), node.obstacles.len()));
        fixes.extend(best.map_or(vec![Fix::AddNode], |(name, _)| fixes_for_node(facts, name)));
    }
    fixes.extend(sources.flat_map(|node| fixes_for_node(facts, node)));
    let with_pods = facts.servers.iter().filter_map(Server::pod_node);
    let obstacles = with_pods.flat_map(|node| fixes_for_node(facts, node));
    fixes.extend(obstacles.filter(|fix| matches!(fix, Fix::Node(_, Obstacle::Cordoned))));
    fixes.extend(
        facts
            .servers
            .first()
            .into_iter()
            .flat_map(|own| fixes_for_pod_name(facts, own)),
    );
    fixes
}

/// Returns a fix for each node whose kubelet has stopped reporting. Such nodes block a rebuild,
/// because the rebuilt cluster needs every node to report its pods.
pub fn silent_nodes(facts: &Facts) -> impl Iterator<Item = Fix> {
    let silent = facts.nodes.iter().filter(|(_, node)| node.is_silent());
    silent.map(|(name, _)| Fix::Node(name.clone(), Obstacle::Silent))
}

/// Returns true if the server is able to rebuild the cluster: it is running, and its node's disk is
/// writable.
pub fn can_build(facts: &Facts, server: &Server) -> bool {
    let is_writable = |obstacles: &[Obstacle]| {
        !obstacles
            .iter()
            .any(|own| matches!(own, Obstacle::ReadOnly(_)))
    };
    server.disk.is_some()
        && facts
            .node_of(server)
            .is_some_and(|node| is_writable(&node.obstacles))
}
