//! Sessions of node agents: one replica, and three of which the leader is cut off.

use super::cluster::{Cluster, run};
use super::samples::*;
use crate::backend::Backend;
use crate::registration::Opening;
use crate::sessions::{Opened, Renewal};
use berth_domain::command::{Command, CommandKind, CreateClaim, Proof, Release, SetVSwitch};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::Policy;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_allocator::sessions::{Former, Times};
use berthd_replica::failure::Failure;
use berthd_replica::history::{Query, Subject};
use berthd_replica::request::Allocate;

pub(super) fn opening(node: &str, boot: &str) -> Opening {
    Opening {
        principal: local(),
        certificate: None,
        trace_id: None,
        node: NodeName::new(node).expect("a name"),
        identity: None,
        boot: BootId::new(boot).expect("a name"),
        fences: true,
        fenced: Revision(0),
        machine: None,
        former: Former::None,
        secondary_only: false,
        can_report: false,
        is_ahead: false,
        saved_registration: None,
        long_lease: false,
    }
}

pub(super) async fn open(backend: &Backend, node: &str, boot: &str) -> Opened {
    let opened = backend.sessions.open(opening(node, boot)).await;
    opened.expect("a session")
}

pub(super) fn renewal(node: &str, epoch: SessionEpoch) -> Renewal {
    Renewal {
        node: NodeName::new(node).expect("a name"),
        boot: boot(),
        epoch,
        absent: Vec::new(),
        open: None,
        living: Default::default(),
        returned: Vec::new(),
        returned_at: Revision(0),
        sent_at_ms: 1_000,
        endpoint: None,
        fences: Default::default(),
    }
}

/// Two nodes, a vSwitch with this fencing, and the claim of db-0 with its pod on n1, bound through its agent.
async fn with_a_static_pod(backend: &Backend, lease: bool) -> Opened {
    let vswitch = furnish(backend, "10.0.0.0/24", 0, &["n1", "n2"]).await;
    let set = SetVSwitch {
        name: VSwitchName::new("a").expect("a name"),
        ipv4: create_vswitch_subnet(),
        ipv6: None,
        exclusions: Vec::new(),
        cooling_ms: 0,
        lease,
        overlay_fencing: false,
        outside: None,
    };
    done(backend, proposal(Command::SetVSwitch(set))).await;
    let create = CreateClaim {
        name: ClaimName {
            cluster: ClusterName::new("one").expect("a name"),
            namespace: Namespace::new("web").expect("a name"),
            identity: ClaimIdentity::Pod(PodName::new("db-0").expect("a name")),
        },
        vswitch,
        addresses: vec![ip("10.0.0.50")],
        policy: Policy::Never,
        security_groups: Vec::new(),
    };
    done(backend, proposal(Command::CreateClaim(create))).await;
    let opened = open(backend, "n1", "boot-1").await;
    let mut request = add_pod("c1", "n1", "db-0");
    request.session = Some(opened.epoch);
    assert_eq!(address(&allocate(backend, request).await), ip("10.0.0.50"));
    opened
}

fn create_vswitch_subnet() -> Option<berth_domain::address::Subnet> {
    match create_vswitch("a", "10.0.0.0/24", 0).command {
        Command::CreateVSwitch(create) => create.ipv4,
        other => panic!("{other:?}"),
    }
}

/// The pod that Kubernetes made in db-0's place, on n2.
fn successor() -> Allocate {
    let mut request = add_pod("c2", "n2", "db-0");
    request.pod.uid = PodUid::new("another").expect("a name");
    request
}

