//! Restores NetworkPolicy filters that another program has changed. Also reports pods that are
//! blocked because their rules have not arrived, and pods whose filter is missing.

use berth_conventions::reason::Reason;
use berth_datapath::{Node, PolicyMode, Problem};
use berth_proto::v1::PolicyPod;
use tracing::warn;

use super::Policy;
use crate::clock::boot_time_ms;
use crate::features::Parts;
use crate::runner::Reconciler;

/// If a pod's NetworkPolicy filter disappears from the kernel twice within this time, we report a
/// problem. The report ends once the filters have stayed intact for this long. A single loss is
/// only repaired and logged.
const LOST_AGAIN_MS: u64 = 30_000;
/// The maximum number of pods that one message names.
const NAMED_MAX: usize = 3;

/// The results of earlier rounds, which are used to report only problems that persist or recur.
#[derive(Default)]
struct Findings {
    blocked_pods: Vec<PolicyPod>,
    lost_at_ms: Option<u64>,
    unfiltered: Option<Problem>,
}

pub(in crate::features) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let policy = parts.policy;
    let mut findings = Findings::default();
    let filters = Reconciler::new("check the NetworkPolicy filters", move |round| {
        // Record any error in `policy`, instead of failing the round. Updates from the servers can
        // cause or resolve the same error, so it is tracked in one place.
        policy.record_outcome(policy.links.change(|node| {
            super::update_bound_pods(policy, node);
            node.repair_filters()
        }));
        match policy.mode {
            Some(PolicyMode::Enforce) => round.problems = problems(policy, &mut findings),
            // Policies are off and the tables of any earlier run have been removed, so no more
            // rounds are needed.
            None if policy.error().is_none() => round.interval = None,
            _ => {}
        }
        Ok(())
    });
    vec![filters.on_damaged_tables()]
}

fn problems(policy: &Policy, findings: &mut Findings) -> Vec<Problem> {
    let unfiltered = policy.links.read(|node| node.unfiltered_pods().to_vec());
    if !unfiltered.is_empty() && policy.error().is_none() {
        warn!(
            "restored the NetworkPolicy filter of {}; keep other programs from changing the nftables table berth-policy",
            format_pod_names(&unfiltered)
        );
    }
    let unfiltered = findings.unfiltered_pods_problem(&unfiltered, policy.error(), boot_time_ms());
    let closed = findings.blocked_pods_problem(policy.links.read(Node::closed_pods));
    unfiltered.into_iter().chain(closed).collect()
}

impl Findings {
    /// Reports the pods that are blocked because their rules have not arrived. A pod counts only if
    /// it was also blocked in the previous round, because a late update or a deletion can block it
    /// briefly.
    fn blocked_pods_problem(&mut self, mut pods: Vec<PolicyPod>) -> Option<Problem> {
        let before = std::mem::replace(&mut self.blocked_pods, pods.clone());
        pods.retain(|pod| before.contains(pod));
        pods.first()?;
        let message = format!(
            "{} started closed: the NetworkPolicy rules have not reached this node, so allowed traffic may be denied. Make sure that \
             berth-operator and the servers run; the rules then arrive by themselves",
            format_pod_names(&pods)
        );
        Some(Problem::new(Reason::PodClosed, message))
    }

    fn unfiltered_pods_problem(
        &mut self,
        pods: &[PolicyPod],
        error: Option<String>,
        now_ms: u64,
    ) -> Option<Problem> {
        let was_lost = self
            .lost_at_ms
            .is_some_and(|at_ms| now_ms < at_ms + LOST_AGAIN_MS);
        self.unfiltered.take_if(|_| !was_lost);
        if !pods.is_empty() {
            self.lost_at_ms = Some(now_ms);
            let cause = match &error {
                Some(error) => format!("{error}. Correct that, or drain the node"),
                None => "another program keeps changing the nftables table berth-policy. Stop it from doing that; a firewall must \
                    not use `flush ruleset`".into(),
            };
            let message = format!(
                "the kernel lacks the NetworkPolicy filter of {}, so allowed traffic may be dropped, or forbidden traffic may pass: {cause}",
                format_pod_names(pods)
            );
            self.unfiltered =
                (was_lost || error.is_some()).then(|| Problem::new(Reason::PodUnfiltered, message));
        }
        self.unfiltered.clone()
    }
}

fn format_pod_names(pods: &[PolicyPod]) -> String {
    let names = pods
        .iter()
        .take(NAMED_MAX)
        .map(|pod| format!("{}/{}", pod.namespace, pod.name));
    let names = Vec::from_iter(names).join(", ");
    match pods.len() {
        1 => format!("pod {names}"),
        count if count > NAMED_MAX => format!("pods {names} and {} more", count - NAMED_MAX),
        _ => format!("pods {names}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a filter that cannot be restored, or is lost again, is a problem that ends by itself. One repaired loss is none.
    #[test]
    fn only_a_lasting_loss_is_a_problem() {
        let (mut findings, pods) = (Findings::default(), [PolicyPod::default()]);
        assert!(findings.unfiltered_pods_problem(&pods, None, 0).is_none());
        assert!(
            findings
                .unfiltered_pods_problem(&pods, None, 10_000)
                .is_some()
        );
        assert!(
            findings
                .unfiltered_pods_problem(&[], None, 15_000)
                .is_some()
        );
        assert!(
            findings
                .unfiltered_pods_problem(&[], None, 40_000)
                .is_none()
        );
        assert!(
            findings
                .unfiltered_pods_problem(&pods, Some("refused".into()), 90_000)
                .is_some()
        );
    }
}
