//! Claim templates, which give the pods of one workload a shared set of static addresses.

use super::{LabelSelector, Policy};
use crate::address::AddressRange;
use crate::event::Writer;
use crate::id::{ClaimTemplateName, SecurityGroup, VSwitchId, WorkloadName};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// A fixed number of claims, called slots, for a workload whose pods get a new name each time.
    /// Each pod takes a free slot.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ClaimTemplate {
        /// The template's unique name.
        pub name: ClaimTemplateName = 1,
        /// The workload whose pods take the slots, or empty for any workload. Within a namespace
        /// and vSwitch, each combination of workload and selector has at most one template.
        pub workload: WorkloadName = 2,
        /// The vSwitch that the slots' addresses come from. It cannot be changed.
        pub vswitch: VSwitchId = 3,
        /// The number of slots. They are numbered from 0 to `slots - 1`.
        pub slots: u32 = 4,
        /// What happens to a pod if all slots are in use.
        pub overflow: Overflow = 5,
        /// Determines when an unused slot releases its address. The next pod that takes the slot
        /// then gets a newly chosen address.
        pub policy: Policy = 6,
        /// The security groups of the ENIs that carry the slots' addresses. They cannot be changed.
        /// If empty, the default described at [`super::Claim::security_groups`] applies.
        pub security_groups: Vec<SecurityGroup> = 7 => late,
        /// The ranges that the slots' addresses must come from, in the order that the user gave. An
        /// IP family without a range is not restricted.
        pub ranges: Vec<AddressRange> = 640 => (hash_ranges),
        /// The labels that a pod must have to take a slot.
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
    /// Returns true if the template's ranges allow a slot to have these addresses.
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

/// What happens to a pod if all slots of its claim template are in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Overflow {
    /// The pod waits until a slot is free.
    #[default]
    Wait,
    /// The pod gets a dynamic address.
    Dynamic,
}

// === impl Overflow ===

impl Overflow {
    /// All variants, in the order of their stored numbers.
    pub const ALL: [Self; 2] = [Self::Wait, Self::Dynamic];

    /// Returns the name that users see and type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Dynamic => "dynamic",
        }
    }
}
