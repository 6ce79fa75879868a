//! Gets a new pod's NetworkPolicy rules before its interface is created. The rules come from the
//! Berth servers, or else are computed from a lookup in the Kubernetes API server.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_client::fail_open_limit;
use berth_policy::{NodeState, PodPolicy, local_rules};
use berth_proto::v1::PolicyPod;
use tokio::time::timeout;
use tracing::info;

use super::{Policy, local};
use crate::session::Session;

/// How long an ADD waits for the policy stream to deliver its pod's rules, which normally takes a
/// few milliseconds.
const RULES_WITHIN: Duration = Duration::from_secs(1);

/// Computes the pod's rules from a lookup in the Kubernetes API server. Returns `None` if the node
/// already has the rules, or if the lookup fails. Runs in parallel with the address allocation.
pub async fn look_up_rules(policy: &Policy, pod: Option<&PolicyPod>) -> Option<PodPolicy> {
    let pod = pod.filter(|_| policy.is_on())?;
    if policy.has_rules_from_servers(pod) {
        return None;
    }
    Some(local_rules(pod, policy.lookup.fetch(pod).await?))
}

/// Waits until the servers' NetworkPolicy rules for the pod are installed. If they do not arrive in
/// time, falls back to `local`, the rules that the node computed itself.
///
/// If there are no local rules either, and the namespace has a policy, the pod starts with its
/// traffic blocked.
pub async fn wait_for_rules(
    policy: &'static Policy,
    session: &Session,
    pod: &PolicyPod,
    generation: u64,
    local: Option<PodPolicy>,
) {
    if !policy.is_on() {
        return;
    }
    let is_open = local.as_ref().is_some_and(PodPolicy::is_open);
    let has_no_policies = policy.state_is(|state| !state.has_policies());
    if is_open && has_no_policies {
        return;
    }
    let can_do_without = local.is_some() || has_no_policies;
    let skips_wait =
        session.is_leader_unreachable() || can_do_without && policy.is_late.load(Ordering::Relaxed);
    if !skips_wait
        && policy
            .wait_for_stream(pod, generation, local.as_ref())
            .await
    {
        return;
    }
    if !is_open && (local.is_some() || !has_no_policies) {
        info!(
            "pod {}/{} starts before its NetworkPolicy rules have reached this node; until they do, its traffic may be denied",
            pod.namespace, pod.name
        );
    }
    if let Some(rules) = local {
        local::add(policy, pod.clone(), rules).await;
    }
}

impl Policy {
    fn is_on(&self) -> bool {
        self.mode.is_some() && !self.state_is(|state| state.settings.exempt)
    }

    /// Returns true if the node has the servers' rules for the pod, and so needs no lookup.
    ///
    /// The servers must also know that the pod's namespace has a policy. Berth's operator watches
    /// pods and policies separately, so the servers may send rules for a pod before they learn of
    /// its namespace's first policy.
    pub(super) fn has_rules_from_servers(&self, pod: &PolicyPod) -> bool {
        self.state_is(|state| state.restricts(&pod.namespace) && state.rules_of(pod).is_some())
    }

    /// Waits until the servers' rules for the pod are installed. The rules of the node's other pods
    /// must also be recent enough to cover the new pod's addresses. Returns false on a timeout.
    async fn wait_for_stream(
        &self,
        pod: &PolicyPod,
        generation: u64,
        local: Option<&PodPolicy>,
    ) -> bool {
        let is_ready = |state: &NodeState| {
            self.is_current.load(Ordering::Relaxed)
                && state.rules_of(pod).is_some()
                && local.is_none_or(|local| state.supersedes(local))
                && (state.revision >= generation || !state.has_policies())
        };
        let mut applied = self.applied.subscribe();
        let ready = applied.wait_for(|state| state.as_ref().is_some_and(is_ready));
        let is_in_time = timeout(fail_open_limit(RULES_WITHIN), ready).await.is_ok();
        self.is_late.store(!is_in_time, Ordering::Relaxed);
        is_in_time
    }
}
