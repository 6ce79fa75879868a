//! Cuts one sandbox off for good: it loses Berth's link, or gets a closed fence where another plugin has made the link.

use std::io;

use berth_proto::v1::BlockOrder;
use nix::net::if_::if_nametoindex;
use tracing::warn;

use crate::clock::boot_time_ms;
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::pods::record::{self, Key};

/// Succeeds only if the sandbox can no longer send from the order's addresses, or these are released and the node does not find them. Blocks.
pub fn carry_out(order: &BlockOrder, pods: &Pods, kernel: &Kernel) -> io::Result<()> {
    let key = Key::from(&order.attachment.clone().unwrap_or_default());
    let began_ms = boot_time_ms();
    let record = pods
        .attachments()
        .records()
        .get(&key)
        .cloned()
        .unwrap_or_default();
    if record
        .allocation
        .as_ref()
        .is_some_and(|one| one.generation > order.generation)
    {
        return Ok(()); // the servers have bound the attachment again
    }
    let has_veth = || if_nametoindex(key.owner().veth_name().as_str()).is_ok();
    let mut is_cut_off = record.link.is_some() || has_veth();
    kernel
        .links
        .detach_here(&key, began_ms)
        .map_err(io::Error::other)?;
    if has_veth() {
        return Err(io::Error::other("the pod's veth is still there"));
    }
    kernel.links.keep_up_now();
    let addresses = record::addresses(&order.addresses);
    if let Some(sandbox) = record.sandbox() {
        if sandbox.has_lost(&addresses)? {
            // A guest, or a program with its own network stack, uses addresses that its namespace does not show.
            is_cut_off |= sandbox.is_gone(&addresses)?;
        } else {
            let fences = kernel
                .fences
                .as_ref()
                .ok_or_else(|| io::Error::other("this node cannot install fencing rules"))?;
            is_cut_off = fences.silence(&key, sandbox, &addresses, || false)?;
        }
    }
    if is_cut_off {
        warn!(
            container = key.container_id,
            ?addresses,
            "blocked a pod, because its static address moves to another node; if the pod still \
            exists, delete it"
        );
    } else if !order.is_released {
        return Err(io::Error::other(
            "the agent does not find the pod's addresses in its network namespace",
        ));
    }
    kernel.end_blocking(pods, &vec![(key, order.generation)]);
    pods.flush_or_warn();
    Ok(())
}
