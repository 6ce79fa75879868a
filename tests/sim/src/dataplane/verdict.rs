//! N1 to N3: where the running pods' packets go, by a node's routes and rules. It never reads the ledger's rows.

use super::Node;
use crate::fleet::{Fleet, Sandbox, SandboxId, Stage, pod_text, uid_text};
use crate::make;
use crate::objects::{CLIENT, DATABASE, app};
use crate::world::Violation;
use berth_proto::v1::{IpProtocol, PolicyPod};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The policy names no port.
const PORT: u16 = 5432;

/// What worked on a node at the last look. Not even a recovery may take that away.
#[derive(Default)]
pub(super) struct Paths {
    routed: BTreeSet<SandboxId>,
    /// From a client to a database.
    admitted: BTreeSet<(SandboxId, SandboxId)>,
}

/// The sandboxes that send, and that nobody has begun to end.
pub fn running(fleet: &Fleet) -> Vec<&Sandbox> {
    let current = fleet
        .pods
        .iter()
        .filter_map(|pod| fleet.sandboxes.get(&pod.sandbox?));
    let sending = current.filter(|sandbox| {
        sandbox.stage == Stage::Live && !sandbox.may_end && sandbox.uses(fleet.now)
    });
    // The sandboxes of a virtual machine share their address. Their scripts judge them.
    sending
        .filter(|sandbox| fleet.instance_of(sandbox.pod).is_none())
        .collect()
}

impl Node {
    /// For a node that has all that the leader can tell it.
    pub(super) fn judge(
        &mut self,
        machine: usize,
        running: &[&Sandbox],
        fleet: &Fleet,
        is_recovering: bool,
    ) -> Result<(), Violation> {
        let before = std::mem::take(&mut self.paths);
        // A cloud routes by itself.
        for pod in running.iter().filter(|_| fleet.wired.is_none()) {
            if is_recovering && !before.routed.contains(&pod.id) {
                continue;
            }
            let name = make::node_name(pod.node);
            if let Some(address) = pod
                .addresses
                .iter()
                .find(|address| self.next_hop(**address) != Some(name.as_str()))
            {
                let hop = self.next_hop(*address);
                return Err(Violation::new(
                    "N1",
                    format!(
                        "{} runs on {name}, but node-{machine} routes {address} to {hop:?}",
                        pod.key
                    ),
                ));
            }
            self.paths.routed.insert(pod.id);
        }
        let mut databases = running
            .iter()
            .filter(|pod| pod.node == machine && app(pod.pod) == DATABASE);
        // All have the same rules, so one stands for the others.
        match databases.next().filter(|_| !self.has_missed_lost_changes) {
            Some(database) => self.judge_policy(database, running, &before),
            None => Ok(()),
        }
    }

    fn judge_policy(
        &mut self,
        database: &Sandbox,
        running: &[&Sandbox],
        before: &Paths,
    ) -> Result<(), Violation> {
        let pod = PolicyPod {
            namespace: make::namespace().to_string(),
            name: pod_text(database.pod),
            uid: uid_text(database.uid),
        };
        // A pod that the rules lack starts closed.
        let closed = berth_policy::Rules::default();
        let ingress = self
            .rules
            .rules_of(&pod)
            .map_or(Some(&closed), |rules| rules.ingress.as_ref());
        let admits = |address: &IpAddr| {
            ingress.is_none_or(|list| {
                self.rules
                    .allows(list, *address, IpProtocol::Tcp as u8, PORT)
            })
        };
        for peer in running {
            let path = (peer.id, database.id);
            let broken = |rule, verb| {
                Err(Violation::new(
                    rule,
                    format!(
                        "{} {verb} {} at {:?}",
                        database.key, peer.key, peer.addresses
                    ),
                ))
            };
            if app(peer.pod) != CLIENT && peer.addresses.iter().any(admits) {
                return broken("N2", "admits the stranger");
            } else if peer.addresses.iter().all(admits) {
                self.paths.admitted.insert(path);
            } else if before.admitted.contains(&path) {
                return broken("N3", "no longer admits its client");
            }
        }
        Ok(())
    }

    fn next_hop(&self, address: IpAddr) -> Option<&str> {
        let state = &self.mirror.state;
        let is_carried = state.subnets.keys().any(|subnet| subnet.contains(&address));
        let peer = state.nodes.get(&state.location(address)?.node)?;
        is_carried.then_some(&peer.name)
    }
}
