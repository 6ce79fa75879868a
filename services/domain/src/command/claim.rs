//! Commands about claims beside making and ending one.

use crate::id::{ClaimId, ClaimName, ClaimTemplateName, Generation, VSwitchId, WorkloadName};
use crate::row::{ClaimTemplate, Policy};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// See [`super::Command::SetClaimTemplate`]. Each slot that has no claim gets one. Fewer slots end those with the highest numbers, which
    /// is refused while one of them has a holder.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetClaimTemplate {
        /// As it is to be. A known one keeps its vSwitch, and its workload while a slot has a holder.
        pub template: ClaimTemplate = 1,
        /// Chosen by the leader, for the [open slots](crate::apply::open_slots) in their order: one per family each, IPv4 first.
        pub addresses: Vec<IpAddr> = 2 => unhashed,
        /// The binds of the workload's running pods whose dynamic addresses are among these.
        pub adopted: Vec<Generation> = 640 => unhashed,
    }
}

stored! {
    /// See [`super::Command::DeleteClaimTemplate`]. Refused while a slot has a holder.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteClaimTemplate {
        /// The template to delete.
        pub name: ClaimTemplateName = 1,
    }
}

stored! {
    /// See [`super::Command::ExtendClaim`]. It never ends earlier by it, unless by another policy.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ExtendClaim {
        /// The claim to extend.
        pub claim: ClaimId = 1,
        /// From now on; none = as it is. A slot has its template's.
        pub policy: Option<Policy> = 2,
        /// Of one with a TTL and without a holder: it lasts so long from now, ms of ledger time, at least.
        pub for_ms: Option<u64> = 3,
    }
}

stored! {
    /// See [`super::Command::TransferClaim`]. Neither from nor to a slot.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TransferClaim {
        /// The claim to transfer.
        pub claim: ClaimId = 1,
        /// Whose it is to be; who has a claim gets no other.
        pub to: ClaimName = 2,
        /// An audited word that the holder is gone; without it refused while there is one.
        pub override_holder: bool = 3,
    }
}

stored! {
    /// See [`super::Command::MoveClaim`]. Refused while it has a holder, and of a slot.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MoveClaim {
        /// The claim to move.
        pub claim: ClaimId = 1,
        /// Where its new addresses lie.
        pub vswitch: VSwitchId = 2,
        /// Free ones, one per family, IPv4 first. The old ones cool.
        pub addresses: Vec<IpAddr> = 3 => unhashed,
    }
}

stored! {
    /// See [`super::Command::SwitchSandbox`]. Changes nothing unless that bind is the claim's standby.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SwitchSandbox {
        /// The claim that has the two sandboxes.
        pub claim: ClaimId = 1,
        /// The bind of the sandbox in which the guest runs now.
        pub to: Generation = 2,
    }
}

stored! {
    /// See [`super::Command::NoteClaim`]. Changes nothing if the claim is gone or transferred, or knows better by now.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteClaim {
        /// The claim that the note is about.
        pub claim: ClaimId = 1,
        /// Its name when the leader looked.
        pub name: ClaimName = 2,
        /// What the leader has found out.
        pub note: ClaimNote = 3,
    }
}

stored! {
    /// A part of a claim's [`crate::row::LifeCycle`] that the ledger cannot see by itself.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum ClaimNote {
        /// From the history of a claim that is older than cluster version 8.
        HadHolder(had_holder: bool = 1) = 1 hashed 1,
        /// From facts: its pod's owner, which gives every pod a new name.
        RenamingWorkload(workload: WorkloadName = 1) = 2 hashed 2,
        /// From facts, in place of an assumed one.
        Policy(policy: Policy = 1) = 3 hashed 3,
        /// From facts: a Kubernetes object ends the claim, unless it was bound after this generation. Its holder keeps the addresses as dynamic ones.
        GivesWay(generation: Generation = 1) = 620 hashed 62,
    }
}
