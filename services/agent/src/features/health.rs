//! Reports the node's problems to the log and to the servers. These are the problems that the
//! features detect, plus any stream from the servers that is out of date.

pub mod limits;

use berth_conventions::reason::Reason;
use berth_datapath::Problem;
use tracing::{info, warn};

use super::Parts;
use crate::runner::{Cause, Reconciler};
use crate::watch::Resource;

/// The maximum number of problems that a session renewal can carry, as defined in sessions.proto.
const PROBLEMS_MAX: usize = 20;

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let health = Reconciler::new("report the node's problems", |round| {
        publish(parts);
        // The problems that we find here are published in the next round. That round starts at once
        // if they have changed.
        round.problems = Vec::from_iter(
            Resource::ALL
                .into_iter()
                .filter_map(|resource| check_age(parts, resource)),
        );
        Ok(())
    });
    vec![health.on(Cause::Signal, parts.findings.subscribe())]
}

fn publish(parts: &Parts) {
    let mut problems = Vec::from_iter(parts.findings.borrow().values().flatten().cloned());
    limits::save(&parts.state_dir, &problems);
    // Sort informational notes last, so that the limit drops them before real faults.
    problems.sort_by_key(|problem| is_note(&problem.reason));
    problems.truncate(PROBLEMS_MAX);
    let before = parts.cluster.problems.send_replace(problems.clone());
    for problem in problems
        .iter()
        .filter(|candidate| !before.contains(candidate))
    {
        if is_note(&problem.reason) {
            info!(reason = problem.reason.name(), "{}", problem.message);
        } else {
            warn!(reason = problem.reason.name(), "{}", problem.message);
        }
    }
    if problems.is_empty() && !before.is_empty() {
        info!("all network problems of this node are resolved");
    }
    if problems != before {
        parts.session.renew_soon();
    }
}

fn check_age(parts: &Parts, resource: Resource) -> Option<Problem> {
    let has_kube_proxy = parts.services.falls_back_to_kube_proxy();
    let consequence = match resource {
        // Without an overlay, an outdated route stream is harmless, because it is used only for
        // probing other nodes.
        Resource::Routes if parts.cluster.settings.overlay.is_none() => return None,
        Resource::Routes => "it cannot reach new pods on other nodes",
        Resource::Policies => "changes to policies and labels have no effect on it",
        Resource::Services if has_kube_proxy => "it leaves Services to kube-proxy",
        Resource::Services => {
            "its Service backends may be outdated (it has no kube-proxy to take over)"
        }
    };
    let mut problem = parts.streams.problem(resource, consequence)?;
    if parts.is_auto && matches!(resource, Resource::Services) && has_kube_proxy {
        problem.reason = Reason::DataPathLimited;
    }
    Some(problem)
}

/// Returns true if the problem is only informational, so that it fails no check and raises no
/// alert.
pub fn is_note(reason: &Reason) -> bool {
    [
        Reason::DataPathLimited,
        Reason::SourceTranslatedAsAllowed,
        Reason::SubnetOverlaps,
    ]
    .contains(reason)
}
