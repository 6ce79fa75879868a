//! Open connections of an egress claim while agents, the announcer and the servers fail.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, spec};
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, pod};
use berth_cni_tests::paths::packets::{connect, round_trip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use berth_testkit::process::Signal;
use berth_testkit::socket::retry_if_interrupted;

use super::{guarded_office, seen_as};
use crate::restore::{back_up, restore, start_until};

type Ends = (TcpStream, TcpStream);

/// One connection in each family.
fn open(world: &World, pod: &Namespace) -> Vec<Ends> {
    let partner = world.partner().into_iter();
    partner.map(|at| connect(pod, world.far(), at)).collect()
}

fn assert_alive(connections: &[Ends]) {
    for ends in connections {
        for end in [&ends.0, &ends.1] {
            end.set_read_timeout(Some(patience())).expect("a timeout");
        }
        round_trip(ends, &mut [7; 100]);
    }
}

fn outlive_the_announcer(mut world: World) {
    let kubernetes = Kubernetes::start(&world, Vec::new());
    kubernetes.set_egress(CLAIM, spec());
    let first = kubernetes.announcer(&world);
    let others = [(first + 1) % 3, (first + 2) % 3];
    let pods = others.map(|at| kubernetes.run(&world, at, &format!("billing-{at}"), SELECTED));
    let connections = Vec::from_iter(pods.iter().flat_map(|pod| open(&world, pod)));

    let visitor = kubernetes.run(&world, first, "visitor", SELECTED);
    world.nodes[first].stop(&visitor);
    kubernetes.report([gone(pod(first, "visitor", &[]))]);
    for at in 0..3 {
        world.nodes[at].agent.stop();
        assert_alive(&connections);
        start_until(&mut world, at, "session is open");
        assert_alive(&connections);
    }
    assert_eq!(kubernetes.announcer(&world), first);

    drop(kubernetes);
    let server = &world.cluster.members()[0];
    server.signal(Signal::STOP).expect("it runs");
    let signal_others = |signal| others.map(|at| world.nodes[at].agent.signal(signal));
    signal_others(Signal::STOP);
    world.unplug(first);
    let (client, partner) = &connections[0];
    let silence = Duration::from_millis(500);
    client.set_read_timeout(Some(silence)).expect("a timeout");
    (&*partner).write_all(&[1]).expect("sent");
    let received = retry_if_interrupted(|| (&*client).read(&mut [0]));
    assert!(received.is_err(), "control");

    signal_others(Signal::CONT);
    client
        .set_read_timeout(Some(patience()))
        .expect("a timeout");
    (&*client).read_exact(&mut [0]).expect("it is repeated");
    assert_alive(&connections);
}

/// Promise: a drain and agents' restarts break no connection, and open ones outlive the announcer while the servers and Kubernetes are
/// down. Until another agent takes over, no answer arrives (control).
#[test]
fn connections_outlive_the_announcer_on_a_lan() {
    with_vxlan(|| {
        let world = guarded_office(3);
        world.announce_on_link();
        outlive_the_announcer(world);
    });
}

/// Promise: the same holds by BGP, although the router keeps the dead node's route.
#[test]
fn connections_outlive_the_announcer_by_bgp() {
    with_vxlan(|| {
        let world = guarded_office(3);
        let _router = world.announce_to_bird();
        outlive_the_announcer(world);
    });
}

/// Promise: an agent that has lost its file of claims keeps translating while no server answers. Other pods are not translated (control).
#[test]
fn a_lost_file_changes_no_source() {
    with_vxlan(|| {
        let mut world = guarded_office(2);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let at = 1 - kubernetes.announcer(&world);
        let selected = kubernetes.run(&world, at, "billing", SELECTED);
        let other = kubernetes.run(&world, at, "web", "web");
        assert_ne!(seen_as(&world, &other), shared);

        let signal_server = |world: &mut World, signal| world.cluster.members()[0].signal(signal);
        signal_server(&mut world, Signal::STOP).expect("it runs");
        world.nodes[at].agent.stop();
        let file = world.nodes[at].agent.state().join("egress");
        std::fs::remove_file(&file).expect("the agent has saved its claims");
        start_until(&mut world, at, "ready");
        // A DEL writes the pods' table.
        world.nodes[at].stop(&other);
        assert_eq!(seen_as(&world, &selected), shared);

        signal_server(&mut world, Signal::CONT).expect("it runs");
        until("the file is back", || file.exists());
    });
}

/// Promise: blocks from after the backup stay with their nodes through a restore, so their connections go on.
#[test]
fn blocks_outlive_a_restore() {
    with_vxlan(|| {
        let mut world = guarded_office(2);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let backup = back_up(&world);
        // A ledger that forgot the blocks would grant them in the other order.
        let pods = [1, 0].map(|at| kubernetes.run(&world, at, &format!("billing-{at}"), SELECTED));
        let names = ["billing-0", "billing-1"];
        let blocks = kubernetes.wait_for_egress(&names).blocks;
        let connections = Vec::from_iter(pods.iter().flat_map(|pod| open(&world, pod)));

        drop(kubernetes);
        restore(&mut world, &backup, "dev-restored");
        assert_alive(&connections);
        let facts = [0, 1].map(|at| pod(at, names[at], &[("app", SELECTED)]));
        let kubernetes = Kubernetes::start(&world, facts.into());
        assert_eq!(kubernetes.wait_for_egress(&names).blocks, blocks);
        assert_alive(&connections);
        let late = kubernetes.run(&world, 0, "late", SELECTED);
        assert_eq!(seen_as(&world, &late), shared);
    });
}
