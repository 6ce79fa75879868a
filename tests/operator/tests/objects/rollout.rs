//! The admission policies that keep a rollout or a lower `replicas` from costing the servers' majority.

use berth_testkit::polling::eventually;
use serde_json::{Value, json};

use crate::world::{Api, DEPLOY, repeated_releases};

const CONTROLLER: &str = "--as=system:serviceaccount:kube-system:statefulset-controller";
const ADMINISTRATOR: &str = "--as=administrator";

fn patch(api: &Api, object: &str, json: &str) {
    api.kubectl(&format!(
        "--namespace=berth patch {object} --type=merge --patch={json}"
    ));
}

fn add_server(api: &Api, name: &str, ready: &str) {
    let uid =
        api.kubectl("--namespace=berth get statefulset/berth --output=jsonpath={.metadata.uid}");
    let labels = "app.kubernetes.io/name=berth,app.kubernetes.io/component=server";
    let template = api
        .kubectl("--namespace=berth get statefulset/berth --output=jsonpath={.spec.template.spec}");
    let template: Value = serde_json::from_str(&template).expect("a pod's spec");
    let spec = json!({"spec": {"nodeName": "n1", "affinity": template["affinity"], "tolerations": template["tolerations"]}});
    api.kubectl(&format!(
        "--namespace=berth run {name} --image=berth --labels={labels} --overrides={spec}"
    ));
    let owner =
        format!(r#"{{"apiVersion":"apps/v1","kind":"StatefulSet","name":"berth","uid":"{uid}"}}"#);
    patch(
        api,
        &format!("pod/{name}"),
        &format!(r#"{{"metadata":{{"ownerReferences":[{owner}]}}}}"#),
    );
    let status =
        format!(r#"{{"status":{{"conditions":[{{"type":"Ready","status":"{ready}"}}]}}}}"#);
    patch(api, &format!("pod/{name} --subresource=status"), &status);
}

fn set_ready(api: &Api, count: u8) {
    let status = format!(r#"{{"status":{{"replicas":3,"readyReplicas":{count}}}}}"#);
    patch(api, "statefulset/berth --subresource=status", &status);
}

fn delete(api: &Api, user: &str, pod: &str) -> Result<String, String> {
    let words = format!(
        "--namespace=berth delete pod {pod} --dry-run=server {user} --as-group=system:masters"
    );
    api.run("kubectl", &Vec::from_iter(words.split(' ')), "")
}

/// Promise: while one server is down, the StatefulSet cannot restart another, and never one whose nodes change. Controls: it can replace the one that is down, scale
/// down, and go on when all are ready; an administrator is never held up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollout_waits_for_a_server_that_is_down() {
    for release in repeated_releases() {
        let api = Api::start_with(&release, &[]).await;
        add_server(&api, "berth-0", "False");
        add_server(&api, "berth-2", "True");
        let is_held = async || delete(&api, CONTROLLER, "berth-2").err();
        let goes_on = async || delete(&api, CONTROLLER, "berth-2").ok();
        set_ready(&api, 2);
        let refusal = eventually("the rollout is held", is_held).await;
        assert!(refusal.contains("would cost the majority"), "{refusal}");
        delete(&api, CONTROLLER, "berth-0").expect("it is down already");
        delete(&api, ADMINISTRATOR, "berth-2").expect("not a rollout");
        set_ready(&api, 3);
        eventually("the rollout goes on", goes_on).await;
        let select = |nodes: &str| {
            let template =
                format!(r#"{{"spec":{{"template":{{"spec":{{"nodeSelector":{nodes}}}}}}}}}"#);
            patch(&api, "statefulset/berth", &template);
        };
        select(r#"{"pool":"system"}"#);
        let refusal = eventually("new nodes hold the rollout", is_held).await;
        assert!(refusal.contains("changes which nodes"), "{refusal}");
        select("null");
        eventually("the old nodes do not", goes_on).await;
        set_ready(&api, 2);
        eventually("it is held again", is_held).await;
        patch(&api, "statefulset/berth", r#"{"spec":{"replicas":0}}"#);
        eventually("scaling down is no rollout", goes_on).await;

        api.kubectl("delete validatingadmissionpolicybinding berth-rollout.berth");
        let refusal = api.helm(&[]).expect_err("nothing would hold this upgrade");
        assert!(refusal.contains("only two"), "{refusal}");
    }
}

/// Promise: a number of replicas that would stop a member changes no workload, with Helm's `lookup` and without. Controls: a restore
/// may scale to zero and back, and the number is accepted once the members are removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_few_replicas_are_refused() {
    for release in repeated_releases() {
        let api = Api::start_with(&release, &[]).await;
        let kubectl =
            |words: &str, input: &str| api.run("kubectl", &Vec::from_iter(words.split(' ')), input);
        let scale = |flags: &str| {
            kubectl(
                &format!("--namespace=berth scale statefulset/berth {flags}"),
                "",
            )
        };
        api.kubectl(
            "--namespace=berth create configmap berth-members --from-literal=minReplicas=3",
        );
        let is_refused = async || scale("--replicas=1 --dry-run=server").err();
        let by_policy = eventually("scaling down is refused", is_refused).await;
        let by_helm = api
            .helm(&["replicas=1"])
            .expect_err("two members would stop");
        for refusal in [by_policy, by_helm] {
            assert!(refusal.contains("kubectl berth member remove"), "{refusal}");
        }

        let chart = format!("{DEPLOY}/chart");
        let values = "--set=replicas=1,subnets[0].cidr=10.88.0.0/16";
        let template = [
            "template",
            "berth",
            &chart,
            "--namespace=berth",
            "--no-hooks",
            values,
        ];
        let manifest = api.run("helm", &template, "").expect("it renders");
        let apply = || {
            kubectl(
                "apply --server-side --force-conflicts --dry-run=server --filename=-",
                &manifest,
            )
        };
        let refusal = apply().expect_err("two members would stop");
        for kind in ["statefulsets", "daemonsets", "deployments"] {
            assert!(refusal.contains(kind), "{kind}: {refusal}");
        }

        for replicas in [0, 1, 3] {
            scale(&format!("--replicas={replicas}")).expect("as in a restore");
        }
        patch(
            &api,
            "configmap/berth-members",
            r#"{"data":{"minReplicas":"1"}}"#,
        );
        eventually("one replica is accepted", async || apply().ok()).await;
    }
}

/// Promise: a node's pod can report only its own node's disk to the operator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_reports_only_for_itself() {
    for release in repeated_releases() {
        let api = Api::start_with(&release, &[]).await;
        let spec = json!({"spec": {"nodeName": "n1", "serviceAccountName": "berth-agent"}});
        api.kubectl(&format!(
            "--namespace=berth run agent --image=berth --overrides={spec}"
        ));
        let token = api.kubectl("--namespace=berth create token berth-agent --bound-object-kind=Pod --bound-object-name=agent");
        let report_of = |node: &str| {
            let event = json!({
                "apiVersion": "events.k8s.io/v1", "kind": "Event", "type": "Normal", "action": "Survey", "reason": "DataFound",
                "eventTime": "2027-01-01T00:00:00.000000Z", "reportingController": "berth.io/operator", "reportingInstance": "test",
                "regarding": {"namespace": "berth"},
                "metadata": {
                    "name": "report", "namespace": "berth", "labels": {"berth.io/disk-survey": "1"},
                    "annotations": {"berth.io/disk-report": json!({node: {}}).to_string()},
                },
            });
            let words = format!(
                "create --dry-run=server --filename=- --token={}",
                token.trim()
            );
            api.run(
                "kubectl",
                &Vec::from_iter(words.split(' ')),
                &event.to_string(),
            )
        };
        let refusal = eventually("a report for another node is refused", async || {
            report_of("n2").err()
        })
        .await;
        assert!(
            refusal.contains("only the disk of its own node"),
            "{refusal}"
        );
        report_of("n1").expect("its own node");
    }
}
