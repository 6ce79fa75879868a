//! A Service whose backends fill several entries of the map.

use std::collections::BTreeSet;
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::kubernetes::{endpoint, gone, slice};
use berth_cni_tests::paths::services::frontends;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use serde_json::Value;

use super::{WEB, apply, cluster, web};

/// Of a slot's key, and of its value.
const SLOT_BYTES: usize = 24;
/// Where the key has the lowest byte of the slot's number.
const NUMBER_AT: usize = 20;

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

fn bpftool(line: &str) -> String {
    run("bpftool", &Vec::from_iter(line.split_whitespace()))
}

/// Leaves the backends as release 0.3.0 has them: one entry for each.
fn unpage(pages: &Path, old: &Path) {
    let dump = bpftool(&format!("-j map dump pinned {}", pages.display()));
    let old = old.display();
    bpftool(&format!(
        "map create {old} type hash key {SLOT_BYTES} value {SLOT_BYTES} entries 64 name backends"
    ));
    let bytes = |list: &Value| serde_json::from_value::<Vec<String>>(list.clone()).expect("bytes");
    for page in serde_json::from_str::<Vec<Value>>(&dump).expect("JSON") {
        let mut key = bytes(&page["key"]);
        let first = u8::from_str_radix(&key[NUMBER_AT][2..], 16).expect("hex");
        for (slot, number) in bytes(&page["value"]).chunks(SLOT_BYTES).zip(first..) {
            if slot.iter().any(|byte| byte != "0x00") {
                key[NUMBER_AT] = number.to_string();
                bpftool(&format!(
                    "map update pinned {old} key {} value {}",
                    key.join(" "),
                    slot.join(" ")
                ));
            }
        }
    }
    std::fs::remove_file(pages).expect("it was pinned");
}

/// Promise: each of many backends gets calls and no removed one does, also after an upgrade while the servers are down.
#[test]
fn many_backends_survive_an_upgrade() {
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
    let node = &mut world.nodes[0];
    node.agent.kill();
    let [pages, old] =
        ["backend_pages", "backends"].map(|name| node.bpf.folder().join("services").join(name));
    unpage(&pages, &old);
    node.restart_agent();
    assert!(!old.exists(), "the old map still takes memory");
    reaches_exactly(&client, &listeners);
}
