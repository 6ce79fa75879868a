//! A new connection beside the real kube-proxy, among few Services and among many.

use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use berth_testkit_core::measurement::Section;
use berth_testkit_core::measurement::Target::AtMost;

use super::case::{Case, Place, connection_us};
use super::pair::Pair;
use super::{AUTO_OPTION, V1_OPTION, row};
use crate::admin::until;
use crate::paths::World;
use crate::paths::kube_proxy::KubeProxy;
use crate::paths::kubernetes::{Kubernetes, endpoint};
use crate::paths::services::{endpoints, service};
use crate::paths::speed::NO_VXLAN;

const TITLE: &str = "Among 10 and 5,000 Services";
/// The name, the agents' option and the number of Services of each pair of nodes.
const PAIRS: [(&str, &str, u16); 4] = [
    ("V2, 10", AUTO_OPTION, 10),
    ("V2, 5,000", AUTO_OPTION, 5_000),
    ("V1, 10", V1_OPTION, 10),
    ("V1, 5,000", V1_OPTION, 5_000),
];
const HOSTS: [(&str, u16); 2] = [("hosts, 10", 10), ("hosts, 5,000", 5_000)];
/// The pairs' own Services have lower numbers.
const FIRST_NUMBER: u16 = 100;

/// IPv4 only.
pub fn measure() -> Section {
    if !crate::virtual_machine::has_vxlan() {
        return Section::skipped(TITLE, NO_VXLAN);
    }
    let mut world = World::routed(0);
    let mut proxies = Vec::new();
    for (_, option, count) in PAIRS {
        for _ in 0..2 {
            let proxy = world.join_as_installed(&[option]);
            let node = world.nodes.last().expect("it has joined");
            fill(&proxy, &node.namespace, count);
            proxies.push(proxy);
        }
    }
    let hosts = [[11, 12], [13, 14]].map(|pair| pair.map(|number| world.machine_on_link(number)));
    for (pair, (_, count)) in hosts.iter().zip(HOSTS) {
        for host in pair {
            let proxy = KubeProxy::with_defaults(host, "host");
            fill(&proxy, host, count);
            proxies.push(proxy);
        }
    }
    let kubernetes = Kubernetes::start(&world, fillers(5_000));
    let mut pairs = Vec::new();
    for (at, (name, option, _)) in PAIRS.into_iter().enumerate() {
        let mut pair = Pair::start(name, &world, &kubernetes, 2 * at);
        pair.serve(&kubernetes, &proxies);
        if option == AUTO_OPTION {
            pair.wait_for_v2(&world);
        }
        pairs.push(pair);
    }
    let cgroup = world.nodes[0].bpf.cgroup().parent();
    let cgroup = cgroup.expect("it is not the root");
    let mut cases = Vec::from_iter(pairs.iter().flat_map(Pair::between_pods));
    for (pair, (name, _)) in hosts.iter().zip(HOSTS) {
        let [client, server] = pair.each_ref().map(|namespace| Place { namespace, cgroup });
        cases.push(Case::direct(name, client, server));
    }
    let row = row("new connection", &cases, connection_us(&cases))
        .ratio("V2, 5,000", "V2, 10", AtMost(1.1))
        .ratio("V2, 5,000, cluster IP", "V2, 10, cluster IP", AtMost(1.1))
        .ratio("V1, 5,000", "V1, 10", AtMost(1.1))
        .ratio("V1, 5,000, cluster IP", "V1, 10, cluster IP", None)
        .ratio("hosts, 5,000", "hosts, 10", None);
    Section::new(TITLE, [row]).note(
        "Processor time of both ends, as medians of alternating rounds of TCP over IPv4. Every node and host has the real kube-proxy \
         in mode iptables. Pods of two nodes call each other through VXLAN, and the hosts directly.",
    )
}

/// Services with one TCP port and one endpoint, which nobody calls.
fn fillers(count: u16) -> Vec<Report> {
    let facts = |number: u16| {
        let name = format!("filler-{number}");
        let mut fact = service(&name, number);
        fact.ports.truncate(1);
        fact.cluster_ips.truncate(1);
        let [high, low] = number.to_be_bytes();
        let only = endpoint(0, [10, 100, high, low].into());
        [Report::Service(fact), endpoints(&name, [vec![only]])]
    };
    Vec::from_iter((FIRST_NUMBER..FIRST_NUMBER + count).flat_map(facts))
}

/// Returns when the host has the rules of so many Services.
fn fill(proxy: &KubeProxy, host: &Namespace, count: u16) {
    proxy.report(&fillers(count));
    until("kube-proxy has the Services", || {
        let rules = host.inside(|| run("iptables", &["-t", "nat", "-S", "KUBE-SERVICES"]));
        rules.matches("-j KUBE-SVC-").count() >= count.into()
    });
}
