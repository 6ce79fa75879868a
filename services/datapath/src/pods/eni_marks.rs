//! Marks the packets of pods on shared ENIs, so that one routing rule per ENI is enough to route
//! them. This module does no I/O.
//!
//! The kernel evaluates routing rules one by one, so relying on one rule per pod would make a full
//! node slow. The per-pod rules still exist as a fallback, after the per-ENI rules. They route
//! packets that lack an ENI mark, either because another program has marked them or because
//! nftables has been flushed.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::kernel::nftables::{
    Chain, Element, Field, Hook, Key, Rule, Set, SetKind, Step, Table, link_key,
};
use crate::kernel::{Link, Mark};

const MAP: &str = "enis";
/// The bit position of the ENI's interface index within the packet mark. It is above the bits that
/// Tailscale, Cilium and Talos use for routing.
const INDEX_SHIFT: u32 = 20;
/// The value of the lower bits in every ENI mark, which identifies the mark as Berth's.
const TAG: u32 = 0x1000;
/// All bits that an ENI mark may have.
pub const BITS: u32 = u32::MAX << INDEX_SHIFT | TAG;

/// Returns the packet mark for the ENI with this interface index. The mark is computed from the
/// index, so it does not have to be stored.
///
/// The mark always has some bits set in addition to `TAG`, because another program may use the
/// plain value of `TAG`.
pub fn mark(eni: u32) -> u32 {
    (eni.saturating_sub(1) % (u32::MAX >> INDEX_SHIFT) + 1) << INDEX_SHIFT | TAG
}

/// Adds the chains that mark packets with their ENI. `links` maps the name of each input interface
/// to its ENI. `enis` lists all ENIs that have a routing rule. `foreign` lists the mark conditions
/// in other programs' routing rules.
pub fn add_to(table: &mut Table, links: &BTreeMap<&str, &Link>, enis: &[u32], foreign: &[Mark]) {
    // Do not use a mark that two ENIs would share. That happens if their interface indexes are
    // 4,095 apart.
    let is_unique = |eni: u32| {
        enis.iter()
            .all(|other| *other == eni || mark(*other) != mark(eni))
    };
    // Do not use a mark that would change the outcome of another program's routing rule. For
    // example, Calico's rule for WireGuard tests one of the upper bits.
    let is_ignored = |eni: u32| {
        foreign
            .iter()
            .all(|rule| rule.matches(mark(eni)) == rule.matches(0))
    };
    let mut chains = BTreeMap::new();
    let mut jumps = Vec::new();
    for (name, eni) in links
        .iter()
        .filter(|(_, eni)| is_unique(eni.index) && is_ignored(eni.index))
    {
        let chain = chains.entry(eni.index).or_insert_with(|| {
            let rule = Rule::from([Step::AddMark(mark(eni.index))]);
            Chain::regular(&format!("eni_{}", eni.index), vec![rule])
        });
        jumps.push(Element::jump(link_key(name), &chain.name));
    }
    if jumps.is_empty() {
        return;
    }
    table
        .chains
        .extend(hooks().into_iter().chain(chains.into_values()));
    table.sets.push(Set {
        name: MAP.into(),
        key: Key::Link,
        kind: SetKind::Jumps,
        elements: Arc::new(jumps.into_iter().collect()),
    });
}

/// Builds the chains that set the ENI mark just before routing and clear it right afterwards, so
/// that other programs' chains never see it.
fn hooks() -> [Chain; 3] {
    let set = Rule::from([
        Field::Mark.is(&[0; 4]),
        Step::Dispatch(Field::InputName, MAP.into()),
    ]);
    let is_own = Step::Compare {
        field: Field::Mark,
        mask: Some((!(u32::MAX << INDEX_SHIFT)).to_ne_bytes().into()),
        is_equal: true,
        value: TAG.to_ne_bytes().into(),
    };
    let clear = vec![Rule::from([
        is_own,
        !Field::Mark.is(&TAG.to_ne_bytes()),
        Step::ClearMark,
    ])];
    [
        Chain::filter("mark_eni", Hook::Prerouting, 1000, vec![set]),
        Chain::filter("unmark_forward", Hook::Forward, -1000, clear.clone()),
        Chain::filter("unmark_input", Hook::Input, -1000, clear),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{assert_golden, nft};

    /// Promise: links get their ENI's mark as in the golden file, but none that two ENIs have, or that another program routes by.
    #[test]
    fn only_unique_marks_are_set() {
        let indexes = [4, 6, 4101, 7];
        let enis = indexes.map(|index| Link {
            index,
            ..Link::default()
        });
        let links = ["berth4", "berth6", "berth4101", "berth7"]
            .into_iter()
            .zip(&enis)
            .collect();
        let mut table = Table::empty(crate::pods::netfilter::id());
        add_to(
            &mut table,
            &links,
            &indexes,
            &[Mark::with(0x10_0000), Mark::exactly(0xca6c)],
        );
        assert_eq!(table.sets[0].elements.len(), 1);
        assert_golden("eni-marks", &nft::table(&table));
    }
}
