//! Defines the network paths that the connectivity test tries, and the advice to give when one
//! fails. This module does no I/O.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::Serialize;

use super::cluster::Cluster;
use super::networks::Networks;
use super::probe::{Expect, Probe};
use crate::kubernetes::node::Node;

/// The TCP port on which the test pods and their Services listen.
pub(super) const PORT: u16 = 8080;
const ONE_NODE: &str = "the cluster has only one ready node";

/// Identifies one of the pods that the connectivity test starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pod {
    Client,
    /// A server pod on the same node as the client pod. It opts out of Berth's socket-level Service
    /// translation. So its packets to a node port leave the pod untranslated, and the node receives
    /// them as it would from a client outside the cluster.
    Near,
    /// A server pod on the second node. It is also reachable through a node port and a host port.
    Far,
    /// A host-network pod on the first node. `SecondHost` and `ControlPlaneHost` do the same on the
    /// other nodes. Their probes test connections that start on the node itself.
    FirstHost,
    SecondHost,
    ControlPlaneHost,
    /// A pod on the first node that uses the other pod network instead of Berth's. `OtherFar` does
    /// the same on the second node.
    OtherNear,
    OtherFar,
}

/// The IP addresses and ports of the test pods and their Services.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    pub pods: BTreeMap<Pod, Vec<IpAddr>>,
    pub services: BTreeMap<Pod, Vec<IpAddr>>,
    pub node_port: u16,
    pub host_port: u16,
}

/// The part of the network that a test path exercises. It determines the advice that is shown if
/// the path fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Layer {
    SameNode,
    BetweenNodes,
    BetweenNetworks,
    Mtu,
    Services,
    NodePorts,
    HostPorts,
    ApiServer,
    Dns,
    Outside,
}

/// The result of testing one network path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The test traffic got through.
    Ok,
    /// The test traffic did not get through.
    Failed,
    /// The path cannot be tested in this cluster.
    Skipped,
}

/// One network path to test, with its result. Each path is one row of the output table.
#[derive(Clone, Debug, Serialize)]
pub struct Path {
    /// A description of the path, such as "pod to a pod of another node".
    pub name: &'static str,
    /// The address family, "IPv4" or "IPv6". `None` if it is unknown.
    pub family: Option<&'static str>,
    /// The name of the node from which the test traffic is sent.
    pub node: Option<String>,
    /// The destination of the test traffic, as HOST:PORT or as a name to resolve.
    pub target: Option<String>,
    /// Whether the path worked, failed or was skipped.
    pub result: Outcome,
    /// The reason why the path failed or was skipped.
    pub reason: Option<String>,
    #[serde(skip)]
    layer: Layer,
    #[serde(skip)]
    pub(super) pod: Pod,
    /// The probe that tests this path, or `None` if the path is skipped.
    #[serde(skip)]
    pub(super) probe: Option<Probe>,
}

/// The destination of a test path. It is resolved to an address separately for each address family.
#[derive(Clone, Copy)]
enum To {
    Pod(Pod),
    Transfer(Pod),
    Service(Pod),
    NodePort(Pod),
    HostPort,
}

#[rustfmt::skip]
const IN_EACH_FAMILY: [(&str, Layer, Pod, To); 16] = [
    ("pod to a pod of its node", Layer::SameNode, Pod::Client, To::Pod(Pod::Near)),
    ("pod to a pod of another node", Layer::BetweenNodes, Pod::Client, To::Pod(Pod::Far)),
    ("1 MiB to a pod of another node and back", Layer::Mtu, Pod::Client, To::Transfer(Pod::Far)),
    ("pod to a Service on its node", Layer::Services, Pod::Client, To::Service(Pod::Near)),
    ("pod to a Service on another node", Layer::Services, Pod::Client, To::Service(Pod::Far)),
    ("pod to its own Service", Layer::Services, Pod::Client, To::Service(Pod::Client)),
    ("node to its pod", Layer::SameNode, Pod::FirstHost, To::Pod(Pod::Near)),
    ("node to a pod of another node", Layer::BetweenNodes, Pod::FirstHost, To::Pod(Pod::Far)),
    ("node to a Service on another node", Layer::Services, Pod::FirstHost, To::Service(Pod::Far)),
    ("control plane to a pod", Layer::BetweenNodes, Pod::ControlPlaneHost, To::Pod(Pod::Near)),
    ("control plane to a Service, as for webhooks", Layer::Services, Pod::ControlPlaneHost, To::Service(Pod::Near)),
    ("node to a node port on the pod's node", Layer::NodePorts, Pod::FirstHost, To::NodePort(Pod::Far)),
    ("node to a node port on another node", Layer::NodePorts, Pod::SecondHost, To::NodePort(Pod::Client)),
    ("as from outside: node port on the pod's node", Layer::NodePorts, Pod::Near, To::NodePort(Pod::Far)),
    ("as from outside: node port on another node", Layer::NodePorts, Pod::Near, To::NodePort(Pod::Near)),
    ("node to a host port", Layer::HostPorts, Pod::FirstHost, To::HostPort),
];

