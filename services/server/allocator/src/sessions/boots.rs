//! Tracks the boot IDs in the CNI calls of each node's container runtime. On a node without an
//! agent, a new boot ID is the only sign of a reboot.
//!
//! Boot IDs do not show which boot came first. However, a machine is in only one boot at a time,
//! and each call includes the machine's uptime. The uptime shows when the boot started and when the
//! call was made. A boot has ended if another boot started after its last call. If the ended boot
//! then makes a new call, two machines must be using the node's name.

use berth_domain::id::{BootId, NodeId};
use berth_domain::row::Allocation;
use std::collections::BTreeMap;

/// The maximum number of boots that are tracked per node. More can only come from a repeated
/// misconfiguration.
const BOOTS_MAX: usize = 8;
/// Two boot IDs whose start times are this close belong to the same kernel, because no machine
/// reboots that fast. One kernel can show several boot IDs, for example in containers.
const SAME_KERNEL_MS: u64 = 1_000;
/// This leader may never have received a call from a node's previous boot. In that case, a new boot
/// counts as its successor only after making calls for this long.
const SUCCESSOR_ACTIVE_MS: u64 = 5_000;
/// The time allowed for a call to travel to the leader. A boot's start time is estimated from its
/// calls, so the estimate is late by the travel time of the fastest call.
const TRANSIT_MS: i64 = 2_000;
/// How long after a reboot calls from the old boot are rejected as late. No real call can be older
/// than this, because it is the longest deadline. Without a limit, a machine whose clock was paused
/// could be rejected forever.
const LATE_MS_MAX: u64 = 120_000;

/// The boot in which a CNI call was made, and the machine's uptime at that moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    pub boot: &'a BootId,
    pub uptime_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Boots {
    /// The known boots of each node, oldest first.
    nodes: BTreeMap<NodeId, Vec<Boot>>,
}

#[derive(Debug)]
struct Boot {
    id: BootId,
    /// The estimated start time of the boot, on this leader's clock. It is negative if the boot
    /// began before that clock.
    started_ms: i64,
    /// The arrival times of the boot's first and last call. They are `None` if the boot is known
    /// only from the ledger.
    first_ms: Option<u64>,
    last_ms: Option<u64>,
    first_add_ms: Option<u64>,
    /// True if this boot has made a call since the last warning that named it as one of two
    /// machines with the same node name.
    is_unreported: bool,
}

// === impl Boots ===

