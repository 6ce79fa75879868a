//! An egress claim whose nodes have several blocks of ports.

use berth_proto::v1;
use berthctl_common::output::Document;

use super::word;

pub fn egress_claim() -> impl Document {
    let block = |node: &str, first_port: u32| v1::PortBlock {
        node: word(node),
        first_port,
        last_port: first_port + 2_015,
    };
    let status = v1::EgressStatus {
        spec: Some(v1::EgressSpec {
            pod_selector: word("app=billing"),
            destinations: vec![word("203.0.113.0/24")],
            except: vec![word("203.0.113.7/32"), word("203.0.113.8/32")],
            ports_per_node: 2_016,
        }),
        blocks: vec![
            block("worker-2", 3_040),
            block("worker-2", 1_024),
            block("worker-1", 5_056),
            block("worker-2", 7_072),
        ],
        draining_blocks: vec![block("worker-1", 9_088)],
        announcers: vec![word("worker-1"), word("worker-2")],
        announcing: vec![word("worker-1")],
        ..Default::default()
    };
    v1::Claim {
        name: word("default/shop/egress=partner"),
        vswitch: word("office"),
        addresses: vec![word("198.51.100.130")],
        policy: word("never"),
        state: word("held"),
        egress: Some(Box::new(status)),
        ..Default::default()
    }
}
