//! Runs one round of announcement updates. A round reads the node's state, plans the announcements,
//! and passes them to the link announcer and the BGP speaker. It blocks the thread.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use berth_datapath::announce::{Interface, node_networks, routed_addresses};
use berth_datapath::{Error, Problem};
use berth_proto::v1::BgpPeer;

use super::defender::Defender;
use super::link::LinkAnnouncer;
use super::plan::{Assigned, Observed, Plan};
use super::{Parts, Status};
use crate::clock::boot_time_ms;
use crate::runner::Cause;
use crate::watch::CURRENT_FOR_MS;

/// The interval of periodic announcement updates. They are needed because no event signals an
/// expired lease, or a kernel entry that another program removed.
pub const EVERY_MS: u64 = 5_000;
/// After a restart, the agent delays its first BGP routes until it has the current state. A router
/// drops every route that is missing from that first set. This is the longest delay if the servers
/// seem to be down.
const OFFLINE_START_MS: u64 = 5_000;
/// After a restart, the agent delays its first BGP routes until it has the current state. This is
/// the longest delay if the servers are responding.
const SLOW_START_MS: u64 = 30_000;

pub struct Rounds {
    parts: Parts,
    link: LinkAnnouncer,
    defender: Defender,
    started_ms: u64,
    last_ms: u64,
    /// The input of the last round, or `None` if that round had a problem.
    last: Option<Input>,
    was_connected: bool,
    has_started_bgp: bool,
}

#[derive(PartialEq)]
struct Input {
    assigned: Assigned,
    peers: Vec<BgpPeer>,
    /// True once the input is complete. That requires that the servers have sent the cluster's
    /// state and the node's allocations since the agent started. The agent must also know to which
    /// subnets this node can forward packets.
    is_synced: bool,
}

impl Rounds {
    pub fn new(parts: Parts, defender: Defender) -> Self {
        Self {
            parts,
            link: LinkAnnouncer::default(),
            defender,
            started_ms: boot_time_ms(),
            last_ms: 0,
            last: None,
            was_connected: false,
            has_started_bgp: false,
        }
    }

    /// Runs one round, and returns what the node now announces. Returns `None` if there was nothing
    /// to do.
    pub fn run(&mut self, cause: &Cause, before: &Status) -> Option<Status> {
        let input = self.input();
        // Skip a cluster update that does not change our input. Most updates concern other nodes,
        // and need no reading of the kernel's state.
        if matches!(cause, Cause::Cluster) && input == self.last {
            return None;
        }
        self.last_ms = boot_time_ms();
        let input = input?;
        if let Cause::Host(changes) = cause {
            self.link
                .restart_bursts(|link| changes.links.contains(link));
        }
        let status = match self.observe(&input.assigned) {
            Ok(observed) => self.apply(&input, &observed),
            Err(error) => {
                // Clear the announcement schedules. They would otherwise stay overdue, and trigger
                // new rounds without a pause.
                self.link.restart_bursts(|_| true);
                Status {
                    problems: [failure(&error)].into(),
                    ..before.clone()
                }
            }
        };
        self.last = status.problems.is_empty().then_some(input);
        Some(status)
    }

    /// Returns the time (in ms since boot) at which the next round is due. Returns `None` if no
    /// round is needed until the servers send an update.
    pub fn due_ms(&self) -> Option<u64> {
        let is_idle = match &self.last {
            Some(last) => self.has_started_bgp && last.assigned.subnets.is_empty(),
            None => self.parts.cluster.mirror().revision == 0,
        };
        let regular_ms = self.last_ms + EVERY_MS;
        (!is_idle).then(|| regular_ms.min(self.link.due_ms().unwrap_or(u64::MAX)))
    }

    /// Collects the input for a round of announcements.
    ///
    /// Returns `None` if the agent has neither saved state nor state from the servers, for example
    /// after its state folder was lost. The existing announcements are then left unchanged.
    fn input(&self) -> Option<Input> {
        let Parts { cluster, pods, .. } = self.parts;
        // Until the first BGP routes have been sent, take the routes lock, so that we never read a
        // half-applied update. Otherwise the first routes could lack a subnet.
        let _routes = (!self.has_started_bgp).then(|| cluster.routes());
        // Without an overlay, the subnets to announce are known only after the first connectivity
        // check, which finds those that are behind a router.
        let is_checked = cluster.settings.overlay.is_some() || cluster.report.borrow().is_some();
        let carried = cluster.carried_subnets();
        let attachments = pods.attachments();
        let mirror = cluster.mirror();
        (mirror.revision > 0 && attachments.is_exhaustive()).then(|| Input {
            assigned: Assigned {
                egress: self.parts.egress_claims.announced(),
                ..Assigned::new(
                    &mirror,
                    attachments.iter().map(|(_, allocation)| allocation),
                    carried,
                )
            },
            peers: mirror.bgp_peers.clone(),
            is_synced: is_checked && mirror.is_current && attachments.is_synced(),
        })
    }