impl Boots {
    /// Initializes a node's list of boots from its allocations in the ledger, unless the list
    /// already exists.
    pub fn load<'a>(
        &mut self,
        node: NodeId,
        rows: impl Iterator<Item = &'a Allocation>,
        ledger_ms: u64,
        now_ms: u64,
    ) {
        self.nodes.entry(node).or_insert_with(|| {
            let mut rows = Vec::from_iter(rows.filter(|row| !row.boot.as_str().is_empty()));
            rows.sort_by_key(|row| (row.generation, row.invoked_at_ms));
            let mut boots: Vec<Boot> = Vec::new();
            for row in rows {
                let age_ms = ledger_ms.saturating_sub(row.bound_at_ms);
                let uptime_ms = row.invoked_at_ms.saturating_add(age_ms);
                boots.retain(|boot| boot.id != row.boot);
                boots.push(Boot::new(&row.boot, uptime_ms, now_ms));
            }
            boots
        });
    }

    /// Records a CNI call, and detects two machines that share the node's name. The sign of that is
    /// a new call from a boot that a newer boot had already replaced. In that case, this returns
    /// the ID of the newer boot.
    pub fn record_call(&mut self, node: NodeId, call: Call<'_>, now_ms: u64) -> Option<BootId> {
        if call.boot.as_bytes().is_empty() {
            return None;
        }
        let new = Boot::new(call.boot, call.uptime_ms, now_ms);
        let started_ms = new.started_ms;
        let boots = self.nodes.entry(node).or_default();
        if boots.iter().all(|boot| boot.id != new.id) {
            if boots.len() >= BOOTS_MAX {
                boots.remove(0);
            }
            boots.push(new);
        }
        let mut newer = boots.iter_mut();
        let own = newer.find(|boot| boot.id == *call.boot)?;
        // Keep the earliest estimate of the start time. It comes from the call with the shortest
        // transit time, and is the most accurate.
        own.started_ms = own.started_ms.min(started_ms);
        own.first_ms.get_or_insert(now_ms);
        own.last_ms = Some(now_ms);
        own.is_unreported = true;
        let other = newer.rfind(|other| other.is_unreported)?;
        other.is_unreported = own.called_before(call, other, other.first_ms?, now_ms);
        (!other.is_unreported).then(|| other.id.clone())
    }

    /// Records an ADD. The first ADD of a boot makes it the node's newest boot, and returns true.
    /// Later ADDs return false.
    pub fn record_add(&mut self, node: NodeId, id: &BootId, now_ms: u64) -> bool {
        let boots = self.nodes.entry(node).or_default();
        let is_first = |boot: &Boot| boot.id == *id && boot.first_add_ms.is_none();
        let Some(at) = boots.iter().position(is_first) else {
            return false;
        };
        boots[at].first_add_ms = Some(now_ms);
        boots[at..].rotate_left(1);
        true
    }

    /// Detects a call that arrived late, after the node had rebooted. If the call was made before
    /// the first ADD of a newer boot, returns the ID of that boot.
    pub fn overtaken_by(&self, node: NodeId, call: Call<'_>, now_ms: u64) -> Option<BootId> {
        let mut newer = self.nodes.get(&node)?.iter();
        let own = newer.find(|boot| boot.id == *call.boot)?;
        let other = newer.rfind(|other| other.first_add_ms.is_some())?;
        own.called_before(call, other, other.first_add_ms?, now_ms)
            .then(|| other.id.clone())
    }

    pub fn last_heard_ms(&self, node: NodeId, id: &BootId) -> Option<u64> {
        let mut boots = self.nodes.get(&node)?.iter();
        boots.find(|boot| boot.id == *id)?.last_ms
    }

    /// Returns how long ago a later boot than `id` made its first call. Returns `None` if `id` may
    /// still be the node's current boot. Only boots for which `is_same_machine` is true count.
    pub(crate) fn rebooted_ms_ago(
        &self,
        node: NodeId,
        id: &BootId,
        now_ms: u64,
        is_same_machine: impl Fn(&BootId) -> bool,
    ) -> Option<u64> {
        let boots = self.nodes.get(&node)?;
        let own = boots.iter().find(|boot| boot.id == *id);
        let others = boots
            .iter()
            .filter(|other| other.id != *id && is_same_machine(&other.id));
        let since_ms = others
            .filter_map(|other| other.follows_since_ms(own))
            .min()?;
        Some(now_ms.saturating_sub(since_ms))
    }
}

// === impl Boot ===

impl Boot {
    fn new(id: &BootId, uptime_ms: u64, now_ms: u64) -> Self {
        Self {
            id: id.clone(),
            started_ms: signed(now_ms).saturating_sub(signed(uptime_ms)),
            first_ms: None,
            last_ms: None,
            first_add_ms: None,
            is_unreported: false,
        }
    }

    /// Returns true if `call`, which comes from this boot, may have been made before `heard_ms`.
    /// That is the time at which a call from the `other` boot arrived.
    fn called_before(&self, call: Call<'_>, other: &Self, heard_ms: u64, now_ms: u64) -> bool {
        let made_ms = self.started_ms.saturating_add(signed(call.uptime_ms));
        made_ms <= signed(heard_ms).max(other.started_ms + TRANSIT_MS)
            && now_ms <= heard_ms + LATE_MS_MAX
    }

