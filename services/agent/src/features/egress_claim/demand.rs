//! Measures how many source ports this node uses for each egress claim (a fixed source address for
//! selected pods).
//!
//! The servers' leader divides a claim's ports among the nodes, in ranges called blocks. It uses
//! the measurements to grant more blocks, and to take back blocks that have no connections left.
//! The node itself uses the measurements to steer new connections to ranges with free ports.
//!
//! One count of a claim's connections in the conntrack table is called a census.

pub(super) mod blocks;
mod census;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use berth_conventions::reason::Reason;
use berth_datapath::egress_claim::{NewConnections, sweep};
use berth_datapath::{EgressClaim, Error, Problem};
use berth_proto::v1::{EgressAssignment, PortBlock, PortDemand};
use tokio::sync::watch;

use self::census::{Census, Counter};
use super::write;
use crate::features::Parts;
use crate::runner::{Reconciler, USUAL_INTERVAL};
use parking_lot::Mutex;

/// How often the counters of new connections are read. A burst of connections is noticed within
/// this time.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// The minimum pause after a pass over the conntrack table, as a multiple of that pass's duration.
/// The pause limits the CPU use on a node with many connections.
const PAUSE_FACTOR: u32 = 4;
/// How long nearly all of the node's source ports must stay in use before a problem is reported.
/// The leader normally grants more ports within a second.
const LOW_AFTER: Duration = Duration::from_secs(10);
/// How long the node keeps requesting its peak number of ports after the measured need has dropped.
/// When a burst of connections runs out of ports, the burst stalls, and the measured need can drop.
/// If the node then requested fewer ports, the leader would wrongly conclude that the burst is
/// over.
const PEAK_KEPT_FOR: Duration = Duration::from_secs(4);

/// The results of the latest measurement.
#[derive(Default)]
pub(super) struct Usage {
    /// The latest count of used source ports for each egress claim, keyed by the claim's name.
    censuses: Mutex<BTreeMap<String, Census>>,
    demands: watch::Sender<Vec<PortDemand>>,
}

/// Decides when to count the used source ports in the conntrack table, and counts them.
#[derive(Default)]
struct Meter {
    new_connections: NewConnections,
    /// The number of new connections of each claim since the conntrack table was last read.
    uncounted: BTreeMap<String, u64>,
    /// When the first of the connections in `uncounted` was noticed.
    uncounted_since: Option<Instant>,
    /// Maps each claim to the most ports that the node has recently requested, and the time of that
    /// peak.
    peaks: BTreeMap<String, (u32, Instant)>,
    /// The port ranges that were closed to new connections when the conntrack table was last read.
    closed_blocks: Vec<PortBlock>,
    /// When the last pass over the conntrack table ended, and how long it took.
    last: Option<(Instant, Duration)>,
    /// For each claim that is almost out of source ports, the time at which the shortage began.
    low_since: BTreeMap<String, Instant>,
}

impl Usage {
    /// Subscribes to the port usage that the node reports to the leader. For each claim, the report
    /// says how many ports the node wants, and which port ranges the node can give back.
    pub fn demands(&self) -> watch::Receiver<Vec<PortDemand>> {
        self.demands.subscribe()
    }

    /// Records in `claims` how much of each port range is free (`free_eighths`), according to the
    /// latest measurement. Updates only the ranges that are open for new connections.
    pub fn add_free_ports(&self, claims: &mut [EgressClaim]) {
        let censuses = self.censuses.lock();
        for claim in claims {
            if let Some(census) = censuses.get(&claim.name) {
                for open in &mut claim.ports.open {
                    open.free_eighths = census.free_eighths(&open.ports);
                }
            }
        }
    }

    /// Clears the list of unused port ranges in the node's report to the leader. The next pass over
    /// the conntrack table fills the list again. Call this when applying new assignments from the
    /// leader, because they might reopen an unused range for new connections.
    pub fn forget_empty_blocks(&self) {
        self.demands.send_modify(|demands| {
            for demand in demands {
                demand.empty_blocks.clear();
            }
        });
    }
}

