//! A machine comes back with an empty disk under its old Node.

use super::cluster::{Cluster, run};
use super::joining::{Kubernetes, make_pool};
use super::machine_id::{expire, is_refused, opens};
use super::reimaged::NAME;
use super::samples::*;
use super::sessions::{opening, renewal};
use crate::backend::Backend;
use crate::registration::Opening;
use crate::sessions::{Opened, Report};
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::{Command, Recover};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{NodeEndpoint, RecoveryKind};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report as Fact;
use berthd_allocator::sessions::Times;
use berthd_facts::{POOL_LABEL, TYPE_LABEL, ZONE_LABEL};
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use std::time::Duration;

const ADDRESS: &str = "192.0.2.1";
/// The wait after a recovery is short, but no session ends by itself.
const TIMES: Times = Times {
    ttl_ms: 50,
    fence_after_ms: 45_000,
    drift_ms: 600_000,
};

#[derive(Clone, Copy, PartialEq)]
enum Case {
    NewMachineId,
    SameMachineId,
    Instance,
}

const CASES: [Case; 3] = [Case::NewMachineId, Case::SameMachineId, Case::Instance];

fn machine(digit: &str, boot_id: &str) -> Opening {
    let id = NodeIdentity::new(&digit.repeat(32)).ok();
    Opening {
        identity: id.clone(),
        machine: id,
        ..opening(NAME, boot_id)
    }
}

fn static_add(container: &str, boot_id: &str) -> Allocate {
    let mut request = add_pod(container, NAME, "db-0");
    request.pod.uid = PodUid::new("uid-db-0").expect("a name");
    request.boot = BootId::new(boot_id).expect("a name");
    request
}

impl Case {
    fn wiped(self) -> Opening {
        machine(
            if self == Self::SameMachineId {
                "a"
            } else {
                "b"
            },
            "boot-2",
        )
    }

    fn node(self, boot_id: &str, address: &str) -> Fact {
        let labels = match self {
            Self::Instance => vec![
                (ZONE_LABEL, "i"),
                (POOL_LABEL, "web"),
                (TYPE_LABEL, "ecs.g7.4xlarge"),
            ],
            _ => vec![(ZONE_LABEL, "")],
        };
        Fact::Node(v1::NodeFact {
            name: NAME.into(),
            uid: "uid".into(),
            boot_id: boot_id.into(),
            addresses: vec![address.into()],
            labels: labels
                .into_iter()
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
            provider_id: "cn-hangzhou.i-1".into(),
            ..Default::default()
        })
    }

    /// The old machine has a session, and the static pod db-0 unless that would need a cloud.
    async fn begin(self, backend: &Backend) -> (Kubernetes, Opened) {
        furnish(backend, "10.0.0.0/24", 0, &[]).await;
        make_pool(backend).await;
        let mut kubernetes = Kubernetes::of(backend);
        kubernetes.say(self.node("boot-1", ADDRESS));
        let opened = opens(backend, machine("a", "boot-1")).await;
        let mut renewal = renewal(NAME, opened.epoch);
        renewal.endpoint = Some(NodeEndpoint {
            addresses: vec![ip(ADDRESS)],
            vxlan_port: 0,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: None,
        });
        let renewed = backend.sessions.renew(renewal).await;
        for command in renewed.expect("it lives").changes {
            done(backend, proposal(command)).await;
        }
        if self != Self::Instance {
            Self::say_pod(&mut kubernetes);
            let mut request = static_add("old", "boot-1");
            request.machine = MachineId::new(&"a".repeat(32)).ok();
            allocate(backend, request).await;
        }
        (kubernetes, opened)
    }

    fn say_pod(kubernetes: &mut Kubernetes) {
        kubernetes.say(Fact::Pod(v1::PodFact {
            namespace: "web".into(),
            name: "db-0".into(),
            uid: "uid-db-0".into(),
            node: NAME.into(),
            annotations: [("berth.io/static-address".into(), "never".into())].into(),
            ..Default::default()
        }));
    }

