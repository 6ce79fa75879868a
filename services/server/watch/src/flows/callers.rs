//! Decides who may have been behind the address of a node or an egress claim. Pure.

use super::holders::{Holders, distance_ms};
use super::{NodeFlows, Record, gaps};
use berth_domain::address::octets;
use berth_proto::v1::{Callers, Candidate, FlowGap, FlowSelector, FlowStage, HistoryGap, Holding};
use std::collections::HashSet;
use std::net::IpAddr;

/// One use of an address, as a log has it.
#[derive(Clone, Debug)]
pub struct Sighting {
    pub address: IpAddr,
    /// The sighting's period, with both ends included.
    pub from_wall_ms: u64,
    pub until_wall_ms: u64,
    /// How far the log's clock may differ.
    pub margin_ms: u64,
    pub peers: Vec<IpAddr>,
    pub ports: Vec<u32>,
    /// The connection began in the period, so older ones do not count.
    pub is_start: bool,
    /// The port of `address`; 0 = not known.
    pub source_port: u32,
    /// The address was an egress claim's.
    pub is_egress: bool,
}

/// What is known of one node in the sightings' time.
pub struct NodeView {
    /// The node's own addresses, and those of its pods.
    pub holders: Holders,
    /// The vSwitches whose pods it did not masquerade.
    pub unmasqueraded: HashSet<String>,
    pub flows: NodeFlows,
}

/// A holder that may have used the address.
pub struct Suspect<'a> {
    holding: &'a Holding,
    has_called: bool,
}

/// The suspects on one node that held a block of an egress claim.
pub struct BlockSuspects<'a> {
    /// The block has the sighting's source port.
    pub has_port: bool,
    pub suspects: Vec<Suspect<'a>>,
    pub gaps: Vec<FlowGap>,
}

