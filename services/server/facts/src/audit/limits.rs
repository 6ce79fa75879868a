//! Limits how many addresses a namespace can block through pod annotations.
//!
//! If a pod's annotation says that it uses an address, no other pod may get that address. Anyone
//! who creates pods can write such annotations, so there are two limits. A namespace can only block
//! addresses that it would be allowed to get. It also cannot block more addresses than it leaves
//! available to others.

use super::reports::PodKey;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family, number, without};
use berth_domain::id::{ClusterName, Namespace, VSwitchId};
use berth_domain::row::{Phase, VSwitch};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The limit that prevented a pod annotation from blocking an address for other pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    Namespace,
    Quota,
    Half,
}

/// A part of a vSwitch to which the limits apply separately: either a whole subnet, or the ranges
/// in it that one network may use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Part {
    vswitch: VSwitchId,
    is_ipv6: bool,
    /// An index into [`VSwitch::networks`], or `None` for the whole subnet.
    network: Option<usize>,
}

#[derive(Clone, Copy)]
struct Capacity {
    size: u128,
    available: u128,
}

/// Counts the addresses that are withheld from other pods because one namespace's annotations name
/// them.
#[derive(Default)]
struct BlockedCounts {
    /// The number of blocked IPv4 addresses, and the number of blocked IPv6 addresses. They are
    /// counted separately, because a quota counts a pair of one IPv4 and one IPv6 address as a
    /// single address.
    by_family: [u128; 2],
    by_part: BTreeMap<Part, u128>,
}

/// The counters that one audit round uses to limit how many addresses each namespace's annotations
/// can block.
pub(super) struct Limits<'a> {
    ledger: &'a Ledger,
    /// The number of addresses that a previous leader blocked, and whose user this leader does not
    /// know yet. They count against the limit of every namespace. Otherwise a namespace could block
    /// another half of the subnet after each election.
    unexplained: BTreeMap<Part, u128>,
    taken: BTreeMap<(ClusterName, Namespace), BlockedCounts>,
    rooms: BTreeMap<Part, Capacity>,
}

/// Returns how many more addresses the pod's namespace may get under its quota, which is never 0.
/// Returns an error if the quota is used up, or if the namespace may not use the vSwitch that
/// contains `address`.
pub(super) fn allowance(ledger: &Ledger, pod: &PodKey, address: IpAddr) -> Result<u128, Limit> {
    let vswitch = ledger.vswitch_containing(address);
    if vswitch.is_some_and(|row| row.check_namespace(&pod.namespace).is_err()) {
        return Err(Limit::Namespace);
    }
    let usage = ledger.quota(&pod.cluster, &pod.namespace);
    match usage.and_then(|usage| Some(usage.quota.addresses?.saturating_sub(usage.addresses))) {
        Some(0) => Err(Limit::Quota),
        Some(left) => Ok(left.into()),
        None => Ok(u128::MAX),
    }
}

impl<'a> Limits<'a> {
    pub fn new(ledger: &'a Ledger, without_user: impl Iterator<Item = IpAddr>) -> Self {
        let mut unexplained = BTreeMap::new();
        for part in without_user.flat_map(|address| parts(ledger, address)) {
            *unexplained.entry(part).or_default() += 1;
        }
        Self {
            ledger,
            unexplained,
            taken: BTreeMap::new(),
            rooms: BTreeMap::new(),
        }
    }

    /// Adjusts the counters of the pod's namespace for `address`. `step` is 1 to add the address,
    /// or -1 to remove it.
    pub fn count(&mut self, pod: &PodKey, address: IpAddr, step: i128) {
        let parts = parts(self.ledger, address);
        let taken = self.taken_by(pod);
        let add = |count: &mut u128| *count = count.saturating_add_signed(step);
        add(&mut taken.by_family[usize::from(address.is_ipv6())]);
        for part in parts {
            add(taken.by_part.entry(part).or_default());
        }
    }

