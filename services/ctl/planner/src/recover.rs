//! Plans `kubectl berth recover`, which rebuilds the cluster from the data of a surviving server.

use berth_disks::{Candidate, choose};

use crate::facts::Facts;
use crate::plan::{Plan, Recovery};
use crate::progress::Progress;
use crate::step::{Change, Ending, Planned, Question, Refusal, Source, Step, change, refuse, take};
use crate::survivors::{self, Survivor};
use crate::task::{Job, Origin, Place, Task};
use crate::{backups, helper, servers, volumes};

const RESTORE: &str = "restore a backup with `kubectl berth restore`";

/// Plans the recovery until the new cluster's data is complete. `is_other_ledger` is true with
/// `--other-ledger continue`.
pub fn advance(facts: &Facts, is_other_ledger: bool, notes: &mut Vec<String>) -> Planned<Ending> {
    let cluster = &facts.cluster;
    if let Some(source) = &facts.journal.source {
        servers::replace_data(facts, source, notes)?;
        // Record the decision first, because a run that only starts the servers records none.
        if !cluster.undecided.is_empty() && facts.journal.decided().is_none() {
            return change(Change::Decide(cluster.undecided.clone()));
        }
        return servers::commit(cluster);
    }
    if !facts.journal.has_stopped() {
        check_may_stop(facts, is_other_ledger)?;
    }
    let unchanged = Progress::Stopped {
        survivor: cluster.survivor().map(str::to_owned),
        ignores_copy: cluster.ignores_copy(),
    };
    servers::stop(facts, unchanged, notes)?;
    let (plan, source) = plan(facts, is_other_ledger, notes)?;
    if facts.request.is_plan_only {
        return Ok(Ending::Planned(Box::new(plan)));
    }
    take(Step::Confirm(Box::new(plan), source))
}

fn check_may_stop(facts: &Facts, is_other_ledger: bool) -> Planned<()> {
    let cluster = &facts.cluster;
    let has_other_ledger = !cluster.undecided.is_empty()
        || cluster.folders.iter().any(|folder| folder.is_other_ledger);
    // After an interruption, a refusal here would leave the servers stopped.
    if is_other_ledger && !has_other_ledger && cluster.progress().is_none() {
        return refuse_without_other_ledger();
    }
    if cluster.has_leader() && !is_other_ledger {
        return refuse(
            "the servers have a leader, so there is nothing to recover",
            "if you have just run a recovery, check its progress with `kubectl berth recover status`",
        );
    }
    servers::check_stoppable(cluster)?;
    if !facts.request.is_plan_only {
        volumes::check_replaceable(cluster)?;
    }
    // The servers' data can only be read while they are stopped. If they are working, that causes
    // an outage, so even `--plan` must ask.
    let question = if cluster.has_leader() {
        Question::StopWorking
    } else if facts.request.is_plan_only {
        return Ok(());
    } else {
        Question::Stop
    };
    if facts.journal.has_agreed(question) || facts.journal.has_agreed(Question::StopWorking) {
        return Ok(());
    }
    take(Step::Ask(question))
}

/// Plans `--other-ledger dismiss`.
pub fn dismiss(facts: &Facts) -> Planned<Ending> {
    if facts.request.is_plan_only {
        return refuse(
            "dismissing a ledger changes no data, so it has no plan",
            "omit --plan",
        );
    }
    match facts.journal.decided() {
        Some(ledgers) => Ok(Ending::Dismissed(ledgers.clone())),
        None if facts.cluster.undecided.is_empty() => refuse_without_other_ledger(),
        None => change(Change::Decide(facts.cluster.undecided.clone())),
    }
}

fn refuse_without_other_ledger<T>() -> Planned<T> {
    refuse(
        "the operator knows of no other ledger that needs a decision",
        "see `kubectl berth check`",
    )
}

