//! All reasons for which a request to the server can fail. The `status` module converts them to
//! gRPC statuses.

use berth_conventions::reason::Reason;
use berth_domain::command::CreateClaim;
use berth_domain::id::{
    AttachmentKey, ClaimName, ClusterName, NodeName, NodePoolName, VSwitchName,
};
use berth_domain::outcome::Refusal;
use std::net::IpAddr;
use std::sync::Arc;

/// Returns advice on how to enlarge a vSwitch.
///
/// A vSwitch can be defined in Helm values, by a VSwitch object, or with `berthctl`. It must be
/// changed in the right place: Helm values override the object, and the operator reverts `berthctl`
/// changes that contradict the object. The server cannot tell which applies, so the advice lists
/// all three.
pub fn advice_to_widen(vswitch: &VSwitchName) -> String {
    format!(
        "widen its cidr (in the Helm value `subnets` or `defaultSubnet` if it is set there, else with `kubectl edit vswitch {vswitch}`, \
         or without such an object with `berthctl vswitch set {vswitch} --cidr CIDR`)"
    )
}

/// Returns advice on how to get more addresses when a vSwitch is full. If the vSwitch is used by a
/// node pool, the advice is to add another vSwitch, because the cloud cannot enlarge one.
fn advice_for_full_vswitch(vswitch: &VSwitchName, pool: Option<&NodePoolName>) -> String {
    match pool {
        Some(pool) => format!(
            "or add a vSwitch to pool {pool} (with `kubectl edit nodepool.berth.io {pool}`, or without such an object with `berthctl pool \
             set {pool} --vswitch NAME`, repeating the flag for all of its vSwitches)"
        ),
        None => format!(
            "or {}. To use another vSwitch instead, set ipam.vswitch in the network's CNI configuration",
            advice_to_widen(vswitch)
        ),
    }
}

