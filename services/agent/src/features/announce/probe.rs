//! Verifies that routers can reach each announced address, by pinging them from that address. For
//! comparison, we also send a control ping from the node's own address. The module `schedule`
//! decides when to ping, and `verdict` interprets the results.

mod pinger;
mod schedule;
mod verdict;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use berth_datapath::announce::Interface;
use berth_datapath::echo::{Echoes, Hops};
use berth_datapath::{Announce, Error};
use berth_proto::v1::AddressProbe;
use tracing::debug;

use super::{Announcer, Parts};
use crate::clock::boot_time_ms;
use crate::features::bgp::is_established;
use crate::runner::{Cause, Reconciler};
use pinger::Pinger;
use schedule::Schedule;
use verdict::{Announced, Setup, Target};

/// The interval between batches of pings. It is also the timeout for a ping's reply.
const TICK: Duration = Duration::from_secs(1);
/// The maximum number of routers that are pinged for one address.
const TARGETS_MAX: usize = 4;
const SWITCHED_OFF: &str = "the probe is switched off (Helm value network.probeAnnounced, or berth-agent --probe-announced)";

#[derive(Default)]
struct Prober {
    schedule: Schedule,
    /// Sends the pings. `None` while the node announces no address.
    pinger: Option<Pinger>,
}

/// Creates the reconciler that pings routers from the announced addresses and publishes the
/// results. It runs periodically only while there are addresses to probe.
pub fn reconciler(announcer: &'static Announcer, is_on: bool) -> Reconciler {
    let mut prober = None;
    let reconciler = Reconciler::new("probe the announced addresses", move |round| {
        round.interval = Some(TICK);
        // Do the work only on timer ticks, and not right after a change. A change often means that
        // an ADD is running, and writing the probe's nftables table could delay it.
        if !matches!(round.cause, Cause::Timer) {
            return Ok(());
        }
        let prober = prober.get_or_insert_with(|| {
            remove_table();
            Prober::default()
        });
        let addresses = announcer.status.borrow().announced.clone();
        let results = if is_on {
            prober.results(announcer.parts, &addresses)
        } else {
            unverified(&addresses, SWITCHED_OFF)
        };
        let probes = &announcer.probes;
        probes.send_if_modified(|known| std::mem::replace(known, results) != *known);
        round.interval.take_if(|_| !is_on || addresses.is_empty());
        Ok(())
    });
    reconciler.on(Cause::Signal, announcer.status.subscribe())
}

impl Prober {
    fn results(&mut self, parts: Parts, addresses: &BTreeSet<IpAddr>) -> Vec<AddressProbe> {
        self.schedule.set_addresses(addresses);
        if addresses.is_empty() {
            if self.pinger.take().is_some() {
                remove_table();
            }
            return Vec::new();
        }
        match self.tick(parts) {
            Ok(()) => self.schedule.results(),
            Err(error) => unverified(addresses, &format!("the probe has failed: {error}")),
        }
    }

    fn tick(&mut self, parts: Parts) -> Result<(), Error> {
        let pinger = match &mut self.pinger {
            Some(pinger) => pinger,
            none => none.insert(Pinger::open()?),
        };
        let now_ms = boot_time_ms();
        self.schedule.record(pinger.outcomes()?, now_ms);
        let due = self.schedule.due(now_ms);
        // Send no pings while the servers are unreachable, because the addresses may have moved to
        // another node.
        if due.is_empty() || parts.session.state.borrow().last_error().is_some() {
            return Ok(());
        }
        let mut hops = Hops::open()?;
        let attempts = due.into_iter().filter_map(|address| {
            let setup = setup(parts, &mut hops, address)?;
            Some(self.schedule.attempt(address, setup))
        });
        pinger.send(attempts.collect())
    }
}

/// Determines how an address is announced, and which routers to ping for it. Returns `None` if the
/// address's subnet has no announcement settings, which happens if they were just removed.
fn setup(parts: Parts, hops: &mut Hops, address: IpAddr) -> Option<Setup> {
    let subnets = parts.cluster.mirror().state.outside.clone();
    let (&subnet, outside) = subnets
        .iter()
        .find(|(subnet, _)| subnet.contains(&address))?;
    let mut peers = Vec::new();
    let announced = if outside.announce == Announce::Link {
        let link = Interface::for_subnet(&parts.cluster.settings, &subnets, subnet);
        Announced::OnLink(link.ok().map(|link| link.name().to_owned()))
    } else {
        peers = established_peers(parts, &outside.vswitch);
        match parts.bgp.route_table() {
            _ if !peers.is_empty() => Announced::ToPeers,
            0 => Announced::Nowhere,
            table => Announced::InTable(table),
        }
    };
    let next_hops = hops.for_pod(address, None).into_iter();
    let mut targets = Vec::from_iter(next_hops.map(|hop| Target {
        is_next_hop: true,
        is_peer: peers.contains(&hop.router),
        hop,
    }));
    for peer in peers {
        if peer.is_ipv6() == address.is_ipv6()
            && targets.iter().all(|target| target.hop.router != peer)
        {
            let hop = hops.for_pod(address, Some(peer)).pop();
            targets.extend(hop.map(|hop| Target {
                hop,
                is_next_hop: false,
                is_peer: true,
            }));
        }
    }
    targets.truncate(TARGETS_MAX);
    Some(Setup {
        subnet,
        announced,
        is_masqueraded: outside.masquerades(true),
        targets,
    })
}

/// Returns the addresses of the BGP peers that have an established session with this node and
/// receive this vSwitch's routes.
pub(super) fn established_peers(parts: Parts, vswitch: &String) -> Vec<IpAddr> {
    let mut sessions = parts.bgp.sessions().borrow().clone();
    sessions.retain(is_established);
    let mirror = parts.cluster.mirror();
    let peers = mirror.bgp_peers.iter();
    peers
        .filter(|peer| peer.vswitches.is_empty() || peer.vswitches.contains(vswitch))
        .filter(|peer| sessions.iter().any(|session| session.peer == peer.name))
        .filter_map(|peer| peer.peer_address.parse().ok())
        .collect()
}

fn unverified(addresses: &BTreeSet<IpAddr>, cause: &str) -> Vec<AddressProbe> {
    addresses
        .iter()
        .map(|at| verdict::unverified(*at, cause))
        .collect()
}

/// Removes the probe's nftables table. A failure is only logged, because a leftover table matches
/// no packet.
fn remove_table() {
    if let Err(reason) = Echoes::remove() {
        debug!(%reason, "cannot remove the probe's nftables table");
    }
}

#[cfg(test)]
mod tests;
