//! `--data-path auto`

use std::net::TcpListener;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::packets::{PORT, connect};

/// Promise: a node that cannot use V2 is healthy and says why, while its neighbour is fast. With `v2` it is an error (control).
#[test]
fn using_less_is_only_a_note() {
    let mut world = World::routed(2);
    // The agent finds kube-proxy by this port.
    let _kube_proxy = world.nodes[0]
        .namespace
        .inside(|| TcpListener::bind("127.0.0.1:10249"))
        .expect("a free port");
    let plain = tempfile::tempdir().expect("a folder");
    world.nodes[0]
        .agent
        .set_option("--bpf-dir", &plain.path().to_string_lossy());
    let pod = world.nodes[0].run("pod");
    let far = world.nodes[1].run("far");
    for (data_path, severity) in [("auto", "note"), ("v2", "error")] {
        world.switch_data_path(data_path);
        until(severity, || {
            let listed = world.berthctl("finding list");
            let all = listed["items"].as_array().into_iter().flatten();
            let found = Vec::from_iter(all.filter(|one| one.to_string().contains("mount -t bpf")));
            !found.is_empty() && found.iter().all(|one| one["severity"] == severity)
        });
        world.nodes[1].wait_for_fast_path();
        connect(&pod, &far, (far.addresses[0], PORT));
    }
}