/// The reason why a request failed. Its `Display` text is meant for users, and includes what to do
/// next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The ledger refused the command. This is a deterministic result, which is the same on every
    /// replica.
    #[error("{0}")]
    Refused(Refusal),
    /// The vSwitch has no free address, and none will become free before the request's deadline.
    #[error(
        "vSwitch {vswitch} has no address left ({counts}): release some, {}", advice_for_full_vswitch(.vswitch, .pool.as_ref())
    )]
    Exhausted {
        vswitch: VSwitchName,
        /// The number of addresses in each state, per address family, formatted for the message.
        counts: String,
        pool: Option<NodePoolName>,
    },
    /// No address is free within the ranges that the network's configuration allows. The rest of
    /// the vSwitch may still have free addresses.
    #[error(
        "no address is left in {ranges}, the part of vSwitch {vswitch} that the network may use: release some, or change range_start, \
         range_end or exclude in its CNI configuration. The exclusions in `berthctl vswitch show {vswitch}` apply too"
    )]
    RangeFull {
        /// The name of the vSwitch that contains the ranges.
        vswitch: VSwitchName,
        /// The allowed ranges, formatted for the message.
        ranges: String,
    },
    /// All suitable addresses were released recently, and are still in the cooling period that must
    /// pass before they are reused.
    #[error(
        "all unused addresses of vSwitch {vswitch} were released recently, and cannot be reused until their cooling period ends \
         ({counts}): try again in {retry_after_ms} ms"
    )]
    Cooling {
        vswitch: VSwitchName,
        /// The number of addresses in each state, per address family, formatted for the message.
        counts: String,
        /// The time until the next address becomes available, in milliseconds.
        retry_after_ms: u64,
    },
    /// The pod's static address cannot be used yet, because the interface of the previous sandbox
    /// with that address may still exist. The address becomes available on its own after a delay.
    #[error(
        "the static address of claim {claim} is still held by {holder}: try again in {retry_after_ms} ms"
    )]
    HandOverPending {
        claim: ClaimName,
        /// A description of the sandbox that last held the address, for the message.
        holder: String,
        /// The time until the address becomes available, in milliseconds. It is at least 1.
        retry_after_ms: u64,
    },
    /// Another sandbox still holds the pod's static address. The address can only be handed over
    /// once there is proof that the other sandbox is gone.
    #[error("the pod's static address is still held by {holder}; waiting for {awaited}")]
    HandOverAwaited {
        /// A description of the sandbox that holds the address, for the message.
        holder: String,
        /// Text for the message. It says what would prove that the sandbox is gone, and what an
        /// administrator can do.
        awaited: String,
        /// The time in milliseconds until the sandbox automatically counts as gone, assuming that
        /// its node stays unreachable. `None` if that cannot be predicted.
        retry_after_ms: Option<u64>,
    },
    /// All static addresses of the pod's workload are in use. The workload gets them from a claim
    /// template, which has a fixed number of slots.
    #[error(
        "all {slots} slots of claim template {template} are taken by {holders}, so the pod waits for a free one; raise `slots` or set \
         `overflow: Dynamic` in the IPClaimTemplate (without such an object, use `berthctl claim template set`){rollout}"
    )]
    SlotsTaken {
        /// The name of the claim template.
        template: String,
        slots: u32,
        /// A description of the pods that occupy the slots, for the message.
        holders: String,
        /// An extra sentence for the message if running pods of the same workload occupy the slots,
        /// as during a rollout. Empty otherwise.
        rollout: String,
        /// The time in milliseconds until a slot becomes free on its own, or `None` if that cannot
        /// be predicted.
        retry_after_ms: Option<u64>,
    },
    /// The pod's static address can only be attached to its node through a new shared ENI. That ENI
    /// needs a primary address of its own, but the vSwitch has no free address left.
    #[error(
        "vSwitch {vswitch} has no address left, and node {node} needs one for a new ENI that can take the pod's static address; end a pod \
         or delete a claim in that vSwitch, or schedule the pod on a node that has an ENI there (see `berthctl eni list`)"
    )]
    NoPrimaryAddress {
        vswitch: VSwitchName,
        node: NodeName,
    },
    /// The pod needs a claim (a reservation of its static address) that does not exist yet, or
    /// that lacks an IP family of its vSwitch. The leader handles this failure by creating or
    /// completing the claim, and then retrying the ADD.
    #[error("claim {} is still getting its address; try again", .0.name)]
    ClaimNeeded(Box<CreateClaim>),
    /// The pod's claim must move or end before the pod starts. The leader handles this itself, by
    /// proposing this command and then retrying the ADD.
    #[error("the pod's claim is still changing its address; try again")]
    ClaimChangeNeeded(Box<berth_domain::command::Command>),
    /// The request asks for a specific address that may not be assigned.
    #[error("{field}: {address} {reason}")]
    OutOfRange {
        /// The name of the request field that holds the address, as the caller knows it.
        field: &'static str,
        address: IpAddr,
        /// Why the address may not be assigned, including the CIDRs in which it would have to lie.
        reason: String,
    },
    /// The server needs to know the pod's state in Kubernetes in order to decide. The operator
    /// reports that state, but its reports are missing or too old.
    #[error(
        "berth-operator's reports on Kubernetes cluster {cluster} {reason}; check that berth-operator is running and can reach the servers. \
         If it cannot return, `berthctl operator dismiss --cluster {cluster}` lets pods start without its reports"
    )]
    FactsMissing {
        /// The Kubernetes cluster for which the operator's reports are missing.
        cluster: ClusterName,
        /// Completes the sentence "the reports ...", for example "are still loading" or "are 130 s
        /// old".
        reason: String,
    },
    /// The pod must wait for a Kubernetes object that applies to it. That object's settings have
    /// not been stored in the ledger yet.
    #[error("the pod waits, because {why}")]
    ObjectAwaited {
        /// A description of the object, its state, and what to do about it.
        why: String,
    },
    /// This server is not the leader; another one is, or there is no leader at the moment. The
    /// request had no effect.
    #[error("this server is not the leader; {}", leader_sentence(.leader_endpoint.as_deref()))]
    NotLeader {
        /// The leader's endpoint for clients, if it is known.
        leader_endpoint: Option<String>,
    },
    /// The server is overloaded, for example because a queue is full. The request had no effect.
    #[error("the server is busy ({what}): try again in {retry_after_ms} ms")]
    Busy {
        /// The cause, as a clause for the message, for example "its request queue is full".
        what: &'static str,
        /// How long the caller should wait before retrying, in milliseconds.
        retry_after_ms: u64,
    },
    /// The request's timeout is too short for the server to start on it. The request had no effect.
    #[error("the request's timeout is too short; allow at least {needed_ms} ms")]
    DeadlineTooShort {
        /// The shortest timeout that the server would accept, in milliseconds.
        needed_ms: u64,
    },
    /// It is unknown whether the request took effect, because the leadership was lost or the
    /// deadline passed while it was in progress. Retrying is safe, because requests are idempotent.
    #[error(
        "the request may or may not have been applied ({reason}); it is safe to repeat the same request"
    )]
    Unknown {
        /// Why the outcome is unknown, for the message.
        reason: &'static str,
    },
    /// The node is not registered, and cannot register itself.
    #[error("node {node} is not registered: {why}")]
    Unregistered {
        /// The node name that the caller sent.
        node: NodeName,
        /// Why the node cannot register itself, and what to do about it.
        why: String,
    },
    /// An object that the pod needs does not exist. Callers get the same status code as for
    /// `Refusal::NotFound`.
    #[error("{what} {name} does not exist; {advice}")]
    Missing {
        what: &'static str,
        name: String,
        /// Advice on how to create the missing object.
        advice: String,
    },
    /// The caller uses a node name that belongs, or may belong, to a different machine. The node's
    /// pods run on that other machine.
    #[error("{why}")]
    AnotherMachine {
        /// The evidence that the machine is different, and what to do about it.
        why: String,
    },
    /// The caller is not authorized to do this.
    #[error("{principal} may not {what}")]
    Denied {
        principal: String,
        /// The action that was denied, as a verb phrase for the message.
        what: String,
    },
    /// The leader's disk is nearly full. ADDs and administrative changes are refused, while DELs
    /// and reads are still served.
    #[error(
        "the leader's disk is nearly full ({free_bytes} bytes free); free some space, or enlarge the disk"
    )]
    DiskLow {
        /// The free space that is left on the leader's disk.
        free_bytes: u64,
    },
    /// The requested change to the cluster's members is invalid, or not possible at the moment.
    /// Nothing was changed.
    #[error("cannot change the cluster's members: {reason}")]
    Membership {
        /// Why the change was refused, and what to do about it.
        reason: String,
    },
    /// Addresses were requested for several interfaces of a pod at once, and one interface could
    /// not get an address. As a result, none of them got one.
    #[error("interface {} of network {}: {why}; none of the pod's interfaces got an address", key.interface, key.network)]
    Interface {
        key: Arc<AttachmentKey>,
        why: Box<Failure>,
    },
    /// The server cannot serve the request at the moment.
    #[error("temporarily unavailable: {reason}")]
    Unavailable {
        /// Why the server is unavailable, and what to do about it.
        reason: String,
    },
}

