//! Lists allocations page by page. The work for each page is bounded, because reads run on the same
//! thread as writes.

use super::Ledger;
use super::addresses::CompactState;
use crate::address::{address, number};
use crate::id::{ClusterName, Generation, Namespace, NodeId, PodName, VSwitchId};
use crate::row::Allocation;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of rows that are examined for one page, including those that do not match.
/// That takes under a millisecond.
const EXAMINED_MAX: usize = 4_096;

/// Selects which allocations to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// All allocations, ordered by address.
    All,
    /// The allocations in one vSwitch, ordered by address.
    VSwitch(VSwitchId),
    /// The allocations on one node, oldest first.
    Node(NodeId),
    /// The allocations of the pods with this name, oldest first. If the cluster is `None`, all
    /// clusters match.
    Pod(Option<ClusterName>, Namespace, PodName),
    /// The allocations of one namespace in any letter case, ordered by address. If the cluster is
    /// `None`, all clusters match.
    Namespace(Option<ClusterName>, Namespace),
}

/// The position at which the next page of allocations begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// Continue after this address.
    Address(IpAddr),
    /// Continue after the allocation with this generation.
    Generation(Generation),
}

/// One page of allocations. It can be empty even if more pages follow.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The allocations, in the order that the `Selection` defines.
    pub allocations: Vec<Arc<Allocation>>,
    /// The position of the next page, or `None` if this is the last page.
    pub next: Option<Cursor>,
}

// === impl Ledger ===

impl Ledger {
    /// Returns up to `limit` allocations after the cursor. Changes between pages may or may not be
    /// included, but no allocation is listed twice.
    pub fn page(&self, selection: &Selection, after: Option<Cursor>, limit: usize) -> Page {
        match selection {
            Selection::All => self.page_of_addresses(0, u128::MAX, after, limit),
            Selection::Namespace(cluster, namespace) => {
                self.page_of_namespace(cluster.as_ref(), namespace, after, limit)
            }
            Selection::VSwitch(id) => self.page_of_vswitch(*id, after, limit),
            Selection::Node(id) => {
                let from = next_generation(after);
                let entry = self.nodes.get(*id).into_iter();
                let slots = entry.flat_map(|entry| entry.allocations.from(from));
                let rows = slots.filter_map(|(_, slot)| self.attachments.at(*slot)?.allocation());
                page_of(rows.cloned(), limit)
            }
            Selection::Pod(cluster, namespace, pod) => {
                let from = next_generation(after);
                let mut rows =
                    Vec::from_iter(self.search_pod_allocations(namespace.as_str(), pod.as_str()));
                rows.retain(|row| {
                    row.generation >= from
                        && row.pod.name == *pod
                        && row.pod.namespace == *namespace
                        && is_in_cluster(row, cluster.as_ref())
                });
                rows.sort_by_key(|row| row.generation);
                page_of(rows.into_iter().cloned(), limit)
            }
        }
    }

    fn page_of_namespace(
        &self,
        cluster: Option<&ClusterName>,
        namespace: &Namespace,
        after: Option<Cursor>,
        limit: usize,
    ) -> Page {
        let mut rows = self
            .search_namespace_allocations(namespace.as_str(), next_address(after))
            // Skip the target of a live migration, which shares its address with the running pod.
            .filter(|row| !row.is_standby && is_in_cluster(row, cluster));
        let allocations = Vec::from_iter(rows.by_ref().take(limit).cloned());
        let last = rows.next().and(allocations.last());
        let next = last
            .and_then(|row| row.addresses.first().copied())
            .map(Cursor::Address);
        Page { allocations, next }
    }

    fn page_of_vswitch(&self, id: VSwitchId, after: Option<Cursor>, limit: usize) -> Page {
        let Some(entry) = self.vswitches.get(id) else {
            return Page::default();
        };
        // Scan only the first subnet, because a dual-stack allocation is listed under its first
        // address.
        match entry.row.subnets().next() {
            Some(subnet) => {
                let (first, last) = subnet.span();
                self.page_of_addresses(first, last, after, limit)
            }
            None => Page::default(),
        }
    }

    fn page_of_addresses(
        &self,
        first: u128,
        last: u128,
        after: Option<Cursor>,
        limit: usize,
    ) -> Page {
        let from = first.max(next_address(after));
        let mut page = Page::default();
        for (examined, (at, place)) in self.addresses.span(from, last).enumerate() {
            if page.allocations.len() == limit || examined == EXAMINED_MAX {
                page.next = Some(Cursor::Address(address(at - 1)));
                break;
            }
            let CompactState::Bound { slot, .. } = place else {
                continue;
            };
            let row = self.attachments.at(*slot).and_then(|row| row.allocation());
            let listed_here = |row: &&Arc<Allocation>| row.addresses.first() == Some(&address(at));
            page.allocations.extend(row.filter(listed_here).cloned());
        }
        page
    }
}

fn next_address(after: Option<Cursor>) -> u128 {
    match after {
        Some(Cursor::Address(address)) => number(address).saturating_add(1),
        _ => 0,
    }
}

fn next_generation(after: Option<Cursor>) -> Generation {
    match after {
        Some(Cursor::Generation(generation)) => Generation(generation.0.saturating_add(1)),
        _ => Generation(0),
    }
}

fn is_in_cluster(row: &Allocation, cluster: Option<&ClusterName>) -> bool {
    cluster.is_none_or(|cluster| row.key.cluster == *cluster)
}

fn page_of(rows: impl Iterator<Item = Arc<Allocation>>, limit: usize) -> Page {
    let mut rows = rows.peekable();
    let allocations: Vec<_> = rows.by_ref().take(limit).collect();
    let last = allocations
        .last()
        .map(|row| Cursor::Generation(row.generation));
    let next = rows.peek().and(last);
    Page { allocations, next }
}
