//! Decides, for one egress claim, which of its addresses this node announces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use berth_datapath::Problem;
use berth_proto::v1::EgressAssignment;

use super::gate::Gate;
use super::link::{LinkWatch, Segment};
use super::{Announcers, Listed, Turn, find_conflict};
use crate::pods::record;

/// How long a stand-in keeps announcing on a link after an earlier announcer works again. That
/// announcer notices the stand-in during this time, and corrects the router's cache afterwards.
const LINK_OVERLAP_MS: u64 = 5_000;
/// How long a stand-in keeps announcing by BGP after an earlier announcer answers probes again. A
/// node that has just come back answers probes before its BGP sessions are up.
const BGP_OVERLAP_MS: u64 = 60_000;

/// This node's state as an announcer of one claim. It outlives the node's place in the list of
/// announcers while the node's link is broken, so that the node is not chosen again.
#[derive(Default)]
pub struct Seat {
    /// The last time (in ms since boot) at which no earlier announcer worked.
    needed_at_ms: Option<u64>,
    watches: BTreeMap<IpAddr, LinkWatch>,
    gates: BTreeMap<IpAddr, Gate>,
}

/// What a node does for one claim, and what it reports about the claim.
#[derive(Default)]
pub struct Outcome {
    pub announced: BTreeSet<IpAddr>,
    /// True if the node's interface has no carrier, or no host answers on its link.
    pub has_link_fault: bool,
    /// True if the node should be replaced because no host answers on its link.
    pub is_off_link: bool,
    pub conflict: Option<String>,
    pub problems: Vec<Problem>,
}

impl Seat {
    /// Runs one round for the claim. Blocks the thread.
    pub fn run(&mut self, turn: &mut Turn, claim: &EgressAssignment) -> Outcome {
        let parts = turn.parts;
        let name = &claim.claim;
        let addresses = record::addresses(&claim.addresses);
        let announcers = Announcers::new(parts.cluster, claim, &parts.egress_claims.node);
        let mut outcome = Outcome::default();
        let mut segments = BTreeMap::new();
        for &address in &addresses {
            match turn.segment(address) {
                Ok(segment) => segments.extend(segment.map(|segment| (address, segment))),
                Err(reason) => {
                    let problem = link_problem(name, &reason.to_string());
                    outcome.problems.extend(announcers.rank.map(|_| problem));
                    *self = Self::default();
                    return outcome;
                }
            }
        }
        if let Some(down) = segments.values().find(|it| !it.interface.has_carrier()) {
            let link = down.interface.name();
            let cause = format!(
                "interface {link} is down or has no carrier; check its cable and its switch port, or run `ip link set {link} up`"
            );
            *self = Self::default();
            outcome.has_link_fault = true;
            outcome.problems.push(link_problem(name, &cause));
            return outcome;
        }

        self.follow_links(&segments, &announcers);
        let was_announcing = addresses.iter().any(|at| turn.announced.contains(at));
        let mut is_wanted = self.is_wanted(turn, &announcers, was_announcing, !segments.is_empty());
        if (is_wanted || announcers.rank.is_none())
            && let Some(cause) = turn.find_silent_link(&segments)
        {
            outcome.has_link_fault = true;
            outcome.problems.push(link_problem(name, &cause));
            // A lone announcer goes on. It diverts nothing, and its router may just be down.
            outcome.is_off_link = announcers.rank.is_none() || announcers.all.len() > 1;
            if outcome.is_off_link {
                is_wanted = false;
                self.needed_at_ms = None;
            }
        }
        if is_wanted && !turn.tunnel.is_cut_off && !self.should_yield(turn, &announcers) {
            for &address in &addresses {
                self.announce(turn, name, address, &mut outcome);
            }
        } else {
            self.gates.clear();
        }
        let working = self.find_working(turn, &announcers);
        for (address, watch) in &mut self.watches {
            let is_announcing = outcome.announced.contains(address);
            if turn.is_tick {
                watch.send(&announcers, working, is_announcing, turn.now_ms);
            }
            for host in watch
                .former_announcers(turn.now_ms)
                .filter(|_| is_announcing)
            {
                let message = watch.describe_former(parts.cluster, name, host);
                outcome
                    .problems
                    .push(Problem::new(Reason::AddressConflict, message));
            }
        }
        outcome
    }

