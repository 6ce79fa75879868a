//! Commands that change existing claims, and commands for claim templates.

use crate::id::{ClaimId, ClaimName, ClaimTemplateName, Generation, VSwitchId, WorkloadName};
use crate::row::{ClaimTemplate, Policy};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// Creates or updates a claim template, and creates a claim for each slot that has none.
    /// Reducing the number of slots deletes those with the highest numbers, and is refused while a
    /// pod uses one of them.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetClaimTemplate {
        /// The template's new settings. The vSwitch of an existing template cannot change. Its
        /// workload can change only while no slot is in use.
        pub template: ClaimTemplate = 1,
        /// The addresses that the leader chose for the [slots that need
        /// them](crate::apply::open_slots), in slot order. Each slot gets one for each IP family,
        /// with IPv4 first.
        pub addresses: Vec<IpAddr> = 2 => unhashed,
        /// Some entries of `addresses` may be the dynamic addresses of running pods. This lists the
        /// generations of those pods' allocations. The pods keep the addresses, which become slots
        /// of the template.
        pub adopted: Vec<Generation> = 640 => unhashed,
    }
}

stored! {
    /// Deletes a claim template and the claims of its slots. Refused while a pod uses one of them.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteClaimTemplate {
        /// The template to delete.
        pub name: ClaimTemplateName = 1,
    }
}

stored! {
    /// Changes a claim's release policy, or extends its TTL. Only a new policy can make the claim
    /// expire earlier.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ExtendClaim {
        /// The claim to extend.
        pub claim: ClaimId = 1,
        /// The new release policy, or `None` to keep the current one. It cannot be set for a slot,
        /// which has its template's policy.
        pub policy: Option<Policy> = 2,
        /// Keeps the claim for at least this many ms from now. Allowed only for a claim that has a
        /// TTL and is not in use.
        pub for_ms: Option<u64> = 3,
    }
}

stored! {
    /// Transfers a claim to another owner by renaming it. Neither the old nor the new name may be a
    /// slot of a claim template.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TransferClaim {
        /// The claim to transfer.
        pub claim: ClaimId = 1,
        /// The claim's new name. No existing claim may have this name.
        pub to: ClaimName = 2,
        /// Confirms that the pod that uses the claim is gone. Without this, a claim that is in use
        /// cannot be transferred.
        pub override_holder: bool = 3,
    }
}

stored! {
    /// Gives a claim new addresses from another vSwitch. Refused while a pod uses the claim, and
    /// for a slot of a claim template.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MoveClaim {
        /// The claim to move.
        pub claim: ClaimId = 1,
        /// The vSwitch that the new addresses belong to.
        pub vswitch: VSwitchId = 2,
        /// The new addresses, which must be free: one for each IP family, with IPv4 first. The old
        /// addresses are released.
        pub addresses: Vec<IpAddr> = 3 => unhashed,
    }
}

stored! {
    /// Binds a claim's addresses to the other sandbox of a live migration. The command has an
    /// effect only if `to` identifies the currently inactive sandbox, so it is safe to repeat.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SwitchSandbox {
        /// The claim that has the two sandboxes.
        pub claim: ClaimId = 1,
        /// The generation of the allocation in whose sandbox the guest now runs.
        pub to: Generation = 2,
    }
}

stored! {
    /// Updates a claim with information that the leader has found. Changes nothing if the claim was
    /// deleted or transferred, or if the information is outdated.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteClaim {
        /// The claim that the note is about.
        pub claim: ClaimId = 1,
        /// The claim's name when the leader read it, which is used to detect a transfer.
        pub name: ClaimName = 2,
        /// The information that the leader has found.
        pub note: ClaimNote = 3,
    }
}

stored! {
    /// Information about a claim's [`crate::row::LifeCycle`] that the ledger cannot derive from its
    /// own rows.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum ClaimNote {
        /// Whether a pod has ever used the claim. The leader reads this from the history for claims
        /// from before cluster version 8.
        HadHolder(had_holder: bool = 1) = 1 hashed 1,
        /// The workload that owns the claim's pod, and that gives each of its pods a new name.
        RenamingWorkload(workload: WorkloadName = 1) = 2 hashed 2,
        /// The release policy that the pod requests in Kubernetes. It replaces a default that a
        /// recovery assumed.
        Policy(policy: Policy = 1) = 3 hashed 3,
        /// Records whether a pod or a pod template names the claim's key or address. True stops the
        /// claim's TTL. False restarts a stopped TTL, or deletes the claim if it is provisional.
        IsNamed(is_named: bool = 1) = 1300 hashed 130,
        /// Deletes the claim, because a Kubernetes object replaces it. This has no effect if the
        /// claim's generation has changed. A pod that uses the claim keeps the addresses as dynamic
        /// ones.
        GivesWay(generation: Generation = 1) = 620 hashed 62,
        /// Records that the claim's owner has asked to delete it while a pod uses it. No later pod
        /// gets the claim. Setting the claim's release policy withdraws the request.
        Ending = 621 hashed 63,
    }
}
