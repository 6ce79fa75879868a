//! The results of commands. A refusal is an ordinary value, and is the same on every replica. A
//! refused command changes nothing, not even the ledger's revision.

use crate::id::*;
use crate::row::Allocation;
use crate::stored::stored;
use crate::version::ClusterVersion;
use std::net::IpAddr;
use std::sync::Arc;

/// The result of a command, with the ledger revision that it applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The revision that the command created, or the current revision if it changed nothing.
    pub revision: Revision,
    /// The command's outcome, or the reason why it was refused.
    pub result: Result<Outcome, Refusal>,
}

stored! {
    /// The result of a successful command.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Outcome {
        /// The pod interface has this allocation.
        Bound {
            allocation: Arc<Allocation> = 1,
            /// False if the allocation already existed, because this was a repeated request.
            created: bool = 2,
        } = 1 hashed 0,
        /// The allocations of several interfaces, in the order of the request. Each comes with a
        /// flag that is true if it was newly created, and false if it already existed.
        AllBound(bound: Vec<(Arc<Allocation>, bool)> = 1) = 50 hashed 13,
        /// The release was processed.
        Released {
            /// False if nothing was released, for example because the interface had no allocation.
            released: bool,
        } = 2 hashed 1,
        /// The vSwitch with this ID was created or updated.
        VSwitch(id: VSwitchId) = 3 hashed 2,
        /// The node with this ID was registered or updated.
        Node(id: NodeId) = 4 hashed 3,
        /// A claim was created or moved, and has these addresses.
        Claim {
            /// The claim's ID.
            id: ClaimId = 1,
            /// The claim's addresses, with IPv4 first.
            addresses: Vec<IpAddr> = 2,
        } = 5 hashed 4,
        /// The number of rows that a command such as `Expire`, `Stock` or `Reclaim` changed.
        Rows(count: u32) = 6 hashed 5,
        /// A cloud job with this ID was started.
        Job(id: JobId) = 9 hashed 8,
        /// The node's agent now has this session.
        Session(epoch: SessionEpoch) = 14 hashed 12,
        /// The command succeeded, and has no further result.
        Done = (empty 7) hashed 6,
        /// A report of a node's running pods after a recovery was processed.
        Confirmed {
            /// The number of reported sandboxes that were missing from the ledger, and have now
            /// been accepted.
            adopted: u32 = 1,
            /// The number of reported sandboxes that conflict with the ledger.
            strays: u32 = 2,
            /// The number of nodes that have not reported yet. 0 means that the recovery is closed.
            waiting: u32 = 3,
        } = 8 hashed 7,
    }
}

