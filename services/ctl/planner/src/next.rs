//! Chooses the next step, depending on which of three stages the command is in:
//! * It chooses a source, and replaces the servers' data.
//! * The new data is complete, and the servers start.
//! * The result is known, and the command cleans up.

use crate::facts::Facts;
use crate::progress::Progress;
use crate::request::{Command, OtherLedger};
use crate::step::{AGAIN, Ending, Planned, Refusal, Step, refuse};
use crate::{recover, restore, servers, volumes};

#[derive(Debug)]
pub struct Decision {
    pub step: Step,
    /// The messages for the user that lead up to the step. A later decision may repeat them, so the
    /// caller prints each message only once.
    pub notes: Vec<String>,
}

/// Returns the command's next step. The caller carries it out, records its result in the journal,
/// and reads the cluster again.
pub fn next_step(facts: &Facts) -> Decision {
    let mut notes = Vec::new();
    let planned = match &facts.journal.ending {
        Some(ending) => clean_up(facts, ending, &mut notes).map(|()| Step::Exit(ending.clone())),
        None => advance(facts, &mut notes).map(Step::Conclude),
    };
    let step = match planned.unwrap_or_else(|step| *step) {
        // Repeating a change that has had no effect would never end.
        Step::Change(change) if facts.journal.last_change.as_ref() == Some(&change) => {
            Step::Conclude(Ending::Refused(Refusal::new(
                format!("Kubernetes has accepted the change {change:?}, but it had no effect"),
                format!("pause the webhook or controller that undoes it, {AGAIN}"),
            )))
        }
        step => step,
    };
    Decision { step, notes }
}

fn advance(facts: &Facts, notes: &mut Vec<String>) -> Planned<Ending> {
    let cluster = &facts.cluster;
    if cluster.replicas() == 0 {
        return refuse(
            "the StatefulSet berth is scaled to zero, so the number of servers is unknown",
            "scale it to the Helm value `replicas` with `kubectl scale`, and run this command again",
        );
    }
    if facts.journal.is_starting() {
        return servers::start(cluster, notes);
    }
    let is_written = cluster.progress() == Some(&Progress::Starting);
    match &facts.request.command {
        Command::Recover(Some(OtherLedger::Dismiss)) => recover::dismiss(facts),
        Command::Restore(options) if options.force || !is_written => {
            restore::advance(facts, options, notes)
        }
        Command::Recover(other_ledger) if !is_written => {
            recover::advance(facts, other_ledger.is_some(), notes)
        }
        Command::Recover(_) | Command::Restore(_) => resume(facts, notes),
    }
}

/// Continues an interrupted run that has already written the new cluster's data.
fn resume(facts: &Facts, notes: &mut Vec<String>) -> Planned<Ending> {
    if facts.request.is_plan_only {
        return refuse(
            "an earlier, interrupted run has already written the new cluster's data, so there is nothing to plan",
            "run this command without --plan to start the servers",
        );
    }
    notes.push(
        "an earlier, interrupted run has already written the new cluster's data; this run only starts the servers"
            .to_owned(),
    );
    servers::start(&facts.cluster, notes)
}

fn clean_up(facts: &Facts, ending: &Ending, notes: &mut Vec<String>) -> Planned<()> {
    let journal = &facts.journal;
    if journal.has_clean_up_failed {
        return Ok(());
    }
    if *ending == Ending::Rebuilt {
        return servers::finish(facts);
    }
    // `recover` stops the servers before it has a plan, and restarts them if no plan is carried
    // out. They stay stopped if an interrupted run has chosen a source. That run may have deleted
    // their PVCs, so the annotation must keep its choice.
    if journal.has_stopped() && journal.source.is_none() && facts.cluster.survivor().is_none() {
        notes.push("restarting the servers with their data unchanged".to_owned());
        servers::finish(facts)?;
        volumes::release_survivor(&facts.cluster, notes)?;
    }
    Ok(())
}
