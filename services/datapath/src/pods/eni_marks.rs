//! Lets a shared pod's packets find their ENI by one routing rule for each ENI. Pure.
//!
//! The kernel tries rules one by one, so the rule that each pod has would make a full node slow. Those rules stay behind these, and route
//! whatever has no ENI's mark: packets that another program has marked, and all packets after a flush of nftables.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::kernel::nftables::{
    Chain, Element, Field, Hook, Key, Rule, Set, SetKind, Step, Table, link_key,
};
use crate::kernel::{Link, Mark};

const MAP: &str = "enis";
/// The ENI's index is above the bits that Tailscale, Cilium and Talos route by.
const INDEX_SHIFT: u32 = 20;
/// The lower bits of every such mark.
const TAG: u32 = 0x1000;

/// It follows from the link's index, so it needs no record. It is never the tag alone, which another program may use.
pub fn mark(eni: u32) -> u32 {
    (eni.saturating_sub(1) % (u32::MAX >> INDEX_SHIFT) + 1) << INDEX_SHIFT | TAG
}

/// `links`: the names of input links, each with its ENI. `enis`: all that have a rule. `foreign`: what other programs' rules ask for.
pub fn add_to(table: &mut Table, links: &BTreeMap<&str, &Link>, enis: &[u32], foreign: &[Mark]) {
    // Indexes that are 4,095 apart have the same mark.
    let is_unique = |eni: u32| {
        enis.iter()
            .all(|other| *other == eni || mark(*other) != mark(eni))
    };
    // Calico's rule for WireGuard reads one of the upper bits.
    let is_ignored = |eni: u32| {
        foreign
            .iter()
            .all(|rule| rule.matches(mark(eni)) == rule.matches(0))
    };
    let (mut chains, mut jumps) = (BTreeMap::new(), Vec::new());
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

/// A packet has the mark only while it is routed, so no other program's chain sees it.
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
