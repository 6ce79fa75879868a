//! Watches which hosts answer ARP or ND requests for one egress address. Also announces the address
//! again when the router's neighbour cache may hold the wrong MAC.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::Mac;
use berth_datapath::announce::Interface;
use ipnet::IpNet;
use tracing::debug;

use super::responders::Responders;
use super::{AnnouncerNode, Announcers};
use crate::cluster::Cluster;
use crate::kernel::neighbour::{self, NeighbourQuerier, ReceivedFrame};

/// The interval between ARP or ND requests when this node is the top-ranked announcer and no other
/// host answers. The requests reveal whether a backup node has taken over the address. After a
/// takeover, a backup node answers for at least `LINK_OVERLAP_MS`. This interval is shorter than
/// that, so no takeover is missed.
const ASK_ALONE_EVERY_MS: u64 = 2_000;
/// How many times this node repeats its announcement after another node has stopped answering for
/// the address.
const REPEATS: u32 = 3;
/// The grace period for a node that has been removed from the list of announcers. If that node
/// still answers for the address after this time, we report a conflict. During the conflict, we
/// also repeat our own announcement at this interval, so that the neighbours' caches point to us
/// again.
const FORMER_GRACE_MS: u64 = 5_000;

/// The interface on which an address is announced, with that interface's own addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    pub interface: Interface,
    pub networks: Vec<IpNet>,
}

pub struct LinkWatch {
    address: IpAddr,
    segment: Segment,
    querier: NeighbourQuerier,
    pub responders: Responders,
    /// The time of the last request, in ms since boot.
    asked_at_ms: u64,
    is_awaiting_answers: bool,
    repeats_left: u32,
    announced_at_ms: u64,
    /// The nodes that answer for the address although they are not in the list of announcers. Maps
    /// each node's MAC to the time at which we first noticed this.
    former_since_ms: BTreeMap<Mac, u64>,
}

impl LinkWatch {
    /// Starts watching `address`. Returns `None` if the node cannot send ARP or ND requests on this
    /// link, for example because the interface has no address in the same IP family. Failures of
    /// other nodes are then detected only by the probes through the overlay tunnel.
    pub fn open(address: IpAddr, segment: &Segment) -> Option<Self> {
        let querier = NeighbourQuerier::open(segment.interface.name(), vec![address]);
        let querier =
            querier.inspect_err(|reason| debug!(%address, %reason, "cannot ask on the link"));
        Some(Self {
            address,
            segment: segment.clone(),
            querier: querier.ok()?,
            responders: Responders::default(),
            asked_at_ms: 0,
            is_awaiting_answers: false,
            repeats_left: 0,
            announced_at_ms: 0,
            former_since_ms: BTreeMap::new(),
        })
    }

    pub fn is_on(&self, segment: &Segment) -> bool {
        self.segment == *segment
    }

    /// Records the answers to the last ARP or ND request. Returns true if a higher-ranked node has
    /// asked this node to take over the address. A stopping agent asks for that by sending a
    /// unicast ARP or ND request for the address.
    pub fn receive(&mut self, cluster: &Cluster, announcers: &Announcers, now_ms: u64) -> bool {
        let mut answers = BTreeSet::new();
        let mut is_requested = false;
        for frame in self.querier.receive() {
            match frame {
                ReceivedFrame::Answer(host) => drop(answers.insert(Mac(host))),
                ReceivedFrame::Request(host) => {
                    let mut earlier = announcers.earlier().iter();
                    is_requested |= earlier.any(|node| node.macs.contains(&Mac(host)));
                }
            }
        }
        let mirror = cluster.mirror();
        if std::mem::take(&mut self.is_awaiting_answers) {
            let silent = self.responders.record(&answers);
            if silent.into_iter().any(|host| mirror.is_node(host)) {
                self.repeats_left = REPEATS;
            }
        }
        let before = std::mem::take(&mut self.former_since_ms);
        for host in self.responders.hosts() {
            if mirror.is_node(host) && !announcers.contains_mac(host) {
                let since_ms = before.get(&host).copied().unwrap_or(now_ms);
                self.former_since_ms.insert(host, since_ms);
            }
        }
        is_requested
    }

    /// Sends the next ARP or ND request, and an announcement if one is due. `is_announcing` is true
    /// if this node answers for the address itself. `working` is the first working announcer that
    /// is ranked before this node, if any.
    pub fn send(
        &mut self,
        announcers: &Announcers,
        working: Option<&AnnouncerNode>,
        is_announcing: bool,
        now_ms: u64,
    ) {
        let is_alone = is_announcing && self.responders.hosts().next().is_none();
        let is_first = announcers.earlier().is_empty();
        if !(is_first && is_alone) || now_ms >= self.asked_at_ms + ASK_ALONE_EVERY_MS {
            // While this node is only a backup, it sends the request to the active node by unicast.
            // A broadcast could hide a failure of the active node, because a switch with ARP
            // suppression would keep answering from its cache.
            let working = working.filter(|_| !is_announcing);
            let host = working.and_then(|node| self.responders.find_responder(&node.macs));
            self.querier.ask(self.address, host.map(|mac| mac.0));
            self.asked_at_ms = now_ms;
            self.is_awaiting_answers = true;
        }
        let is_contested = self.former_announcers(now_ms).next().is_some()
            && now_ms >= self.announced_at_ms + FORMER_GRACE_MS;
        // If a lower-ranked node still answers for the address, do not announce. That node might
        // have taken over because our overlay tunnel is down. In that case the router should keep
        // sending packets to that node.
        let mut later = announcers.later().iter();
        let later_announcer_answers =
            later.any(|node| self.responders.find_last_responder(&node.macs).is_some());
        if is_announcing && !later_announcer_answers && (self.repeats_left > 0 || is_contested) {
            self.announced_at_ms = now_ms;
            let interface = self.segment.interface.name();
            if let Err(reason) = neighbour::announce_once(interface, &[self.address]) {
                debug!(interface, %reason, "cannot announce an egress address again");
            }
        }
        self.repeats_left = self.repeats_left.saturating_sub(1);
    }

    /// Returns the MACs of the nodes that are not in the list of announcers, but have been
    /// answering for the address for longer than the grace period.
    pub fn former_announcers(&self, now_ms: u64) -> impl Iterator<Item = Mac> {
        let all = self.former_since_ms.iter();
        let lasting = all.filter(move |(_, since_ms)| now_ms >= **since_ms + FORMER_GRACE_MS);
        lasting.map(|(host, _)| *host)
    }

    /// Builds the message about a node that still answers for the address although it is no longer
    /// listed to announce it. The message tells the user how to stop that node from answering.
    pub fn describe_former(&self, cluster: &Cluster, claim: &str, host: Mac) -> String {
        let mirror = cluster.mirror();
        let mut nodes = mirror.state.nodes.values();
        let node = match nodes.find(|node| node.macs.contains(&host)) {
            Some(node) => format!("node {}", node.name),
            None => "a removed node".to_owned(),
        };
        let address = self.address;
        let link = self.segment.interface.name();
        format!(
            "address conflict on {link}: {node} ({host}) is no longer an announcer of egress claim {claim}, but still answers for \
             {address}, so replies may get lost there. Let berth-agent run on that machine and reach the servers, or run \
             `ip neigh del proxy {address} dev {link}` there, with that machine's name for the interface"
        )
    }
}
