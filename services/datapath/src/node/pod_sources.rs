//! Installs and repairs [the nftables rules](crate::pods::sources::in_pod) that keep a pod from
//! forging its source address. If a pod's packets bypass the node's network stack, these rules must
//! be inside the pod. They are installed whether NetworkPolicies are enforced, audited or off.

use std::collections::BTreeMap;
use std::thread;

use berth_conventions::reason::Reason;
use tracing::warn;

use super::Node;
use crate::kernel::nftables::ManagedTable;
use crate::model::error::During;
use crate::pods::sources::in_pod::PodSources;
use crate::{Attachment, Error, Problem};

/// Manages the two tables that check source addresses inside one sandbox.
#[derive(Debug)]
pub struct SandboxSources {
    /// Any one of the sandbox's attachments. It is used to find the sandbox's network namespace.
    attachment: Attachment,
    /// The checks that were last written. It is `None` before the first write, and after a failure.
    written: Option<PodSources>,
    packets: ManagedTable,
    frames: ManagedTable,
    /// The source checks from the last write of the `netdev` table, if the kernel rejected that
    /// write. We remember them so that we do not try to write the same table again.
    refused: Option<PodSources>,
}

impl Node {
    /// Installs the source address checks during the CNI ADD of the attachment `new`. If that
    /// fails, the pod starts anyway. The periodic repair then retries, and reports the error.
    pub(super) fn check_sources_of_new_pod(&mut self, new: &Attachment) {
        // Discard what we know about the sandbox, because it may have a new namespace or interface.
        self.pod_sources.remove(&new.request.owner.container_id);
        self.update_pod_sources();
    }

    /// Writes the source checks that have changed. An error is only logged, because the periodic
    /// repair retries and reports it.
    pub(super) fn update_pod_sources(&mut self) {
        if let Err(reason) = self.write_pod_sources() {
            warn!(%reason, "cannot update the check of a pod's source addresses; retrying");
        }
    }

    /// Restores the source address checks in pods that lack them. For example, a pod lacks them
    /// after a program in it has flushed nftables.
    pub(super) fn repair_pod_sources(&mut self) -> Result<(), Error> {
        for sandbox in self.pod_sources.values_mut() {
            sandbox.written = None;
        }
        self.write_pod_sources()
    }

    /// Returns a problem if a pod can bypass its source check with a packet socket. That is so
    /// before Linux 5.16.
    pub fn source_check_problem(&self) -> Option<Problem> {
        let mut sandboxes = self.pod_sources.values();
        let is_unchecked = |sources: &PodSources| !sources.interfaces.is_empty();
        sandboxes.find(|sandbox| sandbox.refused.as_ref().is_some_and(is_unchecked))?;
        let message = "berth-agent cannot check the packet sockets of pods with their own ENI, because the kernel refuses the nftables \
            hook `egress`. With the capability NET_RAW, such a pod can forge its source address and bypass its NetworkPolicies. Use \
            Linux 5.16 or newer, or drop NET_RAW from these pods and acknowledge this finding";
        Some(Problem::new(Reason::AgentTaskFailing, message.into()))
    }

    /// Writes the source address checks of all sandboxes. An error in one sandbox does not stop the
    /// writes to the others.
    fn write_pod_sources(&mut self) -> Result<(), Error> {
        let mut wanted: BTreeMap<&str, PodSources> = BTreeMap::new();
        let living = self.attachments.values();
        for attachment in living.filter(|attachment| attachment.ended_at_ms.is_none()) {
            let request = &attachment.request;
            let id = &request.owner.container_id;
            let sources = wanted.entry(id).or_default();
            sources.addresses.extend(request.ips());
            if request.mode.direct_mac().is_none() {
                continue;
            }
            self.pod_sources
                .entry(id.clone())
                .or_insert_with(|| SandboxSources::new(attachment));
            // Skip the checks for a pod that is known to be privileged or to run a virtual machine.
            // Such a pod could bypass the checks anyway. It might also need to send from other
            // addresses, such as a floating IP.
            let pod = request.policy_pod().unwrap_or_default();
            if self.filters.policies.unconfined(&pod).is_none() {
                sources.interfaces.push(request.interface());
            }
        }
        let mut outcome = Ok(());
        let unchecked = PodSources::default();
        for (id, sandbox) in &mut self.pod_sources {
            let sources = wanted.get(id.as_str()).unwrap_or(&unchecked);
            outcome = outcome.and(sandbox.write(sources));
        }
        self.pod_sources
            .retain(|id, _| wanted.contains_key(id.as_str()));
        outcome
    }
}

impl SandboxSources {
    fn new(attachment: &Attachment) -> Self {
        Self {
            attachment: attachment.clone(),
            written: None,
            packets: ManagedTable::default(),
            frames: ManagedTable::default(),
            refused: None,
        }
    }

    /// Makes the pod's nftables tables match `wanted`. Does nothing if the same checks have already
    /// been written, or if the sandbox is gone.
    fn write(&mut self, wanted: &PodSources) -> Result<(), Error> {
        if self.written.as_ref() == Some(wanted) {
            return Ok(());
        }
        self.written = None;
        let Some(namespace) = self.attachment.namespace() else {
            return Ok(());
        };
        let done = namespace.run(|| {
            self.write_frame_table(wanted);
            let has_frame_table = self.refused.is_none();
            self.packets.repair(wanted.packet_table(has_frame_table))
        });
        // Close the sockets on another thread. Closing them blocks until the kernel has freed the
        // deleted objects, and the next pod should not wait for that.
        let sockets = [self.packets.take_socket(), self.frames.take_socket()];
        drop(thread::Builder::new().spawn(move || drop(sockets)));
        done.during("enter the pod's network namespace")??;
        self.written = Some(wanted.clone());
        Ok(())
    }

    /// Writes the `netdev` table. A failure is only logged, because kernels before 5.16 reject the
    /// table, and the `inet` table works without it.
    fn write_frame_table(&mut self, wanted: &PodSources) {
        if self.refused.as_ref() == Some(wanted) {
            return;
        }
        self.refused = None;
        if let Err(reason) = self.frames.repair(wanted.frame_table()) {
            warn!(%reason, pod = self.attachment.request.pod, "cannot check the frames of the pod's packet sockets, so with NET_RAW it can \
                send from another pod's address; drop that capability, or use Linux 5.16 or newer");
            self.refused = Some(wanted.clone());
        }
    }
}
