//! DataPath V2 on Debian 11's Linux 5.10. The long run's stage `oldest-kernel` and the virtual machine go by this module's name.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, endpoint, only, policy};
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::paths::overlay::{DEFAULT_OPTIONS, Underlay};
use berth_cni_tests::paths::packets::{PORT, connect, is_cut_off, talk};
use berth_cni_tests::paths::services::{endpoints, frontends, service};
use berth_cni_tests::virtual_machine;
use berth_proto::v1::facts_report::Report;

use crate::{egress, fast_path, service_table, services};

/// Promise: on Linux 5.10 the programs forward, judge and translate, and the packets are counted as fast. A node's own are not (control).
#[test]
#[ignore = "needs kube-proxy and some minutes: cargo xtask test --long --only oldest-kernel"]
fn packets_are_fast() {
    if !virtual_machine::is_inside() {
        return virtual_machine::run_test_again();
    }
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("/proc");
    println!("One outgoing address, without the modules that reject packets");
    egress::scope::a_claim_works_without_reject();
    virtual_machine::load_modules_on_demand();
    println!("The default install on Linux {}", release.trim());
    the_default_install_is_fast();
    println!("One outgoing address");
    egress::calls_come_from_the_claims_address();
    println!("Fragments and ICMP errors");
    fast_path::hard_packets_arrive(World::overlay(2, Underlay::Ipv4, &[]));
    println!("Connections that conntrack does not know");
    fast_path::tracking::nat_avoids_untracked_ports(World::overlay(2, Underlay::Ipv4, &[]));
    println!("Shared ENIs");
    fast_path::bypasses_the_stack(World::in_vpc(&["--mode shared"; 2]));
    println!("Services without their backend, and without their source");
    services::resets::a_deleted_backend_resets_its_connections();
    services::expiry::services_leave_with_their_source();
    println!("The table for Services");
    service_table::kernels::the_table_translates(&World::routed(1));
}

fn the_default_install_is_fast() {
    let mut world = World::routed(0);
    let proxies = [DEFAULT_OPTIONS; 2].map(|options| world.join_as_installed(options));
    let kubernetes = Kubernetes::start(&world, vec![policy("db", "db", only([app("web")]), None)]);
    let [web, other, db] = [(0, "web"), (0, "other"), (1, "db")]
        .map(|(at, name)| kubernetes.run(&world, at, name, name));
    let backends = db.addresses.iter().map(|ip| vec![endpoint(1, *ip)]);
    let facts = [Report::Service(service("db", 1)), endpoints("db", backends)];
    proxies.iter().for_each(|proxy| proxy.report(&facts));
    kubernetes.report(facts);
    world.nodes.iter().for_each(Node::wait_for_fast_path);
    for family in [0, 1] {
        let near = connect(&web, &other, (other.addresses[family], PORT));
        assert!(world.nodes[0].carries_fast(&near), "within a node");
        for address in [(db.addresses[family], PORT).into(), frontends(1)[family]] {
            until(&format!("a connection to {address} is fast"), || {
                let ends = connect(&web, &db, address);
                assert_eq!(ends.0.peer_addr().expect("a peer"), address);
                world.nodes.iter().all(|node| node.carries_fast(&ends))
            });
            assert_eq!(talk(&web, &db, address), web.addresses[family]);
        }
        assert!(is_cut_off(&other, &db, db.addresses[family]), "the policy");
    }
    crate::flows::until_listed(&world, "shop/web shop/db allowed");
    let node = &world.nodes[0];
    let own = connect(&node.namespace, &web, (web.addresses[0], PORT));
    assert!(!node.carries_fast(&own), "the control");
}
