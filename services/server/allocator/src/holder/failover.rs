//! Explains to users why a static address is not moving, and whether it would fail over
//! automatically if its node died. The explanations use the same checks as the code that really
//! moves addresses.

use super::overlay::{USE_TAINT, use_lease};
use super::witnesses::{Blocker, Cause};
use super::{Judge, Obstacle, Verdict};
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, NodeId, NodeName, Owners, Revision};
use berth_domain::row::{
    Allocation, Claim, ClaimState, ClaimTemplate, Fencing, Node, Overflow, Session, VSwitch,
};
use berth_domain::workload::renames_pods;
use berth_proto::v1::Failover;
use berthd_facts::Lookup;

/// The kinds of pod owners that differ in how they replace a pod whose node has died.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Controller {
    /// The pod has no owner, or one that keeps it on its node.
    NodeBound,
    StatefulSet,
    Other,
}

impl Controller {
    /// Parses an owner of the form "KIND/NAME" or "KIND.GROUP/NAME".
    fn of(owner: &str) -> Self {
        match owner.split(['/', '.']).next() {
            Some("" | "DaemonSet" | "Node") => Self::NodeBound,
            Some("StatefulSet") => Self::StatefulSet,
            _ => Self::Other,
        }
    }
}

/// The allocation that currently holds a claim, and its node.
#[derive(Clone, Copy)]
struct Holder<'a> {
    row: &'a Allocation,
    node: &'a Node,
}

impl<'a> Judge<'a> {
    /// Returns the reason why the claim's address cannot move to a waiting pod right now, as a
    /// sentence without a final period. Returns `None` if nothing prevents the move, or if this
    /// server is not the leader.
    pub fn obstacle(&self, claim: &ClaimName) -> Option<String> {
        self.sessions.served_ms()?;
        let ClaimState::Bound { key, node, .. } = &self.rows.claim(claim)?.state else {
            return None;
        };
        let row = self.rows.node(*node)?;
        let node = &row.name;
        match self.verdict_for_awaited(self.rows.static_allocation(key)?, false) {
            Verdict::Vetoed(proof) if self.is_on(row) => Some(format!(
                "Switch the machine of node {node} off: although {}, it still answers the other nodes' probes, so the old pod may \
                 still use the address",
                proof.reason
            )),
            Verdict::Vetoed(proof)
                if self
                    .rows
                    .session(row.id)
                    .is_none_or(|row| row.expired.is_some()) =>
            {
                Some(format!(
                    "Although {}, its machine may still run. The address moves when the other nodes have probed it in vain, and any lease \
                 from before a recovery has run out",
                    proof.reason
                ))
            }
            Verdict::Unmet(condition) => Some(format!(
                "Fencing overlay does not move the address now, because {condition}"
            )),
            Verdict::Vetoed(proof) => Some(format!(
                "Although {}, its agent still has a session. The address moves when that agent has blocked the old pod, or its \
                 session has expired; see `berthctl session list`",
                proof.reason
            )),
            Verdict::Block(_) => Some(format!(
                "Kubernetes has given the old pod up, so a waiting pod gets the address as soon as the agent of node {node} has blocked it"
            )),
            Verdict::Drop(_) => Some(format!(
                "Node {node} is silent, so a waiting pod gets the address as soon as the other nodes drop the old pod's packets"
            )),
            Verdict::Stays | Verdict::Detach | Verdict::Silenced | Verdict::Gone(_) => None,
        }
    }

    /// Explains whether the claim's address would fail over automatically if its node died. Returns
    /// `None` if this server is not the leader.
    pub fn failover(&self, ledger: &Ledger, claim: &ClaimName) -> Option<Failover> {
        self.sessions.served_ms()?;
        // Skip egress claims. No pod holds their address, and the nodes that announce it need no
        // fencing.
        let claim = self.rows.claim(claim).filter(|_| !claim.is_egress())?;
        let explain = |obstacle: &Obstacle| format!("{}; {}", obstacle.cause, obstacle.remedy);
        let fencing = self.check_fencing(claim, self.rows.vswitch(claim.vswitch)?);
        let template = claim
            .name
            .template()
            .and_then(|name| ledger.claim_template(&name));
        let successor = self.check_successor(claim, template.map(|row| &**row));
        let explanation = match (&fencing, &successor) {
            (Ok(when), Ok(waits)) => {
                format!("automatic, once {waits}, and {when}")
            }
            (Err(obstacle), Ok(_)) | (Ok(_), Err(obstacle)) => {
                format!("not automatic, because {}", explain(obstacle))
            }
            (Err(obstacle), Err(other)) => format!(
                "not automatic, because {}. Besides, {}",
                explain(obstacle),
                explain(other)
            ),
        };
        Some(Failover {
            is_automatic: fencing.is_ok() && successor.is_ok(),
            explanation,
        })
    }

