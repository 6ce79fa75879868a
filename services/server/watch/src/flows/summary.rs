//! Names the nodes' records, and counts each call once although the nodes of both its ends have recorded it. Pure.

use super::holders::Holders;
use super::{NodeFlows, Record};
use berth_proto::v1::{Flow, FlowEnd, FlowStage, Holding, ListFlowsRequest};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;

/// One caller and one port of one destination.
#[derive(PartialEq, Eq, Hash)]
struct Pair<'a> {
    ends: [(IpAddr, Option<&'a Holding>); 2],
    seen_as: Option<IpAddr>,
    protocol: &'a str,
    port: u32,
}

/// What all nodes have recorded of one pair.
#[derive(Default)]
struct Counts<'a> {
    /// The calls that have passed the destination's rules.
    delivered: Tally,
    /// The calls on their way, by the node that saw them.
    sent: HashMap<&'a str, Tally>,
    denied: Tally,
    audited: Tally,
    /// The destination's node has denied some, which their own node had sent.
    is_denied_on_arrival: bool,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    calls: u64,
    first_wall_ms: u64,
    last_wall_ms: u64,
}

/// The latest first. `wanted`: one end of each flow is among these; none = any.
pub fn flows(
    answers: &[NodeFlows],
    holders: &Holders,
    wanted: Option<&Holders>,
    request: &ListFlowsRequest,
) -> Vec<Flow> {
    let mut pairs: HashMap<Pair<'_>, Counts<'_>> = HashMap::new();
    for answer in answers {
        for record in &answer.records {
            let ends = [record.source, record.destination]
                .map(|address| (address, holders.at(address, record.last_wall_ms)));
            if wanted.is_some_and(|wanted| {
                !ends
                    .iter()
                    .any(|(address, holding)| is_among(wanted.of(*address), *holding))
            }) {
                continue;
            }
            let is_at_destination = ends[1].1.is_some_and(|holding| holding.node == answer.node);
            let pair = Pair {
                ends,
                seen_as: record.seen_as,
                protocol: &record.protocol,
                port: record.port,
            };
            pairs
                .entry(pair)
                .or_default()
                .add(record, &answer.node, is_at_destination);
        }
    }
    let mut sums: HashMap<Flow, Tally> = HashMap::new();
    for (pair, counts) in pairs {
        for (verdict, tally) in [
            ("allowed", counts.allowed()),
            ("denied", counts.denied),
            ("audited", counts.audited),
        ] {
            if tally.calls > 0 && !(request.denied && verdict == "allowed") {
                sums.entry(pair.flow(verdict, request.by_workload))
                    .or_default()
                    .add(tally);
            }
        }
    }
    let mut flows = Vec::from_iter(sums.into_iter().map(|(flow, tally)| Flow {
        calls: tally.calls,
        first_wall_ms: tally.first_wall_ms,
        last_wall_ms: tally.last_wall_ms,
        ..flow
    }));
    flows.sort_by_key(|flow| (Reverse(flow.last_wall_ms), flow.port));
    flows
}

/// A holding may have ended between two listings, so only its beginning is compared.
fn is_among(holdings: &[Holding], holding: Option<&Holding>) -> bool {
    holding.is_some_and(|one| {
        holdings
            .iter()
            .any(|other| other.from_wall_ms == one.from_wall_ms)
    })
}

impl Pair<'_> {
    /// The pair's flow, without its count and times.
    fn flow(&self, verdict: &str, by_workload: bool) -> Flow {
        let [source, destination] = self
            .ends
            .map(|(address, holding)| Some(end(address, holding, by_workload)));
        let seen_as = self.seen_as.filter(|_| !by_workload);
        Flow {
            source,
            destination,
            protocol: self.protocol.to_owned(),
            port: self.port,
            verdict: verdict.to_owned(),
            seen_as: seen_as
                .map(|address| address.to_string())
                .unwrap_or_default(),
            ..Flow::default()
        }
    }
}

fn end(address: IpAddr, holding: Option<&Holding>, by_workload: bool) -> FlowEnd {
    let Some(holding) = holding else {
        return FlowEnd {
            address: address.to_string(),
            kind: "outside".into(),
            ..FlowEnd::default()
        };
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

impl<'a> Counts<'a> {
    fn add(&mut self, record: &Record, node: &'a str, is_at_destination: bool) {
        self.is_denied_on_arrival |= is_at_destination && record.stage == FlowStage::Denied;
        let tally = match record.stage {
            FlowStage::Passed if is_at_destination => &mut self.delivered,
            FlowStage::Passed | FlowStage::Sent => self.sent.entry(node).or_default(),
            FlowStage::Denied => &mut self.denied,
            FlowStage::Audited => &mut self.audited,
        };
        tally.add(Tally {
            calls: record.calls,
            first_wall_ms: record.first_wall_ms,
            last_wall_ms: record.last_wall_ms,
        });
    }

    /// Each node sees a call once, so the largest count is the most complete one.
    fn allowed(&self) -> Tally {
        let sent = self.sent.values().filter(|_| !self.is_denied_on_arrival);
        let most = sent.fold(self.delivered, |most, one| {
            if one.calls > most.calls { *one } else { most }
        });
        Tally {
            calls: most.calls.saturating_sub(self.audited.calls),
            ..most
        }
    }
}

impl Tally {
    fn add(&mut self, other: Self) {
        if self.calls == 0 || other.first_wall_ms < self.first_wall_ms {
            self.first_wall_ms = other.first_wall_ms;
        }
        self.last_wall_ms = self.last_wall_ms.max(other.last_wall_ms);
        self.calls = self.calls.saturating_add(other.calls);
    }
}
