//! Merges the steps of all workloads in time order. It stores only each workload's next step, and
//! the stop of each running pod.

use std::collections::BTreeMap;
use std::time::Duration;

use super::plan::Step;

/// An iterator over one workload's steps in time order. It may be infinite.
type Workload<'a> = Box<dyn Iterator<Item = Entry> + 'a>;

pub(super) struct Entry {
    pub(super) at: Duration,
    pub(super) step: Step,
    /// If this step starts a pod, the time at which that pod stops.
    pub(super) until: Option<Duration>,
}

/// The upcoming steps of a run. Iterating yields them in time order, up to the run's `length`.
pub(super) struct Agenda<'a> {
    pub(super) length: Duration,
    /// The pending steps, keyed by time and insertion order. Steps with the same time keep that
    /// order, so a pod stops before its replacement starts.
    pending: BTreeMap<(Duration, u64), (Entry, Option<Workload<'a>>)>,
    added: u64,
}

impl Entry {
    pub(super) fn new(at: Duration, step: Step) -> Self {
        Self {
            at,
            step,
            until: None,
        }
    }
}

impl<'a> Agenda<'a> {
    pub(super) fn new(length: Duration) -> Self {
        Self {
            length,
            pending: BTreeMap::new(),
            added: 0,
        }
    }

    pub(super) fn add_workload(&mut self, workload: impl Iterator<Item = Entry> + 'a) {
        self.advance(Box::new(workload));
    }

    pub(super) fn add_step(&mut self, at: Duration, step: Step) {
        self.insert(Entry::new(at, step), None);
    }

    /// Schedules the stop of the pod that `start` starts, if the entry has a stop time.
    pub(super) fn add_stop(&mut self, start: &Entry) {
        if let Step::Start { replica, .. } = start.step
            && let Some(until) = start.until
        {
            self.add_step(until, Step::Stop { replica });
        }
    }

    #[cfg(test)]
    pub(super) fn pending_steps(&self) -> usize {
        self.pending.len()
    }

    fn advance(&mut self, mut workload: Workload<'a>) {
        if let Some(entry) = workload.next() {
            self.insert(entry, Some(workload));
        }
    }

    fn insert(&mut self, entry: Entry, rest: Option<Workload<'a>>) {
        if entry.at < self.length {
            self.pending.insert((entry.at, self.added), (entry, rest));
            self.added += 1;
        }
    }
}

impl Iterator for Agenda<'_> {
    type Item = (Duration, Step);

    fn next(&mut self) -> Option<Self::Item> {
        let (_, (entry, rest)) = self.pending.pop_first()?;
        self.add_stop(&entry);
        if let Some(workload) = rest {
            self.advance(workload);
        }
        Some((entry.at, entry.step))
    }
}