    /// Opens and closes the watches, so that each address on a link has one while the node is an
    /// announcer.
    fn follow_links(&mut self, segments: &BTreeMap<IpAddr, Segment>, announcers: &Announcers) {
        let mut before = std::mem::take(&mut self.watches);
        for (&address, segment) in segments.iter().filter(|_| announcers.rank.is_some()) {
            let known = before.remove(&address).filter(|watch| watch.is_on(segment));
            let watch = known.or_else(|| LinkWatch::open(address, segment));
            self.watches.extend(watch.map(|watch| (address, watch)));
        }
    }

    /// Returns the first earlier announcer that works. An announcer works if it answers through the
    /// tunnel, and for each address on the link.
    fn find_working<'a>(&self, turn: &Turn, announcers: &'a Announcers) -> Option<&'a Listed> {
        announcers.earlier().iter().find(|node| {
            let mut watches = self.watches.values();
            !turn.tunnel.silent.contains(&node.name)
                && !watches.any(|watch| watch.responders.is_silent(&node.macs))
        })
    }

    /// Returns true if no earlier announcer works, or none did a short while ago.
    fn is_wanted(
        &mut self,
        turn: &Turn,
        announcers: &Announcers,
        was_announcing: bool,
        is_on_link: bool,
    ) -> bool {
        if announcers.rank.is_none() {
            self.needed_at_ms = None;
            return false;
        }
        let mut is_requested = false;
        for watch in self.watches.values_mut().filter(|_| turn.is_tick) {
            is_requested |= watch.receive(turn.parts.cluster, announcers, turn.now_ms);
        }
        let has_resumed = was_announcing && self.needed_at_ms.is_none();
        if is_requested || has_resumed || self.find_working(turn, announcers).is_none() {
            self.needed_at_ms = Some(turn.now_ms);
        }
        let overlap_ms = if is_on_link {
            LINK_OVERLAP_MS
        } else {
            BGP_OVERLAP_MS
        };
        self.needed_at_ms
            .is_some_and(|at_ms| turn.now_ms < at_ms + overlap_ms)
    }

    /// Returns true if this node has lost the tunnel to all other nodes, while another announcer
    /// answers on the link. This node would then only divert the replies. Blocks the thread.
    fn should_yield(&self, turn: &mut Turn, announcers: &Announcers) -> bool {
        let mut others = announcers.earlier().iter().chain(announcers.later());
        let is_answering = |node: &Listed| {
            let mut watches = self.watches.values();
            watches.all(|watch| {
                watch
                    .responders
                    .hosts()
                    .any(|host| node.macs.contains(&host))
            })
        };
        !self.watches.is_empty()
            && others.any(is_answering)
            && turn
                .witnesses
                .are_silent_in_tunnel(turn.parts, &turn.tunnel.silent)
    }

    /// Adds the address to those that the node announces, unless another host had it first. A host
    /// that takes the address later is only reported, as for a pod's address.
    fn announce(&mut self, turn: &Turn, claim: &str, address: IpAddr, outcome: &mut Outcome) {
        let parts = turn.parts;
        if turn.announced.contains(&address) {
            if let Some(problem) = parts.announcer.conflict(address) {
                outcome.conflict.get_or_insert(problem.message);
            }
        } else {
            let check = || find_conflict(parts.cluster, &parts.kernel.dad, address);
            if let Some(host) = self
                .gates
                .entry(address)
                .or_default()
                .holder(turn.now_ms, check)
            {
                let message = format!(
                    "address conflict: {address}, the address of egress claim {claim}, is already used by {host}, so Berth does not \
                     announce it. Give that host another address, or stop it; the claim then starts by itself"
                );
                outcome.conflict.get_or_insert_with(|| message.clone());
                outcome
                    .problems
                    .push(Problem::new(Reason::AddressConflict, message));
                return;
            }
        }
        outcome.announced.insert(address);
    }
}

fn link_problem(claim: &str, cause: &str) -> Problem {
    let message = format!("this node cannot announce egress claim {claim}: {cause}");
    Problem::new(Reason::AnnouncementFailed, message)
}
