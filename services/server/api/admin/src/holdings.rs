//! Lists holdings from the history. A holding is a period during which a pod, claim or node had an
//! address.

use super::{AdminService, names};
use crate::event::{Names, facts};
use berth_domain::Ledger;
use berth_domain::address::parse;
use berth_domain::id::Revision;
use berth_proto::v1;
use berth_proto::v1::HistoryGapCause;
use berthd_api::grpc::decode::{self, Decoded, invalid};
use berthd_api::grpc::principal::Caller;
use berthd_leader::wall_clock::date;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_replica::history::holdings::*;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The number of holdings in a page if the request does not set a page size.
const PAGE_SIZE: usize = 1_000;
/// The largest page size that a request may set.
const PAGE_SIZE_MAX: usize = 10_000;
/// The time after which a page is returned even if it is not full. History queries run at a low
/// priority, so on a busy server a full page could make the call time out.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// The maximum length of a name pattern in a request.
const PATTERN_BYTES_MAX: usize = 512;
/// The end of the year 9999, which is the latest time that can be formatted. It represents a period
/// without an end.
const LAST_WALL_MS: u64 = 253_402_300_799_999;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListHoldingsRequest,
) -> Result<v1::ListHoldingsResponse, Failure> {
    read_page(service, &request).await
}

/// Returns the name of the claim that had the address at this time, or an empty string if no claim
/// had it.
pub(super) async fn claim_at(
    service: &AdminService,
    address: IpAddr,
    wall_ms: u64,
) -> Result<String, Failure> {
    let all = holdings_at(service, address.to_string(), wall_ms).await?;
    let likely = all
        .into_iter()
        .find(|holding| is_likely_at(holding, wall_ms));
    Ok(likely.unwrap_or_default().claim)
}

/// Adds to the reply any other pods and claims that may have had the address at the requested time.
/// This only happens if a server's clock was wrong around that time, so that the recorded times are
/// uncertain.
pub(super) async fn add_possible_holders(
    service: &AdminService,
    request: &v1::WhoHasRequest,
    answer: &mut v1::WhoHasResponse,
) -> Result<(), Failure> {
    let at_ms = request.at_wall_ms;
    if at_ms == 0 {
        return Ok(());
    }
    let history = service.backend.reads.history();
    let corrections = history.corrections(Revision(answer.revision)).await?;
    if corrections.during(Period::at(at_ms)).next().is_none() {
        return Ok(());
    }
    let mut gaps = history.uncertain_times(Period::at(at_ms)).await?;
    gaps.retain(|gap| matches!(gap.cause, GapCause::Clock { .. }));
    answer.clock_gaps = gaps.iter().map(gap).collect();
    let mut others = holdings_at(service, answer.address.clone(), at_ms).await?;
    others.retain(|holding| !is_likely_at(holding, at_ms));
    others.sort_by_key(|holding| holding.from_wall_ms);
    answer.possible_holders = others;
    Ok(())
}

fn is_likely_at(holding: &v1::Holding, wall_ms: u64) -> bool {
    holding.from_wall_ms <= wall_ms && !(1..=wall_ms).contains(&holding.until_wall_ms)
}

