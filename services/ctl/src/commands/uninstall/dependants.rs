//! Finds out, by running kubectl, whether the cluster relies on Berth for its Services or its BGP
//! sessions. It needs none of Berth's servers, because an uninstall must work without them.

use berth_conventions::nodes::supported_selector;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::facts::Dependants;
use super::names::SYSTEM;
use super::object::{Body, Object, node_of};
use crate::kubernetes::node::is_reachable;
use crate::kubernetes::pod::is_ready;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

pub fn find(kubectl: &Kubectl, proxies: bool, bgp_peers: bool) -> Result<Dependants, Error> {
    let mut dependants = Dependants::default();
    if proxies {
        dependants.node_without_proxy = node_without_proxy(kubectl)?;
    }
    if bgp_peers {
        let peers: Vec<Object> = kubectl.list(SYSTEM, "bgppeers.berth.io", &[])?;
        dependants.bgp_peers = peers.into_iter().map(|peer| peer.id.name).collect();
    }
    Ok(dependants)
}

/// Returns the first running node on which no kube-proxy can be found. A node whose health port
/// cannot be reached counts too, so that the user is asked in case of doubt.
fn node_without_proxy(kubectl: &Kubectl) -> Result<Option<String>, Error> {
    let selector = format!("--selector={}", supported_selector());
    let nodes: Vec<Object> = kubectl.list(SYSTEM, "nodes", &[&selector])?;
    let pods: Vec<Object> = kubectl.list(SYSTEM, "pods", &["--selector=k8s-app=kube-proxy"])?;
    let has_proxy_pod = |node: &str| {
        let mut bodies = pods.iter().map(|pod| &pod.body);
        bodies.any(|body| matches!(body, Body::Pod(pod) if node_of(pod) == node && is_ready(pod)))
    };
    // kube-proxy may also be a static pod, a system service or a part of k3s.
    let has_proxy_process = |node: &str| {
        let path = format!("/api/v1/nodes/{node}:10256/proxy/healthz");
        let answer = kubectl.run(&["get", "--raw", &path, "--request-timeout=10s"]);
        answer.is_ok_and(|answer| is_from_kube_proxy(&answer))
    };
    let running = nodes
        .into_iter()
        .filter(|node| matches!(&node.body, Body::Node(node) if is_reachable(node)));
    let mut names = running.map(|node| node.id.name);
    Ok(names.find(|node| !has_proxy_pod(node) && !has_proxy_process(node)))
}

/// Returns true if kube-proxy has sent this answer from its health port. An agent that replaces
/// kube-proxy answers there too, but only the agent sends `healthy` without `status`.
fn is_from_kube_proxy(answer: &[u8]) -> bool {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Health {
        last_updated: Option<IgnoredAny>,
        healthy: Option<IgnoredAny>,
        status: Option<IgnoredAny>,
    }
    serde_json::from_slice::<Health>(answer).is_ok_and(|health| {
        health.last_updated.is_some() && (health.healthy.is_none() || health.status.is_some())
    })
}

#[cfg(test)]
mod tests {
    use super::is_from_kube_proxy;

    /// Promise: neither the agent's answer nor an unknown one is taken for kube-proxy's. The
    /// answers of an old and a new kube-proxy are (control).
    #[test]
    fn the_agent_is_not_taken_for_kube_proxy() {
        let times = r#""lastUpdated": "1", "currentTime": "2", "nodeEligible": true"#;
        let is_kube_proxy = |rest| is_from_kube_proxy(format!("{{{times}{rest}}}").as_bytes());
        assert!(!is_kube_proxy(r#", "healthy": true"#));
        assert!(!is_from_kube_proxy(b"ok") && !is_from_kube_proxy(b"{}"));
        assert!(is_kube_proxy(""));
        assert!(is_kube_proxy(
            r#", "healthy": true, "status": {"IPv4": {}}"#
        ));
    }
}
