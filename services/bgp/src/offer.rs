//! Chooses the address families that the speaker offers in its OPEN message.

use std::collections::BTreeSet;

use crate::config::Family;

/// Returns the address families that a session must offer. `families` are the families of the
/// peer's subnets. `optional` lists the families that other peers also cover.
///
/// If all of `families` are optional, the router may support none of them. We then add `own`, the
/// family of the TCP connection, because a router refuses a session with no family in common.
pub fn needed(
    mut families: BTreeSet<Family>,
    optional: &BTreeSet<Family>,
    own: Family,
) -> BTreeSet<Family> {
    if families.is_subset(optional) {
        families.insert(own);
    }
    families
}

/// Returns the address families to offer, given that the router has refused our offer `refusals`
/// times.
///
/// A strict router accepts only exactly the families that it is configured for, and may refuse us
/// before telling us which those are. So after each refusal we try the next combination.
pub fn after_refusals(needed: &BTreeSet<Family>, own: Family, refusals: usize) -> BTreeSet<Family> {
    let other = Family::ALL.into_iter().filter(|family| *family != own);
    let mut choices = vec![Family::ALL.into(), BTreeSet::from([own]), other.collect()];
    choices.sort_by_key(|choice| choice != needed);
    choices.swap_remove(refusals % choices.len())
}
