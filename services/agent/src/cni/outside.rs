//! The extra steps of an ADD for a vSwitch (subnet) that is masqueraded, or announced to hosts
//! outside the cluster. The ADD waits until the node has received the vSwitch's settings. It also
//! checks that the host interface named in those settings is usable.

use std::net::IpAddr;
use std::time::Duration;

use berth_datapath::announce::{is_in_networks, node_networks};
use berth_datapath::{ClusterState, Error};
use berth_proto::v1::{AllocateResponse, Refusal, RefusalCode};
use ipnet::IpNet;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::call::Call;
use crate::cluster::Cluster;
use crate::cluster::mirror::Mirror;
use crate::features::announce::interface;
use crate::pods::record::assigned;
use crate::refusal::{from_link_error, refusal};

/// How long an ADD waits for the route update from the servers that includes its new address. That
/// normally takes a few milliseconds. After this time, the ADD uses the subnet's settings that the
/// node already has.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an ADD waits if the node has received no settings at all for the pod's vSwitch
/// (subnet). This wait is long, because the agent may first have to open its stream of route
/// updates.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the node has received the vSwitch's masquerading and announcement settings, so that
/// the pod's first packet has the right source address.
pub(super) async fn wait_for_settings(call: &Call, response: &AllocateResponse) {
    if !response.has_outside || !call.makes_link {
        return;
    }
    let addresses = assigned(response);
    let is_current = |mirror: &Mirror| {
        // Wait for the address's location, not for a new revision, because some ADDs cause no route
        // update. A pre-allocated address is already placed on this node. The target of a live
        // migration gets the address only later.
        let is_here = |at: &IpAddr| response.standby || mirror.state.is_local(*at) == Some(true);
        mirror.is_current && has_settings(mirror, &addresses) && addresses.iter().all(is_here)
    };
    if !call.cluster.wait_for(UPDATE_TIMEOUT, is_current).await {
        let limit = SETTINGS_TIMEOUT.min(call.deadline.duration_since(Instant::now()) / 2);
        let is_known = |mirror: &Mirror| has_settings(mirror, &addresses);
        call.cluster.wait_for(limit, is_known).await;
    }
}

/// Rejects the pod if hosts outside the cluster could not reach it, or would see a wrong source
/// address. This happens if the settings of the pod's vSwitch (subnet) have not arrived, or if the
/// host interface for that vSwitch is unusable.
pub(super) async fn admit(
    cluster: &'static Cluster,
    response: &AllocateResponse,
) -> Result<(), Box<Refusal>> {
    let addresses = assigned(response);
    let is_known = has_settings(&cluster.mirror(), &addresses);
    if !is_known {
        let message = "this node has not received the vSwitch's settings for masquerading and announcing yet; try again, and run \
            `berthctl check` if this persists";
        return if response.has_outside {
            Err(refusal(RefusalCode::Unavailable, message))
        } else {
            Ok(())
        };
    }
    let check = move |address| check_link(cluster, address);
    let checked = spawn_blocking(move || addresses.into_iter().try_for_each(check))
        .await
        .map_err(|panic| refusal(RefusalCode::Unavailable, panic.to_string()))?;
    checked.map_err(from_link_error)
}

pub(super) fn has_settings(mirror: &Mirror, addresses: &[IpAddr]) -> bool {
    addresses.iter().all(|at| mirror.outside_of(*at).is_some())
}

fn check_link(cluster: &Cluster, address: IpAddr) -> Result<(), Error> {
    let Some(link) = interface(cluster, address)? else {
        return Ok(());
    };
    link.check_up()?;
    let networks = node_networks()?;
    let mirror = cluster.mirror();
    if let Some((subnet, outside)) = mirror.outside_of(address)
        && outside.interface.is_none()
        && !is_in_networks(subnet, &networks)
        && let Some(other) = attached_node(&mirror.state, subnet)
    {
        return Err(Error::Config(format!(
            "vSwitch {} is announced on the link, but this node has no interface in the network of {subnet}, which is that of \
             node {other}; keep the vSwitch's pods on that network's nodes with a nodeSelector. If this node is on that link too, set the \
             vSwitch's interface",
            outside.vswitch
        )));
    }
    Ok(())
}

/// Returns the name of another node that has an address in the subnet's network. If there is no
/// such node, the caller assumes that a router routes the subnet to the link that all nodes share.
fn attached_node(state: &ClusterState, subnet: IpNet) -> Option<&str> {
    let mut others = state
        .nodes
        .values()
        .filter(|peer| peer.name != state.own_name);
    Some(
        &others
            .find(|peer| is_in_networks(subnet, &peer.networks))?
            .name,
    )
}