/// The reason why the ledger refused a command. The `Display` text is a message for users that
/// names the problem and, where possible, what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A field is malformed or exceeds its limit.
    #[error("{field}: {reason}")]
    Invalid {
        /// The field's name, as the caller knows it.
        field: &'static str,
        reason: String,
    },
    /// The requested object does not exist.
    #[error("{what} {name} does not exist")]
    NotFound { what: &'static str, name: String },
    /// The object to create already exists.
    #[error("{what} {name} already exists")]
    AlreadyExists { what: &'static str, name: String },
    /// The address was chosen from a stale view of the ledger, and is no longer available. The
    /// caller should choose again.
    #[error("address {address} was just taken by another request; try again")]
    Taken { address: IpAddr },
    /// A specifically requested address is in use or withheld.
    #[error("address {address} is held by {holder} (state: {state})")]
    AddressInUse {
        address: IpAddr,
        state: &'static str,
        /// A description of what is using the address.
        holder: String,
    },
    /// An address is outside the vSwitch, or is excluded.
    #[error("vSwitch {vswitch} cannot assign address {address}: {reason}")]
    OutOfRange {
        address: IpAddr,
        vswitch: VSwitchName,
        reason: String,
    },
    /// The pod interface already has an allocation that was requested with other parameters.
    #[error(
        "pod interface {key} already has an address that was requested with other parameters; delete it first (CNI DEL, or re-create the \
         pod)"
    )]
    ParametersChanged {
        /// The pod interface that already has an allocation.
        key: Arc<AttachmentKey>,
    },
    /// The ADD was invoked before a DEL of the same interface, or belongs to a sandbox that a newer
    /// one has replaced.
    #[error(
        "the CNI ADD for pod interface {key} arrived too late: a DEL has already deleted the interface; no action is needed"
    )]
    Tombstone {
        /// The pod interface that was deleted.
        key: Arc<AttachmentKey>,
    },
    /// One of a pod's interfaces could not get addresses, so none of them did.
    #[error("interface {} of network {}: {why}; none of the pod's interfaces got an address", key.interface, key.network)]
    NotAll {
        /// The interface that was refused.
        key: Arc<AttachmentKey>,
        why: Box<Refusal>,
    },
    /// Another pod has the claim's address, or its interface may still exist. The caller should try
    /// again later.
    #[error(
        "claim {claim} is held by {holder}; another pod gets its address only after proof that the old one is gone (see `berthctl claim \
         show {claim}`)"
    )]
    HeldByLiveHolder {
        claim: ClaimName,
        /// A description of the pod that has the address.
        holder: String,
        /// The ledger time at which the address becomes available, if that is known.
        settled_at_ms: Option<u64>,
    },
    /// The generation in the request differs from that of the current allocation.
    #[error(
        "allocation {key} has changed: the request is for generation {named}, but the current one is {bound}; nothing was released, \
         because the pod interface has been set up again since then"
    )]
    StaleGeneration {
        /// The pod interface whose allocation has changed.
        key: Arc<AttachmentKey>,
        /// The generation in the request.
        named: Generation,
        /// The generation of the current allocation.
        bound: Generation,
    },
    /// The node's ENIs have no room for more addresses.
    #[error(
        "node {node} has {used} of {capacity} addresses in use, and no room for more; new pods must wait until one ends, or run on another node"
    )]
    NodeFull {
        node: NodeName,
        /// The number of addresses of this IP family on the node.
        used: u32,
        /// The number of addresses that fit on the node.
        capacity: u32,
    },
    /// The change would exceed a namespace's quota.
    #[error(
        "the quota of namespace {namespace} allows {limit} {what}, and it has {used}; delete pods or claims, or raise the limit in its \
         IPQuota object (without one: `berthctl quota set {namespace} --{} COUNT`)",
        what.replace(' ', "-")
    )]
    QuotaExceeded {
        /// The namespace that has the quota.
        namespace: Namespace,
        /// The limit that would be exceeded: "addresses" or "static addresses".
        what: &'static str,
        used: u32,
        /// The value of that limit.
        limit: u32,
    },
    /// The vSwitch is restricted to other namespaces.
    #[error(
        "namespace \"{namespace}\" is not allowed to use vSwitch {vswitch}; use another vSwitch, or add the namespace to spec.namespaces \
         of the VSwitch object (if there is no such object, run `berthctl vswitch set {vswitch}` with one --namespace flag for each \
         allowed namespace)"
    )]
    NamespaceNotAllowed {
        /// The restricted vSwitch.
        vswitch: VSwitchName,
        /// The namespace that may not use the vSwitch.
        namespace: Namespace,
    },
    /// A requested CIDR overlaps that of another vSwitch.
    #[error("{cidr} overlaps {other} of vSwitch {vswitch}")]
    Overlap {
        /// The requested CIDR.
        cidr: String,
        other: String,
        vswitch: VSwitchName,
    },
    /// The command needs a higher cluster version, because some server may not be able to apply it
    /// yet.
    #[error(
        "{command} needs cluster version {needed}, but the cluster is at {current}; the version rises automatically once every server runs \
         a release that supports {needed} (see `berthctl version show`)"
    )]
    VersionTooLow {
        /// The command's name.
        command: &'static str,
        needed: ClusterVersion,
        current: ClusterVersion,
    },
    /// The cluster version cannot be lowered.
    #[error(
        "cannot lower the cluster version from {current} to {to}: the log may contain entries that version {to} does not support; \
         keep running a release that supports version {current}"
    )]
    VersionLowered {
        current: ClusterVersion,
        to: ClusterVersion,
    },
    /// A repair was requested for an inconsistency that does not exist, or no longer does.
    #[error("{what} {name} needs no repair: {reason}")]
    NotBroken {
        what: &'static str,
        name: String,
        reason: String,
    },
    /// A recovery is open, so no addresses are assigned until every node has reported its pods. The
    /// caller should try again later.
    #[error(
        "the cluster was restored or has lost data, and assigns no addresses until every node has reported its pods; {waiting} {} not reported yet (first: \
         {first}); see `berthctl recover status`",
        if *waiting == 1 { "node has" } else { "nodes have" }
    )]
    Recovering {
        /// The number of nodes that have not reported yet.
        waiting: u32,
        /// The name or description of one such node.
        first: String,
    },
    /// The report is for an earlier step or attempt of the cloud job, so it is a duplicate or has
    /// arrived late.
    #[error(
        "ignored an outdated result for cloud job {job}, which has already moved on to step {step}, attempt {attempt}; no action is needed"
    )]
    JobMovedOn {
        job: JobId,
        step: &'static str,
        /// The job's current attempt at that step.
        attempt: u32,
    },
    /// The node has no free slot for another ENI.
    #[error(
        "node {node} has {used} of {capacity} ENIs for pods, and no room for another; new pods must wait until one ends, or run on another node"
    )]
    NoEniSlot {
        node: NodeName,
        /// The number of ENIs on the node, including those that are being added or removed.
        used: u32,
        /// The number of ENIs that the node can have for pods.
        capacity: u32,
    },
    /// The ENI has no room for more addresses of an IP family.
    #[error("ENI {eni} has {used} of {capacity} addresses, and no room for more")]
    EniFull {
        eni: EniNumber,
        /// The number of addresses on the ENI, including those that are being added or removed.
        used: u32,
        /// The number of addresses that fit on the ENI.
        capacity: u32,
    },
    /// The request comes from an outdated boot or session of the node.
    #[error("node {node} {reason}; its agent must open a new session, which it does by itself")]
    SessionOver {
        node: NodeName,
        /// The details, such as "now has session 12, but the request is for session 7".
        reason: String,
    },
    /// The object cannot be changed or deleted, because it is still in use.
    #[error("{what} {name} is in use: {by}")]
    InUse {
        what: &'static str,
        name: String,
        /// A description of what is using the object, and what to do about it.
        by: String,
    },
}
