//! Promise: while the firewall's rules cannot be read, pods start and reach other nodes. They become fast only afterwards (control).

use std::fs;
use std::os::unix::fs::PermissionsExt;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::shell::run;

use super::{talks_and_pings, with_v2};

#[test]
fn a_slow_firewall_delays_no_pod() {
    with_vxlan(|| {
        let folder = tempfile::tempdir().expect("a folder");
        let held = folder.path().join("held");
        let program = folder.path().join("iptables-legacy");
        let waits = format!(
            "#!/bin/sh\ntouch \"$0.ran\"\nwhile [ -e {} ]; do sleep 0.1; done\necho '-P FORWARD ACCEPT'\n",
            held.display()
        );
        fs::write(&held, "").expect("written");
        fs::write(&program, waits).expect("written");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("it is ours");

        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        let node = &mut world.nodes[0];
        node.namespace
            .inside(|| run("iptables-legacy", &["--wait", "--list-rules"]));
        node.agent
            .run_through(&["env", &format!("PATH={}:/usr/bin", folder.path().display())]);
        let world = with_v2(world);
        let pod = world.nodes[0].run("pod");
        let far = world.nodes[1].run("far");
        until("the agent waits for the rules", || {
            program.with_extension("ran").exists()
        });
        talks_and_pings(&pod, &far);
        world.nodes[1].wait_for_fast_path();
        assert!(!world.nodes[0].is_fast(&pod));
        fs::remove_file(&held).expect("removed");
        world.nodes[0].wait_for_fast_path();
    });
}
