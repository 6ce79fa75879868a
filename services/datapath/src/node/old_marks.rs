//! Handles upgrades from release 0.3.0, which used a different packet mark.
//!
//! The mark identifies Service connections that the node routes back through their pod. Release
//! 0.3.0 used a bit for it that Talos also uses.

use tracing::warn;

use super::Node;
use crate::kernel::{Item, Kernel, Mark, Selector, VIA_POD_MARK};
use crate::pods::plan::{Items, rule};

const OLD_MARK: Mark = Mark::with(0x40);

impl Node {
    /// Adds routing rules for the new packet mark next to those for the old one. Call this before
    /// writing the policy table, which then sets the new mark.
    pub fn upgrade_rules(&self) {
        if !self.is_used() {
            return;
        }
        let added = Kernel::open().and_then(|mut kernel| {
            let present = kernel.items_except_routes()?;
            present
                .iter()
                .filter_map(rule_with_new_mark)
                .try_for_each(|rule| kernel.add(&rule))
        });
        if let Err(reason) = added {
            warn!(%reason, "cannot update the routing rules of an earlier release; retrying");
        }
    }

    /// Returns the routing rules for the packet mark of release 0.3.0, as long as they are still
    /// needed. The old policy table keeps setting that mark until the agent has received the
    /// policies and replaced the table.
    pub(super) fn old_rules_in_use(&self, present: &Items) -> Items {
        let old = present
            .iter()
            .filter(|item| rule_with_new_mark(item).is_some());
        old.filter(|_| !self.has_written_policy_table())
            .cloned()
            .collect()
    }
}

fn rule_with_new_mark(item: &Item) -> Option<Item> {
    let Item::Rule {
        priority,
        selector: Selector::FromMarked(pod, OLD_MARK),
        table,
    } = *item
    else {
        return None;
    };
    Some(rule(
        priority,
        Selector::FromMarked(pod, Mark::with(VIA_POD_MARK)),
        table,
    ))
}
