//! Converts the leader's egress assignments into the form that the data path uses. This module does
//! no I/O.

use berth_address::parse;
use berth_datapath::{EgressClaim, EgressPorts};
use berth_proto::v1::{EgressAssignment, NodeEgress};

use super::demand::blocks;
use crate::pods::record;

/// Converts the leader's assignments into the egress claims to configure in this node's kernel.
pub fn decode(orders: &NodeEgress, node: &str) -> Vec<EgressClaim> {
    orders
        .claims
        .iter()
        .map(|claim| egress_claim(claim, node))
        .collect()
}

fn egress_claim(assignment: &EgressAssignment, node: &str) -> EgressClaim {
    let networks = |texts: &[String]| texts.iter().flat_map(|text| parse::network(text)).collect();
    let mut claim = EgressClaim {
        name: assignment.claim.clone(),
        addresses: record::addresses(&assignment.addresses),
        destinations: networks(&assignment.destinations),
        except: networks(&assignment.except),
        ports: blocks::decode(assignment, node),
        ..EgressClaim::default()
    };
    for pod in &assignment.pods {
        let addresses = record::addresses(&pod.addresses).into_iter();
        claim
            .pods
            .extend(addresses.map(|address| (address, pod.container_id.clone())));
    }
    claim
}

/// Returns the node's position in the claim's list of announcers, where 0 is the primary. Returns
/// `None` if the node is not listed.
pub fn rank(claim: &EgressAssignment, node: &str) -> Option<usize> {
    let mut announcers = claim.announcers.iter();
    announcers.position(|announcer| announcer.node.eq_ignore_ascii_case(node))
}

/// Returns true if the change may alter the source address or port of connections from this node's
/// pods. Changes to other nodes' port blocks are ignored, and so is the choice of ports for new
/// connections.
pub fn changes_translation(before: &[EgressClaim], after: &[EgressClaim]) -> bool {
    let own_part = |claims: &[EgressClaim]| {
        let used = claims
            .iter()
            .filter(|claim| !claim.pods.is_empty() || !claim.ports.own.is_empty());
        Vec::from_iter(used.map(|claim| EgressClaim {
            ports: EgressPorts {
                own: claim.ports.own.clone(),
                ..EgressPorts::default()
            },
            ..claim.clone()
        }))
    };
    own_part(before) != own_part(after)
}
