//! The table that defines which roles may call each gRPC method. A method that is not in the table
//! is refused for every caller.
//!
//! The handlers restrict nodes further: a node may only act for itself (see
//! [`Caller::may_act_for`]).

use super::principal::Caller;
use berth_domain::id::NodeName;
use std::fmt;
use std::time::Duration;

/// The kind of a caller, as determined from its client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// A caller that may make changes on a listener that does not use client certificates.
    Local,
    /// A node's agent or CNI plugin.
    Node,
    /// The operator. It reports the Kubernetes state, registers nodes, applies Berth's custom
    /// resources, and promotes and removes raft members.
    Operator,
    /// An administrator, or a tool that acts on behalf of one.
    Admin,
    /// A caller with read-only access.
    Observer,
    /// Another server replica. It has read access on the client listener, because
    /// `kubectl berth check` runs in a server's pod. This reveals nothing new, since the replica
    /// has the same data on its own disk.
    Member,
}

/// The access rule and the timeout of one gRPC method.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The method's full gRPC path, such as "/berth.v1.Allocator/Allocate".
    pub method: &'static str,
    /// The roles that may call the method.
    pub who: &'static [Role],
    /// The time after which the call is aborted if it has no reply. For a streaming reply, this
    /// only covers the start of the stream.
    ///
    /// `None` means no timeout. It is for a stream of requests that may stay open indefinitely, and
    /// only gets a reply when it ends.
    pub deadline: Option<Duration>,
}

use Role::{Admin, Local, Member, Node, Observer, Operator};

const NODES: &[Role] = &[Local, Node];
/// The roles that may allocate addresses. Administrators are included so that `berthctl import` can
/// take over the addresses that another plugin assigned on a node.
const ALLOCATORS: &[Role] = &[Local, Node, Admin];
/// The roles that may release addresses. The handler only accepts an administrator's DEL for the
/// simulated pods of a load test.
const RELEASERS: &[Role] = &[Local, Node, Admin];
const FACTS: &[Role] = &[Local, Operator, Admin];
const OPERATORS: &[Role] = &[Local, Operator, Admin];
const ADMINS: &[Role] = &[Local, Admin];
const READERS: &[Role] = &[Local, Operator, Admin, Observer, Member];
const MEMBERS: &[Role] = &[Member];
const ANYBODY: &[Role] = &[Local, Node, Operator, Admin, Observer, Member];

/// The timeout for an ADD, which may wait for an address as long as its caller does. It is one
/// second more than the largest `deadline_ms` of 120 s.
const ALLOCATE: Option<Duration> = Some(Duration::from_secs(121));
/// The timeout for ordinary calls, which need only a single commit or read.
const USUAL: Option<Duration> = Some(Duration::from_secs(10));
/// The timeout for flow queries, which may have to wait twice for the slowest agent.
const ASKS_AGENTS: Option<Duration> = Some(Duration::from_secs(30));
/// The timeout for a request for an address map. A map of a past time stops searching the history
/// after 6 s. It can take longer, because it cannot interrupt a step of the search, which covers
/// 65,536 addresses.
const MAP: Option<Duration> = Some(Duration::from_secs(30));
/// No timeout. A stream from one replica to another stays open for as long as both are running.
const NO_TIMEOUT: Option<Duration> = None;

const fn row(method: &'static str, who: &'static [Role], deadline: Option<Duration>) -> Row {
    Row {
        method,
        who,
        deadline,
    }
}

