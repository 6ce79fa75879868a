//! Names the nodes' records, and counts each call once although the nodes of both its ends have recorded it. Pure.

use super::holders::{Holders, distance_ms};
use super::verdicts::{Counts, Stages, Tally};
use super::{NodeFlows, Record, gaps};
use berth_domain::address::AddressRange;
use berth_proto::v1::{Flow, FlowEnd, FlowGap, FlowStage, Holding, ListFlowsRequest};
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Every node has these addresses on its pods' links, and the kubelet's probes may come from them.
const GATEWAYS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 1, 1)),
    IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1)),
];

/// The ends that a question is about.
pub enum Wanted {
    All,
    Addresses(Vec<AddressRange>),
    Pods(Holders),
}

/// One caller and one port of one destination.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair<'a> {
    source: End<'a>,
    destination: End<'a>,
    seen_as: Option<End<'a>>,
    protocol: &'a str,
    port: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct End<'a> {
    address: IpAddr,
    holder: Holder<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Holder<'a> {
    Outside,
    Known(&'a Holding),
    /// This node, as its pods' gateway.
    Gateway(&'a str),
    /// Several pods, which a coarse record does not tell apart.
    Mixed,
}

#[derive(Default)]
struct Summary<'a> {
    pairs: HashMap<Pair<'a>, Counts<'a>>,
    /// The gaps of each node that was asked.
    gaps: HashMap<&'a str, &'a [FlowGap]>,
    /// The ends that any node's coarse record has mixed. All nodes' records must name them alike, or a call would count twice.
    mixed: HashSet<([IpAddr; 3], u32)>,
}

/// Lists the flows, the latest first, and the times whose records are too coarse for names.
pub fn flows(
    answers: &[NodeFlows],
    holders: &Holders,
    wanted: &Wanted,
    request: &ListFlowsRequest,
) -> (Vec<Flow>, Vec<FlowGap>) {
    let mut summary = Summary::default();
    for record in answers.iter().flat_map(|answer| &answer.records) {
        let ends = [record.source, record.destination].into_iter();
        let mixed = ends.filter(|end| holders.are_mixed(*end, record));
        summary.mixed.extend(mixed.map(|end| end_key(end, record)));
    }
    let mut coarse = HashSet::new();
    for answer in answers {
        summary.gaps.insert(&answer.node, &answer.gaps);
        for record in &answer.records {
            let pair = summary.add(record, &answer.node, holders);
            if pair.ends().iter().any(|end| end.holder == Holder::Mixed) && wanted.has(&pair) {
                coarse.insert(gaps::during(gaps::COARSE, &answer.node, record));
            }
        }
    }
    summary.join_across_nat();
    let mut sums: HashMap<Flow, Tally> = HashMap::new();
    for (pair, counts) in summary.pairs.iter().filter(|(pair, _)| wanted.has(pair)) {
        for (verdict, tally) in summary.verdicts(pair, counts) {
            let is_asked = !request.denied || ["denied", "audited"].contains(&verdict);
            if is_asked
                && !tally.is_empty()
                && let Some(verdict) = summary.unless_stale(pair, verdict, tally)
            {
                let sum = sums
                    .entry(pair.flow(verdict, request.by_workload))
                    .or_default();
                let open = sum.open.saturating_add(tally.open);
                sum.add(Tally { open, ..tally });
            }
        }
    }
    let in_period = |wall_ms: u64| wall_ms.min(request.until_wall_ms).max(request.from_wall_ms);
    let mut flows = Vec::from_iter(sums.into_iter().map(|(flow, tally)| {
        let times = tally
            .called_wall_ms
            .unwrap_or([tally.first_wall_ms, tally.last_wall_ms]);
        let [first_wall_ms, last_wall_ms] = times.map(in_period);
        Flow {
            calls: tally.calls,
            open: tally.open,
            first_wall_ms,
            last_wall_ms,
            ..flow
        }
    }));
    flows.sort_by_key(|flow| (Reverse(flow.last_wall_ms), flow.port));
    (flows, coarse.into_iter().collect())
}