fn leader_sentence(endpoint: Option<&str>) -> String {
    match endpoint {
        Some(endpoint) => format!("the leader is {endpoint}"),
        None => {
            "no leader is known yet: try again, and check `berthctl raft status` if this persists"
                .into()
        }
    }
}

// === impl Failure ===

impl Failure {
    /// Returns true if the request definitely had no effect. That is the case for every failure
    /// except `Unknown`.
    pub fn is_certain(&self) -> bool {
        !matches!(self, Self::Unknown { .. })
    }

    /// Wraps the failure so that its message names the pod interface `key` that it is about.
    /// Failures that concern the whole server are returned unchanged.
    pub fn for_interface(self, key: &Arc<AttachmentKey>) -> Self {
        match self {
            Self::NotLeader { .. } | Self::Busy { .. } | Self::Unknown { .. } => self,
            why => Self::Interface {
                key: Arc::clone(key),
                why: Box::new(why),
            },
        }
    }

    /// Returns the reason to show in a Kubernetes event for this failure. Returns `None` if no
    /// event is needed, because a retry is enough.
    pub fn event_reason(&self) -> Option<Reason> {
        let reason = match self {
            Self::Interface { why, .. } => why.event_reason()?,
            Self::Refused(refusal) => event_reason_for_refusal(refusal)?,
            Self::Exhausted { .. } | Self::RangeFull { .. } | Self::NoPrimaryAddress { .. } => {
                Reason::SubnetFull
            }
            Self::Cooling { .. } => Reason::AddressesCooling,
            Self::HandOverPending { .. } | Self::HandOverAwaited { .. } => Reason::WaitingForProof,
            Self::SlotsTaken { .. } => Reason::SlotsTaken,
            Self::OutOfRange { .. } => Reason::AddressOutOfRange,
            Self::FactsMissing { .. } => Reason::FactsMissing,
            Self::ObjectAwaited { .. } => Reason::WaitingForObject,
            Self::Unregistered { .. } | Self::Missing { what: "node", .. } => Reason::UnknownNode,
            Self::Missing { .. } => Reason::Refused,
            Self::AnotherMachine { .. } => Reason::AnotherMachine,
            Self::Denied { .. } => Reason::Denied,
            Self::DiskLow { .. } => Reason::DiskLow,
            Self::NotLeader { .. }
            | Self::Busy { .. }
            | Self::DeadlineTooShort { .. }
            | Self::Unknown { .. }
            | Self::Membership { .. }
            | Self::ClaimNeeded(_)
            | Self::ClaimChangeNeeded(_)
            | Self::Unavailable { .. } => return None,
        };
        Some(reason)
    }