#[rustfmt::skip]
const BETWEEN_NETWORKS: [(&str, Layer, Pod, To); 7] = [
    ("pod to the other network on its node", Layer::BetweenNetworks, Pod::Client, To::Pod(Pod::OtherNear)),
    ("pod to the other network on another node", Layer::BetweenNetworks, Pod::Client, To::Pod(Pod::OtherFar)),
    ("1 MiB to the other network and back", Layer::Mtu, Pod::Client, To::Transfer(Pod::OtherFar)),
    ("pod to a Service on the other network", Layer::Services, Pod::Client, To::Service(Pod::OtherFar)),
    ("other network to a pod of its node", Layer::BetweenNetworks, Pod::OtherNear, To::Pod(Pod::Near)),
    ("other network to a pod of another node", Layer::BetweenNetworks, Pod::OtherNear, To::Pod(Pod::Far)),
    ("other network to a Service", Layer::Services, Pod::OtherNear, To::Service(Pod::Far)),
];

impl Pod {
    pub const ALL: [Self; 8] = [
        Self::Client,
        Self::Near,
        Self::Far,
        Self::FirstHost,
        Self::SecondHost,
        Self::ControlPlaneHost,
        Self::OtherNear,
        Self::OtherFar,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Near => "near",
            Self::Far => "far",
            Self::FirstHost => "first-host",
            Self::SecondHost => "second-host",
            Self::ControlPlaneHost => "control-plane-host",
            Self::OtherNear => "other-near",
            Self::OtherFar => "other-far",
        }
    }

    pub fn is_on_host(self) -> bool {
        matches!(
            self,
            Self::FirstHost | Self::SecondHost | Self::ControlPlaneHost
        )
    }

    pub fn is_on_other_network(self) -> bool {
        matches!(self, Self::OtherNear | Self::OtherFar)
    }

    /// Returns the node on which this test pod runs, or `None` if the pod is not used in this
    /// cluster.
    pub fn node(self, cluster: &Cluster) -> Option<&Node> {
        match self {
            _ if self.is_on_other_network() && !cluster.networks.has_both() => None,
            Self::Client | Self::Near | Self::FirstHost | Self::OtherNear => Some(&cluster.first),
            Self::Far | Self::SecondHost | Self::OtherFar => cluster.second.as_ref(),
            Self::ControlPlaneHost => cluster.control_plane.as_ref(),
        }
    }
}

