//! The top level of an ADD. It gets the pod's addresses, and then creates the interface that the
//! plugin requests. If the interface cannot be created, the new addresses are released.

use std::net::IpAddr;
use std::time::Duration;

use berth_datapath::{Attachment, Error, Mode, Node, Request};
use berth_proto::v1::{
    AllocateRequest, AllocateResponse, AttachmentKey, Refusal, RefusalCode, ReleaseRequest,
};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::call::Call;
use super::{allocate, outside, release};
use crate::cluster::Cluster;
use crate::features::{Parts, fast_path, policy, services};
use crate::kernel::links::migration;
use crate::kernel::links::options::{self, AddDetails};
use crate::kernel::neighbour;
use crate::pods::record::{Key, assigned};
use crate::refusal::{from_link_error, refusal};

/// How often to check whether an ENI that the cloud has attached has appeared in the kernel.
const ENI_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// If the pod's cloud network interface (ENI) has not appeared, we stop waiting for it this long
/// before the call's deadline. That leaves time to report the missing ENI, release the addresses
/// and reply.
const ROLLBACK_MARGIN: Duration = Duration::from_millis(1_500);
/// The minimum time to wait for an ENI before reporting it as missing. After a shorter wait, it may
/// simply not have appeared yet.
const ENI_MIN_WAIT: Duration = Duration::from_secs(2);

/// Handles an ADD in these steps:
/// - check that the pod's interface can be created,
/// - get the addresses, and look up the pod's NetworkPolicy rules in parallel,
/// - wait for the rules, and create the interface,
/// - update the announcements and the Service load balancing.
///
/// If another plugin creates the interface, we normally stop after getting the addresses. The
/// exception is a pod that was assigned a VLAN, which only the agent can set up.
pub(super) async fn run(
    mut call: Call,
    parts: &'static Parts,
    key: Key,
    mut request: AllocateRequest,
) -> Result<AllocateResponse, Box<Refusal>> {
    let Some(options) = request.link.take() else {
        return allocate::run(call, key, request).await;
    };
    call.makes_link = !options.vlan_only;
    if call.makes_link {
        admit(&call, &key).await?;
    }
    let pod = policy::pod(request.pod.as_ref());
    let asked = AddDetails {
        pod: pod.as_ref().map_or_else(
            || key.container_id.clone(),
            |pod| format!("{}/{}", pod.namespace, pod.name),
        ),
        pod_uid: pod.as_ref().map(|pod| pod.uid.clone()).unwrap_or_default(),
        key: key.clone(),
        netns: call.sandbox.clone(),
        invoked_at_ms: request.invoked_at_ms,
        options: *options,
    };
    let rules = async { Ok(policy::look_up_rules(parts.policy, pod.as_ref()).await) };
    let (mut response, rules) = tokio::try_join!(allocate::run(call.clone(), key, request), rules)?;
    if let Some(refusal) = migration::obstacle(parts.cluster.is_needed(), &asked, &response) {
        release_after_failure(&call, asked.key).await;
        return Err(refusal);
    }
    if asked.options.vlan_only && response.vlan_id == 0 {
        return Ok(response);
    }
    if let Err(refusal) = outside::admit(parts.cluster, &response).await {
        release_after_failure(&call, asked.key).await;
        return Err(refusal);
    }
    if let Some(pod) = pod {
        policy::wait_for_rules(parts.policy, call.session, &pod, response.generation, rules).await;
    }
    let attached = match asked.request(&call.kernel.links.defaults, &response) {
        Ok(request) => attach(&call, parts.cluster, &asked.key, request).await,
        Err(error) => Err(from_link_error(error)),
    };
    if let Err(refusal) = &attached {
        warn!(
            pod = asked.pod,
            reason = refusal.message,
            "cannot create the pod's network interface"
        );
        release_after_failure(&call, asked.key).await;
    }
    let attachment = attached?;
    call.announcer.refresh(&assigned(&response)).await;
    services::update_pods(parts.services, &call.kernel.links).await;
    response.link = Some(Box::new(options::to_pod_link(&attachment)));
    fast_path::hook_soon(&call.kernel.links);
    announce(attachment);
    Ok(response)
}

