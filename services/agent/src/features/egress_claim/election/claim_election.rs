//! Decides which addresses of one egress claim this node announces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use berth_datapath::{Error, Problem};
use berth_proto::v1::EgressAssignment;

use super::gate::ConflictGate;
use super::link::{LinkWatch, Segment};
use super::overlap::Overlap;
use super::{AnnouncerNode, Announcers, RoundContext, find_conflict, tunnel};
use crate::pods::record;

/// This node's election state for one egress claim. The election decides which of the claim's
/// candidate nodes announces the claim's addresses.
///
/// If this node's link breaks, the leader removes the node from the candidates. The node still
/// keeps this state and goes on checking the link, so that it can tell the leader when the link
/// works again.
#[derive(Default)]
pub struct ClaimElection {
    overlap: Overlap,
    watches: BTreeMap<IpAddr, LinkWatch>,
    gates: BTreeMap<IpAddr, ConflictGate>,
    /// The last round's outcome, which is reused if the node's links cannot be read.
    last: Outcome,
}

/// The result of one round for one claim: the addresses to announce, and the problems to report.
#[derive(Clone, Default)]
pub struct Outcome {
    pub announced: BTreeSet<IpAddr>,
    /// True if the node's interface has no carrier, or no host answers on its link.
    pub has_link_fault: bool,
    /// True if the node's interface has a carrier, but no host answers on its link.
    pub has_silent_link: bool,
    pub conflict: Option<String>,
    pub problems: Vec<Problem>,
}

