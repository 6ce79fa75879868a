//! Servers of a cluster that see each other as ones of another release.

use super::proxy::Proxy;
use super::shape::Shape;
use crate::programs::{client, world};
use berth_proto::v1::*;
use berth_testkit::polling::wait_for;
use berth_testkit::process::{Cluster, Setup};
use parking_lot::Mutex;
use std::sync::Arc;

/// Three that serve, of which a follower is killed and catches up, a fourth joins, and the leader is killed: all of it through
/// proxies of this shape.
fn a_life(shape: Shape) {
    let proxies: Arc<Mutex<Vec<Proxy>>> = Arc::default();
    let made = proxies.clone();
    let setup = Setup::default()
        .flag("--snapshot-every-entries", "50")
        .flag("--snapshot-keep-entries", "10")
        .peers_through(move |port| {
            let proxy = Proxy::before(port, shape.clone());
            let told = proxy.port;
            made.lock().push(proxy);
            told
        });
    let mut cluster = Cluster::start_with(3, &setup).expect("a cluster");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let add = |cluster: &Cluster, from: u32, to: u32| {
        let client = client(&cluster.endpoints());
        for number in from..to {
            let added = runtime.block_on(client.allocate(allocate(number)));
            added.unwrap_or_else(|error| panic!("{number}: {error}"));
        }
    };
    runtime
        .block_on(world(&client(&cluster.endpoints()), "10.8.0.0/20", 0))
        .expect("made");
    add(&cluster, 0, 40);
    cluster.members()[1].kill().expect("killed");
    add(&cluster, 40, 200);
    cluster.members()[1].restart().expect("started");
    cluster.wait_until_ready().expect("it has caught up");
    cluster.join().expect("a fourth joins");
    add(&cluster, 200, 220);
    cluster.members()[0].kill().expect("killed");
    add(&cluster, 220, 240);
    cluster.members()[0].restart().expect("started");
    cluster.wait_until_ready().expect("all serve");
    let proxies = proxies.lock();
    assert_eq!(proxies.len(), 4);
    wait_for("messages through every proxy", || {
        proxies.iter().all(|proxy| proxy.messages() > 10)
    });
}

fn allocate(number: u32) -> AllocateRequest {
    AllocateRequest {
        attachment: Some(AttachmentKey {
            cluster: "main".into(),
            network: "pods".into(),
            container_id: format!("sandbox-{number}"),
            interface: "eth0".into(),
        }),
        pod: Some(PodIdentity {
            namespace: "shop".into(),
            name: format!("web-{number}"),
            uid: format!("uid-{number}"),
        }),
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        invoked_at_ms: 1_000,
        ..Default::default()
    }
}

/// Promise: a server works as a full member of the cluster, even if it sends and reads only the
/// fields that the previous release knows.
#[test]
fn beside_older_ones() {
    a_life(Shape::of_the_previous_release());
}

/// Promise: members that say more than this release understands take part, and it beside them.
#[test]
fn beside_newer_ones() {
    a_life(Shape::Newer);
}