impl Wanted {
    fn has(&self, pair: &Pair<'_>) -> bool {
        let mut ends = pair.ends().into_iter().chain(pair.seen_as);
        ends.any(|End { address, holder }| match (self, holder) {
            (Self::All, _) => true,
            (Self::Addresses(ranges), _) => ranges.iter().any(|range| range.contains(address)),
            // A holding may have ended between two listings, so only its beginning is compared.
            (Self::Pods(pods), Holder::Known(one)) => pods
                .of(address)
                .iter()
                .any(|pod| pod.from_wall_ms == one.from_wall_ms),
            (Self::Pods(pods), _) => holder == Holder::Mixed && !pods.of(address).is_empty(),
        })
    }
}

impl<'a> Summary<'a> {
    fn add(&mut self, record: &'a Record, node: &'a str, holders: &'a Holders) -> Pair<'a> {
        let end = |address| {
            let last_ms = record.last_wall_ms;
            let nearest = holders
                .during(address, record)
                .min_by_key(|one| distance_ms(one, last_ms, last_ms));
            let holder = match nearest {
                Some(one)
                    if one.kind == "pod" && self.mixed.contains(&end_key(address, record)) =>
                {
                    Holder::Mixed
                }
                Some(one) => Holder::Known(one),
                None if GATEWAYS.contains(&address) => Holder::Gateway(node),
                None => Holder::Outside,
            };
            End { address, holder }
        };
        let pair = Pair {
            source: end(record.source),
            destination: end(record.destination),
            seen_as: record.seen_as.map(end),
            protocol: &record.protocol,
            port: record.port,
        };
        let may_be_denied = record.stage == FlowStage::Sent
            && self.has_gap(node, |gap| gap.cause == gaps::DENIALS_FULL);
        let counts = self.pairs.entry(pair).or_default();
        if pair.destination.pod_node() == Some(node) && !may_be_denied {
            counts.arrived.add(record);
        } else {
            counts.on_the_way.entry(node).or_default().add(record);
        }
        pair
    }

    /// A pod's node knows masqueraded callers only by another node's address. This gives its verdicts to the true callers.
    fn join_across_nat(&mut self) {
        let mut behind: HashMap<Pair<'a>, Vec<(Pair<'a>, Tally)>> = HashMap::new();
        for (pair, counts) in &self.pairs {
            if let Some(source) = pair.seen_as.filter(|_| !counts.sent().is_empty()) {
                let visible = Pair {
                    source,
                    seen_as: None,
                    ..*pair
                };
                behind
                    .entry(visible)
                    .or_default()
                    .push((*pair, counts.sent()));
            }
        }
        for (visible, mut callers) in behind {
            let Some(counts) = self.pairs.get(&visible) else {
                continue;
            };
            callers.extend((!counts.sent().is_empty()).then(|| (visible, counts.sent())));
            if let Some(shares) = self.shares(&visible, counts.arrived, &callers) {
                self.pairs.entry(visible).or_default().arrived = Stages::default();
                for ((caller, _), share) in callers.into_iter().zip(shares) {
                    self.pairs.entry(caller).or_default().arrived = share;
                }
            } else if total_calls(&callers) >= counts.arrived.calls() {
                // The callers' lines have all these calls as unknown, but a denial must stay in sight.
                self.pairs
                    .entry(visible)
                    .or_default()
                    .arrived
                    .keep_denials();
            }
        }
    }

