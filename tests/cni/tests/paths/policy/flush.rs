//! Isolated pods stay closed when another program removes Berth's nftables rules.

use std::thread;
use std::time::{Duration, Instant};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::{Underlay, script, sysctl};
use berth_cni_tests::paths::packets::arrives;
use berth_cni_tests::paths::{World, ip};
use berth_cni_tests::virtual_machine::with_vxlan;

use super::{guarded, reaches};
use crate::cleanup;

/// Sends a datagram from the first to the second pod of each pair, in both families and all at
/// once. Returns how many arrive.
fn count_arrivals(pairs: &[[&Running; 2]]) -> usize {
    thread::scope(|scope| {
        let mut tries = Vec::new();
        for &[from, to] in pairs {
            for (&source, &address) in from.addresses.iter().zip(&to.addresses) {
                tries.push(scope.spawn(move || arrives(from, source, to, address)));
            }
        }
        let outcomes = tries.into_iter().map(|sent| sent.join().expect("no panic"));
        outcomes.filter(|has_arrived| *has_arrived).count()
    })
}

fn until_all_arrive(pairs: &[[&Running; 2]]) {
    until("all datagrams arrive", || {
        count_arrivals(pairs) == 2 * pairs.len()
    });
}

/// Promise: without its table and without an agent, an isolated pod neither sends nor receives,
/// within its node or across nodes. Other pods and the node's probes keep working. After an
/// uninstall, a flush cuts no pod off (control).
#[test]
pub fn isolated_pods_fail_closed() {
    with_vxlan(|| {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let kubernetes = world.enforce();
        let [db, _web, far] = guarded(&world, &kubernetes);
        let near = kubernetes.run(&world, 1, "near", "other");
        let isolated = [[&far, &db], [&db, &far], [&near, &db], [&db, &near]];
        let node = &mut world.nodes[1];
        sysctl(&node.namespace, "ipv4/conf/all/rp_filter=2");
        node.agent.kill();
        for damage in ["delete table inet berth-policy", "flush ruleset"] {
            node.nft(damage);
            assert_eq!(count_arrivals(&isolated), 0, "{damage}");
            until_all_arrive(&[[&far, &near], [&near, &far]]);
            reaches(&node.namespace, &db);
        }

        assert!(cleanup::succeeds(cleanup::spawn(node, &["--stage=start"])));
        until_all_arrive(&isolated);
    });
}

/// Promise: the guard does not disturb a routed pod whose packets another program marks and routes.
/// It moves ahead of that program's rule, and the start of an agent of 0.9.0 ends it (control).
#[test]
fn the_guard_fits_other_routing_and_a_rollback() {
    let mut world = World::routed(1);
    let kubernetes = world.enforce();
    let [db, _web, other] = guarded(&world, &kubernetes);
    let node = &mut world.nodes[0];
    script(
        &node.namespace,
        "route add default via 10.78.0.9 table 7; rule add priority 100 fwmark 1 lookup 7",
    );
    node.nft("table ip vpn { chain marks { type filter hook prerouting priority -150; ip daddr 10.78.0.9 meta mark set 1; }; }");
    node.nft("delete table arp berth-guard");
    until("the guard has moved", || {
        ip(&node.namespace, "rule show priority 98").contains("fwmark 0x1")
    });
    until("the marked datagram arrives", || {
        arrives(&db, db.addresses[0], &world.outside, [10, 78, 0, 9].into())
    });

    node.agent.kill();
    node.nft("flush ruleset");
    assert_eq!(count_arrivals(&[[&other, &db], [&db, &other]]), 0);
    node.lift_guards();
    until_all_arrive(&[[&other, &db], [&db, &other]]);
}

/// Promise: the agent restores its tables when the kernel reports a flush. Its periodic repair
/// would need five seconds for each flush.
#[test]
fn a_flush_is_repaired_at_once() {
    const FLUSHES: u32 = 10;
    with_vxlan(|| {
        let mut world = World::overlay(1, Underlay::Ipv4, &[]);
        let kubernetes = world.enforce();
        let [db, web, _other] = guarded(&world, &kubernetes);
        let node = &world.nodes[0];
        let begun = Instant::now();
        for _ in 0..FLUSHES {
            node.nft("flush ruleset");
            until("the tables are back", || {
                let tables = node.nft("list tables");
                let names = ["", "-policy", "-guard", "-sources", "-overlay"];
                names
                    .iter()
                    .all(|name| tables.contains(&format!(" berth{name}\n")))
            });
        }
        assert!(begun.elapsed() < (FLUSHES - 1) * Duration::from_secs(5));
        reaches(&web, &db);
    });
}
