//! A machine asks for its node with another machine id.

use super::cluster::{Cluster, run};
use super::joining::{Kubernetes, row};
use super::reimaged::{NAME, node};
use super::samples::*;
use super::sessions::{opening, renewal};
use crate::backend::Backend;
use crate::registration::Opening;
use crate::sessions::Opened;
use berth_domain::command::{Command, ExpireSession};
use berth_domain::id::*;
use berthd_allocator::sessions::{Former, Times};

/// Its id repeats the digit, and it knows the last renewal of boot-1.
fn machine(digit: &str, boot_id: &str) -> Opening {
    let id = NodeIdentity::new(&digit.repeat(32)).ok();
    Opening {
        identity: id.clone(),
        machine: id,
        former: Former::Boot(boot(), 1_000),
        ..opening(NAME, boot_id)
    }
}

pub(super) async fn opens(backend: &Backend, opening: Opening) -> Opened {
    backend.sessions.open(opening).await.expect("a session")
}

pub(super) async fn is_refused(backend: &Backend, opening: Opening, cause: &str) {
    let refused = failure(backend.sessions.open(opening).await).to_string();
    assert!(refused.contains(cause), "{refused}");
}

pub(super) async fn expire(backend: &Backend, opened: &Opened) {
    let expire = ExpireSession {
        node: opened.node.id,
        epoch: opened.epoch,
    };
    done(backend, proposal(Command::ExpireSession(expire))).await;
}

async fn original(backend: &Backend) -> (Kubernetes, Opened) {
    furnish(backend, "10.0.0.0/24", 0, &[]).await;
    let mut kubernetes = Kubernetes::of(backend);
    kubernetes.say(node("uid", "boot-1"));
    let opened = opens(backend, machine("a", "boot-1")).await;
    let renewed = backend.sessions.renew(renewal(NAME, opened.epoch)).await;
    for command in renewed.expect("it lives").changes {
        done(backend, proposal(command)).await;
    }
    (kubernetes, opened)
}

/// Promise: a node stays the same through new machine ids, a restart of the servers, and a lost note of its last boot.
/// Negative controls: not before the session expires, not without its Node or state, and not with an instance id.
#[test]
fn a_node_outlives_its_machine_ids() {
    run(async {
        let mut cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (member, backend) = cluster.leader().await;
        let (kubernetes, first) = original(&backend).await;
        is_refused(&backend, machine("b", "boot-2"), "silent for 75 s").await;
        drop((kubernetes, backend));
        cluster.end(member).await;
        cluster.restart(member).await;
        let (_, backend) = cluster.leader().await;
        is_refused(&backend, machine("b", "boot-2"), "silent for 75 s").await;
        expire(&backend, &first).await;
        is_refused(&backend, machine("b", "boot-2"), "reports its Node").await;
        let mut kubernetes = Kubernetes::of(&backend);
        kubernetes.say(node("uid", "boot-2"));
        let without_state = Opening {
            former: Former::None,
            ..machine("b", "boot-2")
        };
        is_refused(&backend, without_state, "this is another machine").await;
        is_refused(&backend, machine("i", "boot-2"), "this is another machine").await;

        let second = opens(&backend, machine("b", "boot-2")).await;
        let again = opens(&backend, machine("b", "boot-2")).await;
        assert_eq!(again.epoch, second.epoch);
        expire(&backend, &second).await;
        is_refused(&backend, machine("a", "boot-1"), "lost their addresses").await;
        kubernetes.say(node("uid", "boot-3"));
        let third = opens(&backend, machine("c", "boot-3")).await;
        assert_eq!(third.node.id, first.node.id);
        cluster.shutdown().await;
    });
}

/// Promise: a clone that ran beside the original does not become the node when that falls silent, not even after a restart of the servers.
#[test]
fn a_known_clone_stays_refused() {
    run(async {
        let mut cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (member, backend) = cluster.leader().await;
        let (mut kubernetes, first) = original(&backend).await;
        kubernetes.say(node("uid", "boot-2"));
        for sent_at_ms in [2_000, 3_000] {
            failure(backend.sessions.open(machine("b", "boot-2")).await);
            let mut renewal = renewal(NAME, first.epoch);
            renewal.sent_at_ms = sent_at_ms;
            let renewed = backend.sessions.renew(renewal).await;
            for command in renewed.expect("it lives").changes {
                done(&backend, proposal(command)).await;
            }
        }
        expire(&backend, &first).await;
        is_refused(&backend, machine("b", "boot-2"), "already running").await;
        drop((kubernetes, backend));
        cluster.end(member).await;
        cluster.restart(member).await;
        let (_, backend) = cluster.leader().await;
        is_refused(&backend, machine("b", "boot-2"), "already running").await;
        cluster.shutdown().await;
    });
}

/// Promise: a node whose machine id is another node's, or which has none, is known by its name, and takes nothing from the other.
#[test]
fn a_shared_or_missing_machine_id_leaves_the_name() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let (mut kubernetes, first) = original(&backend).await;
        for (name, id) in [("twin", Some(first.node.identity.clone())), ("bare", None)] {
            kubernetes.node(name, &[(berthd_facts::ZONE_LABEL, "")], "");
            for boot_id in ["boot-1", "boot-2"] {
                let asks = Opening {
                    identity: id.clone().or(NodeIdentity::new(name).ok()),
                    machine: id.clone(),
                    ..opening(name, boot_id)
                };
                let opened = opens(&backend, asks).await;
                assert!(opened.node.is_known_by_name());
                expire(&backend, &opened).await;
            }
        }
        let kept = row(&backend, NAME).await.expect("registered");
        assert_eq!(kept.identity, first.node.identity);
        cluster.shutdown().await;
    });
}

/// Promise: the original learns that it was replaced, also by a clone with its machine id or with none.
/// Under the original's boot id, a clone without one is refused.
#[test]
fn any_clone_cuts_the_original_off() {
    let bare = |boot_id: &str| Opening {
        identity: NodeIdentity::new(NAME).ok(),
        machine: None,
        ..machine("a", boot_id)
    };
    for clone in [bare("boot-2"), machine("a", "boot-2")] {
        run(async move {
            let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
            let (_, backend) = cluster.leader().await;
            let (mut kubernetes, first) = original(&backend).await;
            expire(&backend, &first).await;
            is_refused(&backend, bare("boot-1"), "this is another machine").await;
            kubernetes.say(node("uid", "boot-2"));
            opens(&backend, clone).await;
            is_refused(&backend, machine("a", "boot-1"), "lost their addresses").await;
            cluster.shutdown().await;
        });
    }
}
