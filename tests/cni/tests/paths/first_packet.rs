//! The moment at which an ADD returns.

use std::net::UdpSocket;

use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::packets::receive;
use berth_testkit::polling::PATIENCE;
use berth_testkit::repetitions;
use berth_testkit::shell::run;
use serde_json::Value;

/// Promise: a new pod answers the node's first ARP and ND request.
#[test]
fn a_new_pod_answers_at_once() {
    let world = World::routed(1);
    let node = &world.nodes[0];
    let bind = || UdpSocket::bind("[::]:9").expect("a free port");
    let sender = node.namespace.inside(bind);
    for number in 0..repetitions(3, 100) {
        let pod = node.add(Pod::new(&format!("pod-{number}")), &Value::Null);
        let receiver = pod.inside(bind);
        receiver.set_read_timeout(Some(PATIENCE)).expect("a socket");
        for &address in &pod.addresses {
            sender.send_to(&[1], (address, 9)).expect("a route");
            receive(&receiver, &mut [0]).expect("it arrives");
        }
        for address in &pod.addresses {
            // The kernel counts from 3, because it skips the unicast requests.
            let arguments = ["-s", "neigh", "show", &address.to_string()];
            let entry = node.namespace.inside(|| run("ip", &arguments));
            assert!(entry.contains("probes 4"), "{entry}");
        }
    }
}
