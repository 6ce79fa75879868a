//! Finds pod addresses to which this node has no working route, even though it regularly repairs
//! its routes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use berth_datapath::Problem;

use crate::clock::boot_time_ms;
use crate::cluster::Cluster;
use crate::kernel::links::Links;

/// How long a route must be broken before it is reported. Two periodic repairs have run by then.
const LASTS_MS: u64 = 12_000;
/// The number of rounds over which the route lookups for all remote addresses are spread. A small
/// cluster needs fewer rounds.
const ROUNDS: usize = 5;
/// The minimum number of other nodes' pod addresses whose routes are looked up in one round. This
/// is also the maximum number of broken routes that are checked again in each round.
const ROUND_MIN: usize = 1_000;
/// The maximum number of route lookups while holding the routes lock, which limits how long an
/// update from the servers has to wait.
const LOOKUPS_PER_LOCK: usize = 256;

#[derive(Default)]
pub(super) struct Unrouted {
    since_ms: BTreeMap<IpAddr, u64>,
    /// The number of remote addresses that the current pass over the cluster has already checked.
    passed: usize,
}

impl Unrouted {
    pub(super) fn check(&mut self, cluster: &Cluster, links: &Links) -> Option<Problem> {
        let local = links.unrouted.borrow().clone();
        let found = self
            .remote(cluster)
            .into_iter()
            .chain(local.iter().map(|(address, _)| *address));
        let now_ms = boot_time_ms();
        self.since_ms = found
            .map(|address| {
                (
                    address,
                    self.since_ms.get(&address).copied().unwrap_or(now_ms),
                )
            })
            .collect();
        let mut lasting = self
            .since_ms
            .iter()
            .filter(|(_, since_ms)| now_ms >= **since_ms + LASTS_MS);
        let (address, _) = lasting.next()?;
        let whose = match local.iter().find(|(own, _)| own == address) {
            Some((_, pod)) => format!("its pod {pod}"),
            None => "a pod on another node".into(),
        };
        let others = match lasting.count() {
            0 => String::new(),
            more => format!(" (and {more} more)"),
        };
        let message = format!(
            "this node has no working route to {address} of {whose}{others}. Run `ip route get {address}` and `ip rule` there, and remove the \
             route or rule that overrides Berth's; if there is none, see the agent's log"
        );
        Some(Problem::new(Reason::NoRoute, message))
    }

    /// Looks up the routes of the next batch of remote addresses, and of those that failed before.
    /// Returns the addresses that have no working route.
    fn remote(&mut self, cluster: &Cluster) -> Vec<IpAddr> {
        let mirror = cluster.mirror();
        // Skip the check if our cluster state may be outdated, because the kernel's routes could
        // then be the correct ones.
        if !mirror.is_current || cluster.settings.overlay.is_none() {
            return Vec::new();
        }
        let count = (mirror.state.locations().len() / ROUNDS + 1).max(ROUND_MIN);
        let mut due: Vec<IpAddr> = mirror
            .state
            .locations()
            .skip(self.passed)
            .take(count)
            .map(|(address, _)| address)
            .collect();
        drop(mirror);
        self.passed = if due.len() < count {
            0
        } else {
            self.passed + count
        };
        due.extend(self.since_ms.keys().take(ROUND_MIN));
        let mut unrouted: Vec<IpAddr> = Vec::new();
        for part in due.chunks(LOOKUPS_PER_LOCK) {
            let mut routes = cluster.routes();
            let mirror = cluster.mirror();
            if let Some(overlay) = &mut routes.overlay {
                unrouted.extend(
                    part.iter()
                        .filter(|address| overlay.is_unrouted(&mirror.state, **address)),
                );
            }
        }
        // Request a full repair only for routes that have just broken. One repair is enough to
        // restore a missing route. If another program's route overrides ours, repeating the repair
        // would not help.
        cluster.routes().has_gaps |= unrouted
            .iter()
            .any(|address| !self.since_ms.contains_key(address));
        unrouted
    }
}
