//! A live migration, with packets. The guest is a namespace that is plugged into its pod as KubeVirt's bridge binding does it, and it
//! keeps its sockets and its ARP cache when it moves.

use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kubernetes::{self, Kubernetes, NAMESPACE};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::{Underlay, script};
use berth_cni_tests::paths::packets::{PORT, arrives, connect, is_cut_off, receive, talk};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{PodFact, VmInstanceFact, VmMigrationState, WorkloadFact};
use berth_testkit::namespace::Namespace;
use serde_json::Value;

const PODS: [&str; 2] = ["virt-launcher-db-source", "virt-launcher-db-target"];
pub const GATEWAY: &str = "169.254.1.1";

pub fn object(kind: &str) -> WorkloadFact {
    WorkloadFact {
        namespace: NAMESPACE.into(),
        name: format!("{kind}/db"),
        ..WorkloadFact::default()
    }
}

/// `state`: whether the guest has arrived, and whether the migration has failed.
pub fn instance(state: Option<(bool, bool)>) -> Report {
    let migration = state.map(|(arrived, failed)| VmMigrationState {
        source_pod: PODS[0].into(),
        target_pod: PODS[1].into(),
        arrived,
        failed,
    });
    Report::Workload(WorkloadFact {
        instance: Some(VmInstanceFact {
            uid: "instance-1".into(),
            node: "node-1".into(),
            pod_uids: PODS.map(|pod| format!("uid-{pod}")).into(),
            migration,
        }),
        ..object("VirtualMachineInstance")
    })
}

