//! A node with ENIs of several classes, and through an upgrade, a flush of nftables and a change of its pool.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::packets::{PORT, connect, is_cut_off, lost_during, talk};
use berth_cni_tests::paths::services::frontends;
use berth_cni_tests::paths::{World, addresses, ip};

use crate::policy::is_answered;

/// Promise: a shared pod loses no packet when nftables is flushed, nor when its node gets the ENIs' marks, as in an upgrade. Then it needs
/// no rule of its own, and other programs' chains see no mark.
#[test]
fn either_marks_or_the_pods_rules_suffice() {
    let mut world = World::in_vpc(&["--mode shared"]);
    let (node, outside) = (&mut world.nodes[0], &world.outside);
    let pod = node.run("pod");
    talk(outside, &pod, (pod.addresses[0], PORT));
    let whole = node.state();
    let lost = lost_during(&pod, outside, || {
        node.agent.kill();
        node.nft("flush ruleset");
        ip(&node.namespace, "rule del priority 2047");
        node.restart_agent();
        until("the marks are back", || node.state() == whole);
    });
    assert_eq!(lost, 0);
    node.agent.kill();
    node.nft("table inet other { chain passing { type filter hook forward priority -150; meta mark != 0 drop; }; }");
    for (&own, family) in pod.addresses.iter().zip(["-4", "-6"]) {
        ip(&node.namespace, &format!("{family} rule del priority 2048"));
        talk(outside, &pod, (own, PORT));
    }
}

/// Promise: a node keeps nothing of its last pod, and the same agent then serves a pool of another mode.
#[test]
fn a_node_changes_its_mode() {
    let world = World::in_vpc(&["--mode shared"]);
    let (node, empty) = (&world.nodes[0], world.nodes[0].state());
    let has_side_link = |name| {
        let pod = node.run(name);
        for &own in &pod.addresses {
            talk(&world.outside, &pod, (own, PORT));
            talk(&node.namespace, &pod, (own, PORT));
        }
        let links = ip(&pod, "link");
        node.stop(&pod);
        until("nothing is left", || node.state() == empty);
        links.contains("node0")
    };
    assert!(!has_side_link("before"));
    world.berthctl("pool set own --vswitch pods --security-group sg-built-in --mode exclusive");
    // The agent queues a DEL that the server does not answer at once.
    until("the address is released", || {
        let listed = world.berthctl("allocation list");
        listed["items"].as_array().expect("a list").is_empty()
    });
    let sessions = || node.agent.log().matches("the session is open").count();
    let sessions_before = sessions();
    world.berthctl("node remove node-1");
    until("the node is gone", || {
        !world.berthctl("node list").to_string().contains("node-1")
    });
    world.berthctl("node register node-1 --zone cn-hangzhou-i --identity i-1 --instance-type ecs.g7.4xlarge --pool own");
    until("the agent has a new session", || {
        sessions() > sessions_before
    });
    assert!(has_side_link("after"));
}

/// Promise: shared pods of several vSwitches and security groups call with their own addresses, which the VPC accepts only from their own
/// ENIs. That holds through a cluster IP that kube-proxy would masquerade. A pod outside the group is not answered (control).
#[test]
pub fn each_pod_leaves_by_its_own_eni() {
    let world = World::in_vpc(&["--mode shared"; 2]);
    world.berthctl("vswitch create apart --zone cn-hangzhou-i --cidr 10.4.0.0/24 --ipv6-cidr 2408:4005:300:4::/64 --network vpc --cloud-id vsw-apart");
    for (pod, vswitch) in [("apart", "apart"), ("beside", "pods"), ("db", "apart")] {
        world.berthctl(&format!(
            "claim create shop/{pod} --vswitch {vswitch} --security-group sg-db"
        ));
    }
    let node = &world.nodes[0];
    let [plain, apart, beside] = ["plain", "apart", "beside"].map(|name| node.run(name));
    let [web, db] = ["web", "db"].map(|name| world.nodes[1].run(name));
    for (from, to) in [
        (&plain, &web),
        (&apart, &db),
        (&beside, &db),
        (&plain, &apart),
    ] {
        for (family, service) in frontends(1).into_iter().enumerate() {
            let own = from.addresses[family];
            assert_eq!(talk(from, to, (to.addresses[family], PORT)), own);
            talk(to, from, (own, PORT));
            talk(&node.namespace, from, (own, PORT));
            for is_masqueraded in [false, true] {
                node.serve(service, to.addresses[family], is_masqueraded);
                assert_eq!(talk(from, to, service), own);
            }
        }
    }
    assert!(is_cut_off(&plain, &db, db.addresses[0]));
}

/// Promise: without NetworkPolicies, an exclusive pod's own security groups judge its calls through a Service, and its neighbours' calls to it.
/// Control: an ordinary pod calls other ordinary pods as its node, and they answer.
#[test]
pub fn own_groups_count_through_services() {
    let mut world = World::in_vpc(&["--mode exclusive", "--mode shared"]);
    for pod in ["pay", "near-db", "far-db"] {
        world.berthctl(&format!(
            "claim create shop/{pod} --vswitch pods --security-group sg-db"
        ));
    }
    // One ordinary pod is older than those with groups, and one is younger.
    let [early, pay, near_db, late] =
        ["early", "pay", "near-db", "late"].map(|name| world.nodes[0].run(name));
    let [web, far_db] = ["web", "far-db"].map(|name| world.nodes[1].run(name));
    world.nodes[0].restart_agent();
    let node = &world.nodes[0];
    for (family, service) in frontends(1).into_iter().enumerate() {
        for (to, is_masqueraded) in [(&far_db, false), (&near_db, false), (&near_db, true)] {
            node.serve(service, to.addresses[family], is_masqueraded);
            assert_eq!(talk(&pay, to, service), pay.addresses[family]);
        }
        // IPVS must not know the call again by its port.
        let (_, accepted) = connect(&pay, &near_db, service);
        assert!(accepted.peer_addr().expect("a peer").port() < 30_000);
        assert!(!is_answered(&early, &near_db, service));
        node.serve(service, pay.addresses[family], false);
        talk(&pay, &pay, service);
        for to in [&web, &late] {
            node.serve(service, to.addresses[family], false);
            assert_eq!(
                talk(&early, to, service),
                addresses(&node.namespace)[family]
            );
            assert!(!is_answered(&pay, to, service));
        }
    }
    world.berthctl(
        "claim create shop/open --vswitch pods --security-group sg-db --security-group sg-built-in",
    );
    let open = node.run("open");
    for (family, service) in frontends(1).into_iter().enumerate() {
        node.serve(service, open.addresses[family], false);
        for from in [&early, &late] {
            assert_eq!(talk(from, &open, service), from.addresses[family]);
        }
    }
}
