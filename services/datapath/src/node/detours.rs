//! Prepares pods for [the detour](crate::pods::detour) that security groups need. It does not depend on NetworkPolicies.

use std::thread;

use tracing::warn;

use super::Node;
use crate::kernel::nftables::{ManagedTable, Nftables, Table};
use crate::pods::{detour, netfilter};
use crate::{Attachment, Error, Request};

impl Node {
    /// For an ADD. The detour turns connection tracking on in a pod, so ordinary pods get it only beside one with its own groups.
    pub(super) fn prepare_detours(&self, new: &Attachment) -> Result<(), Error> {
        let has_groups = |one: &Request| one.has_own_groups && one.side_link().is_some();
        let others = self
            .attachments()
            .filter(|one| one.request.owner != new.request.owner);
        let are_prepared = others.clone().any(|one| has_groups(&one.request));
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
        // Closing them waits for the kernel, and the ADD need not.
        drop(thread::Builder::new().spawn(move || drop(sockets)));
        Ok(())
    }
}

/// Returns the socket that it has used; none for a pod that takes no detour, or is gone.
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
    namespace.inside(|_| {
        let mut owner = ManagedTable::default();
        owner.write(table)?;
        detour::enable_forwarding(&Vec::from_iter(request.ips()))?;
        Ok(owner.close())
    })
}
