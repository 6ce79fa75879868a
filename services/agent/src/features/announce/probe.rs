//! Tries each announced address against its routers, with the node's own address as the control. `schedule` and `verdict` decide.

mod pinger;
mod schedule;
mod verdict;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use berth_datapath::announce::Interface;
use berth_datapath::echo::{Echoes, Hops};
use berth_datapath::{Announce, Error, Problem};
use berth_proto::v1::AddressProbe;
use tracing::debug;

use super::{Announcer, Parts};
use crate::clock::boot_time_ms;
use crate::features::bgp::is_established;
use crate::runner::{Cause, Reconciler, Signal, Triggers};
use pinger::Pinger;
use schedule::Schedule;
use verdict::{Announced, Setup, Target};

/// Also the time that an answer may take.
const TICK: Duration = Duration::from_secs(1);
/// For one address.
const TARGETS_MAX: usize = 4;
const SWITCHED_OFF: &str = "the probe is switched off (Helm value network.probeAnnounced, or berth-agent --probe-announced)";

/// Keeps the results current. A node that announces no address does not wake up.
pub struct Prober {
    announcer: &'static Announcer,
    is_on: bool,
    /// The addresses of the last round. None = there was none yet.
    addresses: Option<BTreeSet<IpAddr>>,
    /// The addresses have changed, and the next round will act on them.
    is_woken: bool,
    schedule: Schedule,
    /// None = the node announces no address.
    pinger: Option<Pinger>,
}

impl Reconciler for Prober {
    fn task(&self) -> &'static str {
        "probe the announced addresses"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on(Signal::Other, self.announcer.status.subscribe())
    }

    fn is_concerned(&mut self, _: &Cause) -> bool {
        self.interval().is_none()
    }

    fn reconcile(&mut self, cause: &Cause) -> Result<Vec<Problem>, Error> {
        // A change waits for a tick too, so that writing the table delays no ADD.
        self.is_woken = !matches!(cause, Cause::Timer);
        if self.is_woken {
            return Ok(Vec::new());
        }
        let addresses = self.announcer.status.borrow().announced.clone();
        if self.addresses.replace(addresses.clone()).is_none() {
            remove_table();
        }
        let results = if self.is_on {
            self.results(self.announcer.parts, &addresses)
        } else {
            unverified(&addresses, SWITCHED_OFF)
        };
        let probes = &self.announcer.probes;
        probes.send_if_modified(|known| std::mem::replace(known, results) != *known);
        Ok(Vec::new())
    }

    fn interval(&self) -> Option<Duration> {
        let is_probing = self.is_on && self.addresses.iter().any(|all| !all.is_empty());
        (self.is_woken || is_probing).then_some(TICK)
    }
}

impl Prober {
    pub fn new(announcer: &'static Announcer, is_on: bool) -> Self {
        Self {
            announcer,
            is_on,
            addresses: None,
            is_woken: false,
            schedule: Schedule::default(),
            pinger: None,
        }
    }

    fn results(&mut self, parts: Parts, addresses: &BTreeSet<IpAddr>) -> Vec<AddressProbe> {
        self.schedule.keep(addresses);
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
        // Without servers the node cannot know that the addresses are still its own.
        if due.is_empty() || parts.session.state.borrow().trouble().is_some() {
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

/// None = the vSwitch has just lost its settings.
fn setup(parts: Parts, hops: &mut Hops, address: IpAddr) -> Option<Setup> {
    let subnets = parts.cluster.mirror().state.outside.clone();
    let (&subnet, outside) = subnets
        .iter()
        .find(|(subnet, _)| subnet.contains(&address))?;
    let mut peers = Vec::new();
    let announced = if outside.announce == Announce::Link {
        let link = Interface::of_subnet(&parts.cluster.settings, &subnets, subnet);
        Announced::OnLink(link.ok().map(|link| link.name().to_owned()))
    } else {
        peers = established_peers(parts, &outside.vswitch);
        match parts.bgp.route_table() {
            _ if !peers.is_empty() => Announced::ToPeers,
            0 => Announced::Nowhere,
            table => Announced::InTable(table),
        }
    };
    let next_hops = hops.of_pod(address, None).into_iter();
    let mut targets = Vec::from_iter(next_hops.map(|hop| Target {
        is_next_hop: true,
        is_peer: peers.contains(&hop.router),
        hop,
    }));
    for peer in peers {
        if peer.is_ipv6() == address.is_ipv6() && targets.iter().all(|one| one.hop.router != peer) {
            let hop = hops.of_pod(address, Some(peer)).pop();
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

/// Those that get the vSwitch's routes from this node.
fn established_peers(parts: Parts, vswitch: &String) -> Vec<IpAddr> {
    let mut sessions = parts.bgp.sessions().borrow().clone();
    sessions.retain(is_established);
    let mirror = parts.cluster.mirror();
    let peers = mirror.bgp_peers.iter();
    peers
        .filter(|peer| peer.vswitches.is_empty() || peer.vswitches.contains(vswitch))
        .filter(|peer| sessions.iter().any(|one| one.peer == peer.name))
        .filter_map(|peer| peer.peer_address.parse().ok())
        .collect()
}

fn unverified(addresses: &BTreeSet<IpAddr>, cause: &str) -> Vec<AddressProbe> {
    addresses
        .iter()
        .map(|at| verdict::unverified(*at, cause))
        .collect()
}

/// A table that stays matches no packet.
fn remove_table() {
    if let Err(reason) = Echoes::remove() {
        debug!(%reason, "cannot remove the probe's nftables table");
    }
}

#[cfg(test)]
mod tests;
