//! Watches the network for other hosts that use this node's announced addresses, and reports such
//! conflicts. The thread and its sockets exist only while the node announces an address.

mod worker;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use berth_conventions::reason::Reason;
use berth_datapath::announce::{Interface, is_in_networks};
use berth_datapath::{Announce, Mac, Problem};
use rustix::event::{EventfdFlags, eventfd};

use tokio::sync::watch;

use super::Parts;
use super::defence::Defence;
use super::plan::{Assigned, Observed};
use super::round::EVERY_MS;
use parking_lot::Mutex;
use worker::Worker;

/// How long the node keeps defending its addresses after it last confirmed with the servers that
/// they are still here. Without this limit, an agent that was frozen could wake up and defend an
/// address that has moved.
const CONFIRMED_FOR_MS: u64 = 2 * EVERY_MS;
/// The maximum number of address conflicts to report. A node can report only a few problems in
/// total, and a larger number of conflicts usually has one common cause.
const CONFLICTS_NAMED_MAX: usize = 8;

#[derive(Clone)]
pub struct Defender {
    parts: Parts,
    shared: Arc<Mutex<Shared>>,
    /// Signals that an address conflict has begun or ended.
    pub conflicts: watch::Sender<()>,
}

#[derive(Default)]
struct Shared {
    defence: Defence,
    watched: BTreeMap<IpAddr, Watched>,
    /// The eventfd that wakes the worker thread. `None` while the thread is not running.
    wake: Option<Arc<OwnedFd>>,
    error: Option<String>,
}

struct Watched {
    link: Interface,
    /// True if the address is announced by ARP or ND, and false if it is announced by BGP. The node
    /// does not answer ARP requests for a BGP address, so it must not send gratuitous ARP for it
    /// either.
    is_on_link: bool,
}

impl Defender {
    pub fn new(parts: Parts) -> Self {
        let shared = Shared {
            defence: Defence::new(parts.kernel.dad.wait.is_some()),
            ..Shared::default()
        };
        Self {
            parts,
            conflicts: watch::Sender::default(),
            shared: Arc::new(Mutex::new(shared)),
        }
    }

    /// Sets the addresses to watch for conflicts. `seen_ms` is the time at which the node's state
    /// (`observed`) was read. Once this returns, no frame is sent for any other address. Blocks the
    /// thread.
    pub fn set(
        &self,
        on_link: &BTreeMap<IpAddr, Interface>,
        assigned: &Assigned,
        observed: &Observed,
        seen_ms: u64,
    ) {
        let mut links = self.bgp_links(assigned, observed);
        links.extend(on_link.clone());
        links.retain(|_, link| link.is_up());
        let mut shared = self.shared.lock();
        shared.defence.set(links.keys().copied(), seen_ms);
        shared.watched.clear();
        for (address, link) in links {
            let is_on_link = on_link.contains_key(&address);
            shared.watched.insert(address, Watched { link, is_on_link });
        }
        let is_confirmed = observed.is_connected && observed.is_stream_current;
        let until_ms = if is_confirmed {
            seen_ms + CONFIRMED_FOR_MS
        } else {
            0
        };
        shared.defence.confirm_until(until_ms);
        if let Err(error) = self.wake(&mut shared) {
            shared.error = Some(error.to_string());
        }
    }

    /// Returns the current address conflicts, and any failure to watch for them, as problems for
    /// the node's health report.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let conflicts = self.shared.lock().defence.conflicts();
        for (address, host) in conflicts.into_iter().take(CONFLICTS_NAMED_MAX) {
            problems.extend(self.describe(address, host));
        }
        let shared = self.shared.lock();
        if let Some(error) = shared.error.as_ref().filter(|_| !shared.watched.is_empty()) {
            let message = format!(
                "this node cannot watch its announced addresses for other hosts that take them: {error}; check that berth-agent has the \
                 capability NET_RAW, and restart it"
            );
            problems.push(Problem::new(Reason::AnnouncementFailed, message));
        }
        problems
    }

    /// Describes the current conflict on one address, if there is one.
    pub fn conflict(&self, address: IpAddr) -> Option<Problem> {
        let conflicts = self.shared.lock().defence.conflicts();
        let (_, host) = conflicts.into_iter().find(|(at, _)| *at == address)?;
        self.describe(address, host)
    }

    /// Returns the BGP-announced addresses that lie in one of the node's own networks, each with
    /// its interface. Another host on that network could take such an address.
    fn bgp_links(&self, assigned: &Assigned, observed: &Observed) -> BTreeMap<IpAddr, Interface> {
        let mut links = BTreeMap::new();
        for (&subnet, outside) in &assigned.subnets {
            if outside.announce != Announce::Bgp || !is_in_networks(subnet, &observed.networks) {
                continue;
            }
            let pods = assigned.addresses.iter();
            let pods = pods.filter(|(at, holding)| observed.is_live(**at, holding));
            let all = pods.map(|(at, _)| at).chain(assigned.egress.keys());
            let live = Vec::from_iter(all.filter(|at| subnet.contains(*at)));
            if !live.is_empty()
                && let Ok(link) =
                    Interface::for_subnet(&self.parts.cluster.settings, &assigned.subnets, subnet)
            {
                links.extend(live.into_iter().map(|at| (*at, link.clone())));
            }
        }
        links
    }

    fn wake(&self, shared: &mut Shared) -> io::Result<()> {
        if let Some(wake) = &shared.wake {
            rustix::io::write(wake, &1_u64.to_ne_bytes())?;
        } else if !shared.watched.is_empty() {
            let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
            let worker = Worker::new(self, Arc::clone(&wake));
            let thread = std::thread::Builder::new().name("defender".into());
            thread.spawn(move || worker.run())?;
            shared.wake = Some(wake);
        }
        Ok(())
    }

    fn describe(&self, address: IpAddr, host: Mac) -> Option<Problem> {
        let link = self.shared.lock().watched.get(&address)?.link.clone();
        let (kind, holder) = match self.parts.egress_claims.claim_with(address) {
            Some(claim) => ("claim", format!("egress claim {claim}")),
            None => ("pod", self.pod_with(address)?),
        };
        let message = format!(
            "address conflict on {}: the host {host} also uses {address}, the address of {holder}, and may get its packets. The {kind} \
             keeps the address; give that host another one, and take the vSwitch's range out of DHCP and load balancer pools",
            link.name()
        );
        Some(Problem::new(Reason::AddressConflict, message))
    }

    fn pod_with(&self, address: IpAddr) -> Option<String> {
        let attachments = self.parts.pods.attachments();
        let (key, allocation) = attachments
            .iter()
            .find(|(_, candidate)| candidate.addresses.contains(&address))?;
        Some(match &allocation.pod {
            Some(pod) if !pod.name.is_empty() => format!("pod {}/{}", pod.namespace, pod.name),
            _ => format!("container {}", key.container_id),
        })
    }
}