    fn observe(&self, assigned: &Assigned) -> Result<Observed, Error> {
        let Parts {
            kernel,
            session,
            streams,
            ..
        } = self.parts;
        let mut observed = Observed {
            networks: node_networks()?,
            ..Observed::default()
        };
        if !assigned.addresses.is_empty() {
            observed.routed = routed_addresses()?;
            if let Some(fences) = &kernel.fences {
                observed.leases = fences.leases().map_err(|source| Error::System {
                    step: "read the leases of static addresses".into(),
                    source,
                })?;
            } else {
                // This node cannot install the rules that block an address when its lease expires.
                // Its addresses therefore need no lease, as with the setting fencing "manual".
                // Treat all leases as valid.
                observed.leases = observed.routed.iter().map(|at| (*at, true)).collect();
            }
        }
        observed.is_connected = session.is_open() && !self.has_trouble();
        // The stream of route updates gets its confirmation time only after its first update has
        // been applied. Until then, use the current time.
        let confirmed_ms = streams.routes.confirmed_at_ms().unwrap_or(self.last_ms);
        observed.is_stream_current =
            assigned.is_confirmed && self.last_ms < confirmed_ms + CURRENT_FOR_MS;
        Ok(observed)
    }

    fn apply(&mut self, input: &Input, observed: &Observed) -> Status {
        let plan = Plan::new(&input.assigned, observed);
        let mut status = Status::default();
        let limit_ms = if self.has_trouble() {
            OFFLINE_START_MS
        } else {
            SLOW_START_MS
        };
        // Also delay the first BGP routes until the leases of all static addresses are valid, so
        // that none of those addresses is left out. A lease that expired while the agent was down
        // becomes valid again with the first renewal.
        let is_renewed = observed.is_connected && observed.leases.values().all(|runs| *runs);
        self.has_started_bgp |=
            input.is_synced && is_renewed || self.last_ms >= self.started_ms + limit_ms;
        if self.has_started_bgp {
            self.parts
                .bgp
                .set(&input.peers, &input.assigned.subnets, plan.bgp.clone());
            status.bgp_prefixes = plan.bgp.keys().copied().collect();
        }
        let held = input.assigned.addresses.iter();
        let live = held.filter(|(address, holding)| observed.is_live(**address, holding));
        status.announced = live.map(|(address, _)| *address).collect();
        let was_connected = std::mem::replace(&mut self.was_connected, observed.is_connected);
        if observed.is_connected && !was_connected {
            self.link.restart_bursts(|_| true);
        }
        let wanted = self.interfaces(&plan, &input.assigned, &mut status.problems);
        match self.link.apply(&wanted, &plan.passive, boot_time_ms()) {
            Ok(()) => {
                let answered = wanted.iter().filter(|(_, link)| link.is_up());
                status.on_link = answered.map(|(address, _)| *address).collect();
            }
            Err(error) => status.problems.extend([failure(&error)]),
        }
        self.defender
            .set(&wanted, &input.assigned, observed, self.last_ms);
        status
    }

    fn interfaces(
        &self,
        plan: &Plan,
        assigned: &Assigned,
        problems: &mut BTreeSet<Problem>,
    ) -> BTreeMap<IpAddr, Interface> {
        let mut wanted = BTreeMap::new();
        for subnet in BTreeSet::from_iter(plan.on_link.values()) {
            match Interface::for_subnet(&self.parts.cluster.settings, &assigned.subnets, *subnet) {
                Ok(link) => {
                    problems.extend(link.check_up().err().as_ref().map(failure));
                    let addresses = plan.on_link.keys().filter(|at| subnet.contains(*at));
                    wanted.extend(addresses.map(|at| (*at, link.clone())));
                }
                Err(error) => problems.extend([failure(&error)]),
            }
        }
        wanted
    }

    fn has_trouble(&self) -> bool {
        self.parts.session.state.borrow().last_error().is_some()
    }
}

fn failure(error: &Error) -> Problem {
    let message =
        format!("hosts outside the cluster may not reach this node's announced addresses: {error}");
    Problem::new(Reason::AnnouncementFailed, message)
}
