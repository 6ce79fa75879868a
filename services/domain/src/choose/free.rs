//! Chooses addresses for claims that are created in bulk, or from given ranges.
//!
//! Without ranges, the search starts at the end of the vSwitch. Dynamic addresses are assigned from
//! the start, so the two rarely collide.

use super::Families;
use crate::address::{AddressRange, Family, address, number};
use crate::apply::{check_in_range, in_use_error, is_shared_eni_primary};
use crate::id::{ClaimName, EniId, NodeId, VSwitchId};
use crate::ledger::Ledger;
use crate::outcome::Refusal;
use crate::row::{AddressState, Phase, VSwitch};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The maximum number of addresses that one search examines. It equals the size of the largest
/// cloud vSwitch, and takes only milliseconds.
const EXAMINED_MAX: usize = 65_536;

/// The error when there are fewer available addresses than requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The number of complete address sets that were found.
    pub found: usize,
    /// A message that explains why one of the requested addresses is unavailable.
    pub why: Option<String>,
}

/// How much work it takes to obtain a requested address. The variants are in order of preference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effort {
    OwnCooling,
    Free,
    Warm,
    Lent,
    /// A deleted claim had the address, and gets it back if that claim is created again.
    Remembered,
}

/// Chooses addresses for `count` new claims. See [`complete_sets`] for the details.
pub fn free_sets(
    ledger: &Ledger,
    vswitch: &VSwitch,
    ranges: &[AddressRange],
    count: usize,
) -> Result<Vec<IpAddr>, Shortage> {
    complete_sets(
        ledger,
        vswitch,
        ranges,
        &BTreeSet::new(),
        vec![Vec::new(); count],
    )
}

/// Completes each of `sets` so that it has one address of each IP family. Returns all sets
/// concatenated, with IPv4 first in each.
///
/// If `ranges` has entries for a family, that family's addresses come from those ranges, in order.
/// Two more kinds of addresses in the ranges then count as available, because the leader can take
/// them back:
/// - pre-allocated addresses, and
/// - those in `own_cooling`, which are addresses that the same claims released recently, or that
///   are earmarked for those claims.
///
/// An address that another claim waits for is never chosen, and one that a deleted claim had is
/// chosen last.
pub fn complete_sets(
    ledger: &Ledger,
    vswitch: &VSwitch,
    ranges: &[AddressRange],
    own_cooling: &BTreeSet<IpAddr>,
    mut sets: Vec<Vec<IpAddr>>,
) -> Result<Vec<IpAddr>, Shortage> {
    let effort = |address| effort(ledger, vswitch, own_cooling, address);
    let is_unnamed = |family: &Family| addresses_in_ranges(ranges, *family).next().is_none();
    let mut families: Vec<Family> = Families::of(vswitch).iter().collect();
    families.sort_by_key(is_unnamed);
    let mut taken: BTreeSet<IpAddr> = sets.iter().flatten().copied().collect();
    for family in families {
        let lacks = |set: &[IpAddr]| set.iter().all(|at| Family::of(*at) != family);
        let count = sets.iter().filter(|set| lacks(set)).count();
        let is_left = |at: &IpAddr| !taken.contains(at);
        let found = if is_unnamed(&family) {
            let free = all_free(ledger, vswitch, family);
            free.filter(is_left).take(count).collect()
        } else {
            let listed = addresses_in_ranges(ranges, family);
            easiest(listed.filter(is_left), effort, count)
        };
        let mut found = found.into_iter();
        for set in sets.iter_mut().filter(|set| lacks(set)) {
            let beside = set
                .first()
                .filter(|_| is_unnamed(&family))
                .and_then(|named| {
                    on_same_eni(ledger, *named, |at| {
                        Family::of(at) == family
                            && !taken.contains(&at)
                            && !is_tied_to_eni(ledger, at)
                    })
                });
            set.extend(beside.or_else(|| found.next()));
            set.sort();
            taken.extend(set.iter());
        }
        let found = sets.iter().filter(|set| !lacks(set)).count();
        if found < sets.len() {
            let others = addresses_in_ranges(ranges, family).filter(|at| !taken.contains(at));
            // There are too few addresses, so pick an unavailable one to explain in the error.
            // Prefer a recently released address, which will soon be free. Avoid an address that
            // belongs to a claim, because that claim is probably from the same template.
            let best = others.min_by_key(|at| {
                (
                    ledger.phase(*at) != Phase::Cooling,
                    ledger.claim_with(*at).is_some(),
                )
            });
            let why = best.and_then(|at| why_unavailable(ledger, vswitch, at));
            return Err(Shortage { found, why });
        }
    }
    Ok(sets.concat())
}

