//! One interface of one sandbox gets its addresses.

use crate::event::Writer;
use crate::id::*;
use crate::row::Policy;
use crate::stored::stored;
use std::net::IpAddr;
use std::sync::Arc;

stored! {
    /// See [`Command::Bind`]. A repeat answers with what the first made, and a later call of it counts for what a DEL may
    /// end; a newer sandbox of the same pod uid, network
    /// and interface on the same node supersedes the older in the same command.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Bind {
        /// The attachment that gets the addresses.
        pub key: Arc<AttachmentKey> = 1,
        /// The node that the sandbox is on.
        pub node: NodeId = 2,
        pub boot: BootId = 3,
        /// When the shim started, boot-time clock, ms.
        pub invoked_at_ms: u64 = 4,
        /// The pod that the sandbox runs.
        pub pod: PodIdentity = 5,
        pub vswitch: VSwitchId = 6,
        /// On which ENI; none on a routed network.
        pub eni: Option<EniId> = 7,
        /// Chosen by the leader: free, or this node's idle, or the claim's. One per family the vSwitch has, IPv4 first.
        pub addresses: Vec<IpAddr> = 8,
        /// Static, or not.
        pub claim: BindClaim = flat,
        /// Digest of what the caller asked for.
        pub parameters: [u8; 16] = 11,
        /// The session of the agent that asks; none = the shim does by itself.
        pub session: Option<SessionEpoch> = 12 => bare,
        /// The pod's owners, if the facts at decision name them.
        pub owners: Option<Owners> = 660 => late,
        /// The machine that `boot` is a boot of, if its shim has said so.
        pub machine: Option<MachineId> = 830 => (hash_machine),
    }
}

fn hash_machine(bind: &Bind, to: &mut Writer<'_>) {
    to.marked(83, &bind.machine);
}

stored! {
    /// Whether a bind is static.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum BindClaim {
        /// It is not. Refused as `Taken` if the pod has a claim by now.
        None = 0 hashed 0,
        /// It takes this claim's addresses.
        Existing(id: ClaimId) = 9 hashed 1,
        /// The pod's claim follows it to the chosen addresses, which lie in another vSwitch; the old ones cool. The holder has to be gone as for any
        /// hand-over.
        Elsewhere(id: ClaimId) = 22 hashed 5,
        /// It makes a claim of the chosen addresses.
        New {
            /// The name of the new claim.
            name: ClaimName = 1,
            /// When it ends by itself.
            policy: Policy = 2,
        } = 10 hashed 2,
        /// It takes this slot of a claim template; the claim is made if it has ended. Refused as `Taken` if the template is not this
        /// workload's, or the slot has other addresses by now.
        Slot {
            /// Which template of the pod's namespace.
            template: TemplateName = 1,
            /// The slot's number in its template.
            number: u32 = 2,
            /// What has made the pod, by the facts at decision.
            workload: WorkloadName = 3,
        } = 20 hashed 3,
        /// It takes the claim with this key in the pod's namespace, or makes it.
        Key {
            /// What the pod asks for, by the facts at decision.
            key: ClaimKey = 1,
            /// When one that is made ends by itself.
            policy: Policy = 2,
        } = 21 hashed 4,
        /// It takes the claim of a virtual machine or an IPAMClaim, or makes it.
        Owned {
            /// The claim that the pod may use, by the facts at decision.
            name: ClaimName = 1,
            /// When one that is made ends by itself.
            policy: Policy = 2,
        } = 220 hashed 220,
        /// It is the target of a live migration, and gets the claim's addresses beside their holder. Refused as `Taken` if that is
        /// another pod by now.
        Standby {
            /// The claim whose address the two sandboxes share.
            claim: ClaimId = 1,
            /// The instance that migrates, by the facts at decision.
            vm: PodName = 2,
            instance: PodUid = 3,
            /// Its pod that holds the claim.
            source: PodUid = 4,
        } = 221 hashed 221,
    }
}

stored! {
    /// See [`super::Command::NoteOwners`]. Changes nothing if that bind has ended.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteOwners {
        /// The attachment that was bound.
        pub key: Arc<AttachmentKey> = 1,
        /// Tells the bind from later ones of the attachment.
        pub generation: Generation = 2,
        pub owners: Owners = 3,
    }
}
