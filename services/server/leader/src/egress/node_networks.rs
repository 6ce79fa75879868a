//! Collects the addresses and the directly connected networks that the nodes report. Egress claims
//! do not translate calls to them. This module does no I/O.

use super::plan::Input;
use berth_proto::v1::NodeAddresses;

#[derive(Debug, Default)]
pub struct NodeNetworks {
    addresses: Vec<NodeAddresses>,
}

impl NodeNetworks {
    pub(super) fn new(input: &Input) -> Self {
        let addresses = input.reports.iter().filter_map(|(node, report)| {
            Some(NodeAddresses {
                node: input.ledger.node(*node)?.name.to_string(),
                addresses: report.request.node_addresses.clone(),
            })
        });
        let addresses = addresses.filter(|node| !node.addresses.is_empty());
        Self {
            addresses: addresses.collect(),
        }
    }

    /// Returns the further addresses of all nodes, in the form that is sent to the nodes.
    pub(super) fn addresses(&self) -> Vec<NodeAddresses> {
        self.addresses.clone()
    }
}
