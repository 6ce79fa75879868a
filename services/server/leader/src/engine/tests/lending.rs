//! What a node's agent is lent, and what becomes of it: one replica with all its actors.

use super::cluster::{Cluster, run};
use super::samples::*;
use super::sessions::{open, renewal};
use crate::backend::Backend;
use crate::sessions::GivenBind;
use berth_domain::command::Command;
use berth_domain::id::*;
use berth_domain::lending::LentSet;
use berth_domain::row::{AddressState, Quota};
use berthd_allocator::sessions::Times;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// Until the agent of n1 has so many sets.
pub(super) async fn lent(
    backend: &Backend,
    epoch: SessionEpoch,
    count: usize,
) -> (Vec<LentSet>, Revision) {
    loop {
        let renewed = backend.sessions.renew(renewal("n1", epoch)).await;
        let renewed = renewed.expect("it lives");
        if renewed.lent.sets.len() == count {
            return (renewed.lent.sets, renewed.revision);
        }
        tokio::task::yield_now().await;
    }
}

/// Promise: what a node keeps warm its agent has, before the first pod; an ADD that offers some of it gets it, and the agent gets another. What
/// the agent gave to a pod by itself is bound as it says, and nothing else is.
#[test]
fn an_agent_has_what_is_warm() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n2"]).await;
        done(&backend, register_node("n1", 4)).await;
        let epoch = open(&backend, "n1", "boot-1").await.epoch;
        let (sets, _) = lent(&backend, epoch, 4).await;
        // What was applied before an answer the actors have heard before it.
        done(&backend, register_node("n3", 0)).await;
        let offered = sets[0].addresses.clone();
        let mut request = add("c1", "n1");
        (request.session, request.offered) = (Some(epoch), offered.clone());
        let allocated = allocate(&backend, request).await;
        assert_eq!(allocated.allocation.addresses, offered);
        // Without an agent's word nobody gets what is lent.
        let other = address(&allocate(&backend, add("c2", "n1")).await);
        assert!(sets.iter().all(|set| set.addresses != [other]));

        let given = |container: &str, address: IpAddr| {
            let mut request = add(container, "n1");
            request.session = Some(epoch);
            GivenBind {
                request,
                addresses: vec![address],
                wall_ms: 1_000,
            }
        };
        let own = sets[1].addresses[0];
        let (row, _) = backend
            .sessions
            .report_bind(given("c3", own))
            .await
            .expect("heard");
        assert_eq!((&row.addresses[..], row.bound_wall_ms), (&[own][..], 1_000));
        let again = backend
            .sessions
            .report_bind(given("c3", own))
            .await
            .expect("heard");
        assert_eq!(again.0.generation, row.generation);
        failure(
            backend
                .sessions
                .report_bind(given("c4", ip("10.0.0.200")))
                .await,
        );
        cluster.shutdown().await;
    });
}

/// Promise: the first renewal after a change names the pods that must now wait for a leader.
#[test]
fn reserved_pods_follow_the_ledger() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &[]).await;
        done(&backend, register_node("n1", 4)).await;
        let epoch = open(&backend, "n1", "boot-1").await.epoch;
        lent(&backend, epoch, 4).await;
        for (addresses, reserved) in [(Some(5), 1), (None, 0)] {
            let quota = Quota {
                cluster: ClusterName::new("default").expect("a name"),
                namespace: Namespace::new("shop").expect("a name"),
                addresses,
                static_addresses: None,
            };
            done(&backend, proposal(Command::SetQuota(quota))).await;
            let renewed = backend.sessions.renew(renewal("n1", epoch)).await;
            let lent = renewed.expect("it lives").lent;
            assert_eq!(lent.reserved.namespaces.len(), reserved);
        }
        cluster.shutdown().await;
    });
}

/// Promise: when a vSwitch has nothing left for others, agents are told to return what they have there, and a pod on another node gets it.
#[test]
fn others_need_comes_first() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        // Six addresses.
        furnish(&backend, "10.0.0.0/29", 0, &["n2"]).await;
        done(&backend, register_node("n1", 4)).await;
        let epoch = open(&backend, "n1", "boot-1").await.epoch;
        lent(&backend, epoch, 4).await;
        allocate(&backend, add("c1", "n2")).await;
        allocate(&backend, add("c2", "n2")).await;
        let (sets, revision) = lent(&backend, epoch, 4).await;
        assert!(sets.iter().all(|set| set.is_wanted_back), "{sets:?}");
        let mut hasty = add("c3", "n2");
        hasty.deadline_ms = 1_000;
        failure(backend.admission.allocate(hasty).await);
        let mut renewal = renewal("n1", epoch);
        renewal.returned = sets.iter().flat_map(|set| set.addresses.clone()).collect();
        renewal.returned_at = revision;
        let renewed = backend.sessions.renew(renewal).await.expect("it lives");
        assert_eq!(renewed.lent.sets, []);
        allocate(&backend, add("c4", "n2")).await;
        let is_lent = |ledger: &berth_domain::Ledger| {
            let id = ledger.vswitches().next().expect("one").id;
            let mut all = ledger.addresses(id);
            all.any(|(_, state)| matches!(state, AddressState::Lent { .. }))
        };
        assert!(!backend.reads.read(is_lent).await.expect("read"));
        cluster.shutdown().await;
    });
}

/// Promise: an address that a node keeps warm in its agent's hands is returned for whoever asks for it by name.
#[test]
fn who_names_a_lent_address_gets_it() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n2"]).await;
        done(&backend, register_node("n1", 4)).await;
        let epoch = open(&backend, "n1", "boot-1").await.epoch;
        let (sets, _) = lent(&backend, epoch, 4).await;
        let wanted = sets[0].addresses.clone();
        let mut named = add("c1", "n2");
        named.requested.clone_from(&wanted);
        // Not before the agent's word: it may have given the address to a pod.
        let refused = failure(backend.admission.allocate(named.clone()).await);
        assert!(matches!(refused, Failure::Unavailable { .. }), "{refused}");
        let (sets, revision) = lent(&backend, epoch, 4).await;
        assert!(
            sets.iter()
                .all(|set| set.is_wanted_back == (set.addresses == wanted)),
            "{sets:?}"
        );
        // No other pod gets it meanwhile.
        let mut other = add("c2", "n1");
        other.session = Some(epoch);
        other.offered.clone_from(&wanted);
        assert_ne!(allocate(&backend, other).await.allocation.addresses, wanted);
        let mut renewal = renewal("n1", epoch);
        renewal.returned.clone_from(&wanted);
        renewal.returned_at = revision;
        backend.sessions.renew(renewal).await.expect("it lives");
        let allocated = allocate(&backend, named).await;
        assert_eq!(allocated.allocation.addresses, wanted);
        cluster.shutdown().await;
    });
}