async fn holdings_at(
    service: &AdminService,
    address: String,
    wall_ms: u64,
) -> Result<Vec<v1::Holding>, Failure> {
    let mut request = v1::ListHoldingsRequest {
        address,
        from_wall_ms: wall_ms,
        until_wall_ms: wall_ms,
        stale: true,
        ..Default::default()
    };
    let mut all = Vec::new();
    loop {
        let page = read_page(service, &request).await?;
        all.extend(page.holdings);
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

async fn read_page(
    service: &AdminService,
    request: &v1::ListHoldingsRequest,
) -> Result<v1::ListHoldingsResponse, Failure> {
    let mut query = query(request)?;
    let cursor = cursor(&request.page_token)?;
    let reader = service.backend.reads.history();
    let revision = service.read_ledger(true, Ledger::revision).await?;
    query.corrections = reader.corrections(revision).await?;
    let query = Arc::new(query);
    let mut reported = Vec::new();
    if request.with_nodes {
        let is_asked = |address| query.addresses.period_of(address).is_some();
        reported = service.backend.reads.facts().find_node_addresses(is_asked);
    }
    let read = {
        let query = Arc::clone(&query);
        move |ledger: &Ledger| {
            let mut present = Present::from_ledger(ledger, &query, cursor)?;
            present.add_reported_addresses(ledger, &reported);
            Ok::<_, Failure>(present)
        }
    };
    let present = if query.is_small() {
        service.read_ledger(request.stale, read).await??
    } else {
        let _turn = service.scan_lock.lock().await;
        let ledger = service.read_ledger(request.stale, Ledger::clone).await?;
        blocking(move || read(&ledger)).await?
    };
    let page = reader.holdings(Arc::clone(&query), present).await?;
    let kept_since_wall_ms = reader.kept_since().await?.unwrap_or(0);
    let names = names(service, &page.holdings).await?;
    blocking(move || {
        let holdings = page.holdings.iter().map(|row| holding(row, &names));
        Ok(v1::ListHoldingsResponse {
            holdings: holdings
                .filter(|shown| {
                    query.node.matches(&shown.node) && query.vswitch.matches(&shown.vswitch)
                })
                .collect(),
            next_page_token: page.next.as_ref().map(Cursor::token).unwrap_or_default(),
            revision: page.revision.0,
            kept_since_wall_ms,
            gaps: page.gaps.iter().map(gap).collect(),
        })
    })
    .await
}

/// Returns the holding (the period in which a pod or claim had the address) that the event at
/// `revision` ended.
pub(super) async fn ended_by(
    service: &AdminService,
    revision: Revision,
    address: IpAddr,
) -> Result<Option<v1::Holding>, Failure> {
    let reader = service.backend.reads.history();
    let ended = reader.holding_ended_by(revision, address).await?;
    let names = names(service, ended.as_slice()).await?;
    Ok(ended.map(|row| holding(&row, &names)))
}

async fn names(service: &AdminService, holdings: &[Holding]) -> Result<Names, Failure> {
    let nodes = holdings
        .iter()
        .filter_map(|row| row.holder.node())
        .collect();
    let vswitches = holdings
        .iter()
        .filter_map(|row| row.holder.vswitch())
        .collect();
    names::look_up(service, nodes, vswitches).await
}

fn holding(holding: &Holding, names: &Names) -> v1::Holding {
    let mut shown = facts::of_holder(&holding.holder, names);
    shown.address = holding.range.to_string();
    shown.from_wall_ms = holding.from_wall_ms;
    shown.began_earlier = holding.is_start_unknown;
    let possible = holding.possible;
    if possible.from_wall_ms != holding.from_wall_ms {
        shown.earliest_from_wall_ms = possible.from_wall_ms.max(1);
    }
    if let Some(end) = &holding.end {
        if possible.until_wall_ms != end.wall_ms {
            shown.latest_until_wall_ms = possible.until_wall_ms.min(LAST_WALL_MS);
        }
        shown.until_wall_ms = end.wall_ms;
        shown.end_cause = end.cause.to_string();
        shown.end_reason = end.reason.to_string();
        shown.ended_by = end.principal.to_string();
        shown.end_revision = end.revision.0;
    }
    shown
}

pub(super) fn gap(gap: &Gap) -> v1::HistoryGap {
    let from = date(gap.from_wall_ms);
    // The gap has no end yet if the server's clock is still behind.
    let until = match gap.until_wall_ms {
        LAST_WALL_MS.. => "now".to_owned(),
        wall_ms => date(wall_ms),
    };
    let (cause, message) = match gap.cause {
        GapCause::Creation => (
            HistoryGapCause::Creation,
            format!(
                "the history begins with this cluster, at {until}; Berth knows no earlier holders"
            ),
        ),
        GapCause::Retention => (
            HistoryGapCause::Retention,
            format!(
                "the history is kept since {until}, so holdings that ended earlier are missing; look for them in an older backup"
            ),
        ),
        GapCause::Recovery => (
            HistoryGapCause::Recovery,
            format!(
                "the cluster was recovered, and events between {from} and {until} are lost; pods that came and went in that time \
                 are missing, and other changes of that time are dated after it"
            ),
        ),
        GapCause::Clock {
            first,
            last,
            error_ms,
        } => (
            HistoryGapCause::Clock,
            format!(
                "a server's clock jumped by {}, so the times of revisions {first} to {last} are estimates, and answers between {from} and \
                 {until} name every possible holder",
                humantime::format_duration(Duration::from_secs((error_ms + 500) / 1_000))
            ),
        ),
    };
    v1::HistoryGap {
        from_wall_ms: gap.from_wall_ms,
        until_wall_ms: gap.until_wall_ms.min(LAST_WALL_MS),
        cause: cause.into(),
        message,
    }
}

fn cursor(token: &str) -> Decoded<Option<Cursor>> {
    match Cursor::parse(token) {
        None if !token.is_empty() => Err(invalid(
            "page_token",
            "is not a valid page token; restart the listing without it",
        )),
        cursor => Ok(cursor),
    }
}

pub(super) fn query(request: &v1::ListHoldingsRequest) -> Decoded<Query> {
    let [cluster] = patterns("cluster", &request.cluster, "NAME")?;
    let [namespace] = patterns("namespace", &request.namespace, "NAME")?;
    let [node] = patterns("node", request.node.trim().trim_end_matches('.'), "NAME")?;
    let [vswitch] = patterns("vswitch", &request.vswitch, "NAME")?;
    let [pod_namespace, pod] = patterns("pod", &request.pod, "[NAMESPACE/]NAME")?;
    let [claim_cluster, claim_namespace, claim] =
        patterns("claim", &request.claim, "[[CLUSTER/]NAMESPACE/]NAME")?;
    let [workload_namespace, workload] = patterns(
        "workload",
        &without_kind(&request.workload),
        "[NAMESPACE/][KIND/]NAME",
    )?;
    let given = |all: Vec<Pattern>| {
        all.into_iter()
            .filter(|pattern| !pattern.is_empty())
            .collect()
    };
    Ok(Query {
        addresses: addresses(request)?,
        clusters: given(vec![cluster, claim_cluster]),
        namespaces: given(vec![
            namespace,
            pod_namespace,
            claim_namespace,
            workload_namespace,
        ]),
        pod,
        workload,
        claim,
        node,
        vswitch,
        with_nodes: request.with_nodes,
        page_size: match request.page_size {
            0 => PAGE_SIZE,
            size => decode::number("page_size", size as usize, 1..=PAGE_SIZE_MAX)?,
        },
        page_time: PAGE_TIME,
        corrections: Arc::default(),
    })
}

/// Splits `text` at its slashes into `N` patterns. Leading parts may be omitted, and then match
/// everything. `form` describes the expected syntax for the error message.
fn patterns<const N: usize>(field: &'static str, text: &str, form: &str) -> Decoded<[Pattern; N]> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(invalid(
            field,
            format_args!("is too long; use at most {PATTERN_BYTES_MAX} bytes"),
        ));
    }
    let mut parts = text.rsplit('/').map(Pattern::new);
    let mut patterns: [Pattern; N] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    if parts.next().is_some() {
        return Err(invalid(
            field,
            format_args!("has too many slashes; write it as {form}"),
        ));
    }
    patterns.reverse();
    Ok(patterns)
}