/// Lists all paths to test, for each address family that the client pod has. The paths are returned
/// untested.
pub(super) fn plan(cluster: &Cluster, addresses: &Addresses, outside: &[String]) -> Vec<Path> {
    let path = |name, layer, pod: Pod, family, probe: Result<Probe, String>| Path {
        name,
        family,
        node: pod.node(cluster).map(|node| node.name.clone()),
        target: probe.as_ref().ok().map(|probe| probe.target.clone()),
        result: Outcome::Skipped,
        reason: probe.as_ref().err().cloned(),
        layer,
        pod,
        probe: probe.ok(),
    };
    let mut paths = Vec::new();
    let mut wanted = IN_EACH_FAMILY.to_vec();
    if let Some(why) = why_untestable(cluster, addresses) {
        paths.push(path(
            "between the two pod networks",
            Layer::BetweenNetworks,
            Pod::Client,
            None,
            Err(why),
        ));
    } else if cluster.networks.has_both() {
        wanted.extend(BETWEEN_NETWORKS);
    }
    for own in addresses.pods.get(&Pod::Client).into_iter().flatten() {
        let family = Family {
            cluster,
            addresses,
            name: family_of(*own),
        };
        for &(name, layer, pod, to) in &wanted {
            paths.push(path(
                name,
                layer,
                pod,
                Some(family.name),
                family.probe(pod, to),
            ));
        }
    }
    let mut from_client = |name, layer, target: Result<String, &str>, expect| {
        let address = target
            .as_ref()
            .ok()
            .and_then(|target| target.parse::<SocketAddr>().ok());
        let probe = target
            .map(|target| Probe { target, expect })
            .map_err(str::to_owned);
        paths.push(path(
            name,
            layer,
            Pod::Client,
            address.map(|address| family_of(address.ip())),
            probe,
        ));
    };
    let api = cluster
        .api_server
        .map(|address| address.to_string())
        .ok_or("the API server's Service (default/kubernetes) has no address");
    from_client(
        "pod to the API server",
        Layer::ApiServer,
        api,
        Expect::Connection,
    );
    let name = cluster
        .has_dns
        .then(|| "kubernetes.default.svc".to_owned())
        .ok_or("the cluster has no DNS Service");
    from_client(
        "pod resolves a Service's name",
        Layer::Dns,
        name,
        Expect::Address,
    );
    let unnamed = outside.is_empty().then_some(Err(
        "no host outside the cluster was given; to test one, use --outside HOST:PORT",
    ));
    for host in outside.iter().cloned().map(Ok).chain(unnamed) {
        from_client(
            "pod to an outside host",
            Layer::Outside,
            host,
            Expect::Connection,
        );
    }
    paths
}

/// Returns the reason why connectivity between the two pod networks cannot be tested. Returns
/// `None` if it can be tested, or if there is only one network.
fn why_untestable(cluster: &Cluster, addresses: &Addresses) -> Option<String> {
    match cluster.networks {
        Networks::Only => return None,
        Networks::OneOfTwo(why) => return Some(why.to_owned()),
        Networks::Both | Networks::BothInNamespace => {}
    }
    addresses.pods.iter().find_map(|(pod, own)| {
        let first = own.first().filter(|_| !pod.is_on_host())?;
        let is_other = cluster.other_cidrs.iter().any(|cidr| own.iter().any(|address| cidr.contains(address)));
        (is_other != pod.is_on_other_network()).then(|| {
            format!("the test pod {} has {first}, which network.beside should not give it; see `kubectl berth check`", pod.name())
        })
    })
}

fn family_of(address: IpAddr) -> &'static str {
    if address.is_ipv6() { "IPv6" } else { "IPv4" }
}

/// Builds the probes for one address family. An error from its methods is the reason why a path has
/// to be skipped.
struct Family<'a> {
    cluster: &'a Cluster,
    addresses: &'a Addresses,
    name: &'static str,
}

impl Family<'_> {
    fn probe(&self, from: Pod, to: To) -> Result<Probe, String> {
        if from.is_on_host() {
            self.node_address(from)?;
        } else {
            self.address_of(from, &self.addresses.pods, "pod")?;
        }
        // For a Service, also require that its backend pod has an address of this family. The other
        // pod network may lack a family that the Service has.
        if let To::Service(pod) = to {
            self.address_of(pod, &self.addresses.pods, "pod")?;
        }
        let addresses = self.addresses;
        let (target, answering) = match to {
            To::Pod(pod) => (
                (self.address_of(pod, &addresses.pods, "pod")?, PORT),
                Some(pod),
            ),
            To::Transfer(pod) => ((self.address_of(pod, &addresses.pods, "pod")?, PORT), None),
            To::Service(pod) => (
                (self.address_of(pod, &addresses.services, "Service")?, PORT),
                Some(pod),
            ),
            To::NodePort(beside) => {
                self.address_of(Pod::Far, &addresses.services, "Service")?;
                (
                    (self.node_address(beside)?, addresses.node_port),
                    Some(Pod::Far),
                )
            }
            To::HostPort => (
                (self.node_address(Pod::Far)?, addresses.host_port),
                Some(Pod::Far),
            ),
        };
        Ok(Probe {
            target: SocketAddr::from(target).to_string(),
            expect: answering.map_or(Expect::Transfer, |pod| {
                Expect::Greeting(pod.name().to_owned())
            }),
        })
    }

    fn node(&self, pod: Pod) -> Result<&Node, &'static str> {
        pod.node(self.cluster).ok_or(match pod {
            Pod::ControlPlaneHost => "no other ready node runs the control plane",
            _ => ONE_NODE,
        })
    }

    fn node_address(&self, pod: Pod) -> Result<IpAddr, String> {
        let node = self.node(pod)?;
        self.first_of_family(&node.addresses)
            .ok_or_else(|| format!("node {} has no {} address", node.name, self.name))
    }

    fn address_of(
        &self,
        pod: Pod,
        all: &BTreeMap<Pod, Vec<IpAddr>>,
        kind: &str,
    ) -> Result<IpAddr, String> {
        self.node(pod)?;
        let address = all.get(&pod).and_then(|own| self.first_of_family(own));
        address.ok_or_else(|| format!("the {kind} has no {} address", self.name))
    }

    fn first_of_family(&self, addresses: &[IpAddr]) -> Option<IpAddr> {
        addresses
            .iter()
            .copied()
            .find(|address| family_of(*address) == self.name)
    }
}

