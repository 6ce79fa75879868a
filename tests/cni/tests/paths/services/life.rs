//! Changes, restarts, and the cases in which kube-proxy takes over.

use std::thread;
use std::time::Duration;

use berth_cni_tests::admin::{patience, until, until_within};
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{gone, opted_out, pod};
use berth_cni_tests::paths::services::*;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{NamedServicePort, ServiceFact};
use berth_testkit::namespace::Namespace;

use super::{WEB, answerers, apply, cluster, connected, web};

/// Calls "web" with TCP and UDP for as long as `work` takes. Every call must reach one of these backends.
pub fn always_answers(from: &Namespace, backends: &[&str], work: impl FnOnce() + Send) {
    let at = frontends(WEB)[0];
    thread::scope(|scope| {
        let working = scope.spawn(work);
        loop {
            let is_last = working.is_finished();
            for answer in [ask(from, at), ask_by_udp(&udp_socket(from, at), Some(at))] {
                let answer = answer.expect("no call fails");
                assert!(
                    backends.contains(&&*answer.backend) && answer.peer == at,
                    "{answer:?}"
                );
            }
            if is_last {
                break;
            }
            // Without a pause the calls would take a whole core from the restarts.
            thread::sleep(Duration::from_micros(500));
        }
    });
}

/// Promise: while endpoints change and the agent restarts, no call fails or reaches another Service's backend.
#[test]
fn changes_and_restarts_lose_no_call() {
    let (mut world, kubernetes, client, [near, far]) = cluster();
    let foreign = Backend::start(&world, 0, "foreign");
    let [web, other] = [web(), service("other", 3)].map(Report::Service);
    let both = || endpoints("web", [near.ready(), far.ready()]);
    apply(&world, &kubernetes, [web, both(), other.clone()]);
    assert_eq!(answerers(&client, frontends(WEB)[0]), "far near");
    always_answers(&client, &["near", "far"], || {
        for round in 0..150 {
            let own = [vec![&near], vec![&far], vec![&near, &far]];
            let own = own[round % 3].iter().map(|one| one.ready());
            let others = (round % 2 == 0).then(|| foreign.ready());
            kubernetes.report([endpoints("web", own), endpoints("other", others)]);
        }
    });
    apply(
        &world,
        &kubernetes,
        [both(), endpoints("other", [foreign.ready()])],
    );

    let stranded = connected(&client, frontends(3)[0]);
    let (node, server) = (&mut world.nodes[0], &mut world.cluster.members()[0]);
    always_answers(&client, &["near", "far"], || {
        node.agent.stop();
        node.restart_agent();
        node.agent.kill();
        kubernetes.report([gone(other)]);
        server.kill().expect("it is ours");
        node.restart_agent();
    });
    assert_eq!(
        answerers(&client, frontends(3)[0]),
        "foreign",
        "without a snapshot nothing changes"
    );
    always_answers(&client, &["near", "far"], || {
        world
            .outside
            .inside(|| server.restart())
            .expect("it starts");
        until("the snapshot has come", || stranded.peer_addr().is_err());
    });
    assert!(
        ask(&client, frontends(3)[0]).is_err(),
        "the stale Service is gone"
    );

    let shown = world.nodes[0].inspect();
    let line = format!("  shop/web\n    TCP {} -> ", frontends(WEB)[0]);
    for part in [
        &line,
        "shop/client, ",
        &format!("{}:8080", far.pod.addresses[0]),
    ] {
        assert!(shown.contains(part), "{part} in {shown}");
    }
    assert!(!shown.contains("shop/other"), "{shown}");
    world.switch_data_path("v1");
    until("the programs are detached", || !is_translated(&client));
}

