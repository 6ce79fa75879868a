//! Picks a StatefulSet pod's addresses from the list in its annotation. If a pod with the same name
//! has used an entry before, the pod gets that entry again. Otherwise it gets the entry that
//! matches its ordinal.

use super::{Addresses, Pod, Rows};
use berth_domain::row::{Claim, ClaimState};
use berth_domain::workload::stateful_set_of;
use berthd_facts::annotations::addresses::AddressList;

/// The maximum number of list entries that are searched, because a range may contain billions of
/// addresses.
const SEARCHED_MAX: u32 = 1_024;

pub(super) fn pick(list: &AddressList, pod: &Pod, rows: &impl Rows) -> Result<Addresses, String> {
    let named = &pod.named;
    let count = u32::try_from(list.pods()).unwrap_or(u32::MAX);
    let too_few = || {
        format!(
            "lists addresses for {count} pods, so there is none for pod {}; add more",
            named.name
        )
    };
    let take = |place| list.nth(place).map(Addresses::Exactly).ok_or_else(too_few);
    if count == 1 {
        return take(0);
    }
    let (set, ordinal) = pod.stateful_set().ok_or(
        "a list of addresses works only for pods of a StatefulSet; give one address, or create a claim template with these addresses",
    )?;
    let claim_at = |place| {
        let claim = rows.claim_with(*list.nth(place)?.first()?)?;
        (claim.name.namespace == named.namespace && claim.name.cluster == named.cluster)
            .then_some(claim)
    };
    let place_of = |ordinal: u32| {
        let place = ordinal.checked_sub(pod.first_ordinal?)?;
        (place < count).then_some(place)
    };
    // As a second preference, use the entry at the ordinal modulo the length of the list. When
    // several new pods replace lower-numbered ones, they then pick different entries, even if they
    // start at the same time.
    let preferred = place_of(ordinal).into_iter().chain([ordinal % count]);
    let mut places = preferred.chain(0..count.min(SEARCHED_MAX));
    let mut last = None;
    for place in places.clone() {
        let own = claim_at(place).filter(|claim| rows.last_pod(claim) == Some(&named.name));
        match own.map(|claim| &claim.state) {
            Some(ClaimState::Bound { .. }) => return take(place),
            Some(ClaimState::Held { since_ms, .. }) => last = last.max(Some((*since_ms, place))),
            None => {}
        }
    }
    if let Some((_, place)) = last {
        return take(place);
    }
    if pod.first_ordinal.is_none() {
        return Ok(Addresses::Within(list.ranges()));
    }
    let by_ordinal = place_of(ordinal).ok_or_else(too_few)?;
    // Skip an entry only if it belongs to a current pod of the same StatefulSet. Entries that
    // another StatefulSet used are not skipped, so that a replacement StatefulSet inherits the
    // addresses in order.
    let is_reserved = |claim: &Claim| {
        let other = rows.last_pod(claim).and_then(stateful_set_of);
        other.is_some_and(|(its_set, ordinal)| its_set == set && place_of(ordinal).is_some())
    };
    let free = places.find(|place| claim_at(*place).is_none_or(|claim| !is_reserved(claim)));
    take(free.unwrap_or(by_ordinal))
}
