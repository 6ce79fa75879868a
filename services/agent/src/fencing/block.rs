//! Permanently cuts one sandbox off from the network. If Berth created the sandbox's interface, the
//! interface is removed. Otherwise nftables rules in the sandbox drop its packets.

use std::io;

use berth_proto::v1::BlockOrder;
use nix::net::if_::if_nametoindex;
use tracing::warn;

use crate::clock::boot_time_ms;
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::pods::record::{self, Key};

/// Cuts off the sandbox that the servers' order names. Blocks the thread.
///
/// Succeeds only in one of these cases:
/// - The sandbox can no longer send from the order's addresses.
/// - The addresses have already been released, and cannot be found on this node.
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
        .is_some_and(|allocation| allocation.generation > order.generation)
    {
        // The order is outdated, because the servers have since bound the attachment again.
        return Ok(());
    }
    let has_veth = || if_nametoindex(key.owner().veth_name().as_str()).is_ok();
    let mut is_cut_off = record.link.is_some() || has_veth();
    kernel
        .links
        .detach_blocking(&key, began_ms)
        .map_err(io::Error::other)?;
    if has_veth() {
        return Err(io::Error::other("the pod's veth is still there"));
    }
    kernel.links.request_repair();
    let addresses = record::addresses(&order.addresses);
    if let Some(sandbox) = record.sandbox() {
        if sandbox.has_lost(&addresses)? {
            // The namespace does not show the addresses, but a VM or a userspace network stack may
            // still use them. So this counts as cut off only if the sandbox is gone.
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
