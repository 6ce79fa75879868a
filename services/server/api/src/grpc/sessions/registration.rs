//! Encodes and decodes a node's registration. The agent stores it, so that the node can be
//! registered again if the servers lose their data.

use berth_domain::command::RegisterNode;
use berth_domain::id::{InstanceType, NodeIdentity, NodeName, Zone};
use berth_domain::row::Node;
use berth_proto::v1::{NodeRegistration, OpenSessionRequest};

/// Encodes the registration for the node's agent to store.
///
/// Returns `None` for a node in a pool. The agent can use a stored registration to register its
/// node again, and a node must not get ENIs based only on its own report.
pub(super) fn encode(node: &Node) -> Option<NodeRegistration> {
    node.pool.is_none().then(|| NodeRegistration {
        identity: node.identity.to_string(),
        zone: node.zone.to_string(),
        warm_target: node.warm_target,
        joined: node.joined,
    })
}

/// Decodes the registration that an agent has stored. An invalid one is ignored rather than
/// refused, because a node that is still registered does not need it.
pub(super) fn decode(request: &OpenSessionRequest) -> Option<RegisterNode> {
    let remembered = request.registration.as_ref()?;
    Some(RegisterNode {
        name: NodeName::parse_lenient(&request.node).ok()?,
        identity: NodeIdentity::new(&remembered.identity).ok()?,
        zone: Zone::new(&remembered.zone).ok()?,
        instance_type: InstanceType::new("").ok()?,
        eni_slots: 0,
        addresses_per_eni: 0,
        warm_target: remembered.warm_target,
        pool: None,
        joined: remembered.joined,
    })
}
