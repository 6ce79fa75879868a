//! A definition's own keys decide, also after an edit under running pods.

use crate::definitions::{Site, changed, defined};
use crate::harness::*;
use berth_proto::v1::{self, RefusalCode};

const LAN: &str = "10.8.0.0/24";

/// With host-local's key.
fn subnet(pod: &str, cidr: &str, gateway: &str) -> v1::AllocateRequest {
    changed(defined(pod, "lan", (cidr, cidr)), |definition| {
        definition.subnets[0].gateway = gateway.into()
    })
}

/// With Whereabouts' key.
fn range(pod: &str, cidr: &str, gateway: &str) -> v1::AllocateRequest {
    changed(subnet(pod, cidr, gateway), |definition| {
        definition.subnets[0].may_create = false
    })
}

/// "ADDRESS/LENGTH GATEWAY", which a repeat of the ADD must get too.
async fn link(site: &mut Site, request: v1::AllocateRequest) -> String {
    let mut ask = async || {
        site.allocator
            .allocate(request.clone())
            .await
            .expect("an address")
            .into_inner()
            .addresses
            .remove(0)
    };
    let given = ask().await;
    assert_eq!(ask().await, given);
    format!(
        "{}/{} {}",
        given.address, given.prefix_length, given.gateway
    )
    .trim()
    .into()
}

/// With an administrator's vSwitch that has a gateway.
async fn site_with_lan() -> Site {
    let mut site = Site::new().await;
    let mut lan = vswitch("lan", LAN);
    lan.ipv4_gateway = "10.8.0.1".into();
    site.admin.create_v_switch(lan).await.expect("created");
    site
}

/// Promise: a subnet can shrink, grow and be replaced, and two definitions with one name each use their own.
#[tokio::test]
async fn an_edited_subnet_decides() {
    let mut site = Site::new().await;
    for (pod, cidr, expected) in [
        ("first", LAN, "10.8.0.2/24 10.8.0.1"),
        ("namesake", "10.8.2.0/24", "10.8.2.2/24 10.8.2.1"),
        ("smaller", "10.8.0.128/25", "10.8.0.130/25 10.8.0.129"),
        ("larger", "10.8.0.0/23", "10.8.0.3/23 10.8.0.1"),
        ("back", LAN, "10.8.0.4/24 10.8.0.1"),
    ] {
        assert_eq!(link(&mut site, subnet(pod, cidr, "")).await, expected);
    }
    assert_eq!(site.warnings().await, "");
    let said = site
        .refused(subnet("both", "10.8.0.0/22", ""))
        .await
        .message;
    assert!(said.contains("cannot be resized"), "{said}");
}

/// Promise: a range that has moved away from its pods holds, also when it is full. A misspelt key is refused although there are pods.
#[tokio::test]
async fn an_edited_range_decides() {
    let mut site = Site::new().await;
    let of = |pod, range| defined(pod, "lan", (LAN, range));
    assert_eq!(site.given(of("a", "10.8.0.10")).await, "10.8.0.10");
    assert_eq!(site.given(of("b", "10.8.0.20")).await, "10.8.0.20");
    assert_eq!(
        site.refused(of("c", "10.8.0.20")).await.code(),
        RefusalCode::Exhausted
    );
    assert_eq!(site.given(of("c", "10.8.0.20-21")).await, "10.8.0.21");
    let claim = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        key: "vip".into(),
        vswitch: "lan".into(),
        policy: "never".into(),
        ..Default::default()
    };
    site.admin
        .create_claim(claim)
        .await
        .expect_err("a claim takes no address outside the full ranges");
    let misspelt = changed(of("d", LAN), |one| {
        one.refused_keys = vec!["ipam.exclued".into()]
    });
    assert!(
        site.refused(misspelt)
            .await
            .message
            .contains("ipam.exclued")
    );
}

/// Promise: a gateway can be added, changed and removed, and is never a pod's address. An administrator's vSwitch is not resized.
#[tokio::test]
async fn an_edited_gateway_decides() {
    let mut site = site_with_lan().await;
    assert_eq!(link(&mut site, range("a", LAN, "")).await, "10.8.0.2/24");
    assert_eq!(
        link(&mut site, range("b", LAN, "10.8.0.1")).await,
        "10.8.0.3/24 10.8.0.1"
    );
    assert_eq!(link(&mut site, range("c", LAN, "")).await, "10.8.0.4/24");
    assert_eq!(
        link(&mut site, range("d", LAN, "10.8.0.5")).await,
        "10.8.0.6/24 10.8.0.5"
    );
    assert_eq!(site.warnings().await, "");
    assert_eq!(
        site.given(defined("neighbour", "other", (LAN, "10.8.0.5-7")))
            .await,
        "10.8.0.7"
    );
    let said = site.refused(range("e", LAN, "10.8.0.2")).await.message;
    assert!(said.contains("whohas 10.8.0.2"), "{said}");
    let said = site.refused(range("e", "10.8.0.0/23", "")).await.message;
    assert!(said.contains("berthctl vswitch set lan"), "{said}");
}

/// Promise: a network from before the upgrade keeps the vSwitch's gateway while pods replace each other, and for a static pod. Another
/// pod of the empty network gets none (the control).
#[tokio::test]
async fn an_older_network_keeps_its_gateway() {
    let mut site = site_with_lan().await;
    let mut last = range("old", LAN, "");
    (last.definition, last.vswitch) = (None, "lan".into());
    site.given(last.clone()).await;
    for pod in ["a", "b"] {
        let mut next = range(pod, LAN, "");
        let own = [("berth.io/static-address".into(), "never".into())].into();
        next.annotations = Some(v1::PodAnnotations { own });
        assert!(link(&mut site, next.clone()).await.ends_with(" 10.8.0.1"));
        site.end(&std::mem::replace(&mut last, next)).await;
    }
    assert!(site.warnings().await.contains("has no gateway"));
    site.end(&last).await;
    assert!(
        link(&mut site, range("new", LAN, ""))
            .await
            .ends_with("/24")
    );
    last.attachment.as_mut().expect("a key").container_id = "restarted".into();
    assert!(link(&mut site, last).await.ends_with(" 10.8.0.1"));
}
