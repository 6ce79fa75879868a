//! R4: a node is given up while its pod goes on answering, and the pod is started elsewhere. Peers: two hosts answer for one address.

use berth_cni_tests::admin::until;
use berth_cni_tests::cgroup::Cgroup;
use berth_cni_tests::link::stop_time;
use berth_testkit::namespace::apart;
use rustix::process::Signal;

use super::moving::Moving;
use super::site::{Site, Wanted};

const SESSION_OPEN: &str = "the session is open";

/// Promise: a static pod whose node's agent was killed, stopped or frozen, or is cut off from the servers, is heard by nobody before its
/// address speaks on another node, and never again, also when its agent is back.
#[test]
fn r4_a_node_that_was_given_up_is_silent() {
    apart(|| {
        let mut site = Site::new(&Wanted::fenced(5));
        let names = ["killed", "stopped", "frozen", "cut-off"];
        let pods = [0, 1, 2, 3].map(|node| Moving::begin(&site, node, names[node]));
        let group = Cgroup::around(site.nodes[2].agent.process_id());
        site.nodes[0].agent.kill();
        site.nodes[1].agent.signal(Signal::STOP);
        group.freeze();
        site.nodes[3].cut_off();
        for pod in &pods {
            pod.start_on(&site, 4);
        }
        // The first is never started again; the others find a session that is over.
        site.nodes[1].agent.signal(Signal::CONT);
        group.thaw();
        site.nodes[3].mend();
        until("three agents are back", || {
            let mut back = site.nodes[1..4].iter().map(|node| node.agent.log());
            back.all(|log| log.matches(SESSION_OPEN).count() > 1)
        });
        for (name, pod) in names.iter().zip(&pods) {
            let heard = pod.judge(&site);
            let times = heard.unwrap_or_else(|heard| panic!("{name}: {heard}"));
            println!(
                "{name}: silent {} ms before the hand-over, heard {} ms after it",
                times.bound_ms - times.last_ms,
                times.first_ms - times.bound_ms
            );
        }
        drop(site);
        drop(group);
    });
}

/// Promise (negative control): where the kernel takes no time away the same pod speaks on, and the same judgement finds two voices.
#[test]
fn r4_without_the_kernels_time_there_are_two_voices() {
    apart(|| {
        let mut site = Site::new(&Wanted::fenced(2));
        let pod = Moving::begin(&site, 0, "unfenced");
        site.nodes[0].agent.kill();
        stop_time(&pod.old, std::slice::from_ref(&pod.address));
        pod.start_on(&site, 1);
        let heard = pod.judge(&site).expect_err("the old one speaks");
        println!("{heard}");
    });
}

/// Promise: the end of a session proves nothing of a node that could not fence: its pod speaks on, and no other node gets the address.
#[test]
fn r4_who_cannot_fence_keeps_its_address() {
    apart(|| {
        let mut site = Site::new(&Wanted::fenced(2));
        let node = &mut site.nodes[0];
        node.agent.kill();
        node.agent.run_without_net_admin();
        node.host.inside(|| node.agent.restart());
        let pod = Moving::begin(&site, 0, "unfenced");
        site.nodes[0].agent.kill();
        until("its session has ended", || {
            !site.admin.has_session(&site.nodes[0].name)
        });
        site.assert_refused(1, &pod.new, "held by sandbox unfenced-old");
        pod.hears_the_old();
    });
}

/// Promise: the second witness: a node that asks the link before it uses an address hears such a pod, and leaves the address alone.
#[test]
fn r4_a_voice_that_is_left_is_heard() {
    apart(|| {
        let mut site = Site::new(&Wanted {
            options: &[],
            ..Wanted::fenced(2)
        });
        let pod = Moving::begin(&site, 0, "unfenced");
        site.nodes[0].agent.kill();
        stop_time(&pod.old, std::slice::from_ref(&pod.address));
        until("the new node hears the old sandbox", || {
            let refused = site.add(1, &pod.new).expect_err("somebody has it");
            refused.contains("is used by")
        });
    });
}

/// Promise: a leader that stood still and was replaced meanwhile keeps no session alive, though a node reaches nobody else and asks it all
/// the time: that node's pod is silent before its address moves, and stays so when the old leader goes on.
#[test]
fn r4_a_deposed_leader_keeps_no_voice() {
    apart(|| {
        let mut site = Site::new(&Wanted {
            replicas: 3,
            ..Wanted::fenced(2)
        });
        let leader = site.leader();
        site.nodes[0].reaches_only(&site.cluster.endpoints(), leader);
        let pod = Moving::begin(&site, 0, "loyal");
        site.signal_server(leader, Signal::STOP);
        pod.start_on(&site, 1);
        site.signal_server(leader, Signal::CONT);
        site.await_servers();
        let heard = pod.judge(&site);
        heard.unwrap_or_else(|heard| panic!("{heard}"));
    });
}
