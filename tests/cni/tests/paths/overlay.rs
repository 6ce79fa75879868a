//! Pods on nodes that share no link, behind a router that drops the pods' own addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::chain::Pod;
use berth_cni_tests::lan::{self, Lan};
use berth_cni_tests::paths::bpf::all_nodes_have_v2;
use berth_cni_tests::paths::node::{Node, Running, succeeded};
use berth_cni_tests::paths::overlay::{Underlay, machine, script, sysctl};
use berth_cni_tests::paths::packets::{PORT, arrives, is_cut_off, lost_during, receive, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use serde_json::{Value, json};

use crate::bad_input::assert_refused;
use crate::cleanup;
use crate::reach::{like, own_host_ports_answer};

pub fn two_pods(world: &World) -> [Running; 2] {
    let pods = [(0, "near"), (1, "far")].map(|(at, name)| world.nodes[at].run(name));
    talk(&pods[0], &pods[1], (pods[1].addresses[0], PORT));
    pods
}

/// The last node has no pod.
pub fn every_path_works(world: &World) {
    let ([here, there, empty], [pod, far]) =
        ([0, 1, 2].map(|at| &world.nodes[at]), two_pods(world));
    for &own in &pod.addresses {
        let of = |host: &Namespace| like(&addresses(host), own);
        assert_eq!(talk(&pod, &far, (of(&far), PORT)), own);
        assert_eq!(
            talk(&pod, &world.outside, (of(&world.outside), PORT)),
            of(&here.namespace)
        );
        for host in [here, there, empty].map(|node| &node.namespace) {
            talk(&pod, host, (of(host), PORT));
            talk(host, &pod, (own, PORT));
        }
        let service = SocketAddr::new(
            like(
                &["172.16.0.1", "fd00:16::1"].map(|ip| ip.parse().expect("an address")),
                own,
            ),
            80,
        );
        for (backend, masquerade) in [(&far, false), (&pod, true)] {
            here.serve(service, of(backend), masquerade);
            talk(&pod, backend, service);
            talk(&here.namespace, backend, service);
        }
        // As for a load balancer whose backend is on another node's network.
        here.serve(service, of(&there.namespace), true);
        talk(&pod, &there.namespace, service);
        for (entry, masquerade) in [(empty, true), (here, false)] {
            let node_port = SocketAddr::new(of(&entry.namespace), 30_080);
            entry.serve(node_port, own, masquerade);
            for caller in [&world.outside, &there.namespace, &far] {
                talk(caller, &pod, node_port);
            }
        }
        // As kube-proxy does for a pod that calls a node port with externalTrafficPolicy Local.
        let node_port = SocketAddr::new(of(&empty.namespace), 30_080);
        empty.serve(node_port, own, false);
        talk(&far, &pod, node_port);
    }
    own_host_ports_answer(world, there, &pod);
    succeeded(here.check(&pod));
}

/// Promise: pods, nodes, Services, node ports, host ports and the outside are reached in both families, over IPv4 and IPv6, at full MTU.
#[test]
pub fn everybody_answers() {
    with_vxlan(|| {
        for (underlay, mtu) in [(Underlay::Ipv4, "mtu 1450"), (Underlay::Ipv6, "mtu 1430")] {
            let world = World::overlay(3, underlay, &[]);
            every_path_works(&world);
            assert!(ip(&world.nodes[0].run("sized"), "link show eth0").contains(mtu));
        }
    });
}

/// Promise: with direct routes, nodes on one link need no tunnel.
#[test]
pub fn direct_routes() {
    let (mut world, lan) = (World::overlay(0, Underlay::Ipv4, &[]), Lan::new());
    let gateway = lan.host("gateway", 9);
    ip(
        &gateway,
        &format!("link set eth0 netns {} name lan", world.outside.name()),
    );
    script(
        &world.outside,
        "addr add 10.78.0.9/24 dev lan; addr add fd00:51::ff9/64 dev lan; link set lan up",
    );
    for number in 1..=3 {
        let host = lan.host("node", number);
        script(
            &host,
            &format!(
                "addr del 198.51.100.20{number}/24 dev eth0; route add default via 10.78.0.9; route add default via fd00:51::ff9"
            ),
        );
        world.join_overlay(host, &["--overlay", "direct"]);
    }
    every_path_works(&world);
    let routes = ip(&world.nodes[0].namespace, "route show table 97000");
    assert!(
        routes.contains("via 10.78.0.2 dev eth0") && !routes.contains("vxlan"),
        "{routes}"
    );
}

/// One datagram each way, without a second try.
fn first_packet_is_answered(new: &Running, old: &Running) -> bool {
    let mut pairs = new.addresses.iter().zip(&old.addresses);
    pairs.all(|(own, other)| arrives(old, *other, new, *own) && arrives(new, *own, old, *other))
}

/// Promise: restarts of agent and server lose no packet. While the server is down, a new pod is reached at once, and a restarted agent
/// rebuilds the overlay from its own file.
#[test]
fn the_last_state_keeps_working() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let [near, far] = two_pods(&world);
        let (node, outside, cluster) = (&mut world.nodes[0], &world.outside, &mut world.cluster);
        let lost = lost_during(&near, &far, || {
            node.agent.kill();
            cluster.members()[0].kill().expect("it ends");
            node.restart_agent();
            outside
                .inside(|| cluster.members()[0].restart())
                .expect("it starts");
            crate::life::wait_for_upkeep(node);
        });
        assert_eq!(lost, 0);
        until("the other node has routes for all that is lent", || {
            let lent = std::fs::read(world.nodes[0].agent.state().join("lent")).unwrap_or_default();
            let routes = ip(&world.nodes[1].namespace, "route show table 97000");
            let lent = String::from_utf8_lossy(&lent).into_owned();
            let mut hosts = lent
                .split(|c: char| !c.is_ascii_digit() && c != '.')
                .filter(|word| word.starts_with("10.88.") && *word != "10.88.0.1");
            lent.contains("pods") && hosts.all(|host| routes.contains(&format!("{host} via")))
        });
        // The agent saves only every few seconds, and may have been killed before that. The file has addresses as plain bytes.
        let IpAddr::V4(far_ipv4) = far.addresses[0] else {
            panic!("IPv4 comes first")
        };
        until("the agent has saved where the far pod is", || {
            let file = world.nodes[0].agent.state().join("cluster");
            let saved = std::fs::read(file).unwrap_or_default();
            saved.windows(4).any(|bytes| bytes == far_ipv4.octets())
        });
        world.cluster.members()[0].kill().expect("it ends");
        let warm = world.nodes[0].run("warm");
        assert!(first_packet_is_answered(&warm, &far));
        let node = &mut world.nodes[0];
        node.agent.kill();
        ip(&node.namespace, "link del vxlan.berth");
        node.nft("flush ruleset");
        // The node's own packets need the device also with DataPath V2.
        assert!(
            is_cut_off(&node.namespace, &far, far.addresses[0]),
            "the control"
        );
        node.restart_agent();
        talk(&node.namespace, &far, (far.addresses[0], PORT));
        talk(&near, &far, (far.addresses[0], PORT));
    });
}