/// Returns the vSwitch and the addresses that a claim with this name had before it was deleted or
/// moved. They must be in one of `vswitches`, and within `ranges` if those list their IP family.
///
/// A deleted claim gets its addresses back even if another claim waits for them. An existing claim
/// does not, because it has given them up by moving.
pub fn former_set(
    ledger: &Ledger,
    name: &ClaimName,
    vswitches: &[VSwitchId],
    ranges: &[AddressRange],
) -> Option<(VSwitchId, Vec<IpAddr>)> {
    let has_moved = ledger.claim_named(name).is_some();
    let fits = |id, at| {
        let awaited_by = ledger.earmark(at).and_then(|row| row.awaited_by.as_ref());
        vswitches.contains(&id)
            && are_within(&[at], ranges)
            && !(has_moved && awaited_by.is_some_and(|other| other != name))
    };
    ledger.earmarks().former_addresses(name, fits)
}

/// Returns true if each address is in `ranges`. An IP family without ranges is unrestricted.
pub fn are_within(addresses: &[IpAddr], ranges: &[AddressRange]) -> bool {
    addresses.iter().all(|at| {
        let is_limited = addresses_in_ranges(ranges, Family::of(*at))
            .next()
            .is_some();
        !is_limited || ranges.iter().any(|range| range.contains(*at))
    })
}

/// Iterates over the addresses of one IP family in these ranges, in order, up to `EXAMINED_MAX`
/// addresses.
pub fn addresses_in_ranges(
    ranges: &[AddressRange],
    family: Family,
) -> impl Iterator<Item = IpAddr> + Clone {
    let own = ranges
        .iter()
        .filter(move |range| Family::of(range.first) == family);
    own.flat_map(|range| number(range.first)..=number(range.last))
        .map(address)
        .take(EXAMINED_MAX)
}

/// Returns the `count` addresses that are easiest to obtain, in their original order.
fn easiest(
    list: impl Iterator<Item = IpAddr>,
    effort: impl Fn(IpAddr) -> Option<Effort>,
    count: usize,
) -> Vec<IpAddr> {
    let mut ranked: Vec<_> = list
        .enumerate()
        .filter_map(|(place, at)| Some((effort(at)?, place, at)))
        .collect();
    ranked.sort_unstable();
    let mut seen = BTreeSet::new();
    let mut best: Vec<_> = ranked
        .into_iter()
        .filter(|(_, _, at)| seen.insert(*at))
        .take(count)
        .collect();
    best.sort_unstable_by_key(|(_, place, _)| *place);
    best.into_iter().map(|(_, _, at)| at).collect()
}

/// Returns how much work it takes to obtain the address, or `None` if it is unavailable.
fn effort(
    ledger: &Ledger,
    vswitch: &VSwitch,
    own_cooling: &BTreeSet<IpAddr>,
    address: IpAddr,
) -> Option<Effort> {
    check_in_range(vswitch, address).ok()?;
    let earmark = ledger.earmark(address);
    let is_own = own_cooling.contains(&address);
    if !is_own && earmark.is_some_and(|row| row.awaited_by.is_some()) {
        return None;
    }
    let effort = match ledger.address_state(address) {
        None | Some(AddressState::Free { .. }) if is_own => return Some(Effort::OwnCooling),
        None | Some(AddressState::Free { .. }) if earmark.is_some() => {
            return Some(Effort::Remembered);
        }
        None | Some(AddressState::Free { .. }) => return Some(Effort::Free),
        Some(AddressState::Cooling { .. }) if is_own => Effort::OwnCooling,
        Some(AddressState::Idle { .. }) => Effort::Warm,
        Some(AddressState::Lent { node, .. }) if ledger.open_session(node).is_some() => {
            Effort::Lent
        }
        _ => return None,
    };
    (!is_tied_to_eni(ledger, address)).then_some(effort)
}

/// Returns the node and ENI of an address that is pre-allocated or recently released, if it is on
/// an ENI.
fn eni_of(state: &AddressState) -> Option<(NodeId, &EniId)> {
    match state {
        AddressState::Idle { node, eni }
        | AddressState::Lent { node, eni, .. }
        | AddressState::Cooling {
            node: Some(node),
            eni,
            ..
        } => Some((*node, eni.as_ref()?)),
        _ => None,
    }
}

