//! Handles the admin calls that read the history: listing events page by page, finding an address's
//! past state, and watching new events.

use super::history_filter::{Conditions, Selection, is_bookkeeping};
use super::history_holders::Holders;
use super::{AdminService, history_imports, holdings, names, view};
use crate::event;
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::*;
use berth_domain::row::AddressState;
use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject as Asked;
use berthd_api::grpc::decode::{self, Decoded, name};
use berthd_api::grpc::principal::Caller;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use berthd_replica::history::holdings::Period;
use berthd_replica::history::{
    CurrentState, Page, Query, Subject, WhoHas, Words, blocking, vswitch_of,
};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, mpsc};
use tonic::Status;

/// The maximum number of event groups that a watch reads from the history at once.
const WATCH_GROUPS: usize = 256;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListHistoryRequest,
) -> Result<v1::ListHistoryResponse, Failure> {
    let mut query = query(&request)?;
    let words = decode::words("words", &request.words)?;
    let selection = Selection::of(&request)?;
    let conditions = Conditions::of(&request)?;
    let name = match &query.subject {
        Subject::Node(name, _) => Some(name.clone()),
        _ => None,
    };
    let (revision, id) = service
        .read_ledger(request.stale, move |ledger| {
            let node = name.and_then(|name| ledger.node_named(&name));
            (ledger.revision(), node.map(|node| node.id))
        })
        .await?;
    // Reject a page token whose revision is newer than the ledger's. Accept it in a stale read,
    // where this replica may simply be behind the one that issued the token. If the newest event
    // was split, a listing that runs backwards continues from the revision after that event.
    let token_max = revision.0 + u64::from(request.newest_first);
    if query.after.0 > token_max && !request.page_token.is_empty() && !request.stale {
        let why = "was not issued by this cluster; restart the listing without it";
        return Err(decode::invalid("page_token", why).into());
    }
    if let Subject::Node(_, now) = &mut query.subject {
        *now = id;
    }
    let limit = query.limit;
    let holders = selection.holders.clone();
    let mut words = conditions.narrow(words);
    if let Some(holders) = &holders {
        words = Some(holders.narrow(words));
    }
    let is_search = query.subject != Subject::All
        || words.is_some()
        || !conditions.is_empty()
        || !request.namespace.is_empty();
    let tagged =
        indexed_subject(service, &query.subject, &selection, &conditions, revision).await?;
    // Read the largest possible page, because filters may drop most of its events. Field conditions
    // and name patterns can only be applied after the events are read and formatted.
    if !conditions.is_empty() || holders.is_some() && tagged.is_none() {
        query.limit = Query::LIMIT_MAX;
    }
    let narrowed = Query {
        subject: tagged.unwrap_or_else(|| query.subject.clone()),
        ..query.clone()
    };
    let read = read(service, narrowed, words, selection, revision);
    let (mut page, mut last, mut hidden) = read.await?;
    let mut imports = BTreeMap::new();
    if request.fold_imports && !is_search {
        let history = service.backend.reads.history();
        imports = history_imports::fold(history, query.clone(), &mut page, &mut last).await?;
    }
    let mut groups = format_events(service, page.groups, query.subject, holders).await?;
    let mut more = page.more;
    for group in &mut groups {
        if let Some(import) = imports.get(&Revision(group.revision)) {
            import.write(group);
            hidden.extend(&import.revisions);
        }
    }
    groups.retain(|group| conditions.are_met(group));
    if groups.len() > limit {
        let cut = Revision(groups[limit - 1].revision);
        hidden.retain(|hidden| (*hidden > cut) == request.newest_first);
        groups.truncate(limit);
        last = cut;
        more = true;
    }
    let period = Period {
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: Some(request.until_wall_ms)
            .filter(|ms| *ms > 0)
            .unwrap_or(u64::MAX),
    };
    let gaps = service
        .backend
        .reads
        .history()
        .uncertain_times(period)
        .await?;
    Ok(v1::ListHistoryResponse {
        gaps: gaps.iter().map(super::holdings::gap).collect(),
        groups,
        more,
        revision: page.revision.0,
        kept_since_wall_ms: service
            .backend
            .reads
            .history()
            .kept_since()
            .await?
            .unwrap_or(0),
        next_page_token: if more {
            last.to_string()
        } else {
            String::new()
        },
        filtered: true,
        holders_filtered: true,
        hidden_events: hidden.len() as u64,
    })
}

/// Tries to speed up a query that covers all events but filters them by a name or an address
/// range. Returns a subject that finds these events through the history's index, or `None` if the
/// index cannot help.
async fn indexed_subject(
    service: &AdminService,
    subject: &Subject,
    selection: &Selection,
    conditions: &Conditions,
    at_least: Revision,
) -> Result<Option<Subject>, Failure> {
    if *subject != Subject::All {
        return Ok(None);
    }
    let mut vswitches = BTreeMap::new();
    let holders = selection.holders.as_ref();
    if holders.is_some_and(|holders| !holders.query.vswitch.is_empty()) {
        let names = |ledger: &Ledger| {
            Vec::from_iter(ledger.vswitches().map(|row| (row.id, row.name.clone())))
        };
        vswitches.extend(service.read_ledger(true, names).await?);
        let history = service.backend.reads.history();
        vswitches.extend(history.deleted_vswitches(at_least).await?);
    }
    let tags = selection.tags(&vswitches).or_else(|| conditions.tags());
    Ok(tags.map(Subject::Tagged))
}