    /// The node keeps its row, and so its ENIs. The pod gets its claim's address, and the old boot is over.
    async fn takes_the_name(self, backend: &Backend, old: &Opened) {
        let opened = opens(backend, self.wiped()).await;
        assert_eq!(opened.node.id, old.node.id);
        assert!(opened.allocations.is_empty());
        if self != Self::Instance {
            let claimed = backend
                .reads
                .read(|ledger| ledger.claims().next().map(|row| row.addresses[0]));
            let claimed = claimed.await.expect("it leads");
            let mut request = static_add("new", "boot-2");
            request.session = Some(opened.epoch);
            assert_eq!(Some(address(&allocate(backend, request).await)), claimed);
        }
        is_refused(backend, machine("a", "boot-1"), "lost their addresses").await;
    }
}

/// Promise: a wiped machine gets its name and its static address. Negative controls: not beside the old session, not before Kubernetes
/// hears it, not at another address, and not without an agent.
#[test]
fn a_wiped_machine_takes_its_name() {
    for case in CASES {
        run(async {
            let cluster = Cluster::begin_with_sessions(1, TIMES).await;
            let (_, backend) = cluster.leader().await;
            let (mut kubernetes, old) = case.begin(&backend).await;
            kubernetes.say(case.node("boot-2", ADDRESS));
            is_refused(&backend, case.wiped(), "has not expired").await;
            expire(&backend, &old).await;
            kubernetes.say(case.node("boot-1", ADDRESS));
            is_refused(&backend, case.wiped(), "this machine's boot ID").await;
            kubernetes.say(case.node("boot-2", "192.0.2.2"));
            is_refused(&backend, case.wiped(), "old machine's address").await;
            kubernetes.say(case.node("boot-2", ADDRESS));
            if case == Case::NewMachineId {
                let mut request = static_add("shim", "boot-2");
                request.machine = MachineId::new(&"b".repeat(32)).ok();
                let refused = failure(backend.admission.allocate(request).await);
                assert!(refused.to_string().contains("two machines"), "{refused}");
            }
            case.takes_the_name(&backend, &old).await;
            cluster.shutdown().await;
        });
    }
}

async fn is_asked_to_report(backend: &Backend, opening: Opening) {
    let refused = failure(backend.sessions.open(opening).await);
    assert!(
        matches!(refused, Failure::Refused(Refusal::Recovering { .. })),
        "{refused}"
    );
}

async fn outlast_a_session(backend: &Backend) {
    let served_ms = || backend.sessions.sessions.served_ms().expect("it leads");
    let end_ms = served_ms() + TIMES.ttl_ms;
    while served_ms() < end_ms {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Promise: a wiped machine's report closes the recovery that waits for its node. Negative control: not while the old agent asks too.
#[test]
fn a_wiped_machine_closes_a_recovery() {
    for case in CASES {
        run(async {
            let cluster = Cluster::begin_with_sessions(1, TIMES).await;
            let (_, backend) = cluster.leader().await;
            let (mut kubernetes, old) = case.begin(&backend).await;
            let recover = Recover {
                cluster: ClusterId::new("test").expect("a name"),
                kind: RecoveryKind::Reinstated,
                revision_jump: JUMP_MIN,
                unknown_nodes: false,
            };
            done(&backend, proposal(Command::Recover(recover))).await;
            let (_, backend) = cluster.leader().await;
            kubernetes.say(case.node("boot-2", ADDRESS));
            is_refused(&backend, case.wiped(), "has not expired").await;
            outlast_a_session(&backend).await;
            is_asked_to_report(&backend, machine("a", "boot-1")).await;
            is_refused(&backend, case.wiped(), "has not expired").await;
            outlast_a_session(&backend).await;
            is_asked_to_report(&backend, case.wiped()).await;
            let report = Report {
                principal: local(),
                trace_id: None,
                node: case.wiped().node,
                identity: case.wiped().identity,
                live: Vec::new(),
                unrecorded: Default::default(),
                endpoint: None,
                is_ahead: false,
            };
            backend.sessions.report_node(report).await.expect("taken");
            case.takes_the_name(&backend, &old).await;
            cluster.shutdown().await;
        });
    }
}
