//! Decides whether this node announces an egress address (a fixed source address for selected
//! pods).
//!
//! Each such address has a ranked list of nodes that may announce it. A later node, called a
//! stand-in, takes over when none of the nodes before it works. This needs no server and no mutual
//! exclusion, because it is harmless if two nodes announce the address at once.

mod ability;
mod claim_election;
mod gate;
mod link;
mod overlap;
mod responders;
mod restart;
mod tunnel;
mod withheld;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use berth_datapath::{Announce, Error, Mac, Problem, Topic};
use berth_proto::v1::EgressAssignment;
use ipnet::IpNet;
use tokio::sync::watch;
use tracing::warn;

use super::{Role, orders};
use crate::clock::boot_time_ms;
use crate::cluster::Cluster;
use crate::features::Parts;
use crate::features::announce::conflict::{Check, Conflict};
use crate::features::announce::interface;
use crate::kernel::dad::Dad;
use crate::pods::record;
use crate::runner::{Cause, Reconciler};
use claim_election::ClaimElection;
use link::Segment;
use tunnel::Tunnel;
use witnesses::Witnesses;

/// How often a stand-in probes the announcers that are ranked before it.
///
/// Three missed probes take at most another 1.8 s, so a failover finishes within 3 s. That is in
/// time for TCP's retransmission at 3 s. A slower failover would have to wait for the next one, at
/// 6 s.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// The number of consecutive unanswered probes after which an announcing node is considered down.
const MISSES: usize = 3;
/// The maximum number of other nodes that an announcer probes before it concludes that it is cut
/// off from the network.
const WITNESSES_MAX: usize = 8;
/// The minimum time that the second probe for an address conflict waits for an answer. It is long
/// enough for a slow host.
const SLOW_HOST_ANSWERS_WITHIN: Duration = Duration::from_millis(200);

/// The announcers of an egress claim: the nodes that are allowed to announce its address, in order
/// of preference. Also holds this node's position in that list.
#[derive(Clone)]
struct Announcers {
    all: Vec<AnnouncerNode>,
    rank: Option<usize>,
}

#[derive(Clone)]
struct AnnouncerNode {
    name: String,
    macs: Vec<Mac>,
}

#[derive(Default)]
struct Election {
    elections: BTreeMap<String, ClaimElection>,
    witnesses: Witnesses,
    /// A copy of the list that the [`withheld`] module last saved to disk. The list has the
    /// addresses that this node is assigned to announce, but that have not passed the conflict
    /// check yet.
    withheld: BTreeSet<IpAddr>,
}

/// The data that all claims share during one round of the election.
struct RoundContext<'a> {
    parts: &'a Parts,
    now_ms: u64,
    /// True if the timer started this round, and false if an event did. The node sends ARP or ND
    /// requests, and counts the missing answers, only in rounds that the timer started. Otherwise a
    /// burst of events would leave another node too little time to answer.
    is_tick: bool,
    tunnel: Tunnel,
    /// The addresses that the node announced before this round.
    announced: BTreeSet<IpAddr>,
    /// The addresses that need no further conflict check.
    cleared: BTreeSet<IpAddr>,
    /// Maps each subnet to the interface on which its addresses are announced. This cache avoids
    /// reading an interface more than once per round.
    segments: BTreeMap<IpNet, Segment>,
    witnesses: &'a mut Witnesses,
}

/// Creates the reconcilers that decide which egress addresses this node announces.
pub fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let (results, tunnel) = watch::channel(Tunnel::default());
    let changes = tunnel.clone();
    let mut election = Election {
        withheld: withheld::load(parts.egress_claims),
        ..Election::default()
    };
    let elect = Reconciler::new("watch the announcers of egress claims", move |round| {
        let tunnel = tunnel.borrow().clone();
        round.problems = election.run(parts, tunnel, matches!(round.cause, Cause::Timer));
        round.interval = (!election.elections.is_empty()).then_some(PROBE_EVERY);
        Ok(())
    });
    let elect = elect.on(Cause::Signal, changes).on_host(Topic::Links);
    vec![
        ability::reconciler(parts),
        tunnel::reconciler(parts, results),
        elect.at_least_every(PROBE_EVERY),
    ]
}

