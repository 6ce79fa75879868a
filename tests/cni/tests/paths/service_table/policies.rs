//! NetworkPolicies see through the table's translation.

use std::net::TcpStream;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, only, opted_out, pod, policy};
use berth_cni_tests::paths::packets::PORT;
use berth_cni_tests::paths::services::*;

use super::{Exposed, SILENT_FOR, apply, ask_by_both, assert_dropped, overlay, until_answered};

/// Promise: policies judge the real client and the real backend of a call to a Service. A denied
/// client gets through at no address, although the node masquerades its call. Before the policies
/// it does (control).
#[test]
pub fn policies_judge_the_client_of_a_service() {
    let world = overlay(2, &["--network-policy=enforce"]);
    let labelled = |at, name, app| pod(at, name, &[("app", app)]);
    let pods = vec![
        opted_out(labelled(0, "web", "web")),
        labelled(0, "other", "other"),
        labelled(0, "near", "db"),
        labelled(1, "far", "db"),
        labelled(1, "open", "open"),
    ];
    let kubernetes = Kubernetes::start(&world, pods);
    let node = &world.nodes[0];
    let [web, other] = ["web", "other"].map(|name| node.run(name));
    let backends = [(0, "near"), (1, "far"), (1, "open")];
    let [near, far, open] = backends.map(|(at, name)| Backend::start(&world, at, name));
    let [to_near, to_far, to_open] = [1, 2, 3].map(Exposed);
    let facts = [
        to_near.plain(&[&near]),
        to_far.plain(&[&far]),
        to_open.plain(&[&open]),
    ];
    apply(&world, &kubernetes, facts.concat());
    let guarded = [to_near.everywhere(node), to_far.everywhere(node)].concat();
    for at in &guarded {
        until_answered(&other, *at);
        until_answered(&world.outside, *at);
    }
    until_answered(&web, to_open.cluster_ips()[0]);

    kubernetes.report([
        policy("db", "db", only([app("web")]), None),
        policy("web", "web", None, only([app("db")])),
    ]);
    for (from, to) in [(&other, &near), (&other, &far), (&web, &open)] {
        let at = (to.pod.addresses[0], PORT).into();
        until("the policy holds", || {
            let call = || TcpStream::connect_timeout(&at, SILENT_FOR);
            from.inside(call).is_err()
        });
    }
    assert_dropped(&[&other, &world.outside], &guarded);
    assert_dropped(&[&web], &to_open.everywhere(node));
    for at in [to_near.cluster_ips(), to_far.cluster_ips()].concat() {
        until_answered(&web, at);
        ask_by_both(&web, at);
    }
}
