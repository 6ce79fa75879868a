//! Determines which pods may have made a connection, when its source address is shared by many
//! pods. Such an address belongs to a node that masquerades its pods, or to an egress claim. This
//! module does no I/O.

use super::holders::{Holders, distance_ms};
use super::{NodeFlows, Record, gaps};
use berth_domain::address::octets;
use berth_proto::v1::{
    Callers, Candidate, FlowGap, FlowGapCause, FlowSelector, FlowStage, HistoryGap,
    HistoryGapCause, Holding, HoldingKind,
};
use std::collections::HashSet;
use std::net::IpAddr;

/// An observation of a source address at some time, as found in an external log.
#[derive(Clone, Debug)]
pub struct Sighting {
    pub address: IpAddr,
    /// The period in which the address was seen. Both ends are inclusive.
    pub from_wall_ms: u64,
    pub until_wall_ms: u64,
    /// How far the clock of the system that wrote the log may differ from the cluster's clocks.
    pub margin_ms: u64,
    pub peers: Vec<IpAddr>,
    pub ports: Vec<u32>,
    /// True if the connection began in the period, so that connections opened earlier do not match.
    pub is_start: bool,
    /// The connection's source port, or 0 if it is unknown.
    pub source_port: u32,
    /// True if the address belonged to an egress claim at the time.
    pub is_egress: bool,
}

/// What is known about one node during the period that a request asks about.
pub struct NodeView {
    /// Who had which address on this node: the node itself and its pods.
    pub holders: Holders,
    /// The vSwitches whose pods this node did not masquerade.
    pub unmasqueraded: HashSet<String>,
    pub flows: NodeFlows,
}

/// A pod or node that may have made the observed connection. `has_called` is true if a matching
/// flow record exists.
pub struct Suspect<'a> {
    holding: &'a Holding,
    has_called: bool,
}

/// The pods that may have made a connection from an egress address, on one of the nodes that had a
/// block of its source ports.
pub struct BlockSuspects<'a> {
    /// True if this node's port block contains the observed source port.
    pub has_port: bool,
    pub suspects: Vec<Suspect<'a>>,
    pub gaps: Vec<FlowGap>,
}

/// Narrows down which nodes may have sent a connection from an egress address, using the
/// connection's source port.
///
/// The node whose port block contains that port is always kept. If it may have made the connection,
/// all other nodes are dropped. Otherwise a gateway on the way may have changed the port, so other
/// nodes that may have made it are kept too.
pub fn narrow_by_block(mut blocks: Vec<BlockSuspects<'_>>) -> Vec<BlockSuspects<'_>> {
    let has_called =
        |block: &BlockSuspects| block.suspects.iter().any(|suspect| suspect.has_called);
    let may_have_called = |block: &BlockSuspects| has_called(block) || !block.gaps.is_empty();
    if blocks
        .iter()
        .any(|block| block.has_port && may_have_called(block))
    {
        blocks.retain(|block| block.has_port && may_have_called(block));
    } else if blocks
        .iter()
        .any(|block| block.has_port || has_called(block))
    {
        blocks.retain(|block| block.has_port || may_have_called(block));
    }
    blocks
}

impl Sighting {
    /// Returns the start and the end of the observed period, extended by the margin on both sides.
    pub fn period_with_margin(&self) -> [u64; 2] {
        [
            self.from_wall_ms.saturating_sub(self.margin_ms),
            self.until_wall_ms.saturating_add(self.margin_ms),
        ]
    }

    pub fn is_near(&self, holding: &Holding) -> bool {
        distance_ms(holding, self.from_wall_ms, self.until_wall_ms) <= self.margin_ms
    }

    /// Returns true if flow records can help to identify the pod behind this observation.
    ///
    /// That normally needs a peer or a port. Without them, any connection could match, even one
    /// opened days ago. An egress claim's address is an exception, because only a few pods use it.
    pub fn can_use_flow_records(&self) -> bool {
        self.is_egress || !self.peers.is_empty() || !self.ports.is_empty()
    }

    fn overlaps(&self, from_wall_ms: u64, until_wall_ms: u64) -> bool {
        let [near_from_ms, near_until_ms] = self.period_with_margin();
        from_wall_ms <= near_until_ms && near_from_ms <= until_wall_ms
    }

    /// Returns true if a flow record that matched the query can be the observed connection.
    ///
    /// A record of denied connections cannot. If the observed connection began in the period, the
    /// record must also include a connection that began then.
    fn admits(&self, record: &Record) -> bool {
        let may_begin = (record.calls > 0 || record.open == 0)
            && self.overlaps(record.first_wall_ms, record.last_wall_ms);
        record.stage != FlowStage::Denied && (may_begin || !self.is_start)
    }

    /// Builds the result for this observation from the candidates on all nodes that had the
    /// address.
    ///
    /// `lost` lists the periods that the history does not cover. If a recovery lost events from the
    /// observed period, no candidate is marked as certain.
    pub fn callers(
        &self,
        mut suspects: Vec<Suspect<'_>>,
        lost: &[HistoryGap],
        limit: usize,
    ) -> Callers {
        suspects.sort_by_key(|suspect| {
            (
                suspect.holding.kind() != HoldingKind::Node,
                !suspect.has_called,
                &suspect.holding.namespace,
                &suspect.holding.pod,
            )
        });
        suspects.dedup_by_key(|suspect| suspect.holding);
        let count = suspects.len();
        let is_lost = lost.iter().any(|gap| {
            gap.cause() == HistoryGapCause::Recovery
                && self.overlaps(gap.from_wall_ms, gap.until_wall_ms)
        });
        let candidate = |suspect: Suspect<'_>| {
            let holding = suspect.holding;
            let is_holder = holding.kind() == HoldingKind::Node
                && distance_ms(holding, self.from_wall_ms, self.until_wall_ms) == 0;
            Candidate {
                holding: Some(holding.clone()),
                certain: !is_lost && (is_holder || count == 1 && suspect.has_called),
                called: suspect.has_called,
            }
        };
        Callers {
            candidates: suspects.into_iter().take(limit).map(candidate).collect(),
            count: count as u32,
        }
    }
}

