//! Open connections of an egress claim while agents, the announcer and the servers fail.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, spec};
use berth_cni_tests::paths::kubernetes::{Kubernetes, gone, pod};
use berth_cni_tests::paths::office::node_number;
use berth_cni_tests::paths::overlay::{script, sysctl};
use berth_cni_tests::paths::packets::{connect, round_trip};
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use berth_testkit::process::Signal;
use berth_testkit::shell::run;
use berth_testkit::socket::retry_if_interrupted;

use super::{guarded_office, seen_as};
use crate::faults::is_reported;
use crate::outside::routes::{join, office};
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

pub fn mac(host: &Namespace, link: &str) -> String {
    let shown = ip(host, &format!("-brief link show {link}"));
    shown.split_whitespace().nth(2).expect("a MAC").to_owned()
}

/// Returns the nodes whose kernels answer for any of the addresses.
pub fn answering(world: &World, shared: &[IpAddr]) -> Vec<usize> {
    let answers = |at: &usize| {
        let entries = ip(&world.nodes[*at].namespace, "neigh show proxy");
        shared
            .iter()
            .any(|address| entries.contains(&format!("{address} ")))
    };
    (0..world.nodes.len()).filter(answers).collect()
}

/// Returns true if the router sends the packets for all addresses to this MAC.
pub fn router_uses(world: &World, shared: &[IpAddr], mac: &str) -> bool {
    let mut all = shared.iter();
    all.all(|address| ip(&world.outside, &format!("neigh show {address}")).contains(mac))
}

/// An office of three nodes whose vSwitch "public" is on their second cards, "eth1". Node N is on
/// the switch's port "dmzN", counted from 0.
fn office_with_second_cards() -> World {
    let mut world = office("vxlan", 0);
    script(world.switch(), "link add dmz type bridge; link set dmz up");
    let plug = |world: &World, host: &Namespace, port: usize, number: u8| {
        let name = host.name();
        script(
            world.switch(),
            &format!(
                "link add dmz{port} type veth peer name eth1 netns {name}; link set dmz{port} master dmz up"
            ),
        );
        sysctl(host, "ipv6/conf/eth1/accept_dad=0");
        script(
            host,
            &format!(
                "addr add 198.51.100.{number}/24 dev eth1; addr add fd00:51::{number}/64 dev eth1 nodad; link set eth1 up"
            ),
        );
    };
    plug(&world, &world.outside, 9, 1);
    for at in 0..3 {
        let host = world.lan_host("node", node_number(at));
        plug(&world, &host, at, node_number(at));
        join(&mut world, "vxlan", host);
    }
    world.berthctl(
        "vswitch create public --zone public --cidr 198.51.100.128/28 --ipv6-cidr fd00:51::1:0/112 --announce link \
         --router 198.51.100.1 --router fd00:51::1",
    );
    world
}

