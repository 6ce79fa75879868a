//! A node's registration, which its agent keeps for servers that lose it.

use berth_domain::command::RegisterNode;
use berth_domain::id::{InstanceType, NodeIdentity, NodeName, Zone};
use berth_domain::row::Node;
use berth_proto::v1::{NodeRegistration, OpenSessionRequest};

/// None for a node in a pool: a node's own word must not get it ENIs.
pub(super) fn encode(node: &Node) -> Option<NodeRegistration> {
    node.pool.is_none().then(|| NodeRegistration {
        identity: node.identity.to_string(),
        zone: node.zone.to_string(),
        warm_target: node.warm_target,
        joined: node.joined,
    })
}

/// An invalid one counts as none, because a registered node does not need it.
pub(super) fn decode(request: &OpenSessionRequest) -> Option<RegisterNode> {
    let remembered = request.registration.as_ref()?;
    Some(RegisterNode {
        name: NodeName::said(&request.node).ok()?,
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