pub fn reconciler(parts: &'static Parts) -> Reconciler {
    let mut meter = Meter::default();
    let reconciler = Reconciler::new("count the ports of egress claims", move |round| {
        let claims = parts.egress_claims.claims();
        if claims.iter().all(|claim| claim.ports.own.is_empty()) {
            round.interval = None;
            round.problems.clear();
            meter = Meter::default();
            parts.egress_claims.usage.censuses.lock().clear();
            publish(parts, Vec::new());
            return Ok(());
        }
        round.interval = Some(POLL_EVERY);
        if meter.is_census_due(parts, &claims) {
            meter.take_census(parts)?;
            round.problems = meter.ports_low(parts, &claims);
        }
        Ok(())
    });
    reconciler.at_least_every(POLL_EVERY)
}

impl Meter {
    /// Returns true if the conntrack table should be read now. Reading it is expensive, so it
    /// happens before the usual interval is over only in these cases:
    /// - New connections may have used up half of a claim's free ports.
    /// - The set of port ranges that are closed to new connections has changed.
    /// - A claim's ports have never been counted.
    fn is_census_due(&mut self, parts: &Parts, claims: &[EgressClaim]) -> bool {
        let egress = parts.egress_claims;
        let closed_blocks = all_closed_blocks(&egress.applied.borrow().claims);
        let mut is_urgent = closed_blocks != self.closed_blocks;
        let mut is_in_use = !closed_blocks.is_empty();
        for (place, claim) in claims.iter().enumerate() {
            if claim.ports.own.is_empty() {
                continue;
            }
            let uncounted = self.uncounted.entry(claim.name.clone()).or_default();
            *uncounted += self.new_connections.count(place);
            if *uncounted > 0 {
                self.uncounted_since.get_or_insert_with(Instant::now);
            }
            let censuses = egress.usage.censuses.lock();
            let census = censuses.get(&claim.name);
            let used = census.map_or(0, |census| census.used);
            is_urgent |= census.is_none();
            is_urgent |= *uncounted * 2 > open_ports(claim).saturating_sub(used).into();
            is_in_use |= *uncounted > 0
                || used > 0
                || self
                    .peaks
                    .get(&claim.name)
                    .is_some_and(|(ports, _)| *ports > 0);
        }
        self.last.is_none_or(|(ended_at, took)| {
            let waited = ended_at.elapsed();
            waited >= took * PAUSE_FACTOR && (is_urgent || is_in_use && waited >= USUAL_INTERVAL)
        })
    }

    /// Reads the conntrack table, and publishes how many ports the node wants. Also updates the NAT
    /// rules that choose the source ports of new connections. Blocks the thread.
    fn take_census(&mut self, parts: &Parts) -> Result<(), Error> {
        let egress = parts.egress_claims;
        let begun_at = Instant::now();
        let mut applied = egress.applied();
        let orders = applied.borrow_and_update().clone();
        let claims = egress.decode(&orders);
        let censuses = count(&claims)?;
        self.uncounted.clear();
        let noticed_at = self.uncounted_since.take().unwrap_or(begun_at);
        let growth_time = begun_at.duration_since(noticed_at) + POLL_EVERY;
        self.peaks.retain(|_, (_, at)| at.elapsed() < PEAK_KEPT_FOR);
        self.last = Some((Instant::now(), begun_at.elapsed()));

        let mut routes = egress.routes.lock();
        // A port range may be reported as unused only if it was closed to new connections during
        // the whole count. So check that the leader's assignments have not changed meanwhile.
        let is_current = applied.has_changed().is_ok_and(|has_changed| !has_changed);
        if is_current {
            self.closed_blocks = all_closed_blocks(&orders.claims);
        }
        let before = egress.claims();
        let previous = std::mem::replace(&mut *egress.usage.censuses.lock(), censuses.clone());
        let demands = orders.claims.iter().filter_map(|assignment| {
            let census = censuses.get(&assignment.claim)?;
            let previous = previous.get(&assignment.claim).unwrap_or(census);
            let closed = assignment.closed_blocks.iter().filter(|_| is_current);
            let wanted = (census.wanted_ports(previous, growth_time), begun_at);
            let peak = self.peaks.entry(assignment.claim.clone()).or_insert(wanted);
            *peak = wanted.max(*peak);
            Some(PortDemand {
                claim: assignment.claim.clone(),
                wanted_ports: peak.0,
                empty_blocks: closed
                    .flat_map(|block| empty_parts(census, block))
                    .collect(),
            })
        });
        publish(parts, demands.collect());
        let after = egress.claims();
        if after != before && after.iter().any(|claim| claim.ports.open.len() > 1) {
            write(parts, &mut routes, &after)?;
        }
        Ok(())
    }

