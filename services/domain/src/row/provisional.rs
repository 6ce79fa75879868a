//! Recognizes provisional claims, which hold a named address before its first pod starts.

use super::{Claim, ClaimState};
use crate::id::ClaimName;

impl Claim {
    /// Returns true if Berth created the claim because a pod or a pod template names its address,
    /// and no pod has used it yet. Such a claim ends when nothing names it any more, whatever its
    /// release policy. It stops being provisional if an administrator moves or transfers it, or
    /// sets its policy.
    pub fn is_provisional(&self) -> bool {
        self.first_add_wall_ms != 0
            && matches!(self.state, ClaimState::Held { .. })
            && self.life_cycle.as_ref().is_some_and(|row| !row.had_holder)
    }

    /// Returns true if a new claim called `name` may take over this claim's addresses.
    pub fn yields_to(&self, name: &ClaimName) -> bool {
        self.is_provisional() && self.name.is_in_namespace_of(name) && !name.is_egress()
    }

    /// Returns the ledger time at which the claim expires, or `None` if no TTL is running.
    pub fn release_at_ms(&self) -> Option<u64> {
        match self.state {
            ClaimState::Held { release_at_ms, .. } => release_at_ms,
            ClaimState::Bound { .. } => None,
        }
    }
}
