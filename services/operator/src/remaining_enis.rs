//! Warns during `helm uninstall` if ENIs (cloud network interfaces) that Berth created remain in
//! the cloud account.
//!
//! The uninstall hook cannot ask the servers: it runs after they are gone, and has no certificate.
//! So the leading operator records in advance, in a ConfigMap annotation, whether any ENIs exist.

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::output;
use berth_proto::v1::ListEnisRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::arguments::Arguments;
use crate::failure::with_timeout;
use crate::runner::{Runner, TaskError};
use crate::subnets::CLUSTER_CONFIG_MAP;
use crate::{Error, cluster};

/// The annotation that records whether Berth has any ENIs, so that `helm uninstall` can warn about
/// them. The operator sets it on the ConfigMap berth-cluster.
const HAS_ENIS: &str = "berth.io/has-enis";
/// How often the servers are asked whether ENIs exist. Users run `berthctl cloud release` to return
/// the ENIs, and uninstall right afterwards. The interval is short, so that the annotation is up to
/// date by then.
const INTERVAL: Duration = Duration::from_secs(1);
const REMEDY: &str = "Running pods still need theirs. To return them, install Berth again with the same values, \
    run `kubectl berth cloud release`, and uninstall.";

/// Runs forever, recording in an annotation whether Berth has any ENIs. While the servers are
/// unreachable, the last value stays.
pub(crate) async fn keep_annotation_updated(
    kubernetes: &kube::Client,
    namespace: &str,
    berth: &Client,
    runner: &Runner,
) -> Infallible {
    let notes = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    let mut noted = None;
    let task = runner.task("note whether Berth has ENIs").every(INTERVAL);
    task.run(async || -> Result<(), TaskError> {
        let first = ListEnisRequest {
            page_size: 1,
            ..ListEnisRequest::default()
        };
        let has_enis = !berth.list_enis(first).await?.enis.is_empty();
        if noted.take() != Some(has_enis) {
            let patch = json!({"metadata": {"annotations": {HAS_ENIS: has_enis.to_string()}}});
            with_timeout(notes.patch(
                CLUSTER_CONFIG_MAP,
                &PatchParams::default(),
                &Patch::Merge(patch),
            ))
            .await?;
        }
        noted = Some(has_enis);
        Ok(())
    })
    .await
}

/// Prints a warning unless the operator's annotation shows that no ENIs are left. An unreadable
/// annotation also causes a warning, but does not fail the uninstall.
pub async fn warn(arguments: &Arguments, namespace: &str) -> Result<(), Error> {
    let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
    let note =
        with_timeout(Api::<ConfigMap>::namespaced(kubernetes, namespace).get(CLUSTER_CONFIG_MAP))
            .await
            .ok();
    let noted = note
        .as_ref()
        .and_then(|note| note.annotations().get(HAS_ENIS));
    let verb = match noted.map(String::as_str) {
        Some(text) if text.trim().eq_ignore_ascii_case("false") => return Ok(()),
        Some(_) => "are",
        None => "may be",
    };
    output::note(&format!(
        "WARNING: Berth's ENIs {verb} left in your cloud account. {REMEDY}"
    ));
    Ok(())
}