    /// Returns a problem for each claim that has had almost no free source ports for `LOW_AFTER`.
    /// Such a lasting shortage means that the leader has not granted more ports.
    fn ports_low(&mut self, parts: &Parts, claims: &[EgressClaim]) -> Vec<Problem> {
        let censuses = parts.egress_claims.usage.censuses.lock();
        let earlier = std::mem::take(&mut self.low_since);
        let mut problems = Vec::new();
        for claim in claims {
            let size = open_ports(claim);
            let is_nearly_full = |census: &&Census| {
                let mut ranges = claim.ports.open.iter();
                ranges.all(|open| census.free_eighths(&open.ports) <= 1)
            };
            let Some(destination) = censuses
                .get(&claim.name)
                .filter(is_nearly_full)
                .and_then(|census| census.busiest)
            else {
                continue;
            };
            let since = earlier
                .get(&claim.name)
                .copied()
                .unwrap_or_else(Instant::now);
            self.low_since.insert(claim.name.clone(), since);
            if since.elapsed() >= LOW_AFTER {
                let message = format!(
                    "connections to {destination} use at least four fifths of this node's {size} ports of egress claim {}, and the leader \
                     has granted it no more; new connections fail without a free port. Let the pods reuse their connections, or move some \
                     pods to another egress claim",
                    claim.name
                );
                problems.push(Problem::new(Reason::EgressPortsLow, message));
            }
        }
        problems
    }
}

/// Counts the source ports in use for each claim. Skips a claim if the leader has granted this node
/// none of its ports. Blocks the thread.
fn count(claims: &[EgressClaim]) -> Result<BTreeMap<String, Census>, Error> {
    let with_blocks = claims.iter().filter(|claim| !claim.ports.own.is_empty());
    let mut counters = Vec::from_iter(with_blocks.map(|claim| (claim, Counter::default())));
    sweep(|connection| {
        for (claim, counter) in &mut counters {
            if claim.addresses.contains(&connection.seen_as.ip()) {
                counter.add(connection);
            }
        }
        false
    })?;
    let censuses = counters.into_iter();
    Ok(censuses
        .map(|(claim, counter)| (claim.name.clone(), counter.finish()))
        .collect())
}

fn publish(parts: &Parts, demands: Vec<PortDemand>) {
    let sender = &parts.egress_claims.usage.demands;
    sender.send_if_modified(|known| std::mem::replace(known, demands) != *known);
}

fn empty_parts(census: &Census, block: &PortBlock) -> Vec<PortBlock> {
    let parts = census.empty_parts(&blocks::range(block)).into_iter();
    Vec::from_iter(parts.map(|part| PortBlock {
        node: block.node.clone(),
        first_port: (*part.start()).into(),
        last_port: (*part.end()).into(),
    }))
}

fn all_closed_blocks(assignments: &[EgressAssignment]) -> Vec<PortBlock> {
    let closed = assignments.iter().flat_map(|claim| &claim.closed_blocks);
    closed.cloned().collect()
}

fn open_ports(claim: &EgressClaim) -> u32 {
    let sizes = claim.ports.open.iter().map(|open| open.ports.len() as u32);
    sizes.sum()
}
