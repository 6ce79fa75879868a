//! Applies the cluster's network state to the kernel's routes. Each update is applied immediately,
//! and a periodic repair compares everything.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use berth_datapath::{Changes, ClusterState, Error, NodeNetworks, Overlay, PodRanges};
use berth_proto::v1::NetworkUpdate;
use tracing::warn;

use super::Cluster;
use crate::kernel::links::Links;

/// The average number of routes that one periodic repair compares with the kernel. If the cluster
/// has more addresses than this, the full comparison runs only every few rounds. The state is saved
/// to disk equally rarely.
const ADDRESSES_PER_ROUND: usize = 5_000;

/// Tracks the kernel's routes to other nodes, and whether they match the cluster's state.
#[derive(Default)]
pub struct Routes {
    pub overlay: Option<Overlay>,
    /// The node's own networks, as read at the last repair or the last change of a node or subnet.
    pub networks: Arc<NodeNetworks>,
    /// The error from a change that could not be applied to the kernel. It remains set until a
    /// repair succeeds.
    pub error: Option<String>,
    /// True if a route lookup found a route missing. The next repair then compares all routes.
    pub has_gaps: bool,
    is_unsaved: bool,
    /// Identifies the fenced (blocked) allocations that are already saved in the state file. Each
    /// allocation is identified by its generation number.
    saved_fences: Vec<u64>,
}

impl Routes {
    fn change(&mut self, cluster: &Cluster, work: impl FnOnce(&mut Overlay) -> Result<(), Error>) {
        let Some(overlay) = &mut self.overlay else {
            return;
        };
        if let Err(error) = work(overlay) {
            self.error = Some(error.to_string());
        }
        cluster
            .lacks_tunnel
            .store(overlay.lacks_tunnel(), Ordering::Relaxed);
        if let Some(subnets) = overlay.subnets()
            && cluster.applied.send_replace(subnets.clone()) != subnets
        {
            cluster.check_now.send_replace(());
        }
    }

    /// Rereads the node's own networks. On failure, keeps the previous ones.
    fn read_networks(&mut self, cluster: &Cluster) {
        if let Ok(networks) = cluster.host.networks() {
            self.networks = networks;
        }
    }

    /// Recomputes the pods' address ranges from the cluster's state. Returns true if they changed.
    fn update_ranges(&self, cluster: &Cluster, state: &ClusterState) -> bool {
        let new = PodRanges::new(state, &cluster.settings, &self.networks);
        let old = std::mem::replace(&mut *cluster.ranges.lock(), new.clone());
        // If the subnets changed and there is no overlay, check the connectivity to other nodes
        // again. That check finds out which subnets are behind a router.
        let is_alike = old.subnets().eq(new.subnets()) && old.unused().eq(new.unused());
        if !is_alike && cluster.settings.overlay.is_none() {
            cluster.check_now.send_replace(());
        }
        old != new
    }

    fn save(&mut self, cluster: &Cluster) {
        if std::mem::take(&mut self.is_unsaved)
            && let Err(reason) = cluster.mirror().save(&cluster.file)
        {
            warn!(%reason, "cannot save the routes to other nodes in --state-dir; after a reboot this node will lack them until it reaches \
                a server. Check the disk that holds --state-dir");
        }
    }
}

