//! A claim template: the static addresses that the pods of one workload share.

use super::{LabelSelector, Policy};
use crate::address::AddressRange;
use crate::event::Writer;
use crate::id::{ClaimTemplateName, SecurityGroup, VSwitchId, WorkloadName};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// So many slots, each a claim of its own, for pods whose names do not come back.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ClaimTemplate {
        /// Its name; unique.
        pub name: ClaimTemplateName = 1,
        /// The workload whose pods take the slots; empty = any. No other template of its vSwitch has the same workload and selector.
        pub workload: WorkloadName = 2,
        /// Where the slots' addresses lie; for its life.
        pub vswitch: VSwitchId = 3,
        /// How many: 0 to `slots` - 1.
        pub slots: u32 = 4,
        /// What a pod gets that finds none free.
        pub overflow: Overflow = 5,
        /// When a slot gives its address back by itself; the next pod that takes it gets another.
        pub policy: Policy = 6,
        /// Of the ENIs on which the slots' addresses are used, for its life; empty = as [`super::Claim::security_groups`] says.
        pub security_groups: Vec<SecurityGroup> = 7 => late,
        /// The list that the slots' addresses stay within, in its owner's order. It does not limit a family that it does not name.
        pub ranges: Vec<AddressRange> = 640 => (hash_ranges),
        /// The labels that those pods must have.
        pub selector: Option<LabelSelector> = 660 => (hash_selector),
    }
}

fn hash_selector(row: &ClaimTemplate, to: &mut Writer<'_>) {
    if let Some(selector) = &row.selector {
        to.no_text(67);
        to.put(selector);
    }
}

impl ClaimTemplate {
    /// Whether a slot may have these addresses.
    pub fn permits(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().all(|address| {
            let is_its_family = |range: &AddressRange| range.first.is_ipv4() == address.is_ipv4();
            !self.ranges.iter().any(is_its_family)
                || self.ranges.iter().any(|range| range.contains(*address))
        })
    }
}

fn hash_ranges(row: &ClaimTemplate, to: &mut Writer<'_>) {
    if !row.ranges.is_empty() {
        to.no_text(64);
        to.put(&row.ranges);
    }
}

/// What a pod gets that finds no slot free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Overflow {
    /// Nothing, until a slot is free.
    #[default]
    Wait,
    /// A dynamic address.
    Dynamic,
}

// === impl Overflow ===

impl Overflow {
    /// Every one, in the order of their numbers on the wire.
    pub const ALL: [Self; 2] = [Self::Wait, Self::Dynamic];

    /// As people say it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Dynamic => "dynamic",
        }
    }
}
