//! Every path of a cluster, between pods on every kind of ENI, under each mode of kube-proxy.

use std::net::{IpAddr, SocketAddr};

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kube_proxy::{Frontend, ProxyMode};
use berth_cni_tests::paths::kubernetes::{
    self, Kubernetes, app, endpoint, gone, only, pod, policy,
};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, addresses};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{PolicyPeer, ServiceEndpoint, ServiceFact};
use berth_testkit::namespace::Namespace;
use serde_json::json;

use crate::policy::is_answered;

const APP: &str = "paths";
/// Also each node's first host port, which must not take the Services' calls.
const SERVICE_PORT: u16 = 7000;
const MASQUERADED_PORT: u16 = 81;
/// Plus the pod's number.
const NODE_PORTS: u16 = 30_000;
/// The same with externalTrafficPolicy Local.
const LOCAL_NODE_PORTS: u16 = 31_000;
/// The number of a Service whose backend is on the network of the caller's node.
const ON_HOST: u16 = 99;
/// Plus the pod's number: that of its Service with externalTrafficPolicy Local.
const LOCAL: u16 = 100;

/// A pod with a Service of its own.
pub struct Backend {
    pub pod: Running,
    pub node: usize,
    pub number: u16,
    host_port: u16,
}

pub struct Paths<'a> {
    world: &'a World,
    /// Each node's, IPv4 first.
    node_ips: Vec<Vec<IpAddr>>,
    pub pods: Vec<Backend>,
}

/// Promise: shared and exclusive pods have every path under kube-proxy's NAT rules, and policies hold through Services.
#[test]
pub fn every_path_works_under_nat() {
    let mut world = World::in_vpc(&["--mode shared", "--mode exclusive"]);
    let kubernetes = world.enforce_beside_kube_proxy();
    let pods = [(0, "shared-1"), (0, "shared-2"), (1, "own-1"), (1, "own-2")];
    every_path_works(&world, &kubernetes, ProxyMode::Nat, &pods);
}

/// `pods`: each with its node's index.
pub fn every_path_works(
    world: &World,
    kubernetes: &Kubernetes,
    mode: ProxyMode,
    pods: &[(usize, &str)],
) -> Vec<Backend> {
    let paths = Paths::start(world, kubernetes, pods);
    for (at, node) in world.nodes.iter().enumerate() {
        node.install_kube_proxy(mode, &paths.frontends(at));
    }
    if mode == ProxyMode::Ipvs {
        wait_until_agents_notice_ipvs(world);
    }
    paths.everybody_is_reached();
    paths.policies_hold(kubernetes);
    paths.pods
}

pub fn wait_until_agents_notice_ipvs(world: &World) {
    for node in &world.nodes {
        until("the agent has noticed IPVS", || {
            !node.nft("list chain inet berth arriving").contains("fib")
        });
    }
}

pub fn service(number: u16, family: usize) -> SocketAddr {
    let both = [
        IpAddr::from([172, 16, 1, number as u8]),
        IpAddr::from([0xfd00, 0x16, 0, 0, 0, 0, 0, 0x100 + number]),
    ];
    (both[family], SERVICE_PORT).into()
}

/// `node_port`: 0 = none.
fn service_fact(number: u16, node_port: u16) -> ServiceFact {
    let ips = [0, 1].map(|family| service(number, family).ip());
    let mut fact = kubernetes::service(&format!("service-{number}"), &ips, SERVICE_PORT);
    let mut second = fact.ports[0].clone();
    second.name = "second".into();
    second.port = MASQUERADED_PORT.into();
    fact.ports[0].node_port = node_port.into();
    fact.ports.push(second);
    fact
}

fn with_slice(service: ServiceFact, endpoints: Vec<ServiceEndpoint>) -> [Report; 2] {
    let mut slice = kubernetes::slice(&service.name, &service.name, endpoints);
    let mut second = slice.ports[0].clone();
    second.name = "second".into();
    slice.ports.push(second);
    [Report::Service(service), Report::EndpointSlice(slice)]
}

impl<'a> Paths<'a> {
    pub fn start(world: &'a World, kubernetes: &Kubernetes, names: &[(usize, &str)]) -> Self {
        let mut pods: Vec<Backend> = Vec::new();
        for (&(node, name), number) in names.iter().zip(1..) {
            let host_port =
                SERVICE_PORT + pods.iter().filter(|backend| backend.node == node).count() as u16;
            let ports = json!({"runtimeConfig": {"portMappings": [{"hostPort": host_port, "containerPort": PORT}]}});
            kubernetes.report([pod(node, name, &[("app", APP)])]);
            let pod = world.nodes[node].run_with(Pod::new(name), &ports);
            // A real pod inherits it from its node.
            sysctl(&pod, "ipv4/conf/all/rp_filter=1");
            pods.push(Backend {
                pod,
                node,
                number,
                host_port,
            });
        }
        let node_ips = world
            .nodes
            .iter()
            .map(|node| addresses(&node.namespace))
            .collect();
        Self {
            world,
            node_ips,
            pods,
        }
    }

    fn host(&self, node: usize) -> &Namespace {
        &self.world.nodes[node].namespace
    }

