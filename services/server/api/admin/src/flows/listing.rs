//! Lists the flows (recorded connections) of a period. It queries the nodes' agents, and then looks
//! up in the history which pods had the addresses in their replies.

use super::{AdminService, RECORDS_MAX, holders, holdings, of_addresses, other_network};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, merge, octets};
use berth_domain::id::NodeName;
use berth_domain::outcome::Refusal;
use berth_proto::v1;
use berth_proto::v1::{FlowGapCause, HistoryGapCause, HoldingKind};
use berthd_api::grpc::decode::{self, Decoded, invalid, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_leader::wall_clock::{date, now_wall_ms};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_replica::history::holdings::Period;
use berthd_watch::flows::holders::Holders;
use berthd_watch::flows::summary::Wanted;
use berthd_watch::flows::{CLOCKS_DIFFER_MS, NodeFlows, gaps, summary};
use futures::future::join_all;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The length of the period if a request gives no start time: one hour.
const USUAL_PERIOD_MS: u64 = 3_600_000;
/// The total number of aggregated flow records that one query requests, divided evenly among the
/// nodes. Each node may still return at least `RECORDS_MIN`.
const ALL_RECORDS_MAX: usize = 400_000;
/// Each node may return at least this many flow records for a query, however many nodes there are.
const RECORDS_MIN: usize = 100;
/// The maximum number of address ranges in the filter that is sent to every node. With more ranges,
/// the nodes get no address filter, and the leader filters their replies.
const SPANS_MAX: usize = 1_000;
/// A node may report gaps in its recording of flows. A gap only matters if the node had pods at the
/// time. Checking that costs a history query, so at most this many gaps are checked.
const CHECKED_GAPS_MAX: usize = 50;
/// The maximum encoded size of the flows in one reply. It leaves room below the 4 MiB that gRPC
/// clients accept.
const ANSWER_BYTES_MAX: usize = 3 << 20;

/// The nodes that existed during the requested period.
struct Nodes {
    /// The nodes that still exist and can be queried, each with its addresses.
    present: BTreeMap<String, Vec<IpAddr>>,
    /// One entry for each node that has been removed since. Its flow records are lost, so the
    /// result has a gap.
    removed: Vec<v1::FlowGap>,
}

pub(super) async fn list(
    service: &AdminService,
    caller: &Caller,
    request: v1::ListFlowsRequest,
) -> Result<v1::ListFlowsResponse, Failure> {
    let request = with_period(request)?;
    let nodes = nodes(service, &request).await?;
    let wanted = wanted(service, caller, &request).await?;
    let mut answer = v1::ListFlowsResponse {
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms,
        ..Default::default()
    };
    if matches!(&wanted, Wanted::Pods(pods) if pods.addresses().next().is_none()) {
        return Ok(answer);
    }
    let query = query(&request, &wanted, &nodes)?;
    let names = BTreeSet::from_iter(nodes.present.into_keys());
    let (mut answers, mut known) = query_nodes(service, caller, &names, &query).await?;
    if let Some((nodes, query)) = across_nat(&answers, &known, &query) {
        for more in query_nodes(service, caller, &(&nodes & &names), &query)
            .await?
            .0
        {
            if let Some(first) = answers
                .iter_mut()
                .find(|answer_of_node| answer_of_node.node == more.node)
            {
                first.merge(more);
            }
        }
        known = holders_in(service, caller, &answers).await?;
    }
    let gaps = Vec::from_iter(
        answers
            .iter()
            .flat_map(|node_flows| node_flows.gaps.iter().cloned()),
    );
    let mut gaps = drop_gaps_without_pods(service, caller, gaps).await?;
    gaps.extend(nodes.removed);
    let recording = answers
        .iter()
        .filter(|node_flows| node_flows.oldest_wall_ms > 0);
    answer.retention = Vec::from_iter(recording.map(|node_flows| v1::FlowRetention {
        node: node_flows.node.clone(),
        oldest_wall_ms: node_flows.oldest_wall_ms,
    }));
    blocking(move || {
        let (flows, coarse) = summary::flows(&answers, &known, &wanted, &request);
        answer.flows = flows;
        gaps.extend(coarse);
        gaps.extend(truncate_flows(&mut answer.flows));
        answer.gaps = gaps::with_messages(gaps);
        Ok(answer)
    })
    .await
}

fn with_period(request: v1::ListFlowsRequest) -> Decoded<v1::ListFlowsRequest> {
    let now_ms = now_wall_ms();
    let until_wall_ms = decode::optional_time("until_wall_ms", request.until_wall_ms)?
        .map_or(now_ms, |until| until.min(now_ms));
    let from_wall_ms = decode::optional_time("from_wall_ms", request.from_wall_ms)?
        .unwrap_or(until_wall_ms.saturating_sub(USUAL_PERIOD_MS));
    if from_wall_ms > until_wall_ms {
        let why = format!(
            "is after the period's end, {}; choose an earlier time",
            date(until_wall_ms)
        );
        return Err(invalid("from_wall_ms", why));
    }
    Ok(v1::ListFlowsRequest {
        from_wall_ms,
        until_wall_ms,
        ..request
    })
}

async fn nodes(service: &AdminService, request: &v1::ListFlowsRequest) -> Result<Nodes, Failure> {
    let only = optional_name("node", request.node.trim(), NodeName::parse_lenient)?;
    let named = only.clone();
    let read = move |ledger: &Ledger| {
        let rows = match &named {
            Some(name) => Vec::from_iter(ledger.node_named(name)),
            None => ledger.nodes().collect(),
        };
        let present = rows.into_iter().map(|row| {
            let addresses = row.endpoint.iter().flat_map(|endpoint| &endpoint.addresses);
            (row.name.to_string(), Vec::from_iter(addresses.copied()))
        });
        (BTreeMap::from_iter(present), ledger.revision())
    };
    let (present, revision) = service.read_ledger(false, read).await?;
    let period = Period {
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms,
    };
    let mut former = service
        .backend
        .reads
        .history()
        .former_nodes(period, revision)
        .await?;
    // Skip a removed node if a new node has the same name. The new node's agent already reports the
    // times for which it has no records.
    former.retain(|name, _| {
        !present.contains_key(name.as_str())
            && only
                .as_ref()
                .is_none_or(|only| only.to_lowercase() == name.to_lowercase())
    });
    if let Some(name) = only.filter(|_| present.is_empty() && former.is_empty()) {
        let name = name.to_string();
        return Err(Refusal::NotFound { what: "node", name }.into());
    }
    let removed = Vec::from_iter(former.into_iter().map(|(name, wall_ms)| v1::FlowGap {
        nodes: vec![name.to_string()],
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms.min(wall_ms),
        cause: FlowGapCause::Removed.into(),
        ..Default::default()
    }));
    Ok(Nodes { present, removed })
}

async fn wanted(
    service: &AdminService,
    caller: &Caller,
    request: &v1::ListFlowsRequest,
) -> Result<Wanted, Failure> {
    if [&request.namespace, &request.pod, &request.workload]
        .iter()
        .all(|name| name.trim().is_empty())
    {
        if request.address.trim().is_empty() {
            return Ok(Wanted::All);
        }
        let ranges = decode::ranges("address", std::slice::from_ref(&request.address))?;
        return Ok(Wanted::Addresses(ranges));
    }
    let listing = v1::ListHoldingsRequest {
        from_wall_ms: request.from_wall_ms.saturating_sub(CLOCKS_DIFFER_MS),
        until_wall_ms: request.until_wall_ms + CLOCKS_DIFFER_MS,
        address: request.address.clone(),
        namespace: request.namespace.clone(),
        pod: request.pod.clone(),
        workload: request.workload.clone(),
        ..Default::default()
    };
    Ok(Wanted::Pods(holders(service, caller, [listing]).await?.0))
}

fn query(request: &v1::ListFlowsRequest, wanted: &Wanted, nodes: &Nodes) -> Decoded<v1::FlowQuery> {
    let single = |first| AddressRange { first, last: first };
    let mut ends = match wanted {
        Wanted::All => Vec::new(),
        Wanted::Addresses(ranges) => ranges.clone(),
        Wanted::Pods(pods) => pods.addresses().map(single).collect(),
    };
    // When listing denied connections, also match the nodes' addresses. If a masqueraded pod's
    // connection is denied, the destination records the node's address as the source.
    if request.denied && !ends.is_empty() {
        ends.extend(nodes.present.values().flatten().copied().map(single));
    }
    let mut ends = merge(ends);
    if ends.len() > SPANS_MAX {
        ends.clear();
    }
    let span = |range: AddressRange| v1::AddressSpan {
        first: octets(range.first).into(),
        last: octets(range.last).into(),
    };
    let port = decode::number("port", request.port, 0..=u16::MAX.into())?;
    let selector = v1::FlowSelector {
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms,
        ends: ends.into_iter().map(span).collect(),
        ports: Vec::from_iter((port != 0).then_some(port)),
        denied: request.denied,
        ..Default::default()
    };
    Ok(v1::FlowQuery {
        selectors: vec![selector],
        limit: (ALL_RECORDS_MAX / nodes.present.len().max(1)).clamp(RECORDS_MIN, RECORDS_MAX)
            as u32,
        ..Default::default()
    })
}

/// Builds a follow-up query for masqueraded connections between pods on different nodes.
///
/// The source node records the pod's address, while the destination node records the source node's
/// address. So the first query's filter may have matched the record on only one of the two nodes.
/// Returns the nodes involved, and a query that matches both records.
fn across_nat(
    answers: &[NodeFlows],
    known: &Holders,
    query: &v1::FlowQuery,
) -> Option<(BTreeSet<String>, v1::FlowQuery)> {
    let first = query
        .selectors
        .first()
        .filter(|selector| selector.denied || !selector.ends.is_empty())?;
    let mut nodes = BTreeSet::new();
    let mut sources = BTreeSet::new();
    let mut destinations = BTreeSet::new();
    for answer in answers {
        for record in &answer.records {
            let node_of = |address, kind| {
                Some(
                    &known
                        .during(address, record)
                        .find(|holding| holding.kind() == kind)?
                        .node,
                )
            };
            let relay = match record.seen_as {
                Some(_) => Some(&answer.node),
                None => node_of(record.source, HoldingKind::Node).filter(|_| first.denied),
            };
            if let Some((relay, node)) = relay.zip(node_of(record.destination, HoldingKind::Pod))
                && relay != node
            {
                nodes.extend([relay.clone(), node.clone()]);
                sources.insert(record.seen_as.unwrap_or(record.source));
                destinations.insert(record.destination);
            }
        }
    }
    let selectors = vec![v1::FlowSelector {
        ends: Vec::new(),
        denied: false,
        seen_as: sources
            .into_iter()
            .map(|address| octets(address).into())
            .collect(),
        destinations: destinations
            .into_iter()
            .map(|address| octets(address).into())
            .collect(),
        ..first.clone()
    }];
    (!nodes.is_empty()).then(|| {
        (
            nodes,
            v1::FlowQuery {
                selectors,
                ..query.clone()
            },
        )
    })
}

/// Sends the flow query to the nodes, and looks up which pods had the addresses in their replies.
///
/// An agent merges similar connections into one record, and does not know the pods of other nodes.
/// So a record may cover a time when an address passed from one pod to another. That agent is then
/// queried again, with the times at which to split its records.
async fn query_nodes(
    service: &AdminService,
    caller: &Caller,
    nodes: &BTreeSet<String>,
    query: &v1::FlowQuery,
) -> Result<(Vec<NodeFlows>, Holders), Failure> {
    let agents = &service.flow_agents;
    let answers = join_all(nodes.iter().map(|node| agents.ask(node, query))).await;
    let known = holders_in(service, caller, &answers).await?;
    let changes = Vec::from_iter(answers.iter().map(|answer| known.changes(&answer.records)));
    if changes.iter().all(Vec::is_empty) {
        return Ok((answers, known));
    }
    let split = answers
        .into_iter()
        .zip(changes)
        .map(|(answer, changes)| async move {
            if changes.is_empty() {
                return answer;
            }
            agents
                .ask(
                    &answer.node,
                    &v1::FlowQuery {
                        changes,
                        ..query.clone()
                    },
                )
                .await
        });
    let answers = join_all(split).await;
    let known = holders_in(service, caller, &answers).await?;
    Ok((answers, known))
}

async fn holders_in(
    service: &AdminService,
    caller: &Caller,
    answers: &[NodeFlows],
) -> Result<Holders, Failure> {
    let listings = of_addresses(&ends(answers), false);
    Ok(holders(service, caller, listings).await?.0)
}

/// Returns each address that occurs in the nodes' replies, with the period that its connections
/// span.
fn ends(answers: &[NodeFlows]) -> Vec<v1::AddressPeriod> {
    let mut periods = BTreeMap::new();
    for record in answers.iter().flat_map(|answer| &answer.records) {
        for address in [record.source, record.destination]
            .into_iter()
            .chain(record.seen_as)
        {
            let (first_ms, last_ms) = periods.entry(address).or_insert((u64::MAX, 0));
            *first_ms = record.first_wall_ms.min(*first_ms);
            *last_ms = record.last_wall_ms.max(*last_ms);
        }
    }
    // Limit the times to the present, so that a node with a badly wrong clock cannot make the
    // history reject the query.
    let now_ms = now_wall_ms();
    let periods = periods
        .into_iter()
        .map(|(address, (first_ms, last_ms))| v1::AddressPeriod {
            address: address.to_string(),
            from_wall_ms: first_ms.min(now_ms).saturating_sub(CLOCKS_DIFFER_MS),
            until_wall_ms: last_ms.min(now_ms) + CLOCKS_DIFFER_MS,
        });
    periods.collect()
}

/// Filters the periods for which nodes have no flow records. Drops each period in which the node
/// had no pods anyway, such as the time before it joined the cluster.
async fn drop_gaps_without_pods(
    service: &AdminService,
    caller: &Caller,
    gaps: Vec<v1::FlowGap>,
) -> Result<Vec<v1::FlowGap>, Failure> {
    let mut kept = Vec::new();
    for (place, gap) in gaps.into_iter().enumerate() {
        if [FlowGapCause::NotRecorded, FlowGapCause::OpenUnknown].contains(&gap.cause())
            && place < CHECKED_GAPS_MAX
        {
            let listing = v1::ListHoldingsRequest {
                from_wall_ms: gap.from_wall_ms,
                until_wall_ms: gap.until_wall_ms,
                node: gap.nodes.concat(),
                page_size: 1,
                ..Default::default()
            };
            let page = holdings::list(service, caller, listing.clone()).await?;
            let is_whole = page
                .gaps
                .iter()
                .all(|lost| lost.cause() == HistoryGapCause::Creation);
            if is_whole
                && page.holdings.is_empty()
                && page.next_page_token.is_empty()
                && other_network::list(service, &listing).await?.is_empty()
            {
                continue;
            }
        }
        kept.push(gap);
    }
    Ok(kept)
}

/// Truncates `flows` to the most recent ones that fit into one reply. Returns a gap that describes
/// the dropped flows, if there are any.
fn truncate_flows(flows: &mut Vec<v1::Flow>) -> Option<v1::FlowGap> {
    let mut bytes = 0;
    let count = flows.iter().position(|flow| {
        bytes += flow.encoded_len();
        bytes > ANSWER_BYTES_MAX
    })?;
    let lost = flows.split_off(count);
    Some(v1::FlowGap {
        from_wall_ms: lost.iter().map(|flow| flow.first_wall_ms).min()?,
        until_wall_ms: lost.first()?.last_wall_ms,
        cause: FlowGapCause::Cut.into(),
        missed: lost
            .iter()
            .map(|flow| flow.calls)
            .fold(0, u64::saturating_add),
        ..Default::default()
    })
}
