//! Open TCP connections whose backend goes.

use std::io::{ErrorKind, Read, Write, read_to_string};
use std::net::{Shutdown, TcpListener, TcpStream};

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, endpoint, pod};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::listen;
use berth_cni_tests::paths::services::*;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::socket::retry_if_interrupted;

use super::beside_kube_proxy::translate_patiently;
use super::{WEB, apply, in_every_form, web};

const GREETING: &str = "hello";

struct Server {
    pod: Running,
    listener: TcpListener,
}

struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Server {
    /// It replaces the Service's endpoints.
    fn start(world: &World, kubernetes: &Kubernetes, node: usize, name: &str) -> Self {
        let pod = world.nodes[node].run(name);
        let listener = pod.inside(listen);
        let own = pod.addresses.iter().map(|address| endpoint(node, *address));
        apply(
            world,
            kubernetes,
            [Report::Service(web()), endpoints("web", [own.collect()])],
        );
        Self { pod, listener }
    }

    /// One for each form of the address. The greeting has arrived, and is unread.
    fn connect(&self, from: &Namespace) -> Vec<Connection> {
        Vec::from(in_every_form(frontends(WEB)).map(|at| {
            let client = from
                .inside(|| TcpStream::connect_timeout(&at, patience()))
                .expect("it is translated");
            client
                .set_read_timeout(Some(patience()))
                .expect("a timeout");
            let (mut server, _) = self.listener.accept().expect("a caller");
            server.write_all(GREETING.as_bytes()).expect("it is open");
            retry_if_interrupted(|| client.peek(&mut [0])).expect("the greeting");
            Connection { client, server }
        }))
    }

    /// The same, and the server has ended them.
    fn connect_and_close(&self, from: &Namespace) -> Vec<Connection> {
        let all = self.connect(from);
        for connection in &all {
            connection
                .server
                .shutdown(Shutdown::Write)
                .expect("it is open");
        }
        all
    }
}

fn assert_writers_are_reset(connections: &[Connection]) {
    for connection in connections {
        (&connection.client)
            .write_all(b"line")
            .expect("only a segment brings the reset");
    }
    for Connection { client, .. } in connections {
        until("it is reset", || client.peer_addr().is_err());
        let error = client
            .take_error()
            .expect("a socket")
            .map(|error| error.kind());
        assert_eq!(error, Some(ErrorKind::BrokenPipe));
        assert_eq!(read_to_string(client).expect("it is kept"), GREETING);
    }
}

/// Promise: a connection to a deleted backend on any node gets a reset and keeps its data, also after the agent's restart, and for a
/// host. One whose backend has only left the Service lives on (control), and a finished stream is read without an error.
#[test]
pub fn a_deleted_backend_resets_its_connections() {
    let mut world = World::overlay(2, Underlay::Ipv4, &[]);
    world.nodes[0].pretend_kube_proxy();
    let kubernetes = translate_patiently(&mut world);
    apply(&world, &kubernetes, [pod(0, "client", &[])]);
    let client = world.nodes[0].run("client");

    let near = Server::start(&world, &kubernetes, 0, "near");
    let writers = near.connect_and_close(&client);
    let finished = near.connect_and_close(&client);
    let readers = near.connect(&client);
    let far = Server::start(&world, &kubernetes, 1, "far");
    let mut far_writers = far.connect_and_close(&client);
    far_writers.extend(far.connect_and_close(&world.nodes[1].namespace));
    let relabelled = Server::start(&world, &kubernetes, 0, "relabelled");

    world.nodes[0].stop(&near.pod);
    assert_writers_are_reset(&writers);
    for mut one in readers {
        let mut text = String::new();
        let error = one
            .client
            .read_to_string(&mut text)
            .expect_err("it has no end");
        assert_eq!(
            (&*text, error.kind()),
            (GREETING, ErrorKind::ConnectionReset)
        );
    }
    let living = relabelled.connect_and_close(&client);
    apply(&world, &kubernetes, [endpoints("web", [])]);

    world.nodes[0].agent.kill();
    world.nodes[1].stop(&far.pod);
    world.nodes[0].restart_agent();
    assert_writers_are_reset(&far_writers);
    for mut one in living {
        one.client.write_all(b"line").expect("it is open");
        one.server.read_exact(&mut [0; 4]).expect("it arrives");
    }
    for one in finished {
        assert!(one.client.take_error().expect("a socket").is_none());
        assert_eq!(read_to_string(one.client).expect("it is kept"), GREETING);
    }
}
