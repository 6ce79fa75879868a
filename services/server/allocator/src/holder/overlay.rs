//! The conditions of fencing `overlay`. Each error names one that is not met.
//!
//! Only the confirmations make a move safe. The other conditions keep a pod from being cut off while anybody still hears its node.

use super::{Case, Judge, Pod, Proof, Verdict, has_uid};
use crate::sessions::FenceReport;
use berth_domain::id::NodeName;
use berth_domain::row::{Node, VSwitch};
use berthd_replica::planted::{self, Planted};
use std::sync::Arc;

/// A node that the leader hears, and that must confirm every fence.
pub(super) struct Witness {
    name: NodeName,
    report: Arc<FenceReport>,
}

impl Judge<'_> {
    pub(super) fn by_overlay(&self, case: Case<'_>, vswitch: &VSwitch) -> Result<Verdict, String> {
        let Case { row, node, .. } = case;
        let name = &node.name;
        self.check_address(case, vswitch)?;
        let version = match self.pod(case) {
            Pod::Terminating(version) | Pod::Ended(version) | Pod::Deleted(version)
                if has_uid(row) =>
            {
                version
            }
            _ => {
                return Err(
                    "Kubernetes does not report the old pod as terminating or deleted".into(),
                );
            }
        };
        if !self.is_kubelet_silent(node) {
            return Err(format!(
                "Kubernetes does not report node {name} as unreachable"
            ));
        }
        if !self.is_agent_silent(node) {
            return Err(format!(
                "the servers have heard the agent of node {name} lately, or refuse its certificate"
            ));
        }
        if !has_tunnel(node) {
            return Err(format!(
                "node {name} has left the overlay, and cannot be probed"
            ));
        }
        let witnesses = self.witnesses.get_or_init(|| self.find_witnesses());
        let witnesses = witnesses.as_ref().map_err(String::clone)?;
        if !node
            .fences
            .of(row.generation)
            .is_some_and(|bind| bind.by_overlay)
        {
            let reason =
                format!("node {name} answers neither Kubernetes, nor the servers, nor any probe");
            return Ok(Verdict::Drop(Proof::at_once(reason, Some(version))));
        }
        if let Some(late) = witnesses
            .iter()
            .find(|one| !one.report.dropped.contains(&row.generation))
            && !planted::has(Planted::FenceUnconfirmed)
        {
            return Err(format!(
                "node {} has not confirmed that it drops the old pod's packets",
                late.name
            ));
        }
        let reason = format!(
            "node {name} answers nobody, and {} nodes confirm that they drop the pod's packets",
            witnesses.len()
        );
        Ok(Verdict::Gone(Proof::at_once(reason, Some(version))))
    }

    /// The names of the nodes that the others are to probe.
    pub(crate) fn silent_nodes(&self) -> Vec<NodeName> {
        let silent = self
            .real_nodes()
            .filter(|node| has_tunnel(node) && self.is_agent_silent(node));
        silent.map(|node| node.name.clone()).collect()
    }

    /// The node's own report counts too, because a cut-off node keeps the settings that it last heard.
    fn check_address(&self, case: Case<'_>, vswitch: &VSwitch) -> Result<(), String> {
        let name = &vswitch.name;
        if vswitch.outside.is_announced() {
            Err(format!("vSwitch {name} is announced"))
        } else if vswitch.outside.masquerade == Some(false) {
            Err(format!("vSwitch {name} is not masqueraded"))
        } else if !vswitch.outside.exempt.is_empty() {
            Err(format!(
                "vSwitch {name} exempts destinations from masquerading"
            ))
        } else if self.is_virtual_machine(case.row) {
            Err("it belongs to a virtual machine".into())
        } else if !case.node.fences.is_tunnelled(case.row) {
            Err(format!(
                "node {} has not reported that the old pod is masqueraded and in VXLAN only",
                case.node.name
            ))
        } else {
            Ok(())
        }
    }

    /// Every node must be a witness, or be silent in all three ways. The holder's node is one of the silent ones.
    fn find_witnesses(&self) -> Result<Vec<Witness>, String> {
        let mut nodes = Vec::from_iter(self.real_nodes());
        // A deleted node without a tunnel is a stranger to all others.
        nodes.retain(|node| {
            has_tunnel(node) || !self.is_agent_silent(node) || !self.is_deleted(node)
        });
        nodes.sort_by_key(|node| node.id);
        let (silent, heard): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| self.is_agent_silent(node));
        let witnesses = heard.into_iter().map(|node| self.witness(node));
        let witnesses = witnesses.collect::<Result<Vec<_>, _>>()?;
        for node in silent {
            let name = &node.name;
            if !self.is_kubelet_silent(node) {
                return Err(format!(
                    "node {name} has no running agent to confirm it, and Kubernetes does not report it as unreachable"
                ));
            }
            for witness in witnesses.iter().filter(|_| has_tunnel(node)) {
                let by = &witness.name;
                match witness.report.probes.get(name.as_str()) {
                    Some(false) => {}
                    Some(true) => {
                        return Err(format!("node {name} answers the probes of node {by}"));
                    }
                    None => return Err(format!("node {by} has not probed node {name} yet")),
                }
            }
        }
        if witnesses.len() * 2 <= nodes.len() {
            return Err(format!(
                "only {} of {} nodes can confirm it, which is no majority",
                witnesses.len(),
                nodes.len()
            ));
        }
        Ok(witnesses)
    }

    fn witness(&self, node: &Node) -> Result<Witness, String> {
        let name = node.name.clone();
        let session = self
            .rows
            .session(node.id)
            .filter(|row| self.sessions.speaks(row.epoch));
        match session.and_then(|row| self.sessions.fence_report(row.epoch)) {
            Some(report) if report.can_drop => Ok(Witness { name, report }),
            Some(report) if report.is_too_old => {
                Err(format!("the agent of node {name} is too old to confirm it"))
            }
            Some(_) => Err(format!(
                "node {name} does not use VXLAN only, or has not loaded its routes yet"
            )),
            None => Err(format!(
                "the leader has no current report from the agent of node {name}"
            )),
        }
    }

    fn real_nodes(&self) -> impl Iterator<Item = &Node> {
        self.rows
            .nodes()
            .map(|node| &**node)
            .filter(|node| !node.zone.is_load_test())
    }
}

fn has_tunnel(node: &Node) -> bool {
    node.endpoint.iter().any(|own| own.vxlan_port != 0)
}
