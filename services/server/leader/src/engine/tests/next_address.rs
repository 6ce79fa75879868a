//! Tests of claims that are moved, ended or created again. They run one replica with
//! all its actors.

use super::cluster::run;
use super::provisional::Site;
use super::samples::*;
use crate::claim_changes::check_page;
use berth_domain::command::{
    ClaimNote, Command, CreateClaim, DeleteClaim, NoteClaim, SetNextAddress, Withhold,
};
use berth_domain::id::*;
use berth_domain::row::{MoveSource, NO_NODE, NextAddress, Policy};
use berth_proto::v1::{self, facts_report::Report};
use berthd_replica::request::Allocate;

const KEEP: (&str, &str) = ("berth.io/static-address", "keep");
const OFFICE: (&str, &str) = ("berth.io/vswitch", "office");

/// Helpers that simulate the pod db-0 of a StatefulSet. Each of its sandboxes has a different name.
impl Site {
    async fn start_db(&mut self, uid: &str, sandbox: &str, annotations: &[(&str, &str)]) -> String {
        let mut request = Allocate {
            key: key(sandbox),
            ..self.pod("db-0", "StatefulSet/db", annotations)
        };
        request.pod.uid = PodUid::new(uid).expect("a UID");
        self.report(Report::Pod(v1::PodFact {
            namespace: "web".into(),
            name: "db-0".into(),
            uid: uid.into(),
            owner: "StatefulSet/db".into(),
            ..Default::default()
        }));
        allocate(&self.backend, request).await.allocation.addresses[0].to_string()
    }

    async fn stop_db(&self, sandbox: &str) {
        let released = self.backend.admission.release(del(sandbox, "n1")).await;
        assert!(released.expect("answered").released);
    }

    /// Changes the StatefulSet's template, and returns the next address of the
    /// claim with `address`.
    async fn edit_db(&mut self, annotations: &[(&str, &str)], address: &str) -> Option<String> {
        self.template("web", "StatefulSet/db", annotations).await;
        check_page(&self.backend, ClaimId(0))
            .await
            .expect("checked");
        let next = self.claim(address).await.expect("a claim").next.clone();
        next.map(|next| next.addresses[0].to_string())
    }
}

/// Promise: a new vSwitch in the template gives the claim a next address at once, and reverting the
/// edit cancels it. Only a new pod with the new annotation takes it.
#[test]
fn a_rollout_moves_the_claim() {
    run(async {
        let mut site = Site::new().await;
        let first = site.start_db("first", "s1", &[KEEP]).await;
        done(&site.backend, create_vswitch("office", "10.9.0.0/28", 0)).await;
        assert!(site.edit_db(&[KEEP, OFFICE], &first).await.is_some());
        assert_eq!(site.edit_db(&[KEEP], &first).await, None);
        let next = site.edit_db(&[KEEP, OFFICE], &first).await.expect("held");

        site.stop_db("s1").await;
        assert_eq!(site.start_db("first", "s2", &[KEEP, OFFICE]).await, first);
        site.stop_db("s2").await;
        assert_eq!(site.start_db("old-revision", "s3", &[KEEP]).await, first);
        site.stop_db("s3").await;
        assert_eq!(site.start_db("new", "s4", &[KEEP, OFFICE]).await, next);
        site.cluster.shutdown().await;
    });
}

/// Promise: a new pod's annotation moves the claim even if the leader has not seen the template,
/// and a pod that returns to the first vSwitch gets the first address back.
#[test]
fn a_pod_that_is_faster_than_the_leader_moves_too() {
    run(async {
        let mut site = Site::new().await;
        let first = site.start_db("first", "s1", &[KEEP]).await;
        done(&site.backend, create_vswitch("office", "10.9.0.0/28", 0)).await;
        site.stop_db("s1").await;
        let named = [KEEP, ("berth.io/address", "10.9.0.5")];
        assert_eq!(site.start_db("second", "s2", &named).await, "10.9.0.5");
        site.stop_db("s2").await;
        let back = [KEEP, ("berth.io/vswitch", "a")];
        assert_eq!(site.start_db("third", "s3", &back).await, first);
        site.cluster.shutdown().await;
    });
}

/// Promise: if another host takes the next address that Berth chose, Berth chooses another one.
#[test]
fn a_lost_next_address_is_chosen_again() {
    run(async {
        let mut site = Site::new().await;
        let first = site.start_db("first", "s1", &[KEEP]).await;
        done(&site.backend, create_vswitch("office", "10.9.0.0/28", 0)).await;
        let lost = site.edit_db(&[KEEP, OFFICE], &first).await.expect("held");
        let withhold = Command::Withhold(Withhold {
            addresses: vec![ip(&lost)],
            returned_by: NO_NODE,
            returned_at: Revision(0),
        });
        done(&site.backend, proposal(withhold)).await;
        let next = site.edit_db(&[KEEP, OFFICE], &first).await.expect("held");
        assert_ne!(next, lost);
        site.stop_db("s1").await;
        assert_eq!(site.start_db("new", "s2", &[KEEP, OFFICE]).await, next);
        site.cluster.shutdown().await;
    });
}

