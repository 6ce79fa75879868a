//! Keeps egress addresses announced while the agent restarts.
//!
//! The kernel goes on answering ARP and ND requests for an egress address after the agent has
//! exited. That is useful if no other node can announce the address, because the address stays
//! reachable. It is harmful if the agent never returns, because the kernel would still answer after
//! another node has taken over.
//!
//! So a stopping agent asks other nodes to take over. It withdraws an address only if another node
//! then answers for that address.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::thread::sleep;
use std::time::Duration;

use berth_datapath::Mac;
use berth_datapath::announce::proxied_addresses;
use tracing::info;

use super::{Announcers, is_on_link, tunnel, withheld};
use crate::cluster::Cluster;
use crate::features::announce::{Announcer, interface};
use crate::features::egress_claim::{EgressClaims, orders};
use crate::kernel::neighbour::{NeighbourQuerier, ReceivedFrame};
use crate::pods::record;

/// The pause after each request to the other announcers.
const STEP: Duration = Duration::from_millis(50);
/// The maximum number of rounds in which a stopping node asks other nodes to take over an address.
/// If none does, the stopping node keeps the address. A backup node checks for such requests twice
/// a second, so it normally takes over within the first half of the rounds.
const STEPS_MAX: usize = 30;
/// After withdrawing an address, the node checks that another node still answers for it. This is
/// the maximum number of rounds of requests for that check.
const STEPS_TO_CONFIRM: usize = 4;
/// The number of initial rounds in which requests go only to the nodes ranked before this one. If
/// one of those nodes already answers, no lower-ranked node needs to take over.
const STEPS_FOR_EARLIER: usize = 2;

/// The handover of one address to another announcer.
struct Handover {
    address: IpAddr,
    querier: NeighbourQuerier,
    /// The MACs of the announcers that are ranked before this node.
    earlier: Vec<Mac>,
    /// The MACs in `earlier`, plus those of the first reachable announcer ranked after this node.
    preferred: Vec<Mac>,
    /// The MACs of all other announcers that can be reached through the tunnel.
    others: Vec<Mac>,
}

impl EgressClaims {
    /// Resumes the announcements of the agent's previous run. Blocks the thread.
    ///
    /// - With ARP or ND, an address is resumed if the kernel still answers for it.
    /// - With BGP, only the top-ranked node resumes an address. It skips the addresses that had not
    ///   passed the conflict check in the previous run.
    pub fn resume_announcing(&self, cluster: &Cluster) {
        let claims = self.applied.borrow().claims.clone();
        let withheld = withheld::load(self);
        let mut resumed = BTreeSet::new();
        let mut cleared = BTreeSet::new();
        for claim in &claims {
            let Some(rank) = orders::rank(claim, &self.node) else {
                continue;
            };
            let proxied = proxied_addresses().unwrap_or_default();
            for address in record::addresses(&claim.addresses) {
                let is_proxied = proxied.contains(&address);
                if is_proxied || !is_on_link(cluster, address) && !withheld.contains(&address) {
                    cleared.insert(address);
                    resumed.extend((is_proxied || rank == 0).then_some(address));
                }
            }
        }
        self.role.send_modify(|role| {
            role.announce(resumed, &claims);
            role.cleared = cleared;
        });
    }

