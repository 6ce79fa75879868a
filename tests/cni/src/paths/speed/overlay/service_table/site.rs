//! A cluster with one node for each [`Translator`], and one more node that only runs backends.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use berth_proto::v1::ServiceEndpoint;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use serde_json::json;

use crate::admin::until_within;
use crate::chain::Pod;
use crate::paths::kube_proxy::KubeProxy;
use crate::paths::kubernetes::{Kubernetes, endpoint};
use crate::paths::node::{Node, Running};
use crate::paths::services::{Backend, ask, endpoints, frontends, service};
use crate::paths::speed::NO_TABLE;
use crate::paths::speed::overlay::case::{Case, Place};
use crate::paths::speed::overlay::{AUTO_OPTION, V1_OPTION};
use crate::paths::speed::processes::{processor_ms, wait_until_idle};
use crate::paths::{POD_CIDRS, World, addresses};

/// The index of the node that only runs backends. It translates nothing.
const FAR: usize = Translator::ALL.len();
/// The number of the Service whose endpoint changes. Lower numbers belong to the measured calls.
const CHANGING: u16 = 2 * FAR as u16 + 1;
const LOADED_WITHIN: Duration = Duration::from_secs(600);
const IDLE_FOR: Duration = Duration::from_secs(5);
const TABLE_OPTION: &str = "--replace-kube-proxy=auto";

/// The program that translates the Services on a node. The value is also that node's index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Translator {
    Iptables,
    Nftables,
    Table,
    TableOnV1,
}

#[derive(Clone, Copy)]
pub enum Way {
    /// An outside host calls a node port, whose backend is on that node.
    NodePortToNear,
    /// An outside host calls a node port, whose backend is on another node.
    NodePortToFar,
    /// A pod calls a cluster IP, whose backend is on another node.
    ClusterIp,
}

pub struct Site {
    /// The processes of the first two nodes.
    proxies: Vec<KubeProxy>,
    kubernetes: Kubernetes,
    /// The two backends of each translator: a pod on its node, and a pod on the far node.
    pods: [[Running; 2]; FAR],
    /// These take turns as the backend of the changing Service.
    changing: [Backend; 2],
    /// The address of the changing Service's node port, on each translator's node.
    probes: [SocketAddr; FAR],
    outside: Namespace,
    world: World,
}

impl Translator {
    pub const ALL: [Self; 4] = [Self::Iptables, Self::Nftables, Self::Table, Self::TableOnV1];

    pub fn name(self) -> &'static str {
        match self {
            Self::Iptables => "iptables",
            Self::Nftables => "nftables",
            Self::Table => "table",
            Self::TableOnV1 => "table on V1",
        }
    }
}

impl Site {
    /// Starts a cluster with this many Services. kube-proxy does not run until its first load.
    pub fn start(services: u16) -> Self {
        let mut world = World::routed(0);
        let mut proxies = Vec::new();
        for (translator, number) in Translator::ALL.into_iter().zip(1..) {
            let host = world.machine_on_link(number);
            let options = match translator {
                Translator::Iptables | Translator::Nftables => {
                    let cidrs = POD_CIDRS.join(",");
                    let flags = ["--proxy-mode", translator.name(), "--cluster-cidr", &cidrs];
                    proxies.push(KubeProxy::start(&host, &format!("node-{number}"), &flags));
                    [AUTO_OPTION, NO_TABLE]
                }
                Translator::Table => [AUTO_OPTION, TABLE_OPTION],
                Translator::TableOnV1 => [V1_OPTION, TABLE_OPTION],
            };
            world.join_overlay(host, &[&["--overlay=vxlan"], &options[..]].concat());
        }
        let far = world.machine_on_link(FAR as u8 + 1);
        world.join_overlay(far, &["--overlay=vxlan", AUTO_OPTION, NO_TABLE]);
        proxies.iter_mut().for_each(KubeProxy::kill);
        let run = |node: usize, at: usize| {
            let pod = Pod::new(&format!("pod-{node}-{at}"));
            world.nodes[node].run_with(pod, &json!({"ip_stack": "ipv4"}))
        };
        let site = Self {
            proxies,
            kubernetes: Kubernetes::start(&world, Vec::new()),
            pods: std::array::from_fn(|at| [run(at, at), run(FAR, at)]),
            changing: ["one", "other"].map(|name| Backend::start(&world, FAR, name)),
            probes: std::array::from_fn(|at| node_port(&world.nodes[at], CHANGING)),
            outside: world.machine_on_link(20),
            world,
        };
        site.report(site.services(services));
        for translator in [Translator::Table, Translator::TableOnV1] {
            site.wait_for_backend(translator as usize, &site.changing[0]);
        }
        site
    }

    /// The Services that nobody calls have one endpoint each, and no node port.
    fn services(&self, count: u16) -> Vec<Report> {
        let mut all = Vec::from(facts(CHANGING, self.changing[0].ready()));
        for (at, pods) in self.pods.iter().enumerate() {
            for (side, node) in [at, FAR].into_iter().enumerate() {
                all.extend(facts(
                    number(at, side),
                    vec![endpoint(node, pods[side].addresses[0])],
                ));
            }
        }
        for number in CHANGING + 1..=count {
            let [high, low] = number.to_be_bytes();
            let only = endpoint(FAR, [10, 100, high, low].into());
            all.extend(facts(number, vec![only]));
        }
        all
    }

