//! Detects whether the machine of an unresponsive node is still running. If it is, Berth does not
//! trust Kubernetes' report that the node is gone. A hung machine's Node is often deleted or
//! tainted before the machine is switched off.

use super::{Case, Judge};
use crate::sessions::ProbeTarget;
use berth_domain::Ledger;
use berth_domain::id::NodeName;
use berth_domain::row::{FencedBind, Fencing, Node};
use berthd_facts::Kubelet;
use berthd_replica::planted::{self, Planted};
use std::cell::LazyCell;
use std::collections::HashSet;
use std::net::IpAddr;

impl<'a> Judge<'a> {
    /// Returns the nodes whose agents are unresponsive, which the other nodes should probe.
    pub(crate) fn silent_nodes(&self) -> Vec<ProbeTarget> {
        let reachable = self.real_nodes().filter(|node| address(node).is_some());
        let (silent, responsive): (Vec<&Node>, Vec<&Node>) =
            reachable.partition(|node| self.is_agent_silent(node));
        let in_use = LazyCell::new(|| HashSet::<_>::from_iter(responsive.into_iter().map(address)));
        let target = |node: &Node| ProbeTarget {
            name: node.name.clone(),
            is_inherited: in_use.contains(&address(node)),
        };
        silent.into_iter().map(target).collect()
    }

    /// Returns true if the old pod may still be using its addresses, although its node's agent has
    /// no session.
    pub(super) fn may_still_send(&self, case: Case<'_>) -> bool {
        let Case { row, node, .. } = case;
        let is_kubelet_ready = matches!(case.kubelet, Kubelet::Present { is_ready: true, boot } if *boot == *row.boot.as_str());
        if is_kubelet_ready || self.has_rebooted(row) {
            return false;
        }
        if let Some((vswitch, claim)) = self.rows.vswitch(row.vswitch).zip(row.claim)
            && vswitch.fencing() == Fencing::Lease
        {
            let session = self.rows.session(node.id);
            if session.is_some_and(|session| session.proves_fenced(row.generation, claim, vswitch))
            {
                return false;
            }
            if self.rows.has_lost_session(node.id) && self.sessions.may_have_old_leases() {
                return true;
            }
        }
        self.may_be_on(node)
    }

    /// Returns true if an unresponsive node may still be running pods. Such a node must stay
    /// registered, so that the other nodes keep probing it. A node without pods may be removed, for
    /// example after `kubeadm reset`.
    pub fn may_have_live_pods(&self, ledger: &Ledger, node: &Node) -> bool {
        let has_pods = ledger.node_allocations(node.id).next().is_some();
        (has_pods || !node.fences.binds.is_empty()) && self.may_be_on(node)
    }

    /// Returns true if the node's machine answers probes, or the other nodes have not had time to
    /// probe it yet.
    fn may_be_on(&self, node: &Node) -> bool {
        let may_answer =
            self.sessions.answers_probes(&node.name) || self.sessions.awaits_probes(&node.name);
        may_answer && !self.has_replacement(node) && !planted::has(Planted::HungNodeBelieved)
    }

    pub(super) fn is_on(&self, node: &Node) -> bool {
        self.sessions.answers_probes(&node.name) && !self.has_replacement(node)
    }

    /// Returns true if a kubelet with a different boot ID now uses the node's name and IP address.
    /// Answers to probes then come from that replacement.
    fn has_replacement(&self, node: &Node) -> bool {
        let addresses = self.facts.node_addresses(&node.name.to_lowercase());
        address(node).is_some_and(|own| addresses.contains(&own)) && self.has_other_kubelet(node)
    }

    /// Finds nodes that may still be using a static address that was taken from them. Their
    /// machines are still running, and nothing has cut the old pod off from the network. Each node
    /// comes with a warning message.
    pub fn former_holders(&self) -> Vec<(&'a NodeName, String)> {
        let mut found = Vec::new();
        for node in self.real_nodes() {
            let binds = node.fences.binds.iter();
            let lost = binds.filter(|bind| self.is_unfenced(bind));
            let lost = Vec::from_iter(lost.flat_map(|bind| &bind.addresses).map(IpAddr::to_string));
            if !lost.is_empty() && self.is_on(node) {
                let message = format!(
                    "node {} has lost the static address {}, but its machine still answers probes, so the old pod may still use it; switch \
                     the machine off, or start its agent",
                    node.name,
                    lost.join(", ")
                );
                found.push((&node.name, message));
            }
        }
        found
    }

    fn is_unfenced(&self, bind: &FencedBind) -> bool {
        let row = self.rows.static_allocation(&bind.key);
        let is_released = row.is_none_or(|row| row.generation != bind.generation);
        let has_lease = |address: &IpAddr| self.rows.has_lease_fencing(*address);
        is_released && !bind.by_overlay && !bind.addresses.iter().all(has_lease)
    }
}

fn address(node: &Node) -> Option<IpAddr> {
    node.endpoint.as_ref()?.addresses.first().copied()
}
