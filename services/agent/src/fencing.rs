//! Helps to move a static address to a new pod while its old pod may still be running. The old pod
//! must first be fenced, which means cut off from the network. The agent does three things:
//! - It blocks sandboxes on its own node when the servers order it.
//! - It probes nodes that the servers' leader cannot reach.
//! - In the fencing mode `overlay`, it confirms that it drops the packets of old pods on those
//!   unreachable nodes.

mod block;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use berth_conventions::reason::Reason;
use berth_datapath::{Announce, Mode, Problem, Settings};
use berth_proto::v1::{BlockOrder, FenceReport, TunnelledNetwork};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::warn;

use crate::cluster::{Cluster, routes};
use crate::features::peers;
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::session::Session;
use parking_lot::Mutex;

/// How often to probe unreachable nodes, and to check which of their pods' packets this node now
/// drops.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Fencing {
    pods: &'static Pods,
    kernel: &'static Kernel,
    cluster: &'static Cluster,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The nodes that the leader currently cannot reach.
    silent_nodes: Vec<String>,
    /// The allocations that this node has blocked on the servers' orders, identified by their
    /// generation numbers.
    blocked: Vec<u64>,
    /// What this node last found out about other nodes. It lists which nodes answer probes, and the
    /// cut-off pods on other nodes whose packets this node drops.
    witnessed: FenceReport,
    /// The networks that the last session renewal reported as reachable only through the VXLAN
    /// tunnel.
    tunnelled: Vec<TunnelledNetwork>,
}

impl Fencing {
    pub fn new(pods: &'static Pods, kernel: &'static Kernel, cluster: &'static Cluster) -> Self {
        Self {
            pods,
            kernel,
            cluster,
            state: Mutex::default(),
        }
    }

    /// Runs forever, and checks on unreachable nodes and on the pods that must be cut off there. It
    /// checks every second, and after each change to a local pod's interface. Triggers a session
    /// renewal whenever there is something new to report to the servers.
    pub async fn run(&'static self, session: &'static Session) {
        let mut changed = self.kernel.links.changed();
        while self.cluster.is_needed() {
            if spawn_blocking(|| self.check()).await.unwrap_or(false) {
                session.renew_soon();
            }
            drop(timeout(CHECK_INTERVAL, changed.changed()).await);
        }
    }

    pub fn for_renewal(&self) -> FenceReport {
        let tunnelled = self.tunnelled();
        let mut state = self.state.lock();
        state.tunnelled.clone_from(&tunnelled);
        FenceReport {
            blocked: state.blocked.clone(),
            tunnelled,
            ..state.witnessed.clone()
        }
    }

    pub fn set_silent_nodes(&self, names: Vec<String>) {
        self.state.lock().silent_nodes = names;
    }

    /// Cuts off from the network the sandboxes that the servers name in `orders`. Returns true if a
    /// sandbox was newly cut off, which must then be confirmed to the servers. Blocks the thread.
    pub fn block(&self, orders: &[BlockOrder]) -> bool {
        let before = self.state.lock().blocked.clone();
        let is_done = |order: &&BlockOrder| {
            before.contains(&order.generation)
                || block::carry_out(order, self.pods, self.kernel)
                    .inspect_err(|reason| warn_block_failed(order, reason))
                    .is_ok()
        };
        let blocked = Vec::from_iter(orders.iter().filter(is_done).map(|order| order.generation));
        let has_news = blocked
            .iter()
            .any(|generation| !before.contains(generation));
        self.state.lock().blocked = blocked;
        has_news
    }

    /// Checks which pods on other nodes this node has cut off by dropping their packets. Also
    /// probes the unreachable nodes. Returns true if the result should be reported to the servers
    /// now.
    fn check(&self) -> bool {
        let is_witness = is_vxlan_only(&self.cluster.settings);
        let can_drop = is_witness && self.cluster.mirror().is_current;
        // First check which packets we drop, and only then probe the other nodes. The report must
        // not pair a new packet filter with a probe result from before that filter existed.
        let dropped = if is_witness {
            routes::enforced_fences(self.cluster)
        } else {
            Vec::new()
        };
        let witnessed = FenceReport {
            can_drop,
            dropped,
            probes: self.probe(),
            ..FenceReport::default()
        };
        let tunnelled = self.tunnelled();
        let mut state = self.state.lock();
        let has_news = witnessed != state.witnessed
            || tunnelled
                .iter()
                .any(|network| !state.tunnelled.contains(network));
        state.witnessed = witnessed;
        has_news
    }

