//! Detects pods that belong to a service mesh. A mesh routes a connection by its original
//! destination, which would be hidden if Berth translated Service addresses at the socket.

use super::Metadata;

/// The markers of mesh pods. Each entry is an annotation or label key, the required value ("" for
/// any value but "disabled"), and the reason to report. Injectors set the markers before the pod is
/// created, and Istio's CNI plugin before its containers start.
const MARKS: [(&str, &str, &str); 7] = [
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
    let found = MARKS.iter().find(|(key, wanted, _)| {
        let mut values = pod
            .annotations
            .get(*key)
            .into_iter()
            .chain(pod.labels.get(*key));
        values.any(|value| value == wanted || (wanted.is_empty() && value != "disabled"))
    });
    found.map(|(_, _, reason)| *reason)
}
