//! The closed set of reasons why a request fails. Only `grpc` knows their form on the wire.

use berth_conventions::reason::Reason;
use berth_domain::command::CreateClaim;
use berth_domain::id::{
    AttachmentKey, ClaimName, ClusterName, NodeName, NodePoolName, VSwitchName,
};
use berth_domain::outcome::Refusal;
use std::net::IpAddr;
use std::sync::Arc;

/// The operator undoes what berthctl changes against an object, and the chart's values win over the object. The servers know of neither.
pub fn widen(vswitch: &VSwitchName) -> String {
    format!(
        "widen its cidr (in the Helm value `subnets` if it is listed there, else with `kubectl edit vswitch {vswitch}`, or without such \
         an object with `berthctl vswitch set {vswitch} --cidr CIDR`)"
    )
}

/// A cloud's vSwitch cannot grow.
fn more_room(vswitch: &VSwitchName, pool: Option<&NodePoolName>) -> String {
    match pool {
        Some(pool) => format!(
            "or add a vSwitch to pool {pool} (with `kubectl edit nodepool.berth.io {pool}`, or without such an object with `berthctl pool \
             set {pool} --vswitch NAME`, repeating the flag for all of its vSwitches)"
        ),
        None => format!(
            "or {}. To use another vSwitch instead, set ipam.vswitch in the network's CNI configuration",
            widen(vswitch)
        ),
    }
}

