//! Annotations' names. The plugin and the operator pass on only those that the servers read, because others may be long, or secret.

/// The beginning of Berth's own.
pub const OWN: &str = "berth.io/";
/// Set to `true` on one of Berth's objects, it keeps the operator from applying the object.
pub const PAUSED: &str = "berth.io/paused";
/// Multus' list of a pod's secondary networks.
pub const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
/// The addresses that Multus says a pod has; the second is its name before version 4. Only the addresses are passed on.
pub const NETWORK_STATUS: [&str; 2] = [
    "k8s.v1.cni.cncf.io/network-status",
    "k8s.v1.cni.cncf.io/networks-status",
];
/// Calico's addresses of a pod.
pub const CALICO: [&str; 2] = [
    "cni.projectcalico.org/ipAddrs",
    "cni.projectcalico.org/ipAddrsNoIpam",
];
/// The endings of kube-ovn's. Before them stands "ovn", or "DEFINITION.NAMESPACE" for a secondary network.
pub const KUBE_OVN: [&str; 2] = [".kubernetes.io/ip_address", ".kubernetes.io/ip_pool"];
/// Spiderpool's pools and subnets, in the order of their precedence.
pub const SPIDERPOOL: [&str; 4] = [
    "ipam.spidernet.io/subnets",
    "ipam.spidernet.io/subnet",
    "ipam.spidernet.io/ippools",
    "ipam.spidernet.io/ippool",
];
/// Terway's interfaces of a pod, each with its allocation type.
pub const TERWAY_NETWORKS: &str = "k8s.aliyun.com/pod-networks";
/// Terway keeps the pod's address for five minutes.
pub const TERWAY_RESERVATION: &str = "k8s.aliyun.com/pod-ip-reservation";
/// Terway's PodNetworkings of a pod, by name. Berth only reports it.
pub const TERWAY_REQUEST: &str = "k8s.aliyun.com/pod-networks-request";
/// Terway writes it on the pods that it has served.
pub const TERWAY_ADDRESSES: &str = "k8s.aliyun.com/pod-ips";
/// Kubernetes' limits on what a pod receives and sends. Berth only reports where they have no effect.
pub const BANDWIDTH: [&str; 2] = [
    "kubernetes.io/ingress-bandwidth",
    "kubernetes.io/egress-bandwidth",
];
/// Terway's older names for them.
pub const TERWAY_BANDWIDTH: [&str; 2] = [
    "k8s.aliyun.com/ingress-bandwidth",
    "k8s.aliyun.com/egress-bandwidth",
];

/// Whether the servers read it.
pub fn is_read(name: &str) -> bool {
    name.starts_with(OWN)
        || [NETWORKS, TERWAY_REQUEST, TERWAY_ADDRESSES].contains(&name)
        || BANDWIDTH.contains(&name)
        || TERWAY_BANDWIDTH.contains(&name)
        || is_of_peer(name)
}

/// Whether it asks another address manager for a static address.
pub fn is_of_peer(name: &str) -> bool {
    CALICO.contains(&name)
        || KUBE_OVN.iter().any(|ending| name.ends_with(ending))
        || SPIDERPOOL.contains(&name)
        || [TERWAY_NETWORKS, TERWAY_RESERVATION].contains(&name)
}
