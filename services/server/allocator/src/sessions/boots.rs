//! Tracks the boots in which each node's runtime has called. Without an agent there is no other sign of a reboot.
//!
//! Boot ids have no order, but a machine is in one boot at a time, and each call's uptime says when it was made. A boot is over when
//! another began after its last call. If it then makes a new call, two machines use the node's name.

use berth_domain::id::{BootId, NodeId};
use berth_domain::row::Allocation;
use std::collections::BTreeMap;

/// Of one node; what else is heard of it is a mistake that somebody repeats.
const BOOTS_MAX: usize = 8;
/// Two kernels do not start so close together. The same one may show another boot id, as in a container.
const SAME_KERNEL_MS: u64 = 1_000;
/// Of a boot that this leader has never heard of, another one is the successor if it goes on to speak for so long.
const SPEAKS_FOR_MS: u64 = 5_000;
/// A kernel's start is estimated too late by the time that its quickest call was under way.
const TRANSIT_MS: i64 = 2_000;
/// No call outlives the longest deadline. So a boot whose clock has stood still is refused no longer than this.
const LATE_MS_MAX: u64 = 120_000;

/// When a call was made, by its machine's word.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    pub boot: &'a BootId,
    pub uptime_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Boots {
    /// Oldest first.
    nodes: BTreeMap<NodeId, Vec<Boot>>,
}

#[derive(Debug)]
struct Boot {
    id: BootId,
    /// When its kernel started, by this leader's clock, which may have begun later.
    started_ms: i64,
    /// The first and the last call's arrival; none = only the ledger shows this boot.
    first_ms: Option<u64>,
    last_ms: Option<u64>,
    first_add_ms: Option<u64>,
    /// This boot has called since it was last reported as a namesake.
    is_unreported: bool,
}

// === impl Boots ===

impl Boots {
    /// Begins a node's list with the boots of its binds, unless it has one.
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

    /// Records a call. If its boot speaks again after a newer one, returns that one.
    pub fn hear(&mut self, node: NodeId, call: Call<'_>, now_ms: u64) -> Option<BootId> {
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
        // What was under way for the shortest time says it best.
        own.started_ms = own.started_ms.min(started_ms);
        own.first_ms.get_or_insert(now_ms);
        own.last_ms = Some(now_ms);
        own.is_unreported = true;
        let other = newer.rfind(|other| other.is_unreported)?;
        other.is_unreported = own.called_before(call, other, other.first_ms?, now_ms);
        (!other.is_unreported).then(|| other.id.clone())
    }

    /// Makes a boot the node's newest at its first ADD. False for every further ADD.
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

    /// The newer boot whose ADD has overtaken this call.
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

    /// For how long its successor was heard of; none = this boot may be the node's.
    pub(crate) fn over_for(&self, node: NodeId, id: &BootId, now_ms: u64) -> Option<u64> {
        let boots = self.nodes.get(&node)?;
        let own = boots.iter().find(|boot| boot.id == *id);
        let others = boots.iter().filter(|other| other.id != *id);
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

    /// Whether this boot may have made the call before the other one was heard, at `heard_ms`.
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
            return (self.last_ms? >= first_ms + SPEAKS_FOR_MS).then_some(first_ms);
        };
        let is_same_kernel = self.started_ms.abs_diff(started_ms) <= SAME_KERNEL_MS;
        let began_later = self.started_ms >= signed(last_ms);
        (first_ms > last_ms && (is_same_kernel || began_later)).then_some(first_ms)
    }
}

/// No clock counts so far.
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
            boots.hear(NODE, call, *now_ms);
        }
        boots
    }

    /// Promise: a boot is over from when one is heard of that began after its last word, and not before.
    #[test]
    fn the_next_boot_ends_one() {
        let first = ("a", 900_000, 10_000);
        assert_eq!(heard(&[first]).over_for(NODE, &boot("a"), 99_000), None);
        let boots = heard(&[first, ("b", 5_000, 60_000), ("b", 35_000, 90_000)]);
        assert_eq!(boots.over_for(NODE, &boot("a"), 99_000), Some(39_000));
        assert_eq!(boots.over_for(NODE, &boot("b"), 99_000), None);
        assert_eq!(boots.over_for(NodeId(2), &boot("a"), 99_000), None);
        // The same kernel under another boot id, as a test has it.
        let renamed = heard(&[first, ("b", 901_000, 11_000)]);
        assert_eq!(renamed.over_for(NODE, &boot("a"), 21_000), Some(10_000));
    }

    /// Promise: of two machines under one name neither ends the other, although one of them is silent: the other had begun before.
    #[test]
    fn two_machines_end_nobody() {
        let boots = heard(&[("a", 900_000, 10_000), ("b", 600_000, 20_000)]);
        let turns = heard(&[("a", 9, 10), ("b", 19, 20), ("a", 29, 30), ("b", 39, 40)]);
        for name in ["a", "b"] {
            assert_eq!(boots.over_for(NODE, &boot(name), 99_000), None, "{name}");
            assert_eq!(turns.over_for(NODE, &boot(name), 99_000), None, "{name}");
        }
    }

    /// Promise: what comes late of an older boot ends nothing of this one, also if a new leader hears of it first.
    #[test]
    fn a_late_word_ends_nothing() {
        let late = ("a", 900_000, 61_000);
        let boots = heard(&[("b", 5_000, 60_000), late]);
        assert_eq!(boots.over_for(NODE, &boot("b"), 99_000), None);
        assert_eq!(heard(&[late]).over_for(NODE, &boot("b"), 99_000), None);
        let speaks = heard(&[("b", 5_000, 60_000), ("b", 10_000, 65_000)]);
        assert_eq!(speaks.over_for(NODE, &boot("a"), 99_000), Some(39_000));
    }
}