    /// Divides the verdicts among the callers. None = that would be a guess.
    fn shares(
        &self,
        visible: &Pair<'_>,
        arrived: Stages,
        callers: &[(Pair<'_>, Tally)],
    ) -> Option<Vec<Stages>> {
        let sent = total_calls(callers);
        // The node that has counted fewer calls may have missed them, at any time of the period.
        let poorer = if sent < arrived.calls() {
            visible.source
        } else {
            visible.destination
        };
        let has_gap = matches!(poorer.holder, Holder::Known(one) if self.has_gap(&one.node, |gap| gap.cause != gaps::OPEN_UNKNOWN));
        if has_gap && sent != arrived.calls() {
            return None;
        }
        let shares: Option<_> = callers
            .iter()
            .map(|(_, sent)| arrived.share(*sent))
            .collect();
        shares.or_else(|| (callers.len() == 1).then(|| vec![arrived]))
    }

    fn verdicts(&self, pair: &Pair<'_>, counts: &Counts<'_>) -> [(&'static str, Tally); 4] {
        let node = pair.destination.pod_node();
        let hides_calls =
            |gap: &FlowGap| gap.cause != gaps::OPEN_UNKNOWN && overlaps(gap, counts.sent());
        let is_guarded = node.is_some() || pair.destination.holder == Holder::Mixed;
        counts.verdicts(
            is_guarded,
            node.is_some_and(|node| self.has_gap(node, hides_calls)),
        )
    }

    /// A node may track the connection of another node's dead pod for days. So a connection that a pod's own node lacks is dropped
    /// if it is older than the pod. Otherwise it is unknown, since that node may have it as a call of a host port.
    fn unless_stale(
        &self,
        pair: &Pair<'a>,
        mut verdict: &'static str,
        tally: Tally,
    ) -> Option<&'static str> {
        let counts = self.pairs.get(pair)?;
        let is_only_open = tally.calls == 0 && tally.open > 0 && pair.seen_as.is_none();
        for end in pair.ends() {
            if let Holder::Known(pod) = end.holder
                && let Some(node) = end.pod_node().filter(|_| is_only_open)
                && !counts.on_the_way.contains_key(node)
                && (pair.destination.pod_node() != Some(node) || counts.arrived.is_empty())
            {
                if tally.first_wall_ms <= pod.from_wall_ms {
                    return None;
                }
                if verdict == "allowed" && !self.has_gap(node, |gap| overlaps(gap, tally)) {
                    verdict = "unknown";
                }
            }
        }
        Some(verdict)
    }

    /// Whether the node's answer has a gap that matters. A node that was not asked lacks everything.
    fn has_gap(&self, node: &str, matters: impl Fn(&FlowGap) -> bool) -> bool {
        self.gaps
            .get(node)
            .is_none_or(|gaps| gaps.iter().any(matters))
    }
}

fn total_calls(callers: &[(Pair<'_>, Tally)]) -> u64 {
    callers
        .iter()
        .map(|(_, sent)| sent.calls)
        .fold(0, u64::saturating_add)
}

fn end_key(end: IpAddr, record: &Record) -> ([IpAddr; 3], u32) {
    ([end, record.source, record.destination], record.port)
}

fn overlaps(gap: &FlowGap, tally: Tally) -> bool {
    gap.from_wall_ms <= tally.last_wall_ms && tally.first_wall_ms <= gap.until_wall_ms
}

impl<'a> End<'a> {
    fn pod_node(self) -> Option<&'a str> {
        match self.holder {
            Holder::Known(one) if one.kind == "pod" => Some(&one.node),
            _ => None,
        }
    }
}

impl<'a> Pair<'a> {
    fn ends(&self) -> [End<'a>; 2] {
        [self.source, self.destination]
    }

    /// The pair's flow, without its count and times.
    fn flow(&self, verdict: &str, by_workload: bool) -> Flow {
        let [source, destination] = self.ends().map(|end| Some(named(end, by_workload)));
        let seen_as = self.seen_as.filter(|_| !by_workload);
        Flow {
            source,
            destination,
            protocol: self.protocol.to_owned(),
            port: self.port,
            verdict: verdict.to_owned(),
            seen_as: seen_as
                .map(|end| end.address.to_string())
                .unwrap_or_default(),
            ..Flow::default()
        }
    }
}

fn named(end: End<'_>, by_workload: bool) -> FlowEnd {
    let bare = |kind: &str, node: &str| FlowEnd {
        address: end.address.to_string(),
        kind: kind.into(),
        node: node.into(),
        ..FlowEnd::default()
    };
    let holding = match end.holder {
        Holder::Known(holding) => holding,
        Holder::Outside => return bare("outside", ""),
        Holder::Gateway(node) => return bare("node", node),
        Holder::Mixed => return bare("pod", ""),
    };
    let mut end = FlowEnd {
        address: holding.address.clone(),
        kind: holding.kind.clone(),
        cluster: holding.cluster.clone(),
        namespace: holding.namespace.clone(),
        pod: holding.pod.clone(),
        workload: holding.workload.clone(),
        node: holding.node.clone(),
    };
    if by_workload && !end.pod.is_empty() {
        let pod = std::mem::take(&mut end.pod);
        if end.workload.is_empty() {
            end.workload = pod;
        }
        end.address.clear();
        end.node.clear();
    }
    end
}