/// Promise: when a static address moves, packets follow it. The old sandbox cannot send from it, even if its node has not heard of the move.
#[test]
pub fn a_static_address_takes_its_packets_along() {
    with_vxlan(|| {
        let world = World::overlay(3, Underlay::Ipv4, &[]);
        world.berthctl("claim create shop/db-0 --vswitch pods");
        let [first, second, third] = [0, 1, 2].map(|at| &world.nodes[at]);
        let (client, beside) = (third.run("client"), second.run("beside"));
        let sends = |pod: &Running, to: &Running| {
            Vec::from_iter(
                pod.addresses
                    .iter()
                    .zip(&to.addresses)
                    .map(|(own, other)| arrives(pod, *own, to, *other)),
            )
        };
        let mut pods = vec![first.run_with(Pod::of("db-0", "first"), &Value::Null)];
        until("it sends (control)", || {
            sends(&pods[0], &client) == [true; 2]
        });
        lan::cut(&first.namespace, 9);
        for (node, sandbox) in [(second, "second"), (third, "third")] {
            world.berthctl("claim release shop/db-0 --confirmed-gone --reason gone");
            let new = node.run_with(Pod::of("db-0", sandbox), &Value::Null);
            talk(&client, &new, (new.addresses[1], PORT));
            talk(&beside, &new, (new.addresses[0], PORT));
            let old = pods.last().expect("there is one");
            until("the client's node refuses the old sandbox", || {
                sends(old, &client) == [false; 2]
            });
            until("not on its own node either", || {
                sends(old, &beside) == [false; 2]
            });
            pods.push(new);
        }
    });
}

