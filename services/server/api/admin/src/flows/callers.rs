//! Finds the pods that may have made a connection, when its source address is shared by many pods.
//! Such an address belongs to a node that masquerades its pods, or to an egress claim.
//! `berthctl enrich`, `berthctl whohas` and the console all use this.

use super::port_blocks::PortBlocks;
use super::{AdminService, RECORDS_MAX, holders, of_addresses};
use berth_domain::Ledger;
use berth_domain::address::NetworkKind;
use berth_domain::id::{NodeName, VSwitchId};
use berth_domain::row::VSwitch;
use berth_proto::v1;
use berth_proto::v1::{FlowGapCause, HoldingKind};
use berthd_allocator::sessions::Expected;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use berthd_api::grpc::principal::Caller;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use berthd_watch::flows::callers::{BlockSuspects, NodeView, Sighting, narrow_by_block};
use berthd_watch::flows::{NodeFlows, RECORD_REACH_MS, gaps};
use futures::stream::{self, StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of sightings (an address seen at some time) in one request. It is documented
/// in flows.proto.
const SIGHTINGS_MAX: usize = 1_000;
/// The maximum number of peer addresses, and of ports, in one sighting.
const PEERS_MAX: usize = 8;
/// The largest time margin that a request may allow around each sighting: 31 days.
const MARGIN_MS_MAX: u64 = 31 * 24 * 3_600_000;
/// `berthctl whohas` searches this far before and after the time at which an address was seen. It
/// equals the default margin of `berthctl enrich`.
const USUAL_MARGIN_MS: u64 = 2_000;
/// The maximum number of nodes that are queried at the same time for one request.
const CONCURRENT_NODES: usize = 16;

/// The data collected about one node.
///
/// The flow query sent to the node has one selector for each sighting (an address seen at some
/// time). `selectors` maps a sighting's index in the request to its selector's index in that query.
struct NodeResult {
    view: NodeView,
    selectors: HashMap<usize, usize>,
}

/// Finds the pods that were using a node's or an egress claim's address as their source address at
/// the requested time. Returns `None` if there are none.
pub(crate) async fn at(
    service: &AdminService,
    caller: &Caller,
    request: &v1::WhoHasRequest,
) -> Result<Option<v1::Callers>, Failure> {
    let request = v1::ListCallersRequest {
        sightings: vec![v1::Sighting {
            address: request.address.clone(),
            from_wall_ms: request.at_wall_ms,
            until_wall_ms: request.at_wall_ms,
            ..Default::default()
        }],
        margin_ms: USUAL_MARGIN_MS,
        limit: 0,
        stale: request.stale,
    };
    let callers = list(service, caller, request).await?.callers.pop();
    Ok(callers.filter(|callers| callers.count > 0))
}

pub(super) async fn list(
    service: &AdminService,
    caller: &Caller,
    request: v1::ListCallersRequest,
) -> Result<v1::ListCallersResponse, Failure> {
    let mut sightings = sightings(&request)?;
    let periods = Vec::from_iter(sightings.iter().map(|sighting| {
        let [from_wall_ms, until_wall_ms] = sighting.period_with_margin();
        v1::AddressPeriod {
            address: sighting.address.to_string(),
            from_wall_ms,
            until_wall_ms,
        }
    }));
    let (owners, lost) = holders(service, caller, of_addresses(&periods, request.stale)).await?;
    let blocks = PortBlocks::read(service, &owners, &sightings).await?;
    for sighting in &mut sightings {
        let has_block = blocks.near(sighting).next().is_some();
        sighting.is_egress = has_block;
    }
    let nodes_of = |sighting: &Sighting| {
        let all = owners.of(sighting.address).iter();
        Vec::from_iter(
            all.filter(|holding| holding.kind() == HoldingKind::Node && sighting.is_near(holding)),
        )
    };
    let mut by_node: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (place, sighting) in sightings.iter().enumerate() {
        let of_blocks = blocks.near(sighting).map(|block| &block.holding);
        let holdings = nodes_of(sighting).into_iter().chain(of_blocks);
        for node in BTreeSet::from_iter(holdings.map(|holding| &holding.node)) {
            by_node.entry(node.clone()).or_default().push(place);
        }
    }
    let all = &sightings;
    let asking = stream::iter(by_node).map(|(node, places)| async move {
        let asked = query_node(service, caller, &node, all, places, request.stale).await?;
        Ok::<_, Failure>((node, asked))
    });
    let asked: HashMap<String, NodeResult> = asking
        .buffer_unordered(CONCURRENT_NODES)
        .try_collect()
        .await?;
    let limit = if request.limit == 0 {
        usize::MAX
    } else {
        request.limit as usize
    };
    let mut callers = Vec::new();
    let mut gaps = HashSet::new();
    for (place, sighting) in sightings.iter().enumerate() {
        let mut suspects = Vec::new();
        for holding in nodes_of(sighting) {
            let NodeResult { view, selectors } = &asked[&holding.node];
            let (found, doubts) = view.suspects(sighting, holding, selectors.get(&place).copied());
            suspects.extend(found);
            gaps.extend(doubts);
        }
        let of_blocks = blocks.near(sighting).map(|block| {
            let NodeResult { view, selectors } = &asked[&block.holding.node];
            let (suspects, gaps) =
                view.suspects(sighting, &block.holding, selectors.get(&place).copied());
            BlockSuspects {
                has_port: block.has(sighting.source_port),
                suspects,
                gaps,
            }
        });
        for block in narrow_by_block(of_blocks.collect()) {
            suspects.extend(block.suspects);
            gaps.extend(block.gaps);
        }
        callers.push(sighting.callers(suspects, &lost, limit));
    }
    Ok(v1::ListCallersResponse {
        callers,
        gaps: gaps::with_messages(gaps),
    })
}

fn sightings(request: &v1::ListCallersRequest) -> Decoded<Vec<Sighting>> {
    decode::number("sightings", request.sightings.len(), 1..=SIGHTINGS_MAX)?;
    let margin_ms = decode::number("margin_ms", request.margin_ms, 0..=MARGIN_MS_MAX)?;
    let now_ms = now_wall_ms();
    let sighting = |message: &v1::Sighting| {
        decode::number("peers", message.peers.len(), 0..=PEERS_MAX)?;
        decode::number("ports", message.ports.len(), 0..=PEERS_MAX)?;
        let from_wall_ms =
            decode::optional_time("from_wall_ms", message.from_wall_ms)?.unwrap_or(now_ms);
        let until_wall_ms =
            decode::optional_time("until_wall_ms", message.until_wall_ms)?.unwrap_or(now_ms);
        if until_wall_ms < from_wall_ms {
            return Err(invalid(
                "until_wall_ms",
                "is before the period's start; swap the two times",
            ));
        }
        Ok(Sighting {
            address: decode::address("address", &message.address)?,
            from_wall_ms,
            until_wall_ms,
            margin_ms,
            peers: message
                .peers
                .iter()
                .map(|peer| decode::address("peers", peer))
                .collect::<Decoded<_>>()?,
            ports: message.ports.clone(),
            is_start: message.is_start,
            source_port: message.source_port,
            is_egress: false,
        })
    };
    request.sightings.iter().map(sighting).collect()
}

/// Collects what is needed to tell which of a node's pods made some connections. Reads from the
/// history which pods ran on the node, and asks its agent for the matching flows. `places` are the
/// indexes of the `sightings` that concern this node.
async fn query_node(
    service: &AdminService,
    caller: &Caller,
    node: &str,
    sightings: &[Sighting],
    mut places: Vec<usize>,
    stale: bool,
) -> Result<NodeResult, Failure> {
    let moments = || {
        places
            .iter()
            .flat_map(|place| sightings[*place].period_with_margin())
    };
    let from_wall_ms = moments().min().unwrap_or(0);
    let listing = v1::ListHoldingsRequest {
        from_wall_ms: from_wall_ms.saturating_sub(RECORD_REACH_MS),
        until_wall_ms: moments().max().unwrap_or(0) + RECORD_REACH_MS,
        node: node.to_owned(),
        with_nodes: true,
        stale,
        ..Default::default()
    };
    let mut view = NodeView {
        holders: holders(service, caller, [listing]).await?.0,
        unmasqueraded: unmasqueraded(service, node, from_wall_ms).await?,
        flows: NodeFlows::default(),
    };
    places.retain(|place| sightings[*place].can_use_flow_records());
    if !places.is_empty() {
        let query = v1::FlowQuery {
            selectors: places
                .iter()
                .map(|place| view.selector(&sightings[*place]))
                .collect(),
            limit: RECORDS_MAX as u32,
            ..Default::default()
        };
        view.flows = service.flow_agents.ask(node, &query).await;
        if let [gap] = &mut view.flows.gaps[..]
            && gap.cause() == FlowGapCause::NoAnswer
        {
            let node = name("node", node, NodeName::parse_lenient)?;
            if service
                .read_ledger(true, move |ledger| ledger.node_named(&node).is_none())
                .await?
            {
                gap.cause = FlowGapCause::Removed.into();
            }
        }
    }
    let selectors = places.into_iter().zip(0..).collect();
    Ok(NodeResult { view, selectors })
}

/// Returns the vSwitches whose pods this node does not masquerade now, and did not masquerade at
/// `wall_ms` either.
///
/// A vSwitch may leave masquerading to the node's CNI configuration, which the history does not
/// record. In that case, uses the node's latest report about its current pods.
async fn unmasqueraded(
    service: &AdminService,
    node: &str,
    wall_ms: u64,
) -> Result<HashSet<String>, Failure> {
    let node = name("node", node, NodeName::parse_lenient)?;
    let read = move |ledger: &Ledger| {
        let rows = BTreeMap::from_iter(ledger.vswitches().map(|row| (row.id, Arc::clone(row))));
        let id = ledger.node_named(&node).map(|row| row.id);
        let pods = id.into_iter().flat_map(|id| ledger.node_allocations(id));
        let addresses: HashMap<VSwitchId, IpAddr> = pods
            .filter_map(|row| Some((row.vswitch, *row.addresses.first()?)))
            .collect();
        let session = id
            .and_then(|id| ledger.open_session(id))
            .map(|row| row.epoch);
        (rows, addresses, session, ledger.revision())
    };
    let (rows, addresses, session, revision) = service.read_ledger(true, read).await?;
    let status = session.and_then(|epoch| service.backend.sessions.sessions.outside(epoch));
    let report = status.as_ref().map(|status| &status.report);
    let by_conflist = |row: &VSwitch| match report.zip(addresses.get(&row.id)) {
        Some((report, &address))
            if row.outside.masquerade.is_none() && report.has(&Expected::Forwarded(address)) =>
        {
            report.has(&Expected::Masqueraded(address, true))
        }
        _ => row.kind != NetworkKind::Vpc,
    };
    let history = service.backend.reads.history();
    let then = history
        .vswitches_at(wall_ms, rows.clone(), revision, 0..=u128::MAX)
        .await?;
    let is_masqueraded = |now: &VSwitch| {
        let then = then.get(&now.id).map_or(now, Arc::as_ref);
        [then, now]
            .iter()
            .any(|row| row.outside.masquerade.unwrap_or_else(|| by_conflist(now)))
    };
    Ok(rows
        .values()
        .filter(|row| !is_masqueraded(row))
        .map(|row| row.name.to_string())
        .collect())
}
