//! A vSwitch gains IPv6 while pods and claims use it.

use crate::claims::claim;
use crate::harness::*;
use berth_proto::FieldMask;
use berth_proto::v1::{self, RefusalCode};

/// Promise: new pods get both families. A static pod keeps its IPv4 address, and gains an IPv6
/// address that then stays, also if several start at once or if it names one. The control is a
/// running pod, which keeps what it has.
#[tokio::test]
async fn pods_and_claims_gain_ipv6() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    world(&mut admin, "10.0.3.0/24").await;
    for (pod, address) in [("a", "10.0.3.10"), ("b", "10.0.3.11"), ("c", "10.0.3.12")] {
        let request = claim(pod, &[address], "never");
        admin.create_claim(request).await.expect("created");
    }
    let allocator = berthd.allocator().await;
    let start = async |request: v1::AllocateRequest| {
        let given = allocator.clone().allocate(request).await.expect("served");
        let given = given.into_inner().addresses.into_iter();
        Vec::from_iter(given.map(|assigned| assigned.address))
    };
    let again = |pod: &str, sandbox: &str| v1::AllocateRequest {
        pod: add(pod).pod,
        ..add(sandbox)
    };
    assert_eq!(start(add("a")).await, ["10.0.3.10"]);
    let older = start(add("older")).await;

    let request = v1::SetVSwitchRequest {
        name: "pods".into(),
        ipv6_cidr: "fd00:3::/64".into(),
        update_mask: Some(FieldMask {
            paths: vec!["ipv6_cidr".into()],
        }),
        ..Default::default()
    };
    admin.set_v_switch(request).await.expect("changed");
    assert_eq!(start(add("a")).await, ["10.0.3.10"]);
    let adopting = claim("older", &["10.0.3.0/24", "fd00:3::/120"], "never");
    let adopted = admin.create_claim(adopting).await.expect("created");
    assert_eq!(adopted.into_inner().addresses, older);
    let new = start(add("new")).await;
    assert!(new[1].starts_with("fd00:3::"), "{new:?}");

    allocator.clone().release(del("a")).await.expect("released");
    let (first, second) = tokio::join!(start(again("a", "a2")), start(add("b")));
    assert_eq!([&first[0], &second[0]], ["10.0.3.10", "10.0.3.11"]);
    assert_ne!(first[1], second[1]);
    allocator
        .clone()
        .release(del("a2"))
        .await
        .expect("released");
    assert_eq!(start(again("a", "a3")).await, first);

    let naming = |address: &str| v1::AllocateRequest {
        requested_addresses: vec![address.into()],
        ..add("c")
    };
    let taken = refused_add(&mut allocator.clone(), naming(&new[1])).await;
    assert_eq!(
        refusal(&taken).code(),
        RefusalCode::AddressInUse,
        "{taken:?}"
    );
    assert_eq!(start(naming("fd00:3::c")).await, ["10.0.3.12", "fd00:3::c"]);
}
