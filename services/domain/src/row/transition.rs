//! The table of allowed transitions between address states. OVERVIEW.md has a diagram.

mod claim;

pub use claim::{CLAIM_TRANSITIONS, ClaimPhase, is_claim_transition_allowed};

use super::AddressState;
use std::net::IpAddr;

/// The state of an address without its details, such as the node or the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The address is free and has no row. It was never used, or has been free for so long that its
    /// row was dropped.
    NeverUsed,
    /// The address was used before, and is free again.
    Free,
    /// A cloud job is adding the address to an ENI.
    Reserved,
    /// The address is pre-allocated to a node. This covers both [`AddressState::Idle`] and
    /// [`AddressState::Lent`].
    Idle,
    /// The address is assigned to a pod sandbox.
    Bound,
    /// The address was released recently, and cannot be reused yet.
    Cooling,
    /// A cloud job is removing the address from an ENI.
    Releasing,
    /// The address is kept for its claim's next pod.
    Held,
    /// The address belongs to a claim, but is withheld. After a restore from a backup, a node
    /// reported a pod that may still be using it.
    Disputed,
    /// The address is withheld because a pod may still use it, typically after a restore.
    Quarantined,
    /// Something outside Berth uses the address. This covers both [`AddressState::Foreign`] and
    /// [`AddressState::Answered`].
    Foreign,
    /// The address is in an excluded or reserved range.
    Excluded,
}

/// All allowed transitions between address states, as (from, to, the commands that cause it). Any
/// other transition is a bug.
pub const TRANSITIONS: &[(Phase, Phase, &str)] = {
    use Phase::*;
    &[
        (NeverUsed, Idle, "stock, recover-eni"),
        (NeverUsed, Bound, "bind, confirm-node: it lives there"),
        (NeverUsed, Held, "create-claim"),
        (
            NeverUsed,
            Cooling,
            "confirm-node: its sandbox is just leaving; recover-eni",
        ),
        (Free, Idle, "stock, recover-eni"),
        (Free, NeverUsed, "forget"),
        (Free, Bound, "bind, confirm-node: it lives there"),
        (Free, Held, "create-claim"),
        (
            Free,
            Cooling,
            "confirm-node: its sandbox is just leaving; recover-eni",
        ),
        (
            Idle,
            Cooling,
            "repair: its node is not there; confirm-node: its sandbox is just leaving; recover-eni",
        ),
        (
            Idle,
            Free,
            "reclaim, remove-node, set-vswitch, note-vswitch, delete-vswitch, confirm-node: it is warm no more",
        ),
        (Free, Reserved, "begin-job"),
        (NeverUsed, Reserved, "begin-job"),
        (Reserved, Idle, "advance-job: the cloud has it on the ENI"),
        (
            Reserved,
            Free,
            "advance-job: the cloud has it nowhere; recover",
        ),
        (
            Reserved,
            Reserved,
            "remove-node, begin-job: its ENI leaves the node",
        ),
        (
            Reserved,
            Cooling,
            "advance-job: its ENI was deleted with the instance",
        ),
        (Reserved, Foreign, "advance-job: somebody else has it"),
        (
            Reserved,
            Releasing,
            "advance-job: what was to come goes back; remove-node",
        ),
        (Idle, Held, "create-claim: it stays on its ENI"),
        (Idle, Releasing, "begin-job, remove-node"),
        (Idle, Idle, "lend: to its node's agent, and back"),
        (Held, Reserved, "begin-job: it comes to where its pod is"),
        (
            Bound,
            Reserved,
            "begin-job: a deleted pod's static one, with its ENI",
        ),
        (
            Reserved,
            Held,
            "advance-job: as to idle, or to free, of a claim",
        ),
        (Held, Releasing, "begin-job: it leaves its ENI; remove-node"),
        (
            Releasing,
            Held,
            "advance-job: as to free, of a claim; recover",
        ),
        (
            Held,
            Held,
            "remove-node: it stands nowhere; recover: its ENI may be elsewhere; recover-eni",
        ),
        (
            Releasing,
            Free,
            "advance-job: it is gone from its ENI; recover",
        ),
        (
            Releasing,
            Cooling,
            "advance-job: it is gone from its ENI, and the node is gone",
        ),
        (
            Releasing,
            Foreign,
            "advance-job: it never came, because somebody else has it",
        ),
        (
            Releasing,
            Releasing,
            "remove-node: another job takes the whole ENI",
        ),
        (Free, Foreign, "note-foreign, withhold"),
        (NeverUsed, Foreign, "note-foreign, withhold"),
        (Idle, Foreign, "withhold"),
        (Cooling, Foreign, "withhold"),
        (
            Foreign,
            Foreign,
            "withhold: the host that answered is found",
        ),
        (
            Foreign,
            Free,
            "note-foreign; expire: its link is to be asked anew; reclaim: its user is imported",
        ),
        (Bound, Foreign, "release: a host on its link answers for it"),
        (
            Foreign,
            Bound,
            "confirm-node: it lives there; bind: its user is imported",
        ),
        (
            Foreign,
            Cooling,
            "confirm-node: its sandbox is just leaving; recover-eni",
        ),
        (Foreign, Quarantined, "confirm-node: a stray uses it"),
        (Foreign, Idle, "recover-eni: it is on a detached ENI"),
        (Idle, Bound, "bind, confirm-node: it lives there"),
        (
            Bound,
            Bound,
            "bind: a newer sandbox takes a claim's address over; confirm-node: another lives there; switch-sandbox, or the end of one of a VM's two sandboxes",
        ),
        (
            Bound,
            Cooling,
            "release, bind: superseded, remove-node, delete-claim, repair, confirm-node: superseded",
        ),
        (
            Bound,
            Held,
            "release, bind: superseded, remove-node, repair",
        ),
        (
            Bound,
            Releasing,
            "remove-node: its ENI goes; begin-job: a deleted pod's static one",
        ),
        (Cooling, Releasing, "remove-node: its ENI goes"),
        (Bound, Disputed, "as to held: a stray uses it"),
        (Bound, Quarantined, "as to cooling: a stray uses it"),
        (Cooling, Free, "expire; reclaim: its pod asks for it again"),
        (Cooling, Idle, "expire, reclaim: it stands on an ENI"),
        (
            Cooling,
            Cooling,
            "remove-node: it stands on an ENI no more; recover-eni",
        ),
        (Cooling, Bound, "confirm-node: it lives there"),
        (Held, Bound, "bind, confirm-node: it lives there"),
        (Held, Cooling, "delete-claim, set-egress, expire, repair"),
        (
            NeverUsed,
            Quarantined,
            "confirm-node, create-vswitch: a stray uses it",
        ),
        (Free, Quarantined, "confirm-node: a stray uses it"),
        (Idle, Quarantined, "confirm-node: a stray uses it"),
        (Cooling, Quarantined, "confirm-node: a stray uses it"),
        (Held, Disputed, "confirm-node: a stray uses it"),
        (
            Disputed,
            Held,
            "release, remove-node: the stray is gone; recover",
        ),
        (
            Disputed,
            Quarantined,
            "delete-claim, set-egress, expire, confirm-node",
        ),
        (
            Quarantined,
            Cooling,
            "release, remove-node: the stray is gone",
        ),
        (Quarantined, Bound, "confirm-node: its stray is adopted"),
        (
            Quarantined,
            Disputed,
            "confirm-node: its stray's claim is made again",
        ),
        (Disputed, Bound, "confirm-node: its stray is adopted"),
        (Quarantined, Free, "recover: every node reports anew"),
    ]
};

