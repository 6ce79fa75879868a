//! The names of the annotations that Berth uses. The CNI plugin and the operator forward only the
//! annotations that the servers read, because other annotations may be long or contain secrets.

/// The prefix of Berth's own annotations.
pub const OWN: &str = "berth.io/";
/// If this annotation is `true` on one of Berth's custom resources, the operator does not apply
/// that resource.
pub const PAUSED: &str = "berth.io/paused";
/// Explains why a VSwitch or NodePool object does not match the Helm chart's values. The operator
/// creates and updates such objects from those values. If Kubernetes rejects an update, the
/// operator stores the reason in this annotation until an update succeeds. The reason also appears
/// in the object's Ready condition.
pub const VALUES_REFUSED: &str = "berth.io/values-refused";
/// The Multus annotation that lists a pod's secondary networks.
pub const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
/// The annotations in which Multus reports a pod's addresses. The second name was used before
/// Multus 4. Only the addresses in the value are forwarded to the servers.
pub const NETWORK_STATUS: [&str; 2] = [
    "k8s.v1.cni.cncf.io/network-status",
    "k8s.v1.cni.cncf.io/networks-status",
];
/// The Calico annotations that request specific addresses for a pod.
pub const CALICO: [&str; 2] = [
    "cni.projectcalico.org/ipAddrs",
    "cni.projectcalico.org/ipAddrsNoIpam",
];
/// The suffixes of kube-ovn's static address annotations. The full name starts with "ovn", or with
/// "DEFINITION.NAMESPACE" for a secondary network.
pub const KUBE_OVN: [&str; 2] = [".kubernetes.io/ip_address", ".kubernetes.io/ip_pool"];
/// The Spiderpool annotations that select a pod's subnets or pools, in order of precedence.
pub const SPIDERPOOL: [&str; 4] = [
    "ipam.spidernet.io/subnets",
    "ipam.spidernet.io/subnet",
    "ipam.spidernet.io/ippools",
    "ipam.spidernet.io/ippool",
];
/// The Terway annotation that lists a pod's interfaces and the allocation type of each.
pub const TERWAY_NETWORKS: &str = "k8s.aliyun.com/pod-networks";
/// The annotation that asks Terway to keep a pod's address for five minutes.
pub const TERWAY_RESERVATION: &str = "k8s.aliyun.com/pod-ip-reservation";
/// The Terway annotation that selects a pod's PodNetworkings by name. Berth reports this
/// annotation, but does not act on it.
pub const TERWAY_REQUEST: &str = "k8s.aliyun.com/pod-networks-request";
/// The annotation in which Terway records the addresses that it has assigned to a pod.
pub const TERWAY_ADDRESSES: &str = "k8s.aliyun.com/pod-ips";
/// The Kubernetes annotations that limit a pod's incoming and outgoing bandwidth. Berth does not
/// enforce the limits. It only reports pods on which they have no effect.
pub const BANDWIDTH: [&str; 2] = [
    "kubernetes.io/ingress-bandwidth",
    "kubernetes.io/egress-bandwidth",
];
/// Terway's older names for the annotations that limit a pod's bandwidth.
pub const TERWAY_BANDWIDTH: [&str; 2] = [
    "k8s.aliyun.com/ingress-bandwidth",
    "k8s.aliyun.com/egress-bandwidth",
];

/// Returns true if Berth's servers read the annotation `name`.
pub fn is_read(name: &str) -> bool {
    name.starts_with(OWN)
        || [NETWORKS, TERWAY_REQUEST, TERWAY_ADDRESSES].contains(&name)
        || BANDWIDTH.contains(&name)
        || TERWAY_BANDWIDTH.contains(&name)
        || is_from_other_ipam(name)
}

/// Returns true if the annotation `name` requests a static address from another IP address manager:
/// Calico, kube-ovn, Spiderpool or Terway.
pub fn is_from_other_ipam(name: &str) -> bool {
    CALICO.contains(&name)
        || KUBE_OVN.iter().any(|ending| name.ends_with(ending))
        || SPIDERPOOL.contains(&name)
        || [TERWAY_NETWORKS, TERWAY_RESERVATION].contains(&name)
}
