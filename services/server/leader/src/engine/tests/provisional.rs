//! Tests of addresses that pod templates name before any pod has started. They run one replica with
//! all its actors.

use super::cluster::{Cluster, run};
use super::samples::*;
use crate::backend::Backend;
use crate::named_addresses::Holder;
use berth_domain::Ledger;
use berth_domain::command::{Command, DeleteClaim, Expire, Note, NoteVSwitch, SetPodNetworking};
use berth_domain::id::*;
use berth_domain::row::{AllocationType, Claim, PodNetworkingSpec, PodSelector, Policy, Quota};
use berth_proto::v1::{self, facts_report::Report};
use berthd_allocator::claims::named::{Obstacle, unheld};
use berthd_allocator::sessions::Times;
use berthd_facts::Session;
use berthd_replica::request::Allocate;
use std::sync::Arc;
use std::time::{Duration, Instant};

const ADDRESS: &str = "berth.io/address";
const POLICY: &str = "berth.io/static-address";

/// A leader with the vSwitch 10.0.0.0/16, the node n1, and an operator that the test plays.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) backend: Backend,
    operator: Session,
    version: u64,
}

fn owned<T: FromIterator<(String, String)>>(annotations: &[(&str, &str)]) -> T {
    let pairs = annotations.iter();
    pairs
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

impl Site {
    pub(super) async fn new() -> Self {
        Self::with_cooling(600_000).await
    }

    pub(super) async fn with_cooling(cooling_ms: u64) -> Self {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/16", cooling_ms, &["n1"]).await;
        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "test".into(),
            epoch: 1,
            ..Default::default()
        };
        let operator = backend.reads.facts().begin(&begin).expect("begun");
        let mut site = Self {
            cluster,
            backend,
            operator,
            version: 0,
        };
        site.report(Report::Synced(v1::FactsSynced {}));
        site
    }

    pub(super) fn report(&mut self, report: Report) {
        self.version += 1;
        let report = v1::FactsReport {
            version: self.version,
            report: Some(report),
        };
        self.operator.report(report).expect("taken");
    }

    /// Reports a workload with one replica, and lets the leader hold what it names.
    pub(super) async fn template(
        &mut self,
        namespace: &str,
        name: &str,
        annotations: &[(&str, &str)],
    ) {
        self.report(Report::Workload(v1::WorkloadFact {
            namespace: namespace.into(),
            name: name.into(),
            replicas: 1,
            pod_annotations: owned(annotations),
            ..Default::default()
        }));
        self.hold().await;
    }

    async fn hold(&self) {
        let held = Holder::default().hold_all(&self.backend).await;
        held.expect("the leader answers");
    }

    /// Reports a pod in the namespace web, and returns its ADD.
    pub(super) fn pod(
        &mut self,
        name: &str,
        owner: &str,
        annotations: &[(&str, &str)],
    ) -> Allocate {
        self.report(Report::Pod(v1::PodFact {
            namespace: "web".into(),
            name: name.into(),
            uid: format!("uid-{name}"),
            owner: owner.into(),
            annotations: owned(annotations),
            ..Default::default()
        }));
        Allocate {
            annotations: Some(owned(annotations)),
            ..add(name, "n1")
        }
    }

    async fn ledger(&self) -> Ledger {
        let ledger = self.backend.reads.read(Ledger::clone).await;
        ledger.expect("read")
    }

    pub(super) async fn claim(&self, address: &str) -> Option<Arc<Claim>> {
        self.ledger().await.claim_with(ip(address)).cloned()
    }

    /// Returns each address that cannot be held, with the reason.
    async fn obstacles(&self) -> Vec<(String, Obstacle)> {
        let ledger = self.ledger().await;
        let facts = self.backend.reads.facts();
        let namespaces = facts.namers();
        let all = namespaces
            .iter()
            .flat_map(|namespace| unheld(&ledger, facts, namespace, false));
        all.filter_map(|unheld| Some((unheld.addresses[0].to_string(), unheld.obstacle?)))
            .collect()
    }

    async fn assert_obstacle(&self, address: &str, part: &str) {
        let all = self.obstacles().await;
        let found = all.iter().find(|(at, _)| at == address);
        assert!(format!("{found:?}").contains(part), "{address}: {all:?}");
        assert_eq!(self.claim(address).await, None);
    }
}

