//! A trait that lets `Judge` read either the ledger or the actors' view of it.

use crate::term::LedgerView;
use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, ClaimId, ClaimName, NodeId, NodeName, VSwitchId};
use berth_domain::row::{Allocation, Claim, Fencing, Node, Session, VSwitch};
use std::net::IpAddr;
use std::sync::Arc;

/// Read access to the ledger rows that are needed to decide whether a pod is gone.
pub trait Rows {
    fn node(&self, id: NodeId) -> Option<&Arc<Node>>;
    fn has_node(&self, name: &NodeName) -> bool;
    fn nodes(&self) -> Box<dyn Iterator<Item = &Arc<Node>> + '_>;
    fn session(&self, node: NodeId) -> Option<&Arc<Session>>;
    /// Returns true if the node had an agent session that was dropped by a recovery.
    fn has_lost_session(&self, node: NodeId) -> bool;
    fn has_lease_fencing(&self, address: IpAddr) -> bool;
    fn vswitch(&self, id: VSwitchId) -> Option<&Arc<VSwitch>>;
    fn claim(&self, name: &ClaimName) -> Option<&Arc<Claim>>;
    fn claim_by_id(&self, id: ClaimId) -> Option<&Arc<Claim>>;
    fn static_allocation(&self, key: &AttachmentKey) -> Option<&Allocation>;
}

impl Rows for Ledger {
    fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.node(id)
    }

    fn has_node(&self, name: &NodeName) -> bool {
        self.node_named(name).is_some()
    }

    fn nodes(&self) -> Box<dyn Iterator<Item = &Arc<Node>> + '_> {
        Box::new(self.nodes())
    }

    fn session(&self, node: NodeId) -> Option<&Arc<Session>> {
        self.session(node)
    }

    fn has_lost_session(&self, node: NodeId) -> bool {
        self.last_session(node).is_some() && self.session(node).is_none()
    }

    fn has_lease_fencing(&self, address: IpAddr) -> bool {
        self.vswitches()
            .any(|row| row.contains(address) && row.fencing() == Fencing::Lease)
    }

    fn vswitch(&self, id: VSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitch(id)
    }

    fn claim(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.claim_named(name)
    }

    fn claim_by_id(&self, id: ClaimId) -> Option<&Arc<Claim>> {
        self.claim(id)
    }

    fn static_allocation(&self, key: &AttachmentKey) -> Option<&Allocation> {
        self.allocation(key).map(|row| &**row)
    }
}

impl Rows for LedgerView {
    fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.node_by_id(id)
    }

    fn has_node(&self, name: &NodeName) -> bool {
        self.node(name).is_some()
    }

    fn nodes(&self) -> Box<dyn Iterator<Item = &Arc<Node>> + '_> {
        Box::new(self.nodes())
    }

    fn session(&self, node: NodeId) -> Option<&Arc<Session>> {
        self.session(node)
    }

    fn has_lost_session(&self, node: NodeId) -> bool {
        self.had_agent(node) && self.session(node).is_none()
    }

    fn has_lease_fencing(&self, address: IpAddr) -> bool {
        self.vswitches()
            .any(|row| row.contains(address) && row.fencing() == Fencing::Lease)
    }

    fn vswitch(&self, id: VSwitchId) -> Option<&Arc<VSwitch>> {
        self.vswitch_by_id(id)
    }

    fn claim(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.claim(name)
    }

    fn claim_by_id(&self, id: ClaimId) -> Option<&Arc<Claim>> {
        self.claim_by_id(id)
    }

    fn static_allocation(&self, key: &AttachmentKey) -> Option<&Allocation> {
        self.static_sandbox(key)
    }
}
