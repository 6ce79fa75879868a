//! Detects problems that stop this node's pods from using their egress claim (their fixed source
//! address):
//! - the network drops packets from the claim's address, or
//! - another plugin created the pod's interface.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddr};

use berth_conventions::reason::Reason;
use berth_datapath::announce::routed_addresses;
use berth_datapath::echo::{Hop, tracked_request};
use berth_datapath::egress_claim::{Translation, router, sweep};
use berth_datapath::{EgressClaim, Error, Problem};
use tracing::debug;

use super::election::find_conflict;
use crate::features::{Parts, ping};
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};

/// The number of consecutive rounds in which a fault must be seen before it is reported. That many
/// rounds outlast a failover or an ADD, which can both look like a fault for a moment.
const ROUNDS_MIN: u32 = 3;
/// An egress address that showed no fault is tested by ping again only after this many rounds.
const PING_EVERY_ROUNDS: u32 = 12;

/// A pair of pings to a router: one from an egress claim's address, and a control ping from the
/// node's own address.
struct Ping {
    claim: String,
    address: IpAddr,
    hop: Hop,
    /// The ping's ICMP identifier. Replies to an egress address are forwarded to the node that owns
    /// their port, and the identifier counts as a port. So we use the first port of one of this
    /// node's blocks.
    identifier: u16,
}

#[derive(Default)]
struct Check {
    /// The pings sent in the previous round, whose replies are checked in this one.
    pings: Vec<Ping>,
    /// Maps each egress address to the number of rounds until it is pinged again.
    rounds_until_ping: BTreeMap<IpAddr, u32>,
    /// Maps each current fault to the number of consecutive rounds in which it was seen.
    faults: BTreeMap<Problem, u32>,
}

/// The data collected in one pass over the kernel's conntrack table.
#[derive(Default)]
struct Connections {
    /// The source address and ICMP identifier of each of our pings that got a reply.
    answered: HashSet<SocketAddr>,
}

pub fn reconciler(parts: &'static Parts) -> Reconciler {
    let mut check = Check::default();
    Reconciler::new("check the egress claims", move |round| {
        let mut claims = parts.egress_claims.claims();
        claims.retain(|claim| !claim.pods.is_empty());
        round.interval = (!claims.is_empty()).then_some(USUAL_INTERVAL);
        if claims.is_empty() {
            check = Check::default();
            round.problems.clear();
        } else if matches!(round.cause, Cause::Timer) {
            round.problems = check.run(parts, &claims)?;
        }
        Ok(())
    })
}

impl Check {
    fn run(&mut self, parts: &Parts, claims: &[EgressClaim]) -> Result<Vec<Problem>, Error> {
        let mut connections = Connections::default();
        if !self.pings.is_empty() {
            sweep(|connection| connections.record(connection, &self.pings))?;
        }
        let mut found = not_served(parts, claims)?;
        for ping in std::mem::take(&mut self.pings) {
            let is_answered = |source| {
                connections
                    .answered
                    .contains(&SocketAddr::new(source, ping.identifier))
            };
            if !is_answered(ping.address) && is_answered(ping.hop.own) {
                // The ping from the egress address got no answer. That can also happen because
                // another host uses the same address. Such a conflict is not this node's fault, and
                // the announcing nodes already report it. So rule out a conflict before reporting a
                // fault.
                if find_conflict(parts.cluster, &parts.kernel.dad, ping.address).is_none() {
                    found.push(not_accepted(&ping));
                }
            } else {
                self.rounds_until_ping
                    .insert(ping.address, PING_EVERY_ROUNDS);
            }
        }
        if parts.probes_announced {
            self.send_pings(parts, claims)?;
        }
        let before = std::mem::take(&mut self.faults);
        for fault in found {
            let rounds = before
                .get(&fault)
                .map_or(1, |rounds| rounds.saturating_add(1));
            self.faults.insert(fault, rounds);
        }
        let lasting = self
            .faults
            .iter()
            .filter(|(_, rounds)| **rounds >= ROUNDS_MIN);
        Ok(lasting.map(|(fault, _)| fault.clone()).collect())
    }

    fn send_pings(&mut self, parts: &Parts, claims: &[EgressClaim]) -> Result<(), Error> {
        self.rounds_until_ping.retain(|_, rounds| {
            *rounds -= 1;
            *rounds > 0
        });
        for claim in claims {
            for &address in claim
                .addresses
                .iter()
                .filter(|address| !self.rounds_until_ping.contains_key(address))
            {
                let subnet = parts
                    .cluster
                    .mirror()
                    .outside_of(address)
                    .map(|(subnet, _)| subnet);
                let hop = subnet.map(router).transpose()?.flatten();
                let Some((hop, open)) = hop.zip(claim.ports.open.first()) else {
                    continue;
                };
                let identifier = *open.ports.start();
                // Send the control ping, which comes from the node's own address, last. If a rate
                // limit drops the first ping, it then drops the control ping too, and we report no
                // fault.
                for source in [address, hop.own] {
                    if let Err(reason) =
                        ping::send(&tracked_request(source, hop.router, identifier), &hop, 1)
                    {
                        debug!(%reason, %source, "cannot send a ping");
                    }
                }
                self.pings.push(Ping {
                    claim: claim.name.clone(),
                    address,
                    hop,
                    identifier,
                });
            }
        }
        Ok(())
    }
}

impl Connections {
    /// Records one conntrack entry. Returns true if it belongs to one of our pings, so that the
    /// caller deletes it before the next pings are sent.
    fn record(&mut self, connection: &Translation, pings: &[Ping]) -> bool {
        let seen_as = connection.seen_as;
        let is_own = pings.iter().any(|ping| {
            connection.destination == SocketAddr::new(ping.hop.router, 0)
                && seen_as.port() == ping.identifier
                && [ping.address, ping.hop.own].contains(&connection.source)
        });
        if is_own {
            self.answered
                .extend(connection.is_answered.then_some(seen_as));
        }
        is_own
    }
}

fn not_accepted(ping: &Ping) -> Problem {
    let message = format!(
        "router {} answers this node, but not its pings from {}, the address of egress claim {}; let the switch and the router accept \
         that source from every node (look for IP source guard or a strict reverse-path check), and check that the router has a route \
         to the claim's announcer",
        ping.hop.router, ping.address, ping.claim
    );
    Problem::new(Reason::EgressNotAccepted, message)
}

/// Reports the pods that an egress claim selects, but whose interface another plugin created. Berth
/// only assigned their addresses, and cannot translate their traffic.
fn not_served(parts: &Parts, claims: &[EgressClaim]) -> Result<Vec<Problem>, Error> {
    let routed = routed_addresses()?;
    let attachments = parts.pods.attachments();
    let mut problems = BTreeSet::new();
    for claim in claims {
        let mut pods = claim.pods.keys();
        if let Some(pod) = pods.find(|pod| attachments.has_address(**pod) && !routed.contains(pod))
        {
            let message = format!(
                "egress claim {} selects the pod with address {pod}, but another plugin has made its interface, so outside hosts see \
                 another address; let berth-cni make the interface, or narrow the podSelector",
                claim.name
            );
            problems.insert(Problem::new(Reason::EgressPodNotServed, message));
        }
    }
    Ok(problems.into_iter().collect())
}
