//! The table of allowed transitions between claim states, with the commands that may cause each.
//! OVERVIEW.md summarizes it.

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

/// All allowed transitions between claim states, as (from, to, the names of the commands that may
/// cause it). Any other transition is a bug.
pub const CLAIM_TRANSITIONS: &[(ClaimPhase, ClaimPhase, &[&str])] = {
    use ClaimPhase::*;
    &[
        (
            Gone,
            Held,
            &[
                "create-claim",
                "set-claim-template",
                "confirm-node",
                "merge-copy",
            ],
        ),
        (
            Gone,
            Bound,
            &["bind", "create-claim", "set-claim-template", "merge-copy"],
        ),
        (Held, Bound, &["bind", "confirm-node"]),
        (
            Bound,
            Held,
            &[
                "release",
                "bind",
                "begin-job",
                "open-session",
                "remove-node",
                "confirm-node",
                "transfer-claim",
                "repair",
            ],
        ),
        (
            Bound,
            Bound,
            &[
                "bind",
                "confirm-node",
                "describe-claim",
                "extend-claim",
                "note-claim",
                "set-next-address",
                "set-claim-template",
                "set-cluster-version",
                // These commands occur in a live migration, when the guest moves or one of its two
                // sandboxes ends.
                "switch-sandbox",
                "release",
                "open-session",
                "remove-node",
                "repair",
                "merge-copy",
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
                "create-claim",
                "describe-claim",
                "extend-claim",
                "note-claim",
                "transfer-claim",
                "move-claim",
                "set-next-address",
                "set-claim-template",
                "advance-job",
                "recover-eni",
                "set-egress",
                "delete-claim",
                "release",
                "open-session",
                "remove-node",
                "confirm-node",
                "set-cluster-version",
                "merge-copy",
            ],
        ),
        (
            Held,
            Gone,
            &[
                "expire",
                "delete-claim",
                "set-egress",
                "note-claim",
                "set-claim-template",
                "delete-claim-template",
                "confirm-node",
                "repair",
                "merge-copy",
            ],
        ),
        (
            Bound,
            Gone,
            &["release", "delete-claim", "note-claim", "merge-copy"],
        ),
    ]
};

/// Returns true if the named command is allowed to change a claim between these two states.
pub fn is_claim_transition_allowed(
    before: Option<&Claim>,
    after: Option<&Claim>,
    command: &str,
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
