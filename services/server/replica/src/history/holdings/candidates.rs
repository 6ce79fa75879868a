//! Uses the ledger's indexes to find the addresses whose current holders may match a query, so that
//! the query does not have to examine every address.

use super::Query;
use berth_domain::Ledger;
use berth_domain::address::{Subnet, address, number};
use berth_domain::id::{ClaimId, ClaimIdentity, PodName};
use berth_domain::ledger::Phases;
use berth_domain::row::{Allocation, Claim};
use std::collections::BTreeSet;
use std::iter::empty;
use std::net::IpAddr;
use std::sync::Arc;

/// Decides whether an index narrows a query down enough to be worth using. An index is used only if
/// it selects at most `total / SELECTIVITY_MIN + page size` rows, where `total` counts all
/// allocations and claims.
///
/// With an index, the selected addresses must be sorted again for every page. For a larger
/// selection, it is faster to walk through all addresses in order.
const SELECTIVITY_MIN: usize = 8;

/// Returns the addresses to examine for the query, as integers in ascending order, starting at
/// `first`.
pub(super) fn addresses<'a>(
    ledger: &'a Ledger,
    query: &'a Query,
    phases: &'a Phases,
    first: u128,
) -> Box<dyn Iterator<Item = u128> + 'a> {
    let spans = query
        .addresses
        .spans
        .iter()
        .map(|span| (span.first, span.last));
    let is_asked =
        move |at: &u128| *at >= first && query.addresses.position(address(*at)).is_some();
    if let Some(found) = by_name(ledger, query) {
        return Box::new(found.into_iter().filter(is_asked));
    }
    let mut spans = Vec::from_iter(spans);
    if !query.vswitch.is_empty() {
        let named = ledger
            .vswitches()
            .filter(|row| query.vswitch.matches(row.name.as_str()));
        spans = named
            .flat_map(|row| row.subnets())
            .map(Subnet::span)
            .collect();
        spans.sort_unstable();
    }
    let used = spans
        .into_iter()
        .flat_map(move |(from, last)| phases.span((from.max(first), last)));
    Box::new(used.map(|(at, _)| at).filter(is_asked))
}

/// An iterator over the allocations and claims that one index selects. Each item holds the
/// addresses of one allocation or claim.
type Selected<'a> = Box<dyn Iterator<Item = &'a [IpAddr]> + 'a>;

/// Looks up the query's name filters in the ledger's indexes, and returns the smallest resulting
/// set of addresses, as integers. Returns `None` if no index applies, or if every index selects too
/// many addresses.
fn by_name(ledger: &Ledger, query: &Query) -> Option<BTreeSet<u128>> {
    let pod = query
        .pod
        .literal()
        .and_then(|name| PodName::new(name).ok())
        .map(ClaimIdentity::Pod);
    let claim = query.claim_identity();
    let mut selections = Vec::new();
    if let Some(namespace) = query.namespace() {
        if let Some((name, identity)) = query.pod.literal().zip(pod.as_ref()) {
            selections.push(select(
                ledger.search_pod_allocations(namespace, name),
                ledger.search_claims(namespace, identity),
            ));
        }
        if let Some(identity) = &claim {
            selections.push(select(empty(), ledger.search_claims(namespace, identity)));
        }
        selections.push(select(
            ledger.search_namespace_allocations(namespace, 0),
            ledger.search_namespace_claims(namespace, ClaimId(0)),
        ));
    }
    for prefix in [query.pod.prefix(), query.workload.prefix()]
        .into_iter()
        .flatten()
    {
        selections.push(select(
            ledger.search_allocations_by_prefix(prefix),
            ledger.search_claims_by_prefix(prefix),
        ));
    }
    if let Some(prefix) = query.claim.prefix() {
        selections.push(select(empty(), ledger.search_claims_by_prefix(prefix)));
    }
    if let Some(nodes) = query.named_nodes(ledger) {
        let pods = nodes
            .into_iter()
            .flat_map(|node| ledger.node_allocations(node.id));
        selections.push(select(pods, empty()));
    }
    let holders = ledger.allocations_len() + ledger.claims_len();
    shortest(selections, holders / SELECTIVITY_MIN + query.page_size)
}

fn select<'a>(
    pods: impl Iterator<Item = &'a Arc<Allocation>> + 'a,
    claims: impl Iterator<Item = &'a Arc<Claim>> + 'a,
) -> Selected<'a> {
    let of_pods = pods.map(|row| &row.addresses[..]);
    Box::new(of_pods.chain(claims.map(|row| &row.addresses[..])))
}

/// Returns the addresses of the shortest iterator in `selections`. This function reads one item
/// from each iterator in turn, and stops when the first iterator ends. So the longer iterators are
/// never read to the end. Returns `None` if every iterator has more than `holders_max` items.
fn shortest(mut selections: Vec<Selected<'_>>, holders_max: usize) -> Option<BTreeSet<u128>> {
    let mut found = vec![Vec::new(); selections.len()];
    for _ in 0..=holders_max {
        for (selection, found) in selections.iter_mut().zip(&mut found) {
            match selection.next() {
                Some(addresses) => found.extend(addresses.iter().copied().map(number)),
                None => return Some(found.drain(..).collect()),
            }
        }
    }
    None
}
