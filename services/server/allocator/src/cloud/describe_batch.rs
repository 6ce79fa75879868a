//! Batches the ENI queries of cloud jobs. One API call can describe 100 ENIs, so even many waiting
//! jobs need few calls.

use berth_cloud::call::{DescribeNetworkInterfaces, ENIS_PER_CALL};
use berth_cloud::conductor::{EniQuery, URGENT_POLL_EVERY_MS};
use berth_cloud::eni::{Eni, PartialEni};
use berth_cloud::id::EniId;
use berth_domain::id::JobId;
use std::collections::{BTreeMap, BTreeSet};

/// The minimum interval between two batches of ENI queries, if no pod is waiting for them.
const EVERY_MS: u64 = 1_000;
/// The minimum interval between two batches of ENI queries while a pod is waiting.
const EVERY_AWAITED_MS: u64 = URGENT_POLL_EVERY_MS;
/// How long the first query of a batch waits for other queries to join it, if no pod is waiting.
const GATHER_MS: u64 = 200;

/// How long the first query of a batch waits for others while a pod is waiting. This is enough to
/// combine the ENIs that a node requested together.
const GATHER_AWAITED_MS: u64 = 25;

/// How urgent an ENI query is, depending on what is waiting for its result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    #[default]
    Background,
    Pod,
    /// A pod cannot get its static address until the query is answered.
    StaticPod,
}

/// Collects the ENI queries of cloud jobs until the next batch is due.
#[derive(Debug, Default)]
pub(super) struct DescribeBatch {
    wanted: BTreeMap<EniQuery, BTreeSet<JobId>>,
    first_wanted_at_ms: u64,
    urgency: Urgency,
    last_ms: Option<u64>,
}

/// An ENI query in progress, whose result may span several pages.
#[derive(Debug)]
pub(super) struct DescribeInFlight {
    /// The call that fetches the next page.
    pub call: DescribeNetworkInterfaces,
    /// The cloud jobs that are waiting for the result.
    pub jobs: BTreeSet<JobId>,
    /// The ENIs from the pages received so far.
    pub enis: Vec<Eni>,
    /// The ENIs of other users on those pages that could be read only in part.
    pub partial: Vec<PartialEni>,
}

// === impl DescribeBatch ===

impl DescribeBatch {
    pub(crate) fn add_query(&mut self, look: EniQuery, job: JobId, urgency: Urgency, now_ms: u64) {
        if self.wanted.is_empty() {
            self.first_wanted_at_ms = now_ms;
        }
        self.urgency = self.urgency.max(urgency);
        self.wanted.entry(look).or_default().insert(job);
    }

    /// Returns the time from which [`Self::take`] returns the next batch, or `None` if no query is
    /// waiting.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let (gather_ms, every_ms) = match self.urgency {
            Urgency::StaticPod => (0, EVERY_AWAITED_MS),
            Urgency::Pod => (GATHER_AWAITED_MS, EVERY_AWAITED_MS),
            Urgency::Background => (GATHER_MS, EVERY_MS),
        };
        let gathered_ms = self.first_wanted_at_ms + gather_ms;
        let next_ms = self.last_ms.map_or(0, |last_ms| last_ms + every_ms);
        (!self.wanted.is_empty()).then_some(gathered_ms.max(next_ms))
    }

    /// Removes all waiting queries, and combines them into as few API calls as possible. Returns an
    /// empty list if the batch is not due yet.
    pub fn take(&mut self, now_ms: u64) -> Vec<DescribeInFlight> {
        if self.due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return Vec::new();
        }
        self.last_ms = Some(now_ms);
        self.urgency = Urgency::Background;
        let mut taken = Vec::new();
        let mut named: Vec<(EniId, BTreeSet<JobId>)> = Vec::new();
        for (look, jobs) in std::mem::take(&mut self.wanted) {
            match look {
                EniQuery::Eni(eni) => named.push((eni, jobs)),
                other => taken.push(DescribeInFlight::new(other.filter(), jobs)),
            }
        }
        for chunk in named.chunks(ENIS_PER_CALL) {
            let call = DescribeNetworkInterfaces {
                enis: chunk.iter().map(|(eni, _)| eni.clone()).collect(),
                ..DescribeNetworkInterfaces::default()
            };
            let jobs = chunk.iter().flat_map(|(_, jobs)| jobs.iter().copied());
            taken.push(DescribeInFlight::new(call, jobs.collect()));
        }
        taken
    }
}

// === impl DescribeInFlight ===

impl DescribeInFlight {
    fn new(call: DescribeNetworkInterfaces, jobs: BTreeSet<JobId>) -> Self {
        Self {
            call,
            jobs,
            enis: Vec::new(),
            partial: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn eni(number: u32) -> EniQuery {
        EniQuery::Eni(EniId::new(format!("eni-{number}")).expect("a name"))
    }

    /// Promise: a hundred ENIs are looked at by one call, once a second at most, and whoever comes meanwhile is in the next.
    #[test]
    fn many_are_one_call() {
        let mut describe_batch = DescribeBatch::default();
        assert_eq!(describe_batch.due_ms(), None);
        for number in 0..100 {
            describe_batch.add_query(
                eni(number),
                JobId(u64::from(number)),
                Urgency::Background,
                50,
            );
        }
        assert!(describe_batch.take(249).is_empty());
        let taken = describe_batch.take(250);
        assert_eq!(
            (taken.len(), taken[0].call.enis.len(), taken[0].jobs.len()),
            (1, 100, 100)
        );
        for number in 0..101 {
            describe_batch.add_query(
                eni(number),
                JobId(u64::from(number)),
                Urgency::Background,
                300,
            );
        }
        assert_eq!(describe_batch.due_ms(), Some(1_250));
        assert_eq!(describe_batch.take(1_250).len(), 2);
        assert_eq!(describe_batch.due_ms(), None);
        // All that is wanted goes with what a pod waits for.
        describe_batch.add_query(eni(1), JobId(1), Urgency::Background, 1_300);
        assert_eq!(describe_batch.due_ms(), Some(2_250));
        describe_batch.add_query(eni(2), JobId(2), Urgency::StaticPod, 1_310);
        assert_eq!(describe_batch.due_ms(), Some(1_500));
        assert_eq!(describe_batch.take(1_500)[0].jobs.len(), 2);
    }
}
