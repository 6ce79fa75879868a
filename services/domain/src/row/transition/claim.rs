//! Which state of a claim may follow which, and by which command: one table, drawn in OVERVIEW.md.

use crate::row::{Claim, ClaimState};

/// A claim's state without its details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClaimPhase {
    /// It is not there: not yet, or not any more.
    Gone,
    /// See [`ClaimState::Held`].
    Held,
    /// See [`ClaimState::Bound`].
    Bound,
}

/// Every step that some command makes, and which commands, as the history names them. What is not here never happens.
pub const CLAIM_TRANSITIONS: &[(ClaimPhase, ClaimPhase, &[&str])] = {
    use ClaimPhase::*;
    &[
        (
            Gone,
            Held,
            &["create-claim", "set-claim-template", "confirm-node"],
        ),
        (Gone, Bound, &["bind", "create-claim", "set-claim-template"]),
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
                "set-claim-template",
                "set-cluster-version",
                // The guest moves, or one of its two sandboxes ends.
                "switch-sandbox",
                "release",
                "open-session",
                "remove-node",
                "repair",
            ],
        ),
        // Its time, name, address or policy changes; somebody took its address in the cloud; a stray that used it is gone.
        (
            Held,
            Held,
            &[
                "describe-claim",
                "extend-claim",
                "note-claim",
                "transfer-claim",
                "move-claim",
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
            ],
        ),
        (Bound, Gone, &["release", "delete-claim", "note-claim"]),
    ]
};

/// Whether this command makes this step.
pub fn claim_allowed(before: Option<&Claim>, after: Option<&Claim>, command: &str) -> bool {
    let step = (ClaimPhase::of(before), ClaimPhase::of(after));
    { CLAIM_TRANSITIONS.iter() }.any(|(from, to, by)| (*from, *to) == step && by.contains(&command))
}

// === impl ClaimPhase ===

impl ClaimPhase {
    /// Of a row, or of a claim that has none.
    pub fn of(claim: Option<&Claim>) -> Self {
        match claim.map(|claim| &claim.state) {
            None => Self::Gone,
            Some(ClaimState::Held { .. }) => Self::Held,
            Some(ClaimState::Bound { .. }) => Self::Bound,
        }
    }

    /// Its name as people read it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Gone => "gone",
            Self::Held => "held",
            Self::Bound => "bound",
        }
    }
}