/// Builds the plan. It keeps the source and the use of the copy that an interrupted run has chosen.
fn plan(facts: &Facts, is_other_ledger: bool, notes: &mut Vec<String>) -> Planned<(Plan, Source)> {
    let cluster = &facts.cluster;
    let mut ignores_copy = is_other_ledger;
    let (mut plan, place) = match cluster.survivor() {
        Some(survivor) => {
            ignores_copy = cluster.ignores_copy().unwrap_or(is_other_ledger);
            let plan = Plan {
                source: format!(
                    "{survivor}, which an earlier, interrupted run of this command chose"
                ),
                ..Plan::default()
            };
            (plan, Place::from_survivor(survivor))
        }
        None => choose_survivor(facts, is_other_ledger, notes)?,
    };
    let origin = Origin::Survivor {
        copy: cluster.usable_copy().filter(|_| !ignores_copy),
    };
    let task = Task {
        job: Job::Plan(origin.clone()),
        place: place.clone(),
    };
    plan.replicas = cluster.replicas();
    plan.recovery = helper::run::<Recovery>(facts, task, None, notes)?
        .map_err(|reason| Refusal::new(reason, RESTORE))?;
    let source = Source {
        origin,
        place,
        former_cluster_id: plan.recovery.former_cluster_id.clone(),
        ignores_copy,
    };
    Ok((plan, source))
}

/// Returns the place of the best surviving data, and a plan that describes the choice.
fn choose_survivor(
    facts: &Facts,
    is_other_ledger: bool,
    notes: &mut Vec<String>,
) -> Planned<(Plan, Place)> {
    let survivors = survivors::inspect(facts, is_other_ledger, notes)?;
    let lineage = facts.cluster.lineage.as_ref().filter(|_| !is_other_ledger);
    let mut candidates = Vec::from_iter(survivors.iter().map(|found| found.candidate.clone()));
    let best = best(&survivors, &choose(&candidates, lineage))?;
    // Also look for backups if the chosen server's data could be much older than they are. That can
    // only happen if the server had left the cluster or was still joining it.
    if lineage.is_some() && !(best.is_in_use && best.candidate.summary.has_whole_history) {
        candidates.extend(backups::beside_recovery(facts, notes)?);
    }
    let others = survivors.iter().filter(|other| other.place != best.place);
    let plan = Plan {
        source: describe(&best.candidate),
        alternatives: others.map(|other| describe(&other.candidate)).collect(),
        newer: choose(&candidates, lineage).unused,
        ..Plan::default()
    };
    Ok((plan, best.place.clone()))
}

fn best<'a>(
    survivors: &'a [Survivor],
    choice: &berth_disks::Plan,
) -> Result<&'a Survivor, Refusal> {
    if !choice.majority.is_empty() && choice.majority.iter().all(|at| survivors[*at].is_in_use) {
        return Err(Refusal::new(
            "a majority of the servers still have their data, so they can elect a leader without a recovery",
            "check the servers' logs to find out why they have no leader",
        ));
    }
    choice.source.map(|at| &survivors[at]).ok_or_else(|| {
        let causes = [
            &["no server has usable data".to_owned()],
            &choice.unused[..],
        ]
        .concat();
        Refusal::new(causes.join("; "), RESTORE)
    })
}

fn describe(candidate: &Candidate) -> String {
    let lack = if candidate.summary.has_whole_history {
        ""
    } else {
        ", without the older history"
    };
    format!("{} ({}{lack})", candidate.label, candidate.summary)
}

#[cfg(test)]
mod tests {
    use berth_disks::Plan;

    use super::{Survivor, best};

    /// Promise: no cluster is given up whose servers still have a majority's data. Control: folders
    /// that no PVC leads to are recovered.
    #[test]
    fn a_needless_recovery_is_refused() {
        let refusal = |is_in_use, choice: &Plan| {
            let survivor = Survivor {
                place: Default::default(),
                is_in_use,
                candidate: Default::default(),
            };
            best(&[survivor], choice)
                .err()
                .map(|refusal| format!("{refusal:?}"))
        };
        let majority = Plan {
            majority: vec![0],
            source: Some(0),
            unused: Vec::new(),
        };
        assert!(
            refusal(true, &majority)
                .expect("refused")
                .contains("majority")
        );
        assert_eq!(refusal(false, &majority), None);
        assert!(
            refusal(true, &Plan::default())
                .expect("refused")
                .contains("kubectl berth restore")
        );
    }
}