/// Reads one page of matching events. Returns the page, the last revision that was read, and the
/// revisions that were hidden because they are routine bookkeeping.
async fn read(
    service: &AdminService,
    query: Query,
    words: Option<Words>,
    selection: Selection,
    at_least: Revision,
) -> Result<(Page, Revision, Vec<Revision>), Failure> {
    let history = service.backend.reads.history();
    if words.is_none() && selection.is_everything() {
        let page = history.list(query, at_least).await?;
        let last = page.groups.last().map(|group| group.revision);
        return Ok((page, last.unwrap_or_default(), Vec::new()));
    }
    let (hide, hidden) = mpsc::channel();
    let is_wanted = move |group: &EventGroup| {
        let is_selected = selection.matches(group);
        let is_hidden = is_selected && selection.hides_bookkeeping && is_bookkeeping(group);
        if is_hidden {
            // Ignore a failure to send, because the caller may have been cancelled.
            let _ = hide.send(group.revision);
        }
        is_selected && !is_hidden
    };
    let search = history.search(query, words.unwrap_or_default(), is_wanted, at_least);
    let (page, last) = search.await?;
    Ok((page, last, hidden.try_iter().collect()))
}

fn query(request: &v1::ListHistoryRequest) -> Decoded<Query> {
    Ok(Query {
        subject: match subject(request.subject.clone())? {
            Subject::Address(at) if request.with_reservations => Subject::AddressAndReservation(at),
            subject => subject,
        },
        from_wall_ms: decode::optional_time("from_wall_ms", request.from_wall_ms)?,
        until_wall_ms: decode::optional_time("until_wall_ms", request.until_wall_ms)?,
        after: match decode::page_number(&request.page_token)? {
            0 => Revision(request.after_revision),
            last => Revision(last),
        },
        limit: decode::page_size(request.page_size)?,
        newest_first: request.newest_first,
    })
}

/// Returns the state of an address in its vSwitch at the requested time, including the pod or claim
/// that had it.
pub(super) async fn state(
    service: &AdminService,
    request: &v1::WhoHasRequest,
) -> Result<v1::WhoHasResponse, Failure> {
    let address = decode::address("address", &request.address)?;
    let at = decode::optional_time("at_wall_ms", request.at_wall_ms)?;
    let (revision, now) = service
        .read_ledger(request.stale, move |ledger| {
            (ledger.revision(), current_state(ledger, address))
        })
        .await?;
    let reader = service.backend.reads.history();
    let at_wall_ms = at.unwrap_or(u64::MAX);
    let (vswitch, then) = reader
        .address_state_at(address, at_wall_ms, revision, now)
        .await?;
    let Some(vswitch) = vswitch else {
        return Ok(v1::WhoHasResponse {
            address: address.to_string(),
            revision: revision.0,
            ..v1::WhoHasResponse::default()
        });
    };
    // Ignore the last event if it happened in another vSwitch that contained the address earlier.
    let then = if then.vswitch == Some(vswitch.id) {
        then
    } else {
        WhoHas {
            revision: then.revision,
            ..WhoHas::default()
        }
    };
    // Check the vSwitch's exclusions directly, because excluding a range creates no events for its
    // individual addresses.
    let state = if vswitch.excludes(address) {
        v1::AddressState::Excluded
    } else {
        then.state
            .as_ref()
            .map_or(v1::AddressState::Free, event::state)
    };
    let last_holding = match state {
        v1::AddressState::Cooling | v1::AddressState::Held => {
            holdings::ended_by(service, then.since_revision, address).await?
        }
        _ => None,
    };
    let host = match &then.state {
        Some(AddressState::Answered { by, .. }) => by.to_string(),
        _ => String::new(),
    };
    let withheld_reason = then.withheld_reason.clone();
    let since_wall_ms = then.since_wall_ms;
    let since_revision = then.since_revision.0;
    let revision = then.revision.0;
    let on = then.allocation.as_ref().map(|allocation| allocation.node);
    let held_for = match then.state {
        Some(AddressState::Held { claim, .. }) => Some(claim),
        _ => None,
    };
    let (mut allocation, mut claim, is_gone, is_claim_gone) = service
        .backend
        .reads
        .read_stale(move |ledger, _| {
            let allocation = then.allocation.as_deref();
            (
                allocation.map(|allocation| view::allocation(ledger, allocation)),
                view::claim_of(ledger, then.state.as_ref(), allocation),
                on.is_some_and(|node| ledger.node(node).is_none()),
                held_for.is_some_and(|claim| ledger.claim(claim).is_none()),
            )
        })
        .await?;
    // While a static address is being moved between ENIs, its state names only the cloud job that
    // moves it. So look up its claim separately.
    if [v1::AddressState::Reserved, v1::AddressState::Releasing].contains(&state) {
        claim = holdings::claim_at(service, address, at.unwrap_or_else(now_wall_ms)).await?;
    }
    // The ledger no longer has the name of a deleted claim, so look it up in the history. The name
    // tells us if it was an egress claim, whose address several pods shared.
    if is_claim_gone {
        let name = holdings::claim_at(service, address, at.unwrap_or_else(now_wall_ms)).await?;
        if v1::is_egress_claim(&name) {
            claim = name;
        }
    }
    if is_gone && let (Some(allocation), Some(node)) = (&mut allocation, on) {
        let names = reader.node_names(BTreeSet::from([node])).await?;
        if let Some(name) = names.get(&node) {
            allocation.node = name.to_string();
        }
    }
    Ok(v1::WhoHasResponse {
        address: address.to_string(),
        vswitch: vswitch.name.to_string(),
        vswitch_description: vswitch.description().into(),
        claim_description: super::description::of_claim(service, &claim).await?,
        state: state.into(),
        allocation,
        claim,
        since_wall_ms,
        since_revision,
        revision,
        host,
        withheld_reason,
        last_holding,
        reservation: vswitch
            .reservation_of(address)
            .map(|reservation| view::reservation(&vswitch, reservation)),
        ..v1::WhoHasResponse::default()
    })
}

