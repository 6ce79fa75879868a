//! Gets a pod's rules before it gets its link: from the servers, or else from the API server.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_client::fail_open_limit;
use berth_policy::{NodeState, PodPolicy, local_rules};
use berth_proto::v1::PolicyPod;
use tokio::time::timeout;
use tracing::info;

use super::{Policy, local};
use crate::session::Session;

/// The stream normally takes a few milliseconds.
const RULES_WITHIN: Duration = Duration::from_secs(1);

/// The pod's rules by the API server's word, unless the node has them already. It runs beside the allocation.
pub async fn look_up_rules(policy: &Policy, pod: Option<&PolicyPod>) -> Option<PodPolicy> {
    let pod = pod.filter(|_| policy.is_on())?;
    // The operator watches pods and policies separately, so only the API server can say that a namespace has no policy yet.
    if policy.state_is(|state| state.restricts(&pod.namespace) && state.rules_of(pod).is_some()) {
        return None;
    }
    Some(local_rules(pod, policy.lookup.ask(pod).await?))
}

/// Returns when the data path has the best rules that there are. Without any, the pod starts closed if its namespace has a policy.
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
    let skips_wait = session.is_alone() || can_do_without && policy.is_late.load(Ordering::Relaxed);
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

    /// Whether the kernel gets the pod's rules in time, and its addresses in this node's peer sets.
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
