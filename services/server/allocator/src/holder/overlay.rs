//! Checks the conditions for the fencing mode `overlay`. In this mode, the other nodes drop an old
//! pod's packets, so that its static address can move to a new pod. Each error names a condition
//! that is not met.
//!
//! The move is safe only because the other nodes confirm that they drop the packets. The remaining
//! conditions ensure that no pod is cut off before Kubernetes has given up on it.

use super::witnesses::tunnel_address;
use super::{Case, Judge, Obstacle, Pod, Proof, Verdict, has_uid};
use berth_domain::id::ClusterName;
use berth_domain::row::{Allocation, Fencing, Node, VSwitch};
use berthd_replica::planted::{self, Planted};

impl Judge<'_> {
    pub(super) fn by_overlay(&self, case: Case<'_>, vswitch: &VSwitch) -> Result<Verdict, String> {
        let Case { row, node, .. } = case;
        let name = &node.name;
        self.check_address(row, node, vswitch)
            .map_err(|obstacle| obstacle.cause)?;
        let version = match self.pod(case) {
            Pod::Terminating(version)
            | Pod::Overdue(version)
            | Pod::Ended(version)
            | Pod::Deleted(version)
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
        if tunnel_address(node).is_none() {
            return Err(format!(
                "node {name} has left the overlay, and cannot be probed"
            ));
        }
        let witnesses = self.witnesses();
        witnesses
            .check_without(node.id)
            .map_err(|obstacle| obstacle.cause)?;
        if let Some(own) = witnesses
            .blockers
            .iter()
            .find(|blocker| blocker.node.id == node.id)
            && self.given_up_at(case).is_none()
            && self.by_node_object(case).is_none()
        {
            return Err(format!(
                "{}, and Kubernetes has not given the old pod up yet",
                own.obstacle().cause
            ));
        }
        if !node
            .fences
            .find(row.generation)
            .is_some_and(|bind| bind.by_overlay)
        {
            let reason = format!("node {name} answers neither Kubernetes nor the servers");
            return Ok(Verdict::Drop(Proof::at_once(reason, Some(version))));
        }
        if let Some(late) = witnesses
            .confirming
            .iter()
            .find(|witness| !witness.report.dropped.contains(&row.generation))
            && !planted::has(Planted::FenceUnconfirmed)
        {
            return Err(format!(
                "node {} has not confirmed that it drops the old pod's packets",
                late.node.name
            ));
        }
        let reason = format!(
            "node {name} is silent, and {} nodes confirm that they drop the pod's packets",
            witnesses.confirming.len()
        );
        Ok(Verdict::Gone(Proof::at_once(reason, Some(version))))
    }

    /// Checks whether the cluster and the vSwitch allow the fencing mode `overlay`, in which other
    /// nodes drop an old pod's packets. Conditions that depend on a particular pod are checked
    /// elsewhere.
    pub(super) fn check_network(
        &self,
        cluster: &ClusterName,
        vswitch: &VSwitch,
    ) -> Result<(), Obstacle> {
        if self.facts.has_other_network(cluster) {
            return Err(Obstacle::new(
                "Berth runs beside another pod network (network.beside), whose paths fencing overlay does not cover",
                format!("{}; or, {USE_TAINT}", use_lease(vswitch)),
            ));
        }
        check_vswitch(vswitch)
    }

    /// Checks whether the other nodes can cut off this allocation's pod by dropping its packets
    /// (the fencing mode `overlay`). The vSwitch's current settings are not enough to tell, because
    /// a disconnected node keeps using the last settings that it received. So this also checks what
    /// the node itself has reported.
    pub(super) fn check_address(
        &self,
        row: &Allocation,
        node: &Node,
        vswitch: &VSwitch,
    ) -> Result<(), Obstacle> {
        self.check_network(&row.key.cluster, vswitch)?;
        if self.is_virtual_machine(row) {
            Err(Obstacle::new("it belongs to a virtual machine", USE_TAINT))
        } else if !node.fences.is_tunnelled(row) {
            let cause = format!(
                "node {} has not reported that the old pod is masqueraded and in VXLAN only",
                node.name
            );
            Err(Obstacle::new(
                cause,
                format!(
                    "use the mode overlay with masquerading and without another network beside it (--beside-cidrs), or {}",
                    use_lease(vswitch)
                ),
            ))
        } else {
            Ok(())
        }
    }
}

pub(super) const USE_TAINT: &str = "when a node has died, switch it off and give it the taint node.kubernetes.io/out-of-service, or delete its Node";

/// Returns a warning if the vSwitch uses fencing `overlay`, but its other settings make automatic
/// failover impossible.
pub fn failover_warning(vswitch: &VSwitch) -> Option<String> {
    let Obstacle { cause, remedy } = check_vswitch(vswitch).err()?;
    (vswitch.fencing() == Fencing::Overlay).then(|| {
        format!(
            "static addresses do not leave a dead node by themselves, because {cause}; {remedy}"
        )
    })
}

fn check_vswitch(vswitch: &VSwitch) -> Result<(), Obstacle> {
    let fault = if vswitch.outside.is_announced() {
        "is announced"
    } else if vswitch.outside.masquerade == Some(false) {
        "is not masqueraded"
    } else if !vswitch.outside.exempt.is_empty() {
        "exempts destinations from masquerading"
    } else {
        return Ok(());
    };
    Err(Obstacle::new(
        format!("vSwitch {} {fault}", vswitch.name),
        use_lease(vswitch),
    ))
}

pub(super) fn use_lease(vswitch: &VSwitch) -> String {
    format!(
        "set the fencing of vSwitch {} to lease, which also silences its static addresses while the servers are down",
        vswitch.name
    )
}