/// Promise: when the address goes unanswered on a second card, a stand-in takes over without the
/// servers. The router is sent back to the announcer when that one works again. A stand-in that
/// receives nothing there announces nothing. `check` names the broken nodes, and not the sound one
/// (control). When the last link fails too, the claim is not ready. It resumes without the
/// servers once that link is back.
#[test]
fn announcers_are_judged_on_the_announced_link() {
    with_vxlan(|| {
        let mut world = office_with_second_cards();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let first = kubernetes.announcer(&world);
        let [deaf, sound] = [(first + 1) % 3, (first + 2) % 3];
        let pod = kubernetes.run(&world, sound, "billing", SELECTED);
        let connections = open(&world, &pod);
        let is_used = |world: &World, at: usize| {
            router_uses(world, &shared, &mac(&world.nodes[at].namespace, "eth1"))
        };
        let is_blamed = |world: &World, at: usize, cause| {
            is_reported(world, &[&format!("node-{}", at + 1), cause])
        };

        let rules = format!(
            "table netdev deaf {{ chain out {{ type filter hook egress device dmz{deaf} priority 0; policy drop; }}; }}"
        );
        world.switch().inside(|| run("nft", &[&rules]));
        until("the deaf stand-in is named", || {
            assert_eq!(answering(&world, &shared), [first]);
            is_blamed(&world, deaf, "check the VLAN")
        });
        assert!(is_used(&world, first));

        world.cluster.members()[0]
            .signal(Signal::STOP)
            .expect("it runs");
        ip(world.switch(), &format!("link set dmz{first} nomaster"));
        until("the router uses the stand-in", || is_used(&world, sound));
        assert_alive(&connections);
        ip(world.switch(), &format!("link set dmz{first} master dmz"));
        until("the announcer is back", || {
            answering(&world, &shared) == [first] && is_used(&world, first)
        });
        world.cluster.members()[0]
            .signal(Signal::CONT)
            .expect("it runs");

        ip(world.switch(), &format!("link set dmz{first} down"));
        until("only the stand-in announces", || {
            answering(&world, &shared) == [sound] && is_used(&world, sound)
        });
        assert_alive(&connections);
        until("the announcer is named", || {
            is_blamed(&world, first, "no carrier")
        });
        assert!(!is_blamed(&world, sound, "egress claim"));

        until("only the sound node is listed", || {
            kubernetes.egress().announcers.len() == 1
        });
        ip(world.switch(), &format!("link set dmz{sound} down"));
        until("the claim is not ready", || {
            kubernetes.egress().unready.contains("no node can announce")
        });
        world.cluster.members()[0]
            .signal(Signal::STOP)
            .expect("it runs");
        ip(world.switch(), &format!("link set dmz{sound} up"));
        until("the last announcer resumes", || {
            answering(&world, &shared) == [sound]
        });
        world.cluster.members()[0]
            .signal(Signal::CONT)
            .expect("it runs");
    });
}

/// Promise: a node that answers on the link but has lost the tunnel is replaced, and withdraws
/// the address, so that it cannot win the router's next request.
#[test]
fn an_announcer_without_the_tunnel_yields() {
    with_vxlan(|| {
        let world = office("vxlan", 3);
        world.announce_on_link();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let first = kubernetes.announcer(&world);
        let pod = kubernetes.run(&world, (first + 1) % 3, "billing", SELECTED);
        let connections = open(&world, &pod);
        world.nodes[first].nft(
            "table inet cut { chain in { type filter hook input priority -500; udp dport 4789 drop; }; \
             chain out { type filter hook output priority -500; udp dport 4789 drop; }; }",
        );
        until("the announcer withdraws", || {
            let nodes = answering(&world, &shared);
            !nodes.is_empty() && !nodes.contains(&first)
        });
        assert_alive(&connections);
    });
}

/// Promise: a node that announces on its second card also withdraws when its uplink loses its
/// addresses, although it can then send no probe through the tunnel.
#[test]
fn an_announcer_without_an_uplink_yields() {
    with_vxlan(|| {
        let world = office_with_second_cards();
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let shared = kubernetes.set_egress(CLAIM, spec());
        let first = kubernetes.announcer(&world);
        ip(&world.nodes[first].namespace, "addr flush dev eth0");
        until("the announcer withdraws", || {
            let nodes = answering(&world, &shared);
            !nodes.is_empty() && !nodes.contains(&first)
        });
    });
}

fn outlive_the_announcer(mut world: World) {
    let kubernetes = Kubernetes::start(&world, Vec::new());
    let shared = kubernetes.set_egress(CLAIM, spec());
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
    // On a LAN, the router keeps a stand-in's MAC for a moment after the stand-in has withdrawn.
    if !answering(&world, &shared).is_empty() {
        let firsts_mac = mac(&world.nodes[first].namespace, "eth0");
        until("the router uses the announcer", || {
            answering(&world, &shared) == [first] && router_uses(&world, &shared, &firsts_mac)
        });
    }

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
