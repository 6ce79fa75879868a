//! Reads the information about the Kubernetes cluster that the connectivity test needs before it
//! creates any objects.

use std::net::SocketAddr;

use berth_conventions::beside::Beside;
use ipnet::IpNet;
use serde_json::Value;

use super::networks::Networks;
use crate::kubernetes::node::Node;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{address, items, text};
use berthctl_common::kubernetes::kubectl::Kubectl;

/// The nodes and settings of the Kubernetes cluster that the connectivity test uses. They are read
/// once, when the test starts.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The `berth-agent` DaemonSet as JSON. The test pods use its image.
    pub agents: Value,
    /// The node that runs the client pod, from which most probes are sent.
    pub first: Node,
    pub second: Option<Node>,
    /// A ready control plane node other than `first` and `second`, if there is one.
    pub control_plane: Option<Node>,
    /// The address of the API server's Service, `default/kubernetes`.
    pub api_server: Option<SocketAddr>,
    pub has_dns: bool,
    pub networks: Networks,
    /// The CIDRs of the other pod network, if Berth runs alongside one.
    pub other_cidrs: Vec<IpNet>,
}

impl Cluster {
    /// Reads the cluster's details with kubectl, and chooses the nodes to test. `named` lists the
    /// nodes that the user selected with `--node`.
    pub fn read(
        kubectl: &Kubectl,
        namespace: Option<&str>,
        named: &[String],
    ) -> Result<Self, Error> {
        let agents = agents(kubectl, namespace)?;
        let nodes = Node::list(kubectl)?;
        let (first, second) = choose(&nodes, named)?;
        let is_third = |node: &&Node| **node != first && Some(*node) != second.as_ref();
        let control_plane = nodes
            .iter()
            .filter(is_third)
            .find(|node| node.is_control_plane && node.is_ready);
        let api = kubectl.json(&["get", "service", "kubernetes", "--namespace=default"])?;
        let port = api["spec"]["ports"][0]["port"]
            .as_u64()
            .and_then(|port| port.try_into().ok());
        let dns = kubectl.json(&[
            "get",
            "services",
            "--all-namespaces",
            "--selector=k8s-app in (kube-dns, coredns)",
        ])?;
        let beside = beside(kubectl, text(&agents["metadata"]["namespace"]))?;
        Ok(Self {
            networks: Networks::from_setting(&beside),
            other_cidrs: beside.cidrs.iter().flat_map(|cidr| cidr.parse()).collect(),
            agents,
            control_plane: control_plane.cloned(),
            first,
            second,
            api_server: address(&api["spec"]["clusterIP"])
                .zip(port)
                .map(SocketAddr::from),
            has_dns: items(&dns["items"]).next().is_some(),
        })
    }

    /// Returns the nodes on which test pods will run.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        [&self.first]
            .into_iter()
            .chain(&self.second)
            .chain(&self.control_plane)
    }
}

/// Reads the Helm value `network.beside`, which describes another pod network that runs alongside
/// Berth. If the value is not set, the result has no CIDRs.
fn beside(kubectl: &Kubectl, namespace: &str) -> Result<Beside, Error> {
    let map = kubectl
        .find("configmaps", "berth-node", Some(namespace))?
        .pop()
        .unwrap_or_default();
    match serde_json::from_str(text(&map["data"]["beside.json"])) {
        Ok(Value::Null) | Err(_) => Ok(Beside::default()),
        Ok(setting) => Beside::parse(&setting)
            .map_err(|why| Error::with_remedy(why, "correct the Helm value network.beside")),
    }
}

fn agents(kubectl: &Kubectl, namespace: Option<&str>) -> Result<Value, Error> {
    match &kubectl.find("daemonsets", "berth-agent", namespace)?[..] {
        [only] => Ok(only.clone()),
        [] => Err(Error::with_remedy(
            "cannot find the DaemonSet berth-agent, whose image the test pods use",
            "install Berth's chart, or check --context and --namespace",
        )),
        _ => Err(Error::with_remedy(
            "Berth is installed in several namespaces",
            "choose one with --namespace",
        )),
    }
}

/// Chooses up to two nodes for the test. The nodes in `named` come first. If there are fewer than
/// two, we add ready nodes. We prefer untainted worker nodes, and among those a second node in a
/// different zone than the first.
fn choose(nodes: &[Node], named: &[String]) -> Result<(Node, Option<Node>), Error> {
    if named.len() > 2 || named.len() == 2 && named[0] == named[1] {
        return Err(Error::with_remedy(
            "--node names more than two nodes, or the same node twice",
            "give --node once, or twice for two different nodes",
        ));
    }
    let find = |name: &String| match nodes.iter().find(|node| node.name == *name) {
        Some(node) if node.is_ready => Ok(node),
        Some(_) => Err(Error::with_remedy(
            format!("node {name} is not ready"),
            format!("see `kubectl describe node {name}`"),
        )),
        None => Err(Error::with_remedy(
            format!("there is no Linux node {name}"),
            "see `kubectl get nodes`",
        )),
    };
    let named: Vec<&Node> = named.iter().map(find).collect::<Result<_, _>>()?;
    let ready = || nodes.iter().filter(|node| node.is_ready);
    let rank = |node: &Node| (node.is_tainted, node.is_control_plane);
    let first = named
        .first()
        .copied()
        .or_else(|| ready().min_by_key(|node| rank(node)))
        .ok_or_else(|| {
            Error::with_remedy(
                "no node is ready",
                "see `kubectl describe nodes`, and the log of berth-agent",
            )
        })?;
    let others = ready().filter(|node| *node != first);
    let second = named
        .get(1)
        .copied()
        .or_else(|| others.min_by_key(|node| (rank(node), node.zone == first.zone)));
    Ok((first.clone(), second.cloned()))
}

#[cfg(test)]
mod tests {
    use super::{Node, choose};

    /// Promise: the test prefers ready workers in different zones, takes the nodes that are named, and refuses what cannot work.
    #[test]
    fn two_ready_workers_are_chosen() {
        let node = |name: &str, zone: &str| Node {
            name: name.into(),
            zone: zone.into(),
            is_ready: name != "down",
            is_control_plane: name == "cp",
            ..Node::default()
        };
        let nodes = [
            node("cp", "c"),
            node("down", "c"),
            node("a1", "a"),
            node("a2", "a"),
            node("b1", "b"),
        ];
        let chosen = |nodes: &[Node], named: &[&str]| {
            let named: Vec<String> = named.iter().map(ToString::to_string).collect();
            match choose(nodes, &named) {
                Ok((first, second)) => {
                    format!("{} {}", first.name, second.unwrap_or_default().name)
                }
                Err(error) => error.to_full_message(),
            }
        };
        assert_eq!(chosen(&nodes, &[]), "a1 b1");
        assert_eq!(chosen(&nodes, &["b1"]), "b1 a1");
        assert_eq!(chosen(&nodes, &["a2", "cp"]), "a2 cp");
        assert_eq!(chosen(&nodes[..2], &[]), "cp ");
        assert!(chosen(&nodes, &["down"]).contains("not ready"));
        assert!(chosen(&nodes, &["typo"]).contains("no Linux node typo"));
        assert!(chosen(&nodes, &["a1", "a1"]).contains("two different"));
        assert!(chosen(&nodes[1..2], &[]).contains("no node is ready"));
    }
}
