//! Reports all features' findings, and streams that have fallen behind, to the log and to the servers.

pub mod limits;

use berth_datapath::{Error, Problem};
use tracing::{info, warn};

use super::{Feature, Parts};
use crate::runner::{Cause, Reconciler, Signal, Triggers};
use crate::watch::Resource;

/// See sessions.proto.
const PROBLEMS_MAX: usize = 20;

pub(super) const FEATURE: Feature = Feature {
    reconcilers: |parts| vec![Box::new(Health(parts))],
    remove: || Ok(()),
};

struct Health(&'static Parts);

impl Reconciler for Health {
    fn task(&self) -> &'static str {
        "report the node's network problems"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on(Signal::Other, self.0.findings.subscribe())
    }

    /// Its own findings are in the next report, which they start.
    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let parts = self.0;
        let mut problems = Vec::from_iter(parts.findings.borrow().values().flatten().cloned());
        limits::save(&parts.state_dir, &problems);
        // Notes must not crowd out faults.
        problems.sort_by_key(|one| is_note(one.reason));
        problems.truncate(PROBLEMS_MAX);
        let before = parts.cluster.problems.send_replace(problems.clone());
        for problem in problems.iter().filter(|one| !before.contains(one)) {
            if is_note(problem.reason) {
                info!(reason = problem.reason, "{}", problem.message);
            } else {
                warn!(reason = problem.reason, "{}", problem.message);
            }
        }
        if problems.is_empty() && !before.is_empty() {
            info!("all network problems of this node are resolved");
        }
        if problems != before {
            parts.session.renew_soon();
        }
        Ok(Resource::ALL
            .into_iter()
            .filter_map(|resource| check_age(parts, resource))
            .collect())
    }
}

fn check_age(parts: &Parts, resource: Resource) -> Option<Problem> {
    let has_kube_proxy = parts.services.has_kube_proxy();
    let consequence = match resource {
        // Without an overlay the stream only serves the probes.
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
        problem.reason = limits::LIMITED;
    }
    Some(problem)
}

/// Whether such a problem fails no check, and raises no alert.
pub fn is_note(reason: &str) -> bool {
    [limits::LIMITED, Problem::TRANSLATED_AS_ALLOWED].contains(&reason)
}
