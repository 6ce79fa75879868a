//! BGP peers and sessions.

use berth_proto::v1;

use super::{WALL_MS, list, word};
use berthctl_common::output::Document;

pub fn bgp_peer() -> v1::BgpPeer {
    v1::BgpPeer {
        name: word("tor"),
        my_asn: 65_001,
        peer_asn: 65_000,
        peer_address: word("192.168.1.1"),
        peer_port: 179,
        hold_time_s: 90,
        has_password: true,
        communities: vec![word("65000:100")],
        graceful_restart: Some(true),
        ..Default::default()
    }
}

pub fn bgp_peers() -> impl Document {
    let with_nodes = |name: &str, count: u32| v1::BgpPeer {
        name: word(name),
        nodes: Some(v1::NodeNames {
            names: (0..count).map(|at| format!("w{at}")).collect(),
        }),
        ..bgp_peer()
    };
    list(vec![with_nodes("rack-1", 7), with_nodes("rack-2", 0)])
}

pub fn bgp_sessions() -> impl Document {
    let session = |node: &str, state: &str| v1::BgpSession {
        node: word(node),
        peer: word("tor"),
        state: word(state),
        since_wall_ms: WALL_MS,
        ..Default::default()
    };
    list(vec![
        v1::BgpSession {
            routes: 3,
            graceful_restart: true,
            ..session("worker-1", "Established")
        },
        v1::BgpSession {
            error: word("the router refuses the connection"),
            ..session("worker-2", "Idle")
        },
    ])
}
