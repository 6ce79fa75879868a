//! Lists the flows of a period: it asks the nodes, and names the addresses in their answers from the history.

use super::{AdminService, RECORDS_MAX, holders, holdings, of_addresses};
use crate::grpc::decode::{self, Decoded, invalid, optional_name};
use crate::grpc::principal::Caller;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, merge, octets};
use berth_domain::id::NodeName;
use berth_domain::outcome::Refusal;
use berth_proto::v1;
use berthd_leader::wall_clock::{date, now_wall_ms};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_watch::flows::holders::Holders;
use berthd_watch::flows::{CLOCKS_DIFFER_MS, NodeFlows, gaps, summary};
use futures::future::join_all;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

const USUAL_PERIOD_MS: u64 = 3_600_000;
/// All nodes together answer with no more sums, unless that leaves each too few.
const ALL_RECORDS_MAX: usize = 400_000;
const RECORDS_MIN: usize = 100;
/// Every node gets the wanted addresses. With more ranges, the leader alone filters.
const SPANS_MAX: usize = 1_000;
/// Each of these costs a question to the history.
const CHECKED_GAPS_MAX: usize = 50;
/// The size of an answer's flows, with room below the 4 MiB that gRPC clients accept.
const ANSWER_BYTES_MAX: usize = 3 << 20;

pub(super) async fn list(
    service: &AdminService,
    caller: &Caller,
    request: v1::ListFlowsRequest,
) -> Result<v1::ListFlowsResponse, Failure> {
    let request = with_period(request)?;
    let only = optional_name("node", request.node.trim(), NodeName::said)?;
    let nodes = service
        .look(false, move |ledger| nodes(ledger, only))
        .await??;
    let wanted = wanted(service, caller, &request).await?;
    let mut answer = v1::ListFlowsResponse {
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms,
        ..Default::default()
    };
    if wanted
        .as_ref()
        .is_some_and(|wanted| wanted.addresses().next().is_none())
    {
        return Ok(answer);
    }
    let query = query(&request, wanted.as_ref(), nodes.len())?;
    let (answers, holders) = ask(service, caller, &nodes, &query).await?;
    let gaps = Vec::from_iter(answers.iter().flat_map(|one| one.gaps.iter().cloned()));
    let mut gaps = with_pods(service, caller, gaps).await?;
    if request.node.trim().is_empty() {
        let pods = holders.all().chain(wanted.iter().flat_map(Holders::all));
        // Another network's pods have no known sandbox, and their nodes may never have been Berth's.
        let pods = pods.filter(|one| one.kind != "pod" || !one.container_id.is_empty());
        gaps.extend(removed_nodes(pods, &nodes, &request));
    }
    blocking(move || {
        answer.flows = summary::flows(&answers, &holders, wanted.as_ref(), &request);
        gaps.extend(cut(&mut answer.flows));
        answer.gaps = gaps::explained(gaps);
        Ok(answer)
    })
    .await
}

