//! Fencing by the overlay: machines that are cut off or hang while their pods run on, and what the other machines' kernels drop.

use super::{Fleet, Stage};
use crate::make;
use crate::world::Violation;
use berth_domain::Ledger;
use berth_domain::id::{Generation, Revision};
use berth_domain::row::{NodeEndpoint, TunnelledNetwork};
use berth_proto::v1::NodeFact;
use berth_testkit_core::random::Random;
use berthd_allocator::sessions::FenceReport;
use berthd_leader::sessions::BlockOrder;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// How a machine fails while its pods run on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outage {
    /// The machine reaches no server, no other machine and no API server.
    #[default]
    CutOff,
    /// The machine is cut off, and the given one gets its address. The first returns with a new address.
    AddressTakenBy(usize),
    /// The machine is cut off, and another machine's kubelet reports under its name.
    NameTaken,
    /// Only the kubelet stops.
    KubeletHangs,
    /// The kubelet and the agent stop, while the kernel answers.
    Frozen,
    /// The machine is frozen, and somebody deletes its Node.
    FrozenAndDeleted,
    /// The machine is frozen, and somebody marks its Node as out of service.
    FrozenAndTainted,
}

impl Outage {
    fn has_living_kernel(self) -> bool {
        !matches!(
            self,
            Self::CutOff | Self::AddressTakenBy(_) | Self::NameTaken
        )
    }
}

/// A machine's part in the overlay. It survives a reboot, as the agent's saved state does.
#[derive(Clone, Debug, Default)]
pub struct Member {
    outage: Outage,
    outage_until: u64,
    /// The machine's address, if it is no longer its first one.
    address: Option<IpAddr>,
    /// The machine's Node is deleted, while its agent and its pods run on.
    pub is_deleted: bool,
    /// The stream of routes does not reach it, although its renewals work.
    pub is_deaf: bool,
    /// The machine has had the stream since it was last cut off. Only such machines are promised never to hear an old pod.
    has_rejoined: bool,
    /// The generations of the binds whose packets it drops.
    drops: BTreeSet<u64>,
    blocked: BTreeSet<Generation>,
}

impl Fleet {
    pub fn fail(&mut self, machine: usize, outage: Outage, until: u64) {
        if let Outage::AddressTakenBy(other) = outage {
            self.machines[other].overlay.address = Some(self.address(machine));
            let [.., high, low] = self.now.to_be_bytes();
            self.machines[machine].overlay.address = Some([198, 18, high, low].into());
        }
        let member = &mut self.machines[machine].overlay;
        member.outage = outage;
        member.outage_until = until;
        member.has_rejoined &= outage.has_living_kernel();
    }

    fn outage(&self, machine: usize) -> Option<Outage> {
        let member = &self.machines[machine].overlay;
        (!self.is_calm && self.now < member.outage_until).then_some(member.outage)
    }

    /// Whether the machine reaches no server.
    pub fn is_cut_off(&self, machine: usize) -> bool {
        self.outage(machine)
            .is_some_and(|outage| outage != Outage::KubeletHangs)
    }

    fn address(&self, machine: usize) -> IpAddr {
        let first = [192, 0, 2, machine as u8 + 1].into();
        self.machines[machine].overlay.address.unwrap_or(first)
    }

    /// Whether anybody answers at the address that the target has reported. No machine probes its own address.
    fn probe(&self, from: usize, target: usize) -> Option<bool> {
        let is_up = |machine| self.outage(machine).is_none_or(Outage::has_living_kernel);
        match self.outage(target) {
            Some(Outage::AddressTakenBy(other)) => (other != from).then(|| is_up(other)),
            _ => Some(is_up(target)),
        }
    }

    /// Perhaps lets a machine fail, and moves its static pods by force. The old sandboxes outlive the outage.
    pub fn draw_outage(&mut self, ledger: &Ledger, random: &mut Random) {
        if !random.chance(2) {
            return;
        }
        let count = self.machines.len();
        let machine = random.below(count as u64) as usize;
        let until = self.now + random.between(50, 900);
        // Only a machine whose address the ledger has can be probed.
        let node = ledger.node_named(&make::node_name(machine));
        let endpoint = node.and_then(|node| node.endpoint.as_ref());
        let is_known = endpoint.is_some_and(|own| own.addresses == [self.address(machine)]);
        let outage = match random.below(8) {
            0 => Outage::AddressTakenBy((machine + 1) % count),
            1 => Outage::NameTaken,
            2 => Outage::KubeletHangs,
            3 => Outage::Frozen,
            4 if is_known => Outage::FrozenAndDeleted,
            5 if is_known => Outage::FrozenAndTainted,
            _ => Outage::CutOff,
        };
        self.fail(machine, outage, until);
        for pod in 0..self.pods.len() {
            if let Some(sandbox) = self.live(pod).and_then(|id| self.sandboxes.get_mut(&id))
                && sandbox.node == machine
                && sandbox.is_claimed
            {
                sandbox.kill_at = Some(until + random.below(200));
                let other = machine + 1 + random.below(count as u64 - 1) as usize;
                self.schedule(pod, other % count);
            }
        }
    }

