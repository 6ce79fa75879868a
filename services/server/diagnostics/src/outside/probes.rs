//! Reports the results of the nodes' probes, in which a node pings a router from an announced
//! address to check that replies come back.

use super::{OutsideView, listed};
use crate::finding::{Finding, Subject};
use berth_conventions::reason::Reason;
use berth_domain::row::Node;
use berthd_allocator::sessions::{OutsideReport, Probe};
use berthd_leader::outside::pods_with_settings;
use std::collections::BTreeMap;
use std::net::IpAddr;

const NO_RESULT: &str = "its node has reported no probe of it; ask again in 30 s, and see the agent's log if that lasts";

/// Returns the sentence that `berthctl explain` shows about the probe of this address.
pub(super) fn sentence(report: &OutsideReport, address: IpAddr) -> String {
    match report.probes.get(&address) {
        Some(Probe::Reached { router }) => {
            format!("{address} is reached: {router} answers pings from it.")
        }
        Some(Probe::PartlyReached { router, cause }) => {
            format!("{address} is reached: {router} answers pings from it. But {cause}.")
        }
        Some(Probe::NotReached { cause }) => format!("{address} is not reached: {cause}."),
        Some(Probe::NotVerified { cause }) => format!("{address} is not verified: {cause}."),
        None => format!("{address} is not verified: {NO_RESULT}."),
    }
}

impl OutsideView<'_> {
    pub(crate) fn probe_findings(&self) -> impl Iterator<Item = Finding> {
        self.nodes()
            .flat_map(|node| self.probes_of(node))
            .chain(self.reached())
    }

    fn reached(&self) -> Option<Finding> {
        let reports = self.nodes().filter_map(|node| self.report(node).ok());
        let probes = reports.flat_map(|report| report.probes.values());
        let message = match probes
            .filter(|probe| matches!(probe, Probe::Reached { .. }))
            .count()
        {
            0 => return None,
            1 => "1 address is reached from outside the cluster".to_owned(),
            count => format!("{count} addresses are reached from outside the cluster"),
        };
        Some(Finding::new(
            Reason::AddressesReached,
            Subject::cluster(self.ledger),
            message,
        ))
    }

    /// Reports the node's failed or incomplete probes, with one finding for each vSwitch and
    /// result. Skips addresses that the ledger no longer has on this node, because they may have
    /// moved since the node's report.
    fn probes_of(&self, node: &Node) -> Vec<Finding> {
        let Ok(report) = self.report(node) else {
            return Vec::new();
        };
        let mut groups = BTreeMap::new();
        let pods = pods_with_settings(self.ledger, node.id);
        for (row, vswitch) in pods.filter(|(_, vswitch)| vswitch.outside.is_announced()) {
            for address in &row.addresses {
                let (reason, result, cause) = match report.probes.get(address) {
                    Some(Probe::NotReached { cause }) => {
                        (Reason::AddressNotReached, "not reached", cause)
                    }
                    Some(Probe::NotVerified { cause }) => {
                        (Reason::AddressNotVerified, "not verified", cause)
                    }
                    Some(Probe::PartlyReached { cause, .. }) => (
                        Reason::AddressPartlyReached,
                        "reached, but not by every BGP peer",
                        cause,
                    ),
                    Some(Probe::Reached { .. }) | None => continue,
                };
                let (_, _, addresses) =
                    groups
                        .entry((&vswitch.name, result))
                        .or_insert((reason, cause, Vec::new()));
                addresses.push(format!(
                    "{address} (pod {}/{})",
                    row.pod.namespace, row.pod.name
                ));
            }
        }
        let mut all = Vec::new();
        for ((vswitch, result), (reason, cause, addresses)) in groups {
            let verb = if addresses.len() == 1 { "is" } else { "are" };
            let message = format!(
                "{} of vSwitch {vswitch} {verb} {result}: {cause}",
                listed(addresses)
            );
            all.push(Finding::new(reason, Subject::node(&node.name), message).with_detail(vswitch));
        }
        all
    }
}
