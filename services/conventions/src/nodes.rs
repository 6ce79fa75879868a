//! Identifies the Kubernetes nodes that cannot run Berth's agent: virtual nodes and Windows nodes.
//! Other software provides the network for their pods.

/// The labels and values that mark a Node as unable to run Berth's agent. The Helm chart's
/// `berth.affinity` template contains the same list.
pub const UNSUPPORTED: [(&str, &str); 2] =
    [("type", "virtual-kubelet"), ("kubernetes.io/os", "windows")];

/// Returns a label selector that matches the nodes that can run Berth's agent.
pub fn supported_selector() -> String {
    UNSUPPORTED
        .map(|(key, value)| format!("{key}!={value}"))
        .join(",")
}
