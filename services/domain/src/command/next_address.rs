//! Commands that reserve an address for a claim that cannot use the address yet.

use crate::id::{ClaimId, ClaimName, PodUid};
use crate::row::NextAddress;
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// Sets or cancels a claim's next address. The claim keeps its present address until a new pod
    /// starts, so a pod may be using the claim.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNextAddress {
        pub claim: ClaimId = 1,
        /// The next address, or `None` to cancel the pending one. Another pod may still be using
        /// the address as a dynamic one.
        pub next: Option<NextAddress> = 2,
    }
}

stored! {
    /// Moves a claim to its next address, because a new pod is about to start. Does nothing if a
    /// sandbox uses the claim, or if this same pod was the claim's last user.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TakeNextAddress {
        pub claim: ClaimId = 1,
        /// The UID of the pod that is about to start.
        pub pod: PodUid = 2,
        /// Decides what happens while another pod or host has the next address. If true, the
        /// command is refused. If false, this pod keeps the claim's present address.
        pub is_required: bool = 3,
    }
}

stored! {
    /// Earmarks an address for a claim that cannot be created yet, because the address is in use.
    /// The command can also withdraw that earmark.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AwaitAddress {
        pub address: IpAddr = 1,
        /// The name of the claim that waits for the address.
        pub claim: ClaimName = 2,
        /// True to set the earmark, and false to withdraw it.
        pub is_awaited: bool = 3,
    }
}
