//! The values for the servers' volumes, which an upgrade cannot change.

use berth_testkit::polling::eventually;

use crate::world::{Api, repeated_releases};

/// Promise: other values for the servers' volumes are refused with the steps that work, both by
/// Helm and by the policy that stands in for it. Controls: the same size in another unit is
/// accepted, and so is a new size once the StatefulSet is deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_volumes_are_refused() {
    for release in repeated_releases() {
        let api = Api::start_with(&release, &[]).await;
        let annotate = |storage: &str| {
            let annotation = format!("berth.io/storage={storage}");
            let command =
                "annotate --namespace=berth --overwrite --dry-run=server daemonset/berth-agent";
            let words = Vec::from_iter(command.split(' ').chain([annotation.as_str()]));
            api.run("kubectl", &words, "")
        };
        for (value, storage, step) in [
            ("server.size=20Gi", "berth 20Gi /var/lib/berth", "orphan"),
            ("server.storageClass=ssd", "ssd 10Gi -", "berth restore"),
            ("server.hostPath=/srv", "berth 10Gi /srv", "berth restore"),
        ] {
            let by_helm = api.helm(&[value]).expect_err(value);
            assert!(by_helm.contains("execution error"), "{by_helm}");
            let by_policy = eventually(value, async || annotate(storage).err()).await;
            let (name, _) = value.split_once('=').expect("a value");
            for refusal in [by_helm, by_policy] {
                assert!(
                    refusal.contains(name) && refusal.contains(step),
                    "{refusal}"
                );
            }
        }
        annotate("berth 10240Mi /var/lib/berth").expect("it is the same size");
        api.render(&[], &["server.size=10240Mi"]);

        api.kubectl("delete --namespace=berth statefulset/berth");
        api.helm(&["server.size=20Gi"]).expect("the steps work");
    }
}
