//! The table of allowed transitions between claim states, with the commands that may cause each.

use crate::command::CommandKind;
use crate::row::{Claim, ClaimState};

/// The state of a claim without its details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClaimPhase {
    /// The claim does not exist: it has not been created yet, or has been deleted.
    Gone,
    /// The claim exists, but no pod uses it.
    Held,
    /// A pod uses the claim.
    Bound,
}

/// All allowed transitions between claim states, as (from, to, the kinds of commands that may
/// cause it). Any other transition is a bug.
pub const CLAIM_TRANSITIONS: &[(ClaimPhase, ClaimPhase, &[CommandKind])] = {
    use ClaimPhase::*;
    use CommandKind::*;
    &[
        (
            Gone,
            Held,
            &[CreateClaim, SetClaimTemplate, ConfirmNode, MergeCopy],
        ),
        (
            Gone,
            Bound,
            &[Bind, CreateClaim, SetClaimTemplate, MergeCopy],
        ),
        (Held, Bound, &[Bind, ConfirmNode]),
        (
            Bound,
            Held,
            &[
                Release,
                Bind,
                BeginJob,
                OpenSession,
                RemoveNode,
                ConfirmNode,
                TransferClaim,
                Repair,
            ],
        ),
        (
            Bound,
            Bound,
            &[
                Bind,
                ConfirmNode,
                DescribeClaim,
                ExtendClaim,
                NoteClaim,
                SetNextAddress,
                SetClaimTemplate,
                SetClusterVersion,
                // These commands occur in a live migration, when the guest moves or one of its two
                // sandboxes ends.
                SwitchSandbox,
                Release,
                OpenSession,
                RemoveNode,
                Repair,
                MergeCopy,
            ],
        ),
        // A claim without a pod can get a new expiry time, name, address or policy. Its row changes
        // in two more cases:
        // - Another cloud resource takes its address.
        // - A pod ends that was found to be using the address after a restore.
        (
            Held,
            Held,
            &[
                CreateClaim,
                DescribeClaim,
                ExtendClaim,
                NoteClaim,
                TransferClaim,
                MoveClaim,
                SetNextAddress,
                SetClaimTemplate,
                AdvanceJob,
                RecoverEni,
                SetEgress,
                DeleteClaim,
                Release,
                OpenSession,
                RemoveNode,
                ConfirmNode,
                SetClusterVersion,
                MergeCopy,
            ],
        ),
        (
            Held,
            Gone,
            &[
                Expire,
                DeleteClaim,
                SetEgress,
                NoteClaim,
                SetClaimTemplate,
                DeleteClaimTemplate,
                ConfirmNode,
                Repair,
                MergeCopy,
            ],
        ),
        (Bound, Gone, &[Release, DeleteClaim, NoteClaim, MergeCopy]),
    ]
};

/// Returns true if this kind of command is allowed to change a claim between these two states.
pub fn is_claim_transition_allowed(
    before: Option<&Claim>,
    after: Option<&Claim>,
    command: CommandKind,
) -> bool {
    let step = (ClaimPhase::of(before), ClaimPhase::of(after));
    { CLAIM_TRANSITIONS.iter() }.any(|(from, to, by)| (*from, *to) == step && by.contains(&command))
}

// === impl ClaimPhase ===

impl ClaimPhase {
    /// Returns the phase of a claim. `None` represents a claim that does not exist.
    pub fn of(claim: Option<&Claim>) -> Self {
        match claim.map(|claim| &claim.state) {
            None => Self::Gone,
            Some(ClaimState::Held { .. }) => Self::Held,
            Some(ClaimState::Bound { .. }) => Self::Bound,
        }
    }

    /// Returns the name for display.
    pub fn name(self) -> &'static str {
        match self {
            Self::Gone => "gone",
            Self::Held => "held",
            Self::Bound => "bound",
        }
    }
}
