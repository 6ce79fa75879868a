//! Classifies the nodes for the fencing mode `overlay`, in which they must all drop an old pod's
//! packets before its address moves. Each node is in one of three groups:
//! - It can confirm that it drops the packets.
//! - It is switched off.
//! - It may be running but cannot confirm, so it blocks the failover of all other nodes.

use super::{Judge, Obstacle};
use crate::sessions::FenceReport;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::Node;
use berthd_replica::planted::{self, Planted};
use std::cmp::Reverse;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Witnesses<'a> {
    pub confirming: Vec<Witness<'a>>,
    pub blockers: Vec<Blocker<'a>>,
    /// The nodes that are unreachable, but may come back. A failover needs confirmations from a
    /// majority of all nodes, and these nodes count towards that total.
    pub absent: Vec<&'a Node>,
}

/// A node whose agent is reporting to the leader. Before a static address can fail over, this node
/// must confirm that it drops the old pod's packets.
pub(super) struct Witness<'a> {
    pub node: &'a Node,
    pub report: Arc<FenceReport>,
}

/// A node that might still receive an old pod's packets, but cannot confirm that it drops them.
pub(super) struct Blocker<'a> {
    pub node: &'a Node,
    pub cause: Cause<'a>,
}

pub(super) enum Cause<'a> {
    NoReport,
    CannotDrop,
    NoAgent,
    NotProbedBy(&'a NodeName),
    AnswersProbesOf(&'a NodeName),
}

impl<'a> Judge<'a> {
    pub(super) fn witnesses(&self) -> &Witnesses<'a> {
        self.witnesses.get_or_init(|| self.find_witnesses())
    }

    fn find_witnesses(&self) -> Witnesses<'a> {
        let mut nodes = Vec::from_iter(self.real_nodes());
        nodes.sort_by_key(|node| node.id);
        let (mut silent, responsive): (Vec<&Node>, Vec<&Node>) = nodes
            .into_iter()
            .partition(|node| self.is_agent_silent(node));
        let mut in_use: HashSet<IpAddr> = responsive
            .iter()
            .copied()
            .filter_map(tunnel_address)
            .collect();
        let mut found = Witnesses::default();
        for node in responsive {
            match self.report_of(node) {
                Ok(report) => found.confirming.push(Witness { node, report }),
                Err(cause) => found.blockers.push(Blocker { node, cause }),
            }
        }
        // Handle the newest sessions first. If several unresponsive nodes have the same IP address,
        // the one with the newest session has replaced the others.
        silent.sort_by_key(|node| Reverse(self.rows.session(node.id).map(|row| row.epoch)));
        for node in silent {
            let cause = match tunnel_address(node) {
                _ if !self.is_kubelet_silent(node) => Some(Cause::NoAgent),
                // Skip a node whose IP address a replacement now has. The replacement answers the
                // probes, and receives the packets for that address.
                Some(address) if !in_use.insert(address) => continue,
                Some(_) if !planted::has(Planted::ProbesIgnored) => found.sign_of_life(node),
                _ => None,
            };
            if let Some(cause) = cause {
                found.blockers.push(Blocker { node, cause });
            } else if !self.is_retired(node) {
                found.absent.push(node);
            }
        }
        found
    }

    fn report_of(&self, node: &Node) -> Result<Arc<FenceReport>, Cause<'a>> {
        let session = self
            .rows
            .session(node.id)
            .filter(|row| self.sessions.is_recently_renewed(row.epoch));
        match session.and_then(|row| self.sessions.fence_report(row.epoch)) {
            Some(report) if report.can_drop => Ok(report),
            Some(_) => Err(Cause::CannotDrop),
            None => Err(Cause::NoReport),
        }
    }

    fn is_retired(&self, node: &Node) -> bool {
        self.is_deleted(node)
            || self
                .facts
                .node_matches(node.name.to_lowercase().as_str(), |fact| {
                    fact.out_of_service
                })
    }

    pub(super) fn real_nodes(&self) -> impl Iterator<Item = &'a Node> {
        self.rows
            .nodes()
            .map(|node| &**node)
            .filter(|node| !node.zone.is_load_test())
    }
}

impl<'a> Witnesses<'a> {
    /// Checks that the other nodes could cut off the pods of the node `holder` by dropping their
    /// packets, now or after that node dies. No other node may block the failover, and a majority
    /// of all nodes must be able to confirm the drop.
    pub fn check_without(&self, holder: NodeId) -> Result<(), Obstacle> {
        if let Some(blocker) = self
            .blockers
            .iter()
            .find(|blocker| blocker.node.id != holder)
        {
            return Err(blocker.obstacle());
        }
        let confirming = self
            .confirming
            .iter()
            .filter(|witness| witness.node.id != holder)
            .count();
        let absent = self.absent.iter().filter(|node| node.id != holder).count();
        let total = confirming + absent + 1;
        if confirming * 2 > total {
            return Ok(());
        }
        let remedy = if confirming >= 2 {
            "start the nodes that are off, or delete their Nodes"
        } else if total >= 3 {
            "start the nodes that are off, or replace them"
        } else {
            "run at least three nodes"
        };
        let cause =
            format!("only {confirming} of {total} nodes can confirm it, which is no majority");
        Err(Obstacle::new(cause, remedy))
    }

    /// Returns the reason why the node may still be running. Returns `None` if every node in
    /// `confirming` has probed it and got no answer.
    fn sign_of_life(&self, node: &Node) -> Option<Cause<'a>> {
        self.confirming.iter().find_map(|witness| {
            match witness.report.probes.get(node.name.as_str()) {
                Some(false) => None,
                Some(true) => Some(Cause::AnswersProbesOf(&witness.node.name)),
                None => Some(Cause::NotProbedBy(&witness.node.name)),
            }
        })
    }
}

impl Blocker<'_> {
    pub fn obstacle(&self) -> Obstacle {
        let name = &self.node.name;
        match self.cause {
            Cause::NoReport => Obstacle::new(
                format!("the leader has no current report from the agent of node {name}"),
                "if this lasts for a minute, see that agent's log",
            ),
            Cause::CannotDrop => Obstacle::new(
                format!("node {name} does not use VXLAN only, or has not loaded its routes yet"),
                "run its agent with `--overlay vxlan` and without `--beside-cidrs`, or see the agent's log",
            ),
            Cause::NoAgent => Obstacle::new(
                format!(
                    "node {name} has no running agent to confirm it, and Kubernetes does not report it as unreachable"
                ),
                format!(
                    "start its agent. If Berth is not to serve it, end all its pods and run `berthctl node remove {name} --confirmed-dead`"
                ),
            ),
            Cause::NotProbedBy(witness) => Obstacle::new(
                format!("node {witness} has not probed node {name} yet"),
                "if this lasts for a minute, delete the Nodes of machines that are off",
            ),
            Cause::AnswersProbesOf(witness) => Obstacle::new(
                format!(
                    "node {name} answers the probes of node {witness} although its agent is silent"
                ),
                format!("reboot {name}, or switch it off"),
            ),
        }
    }
}

pub(super) fn tunnel_address(node: &Node) -> Option<IpAddr> {
    let endpoint = node.endpoint.as_ref().filter(|own| own.vxlan_port != 0)?;
    endpoint.addresses.first().copied()
}
