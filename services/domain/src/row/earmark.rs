//! Earmarks. An earmark links an address to a claim that used to have it, or that waits for it.

use super::Policy;
use crate::id::{ClaimId, ClaimName, Revision, SecurityGroup, VSwitchId};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// Records which claim last had an address, or which claim waits for it. The row is independent
    /// of the address's state, so the address may be free, cooling, or still in use by a pod. At
    /// least one of the two names is set. Needs cluster version 13.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Earmark {
        pub address: IpAddr = 1,
        pub vswitch: VSwitchId = 2,
        /// The claim that lost the address when it was deleted or moved. A new claim with that name
        /// gets the address back. Other pods and claims get the address only if they request it, or
        /// if no other address is free.
        pub former: Option<FormerClaim> = 3,
        /// The claim that waits for the address. No other pod or claim can take the address, except
        /// the former claim.
        pub awaited_by: Option<ClaimName> = 4,
    }
}

stored! {
    /// Describes a claim that lost an address because the claim was deleted or moved. This includes
    /// the settings that are needed to create the claim again.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct FormerClaim {
        pub name: ClaimName = 1,
        /// The revision at which the claim lost the address.
        pub until: Revision = 2,
        pub id: ClaimId = 3,
        pub policy: Policy = 4,
        pub security_groups: Vec<SecurityGroup> = 5,
    }
}

stored! {
    /// The addresses that a claim changes to when a new pod starts with it. Each of them has an
    /// [`Earmark`] until then. Needs cluster version 13.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NextAddress {
        pub vswitch: VSwitchId = 1,
        /// The addresses, one for each IP family, with IPv4 first.
        pub addresses: Vec<IpAddr> = 2,
        pub source: MoveSource = 3,
    }
}

stored! {
    /// The origin of the request for a claim's next address.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum MoveSource {
        /// An administrator's command.
        Command = 1 hashed 1,
        /// The IPClaim that declares the claim.
        Object = 2 hashed 2,
        /// The annotation of a pod or pod template. Only a pod with that annotation takes the next
        /// address, so a partitioned rollout moves only its updated pods.
        Annotation = 3 hashed 3,
    }
}

impl NextAddress {
    pub fn is_annotated(&self) -> bool {
        self.source == MoveSource::Annotation
    }
}

impl Earmark {
    /// Returns true if the claim with this name waits for the address, or is its former claim.
    pub fn is_for(&self, name: &ClaimName) -> bool {
        self.awaited_by.as_ref() == Some(name) || self.is_former(name)
    }

    pub(crate) fn is_former(&self, name: &ClaimName) -> bool {
        self.former.iter().any(|former| former.name == *name)
    }
}
