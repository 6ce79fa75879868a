//! Implements egress claims, which give selected pods a fixed source address for connections that
//! leave the cluster.
//!
//! Several nodes share that address, and each uses its own blocks of source ports. Each node
//! translates the traffic of its own selected pods. One node announces the address, and forwards
//! each reply to the node that owns the reply's port.

mod check;
mod demand;
mod election;
mod networks;
mod orders;
mod role;
pub mod sync;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{fs, io};

use berth_datapath::egress_claim::{EgressRoutes, NodeLinks, Plan, end_outdated_connections};
use berth_datapath::{EgressClaim, Error, HostChanges, Node, Topic};
use berth_proto::v1::NodeEgress;
use prost::Message;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::warn;

pub use role::Role;

use self::demand::Usage;
use super::Parts;
use crate::clock::boot_time_ms;
use crate::journal::{self, Journal};
use crate::pods::record;
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};
use parking_lot::Mutex;

pub struct EgressClaims {
    node: String,
    file: PathBuf,
    /// The latest egress settings that the servers' leader assigned to this node. They are stored
    /// here only after they have been written to both the kernel and the state file.
    applied: watch::Sender<NodeEgress>,
    role: watch::Sender<Role>,
    usage: Usage,
    /// The node's network links as last read from the kernel. They are refreshed only while at
    /// least one egress claim exists.
    links: watch::Sender<NodeLinks>,
    /// The routes for egress addresses. This lock is held for every change to the kernel, so that a
    /// periodic repair cannot undo newer assignments.
    routes: Mutex<EgressRoutes>,
    /// The time (in ms since boot) at which the servers' leader last answered this node's request
    /// for its egress settings.
    leader_answered_at_ms: AtomicU64,
    /// True if the kernel has egress rules that are missing from the state file. The agent must
    /// then ask the servers for its egress settings, even if the cluster no longer has any egress
    /// claim.
    is_file_lost: AtomicBool,
    /// True if the agent still has to end the open connections whose source address is outdated.
    /// The flag is cleared only after they have been ended, so a failed attempt is retried.
    needs_sweep: AtomicBool,
}

/// The state to write to the kernel.
struct Change {
    claims: Vec<EgressClaim>,
    /// The addresses of all nodes.
    nodes: BTreeSet<IpAddr>,
    /// True if the claims have changed in a way that may alter the source of open connections.
    affects_translation: bool,
}

impl EgressClaims {
    /// Loads the egress settings that an earlier run saved. The node announces nothing until
    /// [`Self::resume_announcing`] is called.
    pub fn open(state_dir: &Path, node: &str) -> Self {
        let file = state_dir.join("egress");
        let records = journal::read(&fs::read(&file).unwrap_or_default()).records;
        let saved = records
            .first()
            .and_then(|record| NodeEgress::decode(&record[..]).ok())
            .unwrap_or_default();
        let role = Role::restored(&saved, node);
        Self {
            node: node.to_owned(),
            file,
            applied: watch::Sender::new(saved),
            role: watch::Sender::new(role),
            usage: Usage::default(),
            links: watch::Sender::default(),
            routes: Mutex::default(),
            leader_answered_at_ms: AtomicU64::new(boot_time_ms()),
            is_file_lost: AtomicBool::default(),
            needs_sweep: AtomicBool::default(),
        }
    }

    pub fn applied(&self) -> watch::Receiver<NodeEgress> {
        self.applied.subscribe()
    }

    /// Waits for any update of the egress settings that is in progress, and then returns the
    /// applied settings.
    ///
    /// The agent reports them to a cluster that was restored from a backup. That report must
    /// include every block of ports that this node uses, even one from the old cluster's very last
    /// response.
    pub async fn wait_for_applied(&'static self) -> NodeEgress {
        drop(spawn_blocking(|| drop(self.routes.lock())).await);
        self.applied.borrow().clone()
    }

    pub fn role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// Returns the addresses of all egress claims.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let applied = self.applied.borrow();
        let claims = applied.claims.iter();
        claims
            .flat_map(|claim| record::addresses(&claim.addresses))
            .collect()
    }

    fn claims(&self) -> Vec<EgressClaim> {
        self.decode(&self.applied.borrow())
    }

    /// Converts the leader's assignments into the egress claims to configure in this node's kernel.
    fn decode(&self, orders: &NodeEgress) -> Vec<EgressClaim> {
        let mut claims = orders::decode(orders, &self.node);
        self.usage.add_free_ports(&mut claims);
        claims
    }

    fn save(&self, orders: &NodeEgress) -> io::Result<()> {
        if orders.claims.is_empty() {
            return fs::remove_file(&self.file).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            });
        }
        Journal::open(&self.file)?
            .0
            .replace([orders.encode_to_vec()])
    }
}

