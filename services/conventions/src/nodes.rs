//! The Kubernetes nodes that cannot run an agent: virtual and Windows nodes. Their pods get their network from others.

/// A Node with one of these labels and values is such a node. The chart's `berth.affinity` has the same.
pub const UNSUPPORTED: [(&str, &str); 2] =
    [("type", "virtual-kubelet"), ("kubernetes.io/os", "windows")];

/// The label selector for all other nodes.
pub fn supported_selector() -> String {
    UNSUPPORTED
        .map(|(key, value)| format!("{key}!={value}"))
        .join(",")
}
