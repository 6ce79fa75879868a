//! The command for a CNI ADD, which assigns addresses to one interface of a pod sandbox.

use crate::event::Writer;
use crate::id::*;
use crate::row::Policy;
use crate::stored::stored;
use std::net::IpAddr;
use std::sync::Arc;

stored! {
    /// Assigns addresses to one interface of a pod sandbox (a CNI ADD).
    ///
    /// A repeated ADD returns the existing allocation. After that, a DEL that was invoked before
    /// the repeat can no longer release the allocation.
    ///
    /// An ADD for a pod's newer sandbox releases the older sandbox's allocation. For that, the pod
    /// UID, network, interface and node must be the same.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Bind {
        /// The pod interface that gets the addresses.
        pub key: Arc<AttachmentKey> = 1,
        /// The node that the sandbox runs on.
        pub node: NodeId = 2,
        pub boot: BootId = 3,
        /// The time at which the CNI plugin was invoked, in ms since the node booted.
        pub invoked_at_ms: u64 = 4,
        /// The pod that the sandbox belongs to.
        pub pod: PodIdentity = 5,
        pub vswitch: VSwitchId = 6,
        /// The ENI that carries the addresses, or `None` on a routed network.
        pub eni: Option<EniId> = 7,
        /// The addresses that the leader chose, one for each IP family of the vSwitch, with IPv4
        /// first. They must be free, pre-allocated to this node, or owned by the claim.
        pub addresses: Vec<IpAddr> = 8,
        /// The claim to use or create, if the addresses are static.
        pub claim: BindClaim = flat,
        /// A digest of the ADD's parameters, which is used to recognize a retry.
        pub parameters: [u8; 16] = 11,
        /// The session of the agent that sent the ADD, or `None` if the CNI plugin called the
        /// servers directly.
        pub session: Option<SessionEpoch> = 12 => bare,
        /// The pod's owners, if the operator had already reported them from Kubernetes.
        pub owners: Option<Owners> = 660 => late,
        /// The ID of the machine that the sandbox runs on, if the CNI plugin sent it. `boot` is a
        /// boot ID of this machine.
        pub machine: Option<MachineId> = 830 => (hash_machine),
    }
}

fn hash_machine(bind: &Bind, to: &mut Writer<'_>) {
    to.marked(83, &bind.machine);
}

stored! {
    /// Which claim, if any, an ADD uses or creates.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum BindClaim {
        /// The addresses are dynamic. Refused with `Taken` if a claim was created for the pod after
        /// the leader chose the addresses.
        None = 0 hashed 0,
        /// The pod gets the addresses of this existing claim.
        Existing(id: ClaimId) = 9 hashed 1,
        /// The pod's claim moves to the chosen addresses, which are in another vSwitch. Its old
        /// addresses are released, and its previous pod must be gone.
        Elsewhere(id: ClaimId) = 22 hashed 5,
        /// Creates a claim for the chosen addresses.
        New {
            /// The name of the new claim.
            name: ClaimName = 1,
            /// Determines when the new claim is deleted automatically.
            policy: Policy = 2,
        } = 10 hashed 2,
        /// The pod takes this slot of a claim template, and the slot's claim is created if it is
        /// missing. Refused with `Taken` if the template is for another workload, or the slot now
        /// has other addresses.
        Slot {
            /// The name of the claim template in the pod's namespace.
            template: TemplateName = 1,
            /// The slot's number in its template.
            number: u32 = 2,
            /// The workload that owns the pod, according to the Kubernetes state that the leader
            /// saw.
            workload: WorkloadName = 3,
        } = 20 hashed 3,
        /// The pod takes the claim with this key in its namespace. The claim is created if it is
        /// missing.
        Key {
            /// The key that the pod requests, according to the Kubernetes state that the leader
            /// saw.
            key: ClaimKey = 1,
            /// The release policy to use if the claim is created.
            policy: Policy = 2,
        } = 21 hashed 4,
        /// The pod takes the claim of a virtual machine or an IPAMClaim. The claim is created if it
        /// is missing.
        Owned {
            /// The claim that the pod may use, according to the Kubernetes state that the leader
            /// saw.
            name: ClaimName = 1,
            /// The release policy to use if the claim is created.
            policy: Policy = 2,
        } = 220 hashed 220,
        /// The pod is the target of a live migration, and shares the claim's addresses with the
        /// source pod. Refused with `Taken` if the claim is no longer used by the pod `source`.
        Standby {
            /// The claim whose address the two sandboxes share.
            claim: ClaimId = 1,
            /// The name of the migrating virtual machine instance, according to the Kubernetes
            /// state that the leader saw.
            vm: PodName = 2,
            instance: PodUid = 3,
            /// The UID of the migration's source pod, which currently uses the claim.
            source: PodUid = 4,
        } = 221 hashed 221,
    }
}

stored! {
    /// Records a pod's owners in its allocation. Changes nothing if that allocation has been
    /// released.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteOwners {
        /// The pod interface that has the allocation.
        pub key: Arc<AttachmentKey> = 1,
        /// The allocation's generation, which distinguishes it from later allocations of the same
        /// interface.
        pub generation: Generation = 2,
        pub owners: Owners = 3,
    }
}