pub(crate) const TABLE: &[Row] = &[
    row("/berth.v1.Allocator/Allocate", ALLOCATORS, ALLOCATE),
    row("/berth.v1.Allocator/AllocateAll", NODES, ALLOCATE),
    row("/berth.v1.Allocator/Release", RELEASERS, USUAL),
    row("/berth.v1.Allocator/Check", NODES, USUAL),
    row("/berth.v1.Allocator/Collect", NODES, USUAL),
    row("/berth.v1.Allocator/Status", NODES, USUAL),
    row("/berth.v1.Sessions/Open", NODES, USUAL),
    row("/berth.v1.Sessions/Renew", NODES, USUAL),
    row("/berth.v1.Sessions/ReportBind", NODES, USUAL),
    row("/berth.v1.Sessions/SyncEgress", NODES, USUAL),
    row("/berth.v1.Network/Watch", NODES, USUAL),
    row("/berth.v1.NetworkPolicies/Watch", NODES, USUAL),
    row("/berth.v1.NetworkPolicies/Report", NODES, USUAL),
    row("/berth.v1.NetworkPolicies/Trace", READERS, USUAL),
    row("/berth.v1.NetworkPolicies/ListDenials", READERS, USUAL),
    row("/berth.v1.Flows/ListFlows", READERS, ASKS_AGENTS),
    row("/berth.v1.Flows/ListCallers", READERS, ASKS_AGENTS),
    row("/berth.v1.Flows/Watch", NODES, USUAL),
    row("/berth.v1.Flows/Answer", NODES, USUAL),
    row("/berth.v1.Flows/Export", NODES, ASKS_AGENTS),
    row("/berth.v1.Services/Watch", NODES, USUAL),
    row("/berth.v1.Facts/Report", FACTS, USUAL),
    row("/berth.v1.Admin/CreateVSwitch", OPERATORS, USUAL),
    row("/berth.v1.Admin/SetVSwitch", OPERATORS, USUAL),
    row("/berth.v1.Admin/DeleteVSwitch", OPERATORS, USUAL),
    row("/berth.v1.Admin/GetVSwitch", READERS, USUAL),
    row("/berth.v1.Admin/ListVSwitches", READERS, USUAL),
    row("/berth.v1.Admin/SetBgpPeer", OPERATORS, USUAL),
    row("/berth.v1.Admin/DeleteBgpPeer", OPERATORS, USUAL),
    row("/berth.v1.Admin/ListBgpPeers", READERS, USUAL),
    row("/berth.v1.Admin/RegisterNode", OPERATORS, USUAL),
    row("/berth.v1.Admin/RemoveNode", OPERATORS, USUAL),
    row("/berth.v1.Admin/GetNode", READERS, USUAL),
    row("/berth.v1.Admin/ListNodes", READERS, USUAL),
    row("/berth.v1.Admin/SetNodePool", OPERATORS, USUAL),
    row("/berth.v1.Admin/DeleteNodePool", OPERATORS, USUAL),
    row("/berth.v1.Admin/GetNodePool", READERS, USUAL),
    row("/berth.v1.Admin/ListNodePools", READERS, USUAL),
    row("/berth.v1.Admin/ListEnis", READERS, USUAL),
    row("/berth.v1.Admin/AdoptEni", ADMINS, USUAL),
    row("/berth.v1.Admin/DeleteEni", ADMINS, USUAL),
    row("/berth.v1.Admin/ListJobs", READERS, USUAL),
    row("/berth.v1.Admin/CloudStatus", READERS, USUAL),
    row("/berth.v1.Admin/ReleaseCloud", ADMINS, USUAL),
    row("/berth.v1.Admin/CompareCloud", READERS, USUAL),
    row("/berth.v1.Admin/CreateClaim", OPERATORS, USUAL),
    row("/berth.v1.Admin/DeleteClaim", OPERATORS, USUAL),
    row("/berth.v1.Admin/GetClaim", READERS, USUAL),
    row("/berth.v1.Admin/ListClaims", READERS, USUAL),
    row("/berth.v1.Admin/ReleaseClaim", ADMINS, USUAL),
    row("/berth.v1.Admin/ListSessions", READERS, USUAL),
    row("/berth.v1.Admin/ListAllocations", READERS, USUAL),
    row("/berth.v1.Admin/ReleaseAllocations", ADMINS, USUAL),
    row("/berth.v1.Admin/ExplainPod", READERS, USUAL),
    row("/berth.v1.Admin/ListHistory", READERS, USUAL),
    row("/berth.v1.Admin/WhoHas", READERS, USUAL),
    row("/berth.v1.Admin/WatchHistory", READERS, USUAL),
    row("/berth.v1.Admin/ClusterStatus", READERS, USUAL),
    row("/berth.v1.Admin/TransferLeadership", ADMINS, USUAL),
    row("/berth.v1.Admin/ListMembers", READERS, USUAL),
    row("/berth.v1.Admin/PromoteMember", OPERATORS, USUAL),
    row("/berth.v1.Admin/RemoveMember", OPERATORS, USUAL),
    row("/berth.v1.Admin/SetClusterVersion", ADMINS, USUAL),
    row("/berth.v1.Admin/LedgerDigest", READERS, USUAL),
    row("/berth.v1.Admin/Capacity", READERS, USUAL),
    row("/berth.v1.Admin/ValidatePlan", READERS, USUAL),
    row("/berth.v1.Policies/SetPodNetworking", OPERATORS, USUAL),
    row("/berth.v1.Policies/DeletePodNetworking", OPERATORS, USUAL),
    row("/berth.v1.Policies/GetPodNetworking", READERS, USUAL),
    row("/berth.v1.Policies/ListPodNetworkings", READERS, USUAL),
    row("/berth.v1.Policies/MatchPod", READERS, USUAL),
    row("/berth.v1.Claims/SetClaimTemplate", OPERATORS, USUAL),
    row("/berth.v1.Claims/DeleteClaimTemplate", OPERATORS, USUAL),
    row("/berth.v1.Claims/GetClaimTemplate", READERS, USUAL),
    row("/berth.v1.Claims/ListClaimTemplates", READERS, USUAL),
    row("/berth.v1.Claims/ExtendClaim", OPERATORS, USUAL),
    row("/berth.v1.Claims/SetEgressClaim", OPERATORS, USUAL),
    row("/berth.v1.Claims/TransferClaim", ADMINS, USUAL),
    // The handler restricts the Kubernetes operator further. The operator is allowed to add an
    // address to a claim, but not to replace an address.
    row("/berth.v1.Claims/MoveClaim", OPERATORS, USUAL),
    row("/berth.v1.Identities/RevokeIdentity", ADMINS, USUAL),
    row("/berth.v1.Identities/RestoreIdentity", ADMINS, USUAL),
    row("/berth.v1.Identities/ListIdentities", READERS, USUAL),
    row("/berth.v1.Checks/HashAt", READERS, USUAL),
    row("/berth.v1.Checks/VerifyHistory", READERS, USUAL),
    row("/berth.v1.Checks/PlanRepair", READERS, USUAL),
    row("/berth.v1.Checks/Repair", ADMINS, USUAL),
    row("/berth.v1.Checks/ListTroubles", READERS, USUAL),
    row("/berth.v1.Checks/ListNodeResources", READERS, USUAL),
    row("/berth.v1.Checks/GetPodPlacement", READERS, USUAL),
    row("/berth.v1.Checks/GetLoadTestStatus", READERS, USUAL),
    row("/berth.v1.Checks/ListFormerHolders", READERS, USUAL),
    row("/berth.v1.Checks/ListEarlyPods", READERS, USUAL),
    row("/berth.v1.Usage/GetAddressMap", READERS, MAP),
    row("/berth.v1.Usage/ListForecasts", READERS, USUAL),
    row("/berth.v1.Usage/ListConsumers", READERS, USUAL),
    row("/berth.v1.Usage/ListMatches", READERS, USUAL),
    row("/berth.v1.Usage/ListHints", READERS, USUAL),
    row("/berth.v1.Usage/ListWarnings", READERS, USUAL),
    row("/berth.v1.Usage/AcknowledgeFinding", ADMINS, USUAL),
    row("/berth.v1.Usage/UnacknowledgeFinding", ADMINS, USUAL),
    row("/berth.v1.Usage/DismissOperator", ADMINS, USUAL),
    row("/berth.v1.Usage/ListHolders", READERS, USUAL),
    row("/berth.v1.Usage/ListHoldings", READERS, USUAL),
    row("/berth.v1.Usage/ListRefusedPods", READERS, USUAL),
    row("/berth.v1.Usage/SetDescription", ADMINS, USUAL),
    row(
        "/berth.v1.Usage/ImportRows",
        ADMINS,
        Some(Duration::from_secs(60)),
    ),
    row("/berth.v1.Usage/Reserve", ADMINS, USUAL),
    row("/berth.v1.Usage/Unreserve", ADMINS, USUAL),
    row("/berth.v1.Usage/SetTags", ADMINS, USUAL),
    row("/berth.v1.Usage/SetNetworkRanges", ADMINS, USUAL),
    row("/berth.v1.Usage/SetNamespaces", OPERATORS, USUAL),
    row("/berth.v1.Usage/SetQuota", OPERATORS, USUAL),
    row("/berth.v1.Usage/DeleteQuota", OPERATORS, USUAL),
    row("/berth.v1.Usage/GetQuota", READERS, USUAL),
    row("/berth.v1.Usage/ListQuotas", READERS, USUAL),
    row("/berth.v1.Usage/AdoptAllocation", ADMINS, USUAL),
    row(
        "/berth.v1.Usage/ImportEnis",
        ADMINS,
        Some(Duration::from_secs(60)),
    ),
    row("/berth.v1.Usage/ReportTerway", NODES, USUAL),
    row("/berth.v1.Disks/GetDisk", READERS, USUAL),
    row("/berth.v1.Recovery/SaveSnapshot", ADMINS, USUAL),
    row("/berth.v1.Recovery/CopyLedger", OPERATORS, USUAL),
    row(
        "/berth.v1.Recovery/MergeCopy",
        OPERATORS,
        Some(Duration::from_secs(120)),
    ),
    row("/berth.v1.Recovery/GetRecovery", READERS, USUAL),
    row("/berth.v1.Recovery/NodeReport", NODES, USUAL),
    row("/berth.v1.Recovery/ConfirmNode", OPERATORS, USUAL),
    row("/berth.v1.Recovery/Reinstate", ADMINS, USUAL),
    row("/berth.v1.Recovery/TakeOver", OPERATORS, USUAL),
    row("/berth.peer.v1.Peer/Exchange", MEMBERS, NO_TIMEOUT),
    row("/berth.peer.v1.Peer/FetchSnapshot", MEMBERS, USUAL),
    row("/berth.peer.v1.Peer/FetchHistory", MEMBERS, USUAL),
    row("/berth.peer.v1.Peer/Join", MEMBERS, ALLOCATE),
    row("/grpc.health.v1.Health/Check", ANYBODY, USUAL),
    row("/grpc.health.v1.Health/List", ANYBODY, USUAL),
    row("/grpc.health.v1.Health/Watch", ANYBODY, USUAL),
    row(
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        READERS,
        USUAL,
    ),
    row(
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        READERS,
        USUAL,
    ),
];

/// Returns the access rule for a gRPC method, or `None` if the method is unknown.
pub(crate) fn find(method: &str) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.method == method)
}

// === impl Row ===

impl Row {
    /// Returns true if this role may call the method. The handler may restrict it further.
    pub fn allows(&self, role: Role) -> bool {
        self.who.contains(&role)
    }
}

// === impl Caller ===

impl Caller {
    /// Returns true if the caller may act for this node. A node may only act for itself. Callers
    /// with any other role may act for every node.
    pub(crate) fn may_act_for(&self, node: &str) -> bool {
        self.role != Role::Node
            || NodeName::parse_lenient(&self.name)
                .is_ok_and(|own_name| own_name.matches_lenient(node))
    }
}

// === impl Role ===

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Local => "local",
            Node => "node",
            Operator => "operator",
            Admin => "admin",
            Observer => "observer",
            Member => "member",
        })
    }
}

#[cfg(test)]
mod tests;