/// Promise (A10): a pod whose old node is silent waits for the end of that node's session and gets its address then; the old agent is
/// told that its session is over, and in the next one the address is not its own.
#[test]
fn a_silent_node_loses_its_static_address() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::of_ttl(4_000)).await;
        let (_, backend) = cluster.leader().await;
        let opened = with_a_static_pod(&backend, true).await;
        let mut patient = successor();
        patient.deadline_ms = 30_000;
        let moved = allocate(&backend, patient).await;
        assert_eq!(address(&moved), ip("10.0.0.50"));
        let over = failure(backend.sessions.renew(renewal("n1", opened.epoch)).await);
        assert!(
            matches!(over, Failure::Refused(Refusal::SessionOver { .. })),
            "{over}"
        );
        let again = open(&backend, "n1", "boot-1").await;
        assert!(again.epoch > opened.epoch && again.allocations.is_empty());
        cluster.shutdown().await;
    });
}

/// Promise: an administrator's word that a sandbox is gone, which lives, gives its address away only when the node has heard of it and keeps
/// it open no more.
#[test]
fn a_wrong_word_is_told_first() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let opened = with_a_static_pod(&backend, true).await;
        let key = add_pod("c1", "n1", "db-0").key;
        let row = backend
            .reads
            .read(move |ledger| ledger.allocation(&key).cloned());
        let row = row.await.expect("it leads").expect("it is bound");
        let word = Release {
            key: (*row.key).clone(),
            node: row.node,
            boot: row.boot.clone(),
            invoked_at_ms: row.invoked_at_ms,
            generation: Some(row.generation),
            proof: Proof::Admin,
            pod_gone: false,
        };
        done(&backend, proposal(Command::Release(word))).await;
        let says = |open: &[Generation]| Renewal {
            open: Some(open.to_vec()),
            ..renewal("n1", opened.epoch)
        };
        for _ in 0..2 {
            let told = backend.sessions.renew(says(&[row.generation])).await;
            assert_eq!(told.expect("it lives").ended, [row.generation]);
            let mut hasty = successor();
            hasty.deadline_ms = 1_500;
            let refused = failure(backend.admission.allocate(hasty).await);
            let waits = matches!(refused, Failure::HandOverPending { .. });
            assert!(waits, "{refused}");
        }
        let told = backend.sessions.renew(says(&[])).await;
        assert!(told.expect("it lives").ended.is_empty());
        let moved = allocate(&backend, successor()).await;
        assert_eq!(address(&moved), ip("10.0.0.50"));
        cluster.shutdown().await;
    });
}

/// Promise (A10): with fencing `manual` a running pod is never cut off and never robbed: not by the end of its node's session. The word
/// that the node is out of service hands its address over, and the history says whose word it was.
#[test]
fn a_word_hands_over() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::of_ttl(3_000)).await;
        let (_, backend) = cluster.leader().await;
        let opened = with_a_static_pod(&backend, false).await;
        let mut hasty = successor();
        hasty.deadline_ms = 10_000;
        let refused = failure(backend.admission.allocate(hasty).await);
        assert!(
            matches!(refused, Failure::HandOverAwaited { .. }),
            "{refused}"
        );
        let over = failure(backend.sessions.renew(renewal("n1", opened.epoch)).await);
        assert!(
            matches!(over, Failure::Refused(_)),
            "the control: it has ended"
        );

        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "operator".into(),
            epoch: 1,
            ..v1::FactsBegin::default()
        };
        let mut facts = backend.reads.facts().begin(&begin).expect("it leads");
        let node = |name: &str, out_of_service| {
            Report::Node(v1::NodeFact {
                name: name.into(),
                out_of_service,
                ..Default::default()
            })
        };
        let synced = Report::Synced(v1::FactsSynced {});
        let said = [node("n1", true), node("n2", false), synced];
        for (version, report) in (1..).zip(said) {
            let report = v1::FactsReport {
                version,
                report: Some(report),
            };
            facts.report(report).expect("taken");
        }
        let mut moved = successor();
        moved.key = key("c3");
        let moved = allocate(&backend, moved).await;
        assert_eq!(address(&moved), ip("10.0.0.50"));
        let all = Query {
            subject: Subject::All,
            from_wall_ms: None,
            until_wall_ms: None,
            after: Revision(0),
            limit: 100,
            newest_first: false,
        };
        let page = backend.reads.history().list(all, moved.revision).await;
        let groups = page.expect("read").groups;
        let word = groups
            .iter()
            .find(|group| group.cause == CommandKind::Release);
        let word = word.expect("the release").reason.to_string();
        assert_eq!(word, "operator reports that node n1 is out of service");
        cluster.shutdown().await;
    });
}

