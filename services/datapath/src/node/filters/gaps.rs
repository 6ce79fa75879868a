//! Finds the pods whose traffic the node is not filtering as their NetworkPolicies require.

use berth_proto::v1::PolicyPod;

use super::sandbox::SandboxFilter;
use crate::{Attachment, Node};

impl Node {
    /// Returns the running pods whose policy rules the servers have not sent yet.
    pub fn pods_awaiting_rules(&self) -> Vec<PolicyPod> {
        self.pods_where(|pod, attachment| {
            self.filters
                .policies
                .awaits_rules(pod, attachment.starts_closed)
        })
    }

    /// Returns the pods that are still waiting for their rules, and may meanwhile be denied traffic
    /// that their policies allow.
    pub fn closed_pods(&self) -> Vec<PolicyPod> {
        let policies = &self.filters.policies;
        self.pods_where(|pod, attachment| {
            policies.awaits_rules(pod, attachment.starts_closed)
                && policies.is_closed(pod, attachment.starts_closed)
        })
    }

    /// Returns the pods whose NetworkPolicies were not being enforced at the last call to
    /// [`Self::repair_filters`]. That call found their policy table missing or changed, and then
    /// rewrote it.
    pub fn unfiltered_pods(&self) -> &[PolicyPod] {
        &self.filters.unfiltered
    }

    pub(super) fn find_unfiltered(&self) -> Vec<PolicyPod> {
        let filters = &self.filters;
        self.pods_where(|pod, attachment| {
            let sandbox = filters.pods.get(&attachment.request.owner.container_id);
            let is_lost = filters.node.is_lost() || sandbox.is_some_and(SandboxFilter::is_lost);
            is_lost
                && !filters
                    .policies
                    .isolation(pod, attachment.starts_closed)
                    .is_open()
        })
    }

    /// Returns the pods for which `holds` returns true, sorted by namespace and name and without
    /// duplicates.
    fn pods_where(&self, holds: impl Fn(&PolicyPod, &Attachment) -> bool) -> Vec<PolicyPod> {
        let pod_of = |attachment: &Attachment| {
            attachment
                .request
                .policy_pod()
                .filter(|pod| holds(pod, attachment))
        };
        let mut pods = Vec::from_iter(self.attachments().filter_map(pod_of));
        pods.sort_by(|left, right| {
            (&left.namespace, &left.name).cmp(&(&right.namespace, &right.name))
        });
        pods.dedup();
        pods
    }
}
