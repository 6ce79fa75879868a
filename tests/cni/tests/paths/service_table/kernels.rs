//! A short check of the table, for the tests that boot another kernel.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, pod};
use berth_cni_tests::paths::services::*;
use berth_testkit::shell::run;

use super::calls::assert_refused;
use super::{Exposed, apply, ask_by_both, lift_icmp_limits, until_answered};

/// The modules that only the table needs. The virtual machine starts without them.
pub const MODULES: [&str; 4] = [
    "nft_numgen",
    "nft_reject_inet",
    "nft_reject_ipv4",
    "nft_reject_ipv6",
];

/// Asserts that this kernel runs each kind of rule in the table: a choice among backends, affinity,
/// node ports, hairpins and refusals.
pub fn the_table_translates(world: &World) {
    let kubernetes = Kubernetes::start(world, Vec::new());
    try_each_rule(world, &kubernetes, &Backend::start(world, 0, "web"));
}

fn try_each_rule(world: &World, kubernetes: &Kubernetes, backend: &Backend) {
    lift_icmp_limits(&world.nodes[0]);
    let [sticky, empty] = [1, 2].map(Exposed);
    let facts = sticky.with(&[backend], |fact| fact.affinity_seconds = 600);
    apply(world, kubernetes, [facts, empty.plain(&[])].concat());
    for (family, node_port) in sticky.node_ports(&world.nodes[0]).into_iter().enumerate() {
        until_answered(&world.outside, node_port);
        ask_by_both(&world.outside, node_port);
        ask_by_both(&backend.pod, sticky.cluster_ips()[family]);
        assert_refused(&backend.pod, empty.cluster_ips()[family]);
    }
}

/// Like [`the_table_translates`], and the kernel also runs the programs of DataPath V2.
pub fn both_translators_work() {
    let mut world = World::routed(1);
    world.switch_data_path("v2");
    let kubernetes = Kubernetes::start(&world, vec![pod(0, "client", &[])]);
    let node = &world.nodes[0];
    let backend = Backend::start(&world, 0, "web");
    let client = node.run("client");
    // A link drops packets for a moment while it gets its tc programs.
    node.wait_for_fast_path();
    let web = Exposed(3);
    kubernetes.report(web.plain(&[&backend]));
    try_each_rule(&world, &kubernetes, &backend);
    for at in web.cluster_ips() {
        until_answered(&client, at);
    }
    // A call that eBPF has translated leaves no conntrack entry with the Service's address.
    let list = || run("conntrack", &["-L", "-p", "tcp", "--orig-port-dst", "80"]);
    let address = web.cluster_ips()[0];
    until("eBPF translates the call", || {
        node.namespace.inside(|| run("conntrack", &["-F"]));
        ask(&client, address).is_ok() && node.namespace.inside(list).is_empty()
    });
}
