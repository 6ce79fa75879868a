//! Builds the nftables chains that mark the packets of guarded pods, so that they pass the guard's
//! routing rules. This module does no I/O.
//!
//! The mark is set just before routing and cleared right afterwards, so other programs' chains and
//! the fast path never see it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::kernel::nftables::{
    Chain, Family, Field, Hook, Key, Rule, Set, SetKind, Step, Table, TableId, link_key,
};
use crate::kernel::{GUARD_MARK, MARK, Mark, octets};
use crate::pods::eni_marks;
use crate::pods::netfilter::TO_BE_MASQUERADED;

/// The mark bits that Berth's other tables, kube-proxy and `portmap` set on ordinary packets.
///
/// A packet with any other bit keeps its mark and passes the guard. Another program may route by
/// that whole mark, so adding a bit could send the packet the wrong way.
const USUAL_BITS: u32 = MARK | TO_BE_MASQUERADED | eni_marks::BITS;
/// Matches the packets that a guard drops.
pub(super) const UNMARKED: Mark = Mark {
    value: 0,
    mask: !USUAL_BITS,
};
const MARKED: Mark = Mark {
    value: GUARD_MARK,
    mask: !USUAL_BITS,
};
/// The priority of the chain that sets the mark. The chains that clear it use the negative value.
/// Both are closer to the routing decision than the chains for the ENI marks, which compare the
/// whole mark.
const PRIORITY: i32 = 1001;
const LINKS: &str = "guarded_links";
const ADDRESSES: [&str; 2] = ["guarded4", "guarded6"];

/// Returns true if setting the guard's mark could change whether a packet meets `condition`.
pub(super) fn disturbs(condition: Mark) -> bool {
    let mark = condition.value & USUAL_BITS;
    condition.matches(mark) != condition.matches(mark | GUARD_MARK)
}

/// Adds the chains that mark the packets from or to `addresses`, and those that arrive on `links`.
/// Adds nothing if both are empty.
pub fn add_to(table: &mut Table, addresses: &BTreeSet<IpAddr>, links: &[String]) {
    let mut matches = Vec::new();
    let mut add_set = |name: &str, key, keys: Vec<Vec<u8>>| {
        table.sets.push(Set {
            name: name.into(),
            key,
            kind: SetKind::Plain,
            elements: Arc::new(keys.into_iter().map(Into::into).collect()),
        });
    };
    for (name, is_ipv6) in ADDRESSES.into_iter().zip([false, true]) {
        let of_family = addresses.iter().filter(|ip| ip.is_ipv6() == is_ipv6);
        let keys = Vec::from_iter(of_family.map(|ip| octets(*ip)));
        if !keys.is_empty() {
            add_set(name, Key::Address { is_ipv6 }, keys);
            let ends = [Field::Destination { is_ipv6 }, Field::Source { is_ipv6 }];
            matches.extend(ends.map(|end| vec![Step::family(is_ipv6), end.is_in(name)]));
        }
    }
    if !links.is_empty() {
        let keys = links.iter().map(|link| link_key(link)).collect();
        add_set(LINKS, Key::Link, keys);
        matches.push(vec![Step::family(true), Field::InputName.is_in(LINKS)]);
    }
    if matches.is_empty() {
        return;
    }
    let then = [has(UNMARKED), Step::AddMark(GUARD_MARK), Step::Accept];
    let set = matches
        .into_iter()
        .map(|steps| Rule::from([&steps[..], &then].concat()));
    let clear = vec![Rule::from([has(MARKED), Step::RemoveMark(GUARD_MARK)])];
    table.chains.extend([
        Chain::filter("guard_mark", Hook::Prerouting, PRIORITY, set.collect()),
        Chain::filter("guard_forward", Hook::Forward, -PRIORITY, clear.clone()),
        Chain::filter("guard_input", Hook::Input, -PRIORITY, clear),
    ]);
}

pub fn arp_id() -> TableId {
    TableId::new(Family::Arp, "berth-guard")
}

/// Builds the table that marks ARP packets. The kernel looks up a pod's route before it answers a
/// request on the pod's behalf, and would otherwise find the blackhole route.
pub fn arp_table() -> Table {
    let rule = Rule::from([has(UNMARKED), Step::AddMark(GUARD_MARK)]);
    let chain = Chain::filter("guard_mark", Hook::ArpInput, PRIORITY, vec![rule]);
    Table {
        chains: vec![chain],
        ..Table::empty(arp_id())
    }
}

fn has(mark: Mark) -> Step {
    Step::Compare {
        field: Field::Mark,
        mask: Some(mark.mask.to_ne_bytes().into()),
        is_equal: true,
        value: mark.value.to_ne_bytes().into(),
    }
}
