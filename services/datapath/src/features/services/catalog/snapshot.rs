//! Converts the node's catalog of Services into a list of `ServiceUpdate` messages, so that the
//! agent can save it on disk.

use berth_proto::v1::{ServiceNode, ServiceOptOut, ServiceUpdate};

use super::Catalog;

impl Catalog {
    /// Returns updates that recreate this catalog: its Services, its nodes, and the pods that have
    /// opted out of socket-level translation. Each update is small, so that a large catalog is
    /// never fully decoded in memory.
    pub fn snapshot(&self) -> impl Iterator<Item = ServiceUpdate> {
        let first = ServiceUpdate {
            begins_snapshot: true,
            nodes: self.nodes().collect(),
            opt_outs: self
                .opt_outs
                .iter()
                .filter_map(|name| opt_out(name))
                .collect(),
            ..ServiceUpdate::default()
        };
        let services = self.services.values().map(|service| ServiceUpdate {
            services: vec![service.decode()],
            ..ServiceUpdate::default()
        });
        let slices = self.slices.values().map(|slice| ServiceUpdate {
            slices: vec![slice.decode()],
            ..ServiceUpdate::default()
        });
        std::iter::once(first).chain(services).chain(slices)
    }

    fn nodes(&self) -> impl Iterator<Item = ServiceNode> {
        self.topology.addresses.iter().map(|(name, addresses)| {
            let mut node = ServiceNode {
                name: name.clone(),
                addresses: addresses.iter().map(ToString::to_string).collect(),
                ..ServiceNode::default()
            };
            if *name == self.topology.node {
                node.zone.clone_from(&self.topology.zone);
                node.being_deleted = self.is_node_being_deleted;
            }
            node
        })
    }
}

fn opt_out(full_name: &str) -> Option<ServiceOptOut> {
    let (namespace, name) = full_name.split_once('/')?;
    Some(ServiceOptOut {
        namespace: namespace.into(),
        name: name.into(),
        // The catalog does not store the real reason, so use a placeholder. It must not be empty,
        // because an empty reason means that the pod no longer opts out.
        reason: "saved".into(),
        ..ServiceOptOut::default()
    })
}
