//! Claim templates that name their addresses: one replica with all its actors.

use super::cluster::{Cluster, run};
use super::lending::lent;
use super::samples::*;
use super::sessions::{open, renewal};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::command::{Command, Expire, Proposal, SetClaimTemplate};
use berth_domain::id::*;
use berth_domain::row::{ClaimTemplate, Overflow, Policy};
use berth_proto::v1::{self, facts_report::Report};
use berthd_allocator::sessions::Times;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// A template with one slot, whose list is this address.
fn template(vswitch: VSwitchId, address: IpAddr, policy: Policy) -> Proposal {
    let template = ClaimTemplate {
        name: ClaimTemplateName {
            cluster: ClusterName::new("one").expect("a name"),
            namespace: Namespace::new("web").expect("a name"),
            name: TemplateName::new("web").expect("a name"),
        },
        workload: WorkloadName::new("Deployment/web").expect("a name"),
        selector: None,
        vswitch,
        slots: 1,
        overflow: Overflow::Wait,
        policy,
        security_groups: Vec::new(),
        ranges: vec![AddressRange {
            first: address,
            last: address,
        }],
    };
    proposal(Command::SetClaimTemplate(SetClaimTemplate {
        template,
        addresses: vec![address],
        adopted: Vec::new(),
    }))
}

/// Promise: a command gets a lent address only after its agent has returned it, and one that is refused anyway recalls nothing.
#[test]
fn a_command_waits_for_the_agent() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let vswitch = furnish(&backend, "10.0.0.0/24", 0, &[]).await;
        done(&backend, register_node("n1", 4)).await;
        let epoch = open(&backend, "n1", "boot-1").await.epoch;
        let address = lent(&backend, epoch, 4).await.0[0].addresses[0];
        let wrong = backend
            .admission
            .propose(template(vswitch, address, Policy::Delete));
        assert!(wrong.await.expect("answered").result.is_err());
        assert!(!lent(&backend, epoch, 4).await.0[0].is_wanted_back);

        let right = template(vswitch, address, Policy::Never);
        let early = failure(backend.admission.propose(right.clone()).await);
        assert!(matches!(early, Failure::Unavailable { .. }), "{early}");
        let (sets, revision) = lent(&backend, epoch, 4).await;
        assert!(sets[0].is_wanted_back);
        let mut renewal = renewal("n1", epoch);
        renewal.returned = vec![address];
        renewal.returned_at = revision;
        backend.sessions.renew(renewal).await.expect("it lives");
        done(&backend, right).await;
        cluster.shutdown().await;
    });
}

/// Promise: a slot that its policy has ended gets an address of its list again, and no other while the list has none.
#[test]
fn an_ended_slot_returns_to_its_list() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let vswitch = furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
        let listed = ip("10.0.0.200");
        done(
            &backend,
            template(vswitch, listed, Policy::Ttl { ttl_ms: 0 }),
        )
        .await;
        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "operator".into(),
            epoch: 1,
            ..Default::default()
        };
        let mut source = backend.reads.facts().begin(&begin).expect("begun");
        let pod = |name: &str, owner: &str| {
            Report::Pod(v1::PodFact {
                namespace: "web".into(),
                name: name.into(),
                owner: owner.into(),
                ..Default::default()
            })
        };
        let reports = [
            pod("web-a", "Deployment/web"),
            pod("other", ""),
            Report::Synced(v1::FactsSynced {}),
        ];
        for (version, report) in (2..).zip(reports) {
            source
                .report(v1::FactsReport {
                    version,
                    report: Some(report),
                })
                .expect("taken");
        }
        let end = async |container| {
            release(&backend, del(container, "n1")).await;
            let is_used = move |ledger: &Ledger| ledger.in_use_error(listed).is_some();
            while backend.reads.read(is_used).await.expect("read") {
                done(&backend, proposal(Command::Expire(Expire { limit: 8 }))).await;
            }
        };
        allocate(&backend, add_pod("c1", "n1", "web-a")).await;
        end("c1").await;

        let mut other = add_pod("c2", "n1", "other");
        other.requested = vec![listed];
        allocate(&backend, other).await;
        let next = add_pod("c3", "n1", "web-a");
        let said = failure(backend.admission.allocate(next.clone()).await).to_string();
        assert!(said.contains("add one to the list"), "{said}");
        end("c2").await;
        assert_eq!(address(&allocate(&backend, next).await), listed);
        cluster.shutdown().await;
    });
}
