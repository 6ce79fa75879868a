//! Gives the calls of one pair their verdicts, from the counts of the nodes on their way. Pure.

use super::{CLOCKS_DIFFER_MS, Record};
use berth_proto::v1::FlowStage;
use std::collections::HashMap;

/// A sum of records. Without calls and open connections, its calls count in a later period.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub calls: u64,
    pub open: u64,
    pub first_wall_ms: u64,
    pub last_wall_ms: u64,
    /// The times of the first and the last call, which open connections may outlast.
    pub called_wall_ms: Option<[u64; 2]>,
}

/// One node's records of a pair, by their stages.
#[derive(Clone, Copy, Default)]
pub struct Stages {
    passed: Tally,
    sent: Tally,
    denied: Tally,
    audited: Tally,
}

/// All nodes' records of a pair.
#[derive(Default)]
pub struct Counts<'a> {
    /// The records of the destination's node.
    pub arrived: Stages,
    /// The records of the other nodes.
    pub on_the_way: HashMap<&'a str, Stages>,
}

impl Tally {
    pub fn is_empty(&self) -> bool {
        self.last_wall_ms == 0
    }

    /// Adds another time of the same pair, in which the same connections may have been open.
    pub fn add(&mut self, other: Self) {
        if self.is_empty() {
            *self = other;
        } else if !other.is_empty() {
            self.first_wall_ms = self.first_wall_ms.min(other.first_wall_ms);
            self.last_wall_ms = self.last_wall_ms.max(other.last_wall_ms);
            self.calls = self.calls.saturating_add(other.calls);
            self.open = self.open.max(other.open);
            let both = self.called_wall_ms.into_iter().chain(other.called_wall_ms);
            self.called_wall_ms =
                both.reduce(|one, other| [one[0].min(other[0]), one[1].max(other[1])]);
        }
    }

    /// The calls beyond a number; empty if there are none.
    fn beyond(self, calls: u64) -> Self {
        match self.calls.saturating_sub(calls) {
            0 => Self::default(),
            calls => Self {
                calls,
                open: 0,
                ..self
            },
        }
    }

    fn is_near(&self, other: Self) -> bool {
        let end_ms = self.last_wall_ms.min(other.last_wall_ms);
        !self.is_empty()
            && self
                .first_wall_ms
                .max(other.first_wall_ms)
                .saturating_sub(end_ms)
                <= CLOCKS_DIFFER_MS
    }
}

impl Stages {
    pub fn add(&mut self, record: &Record) {
        let tally = match record.stage {
            FlowStage::Passed => &mut self.passed,
            FlowStage::Sent => &mut self.sent,
            FlowStage::Denied => &mut self.denied,
            FlowStage::Audited => &mut self.audited,
        };
        tally.add(Tally {
            calls: record.calls,
            open: record.open,
            first_wall_ms: record.first_wall_ms,
            last_wall_ms: record.last_wall_ms,
            called_wall_ms: (record.calls > 0)
                .then_some([record.first_wall_ms, record.last_wall_ms]),
        });
    }

    pub fn is_empty(&self) -> bool {
        self.admitted().is_empty() && self.denied.is_empty()
    }

    pub fn calls(&self) -> u64 {
        self.admitted().calls.saturating_add(self.denied.calls)
    }

    /// A pod with rules of its own counts only the denials among its node's calls.
    fn admitted(&self) -> Tally {
        if self.denied.is_empty() {
            largest([self.passed, self.sent])
        } else {
            self.passed
        }
    }

    pub fn keep_denials(&mut self) {
        self.passed = Tally::default();
        self.sent = Tally::default();
    }

    /// The share of one of the callers behind a node's address. None = the calls of its time had no verdict, or both.
    pub fn share(&self, sent: Tally) -> Option<Self> {
        let part = |tally: Tally| {
            if tally.is_near(sent) {
                sent
            } else {
                Tally::default()
            }
        };
        let share = Self {
            passed: part(self.admitted()),
            sent: Tally::default(),
            denied: part(self.denied),
            audited: Tally {
                calls: part(self.audited).calls.min(self.audited.calls),
                ..part(self.audited)
            },
        };
        (share.passed.is_empty() != share.denied.is_empty()).then_some(share)
    }
}

impl Counts<'_> {
    /// The calls that were on their way to the destination's node. A node that has denied some overrules the others.
    pub fn sent(&self) -> Tally {
        let passed = |one: &Stages| largest([one.passed, one.sent]);
        let denying = self
            .on_the_way
            .values()
            .filter(|one| !one.denied.is_empty());
        let fewest = denying.map(passed).min_by_key(|one| one.calls);
        fewest.unwrap_or_else(|| largest(self.on_the_way.values().map(passed)))
    }

    /// `is_guarded`: the destination is a pod, so its node has the last word. `has_gap`: that node may have missed calls.
    pub fn verdicts(&self, is_guarded: bool, has_gap: bool) -> [(&'static str, Tally); 4] {
        let sent = self.sent();
        let mut allowed = self.arrived.admitted();
        let mut unknown = Tally::default();
        // Two nodes may count one call in different periods, so only a gap lets the sender's count add to the destination's.
        if !is_guarded {
            allowed = largest([allowed, sent]);
        } else if self.arrived.is_empty() {
            unknown = sent;
        } else if has_gap {
            unknown = sent.beyond(self.arrived.calls());
        }
        let nodes = || self.on_the_way.values().chain([&self.arrived]);
        let mut denied = Tally::default();
        nodes().for_each(|one| denied.add(one.denied));
        let mut audited = largest(nodes().map(|one| one.audited));
        let passed = if allowed.is_empty() {
            &mut unknown
        } else {
            &mut allowed
        };
        if audited.is_empty() || passed.calls > audited.calls {
            passed.calls -= audited.calls.min(passed.calls);
        } else {
            audited.open = std::mem::take(passed).open;
        }
        [
            ("allowed", allowed),
            ("unknown", unknown),
            ("denied", denied),
            ("audited", audited),
        ]
    }
}

/// Each place sees a call once, so the largest count is the most complete one.
fn largest(tallies: impl IntoIterator<Item = Tally>) -> Tally {
    let most = tallies
        .into_iter()
        .max_by_key(|one| (one.calls, one.open, one.last_wall_ms));
    most.unwrap_or_default()
}
