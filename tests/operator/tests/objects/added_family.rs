//! A VSwitch gains its second IP family, and never says Applied for a value that is not in effect.

use berth_proto::v1::{ListTroublesRequest, MoveClaimRequest};
use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::{World, path};

const VSWITCH: &str = "vswitches/lan";
const IPV4: &str = "cidr: 10.9.0.0/24, announce: link";

/// Promise: the object adds IPv6, and IPClaims gain the addresses that they name. The family cannot
/// be removed again. A refused CIDR shows on the object and as a finding, and refused Helm values
/// show on the object.
#[tokio::test(flavor = "multi_thread")]
async fn a_vswitch_gains_ipv6() {
    let world = World::start().await;
    let api = &world.api;
    let _operator = world.operator(&[]);
    let declare = |more: &str| api.declare("VSwitch", "lan", &format!("{IPV4}, {more}"));
    let claims = |ipv6: [&str; 2]| {
        let specs = [
            (
                "vip",
                format!("key: vip, addresses: [10.9.0.7, {}]", ipv6[0]),
            ),
            (
                "out",
                format!(
                    "egress: {{podSelector: {{matchLabels: {{a: b}}}}}}, addresses: [10.9.0.8, {}]",
                    ipv6[1]
                ),
            ),
        ];
        for (name, spec) in specs {
            let spec = format!("vSwitchOptions: [lan], {spec}");
            api.declare("IPClaim", name, &spec).expect("valid");
        }
    };
    let addresses = async |claim: &str, count: usize| {
        let found = async || {
            world
                .claim(claim)
                .await
                .filter(|row| row.addresses.len() == count)
        };
        eventually(claim, found).await.addresses
    };
    declare("").expect("valid");
    claims(["", ""]);
    addresses("key=vip", 1).await;
    addresses("egress=out", 1).await;

    declare("ipv6Cidr: 'fd00::/16'").expect("Kubernetes accepts it");
    assert_eq!(api.reason(VSWITCH, "Invalid").await["ipv6Cidr"], "");
    eventually("the refusal is a finding", async || {
        let request = ListTroublesRequest::default();
        let found = world.berth.list_troubles(request).await.ok()?.troubles;
        found
            .into_iter()
            .find(|row| row.reason == "ObjectRefused" && row.name == "lan")
    })
    .await;

    declare("ipv6Cidr: 'fd00:9::/64'").expect("valid");
    assert_eq!(
        api.reason(VSWITCH, "Applied").await["ipv6Cidr"],
        "fd00:9::/64"
    );
    claims(["'fd00:9::7'", "'fd00:9::8'"]);
    assert_eq!(addresses("key=vip", 2).await, ["10.9.0.7", "fd00:9::7"]);
    assert_eq!(addresses("egress=out", 2).await, ["10.9.0.8", "fd00:9::8"]);
    let refusal = declare("").expect_err("IPv6 stays");
    assert!(refusal.contains("create another vSwitch"), "{refusal}");

    let replacement = MoveClaimRequest {
        name: "default/shop/key=vip".into(),
        vswitch: "storage".into(),
        ..MoveClaimRequest::default()
    };
    let refusal = world
        .as_operator()
        .move_claim(replacement)
        .await
        .expect_err("refused");
    assert!(
        refusal.to_string().contains("only an administrator"),
        "{refusal}"
    );

    for (note, reason) in [(Some("a typo"), "ValuesRefused"), (None, "Applied")] {
        let patch = json!({"metadata": {"annotations": {"berth.io/values-refused": note}}});
        api.kubernetes.patch(&path(VSWITCH), &patch).await;
        let status = api.reason(VSWITCH, reason).await;
        assert_eq!(status["conditions"][0]["message"], note.unwrap_or_default());
    }
}
