//! Collects conditions that administrators should be warned about: cloud jobs that take too long,
//! and elastic IPs (EIPs) on Berth's addresses.

use super::{CloudState, Effect, RunningJob};
use crate::term::CloudErrors;
use berth_cloud::conductor::STUCK_MS;
use berth_cloud::id::InstanceId;
use berth_domain::row::Job;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct SlowJob {
    pub job: Arc<Job>,
    /// The instance from which the job's ENI fails to detach, if that is the problem.
    pub stuck_on: Option<InstanceId>,
    /// The cause of the delay and its remedy, if they are known.
    pub why: Option<String>,
}

impl CloudState {
    pub(crate) fn slow_jobs(&self, now_ms: u64) -> Vec<SlowJob> {
        let ledger_ms = self.clock.ledger_ms(now_ms);
        let slow = |running: &RunningJob| {
            let job = running.conductor.job();
            let stuck_on = running
                .conductor
                .stuck_detach(now_ms)
                .map(|(on, _)| on.clone());
            // After a call with an unknown outcome, the job may have to wait in case that call
            // still takes effect. That wait is expected, so measure the delay from its end.
            let is_late = ledger_ms >= job.doubt_until_ms.unwrap_or(job.began_ms) + STUCK_MS;
            (is_late || stuck_on.is_some()).then(|| SlowJob {
                job: Arc::clone(job),
                stuck_on,
                why: running.stall_message(now_ms),
            })
        };
        self.conducting.values().filter_map(slow).collect()
    }

    /// Publishes which addresses had an elastic IP (EIP) at the last audit, and makes the nodes
    /// plan again if that has changed.
    pub(super) fn note_eips(&self, troubles: &mut CloudErrors, out: &mut Vec<Effect>) {
        let enis = self.audits.last().into_iter().flat_map(|(_, enis)| enis);
        let eips: BTreeMap<_, _> = enis.flat_map(|eni| eni.eips.clone()).collect();
        if eips != troubles.eips {
            troubles.eips = eips;
            out.push(Effect::Replan(self.pool_of.keys().copied().collect()));
        }
    }
}
