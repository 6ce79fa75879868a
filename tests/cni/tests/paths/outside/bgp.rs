//! Addresses that nodes announce to real routers by BGP.

mod bad_peers;
mod migration;
mod moves;
mod other_speakers;
mod restarts;
mod route_table;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::{PORT, talk};
use berth_cni_tests::paths::router::{Daemon, Peering, ROUTER_ASN, Router};
use berth_cni_tests::paths::{POD_CIDRS, World, addresses};
use berth_cni_tests::virtual_machine::with_vxlan;
use serde_json::Value;

const MANUAL: &str = include_str!("../../../../../deploy/docs/outside/bgp.md");

/// Nodes whose pods are announced, and their router.
struct Site {
    router: Router,
    peering: Peering,
    world: World,
}

impl Site {
    /// The nodes have no peer yet. The pod "db-0" has a static address.
    fn new(daemon: Daemon, peering: Peering, options: &[&str]) -> Self {
        let world = World::office(2, &[&["--listen", "127.0.0.1:0"], options].concat());
        let router = Router::start(&world, &world.outside, daemon, peering);
        world.berthctl("vswitch set pods --announce bgp");
        world.berthctl("claim create shop/db-0 --vswitch pods");
        Self {
            router,
            peering,
            world,
        }
    }

    fn peered(daemon: Daemon, peering: Peering, flags: &str) -> Self {
        let site = Self::new(daemon, peering, &[]);
        peering.set(&site.world, flags);
        (0..2).for_each(|at| site.wait_for_session(at));
        site
    }

    fn wait_for_session(&self, at: usize) {
        until("the session is up", || {
            self.router.is_synced(self.peering, at)
        });
    }

    /// Starts "db-0", which the outside must reach without the other node's help.
    fn start_static(&self, at: usize, sandbox: &str) -> Running {
        self.world.stop_forwarding(1 - at);
        let pod = self.world.nodes[at].run_with(Pod::of("db-0", sandbox), &Value::Null);
        self.router.wait_for(&self.world, &pod.addresses, at);
        self.talks(&pod);
        self.world.resume_forwarding(1 - at);
        pod
    }

    /// With the far host, in both directions and families. Each sees the other's own address.
    fn talks(&self, pod: &Running) {
        let far = self.world.far();
        assert_eq!(pod.addresses.len(), 2);
        for (&own, other) in pod.addresses.iter().zip(addresses(far)) {
            assert_eq!(talk(far, pod, (own, PORT)), other);
            assert_eq!(talk(pod, far, (other, PORT)), own);
        }
    }

    /// Waits until the router knows so many host routes for each address, used or not.
    fn wait_for_routes(&self, addresses: &[std::net::IpAddr], count: usize) {
        for &address in addresses {
            until(&format!("{address} has {count} routes"), || {
                self.router.meds(address).len() == count
            });
        }
    }

    /// What `berthctl bgp sessions` says of node-1 and this peer.
    fn session(&self, peer: &str) -> Value {
        let listed = self.world.berthctl("bgp sessions");
        let mut all = listed["items"].as_array().expect("a list").iter();
        all.find(|value| value["node"] == "node-1" && value["peer"] == peer)
            .cloned()
            .unwrap_or_default()
    }

    /// Of node-1.
    fn wait_for_metric(&self, name: &str, peer: &str, value: u32) {
        let node = &self.world.nodes[0];
        let series = format!("berth_agent_bgp_{name}{{peer=\"{peer}\"}} ");
        until(&format!("{series}is {value}"), || {
            let metrics = node.namespace.inside(|| node.agent.metrics());
            let shown = metrics
                .lines()
                .find_map(|line| line.strip_prefix(&series)?.parse().ok());
            shown == Some(f64::from(value))
        });
    }
}

/// They have no host routes. BIRD uses one node for the subnet, so one of the pods is reached through the other node.
fn dynamic_pods_use_the_subnets_route(site: &Site) {
    let Site { router, world, .. } = site;
    for cidr in POD_CIDRS {
        until("the subnet is routed", || {
            !router.next_hops(world, cidr).is_empty()
        });
    }
    for (node, name) in world.nodes.iter().zip(["web-a", "web-b"]) {
        let pod = node.run(name);
        site.talks(&pod);
        site.wait_for_routes(&pod.addresses, 0);
        node.stop(&pod);
    }
}