/// Passes the saved egress claims to the data path. Call this before anything writes the pods'
/// nftables table.
pub fn restore(parts: &Parts, node: &mut Node) {
    let egress = parts.egress_claims;
    let claims = egress.claims();
    if !claims.is_empty()
        && let Err(reason) = networks::read_links(parts)
    {
        warn!(%reason, "cannot read the node's networks, so selected pods may not reach them; retrying");
    }
    let nodes = networks::node_addresses(parts, &egress.applied.borrow().clone());
    // The node's networks may have changed while no agent was running.
    let needs_sweep = node.set_egress_claims(networks::with_connected(parts, &claims), nodes);
    egress.needs_sweep.store(needs_sweep, Ordering::Relaxed);
    if node.keep_unrecorded_egress_claims() {
        warn!(file = %egress.file.display(), "the file of egress claims is lost or damaged; the pods' rules stay until a server answers");
        egress.is_file_lost.store(true, Ordering::Relaxed);
    }
}

/// Applies new egress assignments from the leader to the kernel, and saves them to disk. Blocks the
/// thread.
fn apply(parts: &Parts, mut orders: NodeEgress) -> Result<(), Error> {
    let egress = parts.egress_claims;
    let mut routes = egress.routes.lock();
    let before = egress.claims();
    let claims = egress.decode(&orders);
    let change = Change {
        claims: networks::with_connected(parts, &claims),
        nodes: networks::node_addresses(parts, &orders),
        affects_translation: orders::changes_translation(&before, &claims),
    };
    let is_written = write_change(parts, &mut routes, change)?;
    if !is_written {
        // The old NAT table is still in place, and may use a block of ports that the leader has
        // revoked. Report revision 0, so that the leader does not conclude that we have stopped
        // using that block.
        orders.revision = 0;
    }
    egress.save(&orders).map_err(|source| Error::System {
        step: "save the egress claims in --state-dir".into(),
        source,
    })?;
    egress.is_file_lost.store(false, Ordering::Relaxed);
    egress.usage.forget_empty_blocks();
    egress.applied.send_replace(orders);
    Ok(())
}

/// Writes `claims` to the kernel, together with the node's current networks. `claims` must come
/// from the current value of `EgressClaims::applied`. Returns false if the NAT table could not be
/// updated (see [`write_change`]).
fn write(parts: &Parts, routes: &mut EgressRoutes, claims: &[EgressClaim]) -> Result<bool, Error> {
    let orders = parts.egress_claims.applied.borrow().clone();
    let change = Change {
        claims: networks::with_connected(parts, claims),
        nodes: networks::node_addresses(parts, &orders),
        affects_translation: false,
    };
    write_change(parts, routes, change)
}

/// Writes the egress routes, and then the pods' NAT table. Finally ends the connections whose
/// source address is now wrong. The routes come first, so that reply packets can be routed as soon
/// as the NAT rules take effect.
///
/// Returns false if the NAT table could not be updated and still has its old rules.
fn write_change(parts: &Parts, routes: &mut EgressRoutes, change: Change) -> Result<bool, Error> {
    let Change {
        claims,
        nodes,
        mut affects_translation,
    } = change;
    let plan = {
        let cluster = parts.cluster.routes();
        let overlay = cluster.overlay.as_ref();
        overlay.map(|overlay| Plan::new(&claims, &nodes, &parts.cluster.mirror().state, overlay))
    };
    let routed = plan.map_or(Ok(()), |plan| routes.repair(plan));
    let written = parts.links.change(|node| {
        affects_translation |= node.set_egress_claims(claims, nodes);
        node.write_egress_claims()
    });
    let needs_sweep = &parts.egress_claims.needs_sweep;
    needs_sweep.fetch_or(affects_translation, Ordering::Relaxed);
    let is_written = routed.and(written)?;
    if needs_sweep.load(Ordering::Relaxed) {
        let nat = parts.links.read(Node::egress_nat);
        end_outdated_connections(&nat, &parts.egress_claims.addresses())?;
        needs_sweep.store(false, Ordering::Relaxed);
    }
    Ok(is_written)
}

/// Creates the reconcilers for egress claims. None of them starts until the cluster has such a
/// claim.
pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let egress = parts.egress_claims;
    let repair = Reconciler::new("repair the rules of egress claims", move |round| {
        let mut routes = egress.routes.lock();
        let claims = egress.claims();
        round.interval = (!claims.is_empty()).then_some(USUAL_INTERVAL);
        // Do not repair anything until the overlay has computed its routes to other nodes. Until
        // then, the routes that are already in the kernel are more accurate than any we could
        // compute.
        let is_planned = !parts.cluster.overlay_subnets().is_empty();
        if claims.is_empty() || !is_planned || matches!(round.cause, Cause::Signal) {
            return Ok(());
        }
        write(parts, &mut routes, &claims).map(drop)
    })
    .on(Cause::Cluster, parts.cluster.check_now.subscribe())
    .on(
        Cause::Host(HostChanges::default()),
        egress.links.subscribe(),
    );
    let mut all = vec![
        repair.on_host(Topic::Links).on_damaged_tables(),
        check::reconciler(parts),
        demand::reconciler(parts),
        networks::reconciler(parts),
    ];
    all.extend(election::reconcilers(parts));
    let with_claims = all.into_iter().map(|reconciler| {
        let has_claim = async {
            drop(
                egress
                    .applied()
                    .wait_for(|orders| !orders.claims.is_empty())
                    .await,
            );
        };
        reconciler
            .after(has_claim)
            .on(Cause::Signal, egress.applied())
    });
    with_claims.collect()
}
