//! Announces this node's pod addresses to hosts outside the cluster. The module `plan` decides what
//! to announce. The module `link` then announces addresses by ARP and IPv6 neighbour discovery
//! (ND), and the BGP speaker announces routes.

pub mod conflict;
mod defence;
mod defender;
mod link;
mod plan;
mod probe;
mod report;
mod round;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use berth_datapath::announce::{Interface, is_in_networks};
use berth_datapath::echo::Echoes;
use berth_datapath::{Announce, Error, Peer, Problem, Topic, announce};
use berth_proto::v1::{AddressProbe, OutsideReport};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::clock::boot_time_ms;
use crate::cluster::Cluster;
use crate::features::bgp::Bgp;
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::runner::{Cause, Reconciler};
use crate::session::Session;
use crate::watch::Streams;
use defender::Defender;
use parking_lot::Mutex;
use round::Rounds;

/// The agent's components that the announcer reads and updates.
#[derive(Clone, Copy)]
pub struct Parts {
    pub session: &'static Session,
    pub pods: &'static Pods,
    pub kernel: &'static Kernel,
    pub cluster: &'static Cluster,
    pub streams: &'static Streams,
    pub bgp: &'static Bgp,
    pub egress_claims: &'static dyn EgressAddresses,
}

/// Tells the [`Announcer`] which egress addresses to announce. An egress address is a fixed source
/// address for selected pods.
pub trait EgressAddresses: Sync {
    /// Returns the egress addresses that this node should announce now. Each address maps to its
    /// handover number, a counter that grows whenever the address moves to another node. A higher
    /// number gives a better BGP route, so routers prefer the node that was chosen last.
    fn announced(&self) -> BTreeMap<IpAddr, u32>;

    /// Returns the name of the egress claim that has this address.
    fn claim_with(&self, address: IpAddr) -> Option<String>;
}

/// Keeps the node's ARP, ND and BGP announcements in line with its pods, and reports them to the
/// servers.
pub struct Announcer {
    parts: Parts,
    rounds: Mutex<Rounds>,
    defender: Defender,
    status: watch::Sender<Status>,
    probes: watch::Sender<Vec<AddressProbe>>,
    /// The announcement report that was sent with the last session renewal.
    reported: Mutex<OutsideReport>,
}

/// What the node has announced since the last update, and any problems that occurred in that
/// update.
#[derive(Clone, Debug, Default, PartialEq)]
struct Status {
    /// The addresses of running pods that are in announced subnets.
    announced: BTreeSet<IpAddr>,
    on_link: Vec<IpAddr>,
    bgp_prefixes: Vec<IpNet>,
    problems: BTreeSet<Problem>,
}

impl Announcer {
    /// Creates the announcer without changing the kernel, so the announcements of an earlier run
    /// stay in effect.
    pub fn new(parts: Parts) -> Self {
        let defender = Defender::new(parts);
        Self {
            parts,
            rounds: Mutex::new(Rounds::new(parts, defender.clone())),
            defender,
            status: watch::Sender::default(),
            probes: watch::Sender::default(),
            reported: Mutex::default(),
        }
    }

    /// Updates the announcements after an ADD or DEL of these addresses, and waits for the update
    /// to finish.
    pub async fn refresh(&'static self, addresses: &[IpAddr]) {
        let cluster = self.parts.cluster;
        if addresses
            .iter()
            .any(|at| cluster.mirror().outside_of(*at).is_some())
        {
            // Ignore a panic in the update, because the next periodic round tries again.
            drop(spawn_blocking(|| self.update()).await);
        }
    }

    /// Updates the announcements now. Blocks the thread.
    pub fn update(&self) {
        self.round(&Cause::Pods);
    }

    /// Returns a problem if another host has started to use `address` while this node announces it.
    pub fn conflict(&self, address: IpAddr) -> Option<Problem> {
        self.defender.conflict(address)
    }