    /// Returns the nodes that prevent other nodes' static addresses from failing over, each with an
    /// explanation. This concerns the fencing mode `overlay`, in which all other nodes must drop
    /// the old pod's packets.
    pub fn failover_blockers(&self, ledger: &Ledger) -> Vec<(&'a NodeName, String)> {
        if ledger.is_recovering()
            || self.sessions.is_just_recovered()
            || !ledger
                .vswitches()
                .any(|row| row.fencing() == Fencing::Overlay)
        {
            return Vec::new();
        }
        let all = self.witnesses();
        let faulty = all.blockers.len() + all.absent.len();
        // Report nothing for a cluster with fewer than three nodes, where this failover is never
        // possible.
        if faulty == 0 || faulty + all.confirming.len() < 3 {
            return Vec::new();
        }
        let covered = Vec::from_iter(ledger.claims().filter_map(|claim| self.covered_node(claim)));
        let other_than = |node: &Node| covered.iter().copied().find(|id| *id != node.id);
        let mut found = Vec::new();
        let mut report = |node: &'a Node, obstacle: Obstacle| {
            let Obstacle { cause, remedy } = obstacle;
            let message = format!(
                "node {} blocks the failover of other nodes' static addresses, because {cause}; {remedy}",
                node.name
            );
            found.push((&node.name, message));
        };
        for blocker in &all.blockers {
            if self.is_lasting(blocker) && other_than(blocker.node).is_some() {
                report(blocker.node, blocker.obstacle());
            }
        }
        for node in all.absent.iter().filter(|_| all.blockers.is_empty()) {
            if let Some(Err(obstacle)) = other_than(node).map(|holder| all.check_without(holder))
                && self.facts.departure(ledger, node.name.as_str()).is_none()
            {
                report(node, obstacle);
            }
        }
        found
    }

    /// Returns true if the node blocks failover for a lasting reason. Returns false if the reason
    /// is brief, such as an agent's restart, a change of leader, or a machine that is shutting
    /// down.
    fn is_lasting(&self, blocker: &Blocker<'_>) -> bool {
        let node = blocker.node;
        let session = self
            .rows
            .session(node.id)
            .filter(|row| row.expired.is_none());
        match blocker.cause {
            Cause::NoReport => self.sessions.is_locked_out(node.id),
            Cause::CannotDrop => {
                session.is_some_and(|row| self.sessions.has_long_been_unable_to_drop(row.epoch))
            }
            Cause::NoAgent => {
                let mut reports = self
                    .witnesses()
                    .confirming
                    .iter()
                    .map(|witness| &witness.report);
                !self.facts.is_loading()
                    && (session.is_none()
                        || reports
                            .any(|report| report.probes.get(node.name.as_str()) == Some(&true)))
            }
            Cause::NotProbedBy(_) => false,
            Cause::AnswersProbesOf(_) => true,
        }
    }

    /// Returns the node of the pod that holds the claim. Returns `None` unless the address can fail
    /// over with the fencing mode `overlay`.
    fn covered_node(&self, claim: &Claim) -> Option<NodeId> {
        let vswitch = self
            .rows
            .vswitch(claim.vswitch)
            .filter(|row| row.fencing() == Fencing::Overlay)?;
        let Holder { row, node } = self.holder(claim)?;
        self.check_address(row, node, vswitch).ok()?;
        Some(node.id)
    }

    fn holder(&self, claim: &Claim) -> Option<Holder<'a>> {
        let ClaimState::Bound { key, node, .. } = &claim.state else {
            return None;
        };
        Some(Holder {
            row: self.rows.static_allocation(key)?,
            node: self.rows.node(*node)?,
        })
    }

    /// Checks whether Berth could automatically prove that the claim's old pod is cut off from the
    /// network. Returns a description of the event that would prove it, or else the obstacle. If no
    /// pod holds the claim, a pod on a healthy node is assumed.
    fn check_fencing(&self, claim: &Claim, vswitch: &VSwitch) -> Result<&'static str, Obstacle> {
        let holder = self.holder(claim);
        match vswitch.fencing() {
            Fencing::Manual => {
                let remedy = match self.check_overlay(claim, vswitch) {
                    Ok(()) => "set its fencing to overlay".to_owned(),
                    Err(_) => use_lease(vswitch),
                };
                Err(Obstacle::new(
                    format!("vSwitch {} has fencing manual", vswitch.name),
                    remedy,
                ))
            }
            Fencing::Overlay => self
                .check_overlay(claim, vswitch)
                .map(|()| "the other nodes drop the old pod's packets"),
            Fencing::Lease => {
                match holder.filter(|holder| !self.has_lease(holder.row, claim, vswitch)) {
                    None => Ok("the old node's session has expired"),
                    Some(holder) => Err(Obstacle::new(
                        format!(
                            "no agent on node {} has a lease for the address",
                            holder.node.name
                        ),
                        "start berth-agent there, and see `berthctl session list`",
                    )),
                }
            }
            Fencing::Cloud => Ok("the cloud reports the old machine as stopped or released"),
        }
    }

    fn check_overlay(&self, claim: &Claim, vswitch: &VSwitch) -> Result<(), Obstacle> {
        let holder = self.holder(claim);
        match holder {
            Some(Holder { row, node }) => self.check_address(row, node, vswitch)?,
            None => self.check_network(&claim.name.cluster, vswitch)?,
        }
        let cluster = &claim.name.cluster;
        if self.facts.age_ms(cluster).is_none() || self.facts.is_awaited(cluster) {
            return Err(Obstacle::new(
                "nobody reports Kubernetes' nodes and pods",
                "start berth-operator",
            ));
        }
        // Check the health of the other nodes last, because that is expensive: it reads every node.
        let witnesses = self.witnesses();
        let healthy = witnesses.confirming.first().map(|witness| witness.node);
        let node = holder.map(|holder| holder.node).or(healthy);
        witnesses.check_without(node.map_or(NodeId(0), |node| node.id))
    }

    fn has_lease(&self, row: &Allocation, claim: &Claim, vswitch: &VSwitch) -> bool {
        self.rows.session(row.node).is_some_and(|session| {
            let expired = Session {
                expired: session.expired.or(Some(Revision(u64::MAX))),
                ..Session::clone(session)
            };
            expired.proves_fenced(row.generation, claim.id, vswitch)
        })
    }

    /// A failover starts only when a replacement pod waits for the address. This checks whether
    /// such a pod would appear while Kubernetes still lists the old pod. Returns a description of
    /// when it would appear, or an obstacle if it never would.
    fn check_successor(
        &self,
        claim: &Claim,
        template: Option<&ClaimTemplate>,
    ) -> Result<&'static str, Obstacle> {
        let name = &claim.name;
        if template.is_some_and(|row| row.overflow == Overflow::Dynamic) {
            return Err(Obstacle::new(
                "the next pod takes a dynamic address",
                "set the template's overflow to wait",
            ));
        }
        let pod = self
            .holder(claim)
            .map(|holder| &holder.row.pod.name)
            .or(name.pod());
        let lookup = pod.map(|pod| self.facts.pod(&name.cluster, &name.namespace, pod));
        let owner = match &lookup {
            Some(Lookup::NoSource) => return Ok("another pod asks for the address"),
            Some(Lookup::Known(fact, _)) => Some(fact.owner.as_str()),
            _ => {
                let declared = template
                    .map(|row| row.workload.as_str())
                    .filter(|text| !text.is_empty());
                declared.or(claim.owners().map(Owners::workload))
            }
        };
        let is_renamed = owner.is_some_and(renames_pods);
        let controller = owner.map(Controller::of);
        if controller == Some(Controller::NodeBound) {
            Err(Obstacle::new(
                "no controller replaces the pod on another node",
                "run it as a Deployment",
            ))
        } else if is_renamed && name.pod().is_some() {
            Err(Obstacle::new(
                "the next pod has another name",
                "use the annotation berth.io/address, or a claim template",
            ))
        } else if controller == Some(Controller::StatefulSet)
            || name.pod().is_some()
            || name.has_owner()
        {
            Err(Obstacle::new(
                "Kubernetes replaces this kind of pod only after its deletion, which a dead node never confirms",
                USE_TAINT,
            ))
        } else if !is_renamed {
            Ok("the evicted pod's controller has made another, which some do only after a deletion")
        } else if template.is_some() {
            Ok("the evicted pod's successor finds no free slot")
        } else {
            Ok("Kubernetes has evicted the pod")
        }
    }
}