/// Returns advice for fixing the failed paths. If pods cannot reach each other directly, then paths
/// through Services or DNS fail as a consequence. In that case we leave out the advice for those
/// paths.
pub fn advice(paths: &[Path]) -> Vec<&'static str> {
    let failed = paths.iter().filter(|path| path.result == Outcome::Failed);
    let mut layers: Vec<Layer> = failed.map(|path| path.layer).collect();
    layers.sort();
    layers.dedup();
    if let Some(&lowest) = layers
        .first()
        .filter(|lowest| **lowest <= Layer::BetweenNetworks)
    {
        layers
            .retain(|layer| *layer <= lowest.max(Layer::BetweenNodes) || *layer == Layer::Outside);
    }
    layers.into_iter().map(Layer::advice).collect()
}

impl Layer {
    fn advice(self) -> &'static str {
        match self {
            Self::SameNode => {
                "A pod is unreachable from its own node. Check for a firewall on the node, a cluster-wide network policy, and warnings in the node's berth-agent log."
            }
            Self::BetweenNodes => {
                "Pod traffic does not pass between the nodes. With the overlay, allow its UDP port (4789 by default) between all nodes; without it, the nodes' network must carry the pods' addresses. `kubectl berth check` shows problems that the agents have found."
            }
            Self::BetweenNetworks => {
                "Berth's pods and the other network's do not reach each other. Check that the Helm value network.beside.cidrs has all of that network's ranges, and that none of its own policies drops Berth's subnets; see also `kubectl berth check`."
            }
            Self::Mtu => {
                "Small packets pass between the nodes, but large ones do not. Lower the MTU of the nodes' uplinks, or the Helm value network.mtu (`mtu` in the CNI configuration), to fit the network between them."
            }
            Self::Services => {
                "Pods are reachable directly, but not through Services. Run `kubectl berth check`, and check kube-proxy if these nodes have it; if it is only slow, raise --timeout."
            }
            Self::NodePorts => {
                "A node port is unreachable. Allow the node port range (30000-32767 by default) between the nodes, and check kube-proxy. Without kube-proxy, set the Helm value network.replaceKubeProxy=auto, and run `kubectl berth check`."
            }
            Self::HostPorts => {
                "The host port is unreachable. Check that the nodes' firewall allows it, and that the CNI configuration has the capability portMappings."
            }
            Self::ApiServer => {
                "Pods cannot reach the API server. Check that Services work, and that the control plane accepts connections from the nodes; if it has no route to the pods, set the Helm value network.masquerade=true (`ipMasq` in the CNI configuration)."
            }
            Self::Dns => {
                "DNS lookups fail. Check that the cluster's DNS pods are ready, and check the kubelets' clusterDNS setting."
            }
            Self::Outside => {
                "The outside host is unreachable. Try it from the node; if that works, set the Helm value network.masquerade=true (`ipMasq` in the CNI configuration), or route the pods' subnet back to the nodes."
            }
        }
    }
}

#[cfg(test)]
mod tests;