fn is_tied_to_eni(ledger: &Ledger, address: IpAddr) -> bool {
    let state = ledger.address_state(address);
    let place = state.as_ref().and_then(eni_of);
    place.is_some_and(|(node, eni)| is_shared_eni_primary(ledger, node, Some(eni), address))
}

/// Finds an address that satisfies `fits`, and has the same state and ENI as `named`. A claim's two
/// addresses must be on the same ENI, because they only move together.
fn on_same_eni(ledger: &Ledger, named: IpAddr, fits: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let state = ledger.address_state(named)?;
    let (node, _) = eni_of(&state)?;
    let mut standing = ledger.node_unbound_addresses(node);
    standing.find_map(|(at, other_state)| (other_state == state && fits(at)).then_some(at))
}

/// Returns a message that explains why a requested address is unavailable.
fn why_unavailable(ledger: &Ledger, vswitch: &VSwitch, address: IpAddr) -> Option<String> {
    if is_tied_to_eni(ledger, address) {
        return Some(format!(
            "{address} is the primary address of a shared ENI, and cannot leave it; choose another address"
        ));
    }
    let refusal = check_in_range(vswitch, address)
        .err()
        .or_else(|| in_use_error(ledger, address));
    refusal.as_ref().map(Refusal::to_string)
}

/// Returns up to `count` free addresses of one IP family, starting at the end of the vSwitch.
pub fn free(ledger: &Ledger, vswitch: &VSwitch, family: Family, count: usize) -> Vec<IpAddr> {
    all_free(ledger, vswitch, family).take(count).collect()
}

/// Iterates over the free addresses of one IP family, starting at the end of the vSwitch. It
/// examines at most `EXAMINED_MAX` addresses. The addresses of deleted claims come last, and those
/// that a claim waits for are left out.
pub fn all_free(
    ledger: &Ledger,
    vswitch: &VSwitch,
    family: Family,
) -> impl Iterator<Item = IpAddr> {
    let spans = vswitch
        .subnet(family)
        .map(|subnet| subnet.span())
        .into_iter();
    let looked = spans
        .flat_map(|(first, last)| (first..=last).rev())
        .take(EXAMINED_MAX)
        .map(address);
    let remembered = ledger
        .earmarks()
        .in_vswitch(vswitch)
        .filter(move |row| row.awaited_by.is_none() && Family::of(row.address) == family)
        .map(|row| row.address);
    let unmarked = looked.filter(|at| ledger.earmark(*at).is_none());
    unmarked.chain(remembered).filter(|at| {
        check_in_range(vswitch, *at).is_ok()
            && matches!(ledger.phase(*at), Phase::NeverUsed | Phase::Free)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::testing::*;

    fn range(first: &str, last: &str) -> AddressRange {
        AddressRange {
            first: ip(first),
            last: ip(last),
        }
    }

    /// Promise: a range is taken from its beginning, a vSwitch from its end; what is used or excluded is left out, both families come
    /// together, and too few are counted.
    #[test]
    fn free_ones_are_found() {
        let mut world = World::new();
        world.bind(world.add("c1", "10.0.0.10"));
        let row = world.ledger.vswitch(world.vswitch).expect("there").clone();
        let asked = [range("10.0.0.9", "10.0.0.12")];
        let found = free_sets(&world.ledger, &row, &asked, 3).expect("three");
        assert_eq!(found, [ip("10.0.0.9"), ip("10.0.0.11"), ip("10.0.0.12")]);
        let short = free_sets(&world.ledger, &row, &asked, 4).expect_err("three only");
        assert_eq!(short.found, 3);
        let why = short.why.expect("one is in use");
        assert!(
            why.contains("10.0.0.10 is held by") && why.contains("state: bound"),
            "{why}"
        );
        let found = free_sets(&world.ledger, &row, &[], 2).expect("two");
        assert_eq!(
            found,
            [ip("10.0.0.254"), ip("10.0.0.253")],
            "the broadcast address is none"
        );
        let short = free_sets(&world.ledger, &row, &[], 300).expect_err("253 only");
        assert_eq!(
            short,
            Shortage {
                found: 253,
                why: None
            }
        );

        let both = (subnet("10.0.1.0/29", None), subnet("fd00::/64", None));
        let id = world.vswitch(create_vswitch("both", both.0, both.1));
        let row = world.ledger.vswitch(id).expect("there").clone();
        let found = free_sets(&world.ledger, &row, &[], 2).expect("two");
        let v4: Vec<bool> = found.iter().map(IpAddr::is_ipv4).collect();
        assert_eq!(v4, [true, false, true, false]);
    }
}
