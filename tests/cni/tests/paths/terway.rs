//! The takeover from Terway, by real packets.

mod remains;

use std::net::SocketAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::bpf::all_nodes_have_v2;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, only, pod, policy};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::{PORT, is_cut_off, lost_during, talk};
use berth_cni_tests::paths::{World, ip};
use berth_conventions::annotations::{TERWAY_ADDRESSES, TERWAY_REQUEST};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::*;
use remains::{DESCRIPTION, Terway, attach, create_eni, pair};
use serde_json::Value;

/// With these labels the first node would join by itself.
fn node_fact() -> Report {
    let labels = [
        ("berth.io/pool", "pool-0"),
        ("topology.kubernetes.io/zone", "cn-hangzhou-i"),
        ("node.kubernetes.io/instance-type", "ecs.g7.4xlarge"),
    ];
    Report::Node(NodeFact {
        name: "node-1".into(),
        provider_id: "cn-hangzhou.i-1".into(),
        labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
        ready: true,
        ..NodeFact::default()
    })
}

fn pod_fact(running: &Running) -> Report {
    let name = &running.pod.name;
    let mut report = pod(0, name, &[("app", name)]);
    if let Report::Pod(fact) = &mut report {
        fact.annotations = [TERWAY_ADDRESSES, TERWAY_REQUEST]
            .map(|key| (key.into(), "any".into()))
            .into();
        fact.addresses.get_or_insert_default().status =
            running.addresses.iter().map(ToString::to_string).collect();
    }
    report
}

fn import(
    kubernetes: &Kubernetes,
    change: impl FnOnce(&mut ImportEnisRequest),
) -> ImportEnisResponse {
    let node = ImportedNode {
        name: "node-1".into(),
        instance: "i-1".into(),
        pool: "pool-0".into(),
        ..Default::default()
    };
    let mut request = ImportEnisRequest {
        cluster: "default".into(),
        node: Some(node),
        ..Default::default()
    };
    change(&mut request);
    kubernetes.call(async |client| client.import_enis(request).await)
}

fn dry_run(kubernetes: &Kubernetes) -> ImportEnisResponse {
    import(kubernetes, |request| request.dry_run = true)
}

fn is_reported(kubernetes: &Kubernetes, words: &str) -> bool {
    let found = kubernetes.call(async |client| client.list_troubles(Default::default()).await);
    found
        .troubles
        .iter()
        .any(|trouble| trouble.reason == words || trouble.message.contains(words))
}

fn is_tagged(world: &World, id: &str) -> bool {
    world.cloud(|cloud| cloud.enis().any(|eni| eni.id == id && !eni.tags.is_empty()))
}

/// While Terway runs, and for a pod that the agent does not see. It leaves Terway stopped.
fn refusals_change_nothing(kubernetes: &Kubernetes, terway: &Terway) {
    let early = import(kubernetes, |_| ());
    assert!(early.terway_runs && !early.applied, "{early:?}");
    terway.stop();
    until("Terway has stopped", || !dry_run(kubernetes).terway_runs);
    let [address, _] = pair(3);
    let unseen = import(kubernetes, |request| {
        request.node.get_or_insert_default().pods = [(address, "shop/unseen".into())].into()
    });
    assert!(
        !unseen.applied && unseen.conflicts[0].contains("shop/unseen"),
        "{unseen:?}"
    );
    assert!(!dry_run(kubernetes).was_registered);
}