/// `Display` gives one sentence that says what to do next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The ledger refused it: a value, the same on every replica.
    #[error("{0}")]
    Refused(Refusal),
    /// No address is left, and none comes back by itself before the deadline.
    #[error(
        "vSwitch {vswitch} has no address left ({counts}): release some, {}", more_room(.vswitch, .pool.as_ref())
    )]
    Exhausted {
        vswitch: VSwitchName,
        /// Every state, counted, per family.
        counts: String,
        pool: Option<NodePoolName>,
    },
    /// The vSwitch may have free addresses, but none that the network's configuration allows.
    #[error(
        "no address is left in {ranges}, the part of vSwitch {vswitch} that the network may use: release some, or change range_start, \
         range_end or exclude in its CNI configuration. The exclusions in `berthctl vswitch show {vswitch}` apply too"
    )]
    RangeFull {
        /// The vSwitch that contains the ranges.
        vswitch: VSwitchName,
        /// The ranges, as the message shows them.
        ranges: String,
    },
    /// All fit addresses are cooling.
    #[error(
        "all unused addresses of vSwitch {vswitch} were released recently, and cannot be reused until their cooling period ends \
         ({counts}): try again in {retry_after_ms} ms"
    )]
    Cooling {
        vswitch: VSwitchName,
        /// Every state, counted, per family.
        counts: String,
        /// When the next one is available.
        retry_after_ms: u64,
    },
    /// The claim's address rests after its last sandbox, whose link may still be there. It comes free by itself.
    #[error(
        "the static address of claim {claim} is still held by {holder}: try again in {retry_after_ms} ms"
    )]
    HandOverPending {
        claim: ClaimName,
        /// Who has it, in words.
        holder: String,
        /// When it may be had, ms from now; 1 at least.
        retry_after_ms: u64,
    },
    /// Another sandbox has the claim's address, and it is not proven that it is gone.
    #[error("the pod's static address is still held by {holder}; waiting for {awaited}")]
    HandOverAwaited {
        /// Who has it, in words.
        holder: String,
        /// Which proofs would do, and what an administrator can do.
        awaited: String,
        /// When one of them comes by itself, ms from now, if the holder's node stays silent; none = nobody knows.
        retry_after_ms: Option<u64>,
    },
    /// Every slot of the claim template for the pod's workload is taken.
    #[error(
        "all {slots} slots of claim template {template} are taken by {holders}, so the pod waits for a free one; raise `slots` or set \
         `overflow: Dynamic` in the IPClaimTemplate (without such an object, use `berthctl claim template set`){rollout}"
    )]
    SlotsTaken {
        /// Its name.
        template: String,
        slots: u32,
        /// Who has them, in words.
        holders: String,
        /// A further sentence, if running pods of the same workload have them.
        rollout: String,
        /// When one comes free by itself, ms from now; none = nobody knows.
        retry_after_ms: Option<u64>,
    },
    /// A static address needs a shared ENI on its pod's node, and that needs a primary address.
    #[error(
        "vSwitch {vswitch} has no address left, and node {node} needs one for a new ENI that can take the pod's static address; end a pod \
         or delete a claim in that vSwitch, or schedule the pod on a node that has an ENI there (see `berthctl eni list`)"
    )]
    NoPrimaryAddress {
        vswitch: VSwitchName,
        node: NodeName,
    },
    /// The ADD's claim must be created first. Admission does that, and repeats the ADD.
    #[error("claim {} is still getting its address; try again", .0.name)]
    ClaimNeeded(Box<CreateClaim>),
    /// An address that was asked for by name is not one that may be given out.
    #[error("{field}: {address} {reason}")]
    OutOfRange {
        /// Which field, as the caller knows it.
        field: &'static str,
        address: IpAddr,
        /// Why not, with the CIDRs in which it would have to lie.
        reason: String,
    },
    /// What Kubernetes says of the pod decides, and it has not been said, or not lately.
    #[error(
        "berth-operator's reports on Kubernetes cluster {cluster} {reason}; check that berth-operator is running and can reach the servers"
    )]
    FactsMissing {
        /// The Kubernetes cluster whose facts are missing.
        cluster: ClusterName,
        /// A plural verb phrase: "are still loading", "are 130 s old".
        reason: String,
    },
    /// A Kubernetes object concerns the pod, and the ledger does not have what it declares.
    #[error("the pod waits, because {why}")]
    ObjectAwaited {
        /// The object, its state, and what to do.
        why: String,
    },
    /// Another replica leads, or none does at the moment. Nothing was started.
    #[error("this server is not the leader; {}", leader_sentence(.leader_endpoint.as_deref()))]
    NotLeader {
        /// Where the leader listens for clients, if it is known.
        leader_endpoint: Option<String>,
    },
    /// A queue is full. Nothing was started.
    #[error("the server is busy ({what}): try again in {retry_after_ms} ms")]
    Busy {
        /// Why, as a clause: "its request queue is full".
        what: &'static str,
        /// When to try again.
        retry_after_ms: u64,
    },
    /// The caller waits too short a time. Nothing was started.
    #[error("the request's timeout is too short; allow at least {needed_ms} ms")]
    DeadlineTooShort {
        /// What would do.
        needed_ms: u64,
    },
    /// Whether it was done is not known: leadership or the deadline was lost in mid-flight. A retry is idempotent.
    #[error(
        "the request may or may not have been applied ({reason}); it is safe to repeat the same request"
    )]
    Unknown {
        /// What was lost.
        reason: &'static str,
    },
    /// Nobody has registered the node, and it cannot join by itself.
    #[error("node {node} is not registered: {why}")]
    Unregistered {
        /// The name that the caller gave for its node.
        node: NodeName,
        /// Why not, and what to do.
        why: String,
    },
    /// Something that a pod needs has not been created. Callers get the same code as for `Refusal::NotFound`.
    #[error("{what} {name} does not exist; {advice}")]
    Missing {
        what: &'static str,
        name: String,
        /// How to create it.
        advice: String,
    },
    /// The node has another machine, or may have: its pods live there.
    #[error("{why}")]
    AnotherMachine {
        /// How that is known, and what to do.
        why: String,
    },
    /// The principal may not do this.
    #[error("{principal} may not {what}")]
    Denied {
        principal: String,
        /// What was tried.
        what: String,
    },
    /// The leader's disk is nearly full: ADD and changes by administrators wait, DEL and reads are served.
    #[error(
        "the leader's disk is nearly full ({free_bytes} bytes free); free some space, or enlarge the disk"
    )]
    DiskLow {
        /// What is left.
        free_bytes: u64,
    },
    /// The membership cannot be changed like this, or not at the moment. Nothing was changed.
    #[error("cannot change the cluster's members: {reason}")]
    Membership {
        /// Why, and what to do.
        reason: String,
    },
    /// One interface of a pod could not be had, so none of those that were wanted together was bound.
    #[error("interface {} of network {}: {why}; none of the pod's interfaces got an address", key.interface, key.network)]
    Interface {
        key: Arc<AttachmentKey>,
        why: Box<Failure>,
    },
    /// It cannot be served now.
    #[error("temporarily unavailable: {reason}")]
    Unavailable {
        /// Why, and what to do.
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
    /// Whether what was asked for certainly did not happen.
    pub fn is_certain(&self) -> bool {
        !matches!(self, Self::Unknown { .. })
    }

    /// Adds the interface to a failure, unless it concerns the whole server.
    pub fn of_interface(self, key: &Arc<AttachmentKey>) -> Self {
        match self {
            Self::NotLeader { .. } | Self::Busy { .. } | Self::Unknown { .. } => self,
            why => Self::Interface {
                key: Arc::clone(key),
                why: Box::new(why),
            },
        }
    }

    /// The reason for a Kubernetes event; none if a retry is enough.
    pub fn event_reason(&self) -> Option<Reason> {
        let reason = match self {
            Self::Interface { why, .. } => why.event_reason()?,
            Self::Refused(refusal) => of_ledger(refusal)?,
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
            | Self::Unavailable { .. } => return None,
        };
        Some(reason)
    }

    /// The address that was chosen, and somebody else has by now.
    pub fn taken(&self) -> Option<IpAddr> {
        match self {
            Self::Refused(Refusal::Taken { address }) => Some(*address),
            Self::Interface { why, .. } => why.taken(),
            _ => None,
        }
    }

    /// The claim that an ADD needs, with the addresses that its pod names.
    pub fn needed_claim(&self) -> Option<&CreateClaim> {
        match self {
            Self::ClaimNeeded(claim) => Some(claim),
            Self::Interface { why, .. } => why.needed_claim(),
            _ => None,
        }
    }

    /// For a step after one that took effect: the failure must not claim that nothing happened. A refusal stays,
    /// because it describes the present.
    pub fn after_it_was_done(self) -> Self {
        match self {
            Self::Refused(_) | Self::Unknown { .. } => self,
            _ => Self::Unknown {
                reason: "the change was made, but the server could not read back the result",
            },
        }
    }
}

fn of_ledger(refusal: &Refusal) -> Option<Reason> {
    let reason = match refusal {
        Refusal::NotAll { why, .. } => of_ledger(why)?,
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
        // Somebody else was faster, or the caller is of yesterday: the next ADD is another one.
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
        assert!(!stopping.after_it_was_done().is_certain());
        let not_leader = Failure::NotLeader {
            leader_endpoint: None,
        };
        assert!(!not_leader.after_it_was_done().is_certain());
        let gone = Failure::Refused(Refusal::NotFound {
            what: "claim",
            name: "a".into(),
        });
        assert!(matches!(gone.after_it_was_done(), Failure::Refused(_)));
    }
}
