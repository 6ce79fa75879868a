//! Pods whose packets bypass their node.

use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine;
use berth_proto::v1::facts_report::Report;

use super::{WEB, answers_every_socket, apply, in_every_form, udp_leaves, wait_for_fast_path, web};

/// The backend sees the pod's own address, which the VPC accepts from no other ENI. The pod has no link to its node meanwhile.
fn calls_by_its_own_eni(world: &World, kubernetes: &Kubernetes, pod: &Running, backend: &Backend) {
    apply(
        world,
        kubernetes,
        [Report::Service(web()), endpoints("web", [backend.ready()])],
    );
    ip(pod, "link set node0 down");
    for at in in_every_form(frontends(WEB)) {
        assert!(pod.addresses.contains(&answers_every_socket(pod, at)));
    }
}

/// Promise: the Service traffic of a pod with an exclusive ENI leaves by that ENI; with kube-proxy it has the node's address.
#[test]
fn exclusive() {
    let mut world = World::in_vpc(&["--mode exclusive", "--mode shared"]);
    let kubernetes = world.translate();
    let (pod, backend) = (
        world.nodes[0].run("client"),
        Backend::start(&world, 1, "web"),
    );
    wait_for_fast_path(&world, &[&backend.pod]);
    world.nodes[0].serve(frontends(3)[0], backend.pod.addresses[0], false);
    let mut by_node = None;
    berth_cni_tests::admin::until("kube-proxy's rule works", || {
        by_node = ask(&pod, frontends(3)[0]).ok();
        by_node.is_some()
    });
    assert!(by_node.is_some_and(|answer| !pod.addresses.contains(&answer.caller)));
    calls_by_its_own_eni(&world, &kubernetes, &pod, &backend);
}

/// The same for trunk members and ipvlan, under their own security groups; and Debian's kernel runs all of the programs.
pub fn trunk_and_ipvlan() {
    virtual_machine::load_vlan_and_ipvlan();
    let mut world = World::in_vpc(&["--mode trunk", "--mode shared --acceleration"]);
    let kubernetes = world.translate();
    for (pod, groups) in [
        ("db", "sg-db"),
        ("member", "sg-db --security-group sg-built-in"),
    ] {
        world.berthctl(&format!(
            "claim create shop/{pod} --vswitch pods --security-group {groups}"
        ));
    }
    let [db, shared] = ["db", "shared"].map(|name| Backend::start(&world, 0, name));
    let (member, ipvlan) = (
        world.nodes[0].run("member"),
        Backend::start(&world, 1, "ipvlan"),
    );
    assert!(ip(&member, "-details link show eth0").contains("vlan protocol"));
    assert!(ip(&ipvlan.pod, "-details link show eth0").contains("ipvlan "));

    wait_for_fast_path(&world, &[&shared.pod]);
    calls_by_its_own_eni(&world, &kubernetes, &member, &db);
    assert!(
        ask(&ipvlan.pod, frontends(WEB)[0]).is_err(),
        "it is not in the group"
    );
    calls_by_its_own_eni(&world, &kubernetes, &ipvlan.pod, &shared);
    udp_leaves(
        &world,
        &kubernetes,
        [&member, &shared.pod],
        [&shared, &ipvlan],
    );
}
