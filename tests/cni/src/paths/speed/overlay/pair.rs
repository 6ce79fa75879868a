//! Two nodes that are installed alike, with their pods, their Services and a host outside.

use std::net::SocketAddr;
use std::path::Path;

use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use serde_json::json;

use super::case::{Case, Place};
use crate::admin::until;
use crate::chain::Pod;
use crate::paths::kube_proxy::KubeProxy;
use crate::paths::kubernetes::{Kubernetes, endpoint, pod};
use crate::paths::node::{Node, Running};
use crate::paths::packets::connect;
use crate::paths::services::{endpoints, frontends, service};
use crate::paths::speed::PODS;
use crate::paths::{World, addresses};

/// Each is the only backend of a Service of its own.
#[derive(Clone, Copy)]
pub enum Backend {
    /// On the second node, for calls of the cluster IP.
    OfClusterIp,
    /// On the first node, whose node port is called.
    Near,
    /// On the second node, behind the first one's node port.
    Far,
}

pub struct Pair<'a> {
    pub name: &'static str,
    /// The node that has the client, and whose node ports are called.
    pub node: &'a Node,
    /// The index of that node in the world. The other one is next.
    first: usize,
    pods: [Vec<Running>; 2],
    outside: Namespace,
    /// A cgroup without programs.
    plain: &'a Path,
    /// That of the pods' sockets.
    cgroup: &'a Path,
}

impl Backend {
    const ALL: [Self; 3] = [Self::OfClusterIp, Self::Near, Self::Far];

    /// Counted within the pair.
    fn node(self) -> usize {
        match self {
            Self::Near => 0,
            Self::OfClusterIp | Self::Far => 1,
        }
    }
}

impl<'a> Pair<'a> {
    /// Starts the pods. Their sockets run no programs unless [`Self::wait_for_v2`] follows.
    pub fn start(
        name: &'static str,
        world: &'a World,
        kubernetes: &Kubernetes,
        first: usize,
    ) -> Self {
        let node = &world.nodes[first];
        let plain = node.bpf.cgroup().parent().expect("it is not the root");
        Self {
            name,
            node,
            first,
            pods: [first, first + 1].map(|at| run_pods(world, kubernetes, at)),
            outside: world.machine_on_link(20 + first as u8),
            plain,
            cgroup: plain,
        }
    }

    /// Each has a cluster IP and a node port.
    pub fn services(&self) -> Vec<Report> {
        let facts = |backend: Backend| {
            let name = format!("service-{}", self.number(backend));
            let mut fact = service(&name, self.number(backend));
            fact.ports[0].node_port = self.node_port(backend).into();
            let address = self.pod(backend).addresses[0];
            let only = endpoint(self.first + backend.node(), address);
            [Report::Service(fact), endpoints(&name, [vec![only]])]
        };
        Backend::ALL.into_iter().flat_map(facts).collect()
    }

    /// Returns when the first node has the rules. An earlier SYN would stay in conntrack untranslated, and block the next connection
    /// that draws its port.
    pub fn serve(&self, kubernetes: &Kubernetes, proxies: &[KubeProxy]) {
        let facts = self.services();
        for proxy in &proxies[self.first..self.first + 2] {
            proxy.report(&facts);
        }
        kubernetes.report(facts);
        until("kube-proxy has the Services", || {
            let save = || run("iptables-save", &["-t", "nat"]);
            let rules = self.node.namespace.inside(save);
            let has = |backend| rules.contains(&format!("-d {}/32", self.cluster_ip(backend).ip()));
            Backend::ALL.into_iter().all(has)
        });
    }

    /// Returns when calls are fast. From then on the pods' sockets run the nodes' programs.
    pub fn wait_for_v2(&mut self, world: &World) {
        self.cgroup = self.node.bpf.cgroup();
        let nodes = &world.nodes[self.first..self.first + 2];
        nodes.iter().for_each(Node::wait_for_fast_path);
        self.client().enter_cgroup();
        let server = self.pod(Backend::OfClusterIp);
        let address = self.cluster_ip(Backend::OfClusterIp);
        until("calls of the Service are fast", || {
            let ends = connect(&self.pods[0][0], server, address);
            self.node.carries_fast(&ends)
        });
    }

    /// To a pod of the other node: directly, and by a cluster IP.
    pub fn between_pods(&self) -> [Case<'_>; 2] {
        let by_service = format!("{}, cluster IP", self.name);
        let backend = self.inside(self.pod(Backend::OfClusterIp));
        let address = self.cluster_ip(Backend::OfClusterIp);
        [
            self.to_other_node(),
            Case::new(&by_service, self.client(), backend, address),
        ]
    }

    pub fn to_other_node(&self) -> Case<'_> {
        Case::direct(self.name, self.client(), self.inside(&self.pods[1][0]))
    }

    pub fn client_name(&self) -> &str {
        &self.pods[0][0].pod.name
    }

    pub fn through_node_port(&self, backend: Backend) -> Case<'_> {
        let node = addresses(&self.node.namespace)[0];
        let address = SocketAddr::new(node, self.node_port(backend));
        let server = self.inside(self.pod(backend));
        Case::new(self.name, self.outside(), server, address)
    }

    pub fn to_outside(&self) -> Case<'_> {
        let case = Case::direct(self.name, self.client(), self.outside());
        let node = addresses(&self.node.namespace)[0];
        assert_eq!(case.caller(), node, "{} does not masquerade", self.name);
        case
    }

    fn client(&self) -> Place<'_> {
        self.inside(&self.pods[0][0])
    }

    fn inside<'b>(&'b self, pod: &'b Running) -> Place<'b> {
        Place {
            namespace: pod,
            cgroup: self.cgroup,
        }
    }

    fn outside(&self) -> Place<'_> {
        Place {
            namespace: &self.outside,
            cgroup: self.plain,
        }
    }

    /// The first pod of each node is no backend.
    fn pod(&self, backend: Backend) -> &Running {
        &self.pods[backend.node()][1 + backend as usize]
    }

    /// No other pair's Service has it.
    fn number(&self, backend: Backend) -> u16 {
        (1 + self.first * Backend::ALL.len() + backend as usize) as u16
    }

    fn cluster_ip(&self, backend: Backend) -> SocketAddr {
        frontends(self.number(backend))[0]
    }

    fn node_port(&self, backend: Backend) -> u16 {
        30_000 + self.number(backend)
    }
}

fn run_pods(world: &World, kubernetes: &Kubernetes, at: usize) -> Vec<Running> {
    let names = Vec::from_iter((0..PODS).map(|number| format!("pod-{at}-{number}")));
    kubernetes.report(names.iter().map(|name| pod(at, name, &[])));
    let ipv4 = json!({"ip_stack": "ipv4"});
    names
        .iter()
        .map(|name| world.nodes[at].run_with(Pod::new(name), &ipv4))
        .collect()
}