/// Streams each event group as soon as it is durable on this replica. This also works on a
/// follower, with a short delay.
pub(super) async fn watch(
    service: &AdminService,
    _caller: &Caller,
    request: v1::WatchHistoryRequest,
) -> Result<BoxStream<'static, Result<v1::EventGroup, Status>>, Failure> {
    let service = service.clone();
    let after = Revision(request.after_revision);
    let groups = stream::try_unfold(after, move |after| {
        let service = service.clone();
        async move {
            let groups = service
                .backend
                .reads
                .history()
                .after(after, WATCH_GROUPS)
                .await?;
            let last = groups.last().map_or(after, |group| group.revision);
            let groups = format_events(&service, groups, Subject::All, None).await?;
            Ok::<_, Status>(Some((stream::iter(groups.into_iter().map(Ok)), last)))
        }
    });
    Ok(groups.try_flatten().boxed())
}

async fn format_events(
    service: &AdminService,
    groups: Vec<EventGroup>,
    subject: Subject,
    holders: Option<Arc<Holders>>,
) -> Result<Vec<v1::EventGroup>, Failure> {
    let nodes = groups.iter().flat_map(event::Names::nodes_in).collect();
    let changes = groups.iter().flat_map(|group| &group.changes);
    let vswitches = changes.filter_map(vswitch_of).collect();
    let names = names::look_up(service, nodes, vswitches).await?;
    // Format the events on a blocking thread. A page takes milliseconds, and the current thread
    // serves all queries.
    blocking(move || {
        let write = |group| {
            let mut event = event::group(group, &names);
            if let Subject::AddressAndReservation(address) = subject {
                event.changes.extend(event::reservation(group, address));
            }
            let is_wanted = holders
                .as_ref()
                .is_none_or(|holders| holders.matches(group, &event));
            is_wanted.then_some(event)
        };
        Ok(groups.iter().filter_map(write).collect())
    })
    .await
}

fn current_state(ledger: &Ledger, address: IpAddr) -> CurrentState {
    let state = ledger.address_state(address);
    let allocation = match &state {
        Some(AddressState::Bound { key, .. }) => ledger.allocation(key).cloned(),
        _ => None,
    };
    CurrentState {
        vswitch: ledger.vswitch_containing(address).cloned(),
        state,
        allocation,
    }
}

fn subject(asked: Option<Asked>) -> Decoded<Subject> {
    Ok(match asked {
        None => Subject::All,
        Some(Asked::Address(text)) => Subject::Address(decode::address("address", &text)?),
        Some(Asked::Pod(text)) => {
            let Some((namespace, pod)) = text.split_once('/') else {
                return Err(decode::invalid(
                    "pod",
                    format_args!("{text:?} is not of the form namespace/name"),
                ));
            };
            Subject::Pod {
                namespace: name("pod", namespace, Namespace::new)?,
                name: name("pod", pod, PodName::new)?,
            }
        }
        Some(Asked::Node(text)) => Subject::Node(name("node", text.trim(), NodeName::new)?, None),
        Some(Asked::Eni(text)) => Subject::Eni(name("eni", text.trim(), EniId::new)?),
        Some(Asked::Claim(text)) => Subject::Claim(decode::claim_name("claim", &text)?),
        Some(Asked::Vswitch(text)) => Subject::VSwitch(name("vswitch", &text, VSwitchName::new)?),
    })
}
