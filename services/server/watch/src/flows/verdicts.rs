//! Decides whether the connections between one source and destination were allowed or denied, using
//! the counts of the nodes that they passed. This module does no I/O.

use super::{CLOCKS_DIFFER_MS, Record};
use berth_proto::v1::{FlowStage, FlowVerdict};
use std::collections::HashMap;

/// The sum of several flow records.
///
/// Both `calls` and `open` can be 0 even though there were connections. Those connections are then
/// counted in the records of a later period.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub calls: u64,
    pub open: u64,
    pub first_wall_ms: u64,
    pub last_wall_ms: u64,
    /// The times at which the first and the last connection were opened. Connections may stay open
    /// for longer.
    pub called_wall_ms: Option<[u64; 2]>,
}

/// One node's flow records for a source and destination, summed up separately for each stage
/// (passed, sent, denied, audited).
#[derive(Clone, Copy, Default)]
pub struct Stages {
    passed: Tally,
    sent: Tally,
    denied: Tally,
    audited: Tally,
}

/// The flow records of all nodes for one source and destination.
#[derive(Default)]
pub struct Counts<'a> {
    /// The records of the node on which the destination pod runs.
    pub arrived: Stages,
    /// The records of all other nodes, keyed by node name.
    pub on_the_way: HashMap<&'a str, Stages>,
}

impl Tally {
    pub fn is_empty(&self) -> bool {
        self.last_wall_ms == 0
    }

    /// Adds the counts of another period for the same source and destination. The number of open
    /// connections is the maximum rather than the sum, because the same connections may be open in
    /// both periods.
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
                both.reduce(|times, other| [times[0].min(other[0]), times[1].max(other[1])]);
        }
    }

    /// Returns the connections in excess of `calls`, or an empty tally if there are no more than
    /// that.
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

    /// Returns the connections that this node let through.
    ///
    /// `sent` counts connections on their way to a pod whose own rules may still deny them. So if
    /// any connection was denied, `sent` is unreliable and only `passed` is used.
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

    /// Returns the part of these counts that belongs to one of the pods behind a masqueraded
    /// address. `sent` is what that pod sent.
    ///
    /// The pod's connections get the verdict that this node gave to connections at the same time.
    /// Returns `None` if it gave both verdicts then (allowed and denied), or none.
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
    /// Returns the connections that the other nodes forwarded towards the destination's node. This
    /// is normally the highest count of any node. But if a node denied some connections, its count
    /// is used, because only those that it passed could arrive.
    pub fn sent(&self) -> Tally {
        let passed = |stages: &Stages| largest([stages.passed, stages.sent]);
        let denying = self
            .on_the_way
            .values()
            .filter(|stages| !stages.denied.is_empty());
        let fewest = denying.map(passed).min_by_key(|tally| tally.calls);
        fewest.unwrap_or_else(|| largest(self.on_the_way.values().map(passed)))
    }

    /// Returns the counts of allowed, unknown, denied and audited connections. `is_guarded` is true
    /// if the destination is a pod, so that its node makes the final decision. `has_gap` is true if
    /// that node may have missed connections.
    pub fn verdicts(&self, is_guarded: bool, has_gap: bool) -> [(FlowVerdict, Tally); 4] {
        let sent = self.sent();
        let mut allowed = self.arrived.admitted();
        let mut unknown = Tally::default();
        // Connections that were sent but not recorded at the destination get the verdict "unknown".
        // If the destination's node recorded some of them, do this only if its records have a gap.
        // Otherwise the two nodes may simply have counted the same connection in different periods.
        if !is_guarded {
            allowed = largest([allowed, sent]);
        } else if self.arrived.is_empty() {
            unknown = sent;
        } else if has_gap {
            unknown = sent.beyond(self.arrived.calls());
        }
        let nodes = || self.on_the_way.values().chain([&self.arrived]);
        let mut denied = Tally::default();
        nodes().for_each(|stages| denied.add(stages.denied));
        let mut audited = largest(nodes().map(|stages| stages.audited));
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
            (FlowVerdict::Allowed, allowed),
            (FlowVerdict::Unknown, unknown),
            (FlowVerdict::Denied, denied),
            (FlowVerdict::Audited, audited),
        ]
    }
}

/// Returns the tally with the most connections. Each observation point counts a connection at most
/// once, so the largest count is the most complete.
fn largest(tallies: impl IntoIterator<Item = Tally>) -> Tally {
    let most = tallies
        .into_iter()
        .max_by_key(|tally| (tally.calls, tally.open, tally.last_wall_ms));
    most.unwrap_or_default()
}
