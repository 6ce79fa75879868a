//! The blocks of source ports of an egress claim follow the nodes' demand.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, ports_of};
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::{connect, receive, round_trip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_proto::v1::list_history_request::Subject;
use berth_proto::v1::{ListCallersRequest, ListHistoryRequest, Sighting};
use berth_testkit::berthctl::{Answer, command};
use berth_testkit::polling::wait_for;

use super::findings::with_ports;
use super::{guarded_office, keep_silent_udp_flows, udp_socket};
use crate::flows::truth::witness::now_ms;

/// A UDP flow from a pod to the partner.
struct Flow {
    client: UdpSocket,
    server: UdpSocket,
    seen_as: SocketAddr,
}

impl Flow {
    fn open(world: &World, pod: &Running, port: u16) -> Self {
        let server = udp_socket(world.far(), SocketAddr::new(world.partner()[0].ip(), 0));
        let client = udp_socket(pod, SocketAddr::new(pod.addresses[0], port));
        let to = server.local_addr().expect("bound");
        client.send_to(&[7], to).expect("sent");
        let (_, seen_as) = receive(&server, &mut [0]).expect("it arrives");
        Self {
            client,
            server,
            seen_as,
        }
    }

    fn assert_answered(&self) {
        self.server.send_to(&[7], self.seen_as).expect("sent");
        receive(&self.client, &mut [0]).expect("the answer arrives");
    }
}

/// Returns the pods that Berth names for a source address and port at that time.
fn callers(kubernetes: &Kubernetes, address: IpAddr, port: u16, at_wall_ms: u64) -> Vec<String> {
    let request = ListCallersRequest {
        sightings: vec![Sighting {
            address: address.to_string(),
            from_wall_ms: at_wall_ms,
            until_wall_ms: at_wall_ms,
            source_port: port.into(),
            ..Sighting::default()
        }],
        ..ListCallersRequest::default()
    };
    let mut answer = kubernetes.call(async |client| client.list_callers(request).await);
    let candidates = answer.callers.remove(0).candidates.into_iter();
    candidates
        .filter_map(|candidate| Some(candidate.holding?.pod))
        .collect()
}

/// Returns true if the history shows a block that began to cool at least two seconds ago. The vSwitch's cooling period is one second.
fn has_cooled(kubernetes: &Kubernetes) -> bool {
    let request = ListHistoryRequest {
        subject: Some(Subject::Claim(CLAIM.into())),
        ..ListHistoryRequest::default()
    };
    let history = kubernetes.call(async |client| client.list_history(request).await);
    history.groups.iter().any(|group| {
        let mut changes = group.changes.iter();
        changes.any(|change| change.after.contains("(cooling)"))
            && group.wall_time_ms + 2_000 < now_ms()
    })
}

/// Promise: a node gets more ports before it runs short, in both families. New connections use the new blocks, whose answers come through
/// another node, and the open connections go on.
#[test]
fn a_busy_node_gets_more_ports() {
    with_vxlan(|| {
        let world = guarded_office(2);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        kubernetes.set_egress(CLAIM, with_ports(64));
        let at = 1 - kubernetes.announcer(&world);
        let pod = kubernetes.run(&world, at, "billing", SELECTED);
        let ports = || ports_of(&kubernetes.egress().blocks, at);
        let first_block = ports();
        assert_eq!(first_block.len(), 64);

        let mut open = Vec::new();
        for partner in world.partner() {
            open.extend((0..40).map(|_| connect(&pod, world.far(), partner)));
        }
        until("the node has more ports", || ports().len() >= 128);
        for partner in world.partner() {
            open.extend((0..40).map(|_| connect(&pod, world.far(), partner)));
        }
        let held = ports();
        for ends in &open {
            assert!(held.contains(&ends.1.peer_addr().expect("a peer").port()));
            round_trip(ends, &mut [7]);
        }
    });
}

/// Promise: when the reserve runs short, a node returns idle ports, but keeps those around an open connection. Another node then gets the
/// returned ports, and Berth names the right pod for one port before and after.
#[test]
fn idle_ports_go_to_another_node() {
    with_vxlan(|| {
        let world = guarded_office(3);
        keep_silent_udp_flows(&world);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let address = kubernetes.set_egress(CLAIM, with_ports(64_512))[0];
        kubernetes.announcer(&world);
        let first = kubernetes.run(&world, 0, "first", SELECTED);
        let last_port = ports_of(&kubernetes.egress().blocks, 0)
            .pop_last()
            .expect("a block");
        let flow = Flow::open(&world, &first, last_port);
        assert_eq!(flow.seen_as, SocketAddr::new(address, last_port));
        let earlier_ms = now_ms();

        let _second = kubernetes.run(&world, 1, "second", SELECTED);
        until("only the connection's neighbours still drain", || {
            let draining = ports_of(&kubernetes.egress().draining_blocks, 0);
            draining.contains(&last_port) && draining.len() < 64
        });
        flow.assert_answered();
        let kept = ports_of(&kubernetes.egress().blocks, 0);
        let closed = Flow::open(&world, &first, last_port - 1);
        assert!(
            kept.contains(&closed.seen_as.port()),
            "a draining port gets no new connection"
        );

        // A new node gets the lowest free ports. Those are the returned ones, once they have cooled.
        kubernetes.set_egress(CLAIM, with_ports(32));
        until("the returned ports have cooled", || has_cooled(&kubernetes));
        let third = kubernetes.run(&world, 2, "third", SELECTED);
        let later = Flow::open(&world, &third, 0);
        later.assert_answered();
        assert!(later.seen_as.port() < last_port);
        let port = later.seen_as.port();
        assert_eq!(callers(&kubernetes, address, port, earlier_ms), ["first"]);
        assert_eq!(callers(&kubernetes, address, port, now_ms()), ["third"]);
        flow.assert_answered();
    });
}

/// Promise: `whohas ADDRESS:PORT` allows for a log's inexact time, also if the egress claim did not
/// exist at that very time. Without a port, the answer is about the exact time (control).
#[test]
fn whohas_names_callers_just_after_the_claim_has_ended() {
    with_vxlan(|| {
        let world = guarded_office(1);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let address = kubernetes.set_egress(CLAIM, with_ports(64))[0];
        kubernetes.announcer(&world);
        let pod = kubernetes.run(&world, 0, "billing", SELECTED);
        let source = Flow::open(&world, &pod, 0).seen_as;
        world.delete_egress_claim();
        let ended = wait_for("the claim has given up its address", || {
            let holdings = world.berthctl(&format!("holdings --ip {address}"));
            holdings["items"][0]["until"].as_str().map(str::to_owned)
        });

        let exact = world.berthctl(&format!("whohas {address} --at {ended}"));
        assert!(
            exact["claim"].is_null() && exact["callers"].is_null(),
            "{exact}"
        );
        let question = format!("whohas {source} --at {ended}");
        let answer = world.berthctl(&question);
        let first = &answer["callers"]["candidates"][0];
        assert_eq!(first["holding"]["pod"], "billing", "{answer}");

        let mut as_text = command(&world.cluster.endpoints());
        as_text.args(question.split(' ')).arg("--timeout=100s");
        let text = world.outside.inside(|| Answer::of(&mut as_text)).stdout;
        assert!(text.contains("just before or after; 1 candidate"), "{text}");
    });
}
