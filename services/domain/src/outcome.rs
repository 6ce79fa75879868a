//! What the ledger answers. A refusal is a value, the same on every replica; it changes nothing and takes no revision.

use crate::id::*;
use crate::row::Allocation;
use crate::stored::stored;
use crate::version::ClusterVersion;
use std::net::IpAddr;
use std::sync::Arc;

/// A command's answer, with the revision at which it became true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The command's own revision if it changed something, else the current one.
    pub revision: Revision,
    /// What it answers.
    pub result: Result<Outcome, Refusal>,
}

stored! {
    /// What a command did.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Outcome {
        /// The attachment holds these addresses. `created` is false if a repeat found them.
        Bound {
            allocation: Arc<Allocation> = 1,
            /// False = an earlier call made it.
            created: bool = 2,
        } = 1 hashed 0,
        /// Each of these attachments holds its addresses, in the order of the binds; false = an earlier call made it.
        AllBound(bound: Vec<(Arc<Allocation>, bool)> = 1) = 50 hashed 13,
        /// The attachment holds nothing any more. `released` is false if it held nothing before.
        Released {
            /// False = it held nothing.
            released: bool,
        } = 2 hashed 1,
        /// A vSwitch was made.
        VSwitch(id: VSwitchId) = 3 hashed 2,
        /// A node was registered.
        Node(id: NodeId) = 4 hashed 3,
        /// A claim was made, with these addresses.
        Claim {
            /// The id of the new claim.
            id: ClaimId = 1,
            /// IPv4 first.
            addresses: Vec<IpAddr> = 2,
        } = 5 hashed 4,
        /// So many rows changed by `Expire`, `Stock` or `Reclaim`; 0 = nothing was due.
        Rows(count: u32) = 6 hashed 5,
        /// A job was begun.
        Job(id: JobId) = 9 hashed 8,
        /// The node's agent has this session.
        Session(epoch: SessionEpoch) = 14 hashed 12,
        /// It was done; there is nothing to say.
        Done = (empty 7) hashed 6,
        /// A node's word was taken.
        Confirmed {
            /// Sandboxes that the ledger did not know, and has taken over.
            adopted: u32 = 1,
            /// Sandboxes with addresses that are not their own.
            strays: u32 = 2,
            /// How many nodes still owe their word; 0 = the recovery is closed.
            waiting: u32 = 3,
        } = 8 hashed 7,
    }
}

