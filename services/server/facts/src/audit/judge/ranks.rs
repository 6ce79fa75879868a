//! Decides how much to trust the addresses that Kubernetes shows for a pod, by checking them
//! against the scans of the agent on the pod's node.

use super::{Case, NODE_LAG_MS};
use crate::audit::index::{Credibility, Pod, Use};
use crate::audit::limits;
use crate::audit::reports::Kind;
use berth_proto::unconfined::is_virtual_machine;

impl Case<'_> {
    pub(super) fn credibility_of(&self, usage: &Use, all: &[Use]) -> Credibility {
        let Some((pod, since_ms)) = usage.source.pod().zip(usage.differs_since_ms) else {
            return Credibility::Believed;
        };
        let node = &*pod.node;
        let is_annotation = usage.source.is_annotation();
        let has_agent = self
            .ledger
            .node_named(node)
            .is_some_and(|row| self.ledger.last_session(row.id).is_some());
        let is_unseen = has_agent && !all.iter().any(|other| self.confirms(other, pod));
        let should_be_seen = is_unseen
            && self.witnesses.is_scanned(node, self.now_ms)
            && !self.may_be_hidden(usage, pod);
        // A scan that did not find the address disproves the report only if it ran late enough. An
        // earlier scan may have run before the sandbox was created.
        if should_be_seen && self.witnesses.node_scanned_ms(node) >= since_ms + NODE_LAG_MS {
            Credibility::Refuted
        } else if is_annotation && limits::allowance(self.ledger, &pod.key, self.address).is_err() {
            Credibility::Barred
        } else if should_be_seen || is_unseen && is_annotation {
            Credibility::Doubted
        } else {
            Credibility::Believed
        }
    }

    /// Returns true if the node's report `other` confirms that `pod` uses the address, because the
    /// reported sandbox could be that pod's. Two kinds of sandbox do not count: the one that the
    /// ledger assigned the address to, and one that may have been deleted since the scan.
    fn confirms(&self, other: &Use, pod: &Pod) -> bool {
        *other.source.node() == *pod.node
            && match other.source.kind() {
                Some(Kind::Foreign) => other.differs_since_ms.is_some(),
                Some(Kind::Assigned | Kind::Released) => self.is_repeated(other),
                Some(Kind::Silent) => self.holder.is_none(),
                Some(Kind::Host | Kind::Lease) | None => false,
            }
    }

    /// Returns true if the pod might use the address in a place that a scan of the node cannot see.
    /// Such a place is a virtual machine, or a secondary interface that is driven through DPDK.
    fn may_be_hidden(&self, usage: &Use, pod: &Pod) -> bool {
        let has_own_kernel = is_virtual_machine(&pod.fact.unconfined);
        if !usage.source.is_annotation() {
            return has_own_kernel;
        }
        let mut status = pod.fact.addresses.iter();
        let has_sandbox = status.any(|at| self.scans.has_sandbox_with(&pod.node, *at));
        // If the annotation already named the address while another pod held it, the annotation was
        // wrong then. Do not assume that this pod uses the address now.
        usage.is_last_holder != Some(false) && (has_own_kernel || has_sandbox)
    }
}
