//! Avoids the addresses that others use in a cloud's vSwitch, before the ledger knows them.

use super::{Effect, IpAllocatorState};
use crate::periods::PERIODS;
use berth_domain::address::{AddressRange, Subnet, address, number};
use berth_domain::row::VSwitch;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// A survey serves the requests of so long.
const SURVEY_FRESH_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Avoidance {
    next_survey_ms: u64,
    /// Requests wait for a survey until then.
    pub paused_until_ms: u64,
    hidden_conflicts: u32,
    /// Others' IPv6 blocks, in order and without overlaps.
    blocks: Arc<[IpNet]>,
    /// What an administrator is taking off the ENIs.
    pub wanted: Vec<AddressRange>,
}

impl Avoidance {
    /// Where to look first. Holders that no list shows tend to have a block of addresses, so each conflict with one moves the
    /// start: to the middle of the vSwitch, then to its quarters, its eighths, and so on. Others' blocks and wanted ranges are left out.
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

/// What these ordered blocks leave of a range.
fn without(range: AddressRange, blocks: &[AddressRange]) -> Vec<AddressRange> {
    let mut gaps = Vec::new();
    let mut from = number(range.first);
    let last = number(range.last);
    for block in blocks {
        gaps.push(from..number(block.first).min(last));
        from = from.max(number(block.last).saturating_add(1));
    }
    // The cloud reserves a vSwitch's last address, so the open end loses nothing.
    gaps.push(from..last);
    let gaps = gaps.into_iter().filter(|gap| !gap.is_empty());
    gaps.map(|gap| AddressRange {
        first: address(gap.start),
        last: address(gap.end - 1),
    })
    .collect()
}

/// A subnet from `fraction / 2^128` of its size on.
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
    /// True at most once in [`SURVEY_FRESH_MS`], and only in a cloud.
    pub(crate) fn take_survey_turn(&mut self, now_ms: u64) -> bool {
        let is_due = self.row.cloud.is_some() && now_ms >= self.foreign.next_survey_ms;
        if is_due {
            self.foreign.next_survey_ms = now_ms + SURVEY_FRESH_MS;
        }
        is_due
    }

    /// A slow survey is not waited for: the cloud still refuses an address that is taken.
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
