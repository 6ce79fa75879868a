//! Displays a node with its limits and its address usage.

use berth_proto::v1;

use super::Item;
use crate::output::table;

fn limit(node: &v1::Node, count: u32) -> String {
    match count {
        0 if node.pool.is_empty() => "no limit".to_owned(),
        count => count.to_string(),
    }
}

fn format_joined(by_itself: bool) -> String {
    if by_itself {
        "automatically; Berth removes it after its Kubernetes Node is deleted".to_owned()
    } else {
        String::new()
    }
}

fn endpoint(endpoint: &v1::NodeEndpoint) -> String {
    let overlay = match endpoint.vxlan_port {
        0 => "no overlay".to_owned(),
        port => format!("VXLAN port {port}"),
    };
    [&endpoint.addresses[..], &[overlay]].concat().join(", ")
}

impl Item for v1::Node {
    const HEADER: &'static [&'static str] = &[
        "NAME",
        "ID",
        "ZONE",
        "IDENTITY",
        "TYPE",
        "PODS",
        "CAPACITY",
        "IDLE",
        "WARM TARGET",
    ];
    const NONE: &'static str =
        "no nodes are registered; register one with `berthctl node register NAME --zone ZONE`";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            self.id.to_string(),
            self.zone.clone(),
            self.identity.clone(),
            self.instance_type.clone(),
            self.allocations.to_string(),
            limit(self, self.pod_capacity),
            self.idle.to_string(),
            self.warm_target.to_string(),
        ]]
    }

    fn in_full(&self) -> String {
        table::fields(&[
            ("name", self.name.clone()),
            ("id", self.id.to_string()),
            ("zone", self.zone.clone()),
            ("identity", self.identity.clone()),
            ("instance type", self.instance_type.clone()),
            ("pool", self.pool.clone()),
            (
                "endpoint",
                self.endpoint.as_ref().map(endpoint).unwrap_or_default(),
            ),
            ("ENI slots", limit(self, self.eni_slots)),
            ("addresses per ENI", limit(self, self.addresses_per_eni)),
            ("pod capacity", limit(self, self.pod_capacity)),
            ("pods with addresses", self.allocations.to_string()),
            ("idle addresses", self.idle.to_string()),
            ("warm target", self.warm_target.to_string()),
            ("joined", format_joined(self.joined)),
            ("fence", self.fence.clone()),
            ("trouble", self.trouble.clone()),
            ("revision", self.revision.to_string()),
        ])
    }
}