/// Why not: a closed set. `Display` is one sentence for people that names the limit and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A field is malformed or beyond its limit.
    #[error("{field}: {reason}")]
    Invalid {
        /// Which field, as the caller knows it.
        field: &'static str,
        reason: String,
    },
    /// What was named is not there.
    #[error("{what} {name} does not exist")]
    NotFound { what: &'static str, name: String },
    /// What was to be made is there.
    #[error("{what} {name} already exists")]
    AlreadyExists { what: &'static str, name: String },
    /// A chosen address is not what the chooser thought: choose again.
    #[error("address {address} was just taken by another request; try again")]
    Taken { address: IpAddr },
    /// A specific address is in use or kept for somebody.
    #[error("address {address} is held by {holder} (state: {state})")]
    AddressInUse {
        address: IpAddr,
        state: &'static str,
        /// Who has it, in words.
        holder: String,
    },
    /// An address lies outside the vSwitch, or is excluded.
    #[error("vSwitch {vswitch} cannot assign address {address}: {reason}")]
    OutOfRange {
        address: IpAddr,
        vswitch: VSwitchName,
        reason: String,
    },
    /// The same key with other parameters.
    #[error(
        "pod interface {key} already has an address that was requested with other parameters; delete it first (CNI DEL, or re-create the \
         pod)"
    )]
    ParametersChanged {
        /// The attachment that exists already.
        key: Arc<AttachmentKey>,
    },
    /// The ADD was invoked before a DEL of the same attachment.
    #[error(
        "the CNI ADD for pod interface {key} arrived too late: a DEL has already deleted the interface; no action is needed"
    )]
    Tombstone {
        /// The attachment that was deleted.
        key: Arc<AttachmentKey>,
    },
    /// One interface of a pod cannot be bound, so none of them was.
    #[error("interface {} of network {}: {why}; none of the pod's interfaces got an address", key.interface, key.network)]
    NotAll {
        /// Whose bind was refused.
        key: Arc<AttachmentKey>,
        why: Box<Refusal>,
    },
    /// The claim's address has a holder, or its hand-over is not settled: try again at the time named.
    #[error(
        "claim {claim} is held by {holder}; another pod gets its address only after proof that the old one is gone (see `berthctl claim \
         show {claim}`)"
    )]
    HeldByLiveHolder {
        claim: ClaimName,
        /// Who has it, in words.
        holder: String,
        /// Ledger time from which on it may be had; none = not known.
        settled_at_ms: Option<u64>,
    },
    /// The generation named is not the one that is bound.
    #[error(
        "allocation {key} has changed: the request is for generation {named}, but the current one is {bound}; nothing was released, \
         because the pod interface has been set up again since then"
    )]
    StaleGeneration {
        /// The attachment that is bound with another generation.
        key: Arc<AttachmentKey>,
        /// The one in the request.
        named: Generation,
        /// The one that lives.
        bound: Generation,
    },
    /// The node has no slot left.
    #[error(
        "node {node} has {used} of {capacity} addresses in use, and no room for more; new pods must wait until one ends, or run on another node"
    )]
    NodeFull {
        node: NodeName,
        /// Addresses of one family that stand there.
        used: u32,
        /// What fits.
        capacity: u32,
    },
    /// A namespace would have more than its quota.
    #[error(
        "the quota of namespace {namespace} allows {limit} {what}, and it has {used}; delete pods or claims, or raise the limit in its \
         IPQuota object (without one: `berthctl quota set {namespace} --{} COUNT`)",
        what.replace(' ', "-")
    )]
    QuotaExceeded {
        /// The namespace that has the quota.
        namespace: Namespace,
        /// "addresses" or "static addresses".
        what: &'static str,
        used: u32,
        /// What it may have.
        limit: u32,
    },
    /// A vSwitch is limited to other namespaces.
    #[error(
        "namespace \"{namespace}\" is not allowed to use vSwitch {vswitch}; use another vSwitch, or add the namespace to spec.namespaces \
         of the VSwitch object (if there is no such object, run `berthctl vswitch set {vswitch}` with one --namespace flag for each \
         allowed namespace)"
    )]
    NamespaceNotAllowed {
        /// The vSwitch that is limited.
        vswitch: VSwitchName,
        /// The namespace that is not on its list.
        namespace: Namespace,
    },
    /// Two CIDRs overlap.
    #[error("{cidr} overlaps {other} of vSwitch {vswitch}")]
    Overlap {
        /// What was to be made.
        cidr: String,
        other: String,
        vswitch: VSwitchName,
    },
    /// The cluster is at an older version than the command needs: some member may not be able to apply it.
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
    /// The cluster version does not go back.
    #[error(
        "cannot lower the cluster version from {current} to {to}: the log may contain entries that version {to} does not support; \
         keep running a release that supports version {current}"
    )]
    VersionLowered {
        current: ClusterVersion,
        to: ClusterVersion,
    },
    /// What a repair would mend is not broken, or not any more.
    #[error("{what} {name} needs no repair: {reason}")]
    NotBroken {
        what: &'static str,
        name: String,
        reason: String,
    },
    /// A recovery is open: nothing is given out before every node has said what lives on it. Try again later.
    #[error(
        "the cluster was restored or has lost data, and assigns no addresses until every node has reported its pods; {waiting} {} not reported yet (first: \
         {first}); see `berthctl recover status`",
        if *waiting == 1 { "node has" } else { "nodes have" }
    )]
    Recovering {
        /// How many still owe their word.
        waiting: u32,
        /// One of them, in words.
        first: String,
    },
    /// A job is at another step than the one reported on: somebody was faster, or the report is late.
    #[error(
        "ignored an outdated result for cloud job {job}, which has already moved on to step {step}, attempt {attempt}; no action is needed"
    )]
    JobMovedOn {
        job: JobId,
        step: &'static str,
        /// How often the step was begun anew.
        attempt: u32,
    },
    /// The node has as many ENIs as it can.
    #[error(
        "node {node} has {used} of {capacity} ENIs for pods, and no room for another; new pods must wait until one ends, or run on another node"
    )]
    NoEniSlot {
        node: NodeName,
        /// ENIs that are there, or on their way in or out.
        used: u32,
        /// What fits.
        capacity: u32,
    },
    /// The ENI has as many addresses of a family as it can.
    #[error("ENI {eni} has {used} of {capacity} addresses, and no room for more")]
    EniFull {
        eni: EniNumber,
        /// Addresses that are on it, or on their way.
        used: u32,
        /// What fits.
        capacity: u32,
    },
    /// Who speaks for a node does so for an older boot or session of it: its word does not count any more.
    #[error("node {node} {reason}; its agent must open a new session, which it does by itself")]
    SessionOver {
        node: NodeName,
        /// "now has session 12, but the request is for session 7".
        reason: String,
    },
    /// Something still uses it.
    #[error("{what} {name} is in use: {by}")]
    InUse {
        what: &'static str,
        name: String,
        /// What uses it, in words.
        by: String,
    },
}
