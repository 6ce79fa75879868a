//! A Service whose backends fill several entries of the map.

use std::collections::BTreeSet;
use std::net::{TcpListener, TcpStream};

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::kubernetes::{endpoint, gone, slice};
use berth_cni_tests::paths::services::frontends;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;

use super::{WEB, apply, cluster, web};

/// Calls "web" until each listener has had a call. No call may go elsewhere.
fn reaches_exactly(client: &Namespace, listeners: &[TcpListener]) {
    let mut reached = BTreeSet::new();
    for _ in 0..2_000 {
        let call = client.inside(|| TcpStream::connect_timeout(&frontends(WEB)[0], patience()));
        let _stream = call.expect("a backend listens");
        until("a listener has the call", || {
            let at = listeners
                .iter()
                .position(|tcp_listener| tcp_listener.accept().is_ok());
            reached.extend(at);
            at.is_some()
        });
        if reached.len() == listeners.len() {
            return;
        }
    }
    panic!("only {reached:?} were called");
}

/// Promise: each of many backends gets calls and no removed one does, also after a restart while the servers are down.
#[test]
fn many_backends_survive_a_restart() {
    let (mut world, kubernetes, client, [near, _far]) = cluster();
    let address = near.pod.addresses[0];
    let listen = |_| {
        let listener = near
            .pod
            .inside(|| TcpListener::bind((address, 0)))
            .expect("a port");
        listener.set_nonblocking(true).expect("a socket");
        listener
    };
    let fact = |listener: &TcpListener| {
        let port = listener.local_addr().expect("bound").port();
        let mut fact = slice(
            &format!("web-{port}"),
            "web",
            vec![endpoint(near.node, address)],
        );
        fact.ports.truncate(1);
        fact.ports[0].number = port.into();
        Report::EndpointSlice(fact)
    };
    let mut listeners = Vec::from_iter((0..16).map(listen));
    kubernetes.report(listeners.iter().map(fact));
    apply(&world, &kubernetes, [Report::Service(web())]);
    reaches_exactly(&client, &listeners);
    apply(
        &world,
        &kubernetes,
        listeners.drain(..7).map(|one| gone(fact(&one))),
    );
    reaches_exactly(&client, &listeners);

    world.cluster.members()[0].kill().expect("it is ours");
    world.nodes[0].agent.kill();
    world.nodes[0].restart_agent();
    reaches_exactly(&client, &listeners);
}