impl NodeView {
    /// Builds the flow selector for the connections that could match an observation. The selector
    /// accepts any of the node's addresses as the source. A gateway may have translated another of
    /// the node's addresses to the observed one.
    pub fn selector(&self, sighting: &Sighting) -> FlowSelector {
        let [from_wall_ms, until_wall_ms] = sighting.period_with_margin();
        let is_node_address = |address: &IpAddr| {
            !sighting.is_egress
                && address.is_ipv4() == sighting.address.is_ipv4()
                && self
                    .holders
                    .of(*address)
                    .iter()
                    .any(|holding| holding.kind() == HoldingKind::Node)
        };
        let node_addresses = self
            .holders
            .addresses()
            .filter(is_node_address)
            .chain([sighting.address]);
        FlowSelector {
            from_wall_ms,
            until_wall_ms,
            with_lingering: true,
            seen_as: node_addresses
                .map(|address| octets(address).into())
                .collect(),
            destinations: sighting
                .peers
                .iter()
                .map(|peer| octets(*peer).into())
                .collect(),
            ports: sighting.ports.clone(),
            ..FlowSelector::default()
        }
    }

    /// Returns the gaps in the node's flow records that could hide the observed connection.
    fn gaps(&self, sighting: &Sighting) -> Vec<FlowGap> {
        let hides = |gap: &&FlowGap| match gap.cause() {
            _ if !sighting.can_use_flow_records() => false,
            FlowGapCause::DenialsFull => false,
            FlowGapCause::OpenUnknown if sighting.is_start => false,
            _ => sighting.overlaps(gap.from_wall_ms, gap.until_wall_ms),
        };
        self.flows.gaps.iter().filter(hides).cloned().collect()
    }

    /// Returns the pods on this node that may have made the observed connection. The node itself
    /// can also be a candidate. Also returns the gaps in the flow records that kept us from ruling
    /// out more pods.
    ///
    /// `node` says that the node had the observed address, or a block of its source ports.
    /// `selector` is the index of the observation's selector in the flow query, if it has one.
    pub fn suspects<'a>(
        &'a self,
        sighting: &Sighting,
        node: &'a Holding,
        selector: Option<usize>,
    ) -> (Vec<Suspect<'a>>, Vec<FlowGap>) {
        let is_block = node.kind() == HoldingKind::Claim;
        // Ignore the node's own probes. It pings its router from an egress claim's address, to
        // check that the network accepts that address.
        let is_probe = |record: &Record| is_block && record.source == sighting.address;
        let is_match = |record: &&Record| {
            Some(record.selector) == selector && sighting.admits(record) && !is_probe(record)
        };
        let records = Vec::from_iter(self.flows.records.iter().filter(is_match));
        let mut gaps = self.gaps(sighting);
        let mut is_complete = gaps.is_empty();
        let mut holdings: Vec<&Holding> = Vec::new();
        for record in &records {
            let holders = self.holders.during(record.source, record);
            let mut callers =
                Vec::from_iter(holders.filter(|holding| holding.kind() == HoldingKind::Pod));
            if callers.is_empty() {
                if is_block {
                    // Only pods use an egress port block, so this unidentified connection may be
                    // from any of them.
                    is_complete = false;
                } else {
                    // The source is not a known pod, so attribute the connection to the node. That
                    // covers other containers that it masquerades, and clients of its node ports.
                    callers.push(node);
                }
                if record.seen_as.is_some()
                    && self.holders.during(record.source, record).next().is_none()
                {
                    gaps.push(gaps::during(FlowGapCause::Unnamed, &node.node, record));
                }
            }
            callers.retain(|caller| {
                !holdings.contains(caller) && (!record.is_coarse || sighting.is_near(caller))
            });
            holdings.extend(callers);
        }
        let called = holdings.len();
        let coarse = records
            .iter()
            .find(|record| record.is_coarse && record.open == 0 && called > 1);
        gaps.extend(coarse.map(|record| gaps::during(FlowGapCause::Coarse, &node.node, record)));
        // If the flow records are incomplete or none of them matches, no pod can be ruled out. So
        // add every pod whose traffic gets the observed source address. A lack of matching records
        // only means that the observation has a wrong time or peer.
        if called == 0 || !is_complete {
            let is_translated = |pod: &Holding| {
                if is_block {
                    pod.cluster == node.cluster && pod.namespace == node.namespace
                } else {
                    !self.unmasqueraded.contains(&pod.vswitch)
                }
            };
            let pods = self.holders.all().filter(|holding| {
                holding.kind() == HoldingKind::Pod
                    && holding.address.contains(':') == sighting.address.is_ipv6()
                    && sighting.is_near(holding)
                    && is_translated(holding)
            });
            let all = pods.chain((!is_block).then_some(node));
            let others = Vec::from_iter(all.filter(|holding| !holdings.contains(holding)));
            holdings.extend(others);
        }
        let suspect = |(place, holding)| Suspect {
            holding,
            has_called: place < called,
        };
        (
            holdings.into_iter().enumerate().map(suspect).collect(),
            gaps,
        )
    }
}
