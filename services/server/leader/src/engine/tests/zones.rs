//! A subnet in the zone "default" spans the zones that have none of their own.

use super::cluster::{Cluster, run};
use super::joining::{Kubernetes, asks, make_pool, relabelled, renews, row};
use super::samples::*;
use crate::backend::Backend;
use crate::sessions::Opened;
use berth_domain::command::{Command, CreateClaim, DeleteVSwitch};
use berth_domain::id::*;
use berth_domain::outcome::Outcome;
use berth_domain::row::Policy;
use berthd_allocator::sessions::Times;
use berthd_facts::ZONE_LABEL;
use std::net::IpAddr;

async fn make_subnet(backend: &Backend, zone: &str, cidr: &str) -> VSwitchId {
    let mut create = create_vswitch(zone, cidr, 0);
    if let Command::CreateVSwitch(create) = &mut create.command {
        create.zone = Zone::new(zone).expect("a name");
    }
    match done(backend, create).await.result {
        Ok(Outcome::VSwitch(id)) => id,
        other => panic!("{other:?}"),
    }
}

async fn start(backend: &Backend, pod: &str, node: &str, opened: &Opened) -> IpAddr {
    let mut request = add_pod(&format!("{pod}-on-{node}"), node, pod);
    request.session = Some(opened.epoch);
    address(&allocate(backend, request).await)
}

/// Promise: with one subnet, nodes of every zone get addresses without a warning, and a static pod takes its address along.
#[test]
fn one_subnet_spans_zones() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        let vswitch = make_subnet(&backend, "default", "10.0.0.0/24").await;
        let mut kubernetes = Kubernetes::of(&backend);
        kubernetes.node("w-a", &[(ZONE_LABEL, "a")], "");
        kubernetes.node("w-b", &[(ZONE_LABEL, "b")], "");
        let claim = CreateClaim {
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
        done(&backend, proposal(Command::CreateClaim(claim))).await;
        for node in ["w-a", "w-b"] {
            let opened = asks(&backend, node, "boot-1").await.expect("it joins");
            assert_eq!(
                start(&backend, "db-0", node, &opened).await,
                ip("10.0.0.50")
            );
            let mut ended = del(&format!("db-0-on-{node}"), node);
            ended.link_gone = Some(opened.epoch);
            release(&backend, ended).await;
            assert_eq!(renews(&backend, node, "boot-1", &opened).await, [""; 0]);
        }
        assert_eq!(relabelled(&backend).await, [""; 0]);
        let before = row(&backend, "w-a").await.expect("registered");
        asks(&backend, "w-a", "boot-2")
            .await
            .expect("it has rebooted");
        assert_eq!(
            row(&backend, "w-a").await,
            Some(before),
            "it does not join anew"
        );
        cluster.shutdown().await;
    });
}

/// Promise: a zone's own vSwitch comes first, also a cloud's. When the last one is deleted, its nodes use the spanning subnet
/// without a reboot.
#[test]
fn a_zones_own_subnet_comes_first() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        make_subnet(&backend, "default", "10.0.0.0/24").await;
        // Too small for warm addresses, which only a real agent would return.
        make_subnet(&backend, "a", "10.0.1.0/29").await;
        make_pool(&backend).await;
        let mut kubernetes = Kubernetes::of(&backend);
        kubernetes.node("w-a", &[(ZONE_LABEL, "a")], "");
        kubernetes.node("w-i", &[(ZONE_LABEL, "i")], "");
        let refused = failure(asks(&backend, "w-i", "boot-1").await);
        assert!(
            refused.to_string().contains("has only cloud vSwitches"),
            "{refused}"
        );
        asks(&backend, "w-a", "boot-1").await.expect("it joins");
        asks(&backend, "w-a", "boot-1")
            .await
            .expect("its agent has restarted");
        let joined = row(&backend, "w-a").await.expect("registered");
        assert_eq!(joined.zone.as_str(), "a");

        let name = VSwitchName::new("a").expect("a name");
        done(
            &backend,
            proposal(Command::DeleteVSwitch(DeleteVSwitch { name })),
        )
        .await;
        let opened = asks(&backend, "w-a", "boot-1")
            .await
            .expect("its agent has restarted");
        let healed = row(&backend, "w-a").await.expect("registered");
        assert_eq!((healed.id, healed.zone.as_str()), (joined.id, "default"));
        let given = start(&backend, "web-0", "w-a", &opened).await;
        assert!(given.to_string().starts_with("10.0.0."), "{given}");
        assert_eq!(renews(&backend, "w-a", "boot-1", &opened).await, [""; 0]);
        cluster.shutdown().await;
    });
}