    fn frontends(&self, node: usize) -> Vec<Frontend> {
        let mut all = Vec::new();
        let mut add = |address: SocketAddr, backend, is_masqueraded| {
            all.push(Frontend {
                address,
                backend,
                is_masqueraded,
            })
        };
        for (family, &own) in self.node_ips[node].iter().enumerate() {
            add(service(ON_HOST, family), own, false);
            for backend in &self.pods {
                let (service, pod) = (
                    service(backend.number, family),
                    backend.pod.addresses[family],
                );
                add(service, pod, false);
                add((service.ip(), MASQUERADED_PORT).into(), pod, true);
                add((own, NODE_PORTS + backend.number).into(), pod, true);
                if backend.node == node {
                    add((own, LOCAL_NODE_PORTS + backend.number).into(), pod, false);
                }
            }
        }
        all
    }

    /// The same frontends as Kubernetes' objects. kube-proxy's flags decide whether it masquerades calls to their cluster IPs.
    pub fn services(&self) -> Vec<Report> {
        let mut on_host = service_fact(ON_HOST, 0);
        on_host.internal_local = true;
        let nodes = self.node_ips.iter().enumerate();
        let hosts = nodes.flat_map(|(node, ips)| ips.iter().map(move |ip| endpoint(node, *ip)));
        let mut all = Vec::from(with_slice(on_host, hosts.collect()));
        for backend in &self.pods {
            let mut local = service_fact(LOCAL + backend.number, LOCAL_NODE_PORTS + backend.number);
            local.external_local = true;
            for fact in [
                service_fact(backend.number, NODE_PORTS + backend.number),
                local,
            ] {
                let endpoints = backend
                    .pod
                    .addresses
                    .iter()
                    .map(|ip| endpoint(backend.node, *ip));
                all.extend(with_slice(fact, endpoints.collect()));
            }
        }
        all
    }

    pub fn everybody_is_reached(&self) {
        for to in &self.pods {
            for family in [0, 1] {
                self.hosts_reach(to, family);
                self.pods_reach(to, family);
            }
        }
    }

    fn hosts_reach(&self, to: &Backend, family: usize) {
        let (outside, home) = (&self.world.outside, self.node_ips[to.node][family]);
        for (node, ips) in self.node_ips.iter().enumerate() {
            talk(self.host(node), &to.pod, (to.pod.addresses[family], PORT));
            talk(self.host(node), &to.pod, service(to.number, family));
            talk(outside, &to.pod, (ips[family], NODE_PORTS + to.number));
        }
        talk(outside, &to.pod, (home, LOCAL_NODE_PORTS + to.number));
        talk(outside, &to.pod, (home, to.host_port));
        talk(&to.pod, self.host(to.node), service(ON_HOST, family));
    }

    fn pods_reach(&self, to: &Backend, family: usize) {
        let (service, home) = (service(to.number, family), self.node_ips[to.node][family]);
        for from in &self.pods {
            talk(&from.pod, &to.pod, (to.pod.addresses[family], PORT));
            talk(&from.pod, &to.pod, service);
            talk(&from.pod, &to.pod, (service.ip(), MASQUERADED_PORT));
            talk(&from.pod, &to.pod, (home, NODE_PORTS + to.number));
            talk(&from.pod, &to.pod, (home, to.host_port));
        }
    }

    /// Closed, open to each other, and closed the other way. So no step passes by the rules of the one before.
    pub fn policies_hold(&self, kubernetes: &Kubernetes) {
        let nodes = self.node_ips.iter().flatten().map(|ip| PolicyPeer {
            cidr: format!("{ip}/{}", if ip.is_ipv6() { 128 } else { 32 }),
            ..PolicyPeer::default()
        });
        let egress = only(nodes.chain([app(APP)]));
        kubernetes.report([policy(APP, APP, only([]), egress.clone())]);
        self.only_own_services_answer();
        kubernetes.report([policy(APP, APP, only([app(APP)]), egress)]);
        for to in &self.pods {
            for family in [0, 1] {
                for from in &self.pods {
                    let service = service(to.number, family);
                    talk(&from.pod, &to.pod, service);
                    talk(&from.pod, &to.pod, (service.ip(), MASQUERADED_PORT));
                }
                talk(
                    self.host(to.node),
                    &to.pod,
                    (to.pod.addresses[family], PORT),
                );
                talk(&to.pod, self.host(to.node), service(ON_HOST, family));
            }
        }
        kubernetes.report([policy(APP, APP, None, only([]))]);
        self.only_own_services_answer();
        kubernetes.report([gone(policy(APP, APP, None, None))]);
    }

    /// Each pod calls the next. They do so at once, because each waits for silence.
    fn only_own_services_answer(&self) {
        std::thread::scope(|scope| {
            for (from, to) in self.pods.iter().zip(self.pods.iter().cycle().skip(1)) {
                scope.spawn(move || {
                    for at in [0, 1].map(|family| service(to.number, family)) {
                        let what = format!("{} is cut off from {at}", from.pod.name());
                        until(&what, || !is_answered(&from.pod, &to.pod, at));
                    }
                });
            }
        });
        for backend in &self.pods {
            for family in [0, 1] {
                talk(&backend.pod, &backend.pod, service(backend.number, family));
            }
        }
    }
}