/// Keeps the nodes that may have sent a sighting. The port's node always stays. Other callers stay beside it only if it has no such call,
/// because a gateway may have changed the port.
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
    /// The period with its margins.
    pub fn near(&self) -> [u64; 2] {
        [
            self.from_wall_ms.saturating_sub(self.margin_ms),
            self.until_wall_ms.saturating_add(self.margin_ms),
        ]
    }

    pub fn is_near(&self, holding: &Holding) -> bool {
        distance_ms(holding, self.from_wall_ms, self.until_wall_ms) <= self.margin_ms
    }

    /// A line without the other end may be about any connection, also one that was opened days ago. Only a few pods use an egress
    /// claim's address, so there that narrows the suspects too.
    pub fn names_a_call(&self) -> bool {
        self.is_egress || !self.peers.is_empty() || !self.ports.is_empty()
    }

    fn overlaps(&self, from_wall_ms: u64, until_wall_ms: u64) -> bool {
        let [near_from_ms, near_until_ms] = self.near();
        from_wall_ms <= near_until_ms && near_from_ms <= until_wall_ms
    }

    /// Whether the sighting may be about a record that its selector has matched. Agents sum up open connections apart.
    fn admits(&self, record: &Record) -> bool {
        let may_begin = (record.calls > 0 || record.open == 0)
            && self.overlaps(record.first_wall_ms, record.last_wall_ms);
        record.stage != FlowStage::Denied && (may_begin || !self.is_start)
    }

    /// Lists the suspects of all nodes that had the address. `lost`: the history's gaps.
    pub fn callers(
        &self,
        mut suspects: Vec<Suspect<'_>>,
        lost: &[HistoryGap],
        limit: usize,
    ) -> Callers {
        suspects.sort_by_key(|one| {
            (
                one.holding.kind != "node",
                !one.has_called,
                &one.holding.namespace,
                &one.holding.pod,
            )
        });
        suspects.dedup_by_key(|suspect| suspect.holding);
        let count = suspects.len();
        let is_lost = lost.iter().any(|gap| {
            gap.cause == "recovery" && self.overlaps(gap.from_wall_ms, gap.until_wall_ms)
        });
        let candidate = |suspect: Suspect<'_>| {
            let holding = suspect.holding;
            let is_holder = holding.kind == "node"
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
    /// Selects the calls that a sighting may be about. A gateway may give the node a further address, so any of the node's counts.
    pub fn selector(&self, sighting: &Sighting) -> FlowSelector {
        let [from_wall_ms, until_wall_ms] = sighting.near();
        let is_own = |address: &IpAddr| {
            !sighting.is_egress
                && address.is_ipv4() == sighting.address.is_ipv4()
                && self
                    .holders
                    .of(*address)
                    .iter()
                    .any(|one| one.kind == "node")
        };
        let own = self
            .holders
            .addresses()
            .filter(is_own)
            .chain([sighting.address]);
        FlowSelector {
            from_wall_ms,
            until_wall_ms,
            with_lingering: true,
            seen_as: own.map(|address| octets(address).into()).collect(),
            destinations: sighting
                .peers
                .iter()
                .map(|peer| octets(*peer).into())
                .collect(),
            ports: sighting.ports.clone(),
            ..FlowSelector::default()
        }
    }

    /// The gaps in which a sighting's connection could be missing.
    fn gaps(&self, sighting: &Sighting) -> Vec<FlowGap> {
        let hides = |gap: &&FlowGap| match gap.cause.as_str() {
            _ if !sighting.names_a_call() => false,
            gaps::DENIALS_FULL => false,
            gaps::OPEN_UNKNOWN if sighting.is_start => false,
            _ => sighting.overlaps(gap.from_wall_ms, gap.until_wall_ms),
        };
        self.flows.gaps.iter().filter(hides).cloned().collect()
    }

    /// Lists the holders that the records do not rule out, and the gaps that are to blame.
    /// `node`: the holding of the sighting's address, or of its block. `selector`: the sighting's place in the query, if it names a call.
    pub fn suspects<'a>(
        &'a self,
        sighting: &Sighting,
        node: &'a Holding,
        selector: Option<usize>,
    ) -> (Vec<Suspect<'a>>, Vec<FlowGap>) {
        let is_block = node.kind == "claim";
        // A node pings its router from an egress claim's address, to see whether the network accepts it.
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
            let mut callers = Vec::from_iter(holders.filter(|one| one.kind == "pod"));
            if callers.is_empty() {
                if is_block {
                    // Only pods use a block, so the caller may be any of them.
                    is_complete = false;
                } else {
                    // The node also answers for other containers that it masquerades, and for the clients of its node ports.
                    callers.push(node);
                }
                if record.seen_as.is_some()
                    && self.holders.during(record.source, record).next().is_none()
                {
                    gaps.push(gaps::during(gaps::UNNAMED, &node.node, record));
                }
            }
            callers.retain(|one| {
                !holdings.contains(one) && (!record.is_coarse || sighting.is_near(one))
            });
            holdings.extend(callers);
        }
        let called = holdings.len();
        let coarse = records
            .iter()
            .find(|record| record.is_coarse && record.open == 0 && called > 1);
        gaps.extend(coarse.map(|record| gaps::during(gaps::COARSE, &node.node, record)));
        // A line that matches no record has a wrong time or peer, so it rules nobody out.
        if called == 0 || !is_complete {
            let is_translated = |pod: &Holding| {
                if is_block {
                    pod.cluster == node.cluster && pod.namespace == node.namespace
                } else {
                    !self.unmasqueraded.contains(&pod.vswitch)
                }
            };
            let pods = self.holders.all().filter(|one| {
                one.kind == "pod"
                    && one.address.contains(':') == sighting.address.is_ipv6()
                    && sighting.is_near(one)
                    && is_translated(one)
            });
            let all = pods.chain((!is_block).then_some(node));
            let others = Vec::from_iter(all.filter(|one| !holdings.contains(one)));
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
