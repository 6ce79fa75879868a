//! Other projects' admission webhooks, which can keep Berth from starting again.

use berth_proto::v1::{ListWarningsRequest, Trouble};
use berth_testkit::polling::eventually;

use crate::world::World;

const NETWORK: &str = "--network=berth-network";
const OPERATOR: &str = "system:serviceaccount:berth:berth-operator";
/// The Services are headless, so each call of a webhook fails before it leaves the API server.
const ENGINES: &str = "
{apiVersion: v1, kind: Service, metadata: {name: engine}, spec: {clusterIP: None, selector: {app: engine}}}
---
{apiVersion: v1, kind: Service, metadata: {name: on-host}, spec: {clusterIP: None, selector: {app: on-host}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: on-host, labels: {app: on-host}}, spec: {hostNetwork: true, containers: [{name: a, image: a}]}}
";
const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: NAMESPACE}, spec: {containers: [{name: a, image: a}]}}";
const VOLUME: &str = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: a},
    spec: {capacity: {storage: 1}, accessModes: [ReadWriteOnce], hostPath: {path: /a}}}";

fn webhook(name: &str, service: &str, resources: &str) -> String {
    format!(
        "{{name: {name}.example.org, sideEffects: None, admissionReviewVersions: [v1],
        clientConfig: {{service: {{namespace: shop, name: {service}}}}},
        namespaceSelector: {{matchExpressions: [{{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}}]}},
        rules: [{{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [{resources}]}}]}}"
    )
}

/// Waits until exactly these webhooks are findings.
async fn findings(world: &World, names: &[&str]) -> Vec<Trouble> {
    eventually("the webhooks are named", async || {
        let answer = world.berth.list_warnings(ListWarningsRequest::default());
        let mut found = answer.await.map_err(|error| error.to_string())?.warnings;
        found.retain(|finding| finding.reason.starts_with("Webhook"));
        let subjects = names
            .iter()
            .map(|name| format!("validating/rules/{name}.example.org"));
        if subjects.eq(found.iter().map(|finding| finding.name.clone())) {
            Ok(found)
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await
}

/// Promise: a webhook that needs Berth is an error, and its printed command frees Berth's writes and ends the finding.
/// The webhook still sees others' writes, and one on the host's network is no finding (the controls).
#[tokio::test(flavor = "multi_thread")]
async fn the_printed_exemption_works() {
    let world = World::start().await;
    let api = &world.api;
    let webhooks = [
        webhook("house", "engine", "pods, persistentvolumes"),
        webhook("on-host", "on-host", "persistentvolumeclaims"),
        webhook("other", "engine", "persistentvolumeclaims"),
    ];
    api.apply(ENGINES).expect("accepted");
    api.apply(&format!(
        "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {{name: rules}}, webhooks: [{}]}}",
        webhooks.join(",")
    ))
    .expect("accepted");
    let is_refused = |object: &str, user: &str| {
        let user = format!("--as={user}");
        let words = [
            "create",
            "--dry-run=server",
            "--validate=false",
            "--as-group=system:masters",
            &user,
            "--filename=-",
        ];
        let refusal = api.run("kubectl", &words, &format!("---\n{object}")).err();
        refusal
            .inspect(|said| assert!(said.contains("failed calling webhook"), "{said}"))
            .is_some()
    };
    let pod = |namespace| POD.replace("NAMESPACE", namespace);
    eventually("Berth is stuck", async || {
        is_refused(&pod("berth"), "controller").then_some(())
    })
    .await;
    assert!(is_refused(VOLUME, OPERATOR));

    let operator = world.operator(&[NETWORK]);
    let found = findings(&world, &["house", "other"]).await;
    assert_eq!(found[0].severity, "error");
    let command = found[0].message.split('`').nth(1).expect("a command");
    api.run("sh", &["-c", command], "").expect(command);
    eventually("Berth is free", async || {
        (!is_refused(&pod("berth"), "controller")).then_some(())
    })
    .await;
    assert!(!is_refused(VOLUME, OPERATOR));
    assert!(!is_refused(&pod("kube-system"), "controller"));
    assert!(is_refused(&pod("shop"), "controller"));
    assert!(is_refused(VOLUME, "somebody"));

    // A new operator looks at once.
    operator.stop().await;
    let _operator = world.operator(&[NETWORK]);
    findings(&world, &["other"]).await;
    api.kubectl("delete validatingwebhookconfiguration rules");
}