    fn follows_since_ms(&self, before: Option<&Self>) -> Option<u64> {
        let first_ms = self.first_ms?;
        let Some(&Self {
            started_ms,
            last_ms: Some(last_ms),
            ..
        }) = before
        else {
            return (self.last_ms? >= first_ms + SUCCESSOR_ACTIVE_MS).then_some(first_ms);
        };
        let is_same_kernel = self.started_ms.abs_diff(started_ms) <= SAME_KERNEL_MS;
        let began_later = self.started_ms >= signed(last_ms);
        (first_ms > last_ms && (is_same_kernel || began_later)).then_some(first_ms)
    }
}

/// Converts a time to `i64`. Real clocks never reach the value at which this saturates.
fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn boot(name: &str) -> BootId {
        BootId::new(name).expect("a name")
    }

    /// (boot, uptime, when it is heard of), in order.
    fn heard(all: &[(&str, u64, u64)]) -> Boots {
        let mut boots = Boots::default();
        for (name, uptime_ms, now_ms) in all {
            let call = Call {
                boot: &boot(name),
                uptime_ms: *uptime_ms,
            };
            boots.record_call(NODE, call, *now_ms);
        }
        boots
    }

    /// Promise: a boot is over from when one is heard of that began after its last word, and not before.
    #[test]
    fn the_next_boot_ends_one() {
        let first = ("a", 900_000, 10_000);
        assert_eq!(
            heard(&[first]).rebooted_ms_ago(NODE, &boot("a"), 99_000, |_| true),
            None
        );
        let boots = heard(&[first, ("b", 5_000, 60_000), ("b", 35_000, 90_000)]);
        assert_eq!(
            boots.rebooted_ms_ago(NODE, &boot("a"), 99_000, |_| true),
            Some(39_000)
        );
        assert_eq!(
            boots.rebooted_ms_ago(NODE, &boot("b"), 99_000, |_| true),
            None
        );
        assert_eq!(
            boots.rebooted_ms_ago(NodeId(2), &boot("a"), 99_000, |_| true),
            None
        );
        // The same kernel under another boot id, as a test has it.
        let renamed = heard(&[first, ("b", 901_000, 11_000)]);
        assert_eq!(
            renamed.rebooted_ms_ago(NODE, &boot("a"), 21_000, |_| true),
            Some(10_000)
        );
    }

    /// Promise: of two machines under one name neither ends the other, although one of them is silent: the other had begun before.
    #[test]
    fn two_machines_end_nobody() {
        let boots = heard(&[("a", 900_000, 10_000), ("b", 600_000, 20_000)]);
        let turns = heard(&[("a", 9, 10), ("b", 19, 20), ("a", 29, 30), ("b", 39, 40)]);
        for name in ["a", "b"] {
            assert_eq!(
                boots.rebooted_ms_ago(NODE, &boot(name), 99_000, |_| true),
                None,
                "{name}"
            );
            assert_eq!(
                turns.rebooted_ms_ago(NODE, &boot(name), 99_000, |_| true),
                None,
                "{name}"
            );
        }
    }

    /// Promise: what comes late of an older boot ends nothing of this one, also if a new leader hears of it first.
    #[test]
    fn a_late_word_ends_nothing() {
        let late = ("a", 900_000, 61_000);
        let boots = heard(&[("b", 5_000, 60_000), late]);
        assert_eq!(
            boots.rebooted_ms_ago(NODE, &boot("b"), 99_000, |_| true),
            None
        );
        assert_eq!(
            heard(&[late]).rebooted_ms_ago(NODE, &boot("b"), 99_000, |_| true),
            None
        );
        let speaks = heard(&[("b", 5_000, 60_000), ("b", 10_000, 65_000)]);
        assert_eq!(
            speaks.rebooted_ms_ago(NODE, &boot("a"), 99_000, |_| true),
            Some(39_000)
        );
    }
}
