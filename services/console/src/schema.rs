//! Selects the gRPC methods that the JSON API offers over HTTP.

use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::sync::LazyLock;

/// The gRPC services that are offered over HTTP. The services for the agents and the operator are
/// left out, because those programs use gRPC directly.
const SERVICES: [&str; 7] = [
    "Admin",
    "Usage",
    "Claims",
    "Policies",
    "Checks",
    "NetworkPolicies",
    "Flows",
];
const NODES_METHODS: [&str; 5] = [
    "berth.v1.Flows.Watch",
    "berth.v1.Flows.Answer",
    "berth.v1.Flows.Export",
    "berth.v1.NetworkPolicies.Watch",
    "berth.v1.NetworkPolicies.Report",
];
const OTHER_READS: &str = "Capacity CloudStatus ClusterStatus CompareCloud ExplainPod HashAt LedgerDigest MatchPod PlanRepair \
    Trace ValidatePlan VerifyHistory WatchHistory WhoHas";

// Decoding cannot fail, because the descriptors are generated and compiled into the binary.
pub(crate) static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(berth_proto::DESCRIPTORS).expect("valid"));

pub fn methods() -> impl Iterator<Item = MethodDescriptor> {
    let services = POOL
        .services()
        .filter(|service| SERVICES.contains(&service.name()));
    let methods = services.flat_map(|service| service.methods().collect::<Vec<_>>());
    methods.filter(|method| !NODES_METHODS.contains(&method.full_name()))
}

/// Returns the gRPC path of `method`, such as "/berth.v1.Admin/WhoHas".
pub fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Returns true if `method` is read-only, so that it may be called with GET.
pub fn is_read_only(method: &MethodDescriptor) -> bool {
    let name = method.name();
    name.starts_with("Get")
        || name.starts_with("List")
        || OTHER_READS.split(' ').any(|read| read == name)
}