impl ClaimElection {
    /// Runs one round for the claim. Blocks the thread.
    pub fn run(&mut self, context: &mut RoundContext, claim: &EgressAssignment) -> Outcome {
        let parts = context.parts;
        let name = &claim.claim;
        let addresses = record::addresses(&claim.addresses);
        let announcers = Announcers::new(parts.cluster, claim, &parts.egress_claims.node);
        let mut outcome = Outcome::default();
        let mut segments = BTreeMap::new();
        for &address in &addresses {
            match context.segment(address) {
                Ok(segment) => segments.extend(segment.map(|segment| (address, segment))),
                Err(reason) => {
                    if matches!(reason, Error::Config(_)) {
                        *self = Self::default();
                    } else {
                        // Failing to read the links does not mean that they are down, so keep the
                        // previous outcome.
                        outcome = self.last.clone();
                        outcome.announced =
                            &context.announced & &BTreeSet::from_iter(addresses.iter().copied());
                    }
                    let problem = link_problem(name, &reason.to_string());
                    outcome.problems.extend(announcers.rank.map(|_| problem));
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

        self.update_watches(&segments, &announcers);
        let was_announcing = addresses.iter().any(|at| context.announced.contains(at));
        let mut should_announce =
            self.should_announce(context, &announcers, was_announcing, !segments.is_empty());
        if (should_announce || announcers.rank.is_none())
            && let Some(cause) = context.find_silent_link(&segments)
        {
            outcome.has_link_fault = true;
            outcome.problems.push(link_problem(name, &cause));
            outcome.has_silent_link = true;
            // If the claim has other announcers, stop announcing, so that this node does not draw
            // reply packets away from a working node. If this node is the only announcer, keep
            // going. That does no harm, and the link might be fine, with only the router down.
            if announcers.all.len() > 1 {
                should_announce = false;
                self.overlap.needed_at_ms = None;
            }
        }
        let has_yielded = self.should_yield(context, &announcers, should_announce);
        should_announce &= !context.tunnel.is_cut_off && !has_yielded;
        for &address in addresses.iter().filter(|_| announcers.rank.is_some()) {
            // Check for an address conflict even while this node is only a backup. The outcome
            // depends on who used the address first: the claim or the other host. If this node did
            // not check until a failover, it could no longer tell who was first.
            let host = self.find_prior_host(context, &announcers, address);
            if should_announce {
                outcome.announce(context, name, address, host);
            }
        }
        let working = self.find_working(context, &announcers);
        for (address, watch) in &mut self.watches {
            let is_announcing = outcome.announced.contains(address);
            if context.is_tick {
                watch.send(&announcers, working, is_announcing, context.now_ms);
            }
            for host in watch
                .former_announcers(context.now_ms)
                .filter(|_| is_announcing)
            {
                let message = watch.describe_former(parts.cluster, name, host);
                outcome
                    .problems
                    .push(Problem::new(Reason::AddressConflict, message));
            }
        }
        self.last = outcome.clone();
        outcome
    }

    /// Keeps one [`LinkWatch`] open for each address that is announced by ARP or ND. If this node
    /// is not in the claim's list of announcers, closes all watches instead.
    fn update_watches(&mut self, segments: &BTreeMap<IpAddr, Segment>, announcers: &Announcers) {
        let mut before = std::mem::take(&mut self.watches);
        for (&address, segment) in segments.iter().filter(|_| announcers.rank.is_some()) {
            let known = before.remove(&address).filter(|watch| watch.is_on(segment));
            let watch = known.or_else(|| LinkWatch::open(address, segment));
            self.watches.extend(watch.map(|watch| (address, watch)));
        }
    }

    /// Returns the first working node that is ranked before this one in the claim's list of
    /// announcers. A node is working if it answers probes through the overlay tunnel, and also
    /// answers ARP or ND requests for each of the claim's addresses.
    fn find_working<'a>(
        &self,
        context: &RoundContext,
        announcers: &'a Announcers,
    ) -> Option<&'a AnnouncerNode> {
        announcers.earlier().iter().find(|node| {
            let mut watches = self.watches.values();
            !context.tunnel.silent.contains(&node.name)
                && !watches.any(|watch| watch.responders.is_silent(&node.macs))
        })
    }

    /// Returns true if this node should announce the claim's addresses. That is the case if no
    /// higher-ranked node is working, or if a higher-ranked node has asked this node to take over.
    ///
    /// When neither condition holds any more, the result stays true for a short while. So both
    /// nodes announce during the switch, and there is no gap.
    fn should_announce(
        &mut self,
        context: &RoundContext,
        announcers: &Announcers,
        was_announcing: bool,
        is_on_link: bool,
    ) -> bool {
        if announcers.rank.is_none() {
            self.overlap.needed_at_ms = None;
            return false;
        }
        let mut is_requested = false;
        for watch in self.watches.values_mut().filter(|_| context.is_tick) {
            is_requested |= watch.receive(context.parts.cluster, announcers, context.now_ms);
        }
        let has_resumed = was_announcing && self.overlap.needed_at_ms.is_none();
        if is_requested || has_resumed || self.find_working(context, announcers).is_none() {
            self.overlap.needed_at_ms = Some(context.now_ms);
        }
        self.overlap.is_running(context.now_ms, is_on_link)
    }

    /// Returns true if this node should stop announcing and leave the addresses to another node.
    /// Two conditions must hold:
    /// - This node cannot reach any node through the overlay tunnel. So its announcements would
    ///   attract reply packets that it cannot forward.
    /// - Another announcer already answers ARP or ND requests for the addresses.
    ///
    /// If `is_needed` is false, returns false at once. Otherwise this call can block the thread.
    fn should_yield(
        &mut self,
        context: &mut RoundContext,
        announcers: &Announcers,
        is_needed: bool,
    ) -> bool {
        let is_answering = |node: &AnnouncerNode| {
            let mut watches = self.watches.values();
            !self.watches.is_empty()
                && watches.all(|watch| watch.responders.find_responder(&node.macs).is_some())
        };
        let earlier_answers = announcers.earlier().iter().any(is_answering);
        let later_answers = announcers.later().iter().any(is_answering);
        let later_persists = self
            .overlap
            .record_later_announcer(context.now_ms, later_answers);
        is_needed
            && (earlier_answers || later_persists)
            && (!tunnel::has_uplink(context.parts.cluster)
                || context
                    .witnesses
                    .are_silent_in_tunnel(context.parts, &context.tunnel.silent))
    }

    /// Checks whether another host was using the address before the claim did, and is still using
    /// it. Returns a description of that host. Blocks the thread.
    fn find_prior_host(
        &mut self,
        context: &mut RoundContext,
        announcers: &Announcers,
        address: IpAddr,
    ) -> Option<String> {
        let parts = context.parts;
        let responders = self.watches.get(&address).map(|watch| &watch.responders);
        let is_in_use =
            responders.is_some_and(|all| all.hosts().any(|host| announcers.contains_mac(host)));
        if !is_in_use && !context.cleared.contains(&address) {
            let check = || find_conflict(parts.cluster, &parts.kernel.dad, address);
            let gate = self.gates.entry(address).or_default();
            if let Some(host) = gate.find_conflicting_host(context.now_ms, responders, check) {
                return Some(host.to_owned());
            }
        }
        self.gates.remove(&address);
        context.cleared.insert(address);
        None
    }
}

impl Outcome {
    /// Marks the address as announced by this node. If another host was using the address first
    /// (`prior_host`), reports a conflict instead.
    ///
    /// If another host starts using the address later, the node reports that conflict too, but
    /// keeps announcing. Conflicts on a pod's address are handled the same way.
    fn announce(
        &mut self,
        context: &RoundContext,
        claim: &str,
        address: IpAddr,
        prior_host: Option<String>,
    ) {
        if let Some(host) = prior_host {
            let message = format!(
                "address conflict: {address}, the address of egress claim {claim}, is already used by {host}, so Berth does not \
                 announce it. Give that host another address, or stop it; the claim then starts by itself"
            );
            self.conflict.get_or_insert_with(|| message.clone());
            self.problems
                .push(Problem::new(Reason::AddressConflict, message));
            return;
        }
        self.announced.insert(address);
        if let Some(problem) = context.parts.announcer.conflict(address) {
            self.conflict.get_or_insert(problem.message);
        }
    }
}

fn link_problem(claim: &str, cause: &str) -> Problem {
    let message = format!("this node cannot announce egress claim {claim}: {cause}");
    Problem::new(Reason::AnnouncementFailed, message)
}
