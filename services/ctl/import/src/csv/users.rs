//! Works out which pods will get addresses from each newly imported subnet, for the import report.

use std::collections::BTreeMap;

use berth_proto::v1::{self, RowAction};

use crate::report::csv::{NewSubnet, Row};

/// Describes each subnet that the import creates (or would create in a dry run), including which
/// pods will use it.
pub(super) fn new_subnets(
    request: &v1::ImportRowsRequest,
    rows: &[Row],
    nodes: &[v1::Node],
) -> Vec<NewSubnet> {
    // Count only the nodes that belong to no node pool. A pool's nodes use only the subnets that
    // the pool or a PodNetworking rule lists, so they will not use a new subnet.
    let mut nodes_by_zone = BTreeMap::<&str, usize>::new();
    for node in nodes.iter().filter(|node| node.pool.is_empty()) {
        *nodes_by_zone.entry(&node.zone).or_default() += 1;
    }
    let has_only_pools = nodes_by_zone.is_empty() && !nodes.is_empty();
    let new = |subnet: &v1::ImportSubnetRequest| {
        let row = rows
            .get(subnet.row as usize)
            .filter(|row| row.action == RowAction::Create)?;
        let settings = subnet.settings.as_ref()?;
        let zone = if settings.zone.is_empty() {
            &request.default_zone
        } else {
            &settings.zone
        };
        // Also count the nodes without a zone, since they belong to every zone.
        let nodes = [zone.as_str(), ""]
            .iter()
            .filter_map(|zone| nodes_by_zone.get(zone))
            .sum();
        let used_by = if nodes > 0 {
            pods(subnet, settings)
        } else if has_only_pools || !settings.cloud_id.is_empty() {
            "no pods, until a node pool or a PodNetworking rule lists it".into()
        } else {
            format!("no pods, until a node without a pool joins zone {zone}")
        };
        let cidrs = [&settings.ipv4_cidr, &settings.ipv6_cidr].into_iter();
        Some(NewSubnet {
            name: row.name.clone(),
            cidrs: cidrs.filter(|cidr| !cidr.is_empty()).cloned().collect(),
            zone: zone.clone(),
            nodes,
            used_by,
        })
    };
    request.subnets.iter().filter_map(new).collect()
}

fn pods(subnet: &v1::ImportSubnetRequest, settings: &v1::CreateVSwitchRequest) -> String {
    let pods = if subnet.namespaces.is_empty() {
        "pods of any namespace".to_owned()
    } else {
        format!("pods of {}", subnet.namespaces.join(", "))
    };
    match settings
        .outside
        .as_ref()
        .map(|outside| outside.announce.as_str())
    {
        None | Some("" | "none") => pods,
        Some(_) => {
            format!("{pods} that ask for it, or all of them if it is the zone's pod network")
        }
    }
}
