//! Combines the nodes' flow records into a list of flows with pod names. Each connection is counted
//! once, although the nodes at both of its ends have recorded it. This module does no I/O.

use super::holders::{Holders, distance_ms};
use super::verdicts::{Counts, Stages, Tally};
use super::{NodeFlows, Record, gaps};
use berth_domain::address::AddressRange;
use berth_proto::v1::{
    Flow, FlowEnd, FlowEndKind, FlowGap, FlowGapCause, FlowStage, FlowVerdict, Holding,
    HoldingKind, ListFlowsRequest,
};
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The gateway addresses that every node has on its pods' interfaces. The kubelet's probes may use
/// them as their source.
const GATEWAYS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 1, 1)),
    IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1)),
];

/// The filter of a flow query. A flow matches if one of its ends is among these addresses or pods.
pub enum Wanted {
    All,
    Addresses(Vec<AddressRange>),
    Pods(Holders),
}

/// The key by which flow records are combined: a source, a destination, and the destination's
/// protocol and port.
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
    /// The named node, using the gateway address of its pods.
    Gateway(&'a str),
    /// The address belonged to several pods during the flow record, and the record is aggregated
    /// too coarsely to tell them apart.
    Mixed,
}

#[derive(Default)]
struct Summary<'a> {
    pairs: HashMap<Pair<'a>, Counts<'a>>,
    /// The gaps in the reply of each node that was queried.
    gaps: HashMap<&'a str, &'a [FlowGap]>,
    /// The connection ends that are ambiguous, because some node has a coarse record during which
    /// the address belonged to several pods.
    ///
    /// Such an end is treated as ambiguous in the records of all nodes. Otherwise the same
    /// connection would be counted twice, once with a pod name and once without.
    mixed: HashSet<([IpAddr; 3], u32)>,
}

