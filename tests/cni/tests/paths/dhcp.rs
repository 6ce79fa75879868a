//! A node whose image configures every new ENI.

use std::net::IpAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::paths::overlay::script;
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use rustix::process::Signal;

/// Promise: leases and their routes leave a warm ENI, one with a pod, a trunk, and an exclusive ENI before and after its pod, however
/// often they come. A link that is not Berth's keeps them (control).
#[test]
fn leases_are_undone() {
    let world = World::in_vpc(&[
        "--mode shared --min-idle 1",
        "--mode trunk --min-idle 1",
        "--mode exclusive --min-idle 1",
    ]);
    let unused = ["10.1.9.9", "2408:4005:300:1::99"].map(|text| text.parse().expect("an address"));
    for node in &world.nodes {
        script(
            &node.namespace,
            "link add other up type veth; address add 192.0.2.1/24 dev other",
        );
        until("the node has a warm ENI", || !enis(node).is_empty());
        lease_is_undone(node, &enis(node)[0], &unused, "main");

        let pod = node.run("pod");
        let routes = ip(&node.namespace, "route show table all proto 98");
        let mac = pod.pod.mac();
        for eni in enis(node).iter().filter(|eni| routes.contains(*eni)) {
            lease_is_undone(node, eni, &pod.addresses, "main");
            lease_is_undone(node, eni, &pod.addresses, "501");
        }
        for (own, outside) in pod.addresses.iter().zip(addresses(&world.outside)) {
            assert_eq!(talk(&pod, &world.outside, (outside, PORT)), *own);
        }

        node.stop(&pod);
        let is_back =
            |eni: &&String| ip(&node.namespace, &format!("link show {eni}")).contains(&mac);
        let all = enis(node);
        lease_is_undone(
            node,
            all.iter().find(is_back).unwrap_or(&all[0]),
            &unused,
            "main",
        );
        assert!(ip(&node.namespace, "route").contains("192.0.2.0/24"));
        assert!(node.agent.log().contains("eni.service"));
    }
}

fn enis(node: &Node) -> Vec<String> {
    let links = ip(&node.namespace, "-brief link");
    let names = links.lines().filter_map(|line| line.split('@').next());
    names
        .filter(|name| name.starts_with("eth") && *name != "eth0")
        .map(str::to_owned)
        .collect()
}

fn lease_is_undone(node: &Node, eni: &str, lease: &[IpAddr], table: &str) {
    let route = format!("dev {eni} table {table} metric 1001 proto dhcp");
    let commands = format!(
        "link set {eni} up; address add {}/20 dev {eni}; address add {}/64 dev {eni} nodad; \
         route add default via 10.1.15.253 {route}; route add default via fe80::9 {route}",
        lease[0], lease[1]
    );
    // If the agent removed the address between two commands, the kernel would refuse the route.
    node.agent.signal(Signal::STOP);
    script(&node.namespace, &commands);
    node.agent.signal(Signal::CONT);
    until("the ENI is cleared", || {
        let lists = [
            &format!("address show {eni} scope global"),
            "route show table all proto dhcp",
        ];
        lists
            .iter()
            .all(|list| ip(&node.namespace, list).trim().is_empty())
    });
}
