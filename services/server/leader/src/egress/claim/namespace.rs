//! Ties an egress claim to the namespace in which it was declared. Outside hosts trust the claim's
//! address, so a later namespace with the same name must not inherit it.

use super::ClaimPlanner;
use berth_domain::command::EgressChange;
use berth_domain::row::Allocation;
use berth_domain::version::V13;
use berthd_facts::{Lookup, NamespaceLookup};

impl ClaimPlanner<'_> {
    /// Returns true if the claim must select no pod, because its namespace was deleted. The
    /// operator's report takes precedence over the ledger, because the ledger is updated from that
    /// report a moment later.
    pub(super) fn is_suspended(&self) -> bool {
        let own = self.egress.namespace_uid.as_ref();
        match &self.namespace {
            NamespaceLookup::Unknown => self.egress.is_suspended,
            NamespaceLookup::Gone => own.is_some(),
            NamespaceLookup::Present(uid) => own.is_some_and(|own| own != uid),
        }
    }

    /// Returns the change that records in the ledger what Kubernetes reports about the namespace.
    pub(super) fn namespace_change(&self) -> Option<EgressChange> {
        let egress = self.egress;
        if self.input.ledger.version() < V13 || egress.is_ending {
            return None;
        }
        if self.is_suspended() {
            let uid = egress.namespace_uid.clone();
            return uid
                .filter(|_| !egress.is_suspended)
                .map(EgressChange::Suspend);
        }
        match &self.namespace {
            // A suspended claim gets here if a restore of etcd has brought its namespace back.
            NamespaceLookup::Present(uid)
                if egress.namespace_uid.is_none() || egress.is_suspended =>
            {
                Some(EgressChange::SetNamespace(Some(uid.clone())))
            }
            _ => None,
        }
    }

    /// Returns true if the pod is known to be in the namespace that declared the claim. The name
    /// alone does not prove that, because the namespace may have been deleted and created again
    /// while the operator was down. `pod` is the operator's report of the pod.
    pub(super) fn is_in_own_namespace(&self, row: &Allocation, pod: &Lookup) -> bool {
        match pod {
            _ if self.egress.namespace_uid.is_none() => true,
            Lookup::NoSource => !self.input.ledger.is_operator_dismissed(&row.key.cluster),
            Lookup::Known(fact, _) if super::is_same_pod(row, &fact.uid) => true,
            _ => (self.input.is_reported_since_bind)(row),
        }
    }
}