/// Builds the list of flows from the nodes' replies, newest first. Also returns gaps for the
/// periods whose records are too coarse to identify the pods.
pub fn flows(
    answers: &[NodeFlows],
    holders: &Holders,
    wanted: &Wanted,
    request: &ListFlowsRequest,
) -> (Vec<Flow>, Vec<FlowGap>) {
    let mut summary = Summary::default();
    for record in answers.iter().flat_map(|answer| &answer.records) {
        let ends = [record.source, record.destination].into_iter();
        let mixed = ends.filter(|end| holders.is_ambiguous(*end, record));
        summary.mixed.extend(mixed.map(|end| end_key(end, record)));
    }
    let mut coarse = HashSet::new();
    for answer in answers {
        summary.gaps.insert(&answer.node, &answer.gaps);
        for record in &answer.records {
            let pair = summary.add(record, &answer.node, holders);
            if pair.ends().iter().any(|end| end.holder == Holder::Mixed) && wanted.has(&pair) {
                coarse.insert(gaps::during(FlowGapCause::Coarse, &answer.node, record));
            }
        }
    }
    summary.join_across_nat();
    let mut sums: HashMap<Flow, Tally> = HashMap::new();
    for (pair, counts) in summary.pairs.iter().filter(|(pair, _)| wanted.has(pair)) {
        for (verdict, tally) in summary.verdicts(pair, counts) {
            let is_asked =
                !request.denied || matches!(verdict, FlowVerdict::Denied | FlowVerdict::Audited);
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
            // Identify the pod by the time at which it got the address, and ignore when it lost the
            // address. The two sides come from separate history queries, and the pod may have ended
            // between them.
            (Self::Pods(pods), Holder::Known(holding)) => pods
                .of(address)
                .iter()
                .any(|pod| pod.from_wall_ms == holding.from_wall_ms),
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
                .min_by_key(|holding| distance_ms(holding, last_ms, last_ms));
            let holder = match nearest {
                Some(holding)
                    if holding.kind() == HoldingKind::Pod
                        && self.mixed.contains(&end_key(address, record)) =>
                {
                    Holder::Mixed
                }
                Some(holding) => Holder::Known(holding),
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
            && self.has_gap(node, |gap| gap.cause() == FlowGapCause::DenialsFull);
        let counts = self.pairs.entry(pair).or_default();
        if pair.destination.pod_node() == Some(node) && !may_be_denied {
            counts.arrived.add(record);
        } else {
            counts.on_the_way.entry(node).or_default().add(record);
        }
        pair
    }

    /// Matches up the two halves of connections that were masqueraded on their way to another node.
    ///
    /// The source node knows which pod made a connection. The destination node knows whether it was
    /// allowed or denied, but only sees the source node's address. This moves the destination
    /// node's counts to the real source pods.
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
                // The counts could not be divided among the source pods. The connections are
                // already listed under those pods, with the verdict "unknown". So don't list them
                // again under the node's address, except for the denied ones.
                self.pairs
                    .entry(visible)
                    .or_default()
                    .arrived
                    .keep_denials();
            }
        }
    }

    /// Divides the destination node's counts of allowed and denied connections among the pods that
    /// share one masqueraded source address. Returns `None` if that cannot be done without
    /// guessing.
    fn shares(
        &self,
        visible: &Pair<'_>,
        arrived: Stages,
        callers: &[(Pair<'_>, Tally)],
    ) -> Option<Vec<Stages>> {
        let sent = total_calls(callers);
        // If the two nodes counted different numbers of connections, look at the node with the
        // lower count. Give up if it has a gap in its records, because it may have missed
        // connections at any time in the period.
        let poorer = if sent < arrived.calls() {
            visible.source
        } else {
            visible.destination
        };
        let has_gap = matches!(poorer.holder, Holder::Known(holding) if self.has_gap(&holding.node, |gap| gap.cause() != FlowGapCause::OpenUnknown));
        if has_gap && sent != arrived.calls() {
            return None;
        }
        let shares: Option<_> = callers
            .iter()
            .map(|(_, sent)| arrived.share(*sent))
            .collect();
        shares.or_else(|| (callers.len() == 1).then(|| vec![arrived]))
    }

    fn verdicts(&self, pair: &Pair<'_>, counts: &Counts<'_>) -> [(FlowVerdict, Tally); 4] {
        let node = pair.destination.pod_node();
        let hides_calls = |gap: &FlowGap| {
            gap.cause() != FlowGapCause::OpenUnknown && overlaps(gap, counts.sent())
        };
        let is_guarded = node.is_some() || pair.destination.holder == Holder::Mixed;
        counts.verdicts(
            is_guarded,
            node.is_some_and(|node| self.has_gap(node, hides_calls)),
        )
    }

    /// Filters out stale connections, and returns the verdict to show for the others.
    ///
    /// A node may keep tracking a connection for days after the pod at its other end has died. Such
    /// a connection shows up as open, but the node of the pod that now has the address has no
    /// record of it. If the connection is older than that pod, it is stale and this returns `None`.
    ///
    /// If it is newer, it gets the verdict "unknown" instead of "allowed". The pod's node may have
    /// recorded it under a host port.
    fn unless_stale(
        &self,
        pair: &Pair<'a>,
        mut verdict: FlowVerdict,
        tally: Tally,
    ) -> Option<FlowVerdict> {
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
                if verdict == FlowVerdict::Allowed
                    && !self.has_gap(node, |gap| overlaps(gap, tally))
                {
                    verdict = FlowVerdict::Unknown;
                }
            }
        }
        Some(verdict)
    }

    /// Returns true if the node's reply has a gap for which `matters` is true. Also returns true if
    /// the node was not queried.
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
            Holder::Known(holding) if holding.kind() == HoldingKind::Pod => Some(&holding.node),
            _ => None,
        }
    }
}

impl<'a> Pair<'a> {
    fn ends(&self) -> [End<'a>; 2] {
        [self.source, self.destination]
    }

    /// Builds the `Flow` message for this pair. The caller fills in its counts and times.
    fn flow(&self, verdict: FlowVerdict, by_workload: bool) -> Flow {
        let [source, destination] = self.ends().map(|end| Some(named(end, by_workload)));
        let seen_as = self.seen_as.filter(|_| !by_workload);
        Flow {
            source,
            destination,
            protocol: self.protocol.to_owned(),
            port: self.port,
            verdict: verdict.into(),
            seen_as: seen_as
                .map(|end| end.address.to_string())
                .unwrap_or_default(),
            ..Flow::default()
        }
    }
}

fn named(end: End<'_>, by_workload: bool) -> FlowEnd {
    let bare = |kind: FlowEndKind, node: &str| FlowEnd {
        address: end.address.to_string(),
        kind: kind.into(),
        node: node.into(),
        ..FlowEnd::default()
    };
    let holding = match end.holder {
        Holder::Known(holding) => holding,
        Holder::Outside => return bare(FlowEndKind::Outside, ""),
        Holder::Gateway(node) => return bare(FlowEndKind::Node, node),
        Holder::Mixed => return bare(FlowEndKind::Pod, ""),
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
