//! Builds the nftables rules inside a pod whose packets bypass the node's network stack. The rules
//! keep the pod from bypassing its NetworkPolicy filter. They are stricter than
//! [the source checks](crate::pods::sources::in_pod) that such a pod always has, because they also
//! drop forwarded packets and the addresses of the pod's other interfaces.

use std::net::IpAddr;

use super::id;
use crate::kernel::nftables::{Chain, Family, Hook, Table, TableId};
use crate::pods::sources::in_pod::frame_rules;

/// A pod's interface whose packets do not pass through the node's network stack.
pub struct Interface {
    pub name: String,
    pub addresses: Vec<IpAddr>,
    pub has_egress_rules: bool,
}

pub fn id_in_pod() -> TableId {
    TableId::new(Family::Netdev, &id().name)
}

/// Builds the `netdev` table that checks the frames leaving these interfaces. A `netdev` table also
/// sees frames from packet sockets, which any container can open with the default `NET_RAW`
/// capability.
pub fn in_pod(interfaces: &[Interface]) -> Table {
    let chain = |interface: &Interface| {
        let hook = Hook::Egress(interface.name.clone());
        // If a network policy restricts the pod's egress, accept only packets that the kernel has
        // routed. An unrouted packet, such as one from a packet socket, has bypassed the policy's
        // rules.
        let rules = frame_rules(&interface.addresses, interface.has_egress_rules);
        Chain::filter(&interface.name, hook, 0, rules)
    };
    Table {
        id: id_in_pod(),
        sets: Vec::new(),
        chains: interfaces.iter().map(chain).collect(),
    }
}