/// Promise (A10, proof d): that Kubernetes has a node no more hands its static address over, and only once the pod is not there either: a node that
/// was deleted by mistake comes back with its pods. Its living agent blocks the pod first.
#[test]
fn a_deleted_node_hands_over() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let opened = with_a_static_pod(&backend, false).await;
        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "operator".into(),
            epoch: 1,
            ..v1::FactsBegin::default()
        };
        let mut facts = backend.reads.facts().begin(&begin).expect("it leads");
        let pod = |node: &str, gone| {
            let pod = successor().pod;
            Report::Pod(v1::PodFact {
                namespace: pod.namespace.to_string(),
                name: pod.name.to_string(),
                uid: pod.uid.to_string(),
                node: node.into(),
                gone,
                ..Default::default()
            })
        };
        let other = Report::Node(v1::NodeFact {
            name: "n2".into(),
            ..Default::default()
        });
        let synced = Report::Synced(v1::FactsSynced {});
        let mut say = |version, report| {
            let report = v1::FactsReport {
                version,
                report: Some(report),
            };
            facts.report(report).expect("taken");
        };
        say(1, other);
        say(2, pod("n1", false));
        say(3, synced);
        let mut hasty = successor();
        hasty.deadline_ms = 2_500;
        let refused = failure(backend.admission.allocate(hasty).await);
        assert!(
            matches!(refused, Failure::HandOverAwaited { .. }),
            "the control: the pod is there, {refused}"
        );
        say(4, pod("n2", false));
        let mut vetoed = successor();
        vetoed.deadline_ms = 2_500;
        let refused = failure(backend.admission.allocate(vetoed).await);
        assert!(
            refused
                .to_string()
                .contains("its agent still has a session"),
            "{refused}"
        );
        let mut blocks = renewal("n1", opened.epoch);
        let told = backend
            .sessions
            .renew(blocks.clone())
            .await
            .expect("it lives");
        std::sync::Arc::make_mut(&mut blocks.fences)
            .blocked
            .insert(told.block[0].bind.generation);
        backend.sessions.renew(blocks).await.expect("it lives");
        let mut moved = successor();
        moved.key = key("c3");
        let moved = allocate(&backend, moved).await;
        assert_eq!(address(&moved), ip("10.0.0.50"));
        cluster.shutdown().await;
    });
}

/// Promise (proof f): an agent in a new boot has nothing of the old one, and late calls of that change nothing.
#[test]
fn a_reboot_ends_everything() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let first = with_a_static_pod(&backend, false).await;
        assert_eq!(open(&backend, "n1", "boot-1").await.epoch, first.epoch);
        let renewed = backend.sessions.renew(renewal("n1", first.epoch)).await;
        renewed.expect("it is open");
        let stranger = failure(backend.sessions.open(opening("n1", "boot-2")).await);
        let waits = matches!(stranger, Failure::AnotherMachine { .. });
        assert!(
            waits,
            "the control: who remembers nothing is not believed, {stranger}"
        );
        let mut again = opening("n1", "boot-2");
        again.former = Former::Boot(boot(), 1_000);
        let rebooted = backend.sessions.open(again).await.expect("its own machine");
        assert!(rebooted.allocations.is_empty());
        let late = failure(backend.admission.allocate(add("late", "n1")).await);
        assert!(late.to_string().contains("boot-2"), "{late}");
        assert!(!release(&backend, del("c1", "n1")).await.released);
        assert_eq!(
            address(&allocate(&backend, successor()).await),
            ip("10.0.0.50")
        );
        cluster.shutdown().await;
    });
}

