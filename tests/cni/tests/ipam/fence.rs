//! What becomes of a pod's address when its node's agent is killed, frozen or cut off: asked from another host on the same link.

use std::process::{Command, Stdio};

use berth_cni_tests::admin::until;
use berth_cni_tests::link::{nft, on_a_link, stop_time};
use berth_cni_tests::recorder::{Behaviour, Heard};
use berth_cni_tests::witness::Witness;
use berth_testkit::shell::run;
use rustix::process::Signal;

/// A renewal every three seconds and silence after nine, so a stall of six does not close the fence.
const FENCED: Behaviour = Behaviour {
    ttl_ms: 12_000,
    fence_after_ms: 9_000,
    fencing: "lease",
    is_static: true,
    dual_stack: true,
    next: 7,
    holds_adds: false,
    fails_renewals: false,
    ends_session_at_add: false,
    denies: "",
};

const SILENT: [&str; 0] = [];

/// Promise: a static address under fencing "lease" speaks while its node's session is renewed, and is silent, in IP, ARP and neighbour
/// discovery, before the servers may give it away, when the agent was killed.
#[test]
fn a_killed_agents_pod_falls_silent() {
    on_a_link(FENCED, |link| {
        let (pod, addresses) = link.pod("db-0");
        assert_eq!(addresses, ["198.51.100.7", "fd00:51::7"]);
        assert_eq!(link.answering(&addresses), addresses);
        let renewals = link.server.renewals();
        until("it is renewed", || link.server.renewals() > renewals + 3);
        assert_eq!(
            link.answering(&addresses),
            addresses,
            "renewals keep it open"
        );
        link.agent.kill();
        until("the time is over", || link.server.fence_has_fired());
        assert_eq!(link.answering(&addresses), SILENT);
        for address in &addresses {
            assert!(
                !link.remembered(address).contains("lladdr"),
                "{address} still says who has it"
            );
        }
        assert!(
            !pod.namespace.reaches("198.51.100.1"),
            "nor does it reach its own node"
        );
        // A new agent goes on with what it finds.
        link.agent.restart();
        until("it speaks again", || {
            link.answering(&addresses) == addresses
        });
    });
}

/// Promise: an agent that ends in order leaves the address open for longer, and its successor shortens the lease again (the control).
#[test]
fn an_orderly_end_leaves_a_long_lease() {
    on_a_link(FENCED, |link| {
        let (_pod, addresses) = link.pod("db-0");
        link.agent.stop();
        until("the usual time is over", || link.server.fence_has_fired());
        assert_eq!(link.answering(&addresses), addresses);
        let renewals = link.server.renewals();
        link.agent.restart();
        until("it is renewed", || link.server.renewals() > renewals + 1);
        link.agent.kill();
        until("the time is over", || link.server.fence_has_fired());
        assert_eq!(link.answering(&addresses), SILENT);
    });
}

/// Promise: an uninstall lifts a fence whose lease still runs, because nobody would renew it, but never one whose address may have moved.
#[test]
fn a_clean_up_lifts_only_open_fences() {
    let lasting = Behaviour {
        ttl_ms: 400_000,
        fence_after_ms: 300_000,
        ..FENCED
    };
    for (behaviour, has_expired) in [(lasting, false), (FENCED, true)] {
        on_a_link(behaviour, |link| {
            let (pod, _) = link.pod("db-0");
            link.agent.kill();
            until("the time is over", || {
                !has_expired || !nft(&pod, "list ruleset").contains("elements")
            });
            assert!(nft(&pod, "list ruleset").contains("drop"));
            let status = link.agent.clean_up(&link.agent.state()).status();
            assert!(status.expect("it runs").success());
            assert_eq!(nft(&pod, "list ruleset").contains("drop"), has_expired);
        });
    }
}

/// Promise (negative control): with elements that have no kernel timeout the same test finds a pod that goes on speaking.
#[test]
fn without_the_kernels_time_it_speaks_on() {
    on_a_link(FENCED, |link| {
        let (pod, addresses) = link.pod("db-0");
        link.agent.kill();
        stop_time(&pod, &addresses);
        until("the time is over", || link.server.fence_has_fired());
        assert_eq!(link.answering(&addresses), addresses);
    });
}

/// Promise: nor does a frame leave that a program in the pod has made itself, past the kernel's IP and ARP. Negative control: without the fence's table
/// for those it is heard.
#[test]
fn a_frame_of_its_own_stays_in_the_pod() {
    on_a_link(FENCED, |link| {
        let (pod, addresses) = link.pod("db-0");
        let ear = Witness::of(&link.outside, &addresses[0]);
        // It asks by frames that it makes itself, and names the pod's address in them.
        let _speaker = Witness::of(&pod.namespace, "198.51.100.200");
        let mac = pod.mac();
        ear.hears(&mac);
        link.agent.kill();
        until("the time is over", || link.server.fence_has_fired());
        ear.listen();
        let before = ear.voices();
        ear.listen();
        assert_eq!(ear.voices(), before);
        nft(&pod, "delete table netdev berth-eth0");
        ear.hears(&mac);
        assert_eq!(link.answering(&addresses), SILENT);
    });
}

