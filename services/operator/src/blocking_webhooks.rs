//! Detects other projects' admission webhooks that would prevent Berth from restarting.
//!
//! Such a webhook rejects Berth's API writes while it is unreachable, and it is unreachable while
//! Berth's network is down.

mod conditions;
#[cfg(test)]
mod tests;
mod verdict;
mod writes;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use berth_conventions::beside::Beside;
use berth_conventions::reason::Reason;
use berth_proto::v1::FindingFact;
use k8s_openapi::api::admissionregistration::v1::{ServiceReference, ValidatingWebhook};
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::Api;
use kube::api::{ListParams, ObjectMeta};
use kube::core::{Request, Selector};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::failure::{Failure, with_timeout};
use crate::network::RECORD;
use crate::runner::Runner;
use writes::{Installation, Labels};

/// How often the cluster's admission webhooks are checked.
const CHECK_EVERY: Duration = Duration::from_secs(15);

/// The problems found with webhooks. The key is the kind of problem and the webhook's name, and the
/// value has the message for the user and the namespace of the webhook's pods.
type Findings = BTreeMap<(Reason, String), FindingFact>;

#[derive(Deserialize)]
struct List<T> {
    /// The listed objects. This is optional because the API server may encode an empty list as
    /// null.
    items: Option<Vec<T>>,
}

/// A mutating or validating webhook configuration. Both kinds are parsed with `ValidatingWebhook`,
/// because a mutating webhook has all the fields of a validating one.
#[derive(Deserialize)]
struct Configuration {
    metadata: ObjectMeta,
    webhooks: Option<Vec<ValidatingWebhook>>,
}

/// Runs forever, checking the admission webhooks and reporting those that could block Berth's
/// start.
pub async fn report(kubernetes: &kube::Client, namespace: &str, runner: &Runner) -> Infallible {
    let mut open = Findings::new();
    let task = runner
        .task("check the admission webhooks")
        .every(CHECK_EVERY);
    task.run(async || {
        let found = find_blocking_webhooks(kubernetes, namespace).await?;
        for key in open.keys().chain(found.keys()) {
            let (reason, subject) = key;
            runner.set_detailed_finding(reason, subject, found.get(key).cloned());
        }
        open = found;
        Ok::<_, Failure>(())
    })
    .await
}

async fn find_blocking_webhooks(
    kubernetes: &kube::Client,
    namespace: &str,
) -> Result<Findings, Failure> {
    let mut found = Findings::new();
    let maps = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    let record = with_timeout(maps.get_opt(RECORD)).await?;
    // If there is no CNI configuration, no pod uses Berth as its main network. So no webhook
    // depends on Berth.
    let Some(conflist) = record.and_then(|record| record.data?.remove("conflist")) else {
        return Ok(found);
    };
    let conflist: Value = serde_json::from_str(&conflist).unwrap_or_default();
    let beside = Beside::parse(&conflist["plugins"][0]["beside"]).ok();
    let installation = read_installation(kubernetes, namespace).await?;
    for kind in ["mutating", "validating"] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
        for configuration in list::<Configuration>(kubernetes, path, ListParams::default()).await? {
            let name = configuration.metadata.name.unwrap_or_default();
            for webhook in configuration.webhooks.unwrap_or_default() {
                if let Some(service) = &webhook.client_config.service
                    && let Some(blocked) = verdict::blocked_writes(&webhook, &installation)
                    && is_down_with_berth(kubernetes, service, beside.as_ref()).await?
                {
                    let subject = format!("{kind}/{name}/{}", webhook.name);
                    let object = format!("{kind}webhookconfiguration {name}");
                    let details = FindingFact {
                        message: blocked.message(&object, &webhook, namespace),
                        needed_namespace: service.namespace.clone(),
                        ..FindingFact::default()
                    };
                    found.insert((blocked.reason(), subject), details);
                }
            }
        }
    }
    Ok(found)
}

/// Reads the labels of Berth's namespace and pods, so that webhook selectors can be matched against
/// them.
///
/// The Helm values can add pod labels, so the labels must be read from the cluster. They are read
/// from the pod templates, because a pod that a webhook rejects is never created.
async fn read_installation(
    kubernetes: &kube::Client,
    namespace: &str,
) -> Result<Installation, Failure> {
    let labels = |object: &Value| Labels::deserialize(&object["metadata"]["labels"]).ok();
    let mut installation = Installation::new(namespace);
    let named = ListParams::default().fields(&format!("metadata.name={namespace}"));
    let namespaces: Vec<Value> = list(kubernetes, "/api/v1/namespaces".into(), named).await?;
    let own = namespaces
        .iter()
        .find(|object| object["metadata"]["name"] == namespace);
    installation
        .namespace_labels
        .extend(own.and_then(labels).unwrap_or_default());
    for workload in &mut installation.workloads {
        let path = format!("/apis/apps/v1/namespaces/{namespace}/{}", workload.resource);
        let selected =
            ListParams::default().labels_from(&Selector::from_iter(workload.labels.clone()));
        for object in list::<Value>(kubernetes, path, selected).await? {
            workload
                .labels
                .extend(labels(&object["spec"]["template"]).unwrap_or_default());
        }
    }
    Ok(installation)
}

/// Returns true if the webhook's Service would be unreachable while Berth's network is down. Also
/// returns true if the Service does not exist.
async fn is_down_with_berth(
    kubernetes: &kube::Client,
    service: &ServiceReference,
    beside: Option<&Beside>,
) -> Result<bool, Failure> {
    let namespace = &service.namespace;
    let services = Api::<Service>::namespaced(kubernetes.clone(), namespace);
    let Some(service) = with_timeout(services.get_opt(&service.name)).await? else {
        return Ok(true);
    };
    // A Service without a selector points to manually listed hosts instead of pods, so it does not
    // depend on Berth.
    let Some(selector) = service.spec.and_then(|spec| spec.selector) else {
        return Ok(false);
    };
    let living = ListParams::default()
        .labels_from(&Selector::from_iter(selector))
        .fields("status.phase!=Succeeded,status.phase!=Failed");
    let pods: Vec<Value> = list(
        kubernetes,
        format!("/api/v1/namespaces/{namespace}/pods"),
        living,
    )
    .await?;
    Ok(verdict::need_berth(&pods, namespace, beside))
}

async fn list<T: DeserializeOwned>(
    kubernetes: &kube::Client,
    path: String,
    params: ListParams,
) -> Result<Vec<T>, Failure> {
    let request = Request::new(path)
        .list(&params)
        .map_err(kube::Error::BuildRequest)?;
    let list: List<T> = with_timeout(kubernetes.request(request)).await?;
    Ok(list.items.unwrap_or_default())
}
