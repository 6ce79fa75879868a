//! Chooses which of the four situations applies: an administrator is rebuilding the cluster, it has
//! a leader, it is yet to be created, or it has lost its leader.

use std::time::Duration;

use crate::data::Inventory;
use crate::decision::{Decision, Step};
use crate::facts::{Facts, Leader, Lock};
use crate::finding::Finding;
use crate::record::SERVERS;
use crate::{founding, outage, recording, serving, upkeep, volumes};

/// berthctl takes a lock for a manual rebuild. The operator releases that lock if berthctl records
/// no progress within this time.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// A manual rebuild counts as finished if the cluster has a leader and berthctl has recorded no
/// progress for this long. Once the first server runs, berthctl waits at most five minutes for each
/// of the other two servers, which makes ten minutes.
const FINISHED_AFTER: Duration = Duration::from_secs(600);

/// Returns the operator's next step, and the reason why the servers wait.
pub fn plan(facts: &Facts) -> Decision {
    let inventory = &Inventory::of(facts);
    let leader = facts.leader.as_ref();
    let leader = leader.filter(|leader| is_current(facts, inventory, leader));
    if let Lock::Person(progress) = &facts.lock
        && (leader.is_none() || facts.lock_age < FINISHED_AFTER)
    {
        return assist(facts, leader, progress);
    }
    let mut decision = match leader {
        Some(leader) => serving::plan(facts, inventory, leader),
        None if facts.has_begun => outage::plan(facts, inventory),
        None => founding::plan(facts, inventory),
    };
    let correction = recording::correct(facts, inventory, leader.is_some());
    decision.step = correction.or(decision.step);
    decision
}

/// Returns false if the leader belongs to an old cluster that a newer cluster has replaced. The
/// planner then acts as if there were no leader, and treats that server's data as one more possible
/// source for a rebuild.
fn is_current(facts: &Facts, inventory: &Inventory, leader: &Leader) -> bool {
    match recording::summary_of(facts, leader) {
        Some(summary) => !inventory.is_replaced(summary),
        None => facts
            .record
            .cluster
            .iter()
            .all(|own| own.cluster_id == leader.cluster_id),
    }
}

/// Plans for the time in which `kubectl berth restore` or `kubectl berth recover` is running. The
/// operator then takes only the steps that those commands need, such as providing volumes.
fn assist(facts: &Facts, leader: Option<&Leader>, progress: &str) -> Decision {
    let is_abandoned = progress.is_empty() && facts.lock_age > ABANDONED_AFTER;
    let step = is_abandoned
        .then_some(Step::Unlock)
        .or_else(|| recording::record_members(facts, leader?, None))
        .or_else(|| upkeep::mark(facts, None))
        .or_else(|| volumes::provision_empty(facts, &[], SERVERS.len()))
        .or_else(|| volumes::unblock(facts));
    let cause = "`kubectl berth recover` or `kubectl berth restore` has stopped the servers. If that \
                 command was interrupted, run it again";
    Decision {
        step,
        finding: leader.is_none().then(|| Finding::new(cause, [])),
        is_outage: leader.is_none(),
        is_cut_off: false,
    }
}
