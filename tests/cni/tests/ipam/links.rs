//! What the agent says of pods' interfaces, only what it has seen in their network namespaces; and whom it answers.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::link::{Link, on_a_link};
use berth_cni_tests::recorder::{Behaviour, Heard};
use berth_testkit::process::program;
use berth_testkit::shell::{output_with_input, run};
use serde_json::json;

fn static_addresses() -> Behaviour {
    Behaviour {
        is_static: true,
        fence_after_ms: 3_000,
        ..Behaviour::default()
    }
}

/// What the server was told of the link, once it was told of the DEL.
fn link_gone(link: &Link) -> bool {
    until("the DEL is told", || !link.server.releases().is_empty());
    let releases = link.server.releases();
    assert_eq!(releases.len(), 1);
    assert!(releases[0].session_epoch > 0, "it is the node's own word");
    releases[0].link_gone
}

/// Promise: a static address' next holder need not wait, whether the main plugin takes the interface away before it asks (bridge) or
/// after it was answered (ptp).
#[test]
fn a_removed_link_is_seen() {
    for kind in ["bridge", "ptp"] {
        on_a_link(static_addresses(), |link| {
            let (pod, network) = (Pod::new("db-0"), link.network(kind));
            assert_eq!(network.add(&pod).exit, 0);
            assert_eq!(network.del(&pod, &pod.namespace.path(), None).exit, 0);
            assert!(link_gone(link), "{kind}");
        });
    }
}

/// A pod whose addresses are given back, and nothing else, as if the main plugin died before it had done its part.
fn left_standing(link: &Link) -> (Pod, Vec<String>) {
    let (pod, addresses) = link.pod("db-0");
    let deleted = link.network("bridge").del_addresses(&pod);
    assert_eq!(deleted.exit, 0, "{}", deleted.log);
    (pod, addresses)
}

/// Promise: an address that still stands on the pod's interface is said to be gone only when it is silent there.
#[test]
fn a_link_that_stays_is_silenced_first() {
    on_a_link(static_addresses(), |link| {
        let (_pod, addresses) = left_standing(link);
        assert!(link_gone(link));
        assert!(link.answering(&addresses).is_empty());
    });
}

/// Promise (negative control): where it cannot be silenced it speaks on, and nobody says that it is gone.
#[test]
fn a_link_that_speaks_is_not_said_to_be_gone() {
    on_a_link(static_addresses(), |link| {
        link.agent.kill();
        link.agent.run_without_net_admin();
        link.agent.restart();
        let (_pod, addresses) = left_standing(link);
        assert!(!link_gone(link));
        assert_eq!(link.answering(&addresses), addresses);
    });
}

/// Promise: a sandbox that vanished without a DEL is named in renewals, and one that lives is not.
#[test]
fn a_vanished_sandbox_is_named() {
    on_a_link(static_addresses(), |link| {
        let ((_lives, _), (lost, _)) = (link.pod("lives"), link.pod("lost"));
        let absent = |link: &Link| -> Vec<String> {
            let heard = link.server.heard();
            let last = heard.iter().rev().find_map(|heard| match heard {
                Heard::Renew(renewal) => Some(renewal.absent.clone()),
                _ => None,
            });
            let keys = last
                .unwrap_or_default()
                .into_iter()
                .filter_map(|absent| absent.attachment);
            keys.map(|key| key.container_id).collect()
        };
        let renewals = link.server.renewals();
        until("it is renewed", || link.server.renewals() > renewals + 1);
        assert_eq!(absent(link), Vec::<String>::new());
        drop(lost);
        until("it is missed", || !absent(link).is_empty());
        assert_eq!(absent(link), ["lost"]);
    });
}

/// Promise: a user who is neither root nor the agent's own is not answered, even where the socket's mode would let it in.
#[test]
fn others_are_not_answered() {
    on_a_link(Behaviour::default(), |link| {
        let socket = link.agent.socket();
        let folder = socket.parent().expect("a folder").to_owned();
        // Where everybody may run it, unlike the folder of a build.
        let everybodys = folder.join("berth-cni");
        // If this process wrote the file, another test's child could hold it open, and running it would fail with ETXTBSY.
        run(
            "cp",
            &[
                &program("berth-cni").to_string_lossy(),
                &everybodys.to_string_lossy(),
            ],
        );
        for path in [&folder, &socket, &everybodys] {
            fs::set_permissions(path, Permissions::from_mode(0o777)).expect("they are ours");
        }
        let status = |user: &str| {
            let mut config = json!({ "cniVersion": "1.1.0", "name": "pods", "type": "bridge" });
            config["ipam"] = json!({ "type": "berth-cni", "endpoints": [link.agent.endpoint()], "deadline_ms": 1_000 });
            let setpriv = ["--reuid", user, "--clear-groups"];
            let mut command = Command::new("setpriv");
            command
                .args(setpriv)
                .arg(&everybodys)
                .env("CNI_COMMAND", "STATUS");
            output_with_input(&mut command, &config.to_string())
                .status
                .success()
        };
        until("root is answered", || status("0"));
        until("the agent has met the other user", || {
            assert!(!status("65534"));
            link.agent.log().contains("rejected a connection")
        });
    });
}