/// Promise: a pod that opts out, and a Service that finds its map full, are kube-proxy's for as long as that lasts.
#[test]
fn kube_proxy_has_what_is_not_translated() {
    let (world, kubernetes, plain, [near, far]) = cluster();
    let (node, at) = (&world.nodes[0], frontends(WEB)[0]);
    node.serve(at, far.pod.addresses[0], false);
    let facts = [Report::Service(web()), endpoints("web", [near.ready()])];
    apply(
        &world,
        &kubernetes,
        facts.into_iter().chain([opted_out(pod(0, "meshed", &[]))]),
    );
    let meshed = node.run("meshed");
    assert_eq!(
        [&meshed, &plain].map(|one| answerers(one, at)),
        ["far", "near"]
    );
    apply(
        &world,
        &kubernetes,
        [pod(0, "meshed", &[]), opted_out(pod(0, "client", &[]))],
    );
    assert_eq!(
        [&meshed, &plain].map(|one| answerers(one, at)),
        ["near", "far"]
    );

    // With its cluster IPs it has more than 65,536 frontends.
    let port = |port| NamedServicePort {
        port,
        ..web().ports.remove(0)
    };
    let huge = Report::Service(ServiceFact {
        external_ips: (0..=255).map(|last| format!("198.51.100.{last}")).collect(),
        ports: (1..=256).map(port).collect(),
        ..service("huge", 3)
    });
    kubernetes.report([gone(Report::Service(web()))]);
    until("the Service is gone", || {
        ask(&meshed, at).is_ok_and(|one| one.backend == "far")
    });
    kubernetes.report([huge.clone()]);
    // So many writes take seconds of processor time.
    let limit = 6 * patience();
    until_within(limit, "the node reports it", || {
        node.agent
            .log()
            .contains("an eBPF map or the agent's memory is full")
    });
    kubernetes.report([Report::Service(web())]);
    kubernetes.report([endpoints("empty", [near.ready()])]);
    until("an older Service still changes", || !is_translated(&meshed));
    assert_eq!(answerers(&meshed, at), "far");
    kubernetes.report([gone(huge)]);
    until_within(limit, "it fits again", || {
        ask(&meshed, at).is_ok_and(|one| one.backend == "near")
    });
}

/// Promise: with a wrong --cgroup the agent says so, and leaves no programs behind whose entries nobody updates.
#[test]
fn a_wrong_cgroup_is_named() {
    let mut world = World::routed(1);
    let _kubernetes = world.translate();
    let node = &mut world.nodes[0];
    let empty = tempfile::tempdir_in(node.bpf.cgroup())
        .expect("root may make groups")
        .keep();
    let plain = node.agent.state();
    for (cgroup, words) in [
        (&plain, "is not a cgroup v2 directory"),
        (&empty, "runs outside the cgroup that --cgroup names"),
    ] {
        node.agent.stop();
        node.agent.set_option("--cgroup", &cgroup.to_string_lossy());
        node.restart_agent();
        until(words, || node.agent.log().contains(words));
        until("the programs are detached", || {
            !is_translated(&node.namespace)
        });
    }
    std::fs::remove_dir(empty).expect("it is empty");
    node.run("starts-anyway");
}

/// Promise: an agent that shares its kernel attaches to the cgroup of its node's pods and not above it, or says why it cannot.
#[test]
fn an_agent_finds_its_own_cgroup() {
    let mut world = World::routed(1);
    let _kubernetes = world.translate();
    let node = &mut world.nodes[0];
    let own = tempfile::tempdir_in(node.bpf.cgroup())
        .expect("root may make groups")
        .keep();
    let pods = own.join("kubepods");
    std::fs::create_dir(&pods).expect("it is new");
    let enter = r#"echo 0 >"$0/cgroup.procs" && exec "$@" --find-cgroup"#;
    let attached = format!("cgroup={}\n", own.display());
    for (cgroup, words) in [(&own, "the node shares its kernel"), (&pods, &attached)] {
        node.agent.stop();
        node.agent
            .run_through(&["sh", "-c", enter, &cgroup.to_string_lossy()]);
        node.restart_agent();
        until(words, || node.agent.log().contains(words));
    }
    until("it translates", || node.inspect().contains("load-balanced"));
    until("but not for this process, which is above", || {
        !is_translated(&node.namespace)
    });
    node.agent.stop();
    for cgroup in [pods, own] {
        until("it is empty", || std::fs::remove_dir(&cgroup).is_ok());
    }
}