/// Promise: the addresses of a template's list are held before its pods exist, and each pod gets
/// the claim that it would have created itself.
#[test]
fn the_first_pod_shapes_the_claim() {
    run(async {
        for (policy, claim, expected) in [
            ("keep", "key=address-10.0.0.21", Policy::Never),
            ("scale-down", "db-1", Policy::OnScaleDown),
        ] {
            let mut site = Site::new().await;
            let annotations = [(ADDRESS, "10.0.0.20-22"), (POLICY, policy)];
            site.template("web", "StatefulSet/db", &annotations).await;
            let mut thief = site.pod("thief", "", &[]);
            thief.requested = vec![ip("10.0.0.22")];
            failure(site.backend.admission.allocate(thief).await);

            let pod = site.pod("db-1", "StatefulSet/db", &annotations);
            assert_eq!(
                address(&allocate(&site.backend, pod).await),
                ip("10.0.0.21")
            );
            let row = site.claim("10.0.0.21").await.expect("claimed");
            assert_eq!(row.name.identity.to_string(), claim);
            assert_eq!(row.policy, expected);
            assert_eq!(site.ledger().await.claims_len(), 3);
            site.cluster.shutdown().await;
        }
    });
}

/// Promise: a named address is held even if it is warm on a node, or if its claim has just ended
/// with its pod.
#[test]
fn warm_and_released_addresses_are_held() {
    run(async {
        let mut site = Site::new().await;
        done(&site.backend, register_node("n2", 4)).await;
        // A node gets warm addresses only after its first ADD.
        let first = Allocate {
            node: NodeName::new("n2").expect("a name"),
            ..site.pod("first", "", &[])
        };
        allocate(&site.backend, first).await;
        let deadline = Instant::now() + Duration::from_secs(120);
        let warm = loop {
            assert!(Instant::now() < deadline, "the node gets no warm address");
            let ledger = site.ledger().await;
            let node = ledger.nodes().last().expect("n2").id;
            if let Some((address, _)) = ledger.node_unbound_addresses(node).next() {
                break address.to_string();
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let annotations = [(ADDRESS, warm.as_str()), (POLICY, "delete")];
        site.template("web", "Deployment/gate", &annotations).await;
        assert!(site.claim(&warm).await.is_some());

        let pod = site.pod("gate-a", "Deployment/gate", &annotations);
        allocate(&site.backend, pod).await;
        release(&site.backend, del("gate-a", "n1")).await;
        let delete = DeleteClaim {
            claim: site.claim(&warm).await.expect("the pod's own").id,
            override_holder: false,
            policy_fired: true,
        };
        done(&site.backend, proposal(Command::DeleteClaim(delete))).await;
        assert_eq!(site.claim(&warm).await, None);
        site.hold().await;
        assert!(site.claim(&warm).await.expect("held").is_provisional());
        site.cluster.shutdown().await;
    });
}

/// Promise: a template holds no more addresses than its namespace may have, and takes none from
/// others. Each address that cannot be held is reported with the reason.
#[test]
fn a_template_stays_within_its_rights() {
    run(async {
        let mut site = Site::new().await;
        let namespace = |name| Namespace::new(name).expect("a name");
        let quota = Quota {
            cluster: ClusterName::new("one").expect("a name"),
            namespace: namespace("small"),
            addresses: None,
            static_addresses: Some(2),
        };
        done(&site.backend, proposal(Command::SetQuota(quota))).await;
        site.template("small", "StatefulSet/db", &[(ADDRESS, "10.0.0.20-22")])
            .await;
        site.assert_obstacle("10.0.0.22", "quota").await;

        let first = site.claim("10.0.0.21").await.expect("held");
        site.template("rival", "CronJob/a", &[(ADDRESS, "10.0.0.21")])
            .await;
        assert_eq!(site.claim("10.0.0.21").await, Some(first));
        assert!(format!("{:?}", site.obstacles().await).contains("another namespace"));

        site.template("web", "DaemonSet/typo", &[(ADDRESS, "10.9.0.1")])
            .await;
        site.assert_obstacle("10.9.0.1", "outside").await;
        let mut ordinary = site.pod("ordinary", "", &[]);
        ordinary.requested = vec![ip("10.0.0.40")];
        allocate(&site.backend, ordinary).await;
        site.template("web", "Rollout/late", &[(ADDRESS, "10.0.0.40")])
            .await;
        site.assert_obstacle("10.0.0.40", "DynamicPod").await;

        let huge = [(ADDRESS, "10.0.1.0-10.255.0.0")];
        site.template("web", "StatefulSet/huge", &huge).await;
        assert!(site.claim("10.0.1.255").await.is_some());
        site.assert_obstacle("10.0.2.0", "first 256").await;
        let revision = site.ledger().await.revision();
        site.hold().await;
        assert_eq!(site.ledger().await.revision(), revision);

        let restriction = NoteVSwitch {
            name: VSwitchName::new("a").expect("a name"),
            note: Note::Namespaces(vec![namespace("small"), namespace("web")]),
        };
        done(&site.backend, proposal(Command::NoteVSwitch(restriction))).await;
        site.template("rival", "CronJob/a", &[(ADDRESS, "10.0.0.50")])
            .await;
        site.assert_obstacle("10.0.0.50", "rival").await;
        let rule = SetPodNetworking {
            name: PodNetworkingName::new("elastic").expect("a name"),
            spec: PodNetworkingSpec {
                selector: PodSelector {
                    match_all: true,
                    ..Default::default()
                },
                allocation: AllocationType::ElasticOnly,
                ..Default::default()
            },
        };
        done(&site.backend, proposal(Command::SetPodNetworking(rule))).await;
        site.template("web", "Job/ruled", &[(ADDRESS, "10.0.0.60")])
            .await;
        site.assert_obstacle("10.0.0.60", "PodNetworking").await;
        site.cluster.shutdown().await;
    });
}

/// Promise: if a template or an IPClaim names an address that another pod has, no ordinary pod gets
/// that address afterwards. Control: an ordinary pod gets it once nothing names it.
#[test]
fn a_busy_address_goes_to_its_namer() {
    run(async {
        const BUSY: &str = "10.0.0.40";
        for (is_object, is_withdrawn) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let mut site = Site::with_cooling(0).await;
            let request = |site: &mut Site, name| Allocate {
                requested: vec![ip(BUSY)],
                ..site.pod(name, "", &[])
            };
            let first = request(&mut site, "first");
            allocate(&site.backend, first).await;
            let mut namer = v1::WorkloadFact {
                namespace: "shop".into(),
                ..Default::default()
            };
            if is_object {
                namer.name = "IPClaim/db-0".into();
                namer.declared = Some(v1::DeclaredFact {
                    state: v1::DeclaredState::Refused.into(),
                    claim: "db-0".into(),
                    addresses: vec![BUSY.into()],
                    ..Default::default()
                });
            } else {
                namer.name = "CronJob/export".into();
                namer.pod_annotations = owned(&[(ADDRESS, BUSY)]);
            }
            site.report(Report::Workload(namer.clone()));
            site.hold().await;
            namer.gone = is_withdrawn;
            site.report(Report::Workload(namer));
            site.hold().await;

            release(&site.backend, del("first", "n1")).await;
            let expire = Command::Expire(Expire { limit: 8 });
            done(&site.backend, proposal(expire)).await;
            let second = request(&mut site, "second");
            let answer = site.backend.admission.allocate(second).await;
            assert_eq!(answer.is_ok(), is_withdrawn, "{is_object}: {answer:?}");
            site.hold().await;
            assert_eq!(
                site.claim(BUSY).await.is_some(),
                !is_object && !is_withdrawn
            );
            site.cluster.shutdown().await;
        }
    });
}
