//! Rolls an agent back to release 0.8.0, which knows no table for Services.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::services::Backend;

use super::{earlier_programs, take_turn};
use crate::service_table::{Exposed, apply, ask_by_both, has_table, until_answered};

/// Promise: an agent of 0.8.0 removes the table, whose endpoints nobody would update any more. With
/// DataPath V2 it translates the pods' calls itself. The next upgrade brings the table back.
#[test]
#[ignore = "needs the programs of 0.8.0: cargo xtask test --long --only upgrade"]
fn a_rollback_leaves_no_table() {
    let _turn = take_turn();
    let earlier_agent = earlier_programs().join("berth-agent");
    for data_path in ["v1", "v2"] {
        let mut world = World::routed(1);
        world.switch_data_path(data_path);
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let client = world.nodes[0].run("client");
        let [old, new] = ["old", "new"].map(|name| Backend::start(&world, 0, name));
        let web = Exposed(1);
        apply(&world, &kubernetes, web.plain(&[&old]));

        let node = &mut world.nodes[0];
        node.agent.stop();
        assert!(has_table(node), "the control");
        // The script drops the name of today's program from its arguments.
        let script = r#"shift; exec "$0" "$@""#;
        let command = ["sh", "-c", script, &earlier_agent.to_string_lossy()];
        node.agent.run_through(&command);
        node.restart_agent();
        until("the table is gone", || !has_table(node));
        kubernetes.report(web.plain(&[&new]));
        for at in web.cluster_ips().into_iter().filter(|_| data_path == "v2") {
            until_answered(&client, at);
            until("the earlier agent translates", || {
                let answers = ask_by_both(&client, at);
                answers.iter().all(|answer| answer.backend == "new")
            });
        }

        node.agent.stop();
        node.agent.run_through(&[]);
        node.restart_agent();
        apply(&world, &kubernetes, []);
        for at in web.node_ports(&world.nodes[0]) {
            until_answered(&world.outside, at);
            assert_eq!(ask_by_both(&world.outside, at)[0].backend, "new");
        }
    }
}