/// Promise: a leader that is cut off acknowledges no renewal, and its successor ends no session that could not be renewed meanwhile.
#[test]
fn only_a_leader_acknowledges() {
    run(async {
        let cluster = Cluster::begin_with_sessions(3, Times::default()).await;
        let (first, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
        let opened = open(&backend, "n1", "boot-1").await;
        let renewed = backend.sessions.renew(renewal("n1", opened.epoch)).await;
        assert!(renewed.is_ok(), "the control: {renewed:?}");
        cluster.wires.cut(first);
        let alone = backend.sessions.renew(renewal("n1", opened.epoch));
        let (second, other) = cluster.leader().await;
        assert_ne!(first, second);
        let renewed = other.sessions.renew(renewal("n1", opened.epoch)).await;
        assert!(renewed.is_ok(), "{renewed:?}");
        let alone = failure(alone.await);
        assert!(
            matches!(
                alone,
                Failure::NotLeader { .. } | Failure::Unavailable { .. }
            ),
            "{alone}"
        );
        cluster.wires.mend(first);
        cluster.shutdown().await;
    });
}

/// Promise: a second machine under a node's name ends nothing, gets nothing, and is shown; the first one goes on. Also if it has no agent.
#[test]
fn a_second_machine_is_refused() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let first = with_a_static_pod(&backend, false).await;
        let refused = failure(backend.sessions.open(opening("n1", "boot-2")).await);
        assert!(
            refused.to_string().contains("if this machine has rebooted"),
            "{refused}"
        );
        assert_eq!(backend.sessions.rivals(&boot()), []);
        let renewed = backend.sessions.renew(renewal("n1", first.epoch)).await;
        renewed.expect("it lives");
        let refused = failure(backend.sessions.open(opening("n1", "boot-2")).await);
        let command = "berthctl node remove n1 --confirmed-dead && berthctl node register n1";
        assert!(refused.to_string().contains(command), "{refused}");
        assert_eq!(backend.sessions.rivals(&boot()).len(), 1);
        let mut shim = add("c9", "n1");
        shim.boot = BootId::new("boot-2").expect("a name");
        let refused = failure(backend.admission.allocate(shim).await);
        assert!(refused.to_string().contains("another machine"), "{refused}");
        let mut own = add("c3", "n1");
        own.session = Some(first.epoch);
        allocate(&backend, own).await;
        let again = open(&backend, "n1", "boot-1").await;
        assert_eq!((again.epoch, again.allocations.len()), (first.epoch, 2));
        cluster.shutdown().await;
    });
}

/// Promise: a node that takes another one's address gets a tunnel epoch, and keeps it. Controls: the first holder, and an agent without epochs.
#[test]
fn the_heir_of_an_address_gets_a_tunnel_epoch() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1", "n2", "n3"]).await;
        let supported = Some(Revision(0));
        for (name, said, has_epoch) in [
            ("n1", supported, false),
            ("n2", supported, true),
            ("n3", None, false),
        ] {
            let opened = backend.sessions.open(opening(name, "boot-1")).await;
            let mut renewal = renewal(name, opened.expect("a session").epoch);
            renewal.endpoint = Some(berth_domain::row::NodeEndpoint {
                addresses: vec![ip("192.0.2.1")],
                vxlan_port: 4789,
                networks: Vec::new(),
                macs: Vec::new(),
                tunnel_epoch: said,
            });
            let renewed = backend.sessions.renew(renewal.clone()).await;
            for command in renewed.expect("it lives").changes {
                done(&backend, proposal(command)).await;
            }
            let node = super::joining::row(&backend, name)
                .await
                .expect("registered");
            assert_eq!(
                node.endpoint
                    .as_ref()
                    .expect("stored")
                    .tunnel_epoch
                    .is_some(),
                has_epoch,
                "{name}"
            );
            assert_eq!(
                backend
                    .sessions
                    .renew(renewal)
                    .await
                    .expect("it lives")
                    .changes,
                []
            );
        }
        cluster.shutdown().await;
    });
}
