//! Reports pods that have the address which a node's bridge would use as its gateway. If a subnet
//! has no gateway, a bridge takes its first address, which a pod may already have.

use crate::finding::{Finding, Subject};
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::row::VSwitch;
use berthd_leader::Backend;
use std::net::IpAddr;

/// Returns the addresses that a bridge would take as its gateway: the first address of each routed
/// subnet that has no gateway.
pub fn implied_gateways(row: &VSwitch) -> impl Iterator<Item = IpAddr> {
    row.subnets()
        .filter(|subnet| row.kind == NetworkKind::Routed && subnet.gateway.is_none())
        .filter_map(Subnet::first_host)
}

pub(crate) fn findings(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let addresses = ledger.vswitches().flat_map(|row| implied_gateways(row));
    addresses
        .filter_map(|address| taken(ledger, backend, address))
        .collect()
}

fn taken(ledger: &Ledger, backend: &Backend, address: IpAddr) -> Option<Finding> {
    let row = ledger.holder(address)?;
    let vswitch = &ledger.vswitch(row.vswitch)?.name;
    let node = &ledger.node(row.node)?.name;
    let whose = format!("node {node}: pod {}/{}", row.pod.namespace, row.pod.name);
    let remedy = format!(
        "delete the pod, and set the gateway to {address}: in the Helm value `subnets` or the VSwitch object if one defines the vSwitch, \
         or else with `berthctl vswitch set {vswitch} --gateway {address}`"
    );
    let has_bridge = backend
        .sessions
        .has_bridge(row.key.cluster.as_str(), row.key.network.as_str());
    let (reason, message) = match has_bridge {
        Some(false) => return None,
        Some(true) => (
            Reason::GatewayTaken,
            format!(
                "{whose} and the node's bridge both use {address}, because vSwitch {vswitch} has no gateway and the bridge takes its \
                 first address; {remedy}"
            ),
        ),
        None => (
            Reason::GatewayUnknown,
            format!(
                "{whose} has {address}, the first address of vSwitch {vswitch}, which has no gateway. A bridge with isGateway would \
                 use the same address; if the network has one, {remedy}"
            ),
        ),
    };
    Some(Finding::new(reason, Subject::holder(row), message).with_detail(address))
}