    /// Hands this node's egress addresses over to other nodes before the agent stops.
    ///
    /// Stops the election, and asks the other announcers to take over. Withdraws an address if
    /// another announcer then answers ARP or ND requests for it. This does not need the Berth
    /// servers. Blocks the thread for at most 2.5 s.
    pub fn hand_over(&self, cluster: &Cluster, announcer: &Announcer) {
        self.role.send_modify(|role| role.is_stopping = true);
        let announced = self.role.borrow().addresses.clone();
        let claims = self.applied.borrow().claims.clone();
        let keep_all_but = |handovers: &[Handover]| {
            let mut kept = announced.clone();
            kept.retain(|address| handovers.iter().all(|it| it.address != *address));
            self.role.send_modify(|role| role.announce(kept, &claims));
            announcer.update();
        };
        let taken_over = wait_for_answers(self.handovers(cluster, &announced), STEPS_MAX);
        if taken_over.is_empty() {
            return;
        }
        keep_all_but(&taken_over);
        // After withdrawing, check that the other node still answers. Two nodes can stop at the
        // same time, and each can withdraw because the other was still answering. In that case, the
        // node that withdraws last gets no answer here, and announces the address again.
        let confirmed = wait_for_answers(taken_over, STEPS_TO_CONFIRM);
        keep_all_but(&confirmed);
        for Handover { address, .. } in confirmed {
            info!(%address, "another node has taken over the egress address");
        }
    }

    /// Prepares a handover for each address in `announced` that meets two conditions: it is
    /// announced by ARP or ND, and another of its announcers is reachable through the overlay
    /// tunnel.
    fn handovers(&self, cluster: &Cluster, announced: &BTreeSet<IpAddr>) -> Vec<Handover> {
        let claims = self.applied.borrow().claims.clone();
        let mut candidates = Vec::new();
        let mut nodes = BTreeSet::new();
        for claim in &claims {
            let announcers = Announcers::new(cluster, claim, &self.node);
            for address in record::addresses(&claim.addresses) {
                if announced.contains(&address)
                    && let Ok(Some(link)) = interface(cluster, address)
                    && let Ok(querier) = NeighbourQuerier::open(link.name(), vec![address])
                {
                    let others = announcers.earlier().iter().chain(announcers.later());
                    nodes.extend(others.map(|node| node.name.clone()));
                    candidates.push((address, querier, announcers.clone()));
                }
            }
        }
        if nodes.is_empty() {
            return Vec::new();
        }
        let reachable = tunnel::find_reachable(cluster, nodes);
        let mut handovers = Vec::new();
        for (address, querier, announcers) in candidates {
            let is_reachable = |node: &&super::AnnouncerNode| reachable.contains(&node.name);
            let earlier = announcers.earlier().iter().filter(is_reachable);
            let later = announcers.later().iter().filter(is_reachable);
            let preferred = earlier.clone().chain(later.clone().take(1));
            handovers.push(Handover {
                address,
                querier,
                earlier: earlier.clone().flat_map(|node| node.macs.clone()).collect(),
                preferred: preferred.flat_map(|node| node.macs.clone()).collect(),
                others: earlier
                    .chain(later)
                    .flat_map(|node| node.macs.clone())
                    .collect(),
            });
        }
        handovers.retain(|handover| !handover.others.is_empty());
        handovers
    }
}

/// Asks the other announcers to take over each address, by sending them unicast ARP or ND requests.
/// Returns the handovers that got an answer within `steps` rounds.
///
/// A lower-ranked node takes over when it receives such a request. Normally just one node should do
/// so. So the first half of the rounds skips all lower-ranked nodes except the first.
fn wait_for_answers(mut open: Vec<Handover>, steps: usize) -> Vec<Handover> {
    let mut answered = Vec::new();
    // Discard the answers to earlier requests.
    open.iter()
        .for_each(|handover| drop(handover.querier.receive()));
    for step in 0..steps {
        if open.is_empty() {
            break;
        }
        for handover in &open {
            let hosts = if step < STEPS_FOR_EARLIER && !handover.earlier.is_empty() {
                &handover.earlier
            } else if step < steps / 2 {
                &handover.preferred
            } else {
                &handover.others
            };
            for host in hosts {
                handover.querier.ask(handover.address, Some(host.0));
            }
        }
        sleep(STEP);
        answered.extend(open.extract_if(.., |handover| handover.is_answered()));
    }
    answered
}

impl Handover {
    fn is_answered(&self) -> bool {
        let mut received = self.querier.receive().into_iter();
        received
            .any(|frame| matches!(frame, ReceivedFrame::Answer(host) if self.others.contains(&Mac(host))))
    }
}