/// Promise: the same for an agent that is frozen. When it wakes up, it opens nothing that has moved to another node meanwhile, and keeps
/// open what has not.
#[test]
fn a_frozen_agents_pod_falls_silent() {
    on_a_link(FENCED, |link| {
        let (_pod, addresses) = link.pod("db-0");
        assert_eq!(link.answering(&addresses), addresses);
        link.agent.signal(Signal::STOP);
        until("the time is over", || link.server.fence_has_fired());
        assert_eq!(link.answering(&addresses), SILENT);
        link.agent.signal(Signal::CONT);
        until("it speaks again", || {
            link.answering(&addresses) == addresses
        });
        link.agent.signal(Signal::STOP);
        until("the session is over", || link.server.session_has_ended());
        link.server.move_everything();
        let before = link.server.heard().len();
        link.agent.signal(Signal::CONT);
        until("the agent has a session again", || {
            let heard = link.server.heard();
            let since = heard[before..].iter();
            since
                .skip_while(|heard| !matches!(heard, Heard::Open(_)))
                .count()
                > 3
        });
        assert_eq!(link.answering(&addresses), SILENT);
    });
}

/// Promise: on a network with fencing "manual" no rule of ours is anywhere, and a pod loses not one packet while agent and servers are
/// away for longer than any session.
#[test]
fn on_other_networks_nothing_is_touched() {
    let manual = Behaviour {
        ttl_ms: 4_000,
        fence_after_ms: 3_000,
        fencing: "manual",
        ..FENCED
    };
    on_a_link(manual, |link| {
        let (pod, addresses) = link.pod("db-0");
        for namespace in [&pod.namespace, &link.node] {
            let net = format!("--net={}", namespace.path());
            assert_eq!(run("nsenter", &[&net, "nft", "list ruleset"]), "");
        }
        until("it is renewed", || link.server.renewals() > 0);
        let net = format!("--net={}", link.outside.path());
        let pings: Vec<_> = addresses
            .iter()
            .map(|address| {
                let ping = [
                    &net, "ping", "-n", "-i", "0.05", "-c", "120", "-W", "2", address,
                ];
                let started = Command::new("nsenter")
                    .args(ping)
                    .stdout(Stdio::piped())
                    .spawn();
                started.expect("ping is there")
            })
            .collect();
        link.agent.kill();
        link.server.go_away();
        until("the session is over", || link.server.session_has_ended());
        for ping in pings {
            let output = ping.wait_with_output().expect("it ends");
            let said = String::from_utf8_lossy(&output.stdout).into_owned();
            assert!(said.contains("120 received, 0% packet loss"), "{said}");
        }
        assert_eq!(link.answering(&addresses), addresses);
    });
}

/// Promise: pods that run are fenced when their network changes to "lease", and the servers hear it only then; when it changes back nothing
/// of a fence is left on them.
#[test]
fn a_networks_new_fencing_is_followed() {
    let manual = Behaviour {
        fencing: "manual",
        ..FENCED
    };
    on_a_link(manual, |link| {
        let (pod, addresses) = link.pod("db-0");
        link.agent.signal(Signal::STOP);
        link.server.refence("lease");
        assert!(!link.server.is_followed());
        link.agent.signal(Signal::CONT);
        until("the agent says that all is fenced", || {
            link.server.is_followed()
        });
        assert!(nft(&pod, "list ruleset").contains("drop"));
        assert_eq!(link.answering(&addresses), addresses);
        link.agent.kill();
        until("the time is over", || link.server.fence_has_fired());
        assert_eq!(link.answering(&addresses), SILENT);
        link.server.refence("manual");
        link.agent.restart();
        until("nothing is fenced", || nft(&pod, "list ruleset").is_empty());
        assert_eq!(link.answering(&addresses), addresses);
    });
}

/// Promise: an address that a host on the link has is given back before a pod uses it, and the pod gets another one.
#[test]
fn a_strangers_address_is_not_used() {
    let dynamic = Behaviour {
        fencing: "manual",
        is_static: false,
        dual_stack: false,
        ..FENCED
    };
    on_a_link(dynamic, |link| {
        link.outside
            .ip(&["addr", "add", "198.51.100.7/24", "dev", "eth0"]);
        let (_pod, addresses) = link.pod("web-0");
        assert_eq!(addresses, ["198.51.100.8"]);
        assert_eq!(link.server.releases().len(), 1);
        assert!(link.agent.log().contains("already uses this address"));
    });
}

/// Promise: when a static address comes to this node, hosts that remember its old place learn of the new one without asking.
#[test]
fn a_static_address_is_announced() {
    let manual = Behaviour {
        fencing: "manual",
        ..FENCED
    };
    on_a_link(manual, |link| {
        let old_place = "02:00:00:00:00:99";
        for address in ["198.51.100.7", "fd00:51::7"] {
            let known = [
                "neigh",
                "replace",
                address,
                "lladdr",
                old_place,
                "dev",
                "eth0",
                "nud",
                "reachable",
            ];
            link.outside.ip(&known);
        }
        let (_pod, addresses) = link.pod("db-0");
        for address in &addresses {
            until("the old place is forgotten", || {
                !link.remembered(address).contains(old_place)
            });
        }
    });
}
