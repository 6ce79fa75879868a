//! Chooses how to plan, depending on which of four situations applies:
//! * An administrator is rebuilding the raft cluster.
//! * The cluster has a leader.
//! * The cluster has not been created yet.
//! * The cluster has lost its leader.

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
/// progress for this long. After the first server has started, berthctl waits for each of the other
/// two servers: for one minute, or for five minutes in releases before 0.10.0.
const FINISHED_AFTER: Duration = Duration::from_secs(600);

/// Returns the operator's next step. If the servers are waiting for something, the result also
/// explains what.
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

/// Returns false if the leader belongs to an old raft cluster that has since been replaced. The
/// planner then acts as if there were no leader. The old leader's data is just one more candidate
/// to rebuild from.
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

/// Chooses the next step while `kubectl berth restore` or `kubectl berth recover` is running. The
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