    /// Returns true if this node is able to announce the address to outside hosts, by BGP or on a
    /// working link. Blocks the thread.
    pub fn can_announce(&self, address: IpAddr) -> bool {
        let cluster = self.parts.cluster;
        let subnets = cluster.mirror().state.outside.clone();
        let Some((&subnet, outside)) = subnets.iter().find(|(subnet, _)| subnet.contains(&address))
        else {
            return false;
        };
        match outside.announce {
            Announce::None => false,
            Announce::Bgp => {
                self.parts.bgp.route_table() != 0
                    || !probe::established_peers(self.parts, &outside.vswitch).is_empty()
            }
            Announce::Link => {
                // The node must be on the subnet's link. It is if it has an address in the subnet's
                // network. If no node has such an address, assume that a router routes the subnet
                // to the link that all nodes share.
                let is_on_link = outside.interface.is_some() || {
                    let state = &cluster.mirror().state;
                    let is_in = |peer: &Peer| is_in_networks(subnet, &peer.networks);
                    state.own().is_some_and(is_in) || !state.nodes.values().any(is_in)
                };
                is_on_link
                    && Interface::for_subnet(&cluster.settings, &subnets, subnet)
                        .is_ok_and(|link| link.has_carrier())
            }
        }
    }

    /// Prepares for a possible shutdown of this node. Tells the BGP routers to prefer other nodes
    /// for routes that cover a whole subnet. No route is withdrawn.
    pub async fn stop(&self) {
        self.parts.bgp.stop(plan::STALE_SUBNET_MED).await;
    }

    /// Updates the announcements once, and returns the time (in ms since boot) at which the next
    /// update is due. Blocks the thread.
    fn round(&self, cause: &Cause) -> Option<u64> {
        let mut rounds = self.rounds.lock();
        let before = self.status.borrow().clone();
        if let Some(status) = rounds.run(cause, &before).filter(|new| *new != before) {
            self.status.send_replace(status);
        }
        rounds.due_ms()
    }
}

/// Returns the host interface on which the address is announced by ARP or ND, or `None` if it is
/// not announced that way. Blocks the thread.
pub fn interface(cluster: &Cluster, address: IpAddr) -> Result<Option<Interface>, Error> {
    let (subnet, all) = {
        let mirror = cluster.mirror();
        match mirror.outside_of(address) {
            Some((subnet, outside)) if outside.announce == Announce::Link => {
                (subnet, mirror.state.outside.clone())
            }
            _ => return Ok(None),
        }
    };
    Interface::for_subnet(&cluster.settings, &all, subnet).map(Some)
}

/// Creates the reconcilers that update the announcements and probe them. The announcements are
/// updated when the cluster's state, the pods, the session or the node's links change.
pub(super) fn reconcilers(parts: &'static super::Parts) -> Vec<Reconciler> {
    let announcer = parts.announcer;
    let announcements = Reconciler::new("update the announced addresses", |round| {
        let is_needed = match &round.cause {
            Cause::Timer | Cause::Cluster => true,
            Cause::Host(changes) if changes.links.is_empty() => false,
            // Handle the other events only while periodic updates are running. They are off on a
            // node that announces no subnet, and only an update from the servers can change that.
            _ => round.interval.is_some(),
        };
        let due_ms = if is_needed {
            announcer.round(&round.cause)
        } else {
            announcer.rounds.lock().due_ms()
        };
        round.interval =
            due_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(boot_time_ms())));
        round.problems = Vec::from_iter(announcer.status.borrow().problems.clone());
        round.problems.extend(announcer.defender.problems());
        round.problems.extend(parts.bgp.problems());
        Ok(())
    })
    .on(Cause::Cluster, parts.cluster.changed())
    .on(Cause::Pods, parts.links.changed())
    .on(Cause::Signal, parts.session.state.subscribe())
    .on(Cause::Signal, parts.egress_claims.role())
    .on(Cause::Signal, announcer.defender.conflicts.subscribe())
    .on_host(Topic::Links);
    vec![
        announcements,
        probe::reconciler(announcer, parts.probes_announced),
    ]
}

pub(super) fn remove() -> Result<(), Error> {
    announce::retain(&BTreeSet::new()).and(Echoes::remove())
}