/// Removes the kind from a workload name of the form `[NAMESPACE/][KIND/]NAME`.
///
/// A name with only two parts is ambiguous. Its first part counts as a kind if it looks like a
/// controller kind that kubectl accepts, and as a namespace otherwise. Plurals count as namespaces,
/// because "jobs" is a common namespace name.
pub(super) fn without_kind(workload: &str) -> String {
    const KINDS: &str = "cj cloneset cronjob daemonset deploy deployment ds job rc replicaset replicationcontroller rollout rs statefulset sts virtualmachineinstance vmi";
    let is_kind = |text: &str| {
        let is_camel_case =
            text.contains(char::is_lowercase) && text.matches(char::is_uppercase).count() > 1;
        text.contains('.')
            || is_camel_case
            || text == "Workflow"
            || KINDS
                .split(' ')
                .any(|kind| kind.eq_ignore_ascii_case(text.trim()))
    };
    match workload.split('/').collect::<Vec<_>>()[..] {
        [namespace, _, name] => format!("{namespace}/{name}"),
        [kind, name] if is_kind(kind) => name.to_owned(),
        _ => workload.to_owned(),
    }
}

fn addresses(request: &v1::ListHoldingsRequest) -> Decoded<Addresses> {
    let whole = period(request.from_wall_ms, request.until_wall_ms)?;
    let text = request.address.trim();
    if request.addresses.is_empty() {
        if text.is_empty() {
            return Ok(Addresses::all(whole));
        }
        let ranges = parse::ranges(text).map_err(|error| invalid("address", error))?;
        return Ok(Addresses::ranges(ranges, whole));
    }
    if !text.is_empty() || whole != Period::ALWAYS {
        let why = "cannot be combined with address, from_wall_ms or until_wall_ms; give each entry its own period";
        return Err(invalid("addresses", why));
    }
    let listed = request.addresses.iter().map(|entry| {
        let address = decode::address("addresses", &entry.address)?;
        Ok((address, period(entry.from_wall_ms, entry.until_wall_ms)?))
    });
    listed.collect::<Decoded<_>>().map(Addresses::listed)
}

fn period(from_wall_ms: u64, until_wall_ms: u64) -> Decoded<Period> {
    let period = Period {
        from_wall_ms: decode::optional_time("from_wall_ms", from_wall_ms)?.unwrap_or(0),
        until_wall_ms: decode::optional_time("until_wall_ms", until_wall_ms)?.unwrap_or(u64::MAX),
    };
    if period.until_wall_ms < period.from_wall_ms {
        let why = format!(
            "is before the period's start, {}; swap the two times",
            date(from_wall_ms)
        );
        return Err(invalid("until_wall_ms", why));
    }
    Ok(period)
}
