//! Rolls an agent back to release 0.9.0 and upgrades it again, on a node without kube-proxy.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::services::{Backend, ask};

use super::{earlier_programs, take_turn};
use crate::service_table::{Exposed, apply};

/// Promise: after a rollback to 0.9.0, and after the next upgrade, the running agent takes over the
/// other release's table and eBPF maps, so that calls follow a Service's new endpoints. Until an
/// agent runs, the former backend answers (control).
#[test]
#[ignore = "needs the programs of 0.9.0: cargo xtask test --long --only upgrade"]
fn each_release_takes_over_the_services() {
    let _turn = take_turn();
    let earlier_agent = earlier_programs().join("berth-agent");
    // The script drops the name of today's program from its arguments.
    let script = r#"shift; exec "$0" "$@""#;
    let rolled_back = ["sh", "-c", script, &earlier_agent.to_string_lossy()];
    for data_path in ["v1", "v2"] {
        let mut world = World::routed(1);
        world.switch_data_path(data_path);
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let client = world.nodes[0].run("client");
        let backends = ["first", "second", "third"].map(|name| Backend::start(&world, 0, name));
        let web = Exposed(1);
        apply(&world, &kubernetes, web.plain(&[&backends[0]]));
        let wait_for_answers = |world: &World, backend: &Backend| {
            let name = &backend.pod.pod.name;
            let inside = web.cluster_ips().map(|at| (&*client, at));
            let node_ports = web.node_ports(&world.nodes[0]);
            let outside = node_ports.map(|at| (&world.outside, at));
            for (from, at) in [inside, outside].concat() {
                until(&format!("{name} answers at {at}"), || {
                    ask(from, at).is_ok_and(|answer| answer.backend == *name)
                });
            }
        };

        for (at, wrapper) in [&rolled_back[..], &[]].into_iter().enumerate() {
            let [former, next] = [&backends[at], &backends[at + 1]];
            world.nodes[0].agent.stop();
            kubernetes.report(web.plain(&[next]));
            wait_for_answers(&world, former);
            world.nodes[0].agent.run_through(wrapper);
            world.nodes[0].restart_agent();
            wait_for_answers(&world, next);
        }
    }
}