    /// Returns the chosen address if the request failed because another allocation took that
    /// address first.
    pub fn taken_address(&self) -> Option<IpAddr> {
        match self {
            Self::Refused(Refusal::Taken { address }) => Some(*address),
            Self::Interface { why, .. } => why.taken_address(),
            _ => None,
        }
    }

    /// If the ADD failed because the pod's claim (its static address reservation) does not exist
    /// yet, returns the command that creates it. The command includes any addresses that the pod
    /// requested.
    pub fn needed_claim(&self) -> Option<&CreateClaim> {
        match self {
            Self::ClaimNeeded(claim) => Some(claim),
            Self::Interface { why, .. } => why.needed_claim(),
            _ => None,
        }
    }

    /// Returns the command that must change the pod's claim before the ADD can succeed, if any.
    pub fn needed_claim_change(&self) -> Option<&berth_domain::command::Command> {
        match self {
            Self::ClaimChangeNeeded(command) => Some(command),
            Self::Interface { why, .. } => why.needed_claim_change(),
            _ => None,
        }
    }

    /// Converts the failure into `Unknown`. Use this if a change succeeded but a later step failed,
    /// such as reading back the result. Otherwise the caller would conclude that nothing was
    /// changed.
    ///
    /// A refusal by the ledger is returned unchanged, because it describes the current state.
    pub fn into_unknown_outcome(self) -> Self {
        match self {
            Self::Refused(_) | Self::Unknown { .. } => self,
            _ => Self::Unknown {
                reason: "the change was made, but the server could not read back the result",
            },
        }
    }
}

fn event_reason_for_refusal(refusal: &Refusal) -> Option<Reason> {
    let reason = match refusal {
        Refusal::NotAll { why, .. } => event_reason_for_refusal(why)?,
        Refusal::NotFound { what: "node", .. } => Reason::UnknownNode,
        Refusal::HeldByLiveHolder { .. } => Reason::WaitingForProof,
        Refusal::AddressInUse { .. } => Reason::AddressInUse,
        Refusal::OutOfRange { .. } => Reason::AddressOutOfRange,
        Refusal::NodeFull { .. } | Refusal::NoEniSlot { .. } | Refusal::EniFull { .. } => {
            Reason::NodeFull
        }
        Refusal::QuotaExceeded { .. } => Reason::QuotaExceeded,
        Refusal::NamespaceNotAllowed { .. } => Reason::NamespaceNotAllowed,
        Refusal::Recovering { .. } => Reason::Recovering,
        // These need no event, because the next ADD will not hit the same problem. Either another
        // request took the address first, or this request came from a sandbox or session that has
        // ended.
        Refusal::Taken { .. } | Refusal::Tombstone { .. } | Refusal::SessionOver { .. } => {
            return None;
        }
        _ => Reason::Refused,
    };
    Some(reason)
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: what was done is never said not to have happened because a later step failed; a refusal stays one (the
    /// control).
    #[test]
    fn done_is_not_undone_by_what_follows() {
        let stopping = Failure::Unavailable {
            reason: "this server is shutting down; try another one".into(),
        };
        assert!(stopping.is_certain());
        assert!(!stopping.into_unknown_outcome().is_certain());
        let not_leader = Failure::NotLeader {
            leader_endpoint: None,
        };
        assert!(!not_leader.into_unknown_outcome().is_certain());
        let gone = Failure::Refused(Refusal::NotFound {
            what: "claim",
            name: "a".into(),
        });
        assert!(matches!(gone.into_unknown_outcome(), Failure::Refused(_)));
    }
}