/// Runs the checks that can refuse the pod's interface before any address is allocated.
async fn admit(call: &Call, key: &Key) -> Result<(), Box<Refusal>> {
    let owner = key.owner();
    let network = key.network.clone();
    let netns = call.sandbox.clone();
    let admit = move |node: &mut Node| node.check_before_add(&owner, &network, &netns);
    call.kernel.links.with(admit).await.map_err(from_link_error)
}

/// Creates the pod's interface and routes. If the pod needs an ENI that the kernel does not show
/// yet, waits for it until shortly before the deadline.
async fn attach(
    call: &Call,
    cluster: &'static Cluster,
    key: &Key,
    request: Request,
) -> Result<Attachment, Box<Refusal>> {
    let pods = call.pods;
    let begun = Instant::now();
    let has_overlay = request.mode == Mode::Overlay && cluster.settings.overlay.is_some();
    if has_overlay && !request.is_standby && !call.session.is_leader_unreachable() {
        let addresses = Vec::from_iter(request.ips());
        cluster.wait_for_location(&addresses).await;
    }
    let mac = loop {
        let request = request.clone();
        let key = key.clone();
        // Create the interface only if the allocation still exists. A newer sandbox may have taken
        // over the address while this call was waiting.
        let attached = call.kernel.links.with(move |node| {
            let is_held = pods.attachments().get(&key).is_some();
            node.set_cluster(cluster.subnets());
            is_held.then(|| node.attach(request)).transpose()
        });
        match attached.await {
            Err(Error::EniMissing(_)) if Instant::now() + ROLLBACK_MARGIN < call.deadline => {
                sleep(ENI_POLL_INTERVAL).await
            }
            Err(Error::EniMissing(mac)) => break mac,
            outcome => {
                return outcome.map_err(from_link_error)?.ok_or_else(|| {
                    refusal(
                        RefusalCode::Tombstone,
                        "the pod's addresses were released or reassigned before its interface was created; try again",
                    )
                });
            }
        }
    };
    if begun.elapsed() >= ENI_MIN_WAIT {
        call.kernel.links.record_missing_eni(&request, mac);
        // Renew the session before replying, because the renewal reports the missing ENI to the
        // servers. The runtime's next attempt then gets a different ENI.
        call.session
            .renewed_by(call.deadline - ROLLBACK_MARGIN / 2)
            .await;
    }
    let message = format!(
        "node {} has no interface for ENI {} (MAC {mac}), which pod {} needs; try again, and run `berthctl check --cloud` to see whether \
         the ENI was detached or deleted",
        call.session.identity.node, request.eni, request.pod
    );
    Err(refusal(RefusalCode::EniMissing, message))
}

/// Releases the addresses of a failed ADD. Does nothing if an interface still uses them, as when a
/// repeated ADD fails after an earlier one succeeded.
async fn release_after_failure(call: &Call, key: Key) {
    let invoked_at_ms = call
        .pods
        .attachments()
        .get(&key)
        .map(|known| known.invoked_at_ms);
    let (Some(invoked_at_ms), None) = (invoked_at_ms, call.kernel.links.find(&key).await) else {
        return;
    };
    let release = ReleaseRequest {
        attachment: Some(AttachmentKey::from(&key)),
        node: call.session.identity.node.clone(),
        boot_id: call.session.identity.boot_id.clone(),
        invoked_at_ms,
        ..ReleaseRequest::default()
    };
    if let Err(refusal) = release::release_attachment(call, key, release).await {
        info!(
            reason = refusal.message,
            "cannot release the addresses of a failed ADD now; the container runtime's DEL will release them"
        );
    }
}

/// Announces a routed pod's addresses on the uplink in the background, because neighbours may have
/// cached another node's MAC for them.
fn announce(attachment: Attachment) {
    if attachment.request.mode != Mode::Routed || attachment.request.is_standby {
        return;
    }
    spawn_blocking(move || {
        let addresses: Vec<IpAddr> = attachment.request.ips().collect();
        if let Err(reason) = neighbour::announce_now(&attachment.uplink, &addresses) {
            info!(uplink = attachment.uplink, %reason, "cannot send a gratuitous ARP or neighbour advertisement for the pod's address; \
                other hosts may not reach the pod until their ARP caches expire");
        }
    });
}