    /// Probes each node that seems to be down, and returns whether it answered.
    ///
    /// We probe the nodes that the leader cannot reach, and also those that our own health check
    /// cannot reach. Our check often notices a failure before the leader does.
    fn probe(&self) -> HashMap<String, bool> {
        let mut suspects = BTreeSet::from_iter(self.state.lock().silent_nodes.clone());
        let problems = self.cluster.problems.borrow().clone();
        suspects.extend(problems.into_iter().filter_map(unreachable_peer));
        if suspects.is_empty() {
            return HashMap::new();
        }
        peers::probe_nodes(self.cluster, &suspects)
    }

    /// Returns the networks and subnets whose pod addresses are never visible outside the VXLAN
    /// tunnel, judging by this node's settings.
    fn tunnelled(&self) -> Vec<TunnelledNetwork> {
        if !is_vxlan_only(&self.cluster.settings) {
            return Vec::new();
        }
        let mut hidden = self.kernel.links.summary().masqueraded;
        for (subnet, outside) in &self.cluster.mirror().state.outside {
            if outside.announce != Announce::None || !outside.exempt.is_empty() {
                hidden.remove(subnet);
            }
        }
        let attachments = self.pods.attachments();
        let mut networks = BTreeMap::new();
        for (key, record) in attachments.records() {
            let Some(allocation) = &record.allocation else {
                continue;
            };
            let is_overlay = match &record.link {
                Some(link) => link.request.mode == Mode::Overlay,
                // We have no record of this static address's interface. Either another plugin
                // created the interface, or the record was lost. So we must assume that the address
                // is visible outside the tunnel.
                None if !allocation.claim.is_empty()
                    && (allocation.was_set_up || allocation.sandbox.is_none()) =>
                {
                    false
                }
                None => continue,
            };
            for subnet in &hidden {
                if allocation
                    .addresses
                    .iter()
                    .any(|address| subnet.contains(address))
                {
                    *networks.entry((&key.network, subnet)).or_insert(true) &= is_overlay;
                }
            }
        }
        networks.retain(|_, is_overlay| *is_overlay);
        let networks = networks
            .into_keys()
            .map(|(network, subnet)| TunnelledNetwork {
                network: network.clone(),
                subnet: subnet.to_string(),
            });
        networks.collect()
    }
}

/// Returns true if all pod traffic to other nodes goes through the VXLAN tunnel.
///
/// Only then can this node guarantee that it drops the packets of a cut-off pod on another node.
/// The filter for those packets is on the tunnel, so direct routes and another plugin's network
/// would bypass it.
fn is_vxlan_only(settings: &Settings) -> bool {
    let overlay = settings.overlay.as_ref();
    settings.beside_cidrs.is_empty() && overlay.is_some_and(|overlay| !overlay.direct_routes)
}

/// If the problem reports a node as unreachable, returns that node's name, so that we probe it.
///
/// A node that only loses large packets is not returned. ARP replies all look alike, so our small
/// probe would confuse the health check. It would take our reply for the reply to its own large
/// probe.
fn unreachable_peer(problem: Problem) -> Option<String> {
    problem
        .peer
        .filter(|_| problem.reason == Reason::PeerUnreachable)
}

fn warn_block_failed(order: &BlockOrder, reason: &std::io::Error) {
    warn!(addresses = ?order.addresses, %reason, "cannot block a pod whose static address is to move to another node; stop its sandbox, \
        or reboot this node");
}

#[cfg(test)]
mod tests {
    use berth_conventions::reason::Reason;
    use clap::Parser;

    use super::{Problem, is_vxlan_only, unreachable_peer};
    use crate::arguments::Arguments;

    /// Promise: a node beside another network takes no part in fencing `overlay`. Control: with an empty list it does.
    #[test]
    fn another_network_is_not_fenced() {
        let takes_part = |cidrs| {
            let line = ["agent", "--overlay=vxlan", "--beside-cidrs", cidrs];
            is_vxlan_only(&Arguments::parse_from(line).settings())
        };
        assert!(!takes_part("10.244.0.0/16, FD00:244::/56,"));
        assert!(takes_part(""));
    }

    /// Promise: no probe of a suspect hides a wrong MTU. Control: a silent peer is a suspect.
    #[test]
    fn only_a_silent_peer_is_a_suspect() {
        let suspect = |reason| {
            unreachable_peer(Problem {
                reason,
                message: String::new(),
                peer: Some("node-2".to_owned()),
            })
        };
        assert_eq!(suspect(Reason::MtuTooLarge), None);
        assert_eq!(suspect(Reason::PeerUnreachable).as_deref(), Some("node-2"));
    }
}
