//! Decides whether this node announces an egress address (a fixed source address for selected
//! pods).
//!
//! Each such address has a ranked list of nodes that may announce it. A backup node takes over when
//! all nodes ranked before it stop answering probes. This needs no server and no mutual exclusion,
//! because it is harmless if two nodes announce the address at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_datapath::Topic;

use super::orders;
use crate::clock::boot_time_ms;
use crate::cluster::Cluster;
use crate::features::{Parts, peers};
use crate::pods::record;
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};

/// How often a backup node probes the nodes that are ranked before it as announcers of an egress
/// address.
///
/// Three missed probes take another 1.8 s, so a failover finishes within 3 s. That is in time for
/// TCP's retransmission at 3 s. A slower failover would have to wait for the next one, at 6 s.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// The number of consecutive missed probes after which a node counts as down.
const MISSES: usize = 3;
/// How long a backup node keeps announcing an egress address after the preferred node answers
/// probes again. The overlap is needed because a node that has just come back answers probes before
/// its BGP sessions are up.
const BACKUP_OVERLAP_MS: u64 = 60_000;
/// How long an announcer's link or BGP session may be down before the node reports that it can no
/// longer announce the address.
const UNABLE_AFTER_MS: u64 = 20_000;
/// The time without a response after which the leader counts as unreachable. It normally responds
/// every five seconds.
const SERVERS_SILENT_AFTER_MS: u64 = 15_000;
/// The maximum number of other nodes that an announcer probes before it concludes that it is cut
/// off from the network.
const WITNESSES_MAX: usize = 8;

#[derive(Default)]
struct Election {
    /// The announcers ranked before this node that are not answering probes.
    silent: BTreeSet<String>,
    /// For each egress claim, the last time at which this node had to announce the claim's address
    /// because no higher-ranked node was answering.
    needed_at_ms: BTreeMap<String, u64>,
}

/// Creates the reconcilers that decide this node's role as an announcer.
pub fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    vec![ability(parts), reconciler(parts)]
}

/// Creates the reconciler that determines which egress addresses this node is able to announce. The
/// servers' leader uses the result when it chooses the nodes that announce each address.
fn ability(parts: &'static Parts) -> Reconciler {
    let egress = parts.egress_claims;
    let started_ms = boot_time_ms();
    let mut able_at_ms = BTreeMap::new();
    let reconciler = Reconciler::new(
        "find the egress claims that this node can announce",
        move |round| {
            let claims = egress.applied.borrow().claims.clone();
            round.interval = (!claims.is_empty()).then_some(USUAL_INTERVAL);
            able_at_ms.retain(|name, _| claims.iter().any(|claim| claim.claim == *name));
            let now_ms = boot_time_ms();
            let mut able = BTreeSet::new();
            for claim in claims {
                let mut addresses = record::addresses(&claim.addresses).into_iter();
                let is_able = addresses.all(|address| parts.announcer.can_announce(address));
                if is_able {
                    able_at_ms.insert(claim.claim.clone(), now_ms);
                }
                let was_able =
                    now_ms < able_at_ms.get(&claim.claim).unwrap_or(&started_ms) + UNABLE_AFTER_MS;
                if is_able || was_able && orders::rank(&claim, &egress.node).is_some() {
                    able.insert(claim.claim);
                }
            }
            egress.role.send_if_modified(|role| {
                std::mem::replace(&mut role.can_announce, able) != role.can_announce
            });
            Ok(())
        },
    );
    reconciler
        .on(Cause::Signal, parts.bgp.sessions())
        .on_host(Topic::Links)
}

