//! A re-imaged machine asks for its old name.

use super::cluster::{Cluster, run};
use super::joining::{Kubernetes, asks, row};
use super::samples::*;
use super::sessions::{opening, renewal};
use crate::backend::Backend;
use crate::registration::Opening;
use crate::sessions::Opened;
use berth_domain::id::*;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_allocator::sessions::Times;
use berthd_facts::ZONE_LABEL;
use berthd_replica::failure::Failure;
use std::time::Duration;

pub(super) const NAME: &str = "worker";
/// Long enough for a few calls on a busy machine.
const TIMES: Times = Times::of_ttl(8_000);

pub(super) fn node(uid: &str, boot: &str) -> Report {
    Report::Node(v1::NodeFact {
        name: NAME.into(),
        uid: uid.into(),
        boot_id: boot.into(),
        labels: [(ZONE_LABEL.to_owned(), String::new())].into(),
        ..Default::default()
    })
}

fn pod(name: &str, owner: &str, gone: bool) -> Report {
    Report::Pod(v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-{name}"),
        node: NAME.into(),
        owner: owner.into(),
        gone,
        ..Default::default()
    })
}

/// The old machine, under the Node "old", with the pod "app" and the DaemonSet's pod "logs".
async fn old_machine(backend: &Backend) -> Kubernetes {
    furnish(backend, "10.0.0.0/24", 0, &[]).await;
    let mut kubernetes = Kubernetes::of(backend);
    kubernetes.say(node("old", "boot-1"));
    let opened = asks(backend, NAME, "boot-1").await.expect("it joins");
    let renewed = backend.sessions.renew(renewal(NAME, opened.epoch)).await;
    for command in renewed.expect("it lives").changes {
        done(backend, proposal(command)).await;
    }
    for (name, owner) in [("app", ""), ("logs", "DaemonSet/logs")] {
        kubernetes.say(pod(name, owner, false));
        let mut request = add(name, NAME);
        request.session = Some(opened.epoch);
        allocate(backend, request).await;
    }
    kubernetes
}

async fn new_machine_asks(backend: &Backend) -> Result<Opened, Failure> {
    let machine = NodeIdentity::new("fresh").ok();
    let asks = Opening {
        identity: machine.clone(),
        machine,
        ..opening(NAME, "boot-9")
    };
    backend.sessions.open(asks).await
}

async fn is_refused(backend: &Backend, cause: &str) {
    let refused = failure(new_machine_asks(backend).await).to_string();
    assert!(refused.contains(cause), "{refused}");
}

async fn until_silent(backend: &Backend) {
    let id = row(backend, NAME).await.expect("registered").id;
    let is_open = || {
        backend
            .reads
            .read(move |ledger| ledger.open_session(id).is_some())
    };
    while is_open().await.expect("it leads") {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Promise: the new machine gets the name once the old Node and its pods are deleted and the old agent is silent, also from a leader
/// that did not see the deletion. Negative controls: without the deletion of the Node, or of a pod, silence is not enough.
#[test]
fn a_reimaged_machine_takes_its_name_with_the_whole_proof() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, TIMES).await;
        let (_, backend) = cluster.leader().await;
        let mut kubernetes = old_machine(&backend).await;
        until_silent(&backend).await;
        kubernetes.say(pod("app", "", true));
        kubernetes.say(node("old", "boot-9"));
        is_refused(&backend, "kubectl delete node worker").await;

        backend.reads.facts().lead([]);
        let mut kubernetes = Kubernetes::of(&backend);
        kubernetes.say(pod("logs", "DaemonSet/logs", false));
        kubernetes.say(node("new", "a-third-machine"));
        is_refused(&backend, "this is another machine").await;
        kubernetes.say(node("new", "boot-9"));
        kubernetes.say(pod("app", "", false));
        is_refused(&backend, "kubectl delete pod --namespace web app").await;

        kubernetes.say(pod("app", "", true));
        let opened = new_machine_asks(&backend).await.expect("it has the name");
        assert!(opened.allocations.is_empty());
        let registered = row(&backend, NAME).await.expect("registered");
        assert_eq!(registered.identity.as_str(), "fresh");
        cluster.shutdown().await;
    });
}

/// Promise (negative control): a machine whose agent has a session keeps its name, although its Node and pods were deleted.
#[test]
fn a_living_machine_keeps_its_name() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let mut kubernetes = old_machine(&backend).await;
        kubernetes.say(pod("app", "", true));
        kubernetes.say(node("new", "boot-9"));
        is_refused(&backend, "old machine's agent has expired").await;
        let again = asks(&backend, NAME, "boot-1").await.expect("as before");
        assert_eq!(again.allocations.len(), 2);
        cluster.shutdown().await;
    });
}