/// Whether a datagram arrives in `pod` that `sender` has wrapped in VXLAN itself, and sent to `to`.
fn is_unwrapped(sender: &Namespace, to: SocketAddr, pod: &Running, source: IpAddr) -> bool {
    let port = to.port();
    script(
        sender,
        &format!(
            "link add forged up type vxlan id 98 remote {} dstport {port}; addr add {source}/32 dev forged noprefixroute; \
         neigh add {1} lladdr 02:62:0a:4f:02:02 dev forged; route add {1} dev forged",
            to.ip(),
            pod.addresses[0]
        ),
    );
    let has_arrived = arrives(sender, source, pod, pod.addresses[0]);
    ip(sender, "link del forged");
    has_arrived
}

/// Promise: neither a pod nor another host can put packets into the tunnel, and a pod cannot use another's address. DataPath V2
/// needs no nftables for that. Without it and Berth's tables, all of that works (control).
#[test]
pub fn sources_cannot_be_forged() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let [pod, target] = two_pods(&world);
        let (victim, stranger) = (world.nodes[0].run("victim"), machine(&world.outside, 7));
        // A second address is reached outside the tunnel, from the node's own.
        ip(&world.nodes[1].namespace, "addr add 10.79.2.3/24 dev eth0");
        sysctl(&world.nodes[0].namespace, "ipv4/conf/all/rp_filter=2");
        let attempts = || {
            let wrapped = [&stranger, &pod].map(|sender| {
                is_unwrapped(
                    sender,
                    ([10, 79, 2, 3], 4789).into(),
                    &target,
                    victim.addresses[0],
                )
            });
            let plain = [0, 1].map(|family| {
                let source = victim.addresses[family];
                // Even on lo, a new IPv6 address cannot be bound until a kernel worker has run.
                let flag = if source.is_ipv6() { "nodad" } else { "" };
                ip(&pod, &format!("addr add {source} dev lo {flag}"));
                let has_arrived = arrives(&pod, source, &target, target.addresses[family]);
                ip(&pod, &format!("addr del {} dev lo", ipnet(source)));
                has_arrived
            });
            [wrapped, plain].concat()
        };
        assert_eq!(attempts(), [false; 4]);
        for node in &mut world.nodes {
            node.agent.kill();
            node.nft("delete table inet berth-overlay; delete table inet berth-sources");
        }
        if all_nodes_have_v2() {
            assert_eq!(attempts(), [false; 4]);
            for node in &world.nodes {
                assert!(cleanup::succeeds(cleanup::spawn(node, &["--stage=start"])));
            }
        }
        assert_eq!(attempts(), [true; 4]);
    });
}

/// Promise: a masqueraded UDP flow does not get the tunnel's port, whose answers the overlay would
/// drop. That holds if kube-proxy would draw that port, and if the client itself uses it.
#[test]
fn masqueraded_flows_avoid_the_port_of_the_tunnel() {
    with_vxlan(|| {
        let world = World::overlay(2, Underlay::Ipv4, &[]);
        let [_near, far] = two_pods(&world);
        let node = &world.nodes[0];
        node.nft(&format!(
            "table ip kube-proxy {{ chain arriving {{ type nat hook prerouting priority -100; udp dport 30053 meta mark set 0x4000; \
             udp dport 30053-30054 dnat to {}:{PORT}; }}; \
             chain source {{ type nat hook postrouting priority 100; meta mark 0x4000 meta l4proto udp masquerade to :4789; }}; }}",
            far.addresses[0]
        ));
        let bind = |host: &Namespace, port| {
            let socket = host.inside(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)));
            let socket = socket.expect("a free port");
            socket.set_read_timeout(Some(patience())).expect("a socket");
            socket
        };
        let server = bind(&far, PORT);
        for (client_port, node_port) in [(10_000, 30_053), (4789, 30_054)] {
            let client = bind(&world.outside, client_port);
            let to = (addresses(&node.namespace)[0], node_port);
            client.send_to(&[1], to).expect("sent");
            let (_, caller) = receive(&server, &mut [0]).expect("it arrives");
            server.send_to(&[2], caller).expect("sent");
            receive(&client, &mut [0]).expect("it is answered");
        }
    });
}