fn reconciler(parts: &'static Parts) -> Reconciler {
    let egress = parts.egress_claims;
    let mut election = Election::default();
    let reconciler = Reconciler::new("watch the announcers of egress claims", move |round| {
        // For each claim that lists this node as an announcer, collect the announcers ranked before
        // it.
        let mut earlier = BTreeMap::new();
        for claim in &egress.applied.borrow().claims {
            if let Some(rank) = orders::rank(claim, &egress.node) {
                let names = claim.announcers[..rank]
                    .iter()
                    .map(|announcer| announcer.node.clone());
                earlier.insert(claim.claim.clone(), BTreeSet::from_iter(names));
            }
        }
        round.interval = (!earlier.is_empty()).then_some(PROBE_EVERY);
        election.probe(parts.cluster, earlier.values().flatten().cloned().collect());
        let now_ms = boot_time_ms();
        let mut announcing = election.decide(&earlier, now_ms);
        let is_alone =
            now_ms > egress.leader_answered_at_ms.load(Ordering::Relaxed) + SERVERS_SILENT_AFTER_MS;
        if !announcing.is_empty() && is_alone && is_cut_off(parts.cluster, &election.silent) {
            announcing.clear();
        }
        egress.role.send_if_modified(|role| {
            std::mem::replace(&mut role.announcing, announcing) != role.announcing
        });
        Ok(())
    });
    reconciler.at_least_every(PROBE_EVERY)
}

impl Election {
    /// Probes the given nodes up to three times, and stores the nodes that never answer in
    /// `self.silent`.
    ///
    /// Stops retrying once all remaining nodes are ones that were already known to be down.
    /// Retrying those would only delay detecting the next failure. Blocks the thread.
    fn probe(&mut self, cluster: &Cluster, mut silent: BTreeSet<String>) {
        for miss in 0..MISSES {
            if silent.is_empty() || miss > 0 && silent.is_subset(&self.silent) {
                break;
            }
            let answers = peers::probe_nodes(cluster, &silent);
            silent.retain(|node| answers.get(node) == Some(&false));
        }
        self.silent = silent;
    }

    /// Returns the egress claims that this node should announce. `earlier` maps each claim to the
    /// announcers ranked before this node.
    fn decide(
        &mut self,
        earlier: &BTreeMap<String, BTreeSet<String>>,
        now_ms: u64,
    ) -> BTreeSet<String> {
        self.needed_at_ms.retain(|claim, at_ms| {
            earlier.contains_key(claim) && now_ms < *at_ms + BACKUP_OVERLAP_MS
        });
        for (claim, nodes) in earlier {
            if nodes.is_subset(&self.silent) {
                self.needed_at_ms.insert(claim.clone(), now_ms);
            }
        }
        self.needed_at_ms.keys().cloned().collect()
    }
}

/// Returns true if this node seems to be cut off from the network, because no other node answers
/// its probes. It could then not forward reply packets to the other nodes.
///
/// Always false if there is only one other node, because that node may simply be down. Blocks the
/// thread.
fn is_cut_off(cluster: &Cluster, silent: &BTreeSet<String>) -> bool {
    let others = {
        let state = &cluster.mirror().state;
        let others = state
            .nodes
            .values()
            .filter(|peer| peer.vxlan_port != 0 && peer.name != state.own_name);
        Vec::from_iter(others.map(|peer| peer.name.clone()))
    };
    let witnesses = others.iter().filter(|node| !silent.contains(*node));
    let witnesses = BTreeSet::from_iter(witnesses.take(WITNESSES_MAX).cloned());
    let all_miss = |_| {
        let answers = peers::probe_nodes(cluster, &witnesses);
        witnesses
            .iter()
            .all(|node| answers.get(node) == Some(&false))
    };
    others.len() > 1 && (0..MISSES).all(all_miss)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a node announces only while all announcers before it are silent, and for a minute more.
    #[test]
    fn a_later_announcer_stands_in() {
        let nodes = |names: &[&str]| BTreeSet::from_iter(names.iter().map(ToString::to_string));
        let earlier = BTreeMap::from([("partner".to_owned(), nodes(&["n1", "n2"]))]);
        let mut election = Election::default();
        let mut announces = |silent: &[&str], now_ms| {
            election.silent = nodes(silent);
            !election.decide(&earlier, now_ms).is_empty()
        };
        assert!(!announces(&["n1"], 0));
        assert!(announces(&["n1", "n2"], 1_000));
        assert!(announces(&[], 60_000));
        assert!(!announces(&[], 61_000));
    }
}