impl Election {
    /// Runs one round, updates the node's role, and returns the problems found. Blocks the thread.
    fn run(&mut self, parts: &Parts, tunnel: Tunnel, is_tick: bool) -> Vec<Problem> {
        let egress = parts.egress_claims;
        let before = egress.role.borrow().clone();
        if before.is_stopping {
            return Vec::new();
        }
        let claims = egress.applied.borrow().claims.clone();
        let mut context = RoundContext {
            parts,
            now_ms: boot_time_ms(),
            is_tick,
            tunnel,
            announced: before.addresses,
            cleared: before.cleared,
            segments: BTreeMap::new(),
            witnesses: &mut self.witnesses,
        };
        let mut elections = std::mem::take(&mut self.elections);
        let mut new = Role::default();
        let mut announced = BTreeSet::new();
        let mut listed = BTreeSet::new();
        let mut problems = Vec::new();
        for claim in &claims {
            let name = &claim.claim;
            let is_listed = orders::rank(claim, &egress.node).is_some();
            let Some(mut election) = elections
                .remove(name)
                .or_else(|| is_listed.then(ClaimElection::default))
            else {
                continue;
            };
            let outcome = election.run(&mut context, claim);
            if is_listed || outcome.has_link_fault {
                self.elections.insert(name.clone(), election);
            }
            if is_listed {
                listed.extend(record::addresses(&claim.addresses));
            }
            announced.extend(outcome.announced);
            problems.extend(outcome.problems);
            new.with_silent_link
                .extend(outcome.has_silent_link.then(|| name.clone()));
            new.conflicts
                .extend(outcome.conflict.map(|message| (name.clone(), message)));
        }
        new.announce(announced, &claims);
        let addresses = claims
            .iter()
            .flat_map(|claim| record::addresses(&claim.addresses));
        new.cleared = addresses
            .filter(|at| context.cleared.contains(at))
            .collect();
        let unchecked = &listed - &new.cleared;
        if unchecked != self.withheld {
            if let Err(reason) = withheld::save(egress, &unchecked) {
                warn!(%reason, "cannot save which egress addresses are withheld; check that --state-dir is writable");
            }
            self.withheld = unchecked;
        }
        egress.role.send_if_modified(|role| {
            new.can_announce.clone_from(&role.can_announce);
            !role.is_stopping && std::mem::replace(role, new) != *role
        });
        problems
    }
}

impl RoundContext<'_> {
    /// Returns the link on which the address is announced, or `None` if it is announced by BGP.
    fn segment(&mut self, address: IpAddr) -> Result<Option<Segment>, Error> {
        let cluster = self.parts.cluster;
        let Some(subnet) = cluster
            .mirror()
            .outside_of(address)
            .map(|(subnet, _)| subnet)
        else {
            return Ok(None);
        };
        if !self.segments.contains_key(&subnet)
            && let Some(interface) = interface(cluster, address)?
        {
            let networks = interface.networks()?;
            self.segments.insert(
                subnet,
                Segment {
                    interface,
                    networks,
                },
            );
        }
        Ok(self.segments.get(&subnet).cloned())
    }

    /// Looks for a link in `segments` on which this node gets no answer from any host. Returns an
    /// error message about the first such link.
    fn find_silent_link(&mut self, segments: &BTreeMap<IpAddr, Segment>) -> Option<String> {
        let mut all = segments.iter();
        let (_, silent) = all.find(|(address, segment)| {
            self.witnesses
                .are_silent_on_link(self.parts, segment, **address)
        })?;
        Some(format!(
            "interface {} has a carrier, but neither a router nor another node answers on it; check the VLAN and the filters of its \
             switch port",
            silent.interface.name()
        ))
    }
}

impl Announcers {
    fn new(cluster: &Cluster, claim: &EgressAssignment, node: &str) -> Self {
        let mirror = cluster.mirror();
        let all = claim.announcers.iter().map(|announcer| {
            let mut peers = mirror.state.nodes.values();
            let peer = peers.find(|peer| peer.name == announcer.node);
            AnnouncerNode {
                name: announcer.node.clone(),
                macs: peer.map(|peer| peer.macs.clone()).unwrap_or_default(),
            }
        });
        Self {
            all: all.collect(),
            rank: orders::rank(claim, node),
        }
    }

    fn earlier(&self) -> &[AnnouncerNode] {
        self.rank.map_or(&[], |rank| &self.all[..rank])
    }

    fn later(&self) -> &[AnnouncerNode] {
        self.rank.map_or(&[], |rank| &self.all[rank + 1..])
    }

    fn contains_mac(&self, mac: Mac) -> bool {
        self.all.iter().any(|node| node.macs.contains(&mac))
    }
}

fn is_on_link(cluster: &Cluster, address: IpAddr) -> bool {
    let mirror = cluster.mirror();
    let outside = mirror.outside_of(address);
    outside.is_some_and(|(_, outside)| outside.announce == Announce::Link)
}

/// Checks whether another host already uses the egress address, and returns that host. Blocks the
/// thread.
///
/// This is the same check as for a pod's static address. If the first probe finds no host, a second
/// probe waits longer. An answer from a cluster node's MAC is not a conflict. Such an answer comes
/// from another node that announces the address, or from a switch's cache.
pub fn find_conflict(cluster: &Cluster, dad: &Dad, address: IpAddr) -> Option<Conflict> {
    let longer = dad.wait.map(|wait| wait.max(SLOW_HOST_ANSWERS_WITHIN));
    let found = [dad.wait, longer].into_iter().find_map(|wait| {
        let check = Check {
            wait,
            is_static: true,
            is_shared: true,
        };
        check.run(cluster, address)
    });
    found.filter(|found| !found.may_be_stale)
}