/// Returns true if [`TRANSITIONS`] allows an address to change between these two states.
pub fn is_transition_allowed(before: Option<&AddressState>, after: Option<&AddressState>) -> bool {
    let before = Phase::of(before);
    let after = Phase::of(after);
    TRANSITIONS
        .iter()
        .any(|(from, to, _)| (*from, *to) == (before, after))
}

// === impl Phase ===

impl Phase {
    pub const ALL: [Self; 12] = [
        Self::NeverUsed,
        Self::Free,
        Self::Reserved,
        Self::Idle,
        Self::Bound,
        Self::Cooling,
        Self::Releasing,
        Self::Held,
        Self::Disputed,
        Self::Quarantined,
        Self::Foreign,
        Self::Excluded,
    ];

    /// Returns true if a pod, a claim or another host has the address, so it may never become free.
    pub fn is_occupied(self) -> bool {
        matches!(self, Self::Bound | Self::Held | Self::Foreign)
    }

    /// Returns the phase of an address state. `None` represents an address without a row.
    pub fn of(state: Option<&AddressState>) -> Self {
        match state {
            None => Self::NeverUsed,
            Some(AddressState::Free { .. }) => Self::Free,
            Some(AddressState::Reserved { .. }) => Self::Reserved,
            Some(AddressState::Idle { .. } | AddressState::Lent { .. }) => Self::Idle,
            Some(AddressState::Bound { .. }) => Self::Bound,
            Some(AddressState::Cooling { .. }) => Self::Cooling,
            Some(AddressState::Releasing { .. }) => Self::Releasing,
            Some(AddressState::Held { .. }) => Self::Held,
            Some(AddressState::Disputed { .. }) => Self::Disputed,
            Some(AddressState::Quarantined { .. }) => Self::Quarantined,
            Some(AddressState::Foreign | AddressState::Answered { .. }) => Self::Foreign,
            Some(AddressState::Excluded) => Self::Excluded,
        }
    }

    /// Returns the name for display, such as "never used" or "free".
    pub fn name(self) -> &'static str {
        match self {
            Self::NeverUsed => "never used",
            Self::Free => "free",
            Self::Reserved => "reserved",
            Self::Idle => "idle",
            Self::Bound => "bound",
            Self::Cooling => "cooling",
            Self::Releasing => "releasing",
            Self::Held => "held",
            Self::Disputed => "disputed",
            Self::Quarantined => "quarantined",
            Self::Foreign => "foreign",
            Self::Excluded => "excluded",
        }
    }
}

// === impl Change ===

impl super::Change {
    /// Creates the change of an address from one state to another.
    pub(crate) fn address(
        vswitch: crate::id::VSwitchId,
        address: IpAddr,
        before: Option<AddressState>,
        after: Option<AddressState>,
    ) -> Self {
        Self::Address {
            vswitch,
            address,
            before,
            after,
        }
    }
}

#[cfg(test)]
mod tests;