fn with_period(request: v1::ListFlowsRequest) -> Decoded<v1::ListFlowsRequest> {
    let now_ms = now_wall_ms();
    let until_wall_ms = decode::moment("until_wall_ms", request.until_wall_ms)?
        .map_or(now_ms, |until| until.min(now_ms));
    let from_wall_ms = decode::moment("from_wall_ms", request.from_wall_ms)?;
    let from_wall_ms = from_wall_ms.unwrap_or(until_wall_ms.saturating_sub(USUAL_PERIOD_MS));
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

fn nodes(ledger: &Ledger, only: Option<NodeName>) -> Decoded<BTreeSet<String>> {
    let Some(name) = only else {
        return Ok(ledger.nodes().map(|node| node.name.to_string()).collect());
    };
    let node = ledger.node_named(&name).ok_or(Refusal::NotFound {
        what: "node",
        name: name.to_string(),
    })?;
    Ok([node.name.to_string()].into())
}

/// The pods that the request names. None = it names none.
async fn wanted(
    service: &AdminService,
    caller: &Caller,
    request: &v1::ListFlowsRequest,
) -> Result<Option<Holders>, Failure> {
    if [&request.namespace, &request.pod, &request.workload]
        .iter()
        .all(|name| name.trim().is_empty())
    {
        return Ok(None);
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
    Ok(Some(holders(service, caller, [listing]).await?.0))
}

fn query(
    request: &v1::ListFlowsRequest,
    wanted: Option<&Holders>,
    nodes: usize,
) -> Decoded<v1::FlowQuery> {
    let mut ends = match wanted {
        Some(wanted) => merge(
            wanted
                .addresses()
                .map(|first| AddressRange { first, last: first })
                .collect(),
        ),
        None if request.address.trim().is_empty() => Vec::new(),
        None => decode::ranges("address", std::slice::from_ref(&request.address))?,
    };
    if wanted.is_some() && ends.len() > SPANS_MAX {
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
        ..Default::default()
    };
    Ok(v1::FlowQuery {
        selectors: vec![selector],
        limit: (ALL_RECORDS_MAX / nodes.max(1)).clamp(RECORDS_MIN, RECORDS_MAX) as u32,
        ..Default::default()
    })
}

/// Agents know no other node's pods. So a node whose sums span a hand-over is asked once more, with the moments at which to split them.
async fn ask(
    service: &AdminService,
    caller: &Caller,
    nodes: &BTreeSet<String>,
    query: &v1::FlowQuery,
) -> Result<(Vec<NodeFlows>, Holders), Failure> {
    let agents = &service.flow_agents;
    let answers = join_all(nodes.iter().map(|node| agents.ask(node, query))).await;
    let (known, _) = holders(service, caller, of_addresses(&ends(&answers), false)).await?;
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
    let (known, _) = holders(service, caller, of_addresses(&ends(&answers), false)).await?;
    Ok((answers, known))
}

/// Each address in the answers, with the time of its calls.
fn ends(answers: &[NodeFlows]) -> Vec<v1::AddressPeriod> {
    let mut periods = BTreeMap::new();
    for record in answers.iter().flat_map(|answer| &answer.records) {
        for address in [record.source, record.destination] {
            let (first_ms, last_ms) = periods.entry(address).or_insert((u64::MAX, 0));
            *first_ms = record.first_wall_ms.min(*first_ms);
            *last_ms = record.last_wall_ms.max(*last_ms);
        }
    }
    // A node with a wild clock must not make the history refuse the question.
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

/// Leaves out the unrecorded times in which a node had no pod, such as all time before it joined.
async fn with_pods(
    service: &AdminService,
    caller: &Caller,
    gaps: Vec<v1::FlowGap>,
) -> Result<Vec<v1::FlowGap>, Failure> {
    let mut kept = Vec::new();
    for (place, gap) in gaps.into_iter().enumerate() {
        if gap.cause == gaps::NOT_RECORDED && place < CHECKED_GAPS_MAX {
            let listing = v1::ListHoldingsRequest {
                from_wall_ms: gap.from_wall_ms,
                until_wall_ms: gap.until_wall_ms,
                node: gap.nodes.concat(),
                page_size: 1,
                ..Default::default()
            };
            let page = holdings::list(service, caller, listing).await?;
            let is_whole = page.gaps.iter().all(|lost| lost.cause == "creation");
            if is_whole && page.holdings.is_empty() && page.next_page_token.is_empty() {
                continue;
            }
        }
        kept.push(gap);
    }
    Ok(kept)
}

/// The records of a node that has left the cluster have gone with it.
fn removed_nodes<'a>(
    holdings: impl Iterator<Item = &'a v1::Holding>,
    present: &BTreeSet<String>,
    request: &v1::ListFlowsRequest,
) -> Option<v1::FlowGap> {
    let removed = BTreeSet::from_iter(
        holdings
            .map(|one| &one.node)
            .filter(|node| !present.contains(*node)),
    );
    (!removed.is_empty()).then(|| v1::FlowGap {
        nodes: removed.into_iter().cloned().collect(),
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms,
        cause: gaps::REMOVED.into(),
        ..Default::default()
    })
}

/// Keeps the latest flows that fit one answer.
fn cut(flows: &mut Vec<v1::Flow>) -> Option<v1::FlowGap> {
    let mut bytes = 0;
    let count = flows.iter().position(|flow| {
        bytes += flow.encoded_len();
        bytes > ANSWER_BYTES_MAX
    })?;
    let lost = flows.split_off(count);
    Some(v1::FlowGap {
        from_wall_ms: lost.iter().map(|flow| flow.first_wall_ms).min()?,
        until_wall_ms: lost.first()?.last_wall_ms,
        cause: gaps::CUT.into(),
        missed: lost
            .iter()
            .map(|flow| flow.calls)
            .fold(0, u64::saturating_add),
        ..Default::default()
    })
}
