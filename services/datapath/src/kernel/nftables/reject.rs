//! Lets a table work on a kernel that lacks the nftables expression `reject`. Rules that would
//! reject a packet drop it instead. This module does no I/O.

use std::sync::Arc;

use super::{Step, Table};

impl Step {
    pub(super) fn is_reject(&self) -> bool {
        matches!(
            self,
            Self::Reset | Self::Prohibit { .. } | Self::Refuse { .. }
        )
    }
}

impl Table {
    /// Changes every `reject` rule into a rule that drops the packet silently.
    pub(super) fn replace_rejects_with_drops(&mut self) {
        for chain in &mut self.chains {
            let rules = Arc::make_mut(&mut chain.rules).iter_mut();
            let steps = rules.flat_map(|rule| &mut rule.steps);
            for step in steps.filter(|step| step.is_reject()) {
                *step = Step::Drop;
            }
        }
    }
}
