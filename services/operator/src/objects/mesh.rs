//! Detects pods that belong to a service mesh.
//!
//! A mesh routes a connection by its original destination. If Berth replaced a Service's address at
//! the socket, the mesh would never see that destination.

use super::Metadata;

/// The labels and annotations that mark a pod as part of a service mesh. Each entry has the key,
/// the required value, and the reason to report. An empty required value matches anything except
/// "disabled".
///
/// Sidecar injectors set these markers before the pod is created. Istio's CNI plugin sets its
/// marker before the pod's containers start.
const MARKERS: [(&str, &str, &str); 7] = [
    ("sidecar.istio.io/status", "", "it has Istio's sidecar"),
    ("ambient.istio.io/redirection", "", AMBIENT),
    ("istio.io/dataplane-mode", "ambient", AMBIENT),
    ("linkerd.io/proxy-version", "", "it has Linkerd's proxy"),
    ("kuma.io/sidecar-injected", "true", "it has Kuma's sidecar"),
    ("consul.hashicorp.com/connect-inject-status", "", CONSUL),
    ("consul.hashicorp.com/mesh-inject-status", "", CONSUL),
];
const AMBIENT: &str = "it is in Istio's ambient mesh";
const CONSUL: &str = "it has Consul's sidecar";

/// Explains why the pod is considered part of a service mesh, or returns `None` if it is not.
pub fn reason(pod: &Metadata) -> Option<&'static str> {
    let found = MARKERS.iter().find(|(key, wanted, _)| {
        let mut values = pod
            .annotations
            .get(*key)
            .into_iter()
            .chain(pod.labels.get(*key));
        values.any(|value| value == wanted || (wanted.is_empty() && value != "disabled"))
    });
    found.map(|(_, _, reason)| *reason)
}