/// Promise: a pod that returns to its first vSwitch gets another address there, if another claim
/// waits for its first one.
#[test]
fn a_rollback_passes_over_an_awaited_address() {
    run(async {
        let mut site = Site::with_cooling(0).await;
        let first = site.start_db("first", "s1", &[KEEP]).await;
        let claim = site.claim(&first).await.expect("a claim");
        done(&site.backend, create_vswitch("office", "10.9.0.0/28", 0)).await;
        site.stop_db("s1").await;
        site.start_db("second", "s2", &[KEEP, OFFICE]).await;
        site.stop_db("s2").await;

        let rival = Command::CreateClaim(CreateClaim {
            name: ClaimName {
                identity: ClaimIdentity::parse("rival").expect("a name"),
                ..claim.name.clone()
            },
            vswitch: claim.vswitch,
            addresses: vec![ip("10.0.7.7")],
            policy: Policy::Never,
            security_groups: Vec::new(),
        });
        done(&site.backend, proposal(rival)).await;
        let wait = Command::SetNextAddress(SetNextAddress {
            claim: site.claim("10.0.7.7").await.expect("created").id,
            next: Some(NextAddress {
                vswitch: claim.vswitch,
                addresses: vec![ip(&first)],
                source: MoveSource::Command,
            }),
        });
        done(&site.backend, proposal(wait)).await;
        let back = [KEEP, ("berth.io/vswitch", "a")];
        let address = site.start_db("third", "s3", &back).await;
        assert!(
            address.starts_with("10.0.") && address != first,
            "{address}"
        );
        site.cluster.shutdown().await;
    });
}

/// Promise: a pod keeps its claim if its annotation names the address of a running neighbour.
#[test]
fn a_mistyped_address_ends_no_claim() {
    run(async {
        let mut site = Site::new().await;
        let taken = ("berth.io/address", "10.0.7.7");
        let neighbour = site.pod("gate", "Deployment/gate", &[taken]);
        allocate(&site.backend, neighbour).await;
        let first = site.start_db("first", "s1", &[KEEP]).await;
        site.stop_db("s1").await;
        let mistyped = Allocate {
            deadline_ms: 500,
            ..site.pod("db-0", "StatefulSet/db", &[KEEP, taken])
        };
        assert!(site.backend.admission.allocate(mistyped).await.is_err());
        assert!(site.claim(&first).await.is_some());
        site.cluster.shutdown().await;
    });
}

/// Promise: a claim whose deletion was requested stays with its pod through a new sandbox, and
/// reaches no later pod. That holds whether the ADD or the leader's check comes first.
#[test]
fn a_requested_end_does_not_depend_on_timing() {
    run(async {
        for is_checked_first in [false, true] {
            let mut site = Site::new().await;
            let first = site.start_db("first", "s1", &[KEEP]).await;
            let claim = site.claim(&first).await.expect("a claim");
            let ending = Command::NoteClaim(NoteClaim {
                claim: claim.id,
                name: claim.name.clone(),
                note: ClaimNote::Ending,
            });
            done(&site.backend, proposal(ending)).await;
            site.stop_db("s1").await;
            check_page(&site.backend, ClaimId(0))
                .await
                .expect("checked");
            assert_eq!(site.start_db("first", "s2", &[KEEP]).await, first);
            site.stop_db("s2").await;
            if is_checked_first {
                site.pod("db-0", "StatefulSet/db", &[]);
                check_page(&site.backend, ClaimId(0))
                    .await
                    .expect("checked");
                assert_eq!(site.claim(&first).await, None);
            }
            assert_ne!(site.start_db("second", "s3", &[]).await, first);
            assert_eq!(site.claim(&first).await, None);
            site.cluster.shutdown().await;
        }
    });
}

/// Promise: a pod's ADD gets the address of its deleted claim back, although that is still cooling.
#[test]
fn an_add_gets_the_deleted_claims_address_back() {
    run(async {
        let mut site = Site::new().await;
        let first = site.start_db("first", "s1", &[KEEP]).await;
        site.stop_db("s1").await;
        let delete = Command::DeleteClaim(DeleteClaim {
            claim: site.claim(&first).await.expect("a claim").id,
            override_holder: false,
            policy_fired: false,
        });
        done(&site.backend, proposal(delete)).await;
        assert_eq!(site.start_db("second", "s2", &[KEEP]).await, first);
        site.cluster.shutdown().await;
    });
}
