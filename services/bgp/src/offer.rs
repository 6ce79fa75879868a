//! Chooses the address families that the speaker offers in its OPEN message.

use std::collections::BTreeSet;

use crate::config::Family;

/// Returns the address families that a session needs, given the `families` of the peer's subnets.
/// `optional` lists those that other peers also cover.
///
/// If only optional ones remain, the connection's own family `own` is added, because routers refuse
/// an OPEN with which they share no family.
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

/// Returns the address families to offer after the router has refused `refusals` times. A strict
/// router accepts only exactly its own families, and may refuse before revealing them. So each
/// refusal moves on to the next combination.
pub fn after_refusals(needed: &BTreeSet<Family>, own: Family, refusals: usize) -> BTreeSet<Family> {
    let other = Family::ALL.into_iter().filter(|family| *family != own);
    let mut choices = vec![Family::ALL.into(), BTreeSet::from([own]), other.collect()];
    choices.sort_by_key(|choice| choice != needed);
    choices.swap_remove(refusals % choices.len())
}
