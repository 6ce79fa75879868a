//! The kernel table for a node's own routing daemon.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::node::Node;
use berth_cni_tests::virtual_machine::with_vxlan;

const FLAG: &str = "--bgp-route-table";

fn ip(node: &Node, line: &str) -> String {
    node.namespace.ip(&Vec::from_iter(line.split(' ')))
}

/// Until Berth has exported so many routes, all to this table.
fn wait_for_routes(node: &Node, table: u32, count: usize) {
    until(&format!("table {table} has {count} routes"), || {
        let all = ip(node, "route show table all proto 95");
        all.lines().count() == count && all.matches(&format!(" table {table} ")).count() == count
    });
}

fn restart_with(node: &mut Node, table: &str) {
    node.agent.stop();
    node.agent.set_option(FLAG, table);
    node.restart_agent();
}

/// Promise: the table is repaired after a flush, follows the flag, and is emptied by `clean-up`. Other programs' routes stay, and a
/// table that carries packets gets none of Berth's.
#[test]
fn it_is_repaired_and_removed() {
    with_vxlan(|| {
        let mut world = World::office(1, &[&format!("{FLAG}=77")]);
        world.berthctl("vswitch set pods --announce bgp");
        let node = &mut world.nodes[0];
        node.stop(&node.run("web"));
        wait_for_routes(node, 77, 2);
        ip(node, "route flush table 77");
        ip(node, "-6 route flush table 77");
        ip(node, "route add blackhole 203.0.113.0/24 table 77");
        wait_for_routes(node, 77, 2);

        restart_with(node, "1000");
        wait_for_routes(node, 1000, 2);
        restart_with(node, "0");
        wait_for_routes(node, 1000, 0);
        restart_with(node, "77");
        wait_for_routes(node, 77, 2);

        ip(node, "rule add priority 500 from 203.0.113.1 lookup 77");
        restart_with(node, "77");
        until("the rule is named", || {
            node.agent
                .log()
                .contains("routing rule 500 sends packets to table 77")
        });
        wait_for_routes(node, 77, 0);
        ip(node, "rule del priority 500");
        restart_with(node, "77");
        wait_for_routes(node, 77, 2);

        node.agent.stop();
        wait_for_routes(node, 77, 2);
        let mut clean_up = node.agent.clean_up(&node.bpf.folder());
        assert!(
            node.namespace
                .inside(|| clean_up.status())
                .expect("it runs")
                .success()
        );
        wait_for_routes(node, 77, 0);
        assert!(ip(node, "route show table 77").contains("203.0.113.0/24"));
    });
}
