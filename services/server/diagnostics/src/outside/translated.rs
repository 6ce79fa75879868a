//! Explains a node's report that another program's NAT rules change a pod's source address.

use super::OutsideView;
use berth_conventions::reason::Reason;
use berth_domain::row::Node;
use ipnet::IpNet;
use std::net::IpAddr;

const REASONS: [Reason; 2] = [Reason::SourceTranslated, Reason::SourceTranslatedAsAllowed];

impl OutsideView<'_> {
    /// Checks whether the node has reported that another program's NAT rules change this pod
    /// address. If so, returns a sentence to show instead of the usual one about what outside hosts
    /// see.
    ///
    /// Such a report applies to the first subnet that its message names.
    pub(super) fn translated(&self, node: &Node, address: IpAddr) -> Option<String> {
        let session = self.ledger.open_session(node.id)?;
        let problems = self.sessions.network_problems(session.epoch);
        let problem = problems.iter().find(|candidate| {
            let subnet = candidate
                .message
                .split(' ')
                .find_map(|word| word.parse::<IpNet>().ok());
            REASONS.contains(&Reason::named(&candidate.reason))
                && subnet.is_some_and(|subnet| subnet.contains(&address))
        })?;
        Some(format!(
            "Hosts outside the cluster may see another address than {address}. Node {} reports that {}.",
            node.name, problem.message
        ))
    }
}
