//! Finds the StatefulSet of Berth's servers.

use k8s_openapi::api::apps::v1::StatefulSet;

use super::List;
use super::pod::SERVERS;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

/// Searches `namespace`, or all namespaces if that is `None`. The StatefulSet must have the labels
/// of Berth's servers, because another program may use the same name.
pub fn find(kubectl: &Kubectl, namespace: Option<&str>) -> Result<StatefulSet, Error> {
    let scope = namespace.map_or("--all-namespaces".to_owned(), |name| {
        format!("--namespace={name}")
    });
    let by_name = "--field-selector=metadata.name=berth";
    let arguments = ["get", "statefulsets", &scope, by_name, SERVERS];
    let mut found = kubectl.read::<List<StatefulSet>>(&arguments)?.items;
    match found.pop() {
        Some(only) if found.is_empty() => Ok(only),
        Some(_) => Err(Error::with_remedy(
            "several namespaces have a StatefulSet named berth",
            "choose one with --namespace",
        )),
        None => Err(Error::with_remedy(
            "cannot find the StatefulSet berth",
            "install Berth's Helm chart, or check --context and --namespace. Outside Kubernetes, use `berthctl snapshot restore` or \
             `berthctl recover force`",
        )),
    }
}
