//! After a restore: the agent's shipped code says what lives on a machine, from its records and its kernel.

use super::{Fleet, Purpose, Sandbox, Stage, Wish, pod_text, uid_text};
use crate::call::Body;
use crate::make;
use berth_agent::{Allocation, Attachments, Key, Survey};
use berth_datapath::{Owner, PodLink};
use berth_domain::id::MachineId;
use berth_domain::id::{AttachmentKey, NodeIdentity};
use berth_proto::v1::{LiveSandbox, NodeReportRequest, PodIdentity};
use berth_testkit_core::random::Random;
use berthd_api::grpc::decode_report;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

/// A container of Docker's has it on every other machine.
const FOREIGN: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 17, 0, 2));
/// Of reports: the agent has lost its state folder.
const STATE_LOST_PER_MILLE: u64 = 150;

// === impl Fleet ===

impl Fleet {
    /// A machine's word, unless one is under way: everything that may be sending, however far its end is.
    pub fn report(&mut self, machine: usize, random: &mut Random) -> Option<Wish> {
        if !self.reporting.insert(machine) {
            return None;
        }
        self.machines[machine].agent.hand.give_up();
        for sandbox in self.sandboxes.values_mut().filter(|s| s.node == machine) {
            sandbox.offered.clear();
        }
        // The simulated fences do not outlive their agent's records.
        let has_state = self.sessions.is_some() || !random.chance(STATE_LOST_PER_MILLE);
        let request = NodeReportRequest {
            node: make::node_name(machine).to_string(),
            identity: self.identity(machine).to_string(),
            boot_id: self.boot_id(machine).to_string(),
            live: self.survey(machine, has_state),
            ..Default::default()
        };
        let report =
            decode_report(make::principal("local"), request).expect("an agent's report is valid");
        Some(Wish {
            body: Body::Report(Box::new(report)),
            node: machine,
            moments: random.between(60, 400).max(5_000 / self.moment_ms),
            purpose: Purpose::Report(machine),
        })
    }

    fn survey(&self, machine: usize, has_state: bool) -> Vec<LiveSandbox> {
        let boot = self.boot_id(machine);
        let here = self
            .sandboxes
            .values()
            .filter(|s| s.node == machine && s.boot == boot && s.uses_or_would(self.now));
        let (mut attachments, mut survey) = (Attachments::default(), Survey::default());
        let mut addresses = BTreeSet::from_iter(machine.is_multiple_of(2).then_some(FOREIGN));
        // Of an attachment that was used again only the newest is there: the older one had gone by then.
        for sandbox in here.filter(|s| self.by_key.get(&s.key) == Some(&s.id)) {
            addresses.extend(&sandbox.addresses);
            survey.links.push(link(sandbox));
            if has_state {
                attachments.insert(key(&sandbox.key), record(sandbox));
            }
        }
        survey.addresses = Some(addresses);
        survey.report(&attachments)
    }

    /// A word was taken, or given up.
    pub fn reported(&mut self, machine: usize) {
        self.reporting.remove(&machine);
    }

    /// What a machine is registered as.
    pub fn identity(&self, machine: usize) -> NodeIdentity {
        let text = if self.has_overlay {
            self.machine_id(machine).to_string()
        } else {
            Self::identity_of(machine, self.machines[machine].incarnation)
        };
        NodeIdentity::new(&text).expect("plain") // a word and two numbers
    }

    /// What the machine's shim reads from /etc/machine-id.
    pub fn machine_id(&self, machine: usize) -> MachineId {
        let incarnation = self.machines[machine].incarnation;
        MachineId::new(&format!("{machine:016x}{incarnation:016x}")).expect("plain") // hex digits
    }

    /// The same of any machine.
    pub fn identity_of(machine: usize, incarnation: u64) -> String {
        format!("machine-{machine}-{incarnation}")
    }

    /// The number of the machine with this identity.
    pub fn machine_of(identity: &str) -> Option<usize> {
        let (machine, _) = identity.strip_prefix("machine-")?.split_once('-')?;
        machine.parse().ok()
    }

    /// An administrator ends a sandbox that stands in another's way; its pod gets a new one.
    pub fn evict(&mut self, key: &AttachmentKey, random: &mut Random) -> Vec<Wish> {
        let mut wishes = Vec::new();
        let Some(id) = self.by_key.get(key).copied() else {
            return wishes;
        };
        let stage = self.sandboxes.get(&id).map(|sandbox| sandbox.stage);
        match stage {
            Some(Stage::Live) => self.kill(id, true, random, &mut wishes),
            // Its kubelet has forgotten it, and nobody else will end it.
            Some(Stage::Gone) => self.send_delete(id, random, &mut wishes),
            _ => {}
        }
        wishes
    }
}

fn key(key: &AttachmentKey) -> Key {
    Key {
        cluster: key.cluster.to_string(),
        network: key.network.to_string(),
        container_id: key.container.to_string(),
        interface: key.interface.to_string(),
    }
}

fn record(sandbox: &Sandbox) -> Allocation {
    let claim = sandbox
        .is_claimed
        .then(|| make::claim_name(sandbox.pod).to_string());
    Allocation {
        generation: sandbox.generation,
        addresses: sandbox.addresses.clone(),
        claim: claim.unwrap_or_default(),
        eni: link(sandbox).eni,
        pod: Some(PodIdentity {
            namespace: make::namespace().to_string(),
            name: pod_text(sandbox.pod),
            uid: uid_text(sandbox.uid),
        }),
        invoked_at_ms: sandbox.invoked_at_ms,
        ..Allocation::default()
    }
}

fn link(sandbox: &Sandbox) -> PodLink {
    let Key {
        network,
        container_id,
        interface,
        ..
    } = key(&sandbox.key);
    PodLink {
        owner: Owner {
            container_id,
            interface,
        },
        network,
        pod: format!("{}/{}", make::namespace(), pod_text(sandbox.pod)),
        pod_uid: uid_text(sandbox.uid),
        invoked_at_ms: sandbox.invoked_at_ms,
        eni: sandbox
            .eni
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        addresses: sandbox.addresses.iter().copied().collect(),
    }
}