/// Promise: Terway's shared pods are adopted without a lost packet, obey policies from then on, and leave nothing behind. Before that they
/// ignore policies, which is reported, and nothing is changed (the controls). Their node's other ENIs stay untouched.
#[test]
pub fn shared_pods_are_adopted_while_they_run() {
    let mut world = World::in_vpc(&["--mode shared", "--mode shared"]);
    world.nodes[0].pretend_kube_proxy();
    world.switch_policies("enforce");
    let terway = Terway::install(&mut world);
    let [eni, others] = [
        create_eni(&world, DESCRIPTION, &[1, 2, 3]),
        create_eni(&world, "a firewall's", &[4]),
    ];
    let [link, _] = [&eni, &others].map(|id| attach(&world, id));
    let [web, db] = [("web", 1), ("db", 2)]
        .map(|(name, number)| terway.run_shared(&world, name, number, &link));
    terway.record("ended", 3);
    let policies = ["db", "far"].map(|name| policy(name, name, only([app("web")]), None));
    let kubernetes = Kubernetes::start(
        &world,
        [&[node_fact(), pod_fact(&web), pod_fact(&db)][..], &policies].concat(),
    );
    let (node, far) = (&world.nodes[0], kubernetes.run(&world, 1, "far", "far"));
    // A node that knows of no policy yet starts a pod without waiting for one.
    let reaches_far = |from: &Running| !is_cut_off(from, &far, far.addresses[0]);
    until("only one of Terway's pods is a peer", || {
        reaches_far(&web) && !reaches_far(&db)
    });
    talk(&web, &far, (far.addresses[0], PORT));
    talk(&far, &db, (db.addresses[0], PORT));
    until("the agent reports both pods", || {
        dry_run(&kubernetes).pods == 2
    });
    refusals_change_nothing(&kubernetes, &terway);
    assert!(is_reported(&kubernetes, "TerwayRemains") && !is_tagged(&world, &eni));

    let table = format!(" {}", 1000 + link.0);
    let has_terways_table = || {
        node.state().iter().any(|line| {
            ["lookup", "table"]
                .iter()
                .any(|word| line.contains(&format!("{word}{table}")))
        })
    };
    assert!(has_terways_table());
    let lost = lost_during(&web, &far, || {
        let done = import(&kubernetes, |_| ());
        assert!(
            done.applied && done.enis == 1 && done.restarts.is_empty(),
            "{done:?}"
        );
        until("the pods are adopted", || {
            !is_reported(&kubernetes, "TerwayRemains") && !has_terways_table()
        });
    });
    // With V2 the ENI and the veth get the qdisc `clsact`, and each may drop a datagram meanwhile.
    let lost_max = if all_nodes_have_v2() { 2 } else { 0 };
    assert!(lost <= lost_max, "{lost} were lost");
    assert_eq!(
        [&eni, &others].map(|id| is_tagged(&world, id)),
        [true, false]
    );
    assert_eq!(import(&kubernetes, |_| ()).enis, 0);
    assert!(is_reported(&kubernetes, TERWAY_REQUEST));
    for (&address, &far_away) in db.addresses.iter().zip(&far.addresses) {
        until("the policy holds", || is_cut_off(&far, &db, address));
        talk(&web, &db, (address, PORT));
        talk(&web, &far, (far_away, PORT));
    }
    let new = kubernetes.run(&world, 0, "new", "web");
    assert_eq!(new.addresses[0].to_string(), pair(3)[0]);
    let (service, backend) = (
        SocketAddr::from(([172, 16, 0, 1], 80)),
        kubernetes.run(&world, 1, "backend", "backend"),
    );
    node.serve(service, backend.addresses[0], true);
    talk(&web, &backend, service);

    node.stop(&db);
    let is_left = |line: &String| {
        pair(2).iter().any(|address| line.contains(address)) || line.contains("cali00000000002")
    };
    until("nothing is left of the pod", || {
        !node.state().iter().any(is_left)
    });
    until("its address is released", || {
        !world
            .berthctl("allocation list")
            .to_string()
            .contains(&pair(2)[0])
    });
}

/// Promise: fixed addresses outlive their pods' restart, on an attached ENI and on a detached one. Until then the pod is reported. Another
/// pod gets neither address (the control).
#[test]
fn fixed_addresses_are_kept() {
    let mut world = World::in_vpc(&["--mode exclusive"]);
    let terway = Terway::install(&mut world);
    let [running, waiting] = [("db-0", 11), ("db-1", 12)].map(|(pod, number)| FixedAddress {
        namespace: "shop".into(),
        pod: pod.into(),
        addresses: pair(number).into(),
        policy: "never".into(),
        eni: create_eni(&world, DESCRIPTION, &[number]),
    });
    let old = terway.run_exclusive(&world, "db-0", 11, &attach(&world, &running.eni).1);
    let (node, kubernetes) = (
        &world.nodes[0],
        Kubernetes::start(&world, vec![node_fact(), pod_fact(&old)]),
    );
    terway.stop();
    until("the agent is ready", || {
        matches!(
            dry_run(&kubernetes),
            ImportEnisResponse {
                pods: 1,
                terway_runs: false,
                ..
            }
        )
    });
    let done = import(&kubernetes, |request| request.fixed = vec![running]);
    assert!(done.applied && done.restarts == ["shop/db-0"], "{done:?}");
    let done = import(&kubernetes, |request| {
        (request.node, request.fixed) = (None, vec![waiting])
    });
    assert!(done.applied && done.claims == 1, "{done:?}");
    let other = kubernetes.run(&world, 0, "other", "other");
    assert!(!other.addresses[0].to_string().starts_with("10.1.9.1"));
    until("the old pod is reported", || {
        is_reported(&kubernetes, "ignore NetworkPolicies: shop/db-0")
    });

    node.stop(&old);
    // The kernel returns a real ENI with the end of its namespace, but would delete the simulator's veth.
    ip(&old, "link set eth0 name dev9");
    ip(
        &old,
        &format!("link set dev9 netns {}", node.namespace.name()),
    );
    kubernetes.report([pod(0, "db-1", &[])]);
    for (pod, number) in [(old.pod.again("db-0-again"), 11), (Pod::new("db-1"), 12)] {
        let new = node.run_with(pod, &Value::Null);
        assert_eq!(
            Vec::from_iter(new.addresses.iter().map(ToString::to_string)),
            pair(number)
        );
        talk(&other, &new, (new.addresses[0], PORT));
    }
    until("nothing is Terway's", || {
        !is_reported(&kubernetes, "TerwayRemains")
    });
}