    /// Decides whether the pod's namespace may block `address` through an annotation. If so, counts
    /// the address against the namespace's limits. Otherwise returns the limit that would be
    /// exceeded.
    ///
    /// `was_admitted` is true if the address is already blocked. It then stays blocked even if
    /// other pods have since filled the subnet, because it may really be in use.
    pub fn admit(
        &mut self,
        pod: &PodKey,
        address: IpAddr,
        was_admitted: bool,
    ) -> Result<(), Limit> {
        let allowed = allowance(self.ledger, pod, address)?;
        if self.taken_by(pod).by_family[usize::from(address.is_ipv6())] >= allowed {
            return Err(Limit::Quota);
        }
        let parts = parts(self.ledger, address);
        for part in &parts {
            let count = self.taken_by(pod).by_part.get(part).unwrap_or(&0) + 1;
            let room = *self.room(*part, address);
            let fits =
                was_admitted || count + self.unexplained.get(part).unwrap_or(&0) < room.available;
            if !fits || count > room.size / 2 {
                return Err(Limit::Half);
            }
        }
        if !was_admitted {
            for part in parts {
                self.room(part, address).available -= 1;
            }
        }
        self.count(pod, address, 1);
        Ok(())
    }

    fn taken_by(&mut self, pod: &PodKey) -> &mut BlockedCounts {
        let namespace = (pod.cluster.clone(), pod.namespace.clone());
        self.taken.entry(namespace).or_default()
    }

    fn room(&mut self, part: Part, address: IpAddr) -> &mut Capacity {
        let ledger = self.ledger;
        self.rooms.entry(part).or_insert_with(|| {
            match ledger.vswitch(part.vswitch).zip(part.network) {
                Some((vswitch, network)) => {
                    Capacity::of_network(ledger, vswitch, network, part.is_ipv6)
                }
                None => Capacity::of_subnet(ledger, part.vswitch, Family::of(address)),
            }
        })
    }
}

impl Capacity {
    fn of_subnet(ledger: &Ledger, vswitch: VSwitchId, family: Family) -> Self {
        let vswitch_counts = ledger.counts(vswitch).unwrap_or_default();
        let counts = vswitch_counts.family(family);
        Self {
            size: counts.map_or(0, |family_counts| {
                family_counts.size.saturating_sub(family_counts.excluded)
            }),
            available: counts.map_or(0, |family_counts| {
                family_counts.free + family_counts.idle + family_counts.cooling
            }),
        }
    }

    fn of_network(ledger: &Ledger, vswitch: &VSwitch, network: usize, is_ipv6: bool) -> Self {
        let mut ranges = vswitch.networks()[network].ranges.clone();
        ranges.retain(|range| range.first.is_ipv6() == is_ipv6);
        let ranges = without(ranges, &vswitch.excluded);
        let phases = ledger.phases();
        let used = ranges
            .iter()
            .flat_map(|range| phases.span((number(range.first), number(range.last))))
            .filter(|(_, phase)| !matches!(phase, Phase::Free | Phase::Idle | Phase::Cooling))
            .count();
        let size: u128 = ranges.iter().map(AddressRange::size).sum();
        Self {
            size,
            available: size.saturating_sub(used as u128),
        }
    }
}

/// Returns the parts of a vSwitch that contain `address`: each network whose ranges include it, and
/// the whole subnet.
fn parts(ledger: &Ledger, address: IpAddr) -> Vec<Part> {
    let Some(vswitch) = ledger.vswitch_containing(address) else {
        return Vec::new();
    };
    let networks = vswitch.networks().iter().enumerate();
    networks
        .filter(|(_, network)| network.ranges.iter().any(|range| range.contains(address)))
        .map(|(index, _)| Some(index))
        .chain([None])
        .map(|network| Part {
            vswitch: vswitch.id,
            is_ipv6: address.is_ipv6(),
            network,
        })
        .collect()
}