/// Promise: without any policy, neither a routed pod nor a pod on another network's bridge can use a Berth pod's address. Other sources
/// pass, and so does everything without Berth's table (controls).
#[test]
fn routed_and_foreign_pods_cannot_forge_sources() {
    let mut world = World::routed(1);
    let node = &mut world.nodes[0];
    node.agent.kill();
    node.agent.set_option("--beside-cidrs", "10.244.0.0/16");
    node.restart_agent();
    let [pod, victim, target] = ["pod", "victim", "target"].map(|name| node.run(name));
    let foreign = Namespace::new("foreign");
    script(
        &node.namespace,
        &format!(
            "link add cni0 up type veth peer name eth0 netns {}; addr add 10.244.1.1/24 dev cni0; addr add fd00:244::1/64 dev cni0 nodad",
            foreign.name()
        ),
    );
    script(
        &foreign,
        "link set eth0 up; addr add 10.244.1.2/24 dev eth0; addr add fd00:244::2/64 dev eth0 nodad; route add default via 10.244.1.1; \
         route add default via fd00:244::1",
    );
    sysctl(&node.namespace, "ipv4/conf/all/rp_filter=2");
    let attempts = |sources: &[IpAddr]| {
        let mut arrived = Vec::new();
        for sender in [&*pod, &foreign] {
            for (&source, &address) in sources.iter().zip(&target.addresses) {
                let flag = if source.is_ipv6() { "nodad" } else { "" };
                ip(sender, &format!("addr add {source} dev lo {flag}"));
                arrived.push(arrives(sender, source, &target, address));
                ip(sender, &format!("addr del {} dev lo", ipnet(source)));
            }
        }
        arrived
    };
    assert_eq!(attempts(&[[10, 244, 1, 9].into()]), [true; 2]);
    assert_eq!(attempts(&victim.addresses), [false; 4]);
    node.agent.kill();
    node.nft("delete table inet berth-sources");
    if all_nodes_have_v2() {
        assert!(cleanup::succeeds(cleanup::spawn(node, &["--stage=start"])));
    }
    assert_eq!(attempts(&victim.addresses), [true; 4]);
}

fn ipnet(address: IpAddr) -> String {
    format!("{address}/{}", if address.is_ipv6() { 128 } else { 32 })
}

/// Promise: a pod's tracked connections end with it, so a host that keeps sending reaches neither it nor its address's next holder.
#[test]
fn connections_end_with_their_pod() {
    with_vxlan(|| {
        let world = World::overlay(1, Underlay::Ipv4, &[]);
        let node = &world.nodes[0];
        let [ending, staying] = ["ending", "staying"].map(|name| node.run(name));
        // The default of 30 seconds may run out on a stalled machine.
        sysctl(&node.namespace, "netfilter/nf_conntrack_udp_timeout=3600");
        for (pod, outside) in [&ending, &staying].into_iter().flat_map(|pod| {
            addresses(&world.outside)
                .into_iter()
                .map(move |ip| (pod, ip))
        }) {
            let feed = world
                .outside
                .inside(|| UdpSocket::bind((outside, 0)))
                .expect("a port");
            let own = pod
                .inside(|| UdpSocket::bind((like(&pod.addresses, outside), 0)))
                .expect("a port");
            own.send_to(&[1], feed.local_addr().expect("bound"))
                .expect("sent");
            feed.set_read_timeout(Some(Duration::from_secs(60)))
                .expect("a timeout");
            receive(&feed, &mut [0]).expect("it arrives");
        }
        let tracked = |pod: &Running| {
            let of = |family| {
                node.namespace.inside(|| {
                    run(
                        "conntrack",
                        &["--dump", "--proto", "udp", "--family", family],
                    )
                })
            };
            let all = of("ipv4") + &of("ipv6");
            Vec::from_iter(
                pod.addresses
                    .iter()
                    .map(|own| all.contains(&format!("src={own} "))),
            )
        };
        assert_eq!(tracked(&ending), [true; 2]);
        node.stop(&ending);
        assert_eq!(
            [tracked(&ending), tracked(&staying)],
            [[false; 2], [true; 2]]
        );
    });
}

/// Promise: a conflist that does not fit the agent is refused by name, and an agent without the overlay removes it.
#[test]
fn the_overlay_must_be_meant() {
    with_vxlan(|| {
        let mut world = World::overlay(1, Underlay::Ipv4, &[]);
        let node = &mut world.nodes[0];
        let add = |node: &Node, keys: Value, name| {
            node.cni(&keys, |network| network.add(&Pod::new(name)))
        };
        assert_refused(
            add(node, json!({"name": "other"}), "a"),
            7,
            &["--overlay-network other"],
        );
        assert_refused(
            add(node, json!({"mtu": 1500}), "b"),
            7,
            &["supports at most 1450"],
        );
        node.stop(&node.run("pod"));
        node.agent.kill();
        node.agent.replace_option("vxlan", "off");
        node.restart_agent();
        until("nothing is left", || {
            !node
                .state()
                .iter()
                .any(|line| line.contains("vxlan.berth") || line.contains("9700"))
        });
        assert_refused(add(node, Value::Null, "c"), 7, &["--overlay vxlan"]);
    });
}