fn people_can_see_it(site: &Site, pod: &Running) {
    // The subnet and the static address, in each family.
    until("the session is listed", || {
        let session = site.session("office");
        session["state"] == "Established"
            && session["routes"] == 4
            && session["graceful_restart"] == true
    });
    site.wait_for_metric("session_up", "office", 1);
    site.wait_for_metric("announced_prefixes", "office", 4);
    until("explain names the addresses and who announces them", || {
        let said = site.world.berthctl("explain shop/db-0")["outside"].to_string();
        let addresses = pod.addresses.iter().map(ToString::to_string);
        addresses
            .chain(["node-1", "BGP", "office"].map(String::from))
            .all(|word| said.contains(&word))
    });
}

fn announces_and_restarts(daemon: Daemon, peering: Peering, attributes: &[&str]) {
    let peering = Peering {
        password: Some("correct-horse"),
        ..peering
    };
    let mut flags = "--community 65000:100,large:65000:1:2".to_owned();
    if peering.nodes_asn == ROUTER_ASN {
        flags += " --local-pref 250";
    }
    let mut site = Site::peered(daemon, peering, &flags);
    let pod = site.start_static(0, "db");
    for &address in &pod.addresses {
        let routes = site.router.routes(address);
        assert!(
            attributes.iter().all(|word| routes.contains(word)),
            "{routes}"
        );
    }
    people_can_see_it(&site, &pod);
    dynamic_pods_use_the_subnets_route(&site);
    restarts::leave_the_subnet_to_other_nodes(&mut site, daemon);
    restarts::keep_live_sandboxes(&mut site, &pod);

    site.world.berthctl("bgp delete office");
    site.wait_for_routes(&pod.addresses, 0);
    restarts::need_graceful_restart(&mut site, &pod);
}

/// Promise: by eBGP over IPv4 with a password, BIRD gets both families' routes and their communities. It keeps them while the agent
/// restarts, unless their sandbox is gone or graceful restart is off.
#[test]
fn bird_learns_routes_and_keeps_them() {
    let attributes = ["as_path: 4200000001\n", "(65000,100)", "(65000, 1, 2)"];
    with_vxlan(|| announces_and_restarts(Daemon::Bird, Peering::EXTERNAL, &attributes));
}

/// Promise: the same with FRR, by iBGP over IPv6.
#[test]
fn frr_learns_routes_and_keeps_them() {
    let peering = Peering {
        over_ipv6: true,
        ..Peering::INTERNAL
    };
    let attributes = ["localpref 250", "65000:100", "65000:1:2"];
    with_vxlan(|| announces_and_restarts(Daemon::Frr, peering, &attributes));
}

/// Promise: the nodes' own BIRD exports the agent's kernel table, as in the manual. The table outlasts a restart, and a move
/// wins over a dead agent's.
#[test]
fn a_nodes_own_daemon_exports_the_table() {
    with_vxlan(|| {
        let mut site = Site::new(
            Daemon::Bird,
            Peering::EXTERNAL,
            &["--bgp-route-table", "100"],
        );
        let _exporters = [0, 1].map(|at| Router::on_node(&site.world, at, MANUAL));
        let pod = site.start_static(0, "db");
        dynamic_pods_use_the_subnets_route(&site);
        let mut kept = None;
        let withdrawn = site.router.withdrawn_during(|| {
            site.world.nodes[0].agent.stop();
            site.world.nodes[0].restart_agent();
            // Its route shows that the new agent has written the table.
            site.world.berthctl("claim create shop/db-1 --vswitch pods");
            let later = site.world.nodes[0].run("db-1");
            site.router.wait_for(&site.world, &later.addresses, 0);
            kept = Some(later);
        });
        assert_eq!(withdrawn, 0);
        site.world.nodes[0].agent.kill();
        let moved = moves::take_over(&site, &pod, "moved");
        site.world.nodes[1].stop(&moved);
        site.wait_for_routes(&pod.addresses, 1);
    });
}
