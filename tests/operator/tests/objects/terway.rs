//! Terway's own objects.

use berth_testkit::polling::eventually;

use crate::world::World;

const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: podnetworkings.network.alibabacloud.com}
spec:
  group: network.alibabacloud.com
  scope: Cluster
  names: {kind: PodNetworking, plural: podnetworkings}
  versions:
    - {name: v1beta1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
";

fn rule(name: &str, strategy: &str) -> String {
    format!(
        "
apiVersion: network.alibabacloud.com/v1beta1
kind: PodNetworking
metadata: {{name: {name}}}
spec:
  eniOptions: {{eniType: Trunk}}
  allocationType: {{type: Fixed, releaseStrategy: {strategy}, releaseAfter: 5m0s}}
  selector: {{podSelector: {{matchLabels: {{app: {name}}}}}}}
  securityGroupIDs: [sg-db]
  vSwitchOptions: [vsw-0abc]
  vSwitchSelectOptions: {{vSwitchSelectionPolicy: most}}
"
    )
}

/// Promise: Terway's rules apply, follow changes and end with their objects. They replace no rule of the user's, and outlive Terway.
#[tokio::test(flavor = "multi_thread")]
async fn terways_rules_are_read() {
    let world = World::start().await;
    let (api, _operator) = (&world.api, world.operator(&[]));
    api.reason("podnetworkings/queues", "Applied").await;
    api.apply(DEFINITION).expect("valid");
    eventually("it is served", async || {
        api.apply(&rule("queues", "TTL")).ok()
    })
    .await;
    for (name, strategy, release) in [
        ("db", "TTL", "ttl=5m"),
        ("db", "Never", "never"),
        ("log", "TTL", "ttl=5m"),
    ] {
        api.apply(&rule(name, strategy)).expect("valid");
        let row = eventually(release, async || {
            world.rule(name).await.filter(|row| row.release == release)
        })
        .await;
        assert_eq!(
            [
                &row.vswitches[0],
                &row.security_groups[0],
                &row.eni_type,
                &row.choice
            ],
            ["vpc-h", "sg-db", "trunk", "most-free"]
        );
    }
    api.apply(&rule("odd", "Sometimes")).expect("valid there");
    assert!(api.event("odd", "NotCopied").await.contains("Sometimes"));
    api.reason("podnetworkings/log", "NoNodeCanServe").await;
    api.kubectl("delete podnetworkings.network.alibabacloud.com log queues");
    api.gone("podnetworkings/log").await;
    assert_eq!(world.rule("log").await, None);
    assert_eq!(
        world.rule("queues").await.expect("the user's").release,
        "ttl=10m"
    );

    // With a finalizer the kind is still served when its other objects are gone; a change shows that the operator has seen that.
    api.kubectl(r#"patch podnetworkings.network.alibabacloud.com odd --type=merge --patch={"metadata":{"finalizers":["example.org/hold"]}}"#);
    api.kubectl("delete crd podnetworkings.network.alibabacloud.com --wait=false");
    let original = "/apis/network.alibabacloud.com/v1beta1/podnetworkings";
    eventually("the others are gone", async || {
        (api.kubernetes.list(original).await.len() == 1).then_some(())
    })
    .await;
    for (strategy, release) in [("Never", "never"), ("TTL", "ttl=5m")] {
        let change = serde_json::json!({"spec": {"allocationType": {"releaseStrategy": strategy}}});
        api.kubernetes
            .patch(&format!("{original}/odd"), &change)
            .await;
        eventually(release, async || {
            world.rule("odd").await.filter(|row| row.release == release)
        })
        .await;
    }
    assert!(world.rule("db").await.is_some());
}