    /// The Node objects. Runs without an overlay have none.
    pub fn node_facts(&self) -> Vec<NodeFact> {
        let machines = self
            .machines
            .iter()
            .enumerate()
            .filter(|_| self.has_overlay);
        let facts = machines.map(|(number, machine)| {
            let mut fact = NodeFact {
                name: make::node_name(number).to_string(),
                ready: self.outage(number).is_none(),
                gone: machine.overlay.is_deleted
                    || self.outage(number) == Some(Outage::FrozenAndDeleted),
                out_of_service: self.outage(number) == Some(Outage::FrozenAndTainted),
                ..NodeFact::default()
            };
            if self.outage(number) == Some(Outage::NameTaken) {
                fact.ready = true;
                fact.boot_id = "namesake".into();
                fact.machine_id = "f".repeat(32);
            }
            fact
        });
        facts.collect()
    }

    /// N5: a machine stops dropping an old pod's packets only when that pod can send no more.
    pub fn set_drops(&mut self, machine: usize, drops: BTreeSet<u64>) -> Result<(), Violation> {
        let member = &mut self.machines[machine].overlay;
        for lifted in member.drops.difference(&drops) {
            if let Some(old) = self
                .sandboxes
                .values()
                .find(|s| s.generation == *lifted && s.uses_or_would(self.now))
            {
                return Err(Violation::new(
                    "N5",
                    format!("node-{machine} hears {} again", old.key),
                ));
            }
        }
        member.drops = drops;
        member.has_rejoined = true;
        Ok(())
    }

    /// A sandbox is silent once all other machines outside the partition drop its packets.
    pub(super) fn silence_dropped(&mut self) {
        let dropped = BTreeSet::from_iter(
            self.machines
                .iter()
                .flat_map(|machine| &machine.overlay.drops),
        );
        if dropped.is_empty() {
            return;
        }
        for sandbox in self
            .sandboxes
            .values_mut()
            .filter(|s| dropped.contains(&s.generation))
        {
            sandbox.is_silent |= self.machines.iter().enumerate().all(|(number, machine)| {
                number == sandbox.node
                    || !machine.is_registered
                    || !machine.overlay.has_rejoined
                    || machine.overlay.drops.contains(&sandbox.generation)
            });
        }
    }

    /// An agent carries out its orders. No DEL follows.
    pub(super) fn block(&mut self, machine: usize, orders: &[BlockOrder]) {
        for order in orders {
            let Some(sandbox) = self
                .sandboxes
                .values_mut()
                .find(|s| s.generation == order.bind.generation.0 && s.uses_or_would(self.now))
            else {
                continue;
            };
            sandbox.link_until = Some(self.now);
            if sandbox.stage == Stage::Live {
                let id = sandbox.id;
                self.give_up(id);
            }
        }
        self.machines[machine].overlay.blocked =
            orders.iter().map(|order| order.bind.generation).collect();
    }

    pub(super) fn endpoint(&self, machine: usize) -> Option<NodeEndpoint> {
        self.has_overlay.then(|| NodeEndpoint {
            addresses: vec![self.address(machine)],
            vxlan_port: 4789,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: Some(Revision(0)),
        })
    }

    pub(super) fn fence_report(&self, machine: usize) -> FenceReport {
        let member = &self.machines[machine].overlay;
        let everything = ["0.0.0.0/0", "::/0"].map(|subnet| TunnelledNetwork {
            network: make::network(),
            subnet: subnet.parse().expect("a CIDR"),
        });
        let probe = |other| {
            Some((
                make::node_name(other).to_string(),
                self.probe(machine, other)?,
            ))
        };
        FenceReport {
            blocked: member.blocked.clone(),
            tunnelled: everything
                .into_iter()
                .filter(|_| self.has_overlay)
                .collect(),
            can_drop: self.has_overlay,
            dropped: member.drops.iter().copied().map(Generation).collect(),
            probes: (0..self.machines.len()).filter_map(probe).collect(),
        }
    }
}
