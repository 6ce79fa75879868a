//! Avoids addresses that other cloud resources use or may use in the vSwitch. The ledger records
//! known addresses of that kind as foreign. This module covers the ones that it does not record.

use super::{Effect, IpAllocatorState};
use crate::periods::PERIODS;
use berth_domain::address::{AddressRange, Subnet, address, number};
use berth_domain::row::VSwitch;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// How long the result of a scan for other resources' addresses is considered fresh. No new scan is
/// requested within this time.
const SURVEY_FRESH_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Avoidance {
    next_survey_ms: u64,
    /// The monotonic time until which requests wait for a scan of the vSwitch.
    pub paused_until_ms: u64,
    hidden_conflicts: u32,
    /// The IPv6 blocks that other cloud resources use, sorted and without overlaps.
    blocks: Arc<[IpNet]>,
    /// The address ranges that an administrator's command needs to have removed from all ENIs.
    pub wanted: Vec<AddressRange>,
}

impl Avoidance {
    /// Returns the ranges from which addresses should be taken first, or `None` if there is no
    /// preference. The ranges exclude the IPv6 blocks of other resources, and the ranges that an
    /// administrator is freeing.
    ///
    /// An address can also turn out to be used by a resource that the cloud does not list. Such
    /// resources tend to use a contiguous block. So after each such conflict, the ranges start
    /// somewhere else: first in the middle of the vSwitch, then at its quarters, its eighths, and
    /// so on.
    pub fn preferred_ranges(&self, row: &VSwitch) -> Option<Vec<AddressRange>> {
        let fraction = u128::from(self.hidden_conflicts).reverse_bits();
        let subnets = row.ipv4.iter().chain(&row.ipv6);
        let blocks = self.blocks.iter().map(|block| AddressRange {
            first: block.network(),
            last: block.broadcast(),
        });
        let mut avoided = Vec::from_iter(blocks.chain(self.wanted.iter().copied()));
        avoided.sort_by_key(|range| number(range.first));
        let ranges = subnets.flat_map(|subnet| without(tail(subnet, fraction), &avoided));
        (fraction > 0 || !avoided.is_empty()).then(|| ranges.collect())
    }
}

/// Returns the parts of `range` that are not covered by `blocks`, which must be sorted.
fn without(range: AddressRange, blocks: &[AddressRange]) -> Vec<AddressRange> {
    let mut gaps = Vec::new();
    let mut from = number(range.first);
    let last = number(range.last);
    for block in blocks {
        gaps.push(from..number(block.first).min(last));
        from = from.max(number(block.last).saturating_add(1));
    }
    // This half-open range omits the last address. That loses nothing, because the cloud reserves a
    // vSwitch's last address.
    gaps.push(from..last);
    let gaps = gaps.into_iter().filter(|gap| !gap.is_empty());
    gaps.map(|gap| AddressRange {
        first: address(gap.start),
        last: address(gap.end - 1),
    })
    .collect()
}

/// Returns the end part of a subnet, starting at an offset of `fraction / 2^128` of its size.
fn tail(subnet: &Subnet, fraction: u128) -> AddressRange {
    let offset = fraction
        .checked_shr(subnet.cidr.prefix_len().into())
        .unwrap_or(0);
    let first = match subnet.cidr.network() {
        IpAddr::V4(network) => IpAddr::V4(network | Ipv4Addr::from((offset >> 96) as u32)),
        IpAddr::V6(network) => IpAddr::V6(network | Ipv6Addr::from(offset)),
    };
    AddressRange {
        first,
        last: subnet.cidr.broadcast(),
    }
}

impl IpAllocatorState {
    /// Returns true if a new scan of the vSwitch may be requested now. Scans are allowed only for a
    /// cloud vSwitch, and at most once per [`SURVEY_FRESH_MS`].
    pub(crate) fn take_survey_turn(&mut self, now_ms: u64) -> bool {
        let is_due = self.row.cloud.is_some() && now_ms >= self.foreign.next_survey_ms;
        if is_due {
            self.foreign.next_survey_ms = now_ms + SURVEY_FRESH_MS;
        }
        is_due
    }

    /// Pauses requests until the scan of the vSwitch has finished, but only for a limited time. It
    /// is safe to continue without the scan, because the cloud rejects addresses that are taken.
    pub(crate) fn await_survey(&mut self, now_ms: u64) {
        self.foreign.paused_until_ms = now_ms + PERIODS.lookup_ms;
    }

    pub(crate) fn on_surveyed(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        self.foreign.paused_until_ms = 0;
        self.serve(now_ms, out);
    }

    pub(crate) fn set_blocks(&mut self, blocks: &Arc<[IpNet]>) {
        self.foreign.blocks = Arc::clone(blocks);
    }

    pub(crate) fn set_wanted(&mut self, wanted: &[(AddressRange, u64)]) {
        if self.row.cloud.is_some() {
            self.foreign.wanted = wanted.iter().map(|(range, _)| *range).collect();
        }
    }

    pub(crate) fn set_hidden_conflicts(&mut self, count: u32) {
        self.foreign.hidden_conflicts = count;
    }
}
