//! Prepares pods to send their Service connections out through their own ENI, so that security
//! groups apply to them. See [the detour](crate::pods::detour). This is independent of
//! NetworkPolicies.

use std::thread;

use tracing::warn;

use super::Node;
use crate::kernel::nftables::{ManagedTable, Nftables, Table};
use crate::pods::{detour, netfilter};
use crate::{Attachment, Error, Request};

impl Node {
    /// Prepares the node's pods to send their Service connections out through their own ENI. This
    /// is called during the ADD of the attachment `new`.
    ///
    /// The preparation enables connection tracking inside a pod. So it is done only if some pod on
    /// this node has its own security groups.
    pub(super) fn prepare_detours(&self, new: &Attachment) -> Result<(), Error> {
        let has_groups =
            |request: &Request| request.has_own_groups && request.side_link().is_some();
        let others = self
            .attachments()
            .filter(|attachment| attachment.request.owner != new.request.owner);
        let are_prepared = others
            .clone()
            .any(|attachment| has_groups(&attachment.request));
        if !are_prepared && !has_groups(&new.request) {
            return Ok(());
        }
        let mut sockets = vec![prepare(new)?];
        for other in others.filter(|_| !are_prepared) {
            match prepare(other) {
                Ok(socket) => sockets.push(socket),
                Err(reason) => {
                    warn!(%reason, pod = other.request.pod, "cannot prepare the pod for calls through Services to this node's \
                    pods with their own security groups, so those calls fail; re-create the pod")
                }
            }
        }
        // Close the sockets on another thread. Closing them blocks in the kernel, and the ADD
        // should not wait for that.
        drop(thread::Builder::new().spawn(move || drop(sockets)));
        Ok(())
    }
}

/// Installs the nftables rules and sysctls that let a pod forward its Service connections through
/// its own ENI. Returns the socket that was used, or `None` if the pod cannot do this or is gone.
fn prepare(pod: &Attachment) -> Result<Option<Nftables>, Error> {
    let request = &pod.request;
    let takes_detour = request.can_detour && request.side_link().is_some();
    let Some(namespace) = pod.namespace().filter(|_| takes_detour) else {
        return Ok(None);
    };
    let table = Table {
        chains: detour::in_pod(false),
        ..Table::empty(netfilter::id())
    };
    namespace.run_with_kernel(|_| {
        let mut owner = ManagedTable::default();
        owner.write(table)?;
        detour::enable_forwarding(&Vec::from_iter(request.ips()))?;
        Ok(owner.take_socket())
    })
}