/// Applies updates from the servers to the node's cluster state and to the kernel. `updates` must
/// end with one that is marked `synced`. Blocks the thread.
pub fn update(cluster: &Cluster, links: &Links, updates: Vec<NetworkUpdate>) {
    let mut changes = Changes::default();
    let mut routes = cluster.routes();
    let settings = || {
        let mirror = cluster.mirror();
        let state = &mirror.state;
        (
            state.subnets.clone(),
            state.outside.clone(),
            mirror.bgp_peers.clone(),
        )
    };
    let settings_before = settings();
    for together in updates.split_inclusive(|update| update.synced) {
        // If the batch contains several snapshots, use only the last. The earlier ones were never
        // completed.
        let first = together.iter().rposition(|update| update.begins_snapshot);
        cluster
            .mirror_mut()
            .apply(&together[first.unwrap_or(0)..], &mut changes);
    }
    if changes == Changes::default() {
        cluster.changed.send_replace(());
        return;
    }
    routes.is_unsaved = true;
    let mirror = cluster.mirror();
    let is_current = mirror.is_current;
    let is_handed_here = changes.addresses.iter().any(|address| {
        let state = &mirror.state;
        state.location(*address).is_some_and(|at| at.handover > 0)
            && state.is_local(*address) == Some(true)
    });
    let is_new_topology = changes.everything || changes.topology;
    if is_new_topology {
        routes.read_networks(cluster);
    }
    let is_shared = |address: &IpAddr| cluster.ranges.lock().is_shared(*address);
    let ranges_changed = (is_new_topology || changes.addresses.iter().any(is_shared))
        && routes.update_ranges(cluster, &mirror.state);
    routes.change(cluster, |overlay| {
        if is_current {
            overlay.apply(&mirror.state, &changes)
        } else {
            overlay.reconcile(&mirror.state, false)
        }
    });
    drop(mirror);
    cluster.changed.send_replace(());
    let statics = links.summary().static_addresses;
    let settings_changed = changes.everything || settings() != settings_before;
    let statics_moved = !statics.is_disjoint(&changes.addresses);
    if settings_changed || statics_moved || ranges_changed {
        links.request_repair();
    }
    // Save now if masquerading or announcements are affected. If the agent restarts while the
    // servers are down, it relies on the saved state for both.
    let may_announce = !cluster.mirror().state.outside.is_empty();
    if settings_changed || is_handed_here || statics_moved && may_announce {
        routes.save(cluster);
    }
}

/// Reports which fences this node enforces. A fence here means dropping the packets that another
/// node sends from an address that it has lost. Returns the generation number of each such
/// allocation.
///
/// The fences are saved to disk first, so that they still apply after a reboot. Blocks the thread.
pub fn enforced_fences(cluster: &Cluster) -> Vec<u64> {
    let mut routes = cluster.routes();
    let mirror = cluster.mirror();
    let peers = mirror.state.fenced_peers();
    let fenced = Vec::from_iter(peers.flat_map(|(_, peer)| peer.fenced.keys().copied()));
    if fenced != routes.saved_fences {
        // If the save fails, report that no fence is enforced. There is no need to log the error,
        // because the periodic save already warns about the disk.
        if mirror.save(&cluster.file).is_err() {
            return Vec::new();
        }
        routes.saved_fences.clone_from(&fenced);
    }
    let is_in_force = !fenced.is_empty()
        && mirror.is_current
        && routes.error.is_none()
        && routes.overlay.as_mut().is_some_and(Overlay::has_table);
    if is_in_force { fenced } else { Vec::new() }
}

/// Runs one round of the periodic repair. It restores routes that another program removed, adapts
/// to a changed node address, and saves the state. Blocks the thread.
pub fn repair(cluster: &Cluster, round: usize) {
    let mut routes = cluster.routes();
    let mirror = cluster.mirror();
    routes.read_networks(cluster);
    routes.update_ranges(cluster, &mirror.state);
    // Without any cluster state there is nothing to compare with, so leave the kernel's routes as
    // they are.
    if mirror.revision == 0 {
        return;
    }
    let has_failed = routes.error.take().is_some() | std::mem::take(&mut routes.has_gaps);
    let is_due = round.is_multiple_of(1 + mirror.state.locations().len() / ADDRESSES_PER_ROUND);
    routes.change(cluster, |overlay| {
        if is_due || has_failed || !overlay.seems_intact(&mirror.state)? {
            overlay.reconcile(&mirror.state, mirror.is_current)
        } else {
            Ok(())
        }
    });
    drop(mirror);
    if is_due {
        routes.save(cluster);
    }
}
