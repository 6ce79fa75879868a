//! Decides who may have been behind a node's address. Pure.

use super::holders::{Holders, distance_ms};
use super::{CLOCKS_DIFFER_MS, NodeFlows, Record, gaps};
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

    /// A line without the other end may be about any connection, also one that was opened days ago.
    pub fn names_a_call(&self) -> bool {
        !self.peers.is_empty() || !self.ports.is_empty()
    }

    fn overlaps(&self, from_wall_ms: u64, until_wall_ms: u64) -> bool {
        let [near_from_ms, near_until_ms] = self.near();
        from_wall_ms <= near_until_ms && near_from_ms <= until_wall_ms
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
            address.is_ipv4() == sighting.address.is_ipv4()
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
            ends: Vec::new(),
            seen_as: own.map(|address| octets(address).into()).collect(),
            destinations: sighting
                .peers
                .iter()
                .map(|peer| octets(*peer).into())
                .collect(),
            ports: sighting.ports.clone(),
        }
    }

    /// The gaps in which a sighting's call could be missing.
    pub fn gaps<'a>(&'a self, sighting: &'a Sighting) -> impl Iterator<Item = &'a FlowGap> {
        self.flows.gaps.iter().filter(|gap| {
            sighting.names_a_call()
                && gap.cause != gaps::DENIALS_FULL
                && sighting.overlaps(gap.from_wall_ms, gap.until_wall_ms)
        })
    }

    /// `node`: the holding of the sighting's address. `selector`: the sighting's place in the query, if it names a call.
    pub fn suspects<'a>(
        &'a self,
        sighting: &Sighting,
        node: &'a Holding,
        selector: Option<usize>,
    ) -> Vec<Suspect<'a>> {
        let is_match = |record: &&Record| {
            Some(record.selector) == selector && record.stage != FlowStage::Denied
        };
        let mut holdings: Vec<&Holding> = Vec::new();
        for record in self.flows.records.iter().filter(is_match) {
            let pods = self.holders.of(record.source).iter().filter(|one| {
                one.kind == "pod"
                    && distance_ms(one, record.first_wall_ms, record.last_wall_ms)
                        <= CLOCKS_DIFFER_MS
            });
            let mut callers = Vec::from_iter(pods);
            // The node also answers for other containers that it masquerades, and for the clients of its node ports.
            if callers.is_empty() {
                callers.push(node);
            }
            callers.retain(|one| !holdings.contains(one));
            holdings.extend(callers);
        }
        let called = holdings.len();
        // Without a matching call, the connection may be older than the line.
        if called == 0 || self.gaps(sighting).next().is_some() {
            let pods = self.holders.all().filter(|one| {
                one.kind == "pod"
                    && one.address.contains(':') == sighting.address.is_ipv6()
                    && sighting.is_near(one)
                    && !self.unmasqueraded.contains(&one.vswitch)
            });
            let others = Vec::from_iter(pods.chain([node]).filter(|one| !holdings.contains(one)));
            holdings.extend(others);
        }
        let suspects = holdings.into_iter().enumerate();
        suspects
            .map(|(place, holding)| Suspect {
                holding,
                has_called: place < called,
            })
            .collect()
    }
}
