//! The agent's answer to an installer that would displace another plugin.

use berth_client::{Client, Options};
use berth_cni_tests::admin::until;
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::paths::overlay::{Underlay, machine, script};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::{Displacement, StatusRequest};
use berth_testkit::shell::run;

const READY: &str = "Berth may take the node";

fn until_says(node: &Node, displaces: bool, words: &str) {
    let request = StatusRequest {
        displacement: displaces.then(Displacement::default),
        ..StatusRequest::default()
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    until(words, || {
        let answer = runtime.block_on(async {
            let options = Options::socket(&node.agent.socket().to_string_lossy());
            Client::new(options)?.status(request.clone()).await
        });
        answer.is_ok_and(|status| {
            if status.ready {
                words == READY
            } else {
                status.reason.contains(words)
            }
        })
    });
}

/// Promise: another plugin keeps its node, unharmed, while Berth has its range or the tunnel is closed. The controls: a plain STATUS is
/// ready all the time, and the node is taken once the cause is gone.
#[test]
fn another_plugin_stays_until_a_pod_would_work() {
    with_vxlan(|| {
        let mut world = World::overlay(0, Underlay::Ipv4, &[]);
        world.berthctl("vswitch set pods --cidr 10.244.0.0/16");
        for number in 1..=2 {
            let host = machine(&world.outside, number);
            script(
                &host,
                &format!("link add cali1 up type veth; route add blackhole 10.244.{number}.0/26"),
            );
            world.join_overlay(host, &["--overlay=vxlan", "--pod-cidr=10.244.0.0/16"]);
        }
        let node = &world.nodes[0];
        until_says(node, true, "network.beside.cidrs={10.244.0.0/16}");
        until_says(node, false, READY);
        until("the overlay knows its peer", || {
            ip(&node.namespace, "route show table all").contains("table 97001")
        });
        assert!(!ip(&node.namespace, "rule").contains("10.244."));
        assert!(!ip(&node.namespace, "route").contains("unreachable"));

        // A machine that has just booted would wait for the plugin to show a range.
        ip(&node.namespace, "route add 10.244.1.1 dev cali1");
        let nft = |line: &str| world.outside.inside(|| run("nft", &[line]));
        nft(
            "table inet closed { chain forward { type filter hook forward priority 0; udp dport 4789 drop; }; }",
        );
        world.berthctl("vswitch set pods --cidr 10.144.0.0/16");
        until_says(node, true, "Allow UDP port 4789");
        until_says(node, false, READY);
        nft("delete table inet closed");
        until_says(node, true, READY);
    });
}
