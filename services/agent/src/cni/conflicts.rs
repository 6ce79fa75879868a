//! Detects address conflicts, where a host that Berth does not manage already uses the address that
//! a pod is about to get.
//!
//! The agent reports such a host to the servers. If the servers' leader is unreachable, the agent
//! just tries another address.

use berth_proto::v1::{
    AllocateRequest, AllocateResponse, Refusal, RefusalCode, ReleaseRequest, Stranger,
};
use tokio::task::spawn_blocking;
use tracing::info;

use super::call::Call;
use super::outside;
use crate::clock::boot_time_ms;
use crate::features::announce::conflict::{Check, Conflict};
use crate::pods::record::{assigned, is_on_link};
use crate::refusal::refusal;

/// The maximum number of addresses that one ADD tries if each turns out to be in use by another
/// host. Each attempt takes a few tens of milliseconds. The conflicts are reported to the servers,
/// so the next ADD gets different addresses.
pub(super) const ATTEMPTS_MAX: usize = 16;

/// Probes the network for another host that uses one of the newly allocated addresses. Returns the
/// conflict, or `None` if there is none or no probe is needed.
pub(super) async fn find_conflict(call: &Call, response: &AllocateResponse) -> Option<Conflict> {
    // Skip the probe for a repeated ADD, and on cloud networks. Also skip it if this pod is the
    // target of a VM's live migration, because the running VM would answer the probe.
    if !response.created || response.standby || !is_on_link(response.fencing()) {
        return None;
    }
    let dad = &call.kernel.dad;
    let cluster = call.cluster;
    let addresses = assigned(response);
    let seems_free = dad.cache.take(&addresses, boot_time_ms()) || dad.wait.is_none();
    // Hosts outside the cluster may share a subnet that Berth masquerades or announces, and they
    // can appear at any time. So probe such an address again, even if an earlier probe found it
    // free.
    let is_shared = outside::has_settings(&cluster.mirror(), &addresses);
    if seems_free && !is_shared {
        return None;
    }
    let wait = dad.wait;
    let is_static = !response.claim.is_empty();
    let check = Check {
        wait,
        is_static,
        is_shared,
    };
    let probing = spawn_blocking(move || {
        addresses
            .into_iter()
            .filter_map(|address| check.run(cluster, address))
            .min_by_key(|found| found.may_be_stale)
    });
    probing.await.ok().flatten()
}

/// Returns a conflicting address to the servers, and reports the host that uses it, so that no pod
/// gets the address for a while. Returns true if the servers accepted the release.
pub(super) async fn release_conflicting_address(
    call: &Call,
    request: &AllocateRequest,
    response: &AllocateResponse,
    conflict: &Conflict,
) -> bool {
    let release = ReleaseRequest {
        attachment: request.attachment.clone(),
        node: request.node.clone(),
        boot_id: request.boot_id.clone(),
        invoked_at_ms: request.invoked_at_ms,
        generation: response.generation,
        session_epoch: request.session_epoch,
        stranger: Some(Stranger {
            address: conflict.address.to_string(),
            host: conflict.mac.to_string(),
        }),
        ..ReleaseRequest::default()
    };
    let released = call.client.release(release).await;
    released.inspect_err(|reason| {
        // The ADD now fails, and the runtime's following DEL releases the address.
        info!(%reason, "cannot return the conflicting address to the servers now; the container runtime's DEL will release it");
    })
    .is_ok()
}

/// Builds the error for an ADD that failed because of address conflicts. The message names each
/// conflicting host, and says what to do.
///
/// `is_fixed` is true if the pod must keep this exact address. We then never advise giving the
/// address up, because it may be on allowlists.
pub(super) fn conflict_refusal(conflicts: &[Conflict], is_fixed: bool) -> Box<Refusal> {
    let named: Vec<String> = conflicts
        .iter()
        .map(|conflict| format!("{} is used by {}", conflict.address, conflict.host))
        .collect();
    let advice = if is_fixed {
        "The pod keeps this static address, and waits until the conflict ends. Give that host another address, or stop it; \
         if it is gone already, clear the address from the switch's ARP or neighbour table"
    } else {
        "Stop that host, or exclude the address with `berthctl vswitch set NAME --add-exclude ADDRESS` (on Kubernetes: in the Helm \
         value subnets or the VSwitch object)"
    };
    let who = if conflicts
        .iter()
        .any(|conflict| conflict.host == conflict.mac.to_string())
    {
        " (a leftover pod, or a host that Berth does not manage)"
    } else {
        ""
    };
    let message = format!(
        "address conflict on this node's network: {}{who}. {advice}",
        named.join(", ")
    );
    refusal(RefusalCode::AddressInUse, message)
}

#[cfg(test)]
mod tests {
    use berth_datapath::Mac;

    use super::*;

    /// Promise: whoever reads why a pod waits learns who has which address, and what can be done: another thing if the address is the pod's own.
    #[test]
    fn strangers_are_named() {
        let strangers = [
            ("10.0.3.7", "02:00:00:00:00:07"),
            ("10.0.3.8", "02:00:00:00:00:08"),
        ];
        let strangers = strangers.map(|(address, host)| Conflict {
            address: address.parse().expect("an address"),
            mac: Mac::default(),
            host: host.to_owned(),
            may_be_stale: false,
        });
        let ordinary = conflict_refusal(&strangers, false);
        assert_eq!(ordinary.code(), RefusalCode::AddressInUse);
        for part in [
            "10.0.3.7 is used by 02:00:00:00:00:07, 10.0.3.8 is used by 02:00:00:00:00:08",
            "berthctl vswitch set",
        ] {
            assert!(ordinary.message.contains(part), "{}", ordinary.message);
        }
        let fixed = conflict_refusal(&strangers[..1], true).message;
        assert!(
            fixed.contains("waits") && !fixed.contains("berthctl"),
            "{fixed}"
        );
    }
}
