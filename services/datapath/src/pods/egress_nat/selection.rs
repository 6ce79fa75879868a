//! Builds the nftables sets and matches that identify the connections of an egress claim. This
//! module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_address::egress::{EVERYWHERE, subtract};

use crate::EgressClaim;
use crate::kernel::nftables::{Field, Rule, Set, Step};

/// The names of the IPv4 and IPv6 sets that hold the addresses of all nodes.
const NODES: [&str; 2] = ["egress_nodes4", "egress_nodes6"];

/// The nftables sets that identify the connections of one egress claim in one IP family.
pub struct Selection {
    is_ipv6: bool,
    pods: Set,
    /// The destinations that the claim's spec allows. It is `None` if the spec allows all
    /// destinations.
    allowed: Option<Set>,
    /// The allowed destinations that are directly connected to this node. New connections to these
    /// destinations do not use the claim.
    connected: Option<Set>,
}

impl Selection {
    /// Builds the sets for a claim in one IP family. Returns `None` if no connection from this node
    /// can match. `name` is the prefix of the sets' names, and must be unique in the table.
    pub fn for_claim(claim: &EgressClaim, name: &str, is_ipv6: bool) -> Option<Self> {
        let pods = Set::of_addresses(&format!("{name}_pods"), is_ipv6, claim.pods.keys());
        if pods.elements.is_empty() {
            return None;
        }
        let hosts = claim.allowed_hosts();
        let allowed = Set::of_networks(&format!("{name}_to"), is_ipv6, &hosts);
        let left_out = subtract(&hosts, &claim.hosts());
        let connected = Set::of_networks(&format!("{name}_connected"), is_ipv6, &left_out);
        let is_limited = !hosts.contains(&EVERYWHERE[usize::from(is_ipv6)]);
        (!allowed.elements.is_empty()).then(|| Self {
            is_ipv6,
            pods,
            allowed: is_limited.then_some(allowed),
            connected: Some(connected).filter(|set| !set.elements.is_empty()),
        })
    }

    /// Builds a rule that matches the claim's connections, and then runs the steps in `then`. The
    /// rule looks for a selected pod's address in the field `source`.
    pub fn rule(&self, source: Field, then: &[Step]) -> Rule {
        let mut steps = vec![Step::family(self.is_ipv6)];
        steps.extend(self.is_allowed(source));
        steps.extend(self.connected.iter().map(|set| !self.goes_to(set)));
        steps.extend_from_slice(then);
        steps.into()
    }

    /// Builds the rule that accepts a selected pod's packets if NAT has changed their source to
    /// `address`, the egress claim's address.
    ///
    /// The rule also accepts such packets to networks that are directly connected to this node.
    /// That keeps a connection working if it was opened before its destination became directly
    /// connected.
    pub(super) fn accept_translated(&self, address: IpAddr) -> Rule {
        let is_ipv6 = self.is_ipv6;
        let mut steps = vec![Step::family(is_ipv6), Step::source(address.into())];
        steps.extend(self.is_allowed(Field::OriginalSource { is_ipv6 }));
        steps.push(Step::Accept);
        steps.into()
    }

    pub fn into_sets(self) -> impl Iterator<Item = Set> {
        let optional = self.allowed.into_iter().chain(self.connected);
        optional.chain([self.pods])
    }

    fn is_allowed(&self, source: Field) -> impl Iterator<Item = Step> {
        let destination = self.allowed.iter().map(|set| self.goes_to(set));
        std::iter::once(source.is_in(&self.pods.name)).chain(destination)
    }

    fn goes_to(&self, set: &Set) -> Step {
        let is_ipv6 = self.is_ipv6;
        Field::Destination { is_ipv6 }.is_in(&set.name)
    }
}

/// Builds the set of the nodes' addresses in one IP family, for [`accept_to_node`].
pub fn node_set(nodes: &BTreeSet<IpAddr>, is_ipv6: bool) -> Set {
    Set::of_addresses(NODES[usize::from(is_ipv6)], is_ipv6, nodes)
}

/// Builds the rule that accepts packets whose destination is a node. The table that holds the rule
/// must also contain [`node_set`].
pub fn accept_to_node(is_ipv6: bool) -> Rule {
    let is_to_node = Field::Destination { is_ipv6 }.is_in(NODES[usize::from(is_ipv6)]);
    Rule::from([Step::family(is_ipv6), is_to_node, Step::Accept])
}