/// Starts the pod with this number on the node with it, and gives its interface to a bridge. Returns its MAC too.
pub fn launch(world: &World, kubernetes: &Kubernetes, at: usize) -> (Running, String) {
    let Report::Pod(pod) = kubernetes::pod(at, PODS[at], &[]) else {
        unreachable!("it is a pod");
    };
    until("the servers know that the node follows guests", || {
        let shown = world.berthctl(&format!("node show node-{}", at + 1));
        shown.to_string().contains(r#""endpoint":{"#)
    });
    let owner = "VirtualMachineInstance/db".into();
    kubernetes.report([Report::Pod(PodFact { owner, ..pod })]);
    let pod = Pod {
        name: PODS[at].into(),
        uid: format!("uid-{}", PODS[at]),
        ..Pod::new(&format!("launcher{at}"))
    };
    let running = world.nodes[at].add(pod, &Value::Null);
    let link: Value = serde_json::from_str(&ip(&running, "-j link show eth0")).expect("JSON");
    script(
        &running,
        "addr flush dev eth0; link set eth0 down; link set eth0 address 02:00:5e:00:00:01; link add k6t type bridge; \
         link set eth0 master k6t up; link set k6t up",
    );
    let mac = link[0]["address"].as_str().expect("a MAC").to_owned();
    (running, mac)
}

pub fn plug(from: &Namespace, to: &Namespace) {
    ip(from, &format!("link set tap0 netns {}", to.name()));
    ip(to, "link set tap0 master k6t up");
}

/// From the instant that `work` names to the first datagram that the guest answers. One is sent every few milliseconds.
fn gap(
    client: &Namespace,
    (guest, address): (&Namespace, IpAddr),
    work: impl FnOnce() -> Instant,
) -> Duration {
    let [asking, echo] = [client, guest].map(|host| {
        host.inside(|| UdpSocket::bind("0.0.0.0:0"))
            .expect("a socket")
    });
    for socket in [&asking, &echo] {
        socket
            .set_read_timeout(Some(Duration::from_millis(2)))
            .expect("a timeout");
    }
    let to = (address, echo.local_addr().expect("bound").port());
    let is_answered = || {
        drop(asking.send_to(&[1], to)); // unreachable while the routes change
        if let Ok((_, from)) = receive(&echo, &mut [0]) {
            drop(echo.send_to(&[1], from));
        }
        receive(&asking, &mut [0]).is_ok()
    };
    let (is_over, has_begun) = (AtomicBool::new(false), AtomicBool::new(false));
    thread::scope(|scope| {
        let answered = scope.spawn(|| {
            has_begun.store(true, Ordering::Relaxed);
            while !is_over.load(Ordering::Relaxed) {
                if is_answered() {
                    break;
                }
            }
            Instant::now()
        });
        until("datagrams are sent", || has_begun.load(Ordering::Relaxed));
        let since = work();
        let _stop = Stop(&is_over);
        until("the guest answers", || answered.is_finished());
        answered
            .join()
            .expect("no panic")
            .saturating_duration_since(since)
    })
}

/// Ends the sender also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn the_route_follows_the_guest(world: &World, mode: &str) {
    let kubernetes = Kubernetes::start(world, vec![instance(None)]);
    let clients = [0, 1, 2].map(|at| kubernetes.run(world, at, &format!("client{at}"), "client"));
    let ((source, mac), guest) = (launch(world, &kubernetes, 0), Namespace::new("guest"));
    let address = source.addresses[0];
    script(
        &guest,
        &format!(
            "link add eth0 address {mac} up type veth peer name tap0; addr add {address}/32 dev eth0; route add {GATEWAY} dev eth0; \
             route add default via {GATEWAY}"
        ),
    );
    plug(&guest, &source);
    let all_reach_it = || {
        for client in &clients {
            talk(client, &guest, (address, PORT));
            assert_eq!(talk(&guest, client, (client.addresses[0], PORT)), address);
        }
    };
    all_reach_it();
    let (mut caller, mut callee) = connect(&clients[2], &guest, (address, PORT));

    kubernetes.report([Report::Workload(WorkloadFact {
        migrates: "db".into(),
        ..object("VirtualMachineInstanceMigration")
    })]);
    let (target, same_mac) = launch(world, &kubernetes, 1);
    assert_eq!((&target.addresses, &same_mac), (&source.addresses, &mac));
    kubernetes.report([instance(Some((false, false)))]);
    // With DataPath V2 the source gets its programs about now, which may drop one packet.
    until(
        "a pod on the target's node still reaches the source",
        || arrives(&clients[1], clients[1].addresses[0], &guest, address),
    );
    all_reach_it();

    // There, back after a late failure, and there again.
    for (from, to, has_failed) in [
        (&source, &target, false),
        (&target, &source, true),
        (&source, &target, false),
    ] {
        plug(from, to);
        assert!(
            is_cut_off(&clients[2], &guest, address),
            "control: the route has not moved by itself"
        );
        let took = gap(&clients[2], (&guest, address), || {
            let since = Instant::now();
            kubernetes.report([instance(Some((true, has_failed)))]);
            since
        });
        println!(
            "{mode}: the guest answers {} ms after its instance says where it runs",
            took.as_millis()
        );
        all_reach_it();
    }

    world.nodes[0].stop(&source);
    all_reach_it();
    std::io::Write::write_all(&mut caller, &[7]).expect("sent");
    std::io::Read::read_exact(&mut callee, &mut [0])
        .expect("the connection has outlived the migration");
    let claim = world.berthctl("claim show shop/vm=db");
    assert_eq!(
        (&claim["node"], &claim["holder_pod"]),
        (&"node-2".into(), &PODS[1].into())
    );
}

/// Promise: on the overlay both pods have the address and the MAC, packets go where the guest runs, and the source's DEL breaks nothing.
#[test]
pub fn on_the_overlay() {
    with_vxlan(|| the_route_follows_the_guest(&World::overlay(3, Underlay::Ipv4, &[]), "overlay"));
}

/// Promise: the same on a routed network, whose neighbours remember the source's node.
#[test]
fn on_a_routed_network() {
    the_route_follows_the_guest(&World::routed(3), "routed");
}