    fn report(&self, facts: Vec<Report>) {
        self.proxies.iter().for_each(|proxy| proxy.report(&facts));
        self.kubernetes.report(facts);
    }

    /// Removes the node's Services, starts its translator again, and returns the processor time
    /// that the new process uses until it is idle.
    pub fn first_load_ms(&mut self, translator: Translator) -> f64 {
        let at = translator as usize;
        let node = &mut self.world.nodes[at];
        if let Some(proxy) = self.proxies.get_mut(at) {
            proxy.kill();
            let table = if translator == Translator::Iptables {
                "nat"
            } else {
                "kube-proxy"
            };
            node.nft(&format!("delete table ip {table}"));
            proxy.restart(&node.namespace);
        } else {
            node.agent.stop();
            node.nft("delete table inet berth-nat-bypass");
            if translator == Translator::Table {
                std::fs::remove_dir_all(node.bpf.folder().join("services")).expect("V2 has maps");
            }
            // The agent may have been stopped before it saved the file.
            drop(std::fs::remove_file(node.agent.state().join("services")));
            node.restart_agent();
        }
        self.wait_for_backend(at, &self.changing[0]);
        wait_until_idle(self.process_id(at));
        processor_ms(self.process_id(at))
    }

    /// Changes one endpoint this many times, and returns each translator's mean processor time.
    /// The mean also covers work that a process puts off, such as saving a file.
    pub fn change_ms(&self, changes: usize) -> [f64; FAR] {
        let used_ms = self.processor_ms_during(|| {
            for backend in self.changing.iter().cycle().skip(1).take(changes) {
                let [_, slice] = facts(CHANGING, backend.ready());
                self.report(vec![slice]);
                (0..FAR).for_each(|at| self.wait_for_backend(at, backend));
            }
            (0..FAR).for_each(|at| wait_until_idle(self.process_id(at)));
        });
        used_ms.map(|total_ms| total_ms / changes as f64)
    }

    /// Returns each translator's processor time for one second in which nothing changes.
    pub fn idle_ms(&self) -> [f64; FAR] {
        let used_ms = self.processor_ms_during(|| sleep(IDLE_FOR));
        used_ms.map(|total_ms| total_ms / IDLE_FOR.as_secs_f64())
    }

    fn processor_ms_during(&self, work: impl FnOnce()) -> [f64; FAR] {
        let before_ms: [f64; FAR] = std::array::from_fn(|at| processor_ms(self.process_id(at)));
        work();
        std::array::from_fn(|at| processor_ms(self.process_id(at)) - before_ms[at])
    }

    fn wait_for_backend(&self, at: usize, backend: &Backend) {
        until_within(LOADED_WITHIN, "the node port leads to the backend", || {
            let answer = ask(&self.outside, self.probes[at]);
            answer.is_ok_and(|answer| answer.backend == backend.pod.pod.name)
        });
    }

    fn process_id(&self, at: usize) -> u32 {
        let agent = self.world.nodes[at].agent.process_id();
        self.proxies.get(at).map_or(agent, KubeProxy::process_id)
    }

    /// No socket runs eBPF programs. They translate none of these calls, and the programs of all
    /// nodes would add the same time to each case.
    pub fn case(&self, translator: Translator, way: Way) -> Case<'_> {
        let at = translator as usize;
        let node = &self.world.nodes[at];
        let cgroup = node.bpf.cgroup().parent().expect("it is not the root");
        let place = |namespace| Place { namespace, cgroup };
        let [near, far] = self.pods[at].each_ref().map(|pod| place(pod));
        let outside = place(&self.outside);
        let name = translator.name();
        match way {
            Way::NodePortToNear => Case::new(name, outside, near, node_port(node, number(at, 0))),
            Way::NodePortToFar => Case::new(name, outside, far, node_port(node, number(at, 1))),
            Way::ClusterIp => Case::new(name, near, far, frontends(number(at, 1))[0]),
        }
    }
}

/// Returns the number of the Service whose backend is `pods[at][side]`.
fn number(at: usize, side: usize) -> u16 {
    (1 + 2 * at + side) as u16
}

fn node_port(node: &Node, number: u16) -> SocketAddr {
    SocketAddr::new(addresses(&node.namespace)[0], 30_000 + number)
}

/// Returns an IPv4 Service with one TCP port, and its slice.
fn facts(number: u16, mut all: Vec<ServiceEndpoint>) -> [Report; 2] {
    let name = format!("service-{number}");
    let mut fact = service(&name, number);
    fact.cluster_ips.truncate(1);
    fact.ports.truncate(1);
    if number <= CHANGING {
        fact.ports[0].node_port = (30_000 + number).into();
    }
    all.retain(|endpoint| !endpoint.address.contains(':'));
    [Report::Service(fact), endpoints(&name, [all])]
}
