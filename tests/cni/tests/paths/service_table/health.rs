//! The ports on which load balancers check a node.

use std::io::{Write, read_to_string};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream};

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::berthctl::warnings;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{self, Kubernetes, endpoint, gone};
use berth_cni_tests::paths::services::endpoints;
use berth_proto::v1::ServiceEndpoint;
use berth_proto::v1::facts_report::Report;
use serde_json::{Value, json};

use super::{Exposed, overlay};

pub const NODE_HEALTH_PORT: u16 = 10_256;
const SERVICE_HEALTH_PORT: u16 = 31_000;

/// Returns the status and the body that the outside host gets, or `None` if nothing listens.
pub fn get(world: &World, at: SocketAddr, path: &str) -> Option<(u16, Value)> {
    let call = || TcpStream::connect_timeout(&at, patience());
    let mut stream = world.outside.inside(call).ok()?;
    stream.set_read_timeout(Some(patience())).expect("a socket");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {at}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let response = read_to_string(stream).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, serde_json::from_str(body).unwrap_or_default()))
}

/// Returns this port at the first node's addresses.
pub fn on_first_node(world: &World, port: u16) -> [SocketAddr; 2] {
    let addresses = Exposed(0).node_ports(&world.nodes[0]);
    addresses.map(|at| (at.ip(), port).into())
}

/// Waits for this status in both families.
#[track_caller]
pub fn until_status(world: &World, port: u16, path: &str, expected: Option<u16>) {
    for at in on_first_node(world, port) {
        until(&format!("{at}{path} gives {expected:?}"), || {
            get(world, at, path).map(|(status, _)| status) == expected
        });
    }
}

/// Promise: a Service's health port passes only while the node has a ready endpoint, and the node's
/// own port only until the node is being deleted. `check` names a port that another program has.
#[test]
fn load_balancers_learn_which_nodes_to_use() {
    let world = overlay(1, &[]);
    let web = Exposed(1);
    let mut fact = web.fact();
    fact.external_local = true;
    fact.load_balancer.get_or_insert_default().health_check_port = SERVICE_HEALTH_PORT.into();
    let service = Report::Service(fact);
    let slice = |node, change: fn(&mut ServiceEndpoint)| {
        let addresses = ["10.88.3.1", "fd00:88::301"].map(|text| text.parse().expect("valid"));
        let mut all = addresses.map(|address| endpoint(node, address));
        all.iter_mut().for_each(change);
        endpoints(&web.name(), [all.into()])
    };
    let is_warned = || {
        let found = world
            .outside
            .inside(|| warnings(&world.cluster.endpoints()));
        let port = SERVICE_HEALTH_PORT.to_string();
        found.iter().any(|warning| warning.contains(&port))
    };

    let take_port = || TcpListener::bind((Ipv6Addr::UNSPECIFIED, SERVICE_HEALTH_PORT));
    let other_program = world.nodes[0].namespace.inside(take_port);
    let kubernetes = Kubernetes::start(&world, vec![service.clone(), slice(0, |_| {})]);
    until_status(&world, NODE_HEALTH_PORT, "/healthz", Some(200));
    until("check names the port", is_warned);
    drop(other_program.expect("a free port"));
    until_status(&world, SERVICE_HEALTH_PORT, "/", Some(200));
    until("check no longer names it", || !is_warned());
    let expected = json!({
        "service": {"namespace": "shop", "name": web.name()},
        "localEndpoints": 1,
        "serviceProxyHealthy": true,
    });
    for at in on_first_node(&world, SERVICE_HEALTH_PORT) {
        assert_eq!(get(&world, at, "/healthz"), Some((200, expected.clone())));
    }

    let terminating = slice(0, |endpoint| {
        endpoint.ready = false;
        endpoint.terminating = true;
    });
    let elsewhere = slice(1, |_| {});
    for (fact, status) in [
        (terminating, 503),
        (slice(0, |_| {}), 200),
        (elsewhere, 503),
    ] {
        kubernetes.report([fact]);
        until_status(&world, SERVICE_HEALTH_PORT, "/", Some(status));
    }
    kubernetes.report([gone(service)]);
    until_status(&world, SERVICE_HEALTH_PORT, "/", None);

    let mut node = kubernetes::node(1);
    if let Report::Node(fact) = &mut node {
        fact.being_deleted = true;
    }
    kubernetes.report([node]);
    until_status(&world, NODE_HEALTH_PORT, "/healthz", Some(503));
    until_status(&world, NODE_HEALTH_PORT, "/livez", Some(200));
}
