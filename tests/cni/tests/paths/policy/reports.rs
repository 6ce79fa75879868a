//! What administrators learn from the nodes: denials, audits, and pods that no rule binds.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kubernetes::{Kubernetes, only, pod, policy};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::{PORT, is_cut_off};
use berth_proto::v1::facts_report::Report;
use berth_testkit::shell::run;
use serde_json::json;

use super::{reaches, start_guarded};
use crate::faults::is_reported;

/// Tries until the server lists the connection, in both families.
pub fn until_listed(kubernetes: &Kubernetes, from: &Running, to: &Running, audited: bool) {
    for &address in &to.addresses {
        let wanted = (
            "shop/other",
            "shop/db",
            address.to_string(),
            "TCP",
            PORT.into(),
            audited,
        );
        until("the denial is listed", || {
            is_cut_off(from, to, address);
            kubernetes.denials().iter().any(|denial| {
                let pods = (&*denial.source_pod, &*denial.destination_pod);
                (
                    pods.0,
                    pods.1,
                    denial.destination.clone(),
                    &*denial.protocol,
                    denial.port,
                    denial.audited,
                ) == wanted
            })
        });
    }
}

/// Promise: an audit lists what would be denied, and lets it pass. Enforcing lists it and drops it. Allowed connections are not listed.
#[test]
pub fn denials_are_listed_with_their_pods() {
    for mut world in [World::routed(2), World::in_vpc(&["--mode exclusive"; 2])] {
        world.switch_policies("audit");
        let kubernetes = Kubernetes::start(&world, Vec::new());
        let [db, web, other] = start_guarded(&world, &kubernetes);
        // A call before that would be listed as denied.
        until("the rules of db admit web", || {
            let rules =
                world.nodes[1].nft("list ruleset") + &db.inside(|| run("nft", &["list ruleset"]));
            let words = Vec::from_iter(rules.split([' ', ',', '\n', '\t']));
            web.addresses
                .iter()
                .all(|address| words.contains(&&*address.to_string()))
        });
        reaches(&web, &db);
        until_listed(&kubernetes, &other, &db, true);
        reaches(&other, &db);

        world.switch_policies("enforce");
        until_listed(&kubernetes, &other, &db, false);
        assert!(is_cut_off(&other, &db, db.addresses[0]));
        let denials = kubernetes.denials();
        assert!(
            denials.iter().all(|one| one.source_pod != "shop/web"),
            "{denials:?}"
        );

        world.switch_policies("off");
        reaches(&other, &db);
    }
}

/// Promise: `berthctl check` names a selected pod with NET_ADMIN whose filter is inside it, and one whose link another plugin has made.
/// It does not name one that is filtered on the node (control).
#[test]
fn pods_that_no_rule_binds_are_reported() {
    let mut world = World::in_vpc(&["--mode shared", "--mode exclusive"]);
    let kubernetes = world.enforce();
    kubernetes.report([policy("closed", "db", only([]), None)]);
    let _pods = [(0, "on-the-node"), (1, "on-its-eni")].map(|(at, name)| {
        let Report::Pod(mut fact) = pod(at, name, &[("app", "db")]) else {
            panic!("a pod")
        };
        fact.unconfined = "container app has NET_ADMIN".into();
        kubernetes.report([Report::Pod(fact)]);
        world.nodes[at].run(name)
    });
    until("it is reported", || {
        is_reported(&world, &["on-its-eni", "NET_ADMIN"])
    });
    assert!(!is_reported(&world, &["on-the-node"]));

    // A policy's warning names one pod.
    kubernetes.report([
        policy("foreign", "web", only([]), None),
        pod(0, "under-ptp", &[("app", "web")]),
    ]);
    let ptp = json!({"type": "ptp", "ipam": {"type": "berth-cni"}});
    let _foreign = world.nodes[0].run_with(Pod::new("under-ptp"), &ptp);
    until("it is reported", || {
        is_reported(&world, &["under-ptp", "IPAM plugin"])
    });
}
